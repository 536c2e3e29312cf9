"""Read what srun, mpirun, torchrun and DeepSpeed say about the processes and cores on this machine.

srun and mpirun start processes called tasks. A task is either a rank, or a program such as torchrun that starts several
ranks. The local ranks are those on this machine.
"""

import os
import re
from contextlib import suppress
from pathlib import Path

# The environment variables of Open MPI, MVAPICH and Hydra, as (world size, ranks on this machine).
_MPI = (
    ("OMPI_COMM_WORLD_SIZE", "OMPI_COMM_WORLD_LOCAL_SIZE"),
    ("MV2_COMM_WORLD_SIZE", "MV2_COMM_WORLD_LOCAL_SIZE"),
    ("PMI_SIZE", "MPI_LOCALNRANKS"),
)


def declared_local_ranks() -> int:
    """Return the number of ranks on this machine according to torchrun's or DeepSpeed's environment variables, or 0."""
    return env_int("LOCAL_WORLD_SIZE") or env_int("LOCAL_SIZE")


def local_ranks_from_tasks(world_size: int) -> int:
    """Derive the number of ranks on this machine from mpirun's or srun's task counts. Return 0 if neither is in use."""
    task_counts = [(env_int(total_name), env_int(local_name)) for total_name, local_name in _MPI]
    task_counts.append((env_int("SLURM_STEP_NUM_TASKS"), _slurm_local_tasks()))
    for total_tasks, local_tasks in task_counts:
        if local_tasks:
            # With 16 ranks and 2 tasks, for example, each task has started 8 ranks.
            ranks_per_task = max(1, world_size // total_tasks) if total_tasks else 1
            return local_tasks * ranks_per_task
    return 0


def _slurm_local_tasks() -> int:
    """Return the number of srun tasks on this node, or 0. Slurm abbreviates the per-node counts 4,4,2 as "4(x2),2"."""
    node_index = env_int("SLURM_NODEID")
    nodes_seen = 0
    for tasks, repeats in re.findall(r"(\d+)(?:\(x(\d+)\))?", os.environ.get("SLURM_STEP_TASKS_PER_NODE", "")):
        nodes_seen += int(repeats or 1)
        if node_index < nodes_seen:
            return int(tasks)
    return 0


def find_multiprocess_variable() -> str | None:
    """Return the name of an environment variable indicating that srun or mpirun started several processes, or None."""
    count_names = [total_name for total_name, _ in _MPI]
    if "SLURM_STEP_NUM_TASKS" in os.environ:
        count_names.append("SLURM_STEP_NUM_TASKS")
    elif not _is_sbatch_script():
        count_names.append("SLURM_NTASKS")
    for name in count_names:
        if env_int(name) > 1:
            return name
    if env_int("PMIX_RANK") > 0:  # there must also be a rank 0
        return "PMIX_RANK"
    return None


def _is_sbatch_script() -> bool:
    """Report whether an sbatch script started this process without srun. SLURM_NTASKS then describes the whole job."""
    is_outside_srun = "SLURM_JOB_ID" in os.environ and "SLURM_STEP_ID" not in os.environ
    return is_outside_srun and env_int("SLURM_PROCID") == 0


def total_local_cores(local_ranks: int) -> int:
    """Return the total number of cores available to the ranks on this machine, or 0 if it is unknown."""
    return _slurm_cores(local_ranks) or _launcher_cores(local_ranks)


def _slurm_cores(local_ranks: int) -> int:
    """Return the total number of cores that srun has allocated to the ranks on this machine, or 0 if it is unknown."""
    if _slurm_local_tasks() != local_ranks:  # the ranks were started by a task, not directly by srun
        return 0
    # Either variable may be unset, and then counts as 0.
    return max(local_ranks * env_int("SLURM_CPUS_PER_TASK"), env_int("SLURM_CPUS_ON_NODE"))


def _launcher_cores(local_ranks: int) -> int:
    """Return the number of cores that the launcher of the ranks may use, or 0 if there is no launcher.

    A launcher sets a marker such as LOCAL_WORLD_SIZE=8 for its ranks, but does not have that marker itself. So it is
    the nearest ancestor of this process without a marker. Any ancestors in between are wrapper scripts for this rank.
    """
    markers = _rank_count_env_entries(local_ranks)
    ancestor_cores, ancestor = 0, os.getppid()
    with suppress(OSError):  # an ancestor of a different user has an unreadable environment, and counts as the launcher
        while markers and ancestor > 0:
            ancestor_cores = len(os.sched_getaffinity(ancestor))
            environment = Path(f"/proc/{ancestor}/environ").read_bytes().split(b"\0")
            if markers.isdisjoint(environment):
                return ancestor_cores
            ancestor = _parent_pid(ancestor)
    return ancestor_cores


def _rank_count_env_entries(local_ranks: int) -> set[bytes]:
    """Return the environment entries, like b"LOCAL_WORLD_SIZE=8", that set the ranks per node to `local_ranks`."""
    names = ["LOCAL_WORLD_SIZE", "LOCAL_SIZE", *(local_name for _, local_name in _MPI)]
    counts = {name: env_int(name) for name in names}
    counts["SLURM_STEP_TASKS_PER_NODE"] = _slurm_local_tasks()
    return {os.fsencode(f"{name}={os.environ.get(name)}") for name, count in counts.items() if count == local_ranks}


def _parent_pid(pid: int) -> int:
    """Return the ID of a process's parent."""
    stat = Path(f"/proc/{pid}/stat").read_bytes()  # "pid (name) state parent_pid ..."
    fields_after_name = stat.rpartition(b")")[2].split()
    return int(fields_after_name[1])


def env_int(name: str) -> int:
    """Return the number in an environment variable, or 0 if it is unset or not a number."""
    text = os.environ.get(name, "")
    return int(text) if text.isdecimal() else 0
