"""Find this process's rank and the world size, and how many ranks share this machine.

The information comes from the frameworks (detection.py), and from launchers such as srun (launchers.py).
"""

import os
import sys
from typing import NamedTuple

from .._base.system import is_linux
from .._base.warning import warn
from .._options.checks import integer
from . import detection, launchers, meshes

# A rank may bind itself to fewer cores later. Without a launcher, this is the only record of what all ranks share.
_CORES_AT_IMPORT = len(os.sched_getaffinity(0)) if is_linux() else 0


class Place(NamedTuple):
    """A rank and its world size. Pickles refer to this class by name."""

    rank: int
    world_size: int
    known: bool  # False if rank 0 of 1 is only assumed, and a process group may still be initialized


class Ranks:
    """Stores a loader's rank and world_size arguments, and looks up whichever was omitted."""

    # The data-parallel rank and world size from Lightning's strategy. _frameworks/strategies.py sets it.
    of_strategy: tuple[int, int] | None = None
    # A device mesh gives a rank that is valid only in the process that passed the mesh, called its owner. _process is
    # the owner's global rank and world size, or None without a mesh.
    _process: tuple[int, int] | None = None
    _has_warned = False  # whether warn_if_model_parallel has warned

    def __init__(self, rank: int | None, world_size: int | None, mesh: object = None) -> None:
        if mesh is not None:
            if rank is not None or world_size is not None:
                raise ValueError("mesh cannot be combined with rank or world_size, because the mesh determines both.")
            rank, world_size = meshes.rank_and_size(mesh)
            self._process = detection.torch_rank_and_size()  # record the mesh's owner
        self._world_size = None if world_size is None else integer("world_size", world_size, 1)
        self._rank = None if rank is None else integer("rank", rank, 0)
        self._last: Place | None = None  # the latest result of find

    def __getstate__(self) -> dict[str, object]:
        """Omit the rank reported by Lightning's strategy, since a different rank may load the pickle."""
        return {**vars(self), "of_strategy": None}

    def find(self) -> Place:
        """Return this process's current rank and world size.

        Arguments take precedence over detected values, and the default is rank 0 of 1. If only world_size was passed,
        it must be either the detected world size, which selects the detected rank, or 1, which selects rank 0.
        """
        self._check_mesh_rank()
        if self._rank is not None and self._world_size is not None:
            place = Place(self._rank, self._world_size, known=True)
        elif (detected := self._detect()) is not None:
            detected_rank, detected_size = detected
            place = self._apply_defaults(detected_rank, detected_size, known=True)
        elif self.has_argument() and self._last is not None:
            place = self._last  # the process group that supplied the omitted value may have been destroyed
        else:
            # Nothing was detected, so assume a single process. That is only a guess unless world_size was passed.
            has_world_size = self._world_size is not None
            place = self._apply_defaults(default_rank=0, default_world_size=1, known=has_world_size)
        rank, size = place.rank, place.world_size
        if rank >= size:
            raise ValueError(f"Invalid rank {rank}: must be from 0 to {size - 1} when world_size={size}.")
        self._last = place
        return place

    def _check_mesh_rank(self) -> None:
        """Raise ValueError if the Loader was created with a mesh, and the global rank or world size has changed."""
        owner = self._process
        if owner is None:  # there is no mesh
            return
        current = detection.torch_rank_and_size()
        if current is not None and current != owner:
            owner_rank, owner_size = owner
            raise ValueError(
                f"This Loader was created with a device mesh on rank {owner_rank} (world size {owner_size}), and "
                "cannot be used with a different rank or world size. Create a separate Loader on each rank. To keep "
                "the position, load this Loader's state_dict() into each new Loader."
            )

    def has_argument(self) -> bool:
        """Report whether the program has passed a rank, a world size or a mesh."""
        return self._rank is not None or self._world_size is not None

    def _apply_defaults(self, default_rank: int, default_world_size: int, known: bool) -> Place:
        """Return the rank and world size that the user passed, using the defaults for any that were omitted."""
        size = self._world_size or default_world_size or 1  # the default is 0 if the environment has WORLD_SIZE=0
        if self._rank is not None:
            return Place(self._rank, size, known)
        if size == default_world_size:
            return Place(integer("rank", default_rank, 0), size, known)
        if size == 1:
            return Place(0, 1, known)
        raise ValueError(f"rank is required when world_size={size}. Pass a rank from 0 to {size - 1}.")

    def _detect(self) -> tuple[int, int] | None:
        """Return the rank and world size from a framework or torchrun, or None if none of them provides these."""
        global_place = detection.torch_rank_and_size()
        if global_place is None:
            return detection.jax_rank_and_size() or detection.torchrun_rank_and_size()
        if self.has_argument():
            return global_place
        # With no arguments, prefer a framework's data-parallel rank to the global one.
        data_parallel = self.of_strategy or detection.accelerate_rank_and_size() or detection.fabric_rank_and_size()
        return data_parallel or global_place

    def warn_if_model_parallel(self) -> None:
        """Warn once if every process reads different rows, although the program may be using model parallelism."""
        if self._has_warned or self.has_argument():
            return
        if found := detection.model_parallel_framework(self.find().world_size):
            framework, groups = found
            self._has_warned = True
            warn(
                f"{framework} splits the model across ranks, but the Loader yields different rows in every process. "
                "Pipeline- and tensor-parallel ranks must receive the same rows, or inputs and labels will not match. "
                "Pass rank=mpu.get_data_parallel_rank() and world_size=mpu.get_data_parallel_world_size() to the "
                f"Loader, where mpu is {groups}."
            )
            return
        # Never warn if Accelerate supplies the rank, since it knows which dimensions of its mesh are data-parallel.
        uses_global_rank = self.find().world_size == global_world_size() and not detection.accelerate_rank_and_size()
        if uses_global_rank and meshes.may_be_model_parallel():  # a mesh has a dimension that may not be data-parallel
            self._has_warned = True
            warn(
                "The program uses a multi-dimensional device mesh, but the Loader yields different rows in every "
                "process. Tensor-, context- and pipeline-parallel ranks must receive the same rows. Pass only the "
                'data-parallel dimensions to the Loader, as in mesh=mesh["dp"]. If every dimension is data-parallel, '
                "pass the whole mesh."
            )


def rank_and_world_size() -> tuple[int, int]:
    """Return the rank and world size of torch.distributed, or (0, 1) if it is not initialized."""
    return detection.torch_rank_and_size() or (0, 1)


def in_process_group() -> bool:
    """Report whether this process has joined a torch or JAX process group."""
    return bool(detection.torch_rank_and_size() or detection.jax_rank_and_size())


def global_world_size() -> int | None:
    """Return the world size of torch.distributed's default process group, or None if it is not initialized."""
    global_place = detection.torch_rank_and_size()
    if global_place is None:
        return None
    _, world_size = global_place
    return world_size


def warn_if_multiprocess_launch() -> None:
    """Warn if srun or mpirun has started several processes.

    Their environment variables are not used as the rank, because the processes may be independent runs.
    """
    name = launchers.find_multiprocess_variable()
    if name is not None:
        value = launchers.env_int(name)
        warn(
            f"srun or mpirun started several processes ({name} is {value}), but each process will read the "
            "whole dataset. Call init_process_group or jax.distributed.initialize before the training loop, or pass "
            "rank and world_size to the Loader. If the processes are independent runs, pass rank=0, world_size=1."
        )


def local_ranks() -> int:
    """Return the number of ranks on this machine. Without a launcher's variables, it is an estimate."""
    if declared := launchers.declared_local_ranks():
        return declared
    torch_group, jax_group = detection.torch_rank_and_size(), detection.jax_rank_and_size()
    _, world_size = torch_group or jax_group or detection.torchrun_rank_and_size() or (0, 1)
    if from_tasks := launchers.local_ranks_from_tasks(world_size):
        return from_tasks
    if torch_group:  # Lightning and mp.spawn start one rank for each GPU
        return min(world_size, detection.gpu_count() or world_size)
    if jax_group:  # with a loopback coordinator, all ranks are local; otherwise, assume one per machine
        address = sys.modules["jax._src.distributed"].global_state.coordinator_address or ""
        return world_size if address.startswith(("localhost:", "127.", "[::1]:")) else 1
    return 1


def ranks_sharing_cores(local_rank_count: int) -> float:
    """Return how many of the ranks on this machine share this process's cores.

    For example, with 8 ranks on 64 cores, the result is 8 if this process may use all cores, and 1 if pinned to 8.
    """
    if not is_linux():  # only Linux reports CPU affinity
        return local_rank_count
    my_cores = len(os.sched_getaffinity(0))
    all_cores = launchers.total_local_cores(local_rank_count) or max(my_cores, _CORES_AT_IMPORT)
    return max(1.0, local_rank_count * min(1.0, my_cores / all_cores))
