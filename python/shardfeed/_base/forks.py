"""Keep a fork from inheriting what another thread is in the middle of.

A worker is forked with one thread. A lock that another thread held at that moment stays locked in the worker
forever, and a descriptor that this thread was about to close stays open there.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable
from typing import Any, Generic, TypeVar

_T = TypeVar("_T")

# Hold this from the creation of a child's pipes and sockets until this process has closed the child's ends. Forks wait for it.
# Otherwise subprocess.Popen would wait until the fork has ended, since it reads one of those pipes to its end.
starting_child = threading.RLock()


def after_fork(function: Callable[[], None]) -> Callable[[], None]:
    """Have each child of a fork call a function."""
    if hasattr(os, "register_at_fork"):  # Windows has none
        os.register_at_fork(after_in_child=function)
    return function


class cached_property(Generic[_T]):
    """Like functools.cached_property, which before Python 3.12 has one lock for all objects of a class."""

    def __init__(self, function: Callable[[Any], _T]) -> None:
        self._function = function
        self.__doc__ = function.__doc__

    def __get__(self, owner: object, kind: type | None = None) -> _T:
        if owner is None:
            return self  # type: ignore[return-value]
        value: _T = vars(owner).setdefault(self._function.__name__, self._function(owner))
        return value


if hasattr(os, "register_at_fork"):  # Windows has none
    os.register_at_fork(
        before=starting_child.acquire, after_in_parent=starting_child.release, after_in_child=starting_child.release
    )
