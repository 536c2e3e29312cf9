"""Identify the line and the for loop in the user's program that are calling shardfeed."""

import dis
import inspect
import os
import sys
import traceback
from collections.abc import Collection, Iterator
from functools import lru_cache
from types import CodeType, FrameType
from typing import NamedTuple

# The packages whose frames differ between a resumed epoch and later ones, although the program's do not.
FRAMEWORKS = frozenset({"torch", "accelerate", "transformers", "lightning", "lightning_fabric", "pytorch_lightning"})


def calling_lines(ignored_packages: Collection[str] = ()) -> tuple[str, ...]:
    """Return "file:line" for each frame outside this package, innermost first. Directories are omitted."""
    return tuple(f"{os.path.basename(each.f_code.co_filename)}:{each.f_lineno}" for each in _frames(ignored_packages))


def is_called_by_for_loop() -> bool:
    """Report whether a for loop, rather than a call of next(), is requesting a batch through any generators."""
    frame = _requesting_frame()
    return frame is None or bool(_loop_offsets(frame.f_code, frame.f_lasti))  # None: only a framework's loop is running


class BatchRequest(NamedTuple):
    """The place in the program that has requested a batch. It does not keep that function's variables alive."""

    frame_id: int = 0
    code_id: int = 0
    offset: int = 0  # of the bytecode instruction

    @staticmethod
    def current() -> BatchRequest:
        frame = _requesting_frame()
        return BatchRequest() if frame is None else BatchRequest(id(frame), id(frame.f_code), frame.f_lasti)

    def has_left_loop(self) -> bool:
        """Report whether a for loop made the request, and its function is now running code outside that loop.

        A break usually destroys the loop's iterator, but not if a variable holds it, as in bar = tqdm(enumerate(...)).
        """
        for frame in _frames():
            if (id(frame), id(frame.f_code)) == (self.frame_id, self.code_id):
                loop = _loop_offsets(frame.f_code, self.offset)
                return bool(loop) and not any(each in loop for each in _with_try_starts(frame.f_code, frame.f_lasti))
        return False


def _frames(ignored_packages: Collection[str] = ()) -> Iterator[FrameType]:
    """Yield the frames outside of shardfeed and `ignored_packages`, innermost first."""
    for frame, _ in traceback.walk_stack(sys._getframe(1)):
        package = str(frame.f_globals.get("__name__")).partition(".")[0]
        if package != "shardfeed" and package not in ignored_packages:
            yield frame


def _requesting_frame() -> FrameType | None:
    """Return the program's innermost frame that is not a generator's."""
    return next((each for each in _frames(FRAMEWORKS) if not each.f_code.co_flags & inspect.CO_GENERATOR), None)


@lru_cache(maxsize=16)
def _with_try_starts(code: CodeType, offset: int) -> tuple[int, ...]:
    """Return `offset` and, if it is in exception handlers, the offsets at which their try statements start.

    Python moves all handlers to the end of the bytecode, so a handler's own offset doesn't show which loop it is in.
    """
    entries = dis.Bytecode(code).exception_entries  # type: ignore[attr-defined]
    offsets = [offset]
    while earlier := [entry for entry in entries if entry.start < entry.target <= offsets[-1]]:
        handler = max(entry.target for entry in earlier)
        offsets.append(min(entry.start for entry in earlier if entry.target == handler))
    return tuple(offsets)


@lru_cache(maxsize=16)
def _loop_offsets(code: CodeType, offset: int) -> range:
    """Return the offsets of the for loop whose next item the instruction at `offset` fetches, or an empty range."""
    instructions = list(dis.get_instructions(code))
    # Depending on Python's version, a frame's offset may be in an instruction's inline cache, or in its prefix.
    index = max(index for index, each in enumerate(instructions) if each.offset <= offset)
    running = next(each for each in instructions[index:] if each.opname != "EXTENDED_ARG")
    return range(instructions[index].offset, running.argval) if running.opname == "FOR_ITER" else range(0)
