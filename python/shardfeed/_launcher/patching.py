"""Give PyTorch's DataLoader our iterator.

sitecustomize loads this file without its package. shardfeed is imported only when the program
starts a DataLoader or imports a framework.

The class gets no public method. A program that looks for state_dict would otherwise write
checkpoints that don't load without python -m shardfeed.
"""

from __future__ import annotations

import os
import sys

TYPE_CHECKING = False  # importing typing would slow down the start of every process
if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from typing import Any

_MODULE = "torch.utils.data.dataloader"
_unavailable = False


def watch(after_import: Callable[[str, Callable[[Any], object]], None], frameworks: Iterable[str]) -> None:
    """Patch the DataLoader when torch is imported, and hook each framework when it is."""
    after_import(_MODULE, _patch)
    for name in frameworks:
        after_import(name, _hook_frameworks)


def _hook_frameworks(module: object) -> None:
    if _connect() is not None:
        from shardfeed._frameworks import hook_dataloaders

        hook_dataloaders()  # again, since one framework may have imported another before it was complete


def _patch(module: Any) -> None:
    """Replace _get_iterator, which has an entry in _frameworks/patches.py. That table can't be imported while torch is."""
    global _unavailable
    original = getattr(module.DataLoader, "_get_iterator", None)
    if original is None:
        _unavailable = True
        print(
            f"shardfeed: Falling back to PyTorch's iterator in {sys.executable}, because this version of torch "
            "has no DataLoader._get_iterator.",
            file=sys.stderr,
        )
        return
    if hasattr(original, "_shardfeed"):  # another installation of shardfeed has patched it
        return

    def _get_iterator(self: object) -> object:
        ours = _connect()
        return original(self) if ours is None else ours._get_iterator(self)

    _get_iterator.__wrapped__ = original  # type: ignore[attr-defined]  # so that the check sees its parameters
    _get_iterator._shardfeed = None  # type: ignore[attr-defined]
    module.DataLoader._get_iterator = _get_iterator
    if os.environ.get("SHARDFEED_STATS", "0") not in ("", "0"):
        _report_other_iterators(module._BaseDataLoaderIter)


def _report_other_iterators(base: Any) -> None:
    """Say once for each class of loaders that it keeps its own iterator, and so prints no statistics."""
    from functools import wraps

    original, reported = base.__init__, set()

    @wraps(original)
    def __init__(self: object, loader: Any) -> None:
        kind = type(loader)
        is_ours = type(self).__module__.startswith("shardfeed.") or hasattr(
            getattr(kind, "_get_iterator", None), "_shardfeed"
        )
        if not is_ours and kind not in reported:
            reported.add(kind)
            print(
                f"shardfeed: {kind.__name__} uses its own iterator, so its batches are not loaded by shardfeed.",
                file=sys.stderr,
            )
        original(self, loader)

    base.__init__ = __init__


def _connect() -> Any:
    """Import and return shardfeed.DataLoader, or return None if this Python doesn't have it."""
    global _unavailable
    if _unavailable or _MODULE not in sys.modules:
        return None
    try:
        from shardfeed import DataLoader
    except ImportError as error:
        _unavailable = True
        print(
            f"shardfeed: Falling back to PyTorch's iterator in {sys.executable}, because an import failed: {error}",
            file=sys.stderr,
        )
        return None
    stock = sys.modules[_MODULE].DataLoader
    stock._position = DataLoader._position
    stock._get_iterator._shardfeed = DataLoader
    return DataLoader
