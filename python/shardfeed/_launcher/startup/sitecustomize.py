"""Install the import hooks of python -m shardfeed, and then run any other sitecustomize that this file shadows.

Every Python interpreter that the program starts runs this file, so its syntax must be valid in old versions too.
It avoids importing the shardfeed package, because that would import numpy.
"""

import os
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any  # noqa: F401


def _load(*path):  # type: (str) -> dict[str, Any]
    """Execute one of shardfeed's source files without importing the package, and return its globals."""
    from importlib.machinery import SourceFileLoader

    file = os.path.join(os.path.dirname(os.path.dirname(_DIRECTORY)), *path)
    names = {"__name__": "shardfeed_startup"}
    code = SourceFileLoader(names["__name__"], file).get_code(names["__name__"])
    assert code is not None
    exec(code, names)
    return names


def _run_shadowed():  # type: () -> None
    """Import the next sitecustomize on the path, if there is one."""
    indices = [index for index, entry in enumerate(sys.path) if os.path.abspath(entry) == _DIRECTORY]
    for index in reversed(indices):
        del sys.path[index]
    this = sys.modules.pop("sitecustomize")
    try:
        __import__("sitecustomize")
    except ImportError as error:
        if getattr(error, "name", "sitecustomize") != "sitecustomize":
            raise
    finally:
        sys.modules.setdefault("sitecustomize", this)
        for index in indices:
            sys.path.insert(index, _DIRECTORY)


_DIRECTORY = os.path.dirname(os.path.abspath(__file__))

if __name__ == "sitecustomize":
    if sys.version_info >= (3, 14):
        _importing = _load("_base/importing.py")
        _load("_launcher", "patching.py")["watch"](_importing["after_import"], _importing["FRAMEWORKS"])
    _run_shadowed()
