"""Find patches and settings of torch, torchvision and Pillow that Go would bypass.

If there are none, the libraries are called "stock".
"""

import builtins
import itertools
import operator
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from types import BuiltinFunctionType, ModuleType
from typing import Any, NamedTuple

from .._base.devices import default_device_type
from .._base.hints import Transform
from .._base.oldest import upgrade_advice
from . import causes, originals

_V2_FUNCTIONS = "torchvision.transforms.v2.functional"
_PLUGINS = {"JPEG": "PIL.JpegImagePlugin", "PNG": "PIL.PngImagePlugin", "WEBP": "PIL.WebPImagePlugin"}
# Modules whose functions and classes are involved in loading a sample. Transform classes are checked by patched().
_MODULES = (
    "PIL.Image",
    "PIL.ImageEnhance",
    "PIL.ImageFile",
    "PIL.ImageFilter",
    "PIL.ImageOps",
    "PIL.ImageStat",
    *_PLUGINS.values(),
    "torchvision.tv_tensors._image",
    "torchvision.tv_tensors._tv_tensor",
)
_TORCH_FUNCTIONS = (
    "as_tensor",
    "empty",
    "exp",
    "from_numpy",
    "linspace",
    "log",
    "rand",
    "randint",
    "randperm",
    "tensor",
)
_TENSOR_METHODS = ("clone", "div", "div_", "item", "mul_", "normal_", "sub", "sub_", "to", "uniform_")
_MODULE_METHODS = ("_call_impl", "_wrapped_call_impl", "__getattr__", "__getattribute__")
# Patches to these functions don't affect how a sample is loaded. A patched __init__ is harmless because the
# attributes that it sets are read afterwards.
_HARMLESS = frozenset(("__init__", "__repr__", "__str__", "extra_repr", "show", "save", "find_classes", "make_dataset"))
# The first 16 bytes of typical JPEG, PNG and WebP files.
_PREFIXES = (
    b"\xff\xd8\xff\xe0\x00\x10JFIF\x00\x01\x01\x00\x00\x01",
    b"\xff\xd8\xff\xe1\x10\x00Exif\x00\x00II*\x00",
    *(bytes([0xFF, 0xD8, 0xFF, marker]).ljust(16, b"\x01") for marker in range(0xC0, 0xFF)),
    b"\x89PNG\r\n\x1a\n\x00\x00\x00\rIHDR",
    *(b"RIFF\x00\x10\x00\x00WEBPVP8" + kind for kind in (b" ", b"L", b"X")),
)


class _ClassCheck(NamedTuple):
    """The cached result of checking a class for monkey patches, valid until it or a base class changes."""

    views: Sequence[Mapping[str, object]]  # live views of the __dict__ of the class and of each base
    copies: list[dict[str, object]]  # copies of those dictionaries at the time of the check
    names: frozenset[str]  # the class attributes that an instance must not override
    patch: str  # describes the first patch found, or "" if there is none


class _ModuleNames(NamedTuple):
    """A cached list of the modules to search for monkey patches.

    length and last are the size and the last key of sys.modules when the list was built, to detect new imports.
    """

    names: tuple[str, ...] = ()
    length: int = 0
    last: str = ""


_class_checks: dict[type, _ClassCheck] = {}
_unpatched: dict[ModuleType, originals.Snapshot] = {}  # snapshots of the modules found to be unpatched
_module_names = _ModuleNames()


def search_before_forks() -> None:
    """Search the image libraries for monkey patches now, so that forked workers can reuse the result."""
    changed()
    # Pillow imports its plugins when it opens the first file. Importing them here would change their order.
    for name in _PLUGINS.values():
        originals.preload_source(name)


def changed() -> str:
    """Describe a monkey patch or library setting that Go would bypass, or return "" if there is none.

    Only modules that are new or have changed since the last call are searched.
    """
    _class_checks.clear()  # the cache would miss a function whose code was replaced in place
    try:
        return next(_find_changes(), "")
    except (AttributeError, KeyError, TypeError) as error:  # the checks use private APIs that may be missing
        problem = f"cannot check this version of torch, torchvision or Pillow for monkey patches ({error!r})"
        return causes.blame_libraries(
            ". ".join(filter(None, [problem, *map(upgrade_advice, causes.CHECKED_LIBRARIES)])),
            *causes.CHECKED_LIBRARIES,
        )


def patched(transform: Transform) -> str:
    """Describe a monkey patch or forward hook on transform or its class, or return "" if there is none."""
    cls = type(transform)
    check = _class_checks.get(cls)
    if check is None or not _is_up_to_date(check):
        check = _class_checks[cls] = _check_class(cls)
    if check.patch:
        return check.patch
    members = vars(transform)
    if not check.names.isdisjoint(members):
        return f"attribute {min(check.names.intersection(members))} is patched"
    if "_forward_hooks" not in members:
        return ""
    if members["_forward_hooks"] or members["_forward_pre_hooks"]:
        return "the transform has a forward hook"
    module = sys.modules["torch.nn.modules.module"]
    if module._global_forward_hooks or module._global_forward_pre_hooks:
        return "a global forward hook is registered"
    return ""


def _is_up_to_date(check: _ClassCheck) -> bool:
    try:
        return all(map(operator.eq, check.views, check.copies))
    except RuntimeError, ValueError:  # an attribute was replaced by an array, whose == has no truth value
        return False


def _check_class(cls: type) -> _ClassCheck:
    classes = [each for each in cls.__mro__ if each.__module__ not in ("builtins", "typing")]
    patches = [
        causes.patched(f"{each.__name__}.{name}", getattr(each, name, None))
        for each in classes
        for name in _class_patches(each)
    ]
    views = [vars(each) for each in classes]
    return _ClassCheck(
        views, [dict(view) for view in views], frozenset(dir(cls)) - _HARMLESS, patches[0] if patches else ""
    )


def _class_patches(cls: type) -> list[str]:
    names = originals.patched_functions(cls) + originals.added_overrides(cls)
    if cls.__module__ != "torch.nn.modules.module":
        return [name for name in names if name not in _HARMLESS]
    # torch.compile and frameworks patch other methods of nn.Module.
    names = [name for name in names if name in _MODULE_METHODS]
    if cls.__call__ not in (getattr(cls, "_wrapped_call_impl", None), getattr(cls, "_call_impl", None)):
        names.append("__call__")
    return names


def _find_changes() -> Iterator[str]:
    modules = sys.modules
    if type(builtins.open) is not BuiltinFunctionType:
        yield causes.patched("open", builtins.open)
    if "torch" in modules:
        yield from _find_torch_changes(modules["torch"])
    if "PIL.Image" in modules:
        yield from _find_plugin_changes(modules["PIL.Image"])
    if "torchvision" in modules and modules["torchvision"].get_image_backend() != "PIL":
        yield f"torchvision's image backend is {modules['torchvision'].get_image_backend()}"
    if getattr(modules.get("torchvision.tv_tensors._torch_function_helpers"), "_TORCHFUNCTION_SUBCLASS", False):
        yield ("the tv_tensors return type is set to TVTensor")
    for name in _names_to_search():
        if (module := modules.get(name)) is not None:
            for path in _module_patches(module, with_classes=name in _MODULES):
                yield causes.patched(f"{name}.{path}", originals.lookup_attribute(module, path))
    if f"{_V2_FUNCTIONS}._utils" in modules:
        yield from _find_custom_kernels(modules[f"{_V2_FUNCTIONS}._utils"]._KERNEL_REGISTRY)


def _names_to_search() -> tuple[str, ...]:
    """Return the names of the imported modules involved in loading a sample.

    If modules have only been added since the last call, just the new ones are examined.
    """
    global _module_names
    known, length = _module_names, len(sys.modules)
    newest = []
    with suppress(RuntimeError):  # another thread has imported a module
        newest = list(itertools.islice(reversed(sys.modules), max(0, length - known.length) + 1))
    if length < known.length or newest[-1:] != [known.last]:
        known, newest = _ModuleNames(), list(sys.modules)[::-1]
    added = [name for name in reversed(newest) if name != known.last and _affects_samples(name)]
    _module_names = _ModuleNames((*known.names, *added), length, newest[0])
    return _module_names.names


def _affects_samples(module: str) -> bool:
    has_transforms = module.startswith("torchvision.transforms.") and module != "torchvision.transforms.v2"
    return has_transforms or module in _MODULES or module == "torchvision.datasets.folder"


def _find_torch_changes(torch: ModuleType) -> Iterator[str]:
    for name in _TORCH_FUNCTIONS:
        if getattr(torch, name) != getattr(torch._C._VariableFunctions, name):
            yield causes.patched(f"torch.{name}", getattr(torch, name))
    for name in _TENSOR_METHODS:
        if name in vars(torch.Tensor):
            yield causes.patched(f"torch.Tensor.{name}", getattr(torch.Tensor, name))
    if torch.get_default_dtype() != torch.float32:
        yield f"the default dtype is {torch.get_default_dtype()}"
    if torch.is_autocast_enabled("cpu"):  # autocast lowers the precision of a blur
        yield ("CPU autocast is enabled")
    for mode in torch.overrides._get_current_function_mode_stack():
        if type(mode).__module__ != "torch.utils._device":
            yield (f"torch function mode {type(mode).__name__} is active")
    if default_device_type() != "cpu":
        yield f"the default device is {default_device_type()}"
    if torch._C._len_torch_dispatch_stack():
        yield ("a torch dispatch mode is active")


def _find_plugin_changes(image: ModuleType) -> Iterator[str]:
    for name, (factory, accept) in list(image.OPEN.items()):
        if name in _PLUGINS:
            plugin = sys.modules.get(_PLUGINS[name])
            is_harmless = plugin is not None and factory in vars(plugin).values() and accept is plugin._accept
        else:
            is_harmless = getattr(factory, "__module__", "").startswith("PIL.") or not _accepts_ordinary_files(accept)
        if not is_harmless:
            yield causes.blame_owner(f"the Pillow plugin {name} may handle JPEG, PNG or WebP files", factory)
    for name in ("jpeg", "zip", "raw"):
        if name in image.DECODERS:
            yield causes.blame_owner(f"the Pillow decoder {name} has been replaced", image.DECODERS[name])


def _accepts_ordinary_files(accept: Callable[[bytes], object] | None) -> bool:
    try:
        return accept is None or any(map(accept, _PREFIXES))
    except Exception:
        return True


def _module_patches(module: ModuleType, with_classes: bool) -> list[str]:
    if module in _unpatched and _unpatched[module].is_unchanged():
        return originals.rebound(module, only_packages=True)
    classes = [value for value in list(vars(module).values()) if with_classes and _is_class_of(module, value)]
    snapshot = originals.Snapshot([module, *classes])  # taken first, since another thread may patch meanwhile
    patches = list(_search(module, with_classes))
    if not patches:
        _unpatched[module] = snapshot
    return patches


def _search(module: ModuleType, with_classes: bool) -> Iterator[str]:
    yield from (name for name in originals.patched_functions(module) if name not in _HARMLESS)
    yield from originals.rebound(module)
    defined = originals.source_functions(module.__name__)
    for name, value in vars(module).copy().items():
        if name in defined or name.startswith("__") or not callable(value):  # Python and torch.compile add __ names
            continue
        if not isinstance(value, type):
            if not originals.is_from_library(value):
                yield name
        elif with_classes and not originals.is_from_library(value):
            yield name
        elif with_classes and _is_class_of(module, value):
            yield from (f"{name}.{method}" for method in _class_patches(value))


def _is_class_of(module: ModuleType, value: object) -> bool:
    return isinstance(value, type) and value.__module__ == module.__name__ and _is_regular_class(value)


def _is_regular_class(cls: type) -> bool:
    """Return whether cls is not an enum, named tuple or protocol, to which Python itself adds methods."""
    return not (issubclass(cls, tuple) or hasattr(cls, "__members__") or getattr(cls, "_is_protocol", False))


def _find_custom_kernels(registry: dict[Any, dict[type, Any]]) -> Iterator[str]:
    """Yield a message for each custom image or tensor kernel in torchvision's v2 kernel registry."""
    for function, kernels in registry.items():
        for cls, kernel in kernels.items():
            if cls.__name__ not in ("Image", "Tensor") or not originals.is_from_library(cls):
                continue
            if getattr(kernel, "__globals__", {}).get("__name__") == f"{_V2_FUNCTIONS}._utils":
                kernel = getattr(kernel, "__wrapped__", None)
            if not originals.is_from_library(kernel):
                yield causes.blame_owner(f"a custom kernel is registered for {function.__name__}", kernel)
