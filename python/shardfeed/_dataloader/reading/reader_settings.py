"""Work out the parts of a ReaderSpec that depend on the loader and on the saved position.

A reader builds a DataLoader's batches, in a worker or in the main process. A ReaderSpec has its settings.

A Record describes one iteration. record.given counts the batches that the training loop has received, and record.passes
counts the earlier iterations of the same persistent workers. For new readers, both are 0 except when a run resumes.
"""

import importlib
import sys
from hashlib import blake2b

from ..._base.hints import UserDataset
from ..._data.bad_rows import ALL
from ..._data.holdout import replaces_rows
from ..._deferred import all_diversions
from ..._feed.launch import check_version_before_fork
from ..._imaging import Settings, Tally, stock
from ..._running.ranks import local_ranks, ranks_sharing_cores
from ..._running.samplers import known_rows
from ..seeding.run_seeds import RunSeeds
from ..state.record import Record
from ..state.sampler_stack import SamplerStack, TorchLoader
from .image_arrays import uses_array_reader
from .image_folder import has_image_folder
from .tensor_dataset import is_tensor_dataset


def worker_base_seed(record: Record, torch_seeds: bool, seeds: RunSeeds, samplers: SamplerStack) -> int:
    """Return the seed from which the workers' seeds are derived.

    This is normally the record's seed. But with `torch_seeds` (SHARDFEED_SEEDS=pytorch), a worker is seeded only once.
    Resumed workers of a map-style Dataset then need a new seed, or they would repeat the run's first random numbers.
    """
    was_seed_used = record.given > 0 or record.passes > 0
    is_map_style = not record.iterable
    if torch_seeds and is_map_style and was_seed_used:
        text = f"{record.base_seed} {seeds.run_seed(samplers)} {record.passes} {record.given}"
        # Keep 62 bits, so that the seed plus a worker's number fits in an int64.
        return int.from_bytes(blake2b(text.encode(), digest_size=8).digest(), "little") >> 2
    return record.base_seed


def resumed_at(record: Record, samplers: SamplerStack, skipped_by_patch: int) -> str:
    """Return a string that identifies where a reader resumes. It is "" for a fresh start or an IterableDataset.

    Batches may have been skipped by a loaded state, by Accelerate, or by a patch to PyTorch's base iterator.
    """
    # progress.early lists the batches that were delivered ahead of their turn, with in_order=False.
    skipped_by_state = record.given + len(record.progress.early)
    skipped = max(skipped_by_state, samplers.skip, skipped_by_patch)
    is_resumed = skipped > 0 or record.passes > 0
    return f"{record.passes} {skipped}" if is_resumed and not record.iterable else ""


def sampled_rows_bitmap(loader: TorchLoader) -> bytes:
    """Return a bitmap of the rows that the sampler may yield. Only these may be substituted for unreadable rows."""
    dataset: UserDataset = loader.dataset
    if not replaces_rows(dataset):  # the set is used only to choose replacements for bad rows
        return ALL
    return known_rows(loader._index_sampler, len(dataset)) or ALL


def native_settings(loader: TorchLoader, tally: Tally, is_auto: bool) -> Settings:
    """Return the settings for image transforms in Go, and do the setup that forked workers can inherit.

    `tally` has what earlier iterations found out about those transforms. is_auto is true for num_workers="auto".
    """
    if is_tensor_dataset(loader.dataset):
        return tally.settings(local_ranks=1, ranks_on_cores=1)  # Go is not used, so these do not matter
    local = local_ranks()
    settings = tally.settings(local, ranks_sharing_cores(local))
    can_use_go = not settings.obstacle
    if can_use_go and loader.num_workers:
        _prepare_for_forks(loader, tally, settings, is_auto)
    return settings


def _prepare_for_forks(loader: TorchLoader, tally: Tally, settings: Settings, is_auto: bool) -> None:
    """Do the setup for image transforms once, in the main process, instead of in every worker.

    The workers still check that the results are up to date, so this affects only their startup time and memory.
    """
    has_pillow = hasattr(sys.modules.get("PIL.Image"), "Image")
    has_used_go = bool(settings.verdicts)  # an earlier iteration has checked Go's results against Python's
    expects_go = has_used_go or has_image_folder(loader.dataset) or uses_array_reader(loader.dataset)
    if has_used_go:
        importlib.import_module("PIL.JpegImagePlugin")  # not earlier, because it affects the order of Pillow's plugins
    if has_pillow or has_used_go:
        all_diversions(in_worker=True)  # every worker needs these hooks, to find out whether it processes images
    if expects_go or (has_pillow and _should_find_patches_early(loader, tally, is_auto)):
        stock.search_before_forks()
    if expects_go:
        importlib.import_module("..._deferred.tensors", __package__)  # saves an import in every new worker
        check_version_before_fork()


def _should_find_patches_early(loader: TorchLoader, tally: Tally, is_auto: bool) -> bool:
    """Report whether to check libraries for monkey patches before forking, although the workers may not need it.

    Many programs import Pillow without loading images, and the search is then wasted. But a worker that has to search
    by itself copies about 8 MB of shared pages.
    """
    if tally.total is not None:  # an earlier iteration has shown whether the workers need the search
        return tally.total.has_searched
    # With two workers, an early search can save only as much time as it can waste.
    may_have_many_workers = is_auto or loader.num_workers > 2
    return may_have_many_workers or bool(loader.persistent_workers)  # persistent workers would keep the copied pages
