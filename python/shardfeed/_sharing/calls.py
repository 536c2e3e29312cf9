"""Attach values to one running call of a function, so that they are freed when the call returns.

Keeping the call's frame would keep its variables alive, such as open files. Frames have no weak references, and the
next call usually reuses the frame's id. So the values are stored in the frame, in f_trace. That is the only attribute
that takes an object without changing locals(). Setting it does not turn tracing on.
"""

from collections import deque
from types import FrameType
from typing import Any

_MAX_VALUES = 16  # for each call; older values are dropped


class _Attachment:
    """Keeps values alive for the duration of a function call, by posing as the frame's trace function.

    Trace events are forwarded to the previous trace function, if any. A debugger may therefore replace this object.
    """

    def __init__(self, frame: FrameType) -> None:
        self.values: deque[object] = deque(maxlen=_MAX_VALUES)
        self._trace = frame.f_trace

    def __call__(self, frame: FrameType, event: str, argument: Any) -> Any:
        return None if self._trace is None else self._trace(frame, event, argument)


def attach(frame: FrameType, value: object) -> None:
    """Keep `value` alive until the function that is running in `frame` returns."""
    attachment = frame.f_trace if isinstance(frame.f_trace, _Attachment) else _Attachment(frame)
    attachment.values.append(value)
    frame.f_trace = attachment


def is_attached(frame: FrameType | None, value: object) -> bool:
    """Report whether attach() has stored `value` on `frame` or on one of its callers' frames."""
    while frame is not None:
        if isinstance(frame.f_trace, _Attachment) and value in frame.f_trace.values:
            return True
        frame = frame.f_back
    return False
