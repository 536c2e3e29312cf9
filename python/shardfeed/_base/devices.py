"""Inspect torch's devices without initializing CUDA, which a forked worker cannot do."""

import sys
from contextlib import AbstractContextManager, nullcontext
from typing import Any


def default_device_type() -> str:
    """Return the type of the device on which this thread creates tensors, such as "cpu". torch must be imported."""
    torch = sys.modules["torch"]
    # torch.get_default_device may create a tensor, so read the two settings directly.
    for mode in reversed(torch.overrides._get_current_function_mode_stack()):
        if type(mode).__module__ == "torch.utils._device":  # from set_default_device, or `with torch.device(...)`
            return str(mode.device.type)
    return str(torch._C._get_default_device())  # from set_default_tensor_type


def is_cuda_in_use() -> bool:
    """Report whether this process has initialized CUDA through torch."""
    cuda = getattr(sys.modules.get("torch"), "cuda", None)
    return cuda is not None and bool(cuda.is_initialized())


def current_gpu() -> int | None:
    """Return this thread's current GPU, or None if the program has not initialized CUDA, and so has chosen none."""
    return int(sys.modules["torch"].cuda.current_device()) if is_cuda_in_use() else None


def using_gpu(gpu: int | None) -> AbstractContextManager[object]:
    """Return a context that makes a result of current_gpu the current GPU of any thread."""
    return nullcontext() if gpu is None else sys.modules["torch"].cuda.device(gpu)


def is_forked_from_cuda() -> bool:
    """Report whether this process cannot use CUDA, because its parent initialized CUDA before the fork."""
    return bool(sys.modules["torch"].cuda._is_in_bad_fork())


def global_cuda_generators() -> list[Any]:
    """Return the default random number generator of each GPU, or [] if CUDA is not in use."""
    return list(sys.modules["torch"].cuda.default_generators) if is_cuda_in_use() else []


def is_own_cuda_generator(value: Any) -> bool:
    """Report whether a value is a CUDA generator that this process can use, other than the global ones."""
    torch = sys.modules["torch"]
    if type(value) is not torch.Generator or value.device.type != "cuda":
        return False
    return not is_forked_from_cuda() and value not in global_cuda_generators()
