"""Combine a loader's measurements into the stage times and the advice of stats().

There are two sources: the Times that Python has recorded, and the statistics of the reader process (the Go process that
reads files). They are merged into a Report, from which _pace/advice.py derives a cause and a fix.

Python's steps come as StepTimes, which have these times in seconds:

  - wait, work: the time spent waiting for batches, and in the body of the training loop.
  - blocked: the part of `wait` in which the main process was idle.
  - load_time: the time to build the batches, divided by the worker count. `computing` is the part that needed a CPU.
  - shortfall: how long training would have waited even with the maximum prefetch depth.

sums.share(seconds) is a time as a fraction of wait + work. A Report contains mostly such fractions.

A "gap" is the first step of each iteration after the first, in which training waits between two epochs.
times.runs_code is true if Python builds the batches by running user code, and false if Go builds them.
"""

from dataclasses import replace
from typing import TYPE_CHECKING

from .._base.hints import Json
from .._base.system import is_linux
from .._pace.advice import Report, Setup, diagnose, suggest_fix
from .._pace.meter import StepTimes
from .._pace.usage import reports_cpu_waits

if TYPE_CHECKING:
    from .stats import Times

STAGES = "download", "decode", "gather", "user_code"

_FEW_BATCHES = 3  # the minimum number of batches for diagnosing a cause
_MEASURED_IN_GO = "workers", "prefetch", "shortfall", "fetch", "computing"  # fields of a Report


class Diagnosis:
    """The merged measurements of a loader at one moment.

    stall is the wait that is still in progress, if any. go_stats is None for a DataLoader, which has no reader process.
    """

    def __init__(self, times: Times, stall: StepTimes, setup: Setup, go_stats: Json | None) -> None:
        self._times = times
        self._setup = setup
        self._go_stats = go_stats
        recent, gaps_share = _recent_steps_and_gaps(times, stall)
        self.report = _python_report(times, stall, recent, gaps_share)
        if go_stats is None:
            self.stage_seconds = _dataloader_stage_seconds(times)
        else:
            self.report = self._merge_go_stats(self.report, recent, go_stats)
            self.stage_seconds = _loader_stage_seconds(times, go_stats)
        self._estimate_unmeasured(stall)

    def _merge_go_stats(self, report: Report, recent: StepTimes, go_stats: Json) -> Report:
        """Return a copy of `report`, updated with the timings measured by the Go reader process."""
        times = self._times
        seconds_to_open_data = go_stats["opening"]
        report = replace(report, start=report.start + seconds_to_open_data, batch_rows=go_stats.get("batch_rows", 0))
        if not times.runs_code:  # Go builds the batches
            report = replace(report, **{name: go_stats[name] for name in _MEASURED_IN_GO})
            # On a busy machine, Go mistakes its own waits for a core for training time, and underestimates the
            # shortfall. No prefetching can hide the time by which loading exceeds the actual training time.
            load_time = recent.steps * report.fetch / max(1, report.workers)
            report.shortfall = max(report.shortfall, min(1, recent.share(load_time - recent.work)))
        if self._setup.transforms_in_loop:  # Go reports its own threads, which do not run the transform
            report.workers = 0
        go_seconds = sum(go_stats[name] for name in STAGES)
        python_seconds = times.user + times.collated
        if self._setup.streams and go_seconds > python_seconds:
            # Reading the Stream dominates, so the main process is idle while it waits, and Go's CPU use is what counts.
            report = replace(report, blocked=report.wait, computing=go_stats["computing"])
        return report

    def _estimate_unmeasured(self, stall: StepTimes) -> None:
        """Adjust the report for effects that are not measured directly, such as a data stall still in progress."""
        report, stages = self.report, self.stage_seconds
        if self._setup.streams:  # a Stream does its work before batching, so idle workers do not indicate slow samples
            report.fetch = 0
        if not self._times.runs_code:
            return
        # Only Linux reports the CPU use of the workers' Go subprocesses. Elsewhere, assume that decoding is CPU-bound.
        if not is_linux():
            report.computing = max(report.computing, stages["decode"] / (sum(stages.values()) or 1))
        if max(stages["download"], stages["decode"], stages["gather"]) < stall.wait:
            stages["user_code"] += stall.wait  # no other stage has taken long enough to explain the current stall

    def bottleneck_and_advice(self) -> tuple[str, str]:
        """Return the slowest loading stage (or "none") and advice for speeding up loading, as reported by stats()."""
        cause, description = diagnose(self.report)
        if not cause:
            return "none", f"{description}."
        slowest_stage = max(self.stage_seconds, key=self.stage_seconds.__getitem__).replace("_", " ")
        setup = replace(self._setup, for_images=self._image_advice(slowest_stage))
        fix = suggest_fix(cause, slowest_stage, self.report, setup)
        return slowest_stage, f"{description}; {fix}. The slowest loading stage is {slowest_stage}."

    def _image_advice(self, slowest_stage: str) -> str:
        """Return image-specific advice for speeding up the slowest loading stage, or "" if there is none."""
        if slowest_stage == "decode":
            return self._decoding_advice()
        if slowest_stage == "user code":
            return self._python_transform_advice()
        return ""

    def _decoding_advice(self) -> str:
        go_stats = self._go_stats
        if go_stats and go_stats["for_images"]:  # the reader process has its own advice about images
            return str(go_stats["for_images"])
        decodes_in_workers = go_stats is None or self._times.decode > go_stats["decode"]
        return "store smaller images" if decodes_in_workers else ""

    def _python_transform_advice(self) -> str:
        """Suggest how more of the image processing could run natively (in Go), if that would be faster."""
        tally = self._times.native
        native = tally.summary()
        if native is None or not tally.native_could_help():
            return ""
        reason = native["reason"]  # why images are processed in Python
        if reason:
            return f"let more of the image processing run natively ({reason})"
        has_unsupported_file = bool(native["refused"])  # Go has left some file to Python
        return "store the images as plain JPEG files, which can be decoded natively" if has_unsupported_file else ""


def _python_report(times: Times, ongoing_stall: StepTimes, recent: StepTimes, gaps_share: float) -> Report:
    """Build a performance report from the timings measured in Python, including any data stall still in progress.

    recent and gaps_share are the results of _recent_steps_and_gaps.
    """
    pacer, read_ahead = times.pacer, times.read_ahead
    meter = pacer.meter
    # If the gaps take 20% of the time, and the sampler runs for half of each gap, it accounts for another 10%.
    sampling_in_gaps = gaps_share * meter.gaps.sampling / (meter.gaps.wait or 1)
    has_little_data = times.batches < _FEW_BATCHES and not ongoing_stall.wait
    has_lowered_cap = pacer.max_workers < pacer.settings.max_workers()  # the Pacer lowers it to fit the memory
    return Report(
        workers=pacer.workers,
        prefetch=pacer.depth(),
        start=(meter.start or StepTimes()).wait,
        gaps=gaps_share,
        wait=recent.share(recent.wait),
        blocked=recent.share(recent.blocked),
        shortfall=min(1, recent.share(recent.shortfall)),
        fetch=recent.mean_load_time() * pacer.workers,  # the mean time for one worker to build a batch
        computing=recent.computing / (recent.load_time or 1),
        lacks_memory=has_lowered_cap and pacer.workers == pacer.max_workers,
        sampling=recent.share(recent.sampling) + sampling_in_gaps,
        ended=round(recent.ended / max(1, recent.steps)),  # the mean number of workers with no data left
        has_bursts=times.runs_code and recent.has_bursts(pacer.workers),
        hides_cpu_waits=not reports_cpu_waits(),
        has_too_few_batches=times.runs_code and has_little_data,  # Go measures its own stages, even for few batches
        read_threads=read_ahead.threads,
        read_batch_size=read_ahead.batch_rows,
        prefetch_factor=pacer.settings.factor,
        read_ahead_is_ineffective=read_ahead.is_ineffective,
    )


def _recent_steps_and_gaps(times: Times, stall: StepTimes) -> tuple[StepTimes, float]:
    """Return the steps to diagnose, and the share of time that training has waited in the gaps between epochs.

    Each finished step is in one of four StepTimes:

        meter.start   the very first step
        meter.gaps    the first step of each later iteration
        meter.others  all other steps, of which meter.recent() returns the recent ones
        pacer.latest  the newest steps, which the meter has not received yet
    """
    pacer, meter = times.pacer, times.pacer.meter
    recent = meter.recent() + pacer.latest + stall
    recent.shortfall += meter.shortfall(pacer.latest)  # steps have no shortfall until the meter receives them
    after_startup = meter.gaps + meter.others + pacer.latest
    gaps_share = after_startup.share(meter.gaps.wait)
    has_recent_steps = bool(recent.wait)  # a step always includes a wait, however short
    if has_recent_steps:
        return recent, gaps_share

    # No iteration has gone beyond its first batch, so diagnose those first steps instead.
    first_steps = meter.gaps if meter.gaps.steps else (meter.start or StepTimes())
    building_seconds = first_steps.load_time * max(1, pacer.workers)
    was_mostly_worker_startup = times.runs_code and building_seconds <= first_steps.wait / 2
    if was_mostly_worker_startup:  # such steps say nothing about the speed of loading
        return recent, gaps_share
    recent += first_steps
    recent.shortfall = recent.blocked = recent.wait  # more prefetching cannot speed up a first batch
    return recent, 0  # the gaps are now part of `recent`, and must not be counted twice


def _loader_stage_seconds(times: Times, go_stats: Json) -> dict[str, float]:
    """Return the seconds that a Loader spent in each loading stage, summed over Python and the Go reader process."""
    stages = {name: go_stats[name] for name in STAGES}
    stages["user_code"] += times.user + times.collated
    stages["decode"] += times.decode
    return stages


def _dataloader_stage_seconds(times: Times) -> dict[str, float]:
    """Split a DataLoader's loading time into native transforms, gathering from a TensorDataset, and user code."""
    native = times.native.total
    decode = native.seconds if native else 0.0
    # native.samples counts images transformed in Go, and rows of a TensorDataset. Only the images take time in Go.
    is_tensor_dataset = native and native.samples and not decode
    gather = times.user if is_tensor_dataset else 0.0
    return {"user_code": max(0.0, times.user - decode - gather), "download": 0.0, "decode": decode, "gather": gather}
