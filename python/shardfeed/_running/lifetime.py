"""Close a loader at any moment: between batches, from another thread, in a signal handler, or in a fork.

A socket or shared memory must not be closed under a thread that uses it. So close only wakes the threads that
wait for a batch, and the last of them to leave releases everything.
"""

from __future__ import annotations

import sys
import threading
import weakref
from collections.abc import Callable, Generator
from threading import get_ident
from typing import Any, NamedTuple, TypeVar

from .._base.forks import after_fork

_T = TypeVar("_T")

OLD_ITERATOR = (
    "This iterator was started before load_state_dict() was called, and cannot move to the loaded position. "
    "Restart the loop, or call iter(loader) to create a new iterator."
)

_PATIENCE = 2  # seconds that close waits for a thread. It may be in the user's code, which nothing can wake.


class _Ending(NamedTuple):
    """The functions that end a resource, which is their argument."""

    release: Callable[[Any], object]
    wake: Callable[[Any], object] | None


class Lifetime:
    """The resources of a loader, and the threads that use them now. name is the loader's class."""

    _kept: list[
        tuple[object, _Ending]
    ]  # the resources from close to their release, so that no finalizer runs on another thread meanwhile

    def __init__(self, name: str) -> None:
        self.closed = False
        self._name = name
        self._busy: list[int] = []  # the threads within run
        self._own_nothing()
        _lifetimes.add(self)

    def own(self, resource: _T, release: Callable[[_T], object], wake: Callable[[_T], object] | None = None) -> None:
        """Release a resource at close, before those that were added earlier. This doesn't keep it alive.

        wake makes the threads that wait for the resource fail. It must be safe at any moment.
        """
        self._owned[resource] = _Ending(release, wake)
        if self.closed:
            self._release_if_idle()
            raise self._error()

    def check(self) -> None:
        """Raise RuntimeError if the loader is closed."""
        if self.closed:
            raise self._error()

    def run(self, function: Callable[[], _T]) -> _T:
        """Call a function that uses the resources. If the loader is closed, raise RuntimeError in place of any exception, even StopIteration."""
        thread = get_ident()
        try:
            self._busy.append(thread)
            if not self.closed:
                return function()
        except Exception:
            if not self.closed:
                raise
        finally:
            if thread in self._busy:  # Ctrl-C may have come first
                self._busy.remove(thread)
            if self.closed:
                self._release_if_idle()
        raise self._error()

    def close(self) -> None:
        """Release the resources, or have that done when run returns."""
        if self.closed:
            self._release_if_idle()
            return
        self._kept = self._resources()
        self.closed = True
        for resource, ending in self._resources():
            if ending.wake is not None:
                ending.wake(resource)
        self._release_if_idle()
        if get_ident() not in self._busy:
            self._released.wait(_PATIENCE)

    def _resources(self) -> list[tuple[object, _Ending]]:
        resources = [reference() for reference in self._owned.keyrefs()]  # a copy, since other threads may add some
        return [
            (resource, ending)
            for resource in resources
            if resource is not None and (ending := self._owned.get(resource))
        ]

    def _release_if_idle(self) -> None:
        if self._busy or not self._releasing.acquire(blocking=False):
            return
        try:
            for resource, ending in reversed(self._resources()):
                ending.release(resource)
                del self._owned[resource]
            self._kept = []
            self._released.set()
        finally:
            self._releasing.release()

    def _own_nothing(self) -> None:
        self._owned: weakref.WeakKeyDictionary[object, _Ending] = weakref.WeakKeyDictionary()
        self._kept = []
        self._releasing = threading.Lock()
        self._released = threading.Event()

    def _error(self) -> RuntimeError:
        return RuntimeError(
            f"The {self._name} is closed. To continue, create a new loader and load this loader's state_dict() into it."
        )


class Loop(Generator[Any, None, None]):
    """The iterator of a Loader. Once the loader is closed, each call of next fails. A generator would fail once, and then seem to end."""

    def __init__(self, batches: Generator[Any, None, None], lifetime: Lifetime) -> None:
        self._batches = batches
        self._lifetime = lifetime
        lifetime.own(batches, lambda each: each.close())

    def __next__(self) -> Any:
        profiler = sys.modules.get("torch.autograd.profiler")
        if profiler is not None and getattr(profiler, "_is_profiler_enabled", False):
            with profiler.record_function(
                "enumerate(DataLoader)#shardfeed.Loader.__next__"
            ):  # viewers look for this prefix
                return self._lifetime.run(self._batches.__next__)
        return self._lifetime.run(self._batches.__next__)

    def send(self, value: None) -> Any:
        return self._lifetime.run(lambda: self._batches.send(value))

    def throw(self, *error: Any) -> Any:
        return self._lifetime.run(lambda: self._batches.throw(*error))

    def close(self) -> None:
        """End the iteration, as a generator's method does."""
        try:
            self._lifetime.run(self._batches.close)
        except RuntimeError:
            if not self._lifetime.closed:
                raise

    def __del__(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        if not is_finalizing():  # the globals of this module may be gone then
            self.close()


_lifetimes: weakref.WeakSet[Lifetime] = weakref.WeakSet()


@after_fork
def _after_fork() -> None:
    """Leave the resources to the parent, and forget its other threads."""
    for lifetime in list(_lifetimes):
        lifetime._busy[:] = [thread for thread in lifetime._busy if thread == get_ident()]
        lifetime._own_nothing()
