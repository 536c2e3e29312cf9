"""Tell the user's code from that of libraries."""

from __future__ import annotations

import os
import re
import sys
import sysconfig
from types import ModuleType

_STANDARD = os.path.join(sysconfig.get_path("stdlib"), "")
_OWN = os.path.join(os.path.dirname(os.path.dirname(__file__)), "")


def origin(file: str) -> str:
    """Say whose a file is: "standard" for the standard library, "package" for an installed one, or "user"."""
    if re.search(r"[/\\](site|dist)-packages[/\\]", file) or file.startswith(_OWN):
        return "package"
    return "standard" if file.startswith((_STANDARD, "<frozen")) else "user"


def origin_of(module: ModuleType | None) -> str:
    """Say whose a module is, as origin does."""
    if getattr(module, "__name__", "") in sys.builtin_module_names:
        return "standard"
    return origin(getattr(module, "__file__", None) or "")
