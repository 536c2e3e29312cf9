"""Send all rows to the Go program, which keeps nothing if it is interrupted."""

from __future__ import annotations

from contextlib import closing
from itertools import chain

from .program import NO_ROWS, _Program
from .progress import _Progress
from .rows import Rows
from .stream import NO_END


def run(path: str, rows: Rows, rows_per_shard: int) -> int:
    """Write the folder, and return its number of rows."""
    progress = _Progress(rows.length)
    with closing(rows):
        try:
            send = _send_blocks if rows.arrow is None else _send_arrow
            return send(path, rows, rows_per_shard, progress)
        finally:
            progress.clear()


def _send_blocks(path: str, rows: Rows, rows_per_shard: int, progress: _Progress) -> int:
    if rows.length == 0 and not rows.is_stream:
        raise ValueError(NO_ROWS)
    done = 0
    with closing(rows.blocks([range(NO_END)])) as blocks:
        first = next(blocks, None)  # starts the workers, which must not inherit the program's input
        if first is None:
            raise ValueError(NO_ROWS)
        with _Program(path, rows_per_shard) as program:
            program.line({})
            for block in chain([first], blocks):
                program.input.write(block.data)
                done += block.rows
                progress.show(done)
            program.end()
    return done


def _send_arrow(path: str, rows: Rows, rows_per_shard: int, progress: _Progress) -> int:
    from .arrow import Stream  # imports pyarrow

    stream = Stream(rows.arrow)
    if not stream.rows:
        raise ValueError(NO_ROWS)
    with _Program(path, rows_per_shard) as program:
        program.line({"arrow": stream.describe(range(stream.rows))})
        stream.send(range(stream.rows), program.input, progress.show)
    return stream.rows
