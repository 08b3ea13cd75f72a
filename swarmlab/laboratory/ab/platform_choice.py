"""Chooses the platform of an A/B test, and with it the default baseline and who places tasks."""

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from swarmlab import api
from swarmlab.laboratory.ab.instances import to_first_instance
from swarmlab.laboratory.experiment.platforms.profiles import (
    PROFILES,
    SWARMLAB,
    PlatformProfile,
    choose_profile,
    find_source,
    get_profile,
)
from swarmlab.laboratory.experiment.runs import Arm, Run
from swarmlab.laboratory.traces.sources import is_scenario, may_have_platform, open_trace


def find_platform(name: str, workload: str, cluster: str) -> PlatformProfile | None:
    """Return the platform with this name, or else that of the workload; None if it was written for none.

    Raises:
        InvalidSpec: The name is unknown.
    """
    if name:
        return get_profile(name)
    try:
        workload = to_first_instance(workload)
        if is_scenario(workload) or not may_have_platform(workload):
            return None
        trace = open_trace(workload, cluster=to_first_instance(cluster))
    except (api.NotFound, api.InvalidSpec):
        return None  # Its first run reports that, with the exit code of a failed run.
    return choose_profile("", trace) if find_source(trace) else None


def choose_baseline(platforms: Iterable[PlatformProfile | None], *, is_explicit: bool) -> str:
    """Return the default baseline for workloads on these platforms.

    `is_explicit`: the test has metrics, thresholds or commits, which were chosen for the baseline `spread`.
    """
    baselines = {(profile or SWARMLAB).baseline for profile in platforms}
    return baselines.pop() if len(baselines) == 1 and not is_explicit else SWARMLAB.baseline


def with_platform(
    setting: Run,
    profile: PlatformProfile | None,
    arms: Sequence[Arm],
    baseline_count: int,
    *,
    is_explicit: bool,
    has_moves: bool,
) -> Run:
    """Return the setting with the platform on which these arms are compared.

    Without `--platform`, that is swarmlab's own cluster if the workload's platform only lets arms move tasks and the
    test is not about that (`has_moves`), or if an arm is from another commit, which may lack the profiles.
    """
    if profile is None:
        return setting
    if not setting.platform and (any(arm.ref for arm in arms) or (profile.placer == "platform" and not has_moves)):
        profile = SWARMLAB
    # In tests from before the profiles, `spread` stands for any cluster as it is.
    is_explicit |= {arm.strategy for arm in arms[:baseline_count]} == {SWARMLAB.baseline} != {profile.baseline}
    follows = profile is not SWARMLAB and (bool(setting.platform) or not is_explicit)
    return replace(setting, platform=profile.name, follows_placer=follows)


def describe_platform(setting: Run) -> str:
    """Return the end of a caption that names the platform; empty if the workload has none."""
    return f"; platform: {PROFILES[setting.platform].title}" if setting.platform else ""
