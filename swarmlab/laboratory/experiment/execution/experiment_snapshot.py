"""The code and the inputs of an experiment as they were at its start."""

from collections.abc import Collection, Iterable, Mapping

from msgspec.structs import replace

from swarmlab.laboratory.experiment.execution.backends import RunJob
from swarmlab.laboratory.experiment.execution.fixed_inputs import FixedInputs, InputSources, read_inputs
from swarmlab.plugin_host.discovery.frozen_code import read_code, use_frozen_sources


class ExperimentSnapshot:
    """Gives each job the code and the inputs that it must run with.

    Args:
        code: {arm: result of `read_code`}
        measuring: The arms whose plugins measure all others.
    """

    def __init__(self, code: Mapping[str, Mapping[str, bytes]], measuring: Collection[str] = ()) -> None:
        self._code, self._measuring = code, measuring
        self._inputs: dict[InputSources, FixedInputs] = {}
        #: By `Run.named_strategies`.
        self._named_code: dict[tuple[str, ...], dict[str, bytes]] = {(): {}}
        #: The code of all arms, and that which the inputs so far name.
        self.sources = self._join_code(code)

    def attach(self, job: RunJob) -> RunJob:
        """Return the job with its code and its inputs. These are read for the first job that has them."""
        sources = InputSources.of(job.run)
        named = self._read_inputs(sources).named_strategies
        code = self._join_code([job.arm, *self._measuring]) | self._read_named_code(named)
        if job.python:  # Another installation reads the code from its files, which therefore must not change.
            sources = sources._replace(files=(*sources.files, *code))
        run = replace(job.run, named_strategies=named)
        return replace(job, run=run, sources=code, inputs=self._read_inputs(sources))

    def list_files(self) -> list[str]:
        """Return the files of the code, and of the inputs so far."""
        return [*self.sources, *(path for inputs in self._inputs.values() for path in inputs.files)]

    def _read_inputs(self, sources: InputSources) -> FixedInputs:
        if sources not in self._inputs:
            self._inputs[sources] = read_inputs(sources)
        return self._inputs[sources]

    def _read_named_code(self, specs: tuple[str, ...]) -> dict[str, bytes]:
        if specs not in self._named_code:
            with use_frozen_sources(self.sources):  # An arm may have the same files.
                self._named_code[specs] = read_code(specs)
            self.sources.update(self._named_code[specs])
        return self._named_code[specs]

    def _join_code(self, arms: Iterable[str]) -> dict[str, bytes]:
        return {path: source for arm in arms for path, source in self._code[arm].items()}
