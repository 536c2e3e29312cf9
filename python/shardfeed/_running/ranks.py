"""Find this process's rank and the world size, and how many ranks share this machine.

Each _of_* function queries one framework or launcher, and returns (rank, world size), or None if that is not in use.
"""

from __future__ import annotations

import os
import re
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from .._base.system import is_linux
from .._base.warning import warn
from .._options.checks import integer
from . import meshes

# The environment variables of Open MPI, MVAPICH and Hydra, as (world size, ranks on this machine).
_MPI = (
    ("OMPI_COMM_WORLD_SIZE", "OMPI_COMM_WORLD_LOCAL_SIZE"),
    ("MV2_COMM_WORLD_SIZE", "MV2_COMM_WORLD_LOCAL_SIZE"),
    ("PMI_SIZE", "MPI_LOCALNRANKS"),
)


class Place(NamedTuple):
    """A rank and its world size. Pickles refer to this class by name."""

    rank: int
    world_size: int
    known: bool  # False if rank 0 of 1 is only assumed, and a process group may still be initialized


class Ranks:
    """Stores a loader's rank and world_size arguments, and looks up whichever was omitted."""

    # The data-parallel rank and world size from Lightning's strategy. _frameworks/strategies.py sets it.
    of_strategy: tuple[int, int] | None = None
    # If a mesh was passed, the global rank and world size of the process that passed it, the mesh's "owner".
    _process: tuple[int, int] | None = None
    _has_warned = False  # whether warn_of_mesh has warned

    def __init__(self, rank: int | None, world_size: int | None, mesh: object = None) -> None:
        if mesh is not None:
            if rank is not None or world_size is not None:
                raise ValueError("mesh cannot be combined with rank or world_size, because the mesh determines both.")
            rank, world_size = meshes.place_in(mesh)
            self._process = _of_torch()  # this rank is valid only for the mesh's owner, so record who that is
        self._world_size = None if world_size is None else integer("world_size", world_size, 1)
        self._rank = None if rank is None else integer("rank", rank, 0)
        self._last: Place | None = None

    def __getstate__(self) -> dict[str, object]:
        return {**vars(self), "of_strategy": None}

    def find(self) -> Place:
        """Return the rank and world size that this process has now.

        Arguments take precedence over detected values, and the default is rank 0 of 1. If only world_size was passed,
        it must be either the detected world size, which selects the detected rank, or 1, which selects rank 0.
        """
        self._check_mesh_owner()
        if self._rank is not None and self._world_size is not None:
            place = Place(self._rank, self._world_size, known=True)
        elif (detected := self._detect()) is not None:
            detected_rank, detected_size = detected
            place = self._complete_arguments(detected_rank, detected_size, known=True)
        elif self._has_argument() and self._last is not None:
            place = self._last  # the process group that supplied the omitted value may have been destroyed
        else:
            # Nothing was detected, so assume a single process. That is only a guess unless world_size was passed.
            place = self._complete_arguments(default_rank=0, default_size=1, known=self._world_size is not None)
        rank, size = place.rank, place.world_size
        if rank >= size:
            raise ValueError(f"Invalid rank {rank}: must be from 0 to {size - 1} when world_size={size}.")
        self._last = place
        return place

    def _check_mesh_owner(self) -> None:
        """Raise ValueError if the Loader was created with a mesh, and the global rank or world size has changed."""
        if self._process is None:
            return
        current = _of_torch()
        if current is not None and current != self._process:
            owner_rank, owner_size = self._process
            raise ValueError(
                f"This Loader was created with the mesh of rank {owner_rank} of {owner_size}, and cannot "
                "be used with a different rank or world size. Create a new Loader on each rank, and load the "
                "original Loader's state_dict() into it."
            )

    def _has_argument(self) -> bool:
        return self._rank is not None or self._world_size is not None

    def _complete_arguments(self, default_rank: int, default_size: int, known: bool) -> Place:
        """Return the rank and world_size arguments, with the defaults in place of omitted ones."""
        size = self._world_size or default_size or 1
        if self._rank is not None:
            return Place(self._rank, size, known)
        if size == default_size:
            return Place(integer("rank", default_rank, 0), size, known)
        if size == 1:
            return Place(0, 1, known)
        raise ValueError(f"rank is required when world_size={size}. Pass a rank from 0 to {size - 1}.")

    def _detect(self) -> tuple[int, int] | None:
        """Return the rank and world size from a framework or torchrun, or None if none of them provides these."""
        group = _of_torch()
        if group is None:
            return _of_jax() or _of_torchrun()
        if self._has_argument():
            return group
        # With no arguments, prefer a framework's data-parallel rank to the global one.
        data_parallel = self.of_strategy or _of_accelerate() or _of_fabric()
        return data_parallel or group

    def warn_of_mesh(self) -> None:
        """Warn once if every process reads different rows, although the program may be using model parallelism."""
        if self._has_warned or self._has_argument():
            return
        # Accelerate's mesh says which ranks are data-parallel, so its answer is right even if all of them are.
        uses_global_rank = self.find().world_size == group_size() and not _of_accelerate()
        if uses_global_rank and meshes.may_share_rows():  # a mesh has a dimension that may not be data-parallel
            self._has_warned = True
            warn(
                "The program uses a multi-dimensional device mesh, but the Loader yields different rows in every "
                "process. Tensor-, context- and pipeline-parallel ranks must receive the same rows. Pass the "
                'data-parallel dimensions, such as mesh=mesh["dp"], or the whole mesh if all are data-parallel.'
            )


def rank_and_world_size() -> tuple[int, int]:
    """Return the rank and world size of torch.distributed, or (0, 1) if it is not initialized."""
    distributed = sys.modules["torch"].distributed
    if distributed.is_available() and distributed.is_initialized():
        return distributed.get_rank(), distributed.get_world_size()
    return 0, 1


def in_group() -> bool:
    """Report whether this process has joined a torch or JAX process group."""
    return bool(_of_torch() or _of_jax())


def group_size() -> int | None:
    """Return the number of all processes in torch's group, or None if there is none."""
    group = _of_torch()
    return None if group is None else group[1]


def warn_if_launched() -> None:
    """Warn if srun or mpirun has started several processes.

    Their environment variables are not used as the rank, because the processes may be independent runs.
    """
    name = _variable_showing_several_processes()
    if name is not None:
        warn(
            f"srun or mpirun started several processes ({name} is {_env_int(name)}), but each process will read the "
            "whole dataset. Call init_process_group or jax.distributed.initialize before the training loop, or pass "
            "rank and world_size to the Loader. If the processes are independent runs, pass rank=0, world_size=1."
        )


def _variable_showing_several_processes() -> str | None:
    """Return the name of an environment variable that shows that several processes were started, if there is one."""
    count_names = [total_name for total_name, _ in _MPI]
    if "SLURM_STEP_NUM_TASKS" in os.environ:
        count_names.append("SLURM_STEP_NUM_TASKS")
    elif not _is_sbatch_script():  # such a script is one process, but sees the SLURM_NTASKS of the whole job
        count_names.append("SLURM_NTASKS")
    for name in count_names:
        if _env_int(name) > 1:
            return name
    if _env_int("PMIX_RANK") > 0:  # there must also be a rank 0
        return "PMIX_RANK"
    return None


def _is_sbatch_script() -> bool:
    is_outside_srun = "SLURM_JOB_ID" in os.environ and "SLURM_STEP_ID" not in os.environ
    return is_outside_srun and _env_int("SLURM_PROCID") == 0


def local_ranks() -> int:
    """Return the number of ranks on this machine. Without a launcher's variables, it is an estimate."""
    declared = _env_int("LOCAL_WORLD_SIZE") or _env_int("LOCAL_SIZE")  # set by torchrun and DeepSpeed
    if declared:
        return declared
    torch_group, jax_group = _of_torch(), _of_jax()
    _, world_size = torch_group or jax_group or _of_torchrun() or (0, 1)
    # For each launcher, its numbers of tasks (processes) in total and on this machine. They are 0 if it is not in use.
    launchers = [(_env_int(total_name), _env_int(local_name)) for total_name, local_name in _MPI]
    launchers.append((_env_int("SLURM_STEP_NUM_TASKS"), _slurm_tasks()))
    for total_tasks, local_tasks in launchers:
        if local_tasks:
            # A task may start several ranks: with 16 ranks and 2 tasks, each task has started 8.
            ranks_per_task = max(1, world_size // total_tasks) if total_tasks else 1
            return local_tasks * ranks_per_task
    if torch_group:  # Lightning and mp.spawn start one rank for each GPU
        return min(world_size, _gpus() or world_size)
    if jax_group:  # with a loopback coordinator, all ranks are local; otherwise, assume one per machine
        address = sys.modules["jax._src.distributed"].global_state.coordinator_address or ""
        return world_size if address.startswith(("localhost:", "127.", "[::1]:")) else 1
    return 1


def _gpus() -> int:
    """Return the number of GPUs, or 0 if counting them would initialize CUDA and so break it in forked children."""
    torch = sys.modules["torch"]
    # device_count asks the driver's management library first, and CUDA only if that fails.
    counter = "_device_count_amdsmi" if torch.version.hip else "_device_count_nvml"
    count_without_cuda = getattr(torch.cuda, counter, lambda: -1)
    is_safe = torch.cuda.is_initialized() or count_without_cuda() >= 0
    return int(torch.cuda.device_count()) if is_safe else 0


def ranks_on_my_cores(local: int) -> float:
    """Return how many of the `local` ranks on this machine share this process's cores.

    For example, with 8 ranks on 64 cores, the result is 8 if this process may use all cores, and 1 if pinned to 8.
    """
    if not is_linux():  # only Linux reports CPU affinity
        return local
    my_cores = len(os.sched_getaffinity(0))
    all_cores = _slurm_cores(local) or _launcher_cores(local) or my_cores
    return max(1.0, local * min(1.0, my_cores / all_cores))


def _slurm_cores(local: int) -> int:
    """Return the number of cores that srun has given to the local ranks together, or 0."""
    if _slurm_tasks() != local:  # the ranks were started by a task, not directly by srun
        return 0
    return max(local * _env_int("SLURM_CPUS_PER_TASK"), _env_int("SLURM_CPUS_ON_NODE"))


def _launcher_cores(local: int) -> int:
    """Return the number of cores that the launcher of the ranks may use, or 0 if there is no launcher.

    The launcher is the nearest ancestor of this process whose environment lacks the variables that ranks get.
    """
    names = ["LOCAL_WORLD_SIZE", "LOCAL_SIZE", *(local_name for _, local_name in _MPI)]
    counts = {name: _env_int(name) for name in names}
    counts["SLURM_STEP_TASKS_PER_NODE"] = _slurm_tasks()
    # The environment entries that mark a process as one of these ranks, such as b"LOCAL_WORLD_SIZE=8".
    rank_vars = {os.fsencode(f"{name}={os.environ.get(name)}") for name, count in counts.items() if count == local}
    cores, pid = 0, os.getppid()
    with suppress(OSError):  # the launcher may belong to a different user
        while rank_vars and pid > 0:
            cores = len(os.sched_getaffinity(pid))
            environment = Path(f"/proc/{pid}/environ").read_bytes().split(b"\0")
            if rank_vars.isdisjoint(environment):  # this ancestor is the launcher
                break
            # This ancestor is only a wrapper script for the rank, so continue with its parent.
            fields_after_name = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
            pid = int(fields_after_name[1])
    return cores


def _of_torch() -> tuple[int, int] | None:
    distributed = sys.modules.get("torch.distributed")
    if distributed is None or not distributed.is_available() or not distributed.is_initialized():
        return None
    return distributed.get_rank(), distributed.get_world_size()


def _of_accelerate() -> tuple[int, int] | None:
    """Return the data-parallel rank and world size if Accelerate has a device mesh."""
    state = getattr(getattr(sys.modules.get("accelerate.state"), "AcceleratorState", None), "_shared_state", {})
    mesh = state.get("ds_device_mesh", state.get("device_mesh"))
    if mesh is None:
        return None
    sizes = dict(zip(mesh.mesh_dim_names or (), mesh.shape))
    sharing = sizes.get("tp", 1) * sizes.get("cp", 1)  # the number of processes that read the same rows
    return state["process_index"] // sharing, state["num_processes"] // sharing


def _of_fabric() -> tuple[int, int] | None:
    """Return the data-parallel rank and world size if Lightning Fabric has created a device mesh.

    Fabric never sees the Loader, so the mesh is recognized by the names of its process groups.
    """
    if "lightning.fabric" not in sys.modules and "lightning_fabric" not in sys.modules:
        return None
    groups = meshes.dimensions()
    group = groups.get("data_parallel")
    has_only_fabric_names = groups.keys() <= {"data_parallel", "tensor_parallel"}
    if group is not None and has_only_fabric_names:
        return group.rank(), group.size()
    return None


def _of_jax() -> tuple[int, int] | None:
    # Avoid jax.process_count until JAX's backends have started. It would start them, which claims the GPUs and makes a
    # later jax.distributed.initialize fail.
    state: Any = getattr(sys.modules.get("jax._src.distributed"), "global_state", None)
    started = getattr(sys.modules.get("jax._src.xla_bridge"), "backends_are_initialized", lambda: False)
    if not started():
        if getattr(state, "client", None) is None:
            return None
        # Only the TPU backend assigns its own process numbers. The others use the numbers in this state.
        may_be_tpu = getattr(sys.modules.get("jax._src.cloud_tpu_init"), "running_in_cloud_tpu_vm", True)
        if not may_be_tpu:
            return (state.process_id, state.num_processes) if state.num_processes > 1 else None
    # The backends are running, or this may be a TPU, where there is no way to avoid starting them.
    jax = sys.modules["jax"]
    return (jax.process_index(), jax.process_count()) if jax.process_count() > 1 else None


def _of_torchrun() -> tuple[int, int] | None:
    rank, size = os.environ.get("RANK"), os.environ.get("WORLD_SIZE")
    if not rank or not size:
        return None
    try:
        return int(rank), int(size)
    except ValueError:
        raise ValueError(
            f"The environment variables RANK and WORLD_SIZE must be integers or unset, but got {rank!r} and {size!r}."
        ) from None


def _slurm_tasks() -> int:
    """Return the number of srun's tasks on this node, or 0. Slurm writes 4,4,2 as 4(x2),2."""
    node_index = _env_int("SLURM_NODEID")
    nodes_seen = 0
    for tasks, repeats in re.findall(r"(\d+)(?:\(x(\d+)\))?", os.environ.get("SLURM_STEP_TASKS_PER_NODE", "")):
        nodes_seen += int(repeats or 1)
        if node_index < nodes_seen:
            return int(tasks)
    return 0


def _env_int(name: str) -> int:
    """Return the number in an environment variable, or 0 if it is unset or not a number."""
    text = os.environ.get(name, "")
    return int(text) if text.isdecimal() else 0
