"""Issue warnings that point at the user's line of code, and stop a resume that is known to be wrong."""

import os
import sys
import warnings
from types import FrameType

_WRAPPER_MODULES = ("functools", "contextlib", "torch.utils.data.dataloader")
_PACKAGE = os.path.join(os.path.dirname(os.path.dirname(__file__)), "")


class ResumeWarning(UserWarning):
    """Warns that resuming from a checkpoint may lose, repeat or reorder rows.

    If the environment variable SHARDFEED_STRICT_RESUME is 1, shardfeed raises this class as an error instead, even if
    the program filters out warnings.
    """

    __module__ = "shardfeed"


def is_strict() -> bool:
    """Report whether a ResumeWarning is raised as an error."""
    return os.environ.get("SHARDFEED_STRICT_RESUME", "0") not in ("", "0", "accept")


def accepts_wrong_resume() -> bool:
    """Report whether the user has chosen to continue a resume that is known to be wrong."""
    return os.environ.get("SHARDFEED_STRICT_RESUME") == "accept"


def refuse_resume(message: str) -> None:
    """Raise ValueError for a resume that is known to lose, repeat or change rows.

    `message` states the cause and the fix in whole sentences. If SHARDFEED_STRICT_RESUME is "accept", this function
    warns and returns instead, so the caller must be able to continue. Use a ResumeWarning if the resume may be right.
    """
    if not accepts_wrong_resume():
        raise ValueError(f"{message} To continue anyway, set SHARDFEED_STRICT_RESUME=accept.")
    warn(message, ResumeWarning)


def warn(message: str, category: type[UserWarning] = UserWarning) -> None:
    """Issue a warning that is attributed to the nearest caller outside this package."""
    if category is ResumeWarning and is_strict():
        raise ResumeWarning(message)
    frame = sys._getframe()
    level = 1
    while frame.f_back is not None and _is_internal_frame(frame):
        frame = frame.f_back
        level += 1
    warnings.warn(message, category, stacklevel=level)


def _is_internal_frame(frame: FrameType) -> bool:
    """Report whether a frame belongs to this package, or to a decorator or base class that it uses."""
    return frame.f_code.co_filename.startswith(_PACKAGE) or frame.f_globals.get("__name__") in _WRAPPER_MODULES
