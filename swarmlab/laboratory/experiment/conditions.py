"""The inputs of an experiment, and the conditions that `resolve` derives from them. Neither has a metric."""

from msgspec.structs import asdict

from swarmlab import api
from swarmlab.laboratory.experiment.runs import NO_COST, OWN_FILES, Arm, CandidateLimits, Run, Start


class ConflictingSettings(api.InvalidSpec):
    """Settings of an experiment do not fit together."""


class ExperimentInputs(api.Value, frozen=True, kw_only=True):
    """What the user has set for all arms. The fields are as in `Run`, and empty ones stand for the default."""

    workload: str = ""
    cluster: str = ""
    platform: str = ""
    start: Start = ""
    warmup: api.Duration = api.Duration(0)
    horizon: api.Duration = api.Duration(0)
    preemption_cost: tuple[api.Duration, api.Duration] = NO_COST
    checkpoint: api.Duration = api.Duration(0)
    move_time: api.Duration = api.Duration(0)
    limits: CandidateLimits = OWN_FILES

    def to_setting(self) -> Run:
        """Return the argument of `Arm.run`. A platform that the user names also decides who places tasks."""
        return Run(strategy="", follows_placer=bool(self.platform), **asdict(self))


class Conditions(api.Value, frozen=True, kw_only=True):
    """All that decides what is simulated, apart from the seed. `Arm.run` makes a run of it."""

    #: The workload, the cluster, the platform and the initial placement of all arms.
    setting: Run
    #: Each with its placer and its parameters.
    arms: tuple[Arm, ...]
    #: Why the built-in orchestrator stands in for the platform of the workload; or empty.
    fallback: str = ""
    notes: tuple[str, ...] = ()
