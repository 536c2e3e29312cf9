"""Let shardfeed.write run a Loader's transform and collator on row ranges of its choice."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from contextlib import closing
from itertools import islice
from typing import Any

from .._batches.step import Step
from .._feed.calls import Calls
from .._running.stats import Times
from .._transforms.stateful import Finding
from .reader import Reader
from .runner import Runner


class Stepper:
    """Runs steps (lists of rows) that the caller chooses, instead of iterating over the Loader.

    The collator receives None in place of each dropped or bad row.
    """

    def __init__(self, reader: Reader, runner: Runner, times: Times) -> None:
        self._reader, self._runner, self._times = reader, runner, times
        self.table: dict[str, Any] = reader.table  # see Go's feed.Table
        self.options = reader.source.files.options if reader.source.files else {}
        self.skip_bad = reader.source.skip_bad
        runner.drops = True

    @property
    def finding(self) -> Finding:
        """The evidence so far that the transform is stateful."""
        return self._runner.finding

    @property
    def skipped(self) -> int:
        """The number of bad rows skipped so far."""
        return self._runner.skipped

    def calls(self) -> Calls:
        """Return the shared connection to the reader process."""
        return self._reader.calls()

    def connect(self) -> Calls:
        """Open a new connection to the reader process."""
        return self._reader.ready().connect()

    def stamp(self) -> str:
        """Return a hash that changes if a file is replaced or touched."""
        return str(self._reader.calls().call({"Stamp": True}))

    def steps(self, span: range, size: Callable[[], int]) -> Generator[Step, None, None]:
        """Yield steps that cover the rows in span, merging consecutive Loader steps up to size() rows each."""
        steps = self._steps(span)
        with closing(steps):
            for step in steps:
                steps_to_merge = size() // self._reader.request["BatchSize"]
                for more in islice(steps, steps_to_merge - 1):
                    step.samples.extend(more.samples)
                first = step.positions[0]
                yield step._replace(positions=range(first, first + len(step.samples)), sources=None)

    def _steps(self, span: range) -> Generator[Step, None, None]:
        """Yield the Loader's steps that overlap span, trimmed to span. The reader process prefetches their rows."""
        size = self._reader.request["BatchSize"]
        first, end = span.start, span.stop
        first_step = first // size
        end_step = -(-end // size)  # rounded up
        for step in islice(self._reader.steps(0, first_step, False), end_step - first_step):
            within = slice(max(0, first - step.positions[0]), end - step.positions[0])
            if step.samples[within]:
                yield step._replace(samples=step.samples[within], positions=step.positions[within])

    def run(
        self, steps: Iterator[Step], has_one_worker: bool, seed_warning: str
    ) -> Generator[tuple[Step, Any], None, None]:
        """Yield each step with its collated batch. See Runner for has_one_worker and seed_warning."""
        self._runner.has_one_worker = has_one_worker
        self._runner.seed_warning = seed_warning
        yield from self._runner.batches(self._reader, 0, steps, self._times)

    def close(self) -> None:
        """Stop the reader process."""
        self._reader._close()
