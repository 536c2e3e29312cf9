"""Give warnings that point at the user's line."""

from __future__ import annotations

import os
import sys
import warnings
from types import FrameType

_PACKAGE = os.path.join(os.path.dirname(os.path.dirname(__file__)), "")


def warn(message: str) -> None:
    """Give a UserWarning for the nearest caller outside this package."""
    frame = sys._getframe()
    level = 1
    while frame.f_back is not None and _is_ours(frame):
        frame = frame.f_back
        level += 1
    warnings.warn(message, stacklevel=level)


def _is_ours(frame: FrameType) -> bool:
    """Report whether a frame is of this package, or of a decorator or base class that it uses."""
    return frame.f_code.co_filename.startswith(_PACKAGE) or frame.f_globals.get("__name__") in (
        "functools",
        "contextlib",
        "torch.utils.data.dataloader",
    )
