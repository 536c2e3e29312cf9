"""Check that a patch is compatible with the installed version of a library, and warn if it is not."""

import inspect
import sys
from collections.abc import Iterator, Mapping
from types import CodeType, FunctionType
from typing import NamedTuple

from .._base.oldest import upgrade_advice
from .._base.warning import refuse_resume, warn
from .wrapping import Function, Wrapper

_warned: set[tuple[str, str]] = set()


class Patch(NamedTuple):
    """Describes a third-party function that shardfeed patches or relies on, and the assumptions made about it."""

    owner: str  # where the function is defined: "module" or "module:Class", relative to the package
    name: str
    parameters: str  # the leading parameter names, separated by spaces; any further parameters must be optional
    wrapper: Wrapper | None  # None if the function is only called or overridden, or is replaced elsewhere
    why: str
    needs: Mapping[str, str] = {}  # maps an owner to the space-separated attributes that the wrapper uses
    in_place: bool = False  # whether programs may hold a reference to the unpatched function: see wrap_in_place
    since: tuple[int, ...] = ()  # the first library version that needs the patch


def find_owner(package: str, owner: str) -> object:
    """Look up `owner` ("module" or "module:Class") in `package`. Return None if it is missing or not imported."""
    module, _, cls = owner.partition(":")
    found = sys.modules.get(f"{package}.{module}")
    return getattr(found, cls, None) if cls else found


def find_mismatch(package: str, patch: Patch) -> str:
    """Return the reason why `patch` is incompatible with the installed package, or "" if it is compatible."""
    function = getattr(find_owner(package, patch.owner), patch.name, None)
    if not callable(function):
        return f"{_qualified_name(patch.owner, patch.name)} is missing"
    if not _accepts_parameters(function, patch.parameters.split()):
        return f"{_qualified_name(patch.owner, patch.name)} has an unexpected signature"
    for owner, names in patch.needs.items():
        for name in names.split():
            if not _has_attribute(find_owner(package, owner), name):
                return f"{_qualified_name(owner, name)} is missing"
    return ""


def _qualified_name(owner: str, name: str) -> str:
    return f"{owner.rpartition(':')[2]}.{name}"


def _accepts_parameters(function: Function, expected: list[str]) -> bool:
    """Report whether the leading parameters of `function` are named `expected`, and all others are optional.

    A *args parameter matches any names, because another library may have wrapped the function.
    """
    try:
        signature = inspect.signature(function)
        signature.bind(*expected)
    except TypeError, ValueError:
        return False
    for parameter, name in zip(signature.parameters.values(), expected):
        if parameter.kind is parameter.VAR_POSITIONAL:
            break
        if parameter.name != name:
            return False
    return True


def _has_attribute(owner: object, name: str) -> bool:
    """Report whether `name` is an attribute of the module or class `owner`, or of the class's instances.

    No instance exists yet, so instance attributes are detected by searching the names that the class's methods
    use.
    """
    if owner is not None and hasattr(owner, name):
        return True
    return isinstance(owner, type) and any(name in code.co_names for code in _method_code_objects(owner))


def _method_code_objects(cls: type) -> Iterator[CodeType]:
    for base in cls.__mro__:
        for member in vars(base).values():
            function = inspect.unwrap(member) if isinstance(member, FunctionType) else None
            if isinstance(function, FunctionType):
                yield function.__code__


def check_resume_is_supported(package: str) -> None:
    """Refuse a resume if `package` is older than we support. Such versions miscount the batches of a checkpoint."""
    if advice := upgrade_advice(package.partition(".")[0]):
        refuse_resume(f"The installed version of {package} can resume at the wrong batch. {advice}.")


def warn_incompatible(package: str, reason: str, impact: str, category: type[UserWarning] = UserWarning) -> None:
    """Warn that shardfeed cannot patch the installed version of `package`.

    `impact` describes the consequence for the user. The warning is issued once per package and impact.
    """
    if (package, impact) in _warned:
        return
    name = package.partition(".")[0]
    version = getattr(sys.modules.get(name), "__version__", "(unknown version)")
    advice = upgrade_advice(name) or f"Upgrade shardfeed, or install a different version of {name}"
    warn(f"shardfeed is not compatible with {name} {version}: {reason}. {impact}. {advice}.", category)
    _warned.add((package, impact))  # not reached if warn raises, so that the error is raised again next time
