"""Take the rank from a DeviceMesh of the program's own, and notice one that the Loader wasn't given."""

from __future__ import annotations

import re
import sys
import weakref
from typing import Any

# The words in the usual names of dimensions: those whose ranks read different rows, and those whose ranks share them.
_DATA_WORDS = {"dp", "ddp", "fsdp", "hsdp", "efsdp", "ep", "data", "batch", "replicate", "replica", "shard"}
_MODEL_WORDS = {"tp", "etp", "pp", "cp", "sp", "tensor", "pipeline", "context", "sequence", "model"}
_ALL_DATA = {"dp", "data", "data_parallel"}  # names of a mesh's only data-parallel dimension

_PREFIX = "mesh_"  # of the description of a dimension's process group


def place_in(mesh: Any) -> tuple[int, int]:
    """Return the number of this process in a mesh, counted along its last dimension first, and the size of the mesh."""
    is_mesh = isinstance(mesh, getattr(sys.modules.get("torch.distributed.device_mesh"), "DeviceMesh", ()))
    if not is_mesh:
        raise TypeError(f'mesh must be a data-parallel DeviceMesh, such as mesh["dp"], but got {type(mesh).__name__}.')
    for name, size in zip(mesh.mesh_dim_names or (), mesh.shape):
        if size > 1 and _words(name) & _MODEL_WORDS:
            raise ValueError(
                f"mesh includes the model-parallel dimension {name!r}, whose ranks would each receive different rows. "
                'Pass only the data-parallel dimensions, such as mesh["dp"]. '
                "If different rows are intended, pass rank and world_size instead."
            )
    coordinate = mesh.get_coordinate()
    if coordinate is None:
        raise ValueError(
            "This process is not part of the mesh. Pass the data-parallel mesh that contains this process."
        )
    rank = 0
    for index, size in zip(coordinate, mesh.shape):
        rank = rank * size + index
    return rank, int(mesh.size())


def dimensions() -> dict[str, Any]:
    """Return the process group of each dimension of this process's meshes, by its name.

    PyTorch keeps no list of meshes, but their groups stay. A dimension with all ranks is missing: it uses the default group.
    """
    world = getattr(sys.modules["torch.distributed"].distributed_c10d, "_world", None)
    groups = {getattr(group, "group_desc", ""): group for group in getattr(world, "pg_map", ())}
    return {name.removeprefix(_PREFIX): group for name, group in groups.items() if name.startswith(_PREFIX)}


def may_share_rows() -> bool:
    """Report whether a mesh has a dimension of several ranks that isn't known to be data-parallel."""
    groups = dimensions()
    groups.pop("default", None)  # a copy of the default group
    if not groups:
        return False
    of_fsdp = _groups_of_fsdp()
    if all(group.size() == 1 for group in groups.values()):  # the missing dimension has all ranks
        return not _ALL_DATA.isdisjoint(groups) and not any(group.size() > 1 for group in of_fsdp)
    return any(group.size() > 1 and not _is_data(name) and group not in of_fsdp for name, group in groups.items())


def _groups_of_fsdp() -> set[Any]:
    """Return the groups over which fully_shard shards or replicates a module."""
    states = getattr(sys.modules.get("torch.distributed._composable_state"), "_module_state_mapping", {})
    groups: set[Any] = set()
    for reference in list(states.values()):
        state = reference() if isinstance(reference, weakref.ref) else reference
        for parameters in getattr(state, "_fsdp_param_groups", None) or [getattr(state, "_fsdp_param_group", None)]:
            mesh_info = getattr(parameters, "mesh_info", None)
            groups.update(getattr(mesh_info, name, None) for name in ("shard_process_group", "replicate_process_group"))
    return groups - {None}


def _is_data(name: str) -> bool:
    return bool(_words(name) & _DATA_WORDS) and not _words(name) & _MODEL_WORDS


def _words(name: str) -> set[str]:
    return set(re.findall("[a-z]+", name.lower()))
