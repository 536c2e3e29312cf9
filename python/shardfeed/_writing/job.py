"""Send one part of the rows to a writing.Job of Go, from where that has got to."""

from __future__ import annotations

import warnings
from collections.abc import Iterable
from contextlib import closing, suppress
from hashlib import blake2b
from typing import Any

from .._options import integer
from .blocks import Block
from .program import _Program
from .progress import _Progress
from .rows import Rows


def run(path: str, rows: Rows, rows_per_shard: int, part: Any, resume: bool) -> int:
    """Write a part, and return its number of rows."""
    with closing(rows):
        number, parts = _checked(part)
        first, end = _bounds(number, parts, rows.length, rows_per_shard)
        plan = {**rows.plan, "rows_per_shard": str(rows_per_shard or None)}
        job = {"Part": number, "Parts": parts, "First": first, "Resume": resume, "Plan": plan, "Classes": rows.classes}
        stream, span, begun = None, range(first, rows.length or 0)[: None if end is None else end - first], False
        if rows.arrow is not None and span:
            from .._arrow import Stream  # imports pyarrow

            stream = Stream(rows.arrow)
        try:
            with _Program(path, rows_per_shard) as program:
                status = program.ask({"job": job, "arrow": stream and stream.describe(span)})
                _check_code(rows, status)
                program.line({})
                if status["done"]:
                    return int(status["rows"])
                begun, progress = True, _Progress(len(span), status["used"])
                try:
                    if stream is None:
                        return _send(program, rows, first, end, status, progress)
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
        raise ValueError("the data has no rows: there is nothing to write")
    if length is None:
        if parts > 1:
            raise ValueError("part needs data with a len(), to divide its rows: give a Dataset or a list")
        return 0, None
    unit = rows_per_shard if rows_per_shard and length > rows_per_shard * (parts - 1) else 1  # whole shards, if each part gets one
    first, end = (-(-length // unit) * k // parts * unit for k in (number, number + 1))
    return first, end if number + 1 < parts else None


def _send(program: _Program, rows: Rows, first: int, end: int | None, status: dict[str, Any], progress: _Progress) -> int:
    written: int = status["rows"]
    used: int = status["used"]
    with closing(rows.blocks(first + used, end)) as blocks:
        for block in blocks:
            if not used or (block.rows and not written):
                program.line({"probe": {"code": rows.code, "first": first + used, "rows": block.used, "hash": _hash([block])}})
            program.input.write(block.data)
            program.input.flush()
            written, used = written + block.rows, used + block.used
            progress.show(used, used - written)
    program.end()
    return written


def _hash(blocks: Iterable[Block]) -> str:
    return blake2b(b"".join(block.data for block in blocks), digest_size=8).hexdigest()


def _check_code(rows: Rows, status: dict[str, Any]) -> None:
    """If the code looks different, compute some stored rows again. So a fix for one bad row is no reason to start over."""
    for probe, when in zip(status["probes"], ("before", "in another part")):
        if probe is None or probe["code"] == rows.code:
            continue
        first, end = probe["first"], probe["first"] + probe["rows"]
        if _hash(rows.blocks(first, end)) != probe["hash"]:
            raise ValueError(
                f"{status['dir']} has rows of a different write: the transform or the source has changed, and rows {first} to {end - 1} "
                f"give other values than {when}: use the same source and transform, or remove it to start again"
            )
        if when == "before":
            warnings.warn(
                f"the transform or the source may have changed. Rows {first} to {end - 1} give the same values, so write keeps the "
                f"{status['rows']} rows in {status['dir']}: remove it to start again",
                stacklevel=4,
            )
