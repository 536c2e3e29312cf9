"""Let shardfeed.write run a Loader's transform and collator on row ranges of its choice."""

from collections.abc import Callable, Generator, Iterator
from contextlib import closing
from itertools import islice
from typing import Any

from .._batches.step import Step
from .._feed.calls import Calls, TableInfo
from .._running.stats import Times
from .._transforms.state_checks.stateful import Finding
from .reader import Reader
from .runner import Runner


class Stepper:
    """Runs steps (lists of rows) that the caller chooses, instead of iterating over the Loader.

    The Reader manages the Go process that reads the rows, and the Runner runs the user's code on them. A step has the
    rows' indices (`samples`), and their places in the epoch (`positions`). A row range refers to positions.
    """

    def __init__(self, reader: Reader, runner: Runner, times: Times) -> None:
        self._reader, self._runner, self._times = reader, runner, times
        self.table: TableInfo = reader.table  # the Go process's description of the data
        self.options = reader.source.files.options if reader.source.files else {}  # how the files are read
        self.skip_bad = reader.source.skip_bad  # the number of bad rows that may be skipped
        runner.is_for_write = True  # the collator receives None in place of each dropped or bad row

    @property
    def finding(self) -> Finding:
        """The strongest evidence found so far that the user's transform keeps state between rows."""
        return self._runner.finding

    @property
    def skipped(self) -> int:
        """The number of rows skipped so far because they failed to load."""
        return self._runner.skipped

    def calls(self) -> Calls:
        """Return the shared connection for sending requests to the reader process."""
        return self._reader.calls()

    def connect(self) -> Calls:
        """Open a new connection to the reader process."""
        return self._reader.ensure_ready().connect()

    def file_fingerprints(self) -> dict[str, str]:
        """Return hashes, by name, that change if a file is replaced or touched: see feed.fileFingerprints in Go."""
        return dict(self._reader.calls().call({"Stamp": True}))

    def steps(self, row_range: range, max_rows: Callable[[], int]) -> Generator[Step]:
        """Yield batches of row indices that cover row_range. max_rows returns the size limit for each batch."""
        steps = self._steps_in_range(row_range)
        with closing(steps):
            for step in steps:
                # Take the following steps from the same iterator, so that the outer loop continues after them.
                steps_to_merge = max_rows() // self._reader.request["BatchSize"]
                for following in islice(steps, steps_to_merge - 1):
                    step.samples.extend(following.samples)
                first = step.positions[0]
                yield step._replace(positions=range(first, first + len(step.samples)), sources=None)

    def _steps_in_range(self, row_range: range) -> Generator[Step]:
        """Yield the Loader's steps that overlap row_range, trimmed to it. The reader process prefetches their rows.

        With a batch size of 4, range(6, 10) gives positions 6 and 7 of step 1, and then 8 and 9 of step 2.
        """
        batch_size = self._reader.request["BatchSize"]
        first_step = row_range.start // batch_size
        end_step = -(-row_range.stop // batch_size)  # rounded up
        for step in islice(self._reader.steps(epoch=0, skip=first_step, prefetch_next=False), end_step - first_step):
            step_start = step.positions[0]
            within = slice(max(0, row_range.start - step_start), row_range.stop - step_start)
            if step.samples[within]:
                yield step._replace(samples=step.samples[within], positions=step.positions[within])

    def run(self, steps: Iterator[Step], has_one_worker: bool, seed_warning: str) -> Generator[tuple[Step, Any]]:
        """Yield each step with its collated batch.

        With has_one_worker, at most one worker is started. seed_warning is the text of the warning to show if the
        user's code draws random numbers for the first row.
        """
        self._runner.has_one_worker = has_one_worker
        self._runner.seed_warning = seed_warning
        yield from self._runner.batches(self._reader, 0, steps, self._times)

    def close(self) -> None:
        """Stop the reader process."""
        self._reader._close()
