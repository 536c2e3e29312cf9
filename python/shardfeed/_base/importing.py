"""Call a function after the program has imported a module.

python -m shardfeed loads this file without its package, so it imports only the standard library.
"""

import sys

TYPE_CHECKING = False  # importing typing would slow down the start of every process
if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from importlib.machinery import ModuleSpec
    from types import ModuleType
    from typing import Any

ACCELERATE = "accelerate"
FABRIC = "lightning.fabric", "lightning_fabric"
LIGHTNING = "lightning.pytorch", "pytorch_lightning"
TRAINER = "transformers.trainer"
FRAMEWORKS = ACCELERATE, *LIGHTNING, TRAINER


def after_import(name: str, callback: Callable[[ModuleType], object]) -> None:
    """Call callback(module) now if the module is imported, or else right after its import.

    If the module is in the middle of being imported, the callback is not called, and the caller must retry later.
    """
    if sys.modules.get(name) is None:
        sys.meta_path.insert(0, _Finder(name, callback))
    elif is_imported(name):
        callback(sys.modules[name])


def is_imported(name: str) -> bool:
    """Report whether a module has been completely imported."""
    module = sys.modules.get(name)
    return module is not None and not getattr(getattr(module, "__spec__", None), "_initializing", False)


class _Finder:
    """An import hook that lets the remaining finders locate one module, and wraps its loader in a _Loader."""

    def __init__(self, name: str, callback: Callable[[ModuleType], object]) -> None:
        self._name = name
        self._callback = callback

    def find_spec(
        self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if name != self._name:
            return None
        for finder in sys.meta_path[sys.meta_path.index(self) + 1 :]:
            spec: ModuleSpec | None = finder.find_spec(name, path, target) if hasattr(finder, "find_spec") else None
            if spec is None:
                continue
            if hasattr(spec.loader, "exec_module"):
                spec.loader = _Loader(spec.loader, self._callback)  # type: ignore[assignment]
            return spec
        return None


class _Loader:
    """Executes a module with its original loader, and then calls the callback."""

    def __init__(self, loader: Any, callback: Callable[[ModuleType], object]) -> None:
        self._loader = loader
        self._callback = callback

    def __getattr__(self, name: str) -> Any:
        return getattr(object.__getattribute__(self, "_loader"), name)

    def exec_module(self, module: Any) -> None:
        module.__loader__ = module.__spec__.loader = self._loader
        self._loader.exec_module(module)
        module.__spec__._initializing = False  # makes is_imported true within the callback
        self._callback(module)
