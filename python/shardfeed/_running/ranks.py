"""Find the rank of this process, and the number of ranks."""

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

# The variables of Open MPI, MVAPICH and Hydra: ranks in all, and on this machine.
_MPI = (
    ("OMPI_COMM_WORLD_SIZE", "OMPI_COMM_WORLD_LOCAL_SIZE"),
    ("MV2_COMM_WORLD_SIZE", "MV2_COMM_WORLD_LOCAL_SIZE"),
    ("PMI_SIZE", "MPI_LOCALNRANKS"),
)


class Place(NamedTuple):
    """A rank and its world size. Pickles have this class under its name."""

    rank: int
    world_size: int
    known: bool  # False if the process only seems to be alone: a group may follow


class Ranks:
    """The arguments rank and world_size. If one is None, each call of find looks it up."""

    of_strategy: tuple[int, int] | None = None  # the data-parallel rank and size, as Lightning has told them
    _process: tuple[int, int] | None = None  # the global rank and size at the time that a mesh gave the arguments
    _has_warned = False  # of a mesh

    def __init__(self, rank: int | None, world_size: int | None, mesh: object = None) -> None:
        if mesh is not None:
            if rank is not None or world_size is not None:
                raise ValueError("mesh cannot be combined with rank or world_size, because the mesh determines both.")
            rank, world_size = meshes.place_in(mesh)
            self._process = _of_torch()
        self._world_size = None if world_size is None else integer("world_size", world_size, 1)
        self._rank = None if rank is None else integer("rank", rank, 0)
        self._last: Place | None = None

    def __getstate__(self) -> dict[str, object]:
        return {**vars(self), "of_strategy": None}

    def find(self) -> Place:
        """Return the rank and world size that this process has now."""
        if self._process is not None and _of_torch() not in (None, self._process):
            raise ValueError(
                f"This Loader was created with the mesh of rank {self._process[0]} of {self._process[1]}, and cannot "
                "be used with a different rank or world size. Create a new Loader on each rank, and load the "
                "original Loader's state_dict() into it."
            )
        rank, size = self._rank, self._world_size
        group = None if rank is not None and size is not None else _of_torch() or _of_jax() or _of_torchrun()
        if rank is None and size is None and _of_torch():
            group = self.of_strategy or _of_accelerate() or _of_fabric() or group
        if group is None and self._last is not None and (rank, size) != (None, None):
            return self._last  # the group that completed the arguments may have ended
        known = group is not None or size is not None
        group = group or (0, 1)
        size = size or group[1] or 1
        if rank is None:
            if size not in (1, group[1]):
                raise ValueError(f"rank is required when world_size={size}. Pass a rank from 0 to {size - 1}.")
            rank = integer("rank", group[0], 0) if size == group[1] else 0
        if rank >= size:
            raise ValueError(f"Invalid rank {rank}: must be from 0 to {size - 1} when world_size={size}.")
        self._last = Place(rank, size, known)
        return self._last

    def warn_of_mesh(self) -> None:
        """Warn once if each process gets other rows, although the program has a mesh in which some may have to share them."""
        if self._has_warned or self._rank is not None or self._world_size is not None:
            return
        if self.find().world_size == group_size() and not _of_accelerate() and meshes.may_share_rows():
            self._has_warned = True
            warn(
                "The program uses a multi-dimensional device mesh, but the Loader yields different rows in every "
                "process. Tensor-, context- and pipeline-parallel ranks must receive the same rows. Pass the "
                'data-parallel dimensions, such as mesh=mesh["dp"], or the whole mesh if all are data-parallel.'
            )


def in_group() -> bool:
    """Report whether this process has joined a group of torch or JAX."""
    return bool(_of_torch() or _of_jax())


def group_size() -> int | None:
    """Return the number of all processes in torch's group, or None if there is none."""
    group = _of_torch()
    return None if group is None else group[1]


def warn_if_launched() -> None:
    """Warn if srun or mpirun has started several processes.

    Their variables don't set the rank, because each process may be a run of its own.
    """
    names = [size for size, _ in _MPI] + ["SLURM_STEP_NUM_TASKS"]
    # The script of sbatch is one process, though it has the SLURM_NTASKS of the job.
    script = "SLURM_JOB_ID" in os.environ and "SLURM_STEP_ID" not in os.environ and not _count("SLURM_PROCID")
    if not script and "SLURM_STEP_NUM_TASKS" not in os.environ:
        names.append("SLURM_NTASKS")
    name = next((name for name in names if _count(name) > 1), "PMIX_RANK")
    if _count(name):
        warn(
            f"srun or mpirun started several processes ({name} is {_count(name)}), but each process will read the "
            "whole dataset. Call init_process_group or jax.distributed.initialize before the training loop, or pass "
            "rank and world_size to the Loader. If the processes are independent runs, pass rank=0, world_size=1."
        )


def local_ranks() -> int:
    """Return the number of ranks on this machine. Without a launcher's variables, it is an estimate."""
    told = _count("LOCAL_WORLD_SIZE") or _count("LOCAL_SIZE")  # torchrun, DeepSpeed
    if told:
        return told
    torch, jax = _of_torch(), _of_jax()
    _, size = torch or jax or _of_torchrun() or (0, 1)
    launchers = [(_count(total), _count(here)) for total, here in _MPI]
    for total, here in [*launchers, (_count("SLURM_STEP_NUM_TASKS"), _slurm_tasks())]:
        if here:
            return here * max(1, size // (total or size or 1))  # a task may start several ranks
    if torch:  # Lightning and mp.spawn start one rank for each GPU
        return min(size, _gpus() or size)
    if jax:
        address = sys.modules["jax._src.distributed"].global_state.coordinator_address or ""
        return size if address.startswith(("localhost:", "127.", "[::1]:")) else 1
    return 1


def _gpus() -> int:
    """Return the number of GPUs, or 0 if counting them would start CUDA, which the program's forks then couldn't use."""
    torch = sys.modules["torch"]
    # device_count asks the driver's management library first, and CUDA only if that fails.
    without_cuda = getattr(
        torch.cuda, "_device_count_amdsmi" if torch.version.hip else "_device_count_nvml", lambda: -1
    )
    return int(torch.cuda.device_count()) if torch.cuda.is_initialized() or without_cuda() >= 0 else 0


def ranks_on_my_cores(local: int) -> float:
    """Return how many of the local ranks share the cores that this process may run on. It is 1 if each is bound to its own."""
    if not is_linux():  # no other system tells
        return local
    mine = len(os.sched_getaffinity(0))
    of_all = _slurm_cores(local) or _launcher_cores(local) or mine
    return max(1.0, local * min(1.0, mine / of_all))


def _slurm_cores(local: int) -> int:
    """Return the number of cores that srun has given to the local ranks together, or 0."""
    if _slurm_tasks() != local:  # a task has started the ranks
        return 0
    return max(local * _count("SLURM_CPUS_PER_TASK"), _count("SLURM_CPUS_ON_NODE"))


def _launcher_cores(local: int) -> int:
    """Return the number of cores that the launcher of the ranks may use, or 0 if there is no launcher.

    The launcher is the nearest ancestor of this process whose environment lacks the variables that ranks get.
    """
    names = ["LOCAL_WORLD_SIZE", "LOCAL_SIZE", "SLURM_STEP_TASKS_PER_NODE", *(here for _, here in _MPI)]
    counts = {name: _slurm_tasks() if name.startswith("SLURM") else _count(name) for name in names}
    of_ranks = {os.fsencode(f"{name}={os.environ.get(name)}") for name, count in counts.items() if count == local}
    cores, pid = 0, os.getppid()
    with suppress(OSError):  # the launcher may be another user's
        while of_ranks and pid > 0:
            cores = len(os.sched_getaffinity(pid))
            if of_ranks.isdisjoint(Path(f"/proc/{pid}/environ").read_bytes().split(b"\0")):
                break
            pid = int(
                Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[1]
            )  # it was a script that starts this rank
    return cores


def _of_torch() -> tuple[int, int] | None:
    distributed = sys.modules.get("torch.distributed")
    if distributed is None or not distributed.is_available() or not distributed.is_initialized():
        return None
    return distributed.get_rank(), distributed.get_world_size()


def _of_accelerate() -> tuple[int, int] | None:
    """Return the data-parallel rank and size, if Accelerate has a device mesh. Its other dimensions share their rows."""
    state = getattr(getattr(sys.modules.get("accelerate.state"), "AcceleratorState", None), "_shared_state", {})
    mesh = state.get("ds_device_mesh", state.get("device_mesh"))
    if mesh is None:
        return None
    sizes = dict(zip(mesh.mesh_dim_names or (), mesh.shape))
    sharing = sizes.get("tp", 1) * sizes.get("cp", 1)
    return state["process_index"] // sharing, state["num_processes"] // sharing


def _of_fabric() -> tuple[int, int] | None:
    """Return the data-parallel rank and size, if Lightning has made a device mesh. Fabric never sees the Loader, so its groups tell."""
    if "lightning.fabric" not in sys.modules and "lightning_fabric" not in sys.modules:
        return None
    groups = meshes.dimensions()
    others = groups.keys() - {"data_parallel", "tensor_parallel"}
    group = groups.get("data_parallel")
    return None if group is None or others else (group.rank(), group.size())


def _of_jax() -> tuple[int, int] | None:
    # process_count starts JAX's backends. That takes the GPUs, and jax.distributed.initialize fails afterwards.
    state: Any = getattr(sys.modules.get("jax._src.distributed"), "global_state", None)
    started = getattr(sys.modules.get("jax._src.xla_bridge"), "backends_are_initialized", lambda: False)
    if not started():
        if getattr(state, "client", None) is None:
            return None
        # Only the backend of TPUs numbers the processes itself. The others take these numbers.
        if not getattr(sys.modules.get("jax._src.cloud_tpu_init"), "running_in_cloud_tpu_vm", True):
            return (state.process_id, state.num_processes) if state.num_processes > 1 else None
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
    node = _count("SLURM_NODEID")
    for tasks, nodes in re.findall(r"(\d+)(?:\(x(\d+)\))?", os.environ.get("SLURM_STEP_TASKS_PER_NODE", "")):
        node -= int(nodes or 1)
        if node < 0:
            return int(tasks)
    return 0


def _count(name: str) -> int:
    """Return the number in an environment variable, or 0."""
    text = os.environ.get(name, "")
    return int(text) if text.isdecimal() else 0
