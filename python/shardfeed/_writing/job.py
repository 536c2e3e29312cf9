"""Send one part of the rows to a writing.Job of Go, from where that has got to."""

from __future__ import annotations

import json
from contextlib import closing, suppress
from typing import Any

from .._options.checks import integer
from .probes import Record, check_other_parts, check_own, warn
from .program import NO_ROWS, _Program
from .progress import _Progress
from .rows import Rows
from .stream import NO_END


def run(path: str, rows: Rows, rows_per_shard: int, part: Any, resume: bool) -> int:
    """Write a part, and return its number of rows."""
    with closing(rows):
        number, parts = _checked(part)
        first, end = _bounds(number, parts, rows.length, rows_per_shard)
        rows.identify()
        plan = {**rows.plan, "rows_per_shard": str(rows_per_shard or None)}
        job = {"Part": number, "Parts": parts, "First": first, "Resume": resume, "Plan": plan, "Checks": rows.checks, "Classes": rows.classes}
        stream, span, begun = None, range(first, rows.length or 0)[: None if end is None else end - first], False
        if rows.arrow is not None and span:
            from .arrow import Stream  # imports pyarrow

            stream = Stream(rows.arrow)
        try:
            with _Program(path, rows_per_shard) as program:
                status = program.ask({"job": job, "arrow": stream and stream.describe(span)})
                checker = _Checker(rows)
                record = checker.at_start(status, first)
                program.line({})
                if status["done"]:
                    checker.before_join(program)
                    return int(status["rows"])
                begun, progress = True, _Progress(len(span), status["used"])
                try:
                    if stream is None:
                        written = _send(program, rows, range(first, NO_END if end is None else end), status, record, progress)
                        checker.before_join(program)
                        return written
                    stream.send(span, program.input, progress.show)
                    return len(span)
                finally:
                    progress.clear()
        except BaseException:
            if begun and not resume:  # a job that starts again and gets no rows leaves nothing
                with suppress(OSError, ValueError), _Program(path, rows_per_shard) as program:
                    program.ask({"job": job})
            raise


def _checked(part: Any) -> tuple[int, int]:
    if part is None:
        return 0, 1
    if not isinstance(part, (tuple, list)) or len(part) != 2:
        raise TypeError(f"part is {part!r}: give its number and how many parts there are, from (0, 8) to (7, 8)")
    parts = integer("the number of parts", part[1], 1)
    return integer("the number of the part", part[0], 0, parts - 1), parts


def _bounds(number: int, parts: int, length: int | None, rows_per_shard: int) -> tuple[int, int | None]:
    """Return the first row of a part and its end. The last has none, since an iterable's len may be an estimate."""
    if length == 0:
        raise ValueError(NO_ROWS)
    if length is None:
        if parts > 1:
            raise ValueError("part needs data with a len(), to divide its rows: give a Dataset or a list")
        return 0, None
    unit = rows_per_shard if rows_per_shard and length > rows_per_shard * (parts - 1) else 1  # whole shards, if each part gets one
    first, end = (-(-length // unit) * k // parts * unit for k in (number, number + 1))
    return first, end if number + 1 < parts else None


class _Checker:
    """Compares the rows that exist already with those of this process. It warns at most once."""

    def __init__(self, rows: Rows) -> None:
        self._rows = rows
        self._warned = False

    def at_start(self, status: dict[str, Any], first: int) -> Record:
        """Check this part and another, and return the record of this one."""
        own, *others = map(Record, status["probes"])
        stored = range(first, first + status["used"])
        if not status["done"]:
            own.truncate(stored.stop)
        doubts = check_own(self._rows, own, stored, status)
        kept = f"the {status['rows']} rows" if doubts else "the other parts"
        doubts |= check_other_parts(self._rows, others, status["dir"])
        if doubts:
            self._warned = True
            warn(doubts, f"{kept} in {status['dir']}")
        own.fingerprints = self._rows.fingerprints
        return own

    def before_join(self, program: _Program) -> None:
        """Check all other parts if this one is the last. Otherwise the program ends without asking."""
        program.input.flush()
        question = program.answers.readline()
        if not question:
            return
        status = json.loads(question)
        doubts = check_other_parts(self._rows, [Record(probe) for probe in status["probes"]], status["dir"])
        if doubts and not self._warned:
            warn(doubts, f"the other parts in {status['dir']}")
        program.line({})


def _send(program: _Program, rows: Rows, span: range, status: dict[str, Any], record: Record, progress: _Progress) -> int:
    written: int = status["rows"]
    used: int = status["used"]
    with closing(rows.blocks([span[used:]])) as blocks:
        for block in blocks:
            if record.add(span.start + used, block, bool(block.rows and not written)):
                program.line({"probe": record.stored()})
            program.input.write(block.data)
            program.input.flush()
            written, used = written + block.rows, used + block.used
            progress.show(used, used - written)
    program.end()
    return written
