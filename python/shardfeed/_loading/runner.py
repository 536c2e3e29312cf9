"""Run the user's code (a Dataset, transform or collator) to build batches, in workers or in this process.

A step lists the rows of one batch, and a BatchBuilder turns it into a Result. With workers, a Dispatcher submits the
steps, and a Pacer chooses the number of workers and the prefetch depth. A Feed is the connection to the reader process,
the Go process that reads the files. "Native" image transforms run in Go instead of Python.
"""

import sys
import weakref
from collections.abc import Callable, Generator, Iterator
from contextlib import closing, suppress
from functools import partial
from itertools import groupby
from operator import attrgetter
from typing import Any

import numpy

from .._base.warning import warn
from .._batches.batch import Batch
from .._batches.step import Step
from .._data.source import Source
from .._feed.calls import Calls
from .._feed.process import Feed
from .._imaging import stock
from .._pace.pacer import INITIAL_WORKERS, Pacer, Settings
from .._pace.usage import Stopwatch
from .._random.seeds import like_a_worker
from .._running.stats import Times
from .._transforms.batches.batch_spec import BatchSpec
from .._transforms.batches.builder import BatchBuilder, Result
from .._transforms.state_checks.epochs import StaleCopyDetector
from .._transforms.state_checks.stateful import Finding
from .._workers.inspection import generators, init_generators
from .._workers.inspection.init_generators import Reseeding
from .._workers.inspection.reach import user_code_roots
from .._workers.monitoring.diagnostics import Diagnostics, weak_attribute
from .._workers.monitoring.inherited_files import InheritedFiles
from .._workers.outputs.errors import Failure
from .._workers.pool import Pool
from .._workers.tasks.context import WorkerContext
from .._workers.tasks.skipping import record_bad_rows
from .dispatcher import Dispatcher
from .errors import to_user_error
from .reader import Reader
from .starting import Workers
from .steps import resolve_steps, with_replacements

Results = Generator[tuple[Step, Result]]

_STATEFUL_WARNING = (
    "%s The transform's state is not shared between workers, and is lost when training resumes. "
    "Make the transform's output depend only on the current row."
)


class Runner:
    """Owns a Loader's workers, which start with the first iteration. A copy of a Runner starts its own workers."""

    # Only shardfeed.write sets these three (in stepper.py).
    is_for_write = False  # whether this Runner works for shardfeed.write
    seed_warning = ""  # the warning to issue if the first row uses random numbers
    has_one_worker = False  # whether to start at most one worker, which then receives all steps

    grows = False  # whether the prefetch depth may grow, because prefetch_factor was not set
    overlaps = False  # the overlap_epochs option: prefetch the next epoch before this one ends
    restarts_each_epoch = False  # whether Loader.batches() replaces the workers between epochs
    _reseeds_each_batch = False  # whether generators from worker_init_fn are seeded for each batch even without "auto"
    finding = Finding()  # the strongest evidence so far that the transform is stateful
    _epochs: StaleCopyDetector | None = None  # detects the changes that persistent workers have missed
    _latest: weakref.ref[Pool] | None = None  # the workers of the latest iteration
    _warned: frozenset[str] = frozenset()  # the warning templates already used
    _resumed_at = ""  # where this iteration resumes a run, such as "2 50" for batch 50 of epoch 2; it seeds new workers
    _is_restart = False  # whether _resumed_at marks a restart of outdated workers instead of a resume

    def __init__(
        self,
        num_workers: int | None,
        prefetch_factor: int,
        timeout: float,
        start_method: str | None,
        worker_init_fn: Callable[[int], object] | None,
        persistent: bool,
    ) -> None:
        self._workers = num_workers
        self._ahead = prefetch_factor
        self._timeout = timeout
        self._method = start_method  # the multiprocessing start method
        self._init = worker_init_fn
        self._persistent = persistent
        self._running: tuple[Dispatcher, Feed, Source] | None = None  # persistent workers, with their Feed and Source
        self._skipped: set[int | str] = set()  # the bad rows skipped so far

    def __getstate__(self) -> dict[str, object]:
        state: dict[str, object] = {**vars(self), "_running": None, "_epochs": None, "_latest": None, "_skipped": set()}
        state.pop("finding", None)  # a copy may get another transform
        return state

    @property
    def skipped(self) -> int:
        """The number of rows skipped so far because they failed to load."""
        return len(self._skipped)

    def clone_for_batches(self) -> Runner:
        """Return a new Runner for Loader.batches(). It has its own workers, but shares the skipped row count."""
        runner = Runner(self._workers, self._ahead, self._timeout, self._method, self._init, persistent=False)
        runner.grows = self.grows
        runner.restarts_each_epoch = self.uses_workers() and not self._persistent
        runner._reseeds_each_batch = True
        runner._skipped = self._skipped
        return runner

    def uses_workers(self) -> bool:
        """Report whether user code is configured to run in worker processes."""
        return self._worker_options().uses_workers()

    def is_persistent(self) -> bool:
        """Report whether the workers are kept between epochs."""
        return self._persistent

    def note_start(self, epoch: int, skip: int, is_loaded: bool) -> None:
        """Record that the next iteration starts at batch `skip` of an epoch. is_loaded is true if a state was loaded.

        New workers run worker_init_fn again. If they take over where an uninterrupted run would have kept its old
        workers, they must be seeded differently, or they would repeat those workers' random numbers.
        """
        # A run keeps its workers within an epoch and, if they are persistent, between epochs.
        resumes_later_epoch = is_loaded and epoch > 0
        takes_over = skip > 0 or (resumes_later_epoch and self._persistent)
        self._resumed_at = f"{epoch} {skip}" if takes_over else ""
        self._is_restart = False

    def batches(self, reader: Reader, epoch: int, steps: Iterator[Step], times: Times) -> Generator[tuple[Step, Any]]:
        """Run the user's code on the rows that each step lists, and yield (step, batch) pairs."""
        feed = reader.ensure_ready()
        spec = self._batch_spec(reader, epoch, times)
        steps = resolve_steps(reader, steps)  # validates and completes a custom sampler's steps
        in_process = not self.uses_workers()
        if not in_process:
            _prescan_monkey_patches(spec)
        is_first = True
        times.runs_code = True
        run = _run_in_process if in_process else self._run_in_workers
        try:
            with closing(run(spec, feed, steps, reader, times.pacer)) as results:
                for step, result in results:
                    times.user += result.user_seconds
                    times.decode += result.decode_seconds
                    times.native.add(result.native, is_first)
                    times.read_ahead.add(result.read_ahead)
                    is_first = False
                    self._warn_about_user_code(result)
                    if result.skipped:
                        record_bad_rows(result.skipped, self._skipped, spec.source.skip_bad)
                    if result.long_run_warning and not times.has_warned_of_long_run:
                        times.has_warned_of_long_run = True
                        warn(result.long_run_warning)
                    step = _update_step(step, result, reader)
                    if result.has_pending_warnings:
                        feed.calls().call({"Warnings": True})  # this request emits Go's pending warnings
                    if isinstance(result.batch, Batch):
                        _set_metadata(result.batch, step, reader.tensors)
                    yield step, result.batch
                    del result  # lets the batch buffer be reused
            return
        except GeneratorExit:  # handled first, since Failure may be undefined during interpreter shutdown
            raise
        except Failure as failure:
            errors = [to_user_error(failure, feed)]
        # Raising outside the except block avoids exception chaining, and pop() avoids a reference cycle.
        raise errors.pop()

    def batches_across_epochs(self, reader: Reader, steps: Iterator[Step], times: Times) -> Generator[tuple[Step, Any]]:
        """Yield (step, batch) pairs for the steps of consecutive epochs, as Loader.batches() needs them.

        Unless the workers are persistent, new ones start when the training loop requests an epoch's first batch.
        """
        if not self.restarts_each_epoch:
            yield from self.batches(reader, 0, steps, times)
            return
        for _, epoch_steps in groupby(steps, attrgetter("epoch")):
            times.note_new_workers()
            yield from self.batches(reader, 0, epoch_steps, times)

    def _batch_spec(self, reader: Reader, epoch: int, times: Times) -> BatchSpec:
        """Collect the user's code and the settings that a BatchBuilder requires."""
        source, request = reader.source, reader.request
        native = times.native.settings(request["LocalRanks"], request["RanksOnCores"])
        return BatchSpec(
            source=source,
            length=reader.table["samples"],
            seed=request["Seed"],
            rank=reader.place.rank,
            own_sampler=request["OwnSampler"],
            tensors=reader.tensors,
            native=native,
            for_write=self.is_for_write,
            drop_bad=request.get("DropBad", False),
            checks_random_use=bool(self.seed_warning),
            # A stateful transform matters only to shardfeed.write and to Streams.
            checks_state=self.is_for_write or bool(source.files and source.files.streams()),
            origins=request.get("Origins", False),
            epoch=epoch,
            init=self._init,
        )

    def _run_in_workers(
        self, spec: BatchSpec, feed: Feed, steps: Iterator[Step], reader: Reader, pacer: Pacer
    ) -> Results:
        """Build the batches in workers, starting them if necessary."""
        dispatcher = self._reusable_dispatcher(feed, spec.source)
        reuses_workers = dispatcher is not None and bool(dispatcher.pool.workers)
        if reuses_workers and self._epochs is not None and self._epochs.missed_change():
            # Dropping the old workers stops them, unless an enclosing loop still uses them.
            dispatcher, reuses_workers = None, False
            if not self._resumed_at:  # the new workers must not repeat the old ones' random numbers
                self._resumed_at, self._is_restart = f"{spec.epoch} 0", True
        keep_workers = False  # after an error, even persistent workers are stopped
        try:
            if not reuses_workers:
                dispatcher = self._start_workers(spec, feed, reader, pacer)
                self._register_workers(dispatcher, feed, spec.source, reader)
            assert dispatcher is not None  # either reused or just started
            self._latest = weakref.ref(dispatcher.pool)
            # GeneratorExit is suppressed so that persistent workers survive a break in the training loop.
            with suppress(GeneratorExit), closing(self._dispatch(dispatcher, spec, steps, reader, pacer)) as results:
                for step, result in results:
                    if result is None:  # the worker found a bad row, and must know which rows may replace it
                        result = dispatcher.retry(_with_allowed_rows(step))
                    yield step, result
                    del result  # lets the batch buffer be reused
            keep_workers = self._persistent
        finally:
            if dispatcher is not None and not keep_workers:
                dispatcher.pool.close()

    def _dispatch(
        self, dispatcher: Dispatcher, spec: BatchSpec, steps: Iterator[Step], reader: Reader, pacer: Pacer
    ) -> Generator[tuple[Step, Any]]:
        """Return a generator that sends the steps to the workers, and yields each step with its result."""
        # Planning a step advances a Stream, so its next epoch cannot be prefetched speculatively.
        may_overlap = self.overlaps and not reader.table["streams"]
        next_epoch_steps = reader.steps(spec.epoch + 1, skip=0, prefetch_next=False) if may_overlap else None
        lookahead = pacer.settings.sampler_lookahead() if spec.own_sampler else 0
        if pacer.settings.auto:
            steps = _track_epoch_length(steps, pacer)
        return dispatcher.results(steps, next_epoch_steps, lookahead)

    def _reusable_dispatcher(self, feed: Feed, source: Source) -> Dispatcher | None:
        """Return the persistent workers' Dispatcher if they use this reader process and data source, or else None."""
        if self._running is None:
            return None
        dispatcher, old_feed, old_source = self._running
        return dispatcher if (old_feed, old_source) == (feed, source) else None

    def _start_workers(self, spec: BatchSpec, feed: Feed, reader: Reader, pacer: Pacer) -> Dispatcher:
        """Configure the worker count and seeding, and start the workers."""
        self._running = None  # forget any earlier persistent workers
        pacer.begin(self._pacer_settings(reader))
        if pacer.settings.auto and not spec.own_sampler:
            pacer.cap_initial_workers(reader.table["batches"])
        spec.reseeding = Reseeding(
            for_each_batch=pacer.settings.auto or self._reseeds_each_batch, resumed_at=self._resumed_at
        )
        return self._new_dispatcher(spec, feed, reader, pacer)

    def _register_workers(self, dispatcher: Dispatcher, feed: Feed, source: Source, reader: Reader) -> None:
        """Register new workers for shutdown by Loader.close and, if they are persistent, for reuse in later epochs."""
        reader.lifetime.register(dispatcher.pool, Pool.abort, Pool.wake)
        self._running = (dispatcher, feed, source) if self._persistent else None
        self._epochs = StaleCopyDetector.watch_code(partial(code_by_name, source)) if self._persistent else None

    def _pacer_settings(self, reader: Reader) -> Settings:
        """Return the autotuning settings: the initial worker count and prefetch depth, and whether each may grow."""
        request, table = reader.request, reader.table
        workers = 1 if self.has_one_worker else table["workers"]
        # Streams buffer rows for a fixed depth, and write limits its own memory.
        if table["streams"] or self.is_for_write:
            return Settings(workers, self._ahead)
        auto = request.get("AutoWorkers", False)  # num_workers="auto", which lets the Pacer add workers
        # The depth cannot exceed how far ahead a custom sampler is read: prefetch_factor times the maximum number of
        # workers. Without "auto", the depth already starts at that limit.
        grows = self.grows and (auto or not request["OwnSampler"])
        settings = Settings(
            INITIAL_WORKERS if auto else workers, self._ahead, auto, grows, table["cores"], request["LocalRanks"]
        )
        return settings._replace(prefetch_bytes=request.get("PrefetchBytes"), has_sampler=request["OwnSampler"])

    def _new_dispatcher(self, spec: BatchSpec, feed: Feed, reader: Reader, pacer: Pacer) -> Dispatcher:
        """Start the workers, and return the Dispatcher that sends steps to them."""
        needs_reader_process = spec.source.uses_reader_process

        def connect(number: int) -> Calls | None:
            return feed.connect() if needs_reader_process else None

        reader_pid = feed.process.pid if needs_reader_process else 0
        files = InheritedFiles(user_code_roots(spec.source), feed.warned, skips_bad_rows=bool(spec.source.skip_bad))
        diagnostics = Diagnostics(spec.rank, weak_attribute(reader, "source.data"), files)
        new_pool = partial(Pool, self._timeout, pacer, reader_pid, diagnostics)
        pool = self._worker_options().start(spec, pacer.workers, connect, new_pool)
        return Dispatcher(pool, feed.waiting)

    def _worker_options(self) -> Workers:
        return Workers(self._workers, self._method, self._init, self._persistent)

    def has_batch(self) -> bool:
        """Report whether the workers have the next batch ready. Without workers, return False."""
        pool = self._latest() if self._latest else None
        return pool is not None and pool.has_result()

    def discard_prefetched(self, keep_epoch: int | None = None) -> None:
        """Discard the batches that were prefetched for the next epoch, unless that epoch is keep_epoch."""
        if self._running is not None:
            dispatcher, _, _ = self._running
            dispatcher.cancel_speculative(keep_epoch)

    def _warn_about_user_code(self, result: Result) -> None:
        """Warn if building a batch has shown that the user's code is not reproducible."""
        if result.unseeded:  # the code uses a random number generator of its own
            self._warn_once(generators.WARNING, result.unseeded)
        if result.used_new_seeds and not self._is_restart:  # it uses a generator that a resume had to reseed
            self._warn_once("%s", init_generators.WARNING)
        self.finding = max(self.finding, result.finding)
        if self.finding.is_certain and not self.is_for_write:  # write has its own warning about stateful transforms
            self._warn_once(_STATEFUL_WARNING, self.finding.warning("the Loader's transform"))
        if result.used_random:  # checked only for the first row
            warn(self.seed_warning)

    def _warn_once(self, template: str, subject: str) -> None:
        """Issue the warning `template % subject`, unless this template was used before."""
        if template not in self._warned:
            self._warned |= {template}
            warn(template % subject)


def code_by_name(source: Source) -> dict[str, object]:
    """Return the user's objects that workers copy."""
    return {"dataset": source.data, "transform": source.transform, "collator": source.collator}


def _prescan_monkey_patches(spec: BatchSpec) -> None:
    """Scan the image libraries for monkey patches now, so that each worker need not repeat the scan.

    The result is needed only if image transforms may run in Go, so do nothing otherwise.
    """
    has_tried_native = bool(spec.native.verdicts)  # a verdict records whether Go's output matched Python's
    may_run_natively = not spec.native.obstacle
    if has_tried_native and may_run_natively:
        stock.changed()  # searches the image libraries for monkey patches, and remembers the modules it has searched


def _run_in_process(spec: BatchSpec, feed: Feed, steps: Iterator[Step], reader: Reader, pacer: Pacer) -> Results:
    """Build each batch by running the user's code in this process, without workers."""
    pacer.begin(Settings())
    stopwatch = Stopwatch()
    context = WorkerContext.without_pool(feed.calls() if spec.source.uses_reader_process else None)
    builder = BatchBuilder(spec, context, generators.GeneratorWatch(user_code_roots(spec.source), in_main_process=True))
    with closing(builder):
        for step in steps:
            stopwatch.start()
            # like_a_worker applies a worker's torch settings, and restores the random number generators afterwards.
            with reader.thread_warning.watching(), like_a_worker():
                result = builder.build(step)
            if result is None:  # the builder found a bad row, and must know which rows may replace it
                again = _with_allowed_rows(step)
                with reader.thread_warning.watching(), like_a_worker():
                    result = builder.build(again)
            assert result is not None
            pacer.add_cost(stopwatch.stop())
            yield step, result


def _with_allowed_rows(step: Step) -> Step:
    """Compute which rows may be substituted for an unreadable row, and return a copy of `step` that lists them."""
    return step._replace(allowed=step.allowed.found())


def _track_epoch_length(steps: Iterator[Step], pacer: Pacer) -> Iterator[Step]:
    """Yield `steps` unchanged, and report the number of batches in the epoch to `pacer`, the worker autotuner."""
    count = 0
    for step in steps:
        count = step.number + 1
        pacer.record_epoch_length(count, is_exact=False)
        yield step
    pacer.record_epoch_length(count, is_exact=True)


def _update_step(step: Step, result: Result, reader: Reader) -> Step:
    """Return the batch description `step`, updated with the rows that were actually loaded according to `result`.

    Unreadable rows may have been replaced or dropped. The rows' origins are copied too.
    """
    if result.samples is not None:
        step = with_replacements(reader, step, result.samples)
    if result.drops is not None:
        step = step._replace(dropped=result.drops.rows, padded=result.drops.padded)
    if result.origins is not None:
        step = step._replace(origins=result.origins)
    return step


def _set_metadata(batch: Batch, step: Step, tensors: bool) -> None:
    """Copy the epoch, batch number, row indices and other metadata from `step` to `batch`."""
    batch.epoch, batch.index, batch.padded = step.epoch, step.number, step.padded
    dtype = None if len(step.samples) else "int64"  # NumPy would make an empty array float64
    batch._samples = numpy.array(step.samples, dtype)
    batch._tensors = tensors
    if step.dropped:
        batch.dropped = step.dropped
    if step.origins is not None:
        batch._origins = step.origins
    if step.sources is not None:
        sources = numpy.array(step.sources, "int64")
        batch.sources = sys.modules["torch"].from_numpy(sources) if tensors else sources
