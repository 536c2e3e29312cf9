"""Ask the frameworks that the program uses for this process's rank, without importing or initializing any of them.

Each *_rank_and_size function returns (rank, world size), or None if its framework or launcher is not in use.
"""

import os
import sys
from contextlib import suppress
from typing import Any

from . import meshes


def model_parallel_framework(world_size: int) -> tuple[str, str] | None:
    """Return DeepSpeed or Megatron if its data-parallel group has fewer than world_size ranks, or else None.

    The result is the framework's name, and the name of its object that has get_data_parallel_rank.
    """
    candidates: list[tuple[str, str, Any]] = [
        ("Megatron", "megatron.core.parallel_state", sys.modules.get("megatron.core.parallel_state")),
        # DeepSpeed's own getters may create a process group, which is a collective call.
        ("DeepSpeed", "deepspeed.utils.groups.mpu", getattr(sys.modules.get("deepspeed.utils.groups"), "mpu", None)),
    ]
    for framework, name, groups in candidates:
        with suppress(AttributeError, AssertionError, RuntimeError):  # it is not in use, or has no groups yet
            if 0 < (groups.get_data_parallel_world_size() or 0) < world_size:
                return framework, name
    return None


def is_evaluating() -> bool:
    """Report whether gradients are disabled, which suggests that batches are read for evaluation, not training."""
    torch = sys.modules.get("torch")
    return torch is not None and not torch.is_grad_enabled()


def torch_rank_and_size() -> tuple[int, int] | None:
    distributed = sys.modules.get("torch.distributed")
    if distributed is None or not distributed.is_available() or not distributed.is_initialized():
        return None
    return distributed.get_rank(), distributed.get_world_size()


def accelerate_rank_and_size() -> tuple[int, int] | None:
    """Return the data-parallel rank and world size from Accelerate's device mesh, or None if there is no mesh."""
    state_class = getattr(sys.modules.get("accelerate.state"), "AcceleratorState", None)
    state = getattr(state_class, "_shared_state", {})
    mesh = state.get("ds_device_mesh", state.get("device_mesh"))  # "ds" is DeepSpeed
    if mesh is None:
        return None
    sizes = dict(zip(mesh.mesh_dim_names or (), mesh.shape))
    sharing = sizes.get("tp", 1) * sizes.get("cp", 1)  # tensor- and context-parallel processes read the same rows
    return state["process_index"] // sharing, state["num_processes"] // sharing


def fabric_rank_and_size() -> tuple[int, int] | None:
    """Return the data-parallel rank and world size if Lightning Fabric has created a device mesh.

    Fabric never sees the Loader, so the mesh is recognized by the names of its process groups.
    """
    if "lightning.fabric" not in sys.modules and "lightning_fabric" not in sys.modules:
        return None
    groups = meshes.dimension_groups()
    group = groups.get("data_parallel")
    has_only_fabric_names = groups.keys() <= {"data_parallel", "tensor_parallel"}
    if group is not None and has_only_fabric_names:
        return group.rank(), group.size()
    return None


def jax_rank_and_size() -> tuple[int, int] | None:
    """Return JAX's process index and count. Until its backends have started, prefer to read JAX's private state.

    jax.process_count would start them, which claims the GPUs and makes a later jax.distributed.initialize fail.
    """
    state: Any = getattr(sys.modules.get("jax._src.distributed"), "global_state", None)
    backends_have_started = getattr(sys.modules.get("jax._src.xla_bridge"), "backends_are_initialized", lambda: False)
    if not backends_have_started():
        if getattr(state, "client", None) is None:  # jax.distributed.initialize has not been called
            return None
        # The state has the right process numbers for all backends but the TPU's, which assigns its own.
        is_state_reliable = not getattr(sys.modules.get("jax._src.cloud_tpu_init"), "running_in_cloud_tpu_vm", True)
        if is_state_reliable:
            return (state.process_id, state.num_processes) if state.num_processes > 1 else None
    # The backends are running, or this may be a TPU, where there is no way to avoid starting them.
    jax = sys.modules["jax"]
    return (jax.process_index(), jax.process_count()) if jax.process_count() > 1 else None


def torchrun_rank_and_size() -> tuple[int, int] | None:
    rank, size = os.environ.get("RANK"), os.environ.get("WORLD_SIZE")
    if not rank or not size:
        return None
    try:
        return int(rank), int(size)
    except ValueError:
        raise ValueError(
            f"The environment variables RANK and WORLD_SIZE must be integers or unset, but got {rank!r} and {size!r}."
        ) from None


def gpu_count() -> int:
    """Return the number of GPUs, or 0 if counting them would initialize CUDA and so break it in forked children."""
    torch = sys.modules["torch"]
    # device_count asks the driver's management library first, and initializes CUDA only if that fails.
    # So try the library here. It returns a negative count if it fails.
    counter = "_device_count_amdsmi" if torch.version.hip else "_device_count_nvml"
    count_without_cuda = getattr(torch.cuda, counter, lambda: -1)
    is_safe = torch.cuda.is_initialized() or count_without_cuda() >= 0
    return int(torch.cuda.device_count()) if is_safe else 0
