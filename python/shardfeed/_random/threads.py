"""Decide which thread may seed and restore the global random number generators.

The generators of random, numpy and torch are shared by all threads. A loader without workers saves their states, seeds
them, runs the user's code, and restores the states. That is safe in the main thread, because the training loop is
waiting. In a prefetch thread, it would rewind the generators while the training loop uses them, so the model would get
the same dropout masks over and over.

Therefore only the main thread "owns" the generators. In other threads, seeding and restoring do nothing, and the
user's code uses the generators in whatever state they are, as it does in PyTorch.

shardfeed's own uses of torch's generator, such as replaying a sampler, work in any thread, because
private_torch_generator gives a thread a separate generator. random and numpy have no equivalent mechanism.
"""

import functools
import sys
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import TYPE_CHECKING, Any

from .._base.forks import after_fork

if TYPE_CHECKING:
    import torch


READ_AHEAD_THREAD = "shardfeed read_ahead"  # the name of the threads that call a method marked with read_ahead

# The torch functions and tensor methods that generate random numbers and accept a `generator` argument.
_RANDOM_FUNCTIONS = frozenset(
    "bernoulli bernoulli_ binomial cauchy_ exponential_ geometric_ log_normal_ multinomial normal normal_ poisson "
    "rand randint randn random_ randperm uniform_ _sample_dirichlet _standard_gamma".split()
)
_RANDOM_WITHOUT_ARGUMENT = frozenset(["rand_like", "randint_like", "randn_like"])  # these may lack that argument


class _GeneratorAccess(threading.local):
    """Which generators a thread may use. Python calls __init__ once in each thread."""

    def __init__(self) -> None:
        self.owns = threading.get_ident() == threading.main_thread().ident
        self.claim_warning = ""  # see claiming_generators
        self.generator: torch.Generator | None = None  # see private_torch_generator
        self.gpu_draws = 0


this_thread = _GeneratorAccess()  # code that runs for every batch reads this directly, to save function calls


@after_fork
def _after_fork() -> None:
    """Make the forking thread the owner of the global generators, since it is the child's main thread."""
    this_thread.owns = True
    this_thread.claim_warning = ""


def owns_generators() -> bool:
    """Report whether this thread may seed and set the global generators."""
    return this_thread.owns


@contextmanager
def claiming_generators(warning: str = "") -> Iterator[None]:
    """Temporarily let this thread seed the global generators, for work that is only correct if it is seeded.

    Outside the main thread, this risks rewinding the training loop's generators. So if the thread did not already
    own them, `warning` is stored, and a loader issues it when it runs user code in this thread.
    """
    before = this_thread.owns, this_thread.claim_warning
    this_thread.claim_warning = "" if owns_generators() else warning
    this_thread.owns = True
    try:
        yield
    finally:
        this_thread.owns, this_thread.claim_warning = before


def private_generator() -> torch.Generator | None:
    """Return the generator that an enclosing `with private_torch_generator()` has installed, or None outside one."""
    return this_thread.generator


def gpu_draws() -> int:
    """Return how often this thread has used a GPU's global generator inside `with private_torch_generator()`."""
    return this_thread.gpu_draws


@contextmanager
def private_torch_generator() -> Iterator[torch.Generator]:
    """Make this thread use a copy of torch's global generator, and yield that copy. Other threads are unaffected."""
    torch = sys.modules["torch"]
    before = this_thread.generator
    generator = torch.Generator()
    generator.set_state((before or torch.default_generator).get_state())
    this_thread.generator = generator
    try:
        redirection_class = _redirection_mode_class()
        with redirection_class():  # makes torch's random functions use this_thread.generator
            yield generator
    finally:
        this_thread.generator = before


def settable_torch_generator() -> AbstractContextManager[object]:
    """Return a context in which this thread may set torch's generator. Non-owners get a private generator."""
    return nullcontext() if owns_generators() else private_torch_generator()


@functools.cache
def _redirection_mode_class() -> Any:
    """Return a TorchFunctionMode subclass that passes the thread's private generator to torch's random functions."""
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
            name = getattr(function, "__name__", "")
            is_random = name in _RANDOM_FUNCTIONS or name in _RANDOM_WITHOUT_ARGUMENT
            if is_random and kwargs.get("generator") is None:
                if not _is_on_cpu(args, kwargs):
                    this_thread.gpu_draws += 1
                elif name in _RANDOM_FUNCTIONS:
                    kwargs = {**kwargs, "generator": this_thread.generator}
            return function(*args, **kwargs)

    return Redirection


def _is_on_cpu(args: Iterable[object], kwargs: dict[str, Any]) -> bool:
    """Report whether a torch call runs on the CPU. Other devices have their own generators."""
    torch = sys.modules["torch"]
    tensors = [value for value in args if isinstance(value, torch.Tensor)]
    # Without a tensor argument, let torch resolve the `device` argument, which may be a string or absent.
    device = tensors[0].device if tensors else torch.empty((), device=kwargs.get("device")).device
    return bool(device.type == "cpu")


class _ThreadLocalValue(threading.local):
    value: Any = None


class BySample[T]:
    """A thread-local value that belongs to the sample being loaded.

    A thread without a value, such as one that a Dataset has started, sees the value of the generators' owner.
    """

    def __init__(self) -> None:
        self._of_owner: T | None = None
        self._of_thread = _ThreadLocalValue()

    def get(self) -> T | None:
        """Return the value, or None if no sample is being read."""
        value: T | None = self._of_thread.value
        return self._of_owner if value is None else value

    def replace(self, value: T | None) -> T | None:
        """Set this thread's value, and return the previous one."""
        before: T | None = self._of_thread.value
        self._of_thread.value = value
        if this_thread.owns:
            self._of_owner = value
        return before
