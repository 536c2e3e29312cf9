"""Diagnose why training waits for data, and suggest a fix. Together, these form the advice of stats().

diagnose finds the cause in a Report of measurements. suggest_fix then chooses the fix, which also depends on the
slowest loading stage: "download", "decode", "gather" (reading rows into batches) or "user code".
"""

import math
from dataclasses import dataclass

from .meter import MAX_PREFETCH_FACTOR

# The causes. Each completes "Training waited for data ..., because". Keep the wording in sync with pace.Cause in Go.
GAPS = "each epoch starts with an empty prefetch queue"
SLOW_SAMPLES = "slow samples block the prefetch queue while other workers are idle"
WAITING = "data loading is I/O-bound"
COMPUTING = "data loading is CPU-bound"
UNKNOWN = "of an unknown cause (this system does not report whether workers are waiting for I/O or for a CPU)"
BURSTS = "the training loop requests more batches at once than are prefetched, as with gradient accumulation"
SAMPLER = "the sampler is slow"
NO_DATA = "some workers have no data"
_CACHING_GUIDE = "https://github.com/shardfeed/shardfeed/blob/main/docs/guides/waiting.md#cache-decoded-samples"
_SATURATING_READS = 32  # with this many row reads in flight, more workers do not make a file system faster


@dataclass
class Report:
    """The measurements from which data stalls are diagnosed. Times are in seconds, and shares range from 0 to 1.

    This mirrors the Go struct pace.Report.
    """

    workers: int = 0
    prefetch: int = 0  # the prefetch depth, in batches
    start: float = 0  # the wait for the first batch
    gaps: float = 0  # the share of time spent waiting for the first batches of later epochs
    wait: float = 0  # the share of recent time spent waiting for data
    blocked: float = 0  # the part of wait spent waiting for workers
    shortfall: float = 0  # the share of time that training would still wait with the maximum prefetch depth
    fetch: float = 0  # the mean time to build a batch
    computing: float = 0  # the share of the workers' time in which they needed a CPU
    batch_rows: float = 0  # the rows that a worker requests at once, if Go reads them from files
    lacks_memory: bool = False  # whether the memory limit prevents adding workers
    sampling: float = 0  # the part of wait spent in a custom sampler
    ended: int = 0  # the number of workers that had exhausted their copy of an IterableDataset
    has_bursts: bool = False  # whether the training loop requests batches in bursts
    hides_cpu_waits: bool = False  # whether the system does not report the time that workers wait for a CPU
    has_too_few_batches: bool = False  # whether there are too few batches to determine a cause
    read_threads: int = 0  # the read_ahead threads per worker, or 0 if read_ahead is not used
    read_batch_size: int = 0  # the rows per batch that those threads read
    prefetch_factor: int = 0
    read_ahead_is_ineffective: bool = False  # whether the user was warned that read_ahead rarely takes effect

    def main_process_is_bottleneck(self) -> bool:
        """Report whether data stalls are mostly caused by the main process. Return False if there are no workers."""
        return self.workers > 0 and self.blocked < self.wait / 2


@dataclass
class Setup:
    """The parts of a loader's configuration that determine which fixes to suggest for data stalls."""

    cores: float
    for_gaps: str  # the fix for stalls between epochs
    auto: bool = False  # whether num_workers is "auto"
    for_waiting: str = 'set num_workers="auto"'  # the fix for I/O-bound loading if auto is false
    streams: bool = False  # whether the data is a Stream
    has_custom_dataset: bool = False  # whether the data is a map-style Dataset whose code the user can change
    collates_in_loop: bool = False  # whether collate_fn takes significant time in the main process
    transforms_in_loop: bool = False  # whether a Stream's transform runs in the main process
    for_images: str = ""  # the fix to suggest if image processing dominates
    has_executor: bool = False  # whether the batches are built on a Dask cluster
    for_executor: str = ""  # how to give the loader an executor, or "" if it cannot use one


def diagnose(report: Report) -> tuple[str, str]:
    """Return the main cause of the data stalls in `report`, and a summary sentence without a final period.

    The cause is "" if the stalls are negligible, or if there are too few batches to tell.
    """
    text = (
        f"Training waited for data {100 * report.wait:.0f}% of the time in recent steps "
        f"(over the whole run, {100 * report.gaps:.0f}% between epochs and {report.start:.1f} s at startup)"
    )
    if report.wait + report.gaps < 0.05:
        return "", f"{text}: data loading is not the bottleneck"
    if report.has_too_few_batches:
        return "", f"{text}: there are too few batches to determine the cause"
    cause = _main_cause(report)
    return cause, f"{text}, because {cause}"


def _main_cause(report: Report) -> str:
    """Return the most likely cause of the data stalls in `report`. Causes are tested in order of priority."""
    # The gaps are the main cause if they exceed the other waits, and are more than twice the part of those waits that
    # no prefetching could remove.
    unavoidable_wait = min(report.shortfall, report.wait)
    gaps_dominate = report.gaps > report.wait and unavoidable_wait < report.gaps / 2
    # A deeper prefetch queue helps if it would remove most of the wait. It cannot help with batches that take under a
    # millisecond, since the wait is then just the cost of handing them over.
    deeper_queue_helps = report.shortfall < report.wait / 2 and report.fetch > 0.001
    if report.sampling > (report.wait + report.gaps) / 2:
        return SAMPLER
    if report.workers and gaps_dominate:
        return GAPS
    if report.main_process_is_bottleneck():
        return COMPUTING
    if report.ended and report.ended >= report.workers / 4:
        return NO_DATA
    if report.workers and deeper_queue_helps:
        return BURSTS if report.has_bursts else SLOW_SAMPLES
    if report.computing < 0.5:
        return UNKNOWN if report.hides_cpu_waits else WAITING
    return COMPUTING


def suggest_fix(cause: str, stage: str, report: Report, setup: Setup) -> str:
    """Return advice on fixing data stalls with the given `cause`. `stage` is the slowest stage, such as "decode"."""
    if cause == GAPS:
        return setup.for_gaps
    if cause == SAMPLER:
        return "the sampler runs in the main process, so do its expensive work once per epoch or in the Dataset"
    if cause == NO_DATA:
        active = report.workers - report.ended
        return f"only {active} of {report.workers} workers are reading, so provide at least one shard per worker"
    if stage == "download" and not setup.streams:
        return 'increase SHARDFEED_CACHE_SIZE until the dataset fits, and make sure that order is "streaming:auto"'
    if report.main_process_is_bottleneck():
        return _busy_main_process_advice(setup)
    if setup.has_executor and cause != BURSTS:
        return (
            "add Dask workers to the executor and increase num_workers to match. If the Dask workers are idle, "
            "increase prefetch_factor, and check that the network is fast enough for the batches"
        )
    if cause in (SLOW_SAMPLES, BURSTS):
        return _short_queue_advice(cause, report, setup)
    if cause in (WAITING, UNKNOWN):
        return _io_bound_advice(cause, stage, report, setup)
    return _cpu_bound_advice(stage, report, setup)


def _busy_main_process_advice(setup: Setup) -> str:
    if setup.collates_in_loop:
        return (
            "collate_fn runs in the main process, so move its work to transform or collate_rows, which run in the "
            "workers if num_workers > 0"
        )
    return (
        "the main process is busy receiving batches, so use larger batches, "
        "made of a few arrays instead of many objects"
    )


def _short_queue_advice(cause: str, report: Report, setup: Setup) -> str:
    """Suggest how to keep the prefetch queue from running empty when the workers are fast enough on average."""
    if cause == SLOW_SAMPLES and report.prefetch >= MAX_PREFETCH_FACTOR * report.workers:  # the depth is at its maximum
        return (
            "the prefetch queue is large, but starts empty in each epoch, "
            f"so {setup.for_gaps}, or speed up the slowest samples"
        )
    current_factor = max(2, math.ceil(report.prefetch / report.workers))  # batches per worker; 2 is the default
    return f"set prefetch_factor={4 * current_factor} if there is enough memory"


def _cpu_bound_advice(stage: str, report: Report, setup: Setup) -> str:
    """Suggest how to speed up CPU-bound data loading, either by using more CPUs or by doing less work."""
    cores = int(setup.cores)
    add_cpus = (
        f"set num_workers={cores}" if report.workers < cores else "use more cores and increase num_workers to match"
    )
    fix_by_stage = {
        "user code": "precompute the deterministic preprocessing steps",
        "decode": "run shardfeed convert once",
    }
    reduce_work = setup.for_images or fix_by_stage.get(stage, "read fewer columns in larger batches")
    advice = f"{add_cpus}, or {reduce_work}"
    dataset_is_slow = stage == "user code" and setup.has_custom_dataset
    if dataset_is_slow and not setup.for_images:
        advice += f". If every epoch repeats those steps, you can cache their results (see {_CACHING_GUIDE})"
    if setup.for_executor and report.workers >= cores:
        advice += f". To use the cores of other machines through a Dask executor, {setup.for_executor}"
    return advice


def _io_bound_advice(cause: str, stage: str, report: Report, setup: Setup) -> str:
    """Suggest how to speed up data loading that appears to be I/O-bound."""
    waits_for_files = cause == WAITING and stage == "gather" and not setup.streams
    if waits_for_files and report.workers * report.batch_rows >= _SATURATING_READS:
        return "rows are already read in parallel, so copy the data to a faster disk or file system"
    may_read_ahead = setup.has_custom_dataset or report.read_threads > 0
    if stage == "user code" and may_read_ahead:
        return _io_bound_dataset_advice(report, setup)
    return _add_workers_advice(report, setup)


def _io_bound_dataset_advice(report: Report, setup: Setup) -> str:
    """Suggest how to speed up a map-style Dataset that spends its time waiting for I/O."""
    if report.read_ahead_is_ineffective:
        return "@read_ahead has little or no effect on a method that it decorates (the earlier warning explains why)"
    threads = report.read_threads
    if not threads:
        otherwise = _add_workers_advice(report, setup)
        return f"decorate the Dataset method that reads from storage with @shardfeed.read_ahead. Otherwise, {otherwise}"
    # The threads can only read the rows that are queued for their worker, so the queue must exceed their number.
    queues_one_batch = setup.auto or not report.workers
    queued_rows = report.read_batch_size * (1 if queues_one_batch else report.prefetch_factor)
    if queued_rows > threads:
        return (
            f"try read_ahead(threads={2 * threads}) or more workers, and check that all reads are in the decorated "
            "method. More threads cannot help if the method holds a lock, as h5py does. If more workers do not help "
            "either, storage is the bottleneck"
        )
    problem = f"each worker has only {queued_rows} rows queued, "
    if queued_rows < threads:
        problem += f"too few to keep {threads} read_ahead threads busy"
    else:
        problem += f"so its {threads} read_ahead threads run out of work after one read each"
    if not queues_one_batch:
        wanted_rows = 2 * threads
        return f"{problem}. Set prefetch_factor={math.ceil(wanted_rows / report.read_batch_size)}"
    setting = 'With num_workers="auto"' if setup.auto else "Without workers"
    return f"{problem}. {setting}, only the current batch is queued, so set num_workers and prefetch_factor explicitly"


def _add_workers_advice(report: Report, setup: Setup) -> str:
    """Tell the user how to run more workers, which is the default fix for I/O-bound data loading."""
    if setup.streams:
        return "increase num_workers and the Stream's lanes argument"
    if report.lacks_memory:
        workers = "1 worker" if report.workers == 1 else f"{report.workers} workers"
        return f"the memory limit allows only {workers}, so increase SHARDFEED_WORKER_BYTES if possible"
    if setup.auto:
        return (
            f"workers are added automatically, so if their number stays at {report.workers}, "
            "use faster storage or increase num_workers"
        )
    return setup.for_waiting
