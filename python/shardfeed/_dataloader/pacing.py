"""Configure num_workers="auto", the executor and the tuning advice for a DataLoader.

The Pacer (_pace/pacer.py) adjusts the number of workers and prefetched batches at run time. This module derives its
Settings from the loader's arguments and the environment, as well as the Setup from which stats() builds its advice.
"""

import functools
import os
from typing import TYPE_CHECKING

from torch.utils.data import IterableDataset

from .._base.system import is_linux, windows_obstacle
from .._base.warning import warn
from .._frameworks.wrapping import is_shardfeed_instance
from .._pace.advice import Setup
from .._pace.pacer import Settings
from .._pace.usage import cpu_quota
from .._running.ranks import local_ranks, ranks_sharing_cores
from .._workers.inspection.reach import has_custom_dataset
from .state.sampler_stack import SamplerStack, TorchLoader
from .tracking.position import Position
from .tracking.torch_iterator import has_threads_as_workers

if TYPE_CHECKING:
    from .remote.executor import Executor


class AutoWorkers(int):
    """The value of loader.num_workers for "auto". As an int, it is the initial number of workers.

    Frameworks copy num_workers when they rebuild a loader, so the rebuilt loader is automatic too.
    """

    grows = True  # whether the prefetch depth may grow; False if the program has set prefetch_factor


def wants_torch_seeds() -> bool:
    """Report whether the SHARDFEED_SEEDS environment variable selects PyTorch's seeding."""
    choice = os.environ.get("SHARDFEED_SEEDS", "")
    if choice not in ("", "shardfeed", "pytorch"):
        raise ValueError(f"SHARDFEED_SEEDS must be 'pytorch' or 'shardfeed' (the default), but got {choice!r}.")
    return choice == "pytorch"


def _why_not_auto(loader: TorchLoader) -> str:
    """Return the reason that `loader` cannot use num_workers="auto", or "" if it can."""
    if isinstance(loader.dataset, IterableDataset):
        return "the batches of an IterableDataset depend on the number of workers"
    if wants_torch_seeds():
        return "the batches depend on the number of workers when PyTorch's seeds are used"
    return windows_obstacle()


def check_num_workers(loader: TorchLoader) -> None:
    """Raise ValueError if `loader` requests num_workers="auto" or an executor, but does not support that option."""
    if isinstance(loader.num_workers, AutoWorkers) and (reason := _why_not_auto(loader)):
        raise ValueError(f'Cannot use num_workers="auto" because {reason}. Set num_workers to an integer.')
    executor = getattr(loader.num_workers, "executor", None)  # see RemoteWorkers
    if executor is not None and (reason := _why_not_remote(loader, executor)):
        raise ValueError(f"Cannot use an executor because {reason}. Remove the executor argument to use local workers.")


def _why_not_remote(loader: TorchLoader, executor: Executor) -> str:
    """Return the reason that `loader` cannot run its workers on `executor`, or "" if it can."""
    from .remote.executor import why_unusable

    if isinstance(loader.num_workers, AutoWorkers):
        return 'num_workers is "auto"'
    if has_threads_as_workers(loader):
        return "the multiprocessing_context does not start real processes"
    return _why_not_auto(loader) or why_unusable(executor)


def executor_of(loader: TorchLoader, position: Position) -> Executor | None:
    """Return the loader's executor, falling back to SHARDFEED_EXECUTOR. Warn if that variable is ignored."""
    own: Executor | None = getattr(loader.num_workers, "executor", None)
    address = os.environ.get("SHARDFEED_EXECUTOR", "")
    if own is not None or not address:
        return own
    from .remote.executor import Executor, executor_ignored_warning

    wants_restarts = position.recovery_options.restart_workers
    reason = "restart_workers requires local workers" if wants_restarts else _why_not_remote(loader, Executor(address))
    if reason:
        position.warn_once(executor_ignored_warning(reason))
        return None
    return Executor(address)


def pacer_settings(loader: TorchLoader, samplers: SamplerStack, position: Position) -> Settings:
    """Return the settings for new workers. Warn if --workers=auto or SHARDFEED_WORKERS can't have its full effect.

    Automatic workers are requested either by the program, with num_workers="auto", or from outside, with
    SHARDFEED_WORKERS=auto (which --workers=auto sets). If they are not possible, the first is an error, and the second
    only a warning.
    """
    check_num_workers(loader)
    workers = loader.num_workers
    fixed = Settings(workers=int(workers), factor=loader.prefetch_factor or 0)  # the settings without automatic workers
    env_setting = os.environ.get("SHARDFEED_WORKERS", "")
    if env_setting not in ("", "auto"):
        raise ValueError(f"SHARDFEED_WORKERS must be 'auto' or unset, but got {env_setting!r}.")
    if not workers:
        if env_setting == "auto":
            _warn_auto_needs_workers()
        return fixed
    if (executor := executor_of(loader, position)) is not None:
        return fixed._replace(executor=executor)
    program_wants_auto = isinstance(workers, AutoWorkers)
    wants_auto = program_wants_auto or env_setting == "auto"
    if not wants_auto:
        return fixed
    if reason := _why_not_auto(loader):
        position.warn_once(
            f"--workers=auto is ignored for this DataLoader because {reason}. Using num_workers={workers}."
        )
        return fixed

    grows = _may_prefetch_grow(workers, fixed.factor)
    # Every map-style DataLoader has a sampler. has_sampler tells the Pacer to limit how far it reads ahead from it.
    settings = fixed._replace(
        auto=True, grows=grows, cores=_available_cores(), local_ranks=local_ranks(), has_sampler=True
    )

    stateful_samplers = (member for member in samplers.members if callable(getattr(type(member), "state_dict", None)))
    stateful_sampler = next(stateful_samplers, None)
    if program_wants_auto or stateful_sampler is None:
        return settings
    # The program did not ask for automatic workers, and it may save its sampler's state itself. Resuming from that
    # state skips the batches that were read ahead, so read no further ahead than the fixed settings would. For example,
    # 4 workers with prefetch_factor=2 read 8 batches ahead, which is enough work for at most 8 workers.
    depth = fixed.sampler_lookahead()
    position.warn_once(
        f"Automatic worker scaling uses at most {depth} workers for this DataLoader, because more workers would make "
        f"a run that resumes from {type(stateful_sampler).__name__}.state_dict() skip more batches. To remove the "
        'limit, use shardfeed.DataLoader(num_workers="auto") and save the state of the loader instead of the '
        "sampler."
    )
    return settings._replace(sampler_limit=depth)


def _may_prefetch_grow(workers: int, prefetch_factor: int) -> bool:
    """Report whether the prefetch depth may grow automatically, that is, whether prefetch_factor was left unset."""
    if isinstance(workers, AutoWorkers):
        return workers.grows
    return prefetch_factor == 2  # PyTorch replaces an unset prefetch_factor with 2


@functools.cache
def _warn_auto_needs_workers() -> None:
    """Warn, once per process, that --workers=auto has no effect with num_workers=0."""
    warn(
        "--workers=auto has no effect on a DataLoader with num_workers=0. Set num_workers to at least 1 (for the "
        "Hugging Face Trainer, set dataloader_num_workers=1)."
    )


def advice_setup(loader: TorchLoader, settings: Settings) -> Setup:
    """Return the facts about the loader's configuration that stats() needs in order to give tuning advice."""
    needs_fixed_workers = bool(_why_not_auto(loader))
    # for_gaps is the advice for stalls between epochs, and for_waiting the advice for workers that are blocked on I/O.
    for_gaps = "make epochs longer" if needs_fixed_workers else "use shardfeed.Loader with overlap_epochs=True"
    if not loader.persistent_workers:
        for_gaps = f"set persistent_workers=True, and if that is not enough, {for_gaps}"
    setup = Setup(_available_cores(), for_gaps, settings.auto)
    setup.has_custom_dataset = not isinstance(loader.dataset, IterableDataset) and has_custom_dataset(loader.dataset)
    if needs_fixed_workers:
        setup.for_waiting = "increase num_workers, even beyond the number of CPU cores"
    elif not is_shardfeed_instance(loader):  # PyTorch's DataLoader does not accept num_workers="auto"
        setup.for_waiting = "run python -m shardfeed --workers=auto, with num_workers set to at least 1"
    setup.has_executor = settings.executor is not None
    if not needs_fixed_workers:
        action = "pass executor=ADDRESS" if is_shardfeed_instance(loader) else "set SHARDFEED_EXECUTOR"
        setup.for_executor = f"{action}, with a fixed num_workers"
    return setup


def _available_cores() -> float:
    """Return the number of CPU cores available to this rank. Keep in sync with feed.Request.cores in Go."""
    ranks_on_machine = local_ranks()
    cores = len(os.sched_getaffinity(0)) if is_linux() else os.cpu_count() or 1
    gomaxprocs = os.environ.get("GOMAXPROCS", "")
    if gomaxprocs.isdecimal():
        cores = int(gomaxprocs)
    share_of_cores = cores / ranks_sharing_cores(ranks_on_machine)
    share_of_quota = cpu_quota() / ranks_on_machine  # a container's CPU limit applies to all of its ranks together
    return max(1, min(share_of_cores, share_of_quota))
