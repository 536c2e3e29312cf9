"""Patch PyTorch's DataLoader to use shardfeed's iterator.

sitecustomize runs this file on its own, without importing the shardfeed package. The package is imported only when the
program iterates over a DataLoader or imports a training framework.

The patch adds no public methods to DataLoader. If it added state_dict, programs that look for that method would write
checkpoints that cannot be loaded without python -m shardfeed.
"""

import os
import sys

TYPE_CHECKING = False  # importing typing would slow down the start of every process
if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from typing import Any

_MODULE = "torch.utils.data.dataloader"
_unavailable = False  # set once this process has fallen back to PyTorch's iterator


def watch(after_import: Callable[[str, Callable[[Any], object]], None], frameworks: Iterable[str]) -> None:
    """Register import hooks that patch the DataLoader and each framework as soon as they are imported."""
    after_import(_MODULE, _patch_dataloader)
    for name in frameworks:
        after_import(name, _hook_frameworks)


def _hook_frameworks(module: object) -> None:
    if _import_dataloader() is not None:
        from shardfeed._frameworks import hook_dataloaders

        hook_dataloaders()  # repeated for each framework, since an earlier call may have seen it half imported


def _patch_dataloader(module: Any) -> None:
    """Replace DataLoader._get_iterator.

    This patch is listed in _frameworks/patches.py, but that module cannot be imported in the middle of importing torch.
    """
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
        loader_class = _import_dataloader()
        return original(self) if loader_class is None else loader_class._get_iterator(self)

    _get_iterator.__wrapped__ = original  # type: ignore[attr-defined]  # exposes the original signature
    _get_iterator._shardfeed = None  # type: ignore[attr-defined]
    module.DataLoader._get_iterator = _get_iterator
    if os.environ.get("SHARDFEED_STATS", "0") not in ("", "0"):
        _report_custom_iterators(module._BaseDataLoaderIter)


def _report_custom_iterators(base: Any) -> None:
    """Patch PyTorch's base iterator class to print a notice when a DataLoader bypasses shardfeed's iterator.

    Those loaders report no statistics. The notice is printed once per loader class.
    """
    from functools import wraps

    original = base.__init__
    reported = set()

    @wraps(original)
    def __init__(self: object, loader: Any) -> None:
        kind = type(loader)
        is_patched = hasattr(getattr(kind, "_get_iterator", None), "_shardfeed")
        uses_shardfeed = is_patched or type(self).__module__.startswith("shardfeed.")
        if not uses_shardfeed and kind not in reported:
            reported.add(kind)
            print(
                f"shardfeed: {kind.__name__} uses its own iterator, so its batches are not loaded by shardfeed.",
                file=sys.stderr,
            )
        original(self, loader)

    base.__init__ = __init__


def _import_dataloader() -> Any:
    """Import shardfeed.DataLoader and attach it to PyTorch's patched DataLoader class.

    Return shardfeed's class, or None if it is unavailable.
    """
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
    torch_class = sys.modules[_MODULE].DataLoader
    torch_class._position = DataLoader._position
    torch_class._get_iterator._shardfeed = DataLoader
    return DataLoader
