"""Send one part of the rows to the Go program, from where that has got to."""

from __future__ import annotations

from contextlib import closing, suppress
from typing import Any

from .._options.checks import integer
from .blocks import Block
from .probes import Record, check_other_parts, check_own, warn_of
from .program import Program
from .progress import Progress
from .rows import Rows
from .stream import NO_END


def run(path: str, rows: Rows, rows_per_shard: int, part: Any, resume: bool) -> int:
    """Write a part, and return its number of rows."""
    with closing(rows):
        number, parts = _checked(part)
        span = _span(number, parts, rows, rows_per_shard)
        expected = range(rows.length or 0)[span.start : span.stop]
        job: dict[str, Any] | None = None  # without one, Go keeps no progress
        if rows.keeps_progress:
            rows.identify()
            plan = {**rows.plan, "rows_per_shard": str(rows_per_shard or None)}
            job = {"Part": number, "Parts": parts, "First": span.start, "Resume": resume}
            job.update(Plan=plan, Checks=rows.checks, Classes=rows.classes)
        arrow = None
        if rows.arrow is not None and expected:
            from .arrow import Stream  # imports pyarrow

            arrow = Stream(rows.arrow)
        begun = False
        try:
            with Program(path, rows_per_shard) as program:
                program.line({"job": job, "arrow": arrow and arrow.describe(expected)})
                stored = _Stored(rows, program)
                if job is not None:
                    stored.check(span.start)
                if not stored.done:
                    begun = True
                    with closing(Progress(len(expected), stored.used)) as progress:
                        if arrow is not None:
                            arrow.send(expected, program.input, progress.show)
                            return len(expected)
                        with closing(rows.blocks([span[stored.used :]])) as blocks:
                            for block in blocks:
                                stored.add(span.start + stored.used, block)
                                progress.show(stored.used, stored.used - stored.rows)
                    program.line({"rows": 0})
                stored.check_before_join()
                return stored.rows
        except BaseException as error:
            kept = isinstance(error, OSError) and "the written files are kept" in str(error)  # Go's atomicdir.ErrKept
            if begun and job is not None and not resume and not kept:  # a job that starts again and gets no rows leaves nothing
                with suppress(OSError, ValueError), Program(path, rows_per_shard) as program:
                    program.line({"job": job})
            raise


def _checked(part: Any) -> tuple[int, int]:
    if part is None:
        return 0, 1
    if not isinstance(part, (tuple, list)) or len(part) != 2:
        raise TypeError(f"part is {part!r}: give its number and how many parts there are, from (0, 8) to (7, 8)")
    parts = integer("the number of parts", part[1], 1)
    return integer("the number of the part", part[0], 0, parts - 1), parts


def _span(number: int, parts: int, rows: Rows, rows_per_shard: int) -> range:
    """Return the rows of a part. The last part has no end, since an iterable's len may be an estimate."""
    length = rows.length
    if length == 0 and (parts > 1 or not rows.is_stream):
        raise ValueError("the data has no rows: there is nothing to write")
    if length is None:
        if parts > 1:
            raise ValueError("part needs data with a len(), to divide its rows: give a Dataset or a list")
        return range(NO_END)
    unit = rows_per_shard if rows_per_shard and length > rows_per_shard * (parts - 1) else 1  # whole shards, if each part gets one
    first, end = (-(-length // unit) * k // parts * unit for k in (number, number + 1))
    return range(first, end if number + 1 < parts else NO_END)


class _Stored:
    """The rows of this part that the Go program has. Its checks compare stored rows with those of this process, and warn at most once."""

    def __init__(self, source: Rows, program: Program) -> None:
        self._source, self._program = source, program
        self.rows = 0
        self.used = 0  # the rows of the source that gave them
        self.done = False
        self._record: Record | None = None  # if progress is kept
        self._warned = False

    def check(self, first: int) -> None:
        """Learn how far earlier runs have come, and check this part and another."""
        status = self._program.answer()
        if status is None:
            raise BrokenPipeError  # the program says why
        self.rows = status["rows"]
        self.used = status["used"]
        self.done = status["done"]
        own, *others = map(Record, status["probes"])
        if not self.done:
            own.truncate(first + self.used)
        doubts = check_own(self._source, own, range(first, first + self.used), status)
        kept = f"the {self.rows} rows" if doubts else "the other parts"
        doubts |= check_other_parts(self._source, others, status["dir"])
        if doubts:
            self._warned = True
            warn_of(doubts, f"{kept} in {status['dir']}")
        own.fingerprints = self._source.fingerprints
        self._record = own
        self._program.line({})

    def add(self, first: int, block: Block) -> None:
        """Send the block that the source has given from row first on."""
        if self._record is not None and self._record.add(first, block, bool(block.rows and not self.rows)):
            self._program.line({"probe": self._record.stored()})
        self._program.input.write(block.data)
        if self._record is not None:  # so that a kill doesn't lose it
            self._program.input.flush()
        self.rows += block.rows
        self.used += block.used

    def check_before_join(self) -> None:
        """Check all other parts if this one is the last. Otherwise the program ends without asking."""
        status = None if self._record is None else self._program.answer()
        if status is None:
            return
        doubts = check_other_parts(self._source, [Record(probe) for probe in status["probes"]], status["dir"])
        if doubts and not self._warned:
            warn_of(doubts, f"the other parts in {status['dir']}")
        self._program.line({})
