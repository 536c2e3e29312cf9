"""Let all layers treat the results of shardfeed.shared as the list or dict that they replace."""

from typing import ClassVar


class StandIn:
    """The base class of read-only containers that stand in for a built-in one."""

    _replaced_type: ClassVar[type]


def plain_type(value: object) -> type:
    """Return list or dict for a result of shardfeed.shared, and type(value) for anything else."""
    kind = type(value)
    return kind._replaced_type if issubclass(kind, StandIn) else kind


def is_instance(value: object, kinds: type | tuple[type, ...]) -> bool:
    """Like isinstance, but a result of shardfeed.shared counts as a list or dict."""
    return isinstance(value, kinds) or issubclass(plain_type(value), kinds)
