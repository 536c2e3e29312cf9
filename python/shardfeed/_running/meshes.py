"""Get the data-parallel rank from a DeviceMesh, and detect meshes that should have been passed to the Loader.

Ranks along a data-parallel dimension must read different rows. Ranks along a model-parallel dimension, such as tensor
or pipeline parallelism, must read the same rows.
"""

import re
import sys
import weakref
from typing import Any

# Words that commonly appear in the names of data-parallel and model-parallel dimensions.
_DATA_WORDS = {"dp", "ddp", "fsdp", "hsdp", "efsdp", "ep", "data", "batch", "replicate", "replica", "shard"}
_MODEL_WORDS = {"tp", "etp", "pp", "cp", "sp", "tensor", "pipeline", "context", "sequence", "model"}
_SOLE_DATA_DIMENSION_NAMES = {"dp", "data", "data_parallel"}  # names of a mesh's only data-parallel dimension

_PREFIX = "mesh_"  # PyTorch describes a dimension's process group as "mesh_<name>"


def rank_and_size(mesh: Any) -> tuple[int, int]:
    """Return this process's row-major index in the mesh, and the size of the mesh."""
    module: Any = sys.modules.get("torch.distributed.device_mesh")  # None if the program has not imported it
    if not hasattr(module, "DeviceMesh") or not isinstance(mesh, module.DeviceMesh):
        raise TypeError(f'mesh must be a data-parallel DeviceMesh, such as mesh["dp"], but got {type(mesh).__name__}.')
    for name, size in zip(mesh.mesh_dim_names or (), mesh.shape):
        if size > 1 and _words(name) & _MODEL_WORDS:
            raise ValueError(
                f"The mesh argument includes the model-parallel dimension {name!r}, so ranks that share one model "
                'replica would receive different rows. Pass only the data-parallel dimensions, such as mesh["dp"]. If '
                "those ranks need different rows, pass rank and world_size instead."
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


def dimension_groups() -> dict[str, Any]:
    """Return the process groups of all mesh dimensions in this process, keyed by dimension name.

    PyTorch keeps a list of process groups, but not of meshes. A dimension that spans all ranks is not listed under its
    name, because it uses the default group.
    """
    world = getattr(sys.modules["torch.distributed"].distributed_c10d, "_world", None)
    groups = {getattr(group, "group_desc", ""): group for group in getattr(world, "pg_map", ())}
    return {name.removeprefix(_PREFIX): group for name, group in groups.items() if name.startswith(_PREFIX)}


def may_be_model_parallel() -> bool:
    """Report whether the program may use model parallelism, in which case some ranks must read the same rows.

    That is the case if a mesh has a dimension of several ranks that is not known to be data-parallel, either from its
    name or because FSDP uses it.
    """
    groups = dimension_groups()
    groups.pop("default", None)  # a copy of the default group, rather than a named dimension
    if not groups:
        return False
    fsdp_groups = _fsdp_process_groups()
    if all(group.size() == 1 for group in groups.values()):
        return _is_unlisted_dimension_model_parallel(groups, fsdp_groups)
    unknown = [group for name, group in groups.items() if not _is_data_parallel_name(name) and group not in fsdp_groups]
    return any(group.size() > 1 for group in unknown)


def _is_unlisted_dimension_model_parallel(listed: dict[str, Any], fsdp_groups: set[Any]) -> bool:
    """Guess the purpose of the dimension that spans all ranks, given that each listed dimension has one rank.

    With dp=1 and tp=8, only "dp" is listed, and the answer is True. With dp=8 and tp=1, only "tp" is, and it is False.
    """
    is_data_dimension_listed = any(name in _SOLE_DATA_DIMENSION_NAMES for name in listed)
    # An FSDP group of several ranks can only belong to the unlisted dimension, which is then data-parallel too.
    return is_data_dimension_listed and not any(group.size() > 1 for group in fsdp_groups)


def _fsdp_process_groups() -> set[Any]:
    """Return the process groups over which FSDP's fully_shard shards or replicates any module."""
    # These are PyTorch's private attributes, whose names and types differ between versions.
    states = getattr(sys.modules.get("torch.distributed._composable_state"), "_module_state_mapping", {})
    groups: set[Any] = set()
    for reference in list(states.values()):
        state = reference() if isinstance(reference, weakref.ref) else reference
        parameter_groups = getattr(state, "_fsdp_param_groups", None) or [getattr(state, "_fsdp_param_group", None)]
        for parameters in parameter_groups:
            mesh_info = getattr(parameters, "mesh_info", None)
            groups.update(getattr(mesh_info, name, None) for name in ("shard_process_group", "replicate_process_group"))
    return groups - {None}


def _is_data_parallel_name(name: str) -> bool:
    """Report whether a mesh dimension's name implies pure data parallelism: true for "dp_shard", false for "dp_cp"."""
    return bool(_words(name) & _DATA_WORDS) and not _words(name) & _MODEL_WORDS


def _words(name: str) -> set[str]:
    return set(re.findall("[a-z]+", name.lower()))
