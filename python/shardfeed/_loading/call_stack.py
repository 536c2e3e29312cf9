"""Identify the place in the user's program that is calling shardfeed."""

from __future__ import annotations

import os
import sys
import traceback


def calling_lines() -> list[str]:
    """Return "file:line" for each frame outside this package, innermost first. Directories are omitted."""
    return [
        f"{os.path.basename(frame.f_code.co_filename)}:{line}"
        for frame, line in traceback.walk_stack(sys._getframe())
        if not str(frame.f_globals.get("__name__")).startswith("shardfeed.")
    ]
