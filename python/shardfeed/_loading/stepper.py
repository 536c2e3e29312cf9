"""Run chosen steps of a Loader, for write."""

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
    """Runs the steps that its caller names, in place of a Loader's iterations. The collator gets None for a dropped or bad row."""

    def __init__(self, reader: Reader, runner: Runner, times: Times) -> None:
        self._reader, self._runner, self._times = reader, runner, times
        self.table: dict[str, Any] = reader.table  # see Go's feed.Table
        self.options = reader.source.files.options if reader.source.files else {}
        self.skip_bad = reader.source.skip_bad
        runner.drops = True

    @property
    def finding(self) -> Finding:
        """Whether the transform remembers rows."""
        return self._runner.finding

    @property
    def skipped(self) -> int:
        """The number of rows that skip_bad has left out."""
        return self._runner.skipped

    def calls(self) -> Calls:
        """Return this process's socket to the Loader's process."""
        return self._reader.calls()

    def connect(self) -> Calls:
        """Return a new socket to the Loader's process."""
        return self._reader.ready().connect()

    def stamp(self) -> str:
        """Return a hash that changes if a file is replaced or touched."""
        return str(self._reader.calls().call({"Stamp": True}))

    def steps(self, span: range, size: Callable[[], int]) -> Generator[Step, None, None]:
        """Yield steps that have a range of rows. Each joins some steps of the Loader, which have up to size() rows together."""
        steps = self._steps(span)
        with closing(steps):
            for step in steps:
                for more in islice(steps, size() // self._reader.request["BatchSize"] - 1):
                    step.samples.extend(more.samples)
                yield step._replace(
                    positions=range(step.positions[0], step.positions[0] + len(step.samples)), sources=None
                )

    def _steps(self, span: range) -> Generator[Step, None, None]:
        """Yield the Loader's steps that have a range of rows, without the rows outside it. Go reads ahead for them."""
        size = self._reader.request["BatchSize"]
        first, end = span.start, span.stop
        for step in islice(self._reader.steps(0, first // size, False), -(-end // size) - first // size):
            within = slice(max(0, first - step.positions[0]), end - step.positions[0])
            if step.samples[within]:
                yield step._replace(samples=step.samples[within], positions=step.positions[within])

    def run(
        self, steps: Iterator[Step], has_one_worker: bool, seed_warning: str
    ) -> Generator[tuple[Step, Any], None, None]:
        """Yield what the collator makes of each step. Runner explains the other arguments."""
        self._runner.has_one_worker = has_one_worker
        self._runner.seed_warning = seed_warning
        yield from self._runner.batches(self._reader, 0, steps, self._times)

    def close(self) -> None:
        """End the Loader's process."""
        self._reader._close()
