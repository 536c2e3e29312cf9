"""Close a loader at any moment: between batches, from another thread, in a signal handler, or in a fork.

A socket or shared memory must not be closed while a thread is using it. If threads are waiting for a batch, close
therefore only wakes them, and the last one to return releases the resources.
"""

import sys
import threading
import weakref
from collections.abc import Callable, Generator
from threading import get_ident
from typing import Any, NamedTuple, TypeVar

from .._base.forks import after_fork
from .._batches.interruption import Interruption

_T = TypeVar("_T")

OLD_ITERATOR = (
    "This iterator was started before load_state_dict() was called, and cannot move to the loaded position. "
    "Restart the loop, or call iter(loader) to create a new iterator."
)

_TIMEOUT = 2  # seconds that close waits for a busy thread, which cannot be woken if it is in user code


class _Cleanup(NamedTuple):
    """The callbacks that shut down a resource. Each receives the resource as its argument."""

    release: Callable[[Any], object]
    wake: Callable[[Any], object] | None


class Lifetime:
    """Tracks a loader's resources and the threads that are using them. name is the loader's class name."""

    # Resources are normally referenced weakly. This list keeps them alive from close until they are released, so that
    # their finalizers cannot run on another thread in between.
    _keep_alive: list[tuple[object, _Cleanup]]

    def __init__(self, name: str) -> None:
        self.closed = False
        self._name = name
        self._busy_threads: list[int] = []  # the IDs of the threads currently inside run()
        self._reset_resources()
        _lifetimes.add(self)

    def register(
        self, resource: _T, release: Callable[[_T], object], wake: Callable[[_T], object] | None = None
    ) -> None:
        """Register a resource, by weak reference. close releases the resources in reverse order of registration.

        wake must interrupt any thread that is blocked on the resource, and must be safe to call at any time.
        """
        self._owned[resource] = _Cleanup(release, wake)
        if self.closed:
            self._release_if_idle()
            raise self._error()

    def check(self) -> None:
        """Raise RuntimeError if the loader is closed."""
        if self.closed:
            raise self._error()

    def run(self, function: Callable[[], _T]) -> _T:
        """Call a function that uses the resources, and keep them from being released during the call.

        Raise RuntimeError if the loader is already closed. If it is closed during the call, a result is still returned,
        but any exception, even StopIteration, is replaced with that RuntimeError.
        """
        thread = get_ident()
        try:
            # Register before checking `closed`, so that a concurrent close cannot release the resources under us.
            self._busy_threads.append(thread)
            if not self.closed:
                return function()
        except Exception:
            if not self.closed:
                raise
        finally:
            if thread in self._busy_threads:  # Ctrl-C may have interrupted the call before the append
                self._busy_threads.remove(thread)
            if self.closed:
                self._release_if_idle()
        raise self._error()  # reached only if the loader is closed

    def close(self) -> None:
        """Release the loader's resources now or, if threads are using them, as soon as the last thread is done."""
        if self.closed:
            self._release_if_idle()
            return
        self._keep_alive = self._resources()
        self.closed = True
        for resource, cleanup in self._resources():
            if cleanup.wake is not None:
                cleanup.wake(resource)
        self._release_if_idle()
        # Wait for the busy threads, unless this thread is one of them, as it can be in a signal handler.
        if get_ident() not in self._busy_threads:
            self._released.wait(_TIMEOUT)

    def _resources(self) -> list[tuple[object, _Cleanup]]:
        """Return the resources that are still alive, with their callbacks, in order of registration."""
        resources = [reference() for reference in self._owned.keyrefs()]  # a copy, since other threads may add some
        alive: list[tuple[object, _Cleanup]] = []
        for resource in resources:
            cleanup = None if resource is None else self._owned.get(resource)
            if cleanup is not None:
                alive.append((resource, cleanup))
        return alive

    def _release_if_idle(self) -> None:
        """Release all resources, unless a thread is using them or is already releasing them."""
        if self._busy_threads or not self._releasing.acquire(blocking=False):
            return
        try:
            for resource, cleanup in reversed(self._resources()):
                cleanup.release(resource)
                del self._owned[resource]
            self._keep_alive = []
            self._released.set()
        finally:
            self._releasing.release()

    def _reset_resources(self) -> None:
        """Forget all registered resources and create new locks. This runs at construction and after a fork."""
        self._owned: weakref.WeakKeyDictionary[object, _Cleanup] = weakref.WeakKeyDictionary()
        self._keep_alive = []
        self._releasing = threading.Lock()
        self._released = threading.Event()

    def _error(self) -> RuntimeError:
        return RuntimeError(
            f"The {self._name} is closed. To continue, create a new loader and load this loader's state_dict() into it."
        )


class ClosableIterator(Generator[Any]):
    """An iterator over batches, which raises an error on every next() once its loader is closed.

    A plain generator would raise only once, and then appear to be exhausted.
    """

    def __init__(self, batches: Generator[Any], lifetime: Lifetime) -> None:
        self._batches = batches
        self._lifetime = lifetime
        lifetime.register(batches, lambda each: each.close())

    def __next__(self) -> Any:
        profiler = sys.modules.get("torch.autograd.profiler")
        if profiler is not None and getattr(profiler, "_is_profiler_enabled", False):
            # Profile viewers recognize data loading by the prefix of this name.
            with profiler.record_function(f"enumerate(DataLoader)#shardfeed.{self._lifetime._name}.__next__"):
                return self._advance(self._batches.__next__)
        return self._advance(self._batches.__next__)

    def send(self, value: None) -> Any:
        return self._advance(lambda: self._batches.send(value))

    def throw(self, *error: Any) -> Any:
        return self._advance(lambda: self._batches.throw(*error))

    def _advance(self, resume_generator: Callable[[], Any]) -> Any:
        batch = self._lifetime.run(resume_generator)
        if type(batch) is Interruption:
            raise batch.take_error()
        return batch

    def close(self) -> None:
        """Close the underlying generator. This does not raise if the loader is already closed."""
        try:
            self._lifetime.run(self._batches.close)
        except RuntimeError:
            if self._lifetime.closed:  # closing the Loader also closes the generator
                return
            raise

    def __del__(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        if not is_finalizing():  # during interpreter shutdown, this module's globals may be gone
            self.close()


_lifetimes: weakref.WeakSet[Lifetime] = weakref.WeakSet()


@after_fork
def _after_fork() -> None:
    """In a forked child, forget the parent's resources and its other threads."""
    for lifetime in list(_lifetimes):
        lifetime._busy_threads[:] = [thread for thread in lifetime._busy_threads if thread == get_ident()]
        lifetime._reset_resources()
