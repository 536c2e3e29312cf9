"""Pin the objects of a batch that do so themselves, and create the thread on which loaders pin."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from .containers import has_method

if TYPE_CHECKING:
    from concurrent.futures import ThreadPoolExecutor

# How PyTorch refuses to pin a tensor that is on a device, and an expanded one.
_CANNOT_PIN = ("cannot pin", "more than one element of the written-to tensor")


def pins_itself(value: object) -> bool:
    """Report whether a value has a pin_memory method."""
    return has_method(value, "pin_memory")


def pin_leaf(leaf: Any) -> Any:
    """Return a value in pinned memory, or unchanged if it cannot be pinned."""
    if not pins_itself(leaf):
        return leaf
    try:
        pinned = leaf.pin_memory()
        return leaf if pinned is None else pinned  # the method may work in place
    except RuntimeError as error:
        if any(text in str(error) for text in _CANNOT_PIN):
            return leaf
        raise


def copying_thread(select_device: Callable[[], None]) -> ThreadPoolExecutor:
    """Return a thread that selects its device, as it would else use GPU 0, and keeps its copies to one core."""
    import ctypes
    from concurrent.futures import ThreadPoolExecutor  # slow to import

    import torch

    def prepare() -> None:
        select_device()
        # torch.set_num_threads would also apply to all threads that start later. OpenMP's setting is for this one.
        torch.get_num_threads()  # the first call on a thread overwrites that setting
        set_threads = getattr(ctypes.CDLL(torch._C.__file__), "omp_set_num_threads", None)
        if set_threads is not None:
            set_threads(1)

    return ThreadPoolExecutor(1, "shardfeed-pin", prepare)
