"""The decorator read_ahead. It marks a method, and passes its calls to a Scheduler, which prefetches the results."""

import functools
import inspect
import threading
from collections.abc import Callable
from typing import Any, NamedTuple, Protocol, overload

from ..._base.forks import after_fork
from ..._options.checks import integer


_DEFAULT_THREADS = 16
_ATTRIBUTE = "_shardfeed_read_ahead"  # functools.wraps copies it, so the wrappers of other decorators have it too


class Mark(NamedTuple):
    """The metadata that @read_ahead attaches to a method."""

    method: Callable[..., Any]  # the undecorated function
    name: str  # such as "Images.read"
    index_name: str  # the name of the parameter after self
    threads: int


class CallHandler(Protocol):
    """Receives the calls of marked methods. The Scheduler implements it."""

    def call(self, mark: Mark, dataset: Any, index: Any) -> object:
        """Return the result of calling the @read_ahead method described by `mark` on `dataset` with `index`."""

    def count_unpredicted(self, mark: Mark) -> None:
        """Record a call to a @read_ahead method that was not prefetched because its arguments were unexpected."""


class _ThisThread(threading.local):
    scheduler: CallHandler | None = None  # set while the thread makes a batch


this_thread = _ThisThread()


@overload
def read_ahead[Method: Callable[..., Any]](method: Method, /) -> Method: ...
@overload
def read_ahead[Method: Callable[..., Any]](*, threads: int = ...) -> Callable[[Method], Method]: ...
def read_ahead(method: Any = None, /, *, threads: int = _DEFAULT_THREADS) -> Any:
    """Decorate a Dataset method that waits for I/O, so that the loader calls it ahead of time in background threads.

    Move the slow read into a method that takes the sample's index, and call that method from __getitem__:

        class Images(torch.utils.data.Dataset):
            @shardfeed.read_ahead
            def read(self, index):
                return self.paths[index].read_bytes()

            def __getitem__(self, index):
                return self.transform(Image.open(io.BytesIO(self.read(index))).convert("RGB"))

    Each worker of a shardfeed DataLoader or Loader calls the method for the samples of its upcoming batches, using up
    to `threads` threads. __getitem__ still runs in order and with the same seeds. When it calls the method with the
    index that it received, it gets the prefetched result, or the exception that the call raised. The batches are
    therefore the same as without the decorator. The Dataset may be wrapped in a Subset or ConcatDataset.

    The method must be thread-safe, and its result must depend only on the index. A common mistake is to seek and read
    on a shared file handle, which makes concurrent calls get each other's bytes. Open the file in each call, or use
    os.pread. Use random numbers only in __getitem__, never in the decorated method.

    read_ahead must be the outermost decorator. To detect a method that isn't thread-safe, the loader reads a few early
    rows again, and repeats a call that failed in a thread.

    The first call on each Dataset runs alone, so it can safely create a client lazily. Calls with a different index or
    with additional arguments are not prefetched. The decorator has no effect under PyTorch's own DataLoader, or when
    you index the Dataset directly.
    """
    threads = integer("threads", threads, 1)
    if method is None:
        return functools.partial(read_ahead, threads=threads)
    mark = _new_mark(method, threads)

    # cloudpickle copies `marked` along with every global that it uses, but this_thread cannot be pickled. So only
    # _call uses this_thread. As a module-level function, _call is pickled by name.
    @functools.wraps(method)
    def marked(*args: object, **kwargs: object) -> object:
        return _call(method, mark, args, kwargs)

    setattr(marked, _ATTRIBUTE, mark)
    return marked


def find_marked_methods(cls: type) -> dict[str, Mark]:
    """Return the metadata of a class's @read_ahead methods by name, omitting overridden and wrapped methods.

    The threads call Mark.method, so they would bypass a decorator above read_ahead, such as a lock or a cache.
    """
    attributes = {name: value for base in reversed(cls.__mro__) for name, value in vars(base).items()}
    found = {name: getattr(value, _ATTRIBUTE, None) for name, value in attributes.items() if inspect.isroutine(value)}
    marks = {name: mark for name, mark in found.items() if isinstance(mark, Mark)}
    wrapped = [
        mark for name, mark in marks.items() if getattr(attributes[name], "__wrapped__", None) is not mark.method
    ]
    return {name: mark for name, mark in marks.items() if mark not in wrapped}


def _new_mark(method: object, threads: int) -> Mark:
    """Return the @read_ahead metadata for `method`. Raise TypeError if the decorator does not support the method."""
    if not callable(method):
        raise TypeError(
            f"read_ahead expected a method, but got {method!r}. Write @shardfeed.read_ahead or "
            "@shardfeed.read_ahead(threads=32) above a method such as def read(self, index)."
        )
    name = getattr(method, "__qualname__", repr(method)).rpartition("<locals>.")[2]
    lazy_kinds = inspect.iscoroutinefunction, inspect.isgeneratorfunction, inspect.isasyncgenfunction
    if any(is_lazy(method) for is_lazy in lazy_kinds):
        raise TypeError(
            f"Cannot apply @read_ahead to {name}, because it is an async function or a generator. Use an ordinary "
            "method that returns the data."
        )
    signature = inspect.signature(method)
    try:
        signature.bind("self", "index")
    except TypeError:
        raise TypeError(
            f"read_ahead requires a method that can be called with only an index, such as read(self, index), but "
            f"{name} has the signature {signature}. Compute the other arguments from the index inside the method."
        ) from None
    parameters = list(signature.parameters)
    index_name = parameters[1] if len(parameters) > 1 else ""  # a function with only *args has no such name
    return Mark(method, name, index_name, threads)


def _call(method: Callable[..., Any], mark: Mark, args: tuple[object, ...], kwargs: dict[str, object]) -> object:
    """Route a @read_ahead method call to the active scheduler if its only argument is an index, or run it directly."""
    scheduler = this_thread.scheduler
    if scheduler is not None:
        if len(args) == 2 and not kwargs:  # dataset.read(7)
            return scheduler.call(mark, args[0], args[1])
        if len(args) == 1 and list(kwargs) == [mark.index_name]:  # dataset.read(index=7)
            return scheduler.call(mark, args[0], kwargs[mark.index_name])
        scheduler.count_unpredicted(mark)
    return method(*args, **kwargs)


@after_fork
def _after_fork() -> None:
    """Disable read-ahead in a forked child process, which does not inherit the background threads."""
    this_thread.scheduler = None
