"""Say which thread may seed and rewind the global random generators.

The generators of random, numpy and torch belong to the process. To give the user's code its seeds without workers, a
loader saves them, seeds them, runs the code, and sets them back. In the main thread, the training loop waits meanwhile.
But if a prefetch thread did that, it would undo what the loop has drawn, and the loop would get the same dropout masks
again and again. So only the main thread owns the generators. In other threads, seeding and setting them does nothing,
and the user's code draws from them as they are, as it does in PyTorch.

Our own uses of torch's generator, such as the replay of a sampler, work in any thread: private_torch_generator gives one
thread a generator of its own. random and numpy offer no such way.
"""

from __future__ import annotations

import functools
import sys
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from .._base.forks import after_fork

if TYPE_CHECKING:
    import torch

_T = TypeVar("_T")

READ_AHEAD_THREAD = "shardfeed read_ahead"  # the name of the threads that call a method marked with read_ahead

# The functions of torch, and the methods of tensors, that draw and take the argument generator.
_DRAWING = frozenset(
    "bernoulli bernoulli_ binomial cauchy_ exponential_ geometric_ log_normal_ multinomial normal normal_ poisson "
    "rand randint randn random_ randperm uniform_ _sample_dirichlet _standard_gamma".split()
)


class _Thread(threading.local):
    """Python calls __init__ once for each thread."""

    def __init__(self) -> None:
        self.owns = threading.get_ident() == threading.main_thread().ident
        self.claim_warning = ""  # see claiming_generators
        self.generator: torch.Generator | None = None  # see private_torch_generator


_thread = _Thread()


@after_fork
def _after_fork() -> None:
    """Make the thread that has forked the owner, since it is the main thread of the new process."""
    _thread.owns = True
    _thread.claim_warning = ""


def owns_generators() -> bool:
    """Report whether this thread may seed and set the global generators."""
    return _thread.owns


@contextmanager
def claiming_generators(warning: str = "") -> Iterator[None]:
    """Let this thread seed and set the global generators, because its rows would be wrong otherwise.

    Unless it owns them anyway, a loader gives the warning when it runs the user's code in this thread.
    """
    before = _thread.owns, _thread.claim_warning
    _thread.claim_warning = "" if owns_generators() else warning
    _thread.owns = True
    try:
        yield
    finally:
        _thread.owns, _thread.claim_warning = before


def claim_warning() -> str:
    """Return the warning of the current claiming_generators, or ""."""
    return _thread.claim_warning


def private_generator() -> torch.Generator | None:
    """Return the generator of the current private_torch_generator, or None."""
    return _thread.generator


@contextmanager
def private_torch_generator() -> Iterator[torch.Generator]:
    """Let this thread draw from a copy of torch's global generator, and yield that. Other threads notice nothing."""
    torch = sys.modules["torch"]
    before = _thread.generator
    generator = torch.Generator()
    generator.set_state((before or torch.default_generator).get_state())
    _thread.generator = generator
    try:
        with _redirection()():
            yield generator
    finally:
        _thread.generator = before


def settable_torch_generator() -> AbstractContextManager[object]:
    """Return a context in which this thread may set torch's generator: a private one, unless it owns the global one."""
    return nullcontext() if owns_generators() else private_torch_generator()


@functools.cache
def _redirection() -> Any:
    """Return the class of a mode of torch, which applies to one thread only."""
    from torch.overrides import TorchFunctionMode

    class Redirection(TorchFunctionMode):
        def __torch_function__(
            self,
            function: Callable[..., object],
            types: object,
            args: Sequence[object] = (),
            kwargs: dict[str, object] | None = None,
        ) -> object:
            kwargs = kwargs or {}
            if (
                getattr(function, "__name__", "") in _DRAWING
                and kwargs.get("generator") is None
                and _is_on_cpu(args, kwargs)
            ):
                kwargs = {**kwargs, "generator": _thread.generator}
            return function(*args, **kwargs)

    return Redirection


def _is_on_cpu(args: Iterable[object], kwargs: dict[str, Any]) -> bool:
    """Report whether a call of torch draws on the CPU. Other devices have their own generators."""
    torch = sys.modules["torch"]
    tensors = [value for value in args if isinstance(value, torch.Tensor)]
    device = tensors[0].device if tensors else torch.empty((), device=kwargs.get("device")).device
    return bool(device.type == "cpu")


class _Value(threading.local):
    value: Any = None


class BySample(Generic[_T]):
    """A value for the sample that a thread is reading. Threads that read none, such as those that a Dataset starts, get the owner's."""

    def __init__(self) -> None:
        self._of_owner: _T | None = None
        self._of_thread = _Value()

    def get(self) -> _T | None:
        """Return the value, or None if no sample is being read."""
        value: _T | None = self._of_thread.value
        return self._of_owner if value is None else value

    def replace(self, value: _T | None) -> _T | None:
        """Set this thread's value, and return the one that it had."""
        before: _T | None = self._of_thread.value
        self._of_thread.value = value
        if _thread.owns:
            self._of_owner = value
        return before
