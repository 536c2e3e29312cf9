"""Run the user's code for the steps of an iteration, in workers or in this process."""

from __future__ import annotations

import sys
import weakref
from collections.abc import Callable, Generator, Iterator
from contextlib import closing, suppress
from functools import partial
from typing import Any

import numpy

from .._base.warning import warn
from .._batches.batch import Batch
from .._batches.step import Step
from .._data.bad_rows import may_skip, too_many
from .._data.source import Source
from .._feed.calls import Calls
from .._feed.process import Feed
from .._imaging import stock
from .._pace.pacer import FIRST_WORKERS, Pacer, Settings
from .._pace.usage import Stopwatch
from .._random.seeds import like_a_worker
from .._running.stats import Times
from .._transforms import epochs
from .._transforms.builder import BatchBuilder, BatchSpec, Result
from .._transforms.stateful import Finding
from .._workers import generators, init_generators
from .._workers.context import WorkerContext
from .._workers.errors import Failure
from .._workers.init_generators import Reseeding
from .._workers.pool import Pool
from .._workers.reach import code_of
from .dealing import Dealer
from .reader import Reader, explained
from .starting import Workers

Results = Generator[tuple[Step, Result], None, None]

_MEMORY_WARNING = (
    "%s The transform's state is not shared between workers, and is lost when training resumes. "
    "Make the transform's output depend only on the current row."
)


class Runner:
    """Owns the workers of a Loader. They start with the first iteration. A copy starts its own."""

    drops = False  # see BatchSpec
    seed_warning = ""  # is given if the first row draws random numbers
    has_one_worker = False  # whether to start at most one, which then gets all steps
    grows = False  # whether the program has left the depth to the Loader
    overlaps = False  # overlap_epochs
    finding = Finding()  # whether the transform remembers rows
    _epochs: epochs.EpochWatch | None = None  # as the workers have copied them
    _latest: weakref.ref[Pool] | None = None  # the workers of the latest iteration
    _warned: frozenset[str] = frozenset()
    _resumed_at = ""  # as in Reseeding

    def __init__(
        self,
        workers: int | None,
        ahead: int,
        timeout: float,
        method: str | None,
        init: Callable[[int], object] | None,
        persistent: bool,
    ) -> None:
        self._workers, self._ahead, self._timeout = workers, ahead, timeout
        self._method, self._init, self._persistent = method, init, persistent
        self._running: tuple[Dealer, Feed, Source] | None = None  # the workers, and what they were started for
        self._skipped: set[int | str] = set()

    def __getstate__(self) -> dict[str, object]:
        state: dict[str, object] = {**vars(self), "_running": None, "_epochs": None, "_latest": None, "_skipped": set()}
        state.pop("finding", None)  # a copy may get another transform
        return state

    def note_start(self, epoch: int, skip: int, is_loaded: bool) -> None:
        """Note where the next iteration starts. New workers need to know whether they continue the work of others."""
        continues_workers = skip > 0 or (is_loaded and self._persistent and epoch > 0)
        self._resumed_at = f"{epoch} {skip}" if continues_workers else ""

    def batches(
        self, reader: Reader, epoch: int, steps: Iterator[Step], times: Times
    ) -> Generator[tuple[Step, Any], None, None]:
        """Yield the batch of each step."""
        feed, source, request = reader.ready(), reader.source, reader.request
        native = times.native.settings(request["LocalRanks"], request["RanksOnCores"])
        spec = BatchSpec(
            source,
            reader.table["samples"],
            request["Seed"],
            reader.place.rank,
            request["OwnSampler"],
            reader.tensors,
            native,
            self.drops,
        )
        spec.notes_draws = bool(self.seed_warning)
        spec.notes_memory = self.drops or bool(source.files and source.files.streams())
        spec.origins = request.get("Origins", False)
        spec.drop_bad = request.get("DropBad", False)
        spec.epoch = epoch
        spec.init = self._init
        steps = reader.resolved(steps)
        here = not self._settings().are_wanted()
        if native.verdicts and not native.obstacle and not here:
            stock.changed()  # it reads the libraries' code once, and the forks of each iteration inherit that
        is_first = True
        times.runs_code = True
        run = _here if here else self._in_workers
        try:
            with closing(run(spec, feed, steps, reader, times.pacer)) as results:
                for step, result in results:
                    times.user += result.user_seconds
                    times.decode += result.decode_seconds
                    times.native.add(result.native, is_first)
                    times.read_ahead.add(result.read_ahead)
                    is_first = False
                    if result.unseeded:
                        self._warn_once(generators.WARNING, result.unseeded)
                    if result.used_new_seeds:
                        self._warn_once("%s", init_generators.WARNING)
                    self.finding = max(self.finding, result.finding)
                    if self.finding.is_certain and not self.drops:  # write has its own warning
                        self._warn_once(_MEMORY_WARNING, self.finding.warning("the Loader's transform"))
                    if result.drew:
                        warn(self.seed_warning)
                    if result.skipped:
                        self._count(result.skipped, source.skip_bad)
                    if result.samples is not None:
                        step = reader.with_replacements(step, result.samples)
                    if result.drops is not None:
                        step = step._replace(dropped=result.drops.rows, padded=result.drops.padded)
                    if result.origins is not None:
                        step = step._replace(origins=result.origins)
                    if result.warnings_wait:
                        feed.calls().call({"Warnings": True})  # the call gives the waiting warnings
                    if isinstance(result.batch, Batch):
                        _label(result.batch, step, reader.tensors)
                    yield step, result.batch
                    del result  # so that its memory is used again
            return
        except GeneratorExit:  # at exit, the name Failure may be gone already
            raise
        except Failure as failure:
            errors = [explained(failure, feed)]
        raise errors.pop()  # outside the handler and from no variable, so that it has no context and makes no cycle

    @property
    def skipped(self) -> int:
        """The number of bad rows so far."""
        return len(self._skipped)

    def has_batch(self) -> bool:
        """Report whether the workers have the next batch ready. Without workers, they never do."""
        pool = self._latest() if self._latest else None
        return pool is not None and pool.has_result()

    def discard(self, unless: int | None = None) -> None:
        """Drop what overlap_epochs has made for the next epoch, unless it has this number."""
        if self._running is not None:
            self._running[0].discard(unless)

    def _in_workers(self, spec: BatchSpec, feed: Feed, steps: Iterator[Step], reader: Reader, pacer: Pacer) -> Results:
        dealer = self._running[0] if self._running and self._running[1:] == (feed, spec.source) else None
        keep = False
        if (
            dealer is not None
            and dealer.pool.workers
            and self._epochs is not None
            and (changed := self._epochs.changed())
        ):
            self._warn_once(epochs.WARNING, changed)
        try:
            if dealer is None or not dealer.pool.workers:
                self._running = None
                pacer.begin(self._pace(reader))
                if pacer.settings.auto and not spec.own_sampler:
                    pacer.start_with_at_most(reader.table["batches"])
                spec.reseeding = Reseeding(pacer.settings.auto, self._resumed_at)
                dealer = self._new_dealer(spec, feed, pacer)
                if dealer is None:
                    self._workers = 0
                    yield from _here(spec, feed, steps, reader, pacer)
                    return
                reader.lifetime.own(dealer.pool, Pool.abort, Pool.wake)
                self._running = (dealer, feed, spec.source) if self._persistent else None
                self._epochs = epochs.EpochWatch(spec.source) if self._persistent else None
            self._latest = weakref.ref(dealer.pool)
            # Planning a step of a Stream moves its lanes, so it can't be a guess.
            following = (
                reader.steps(spec.epoch + 1, 0, False) if self.overlaps and not reader.table["streams"] else None
            )
            distance = pacer.settings.sampler_ahead() if spec.own_sampler else 0
            if pacer.settings.auto:
                steps = _counted(steps, pacer)
            with (
                suppress(GeneratorExit),
                closing(dealer.results(steps, following, distance)) as results,
            ):  # a break keeps the workers
                for step, result in results:
                    yield step, dealer.again(_with_allowed(step)) if result is None else result
                    del result  # so that its memory is used again
            keep = self._persistent
        finally:
            if dealer is not None and not keep:
                dealer.pool.close()

    def _pace(self, reader: Reader) -> Settings:
        request, table = reader.request, reader.table
        workers = 1 if self.has_one_worker else table["workers"]
        if table["streams"] or self.drops:  # lanes keep rows for a fixed depth, and write bounds its own memory
            return Settings(workers, self._ahead)
        auto = request.get("AutoWorkers", False)
        grows = self.grows and (auto or not request["OwnSampler"])
        settings = Settings(
            FIRST_WORKERS if auto else workers, self._ahead, auto, grows, table["cores"], request["LocalRanks"]
        )
        return settings._replace(prefetch_bytes=request.get("PrefetchBytes"), has_sampler=request["OwnSampler"])

    def _new_dealer(self, spec: BatchSpec, feed: Feed, pacer: Pacer) -> Dealer | None:
        """Start workers. If the program hasn't asked for any, and they can't start, return None."""

        def connect(number: int) -> Calls | None:
            return feed.connect() if spec.source.asks_feed else None

        new_pool = partial(Pool, self._timeout, pacer, feed.process.pid if spec.source.asks_feed else 0)
        pool = self._settings().start(spec, pacer.workers, connect, new_pool)
        if pool is None:
            return None
        return Dealer(pool, feed.waiting)

    def _settings(self) -> Workers:
        return Workers(self._workers, self._method, self._init, self._persistent)

    def _warn_once(self, warning: str, subject: str) -> None:
        if warning not in self._warned:
            self._warned |= {warning}
            warn(warning % subject)

    def _count(self, skipped: dict[int | str, Failure], limit: int) -> None:
        """Report each bad row once, and fail if all workers together have found too many."""
        for row, failure in skipped.items():
            if not may_skip(row, self._skipped, limit):
                raise Failure(failure.error, failure.where + too_many(limit), failure.trace)
            if row not in self._skipped:
                self._skipped.add(row)
                warn(f"Skipping {failure}")


def _here(spec: BatchSpec, feed: Feed, steps: Iterator[Step], reader: Reader, pacer: Pacer) -> Results:
    """Run the user's code for each step in this process."""
    pacer.begin(Settings())
    stopwatch = Stopwatch()
    context = WorkerContext.without_pool(feed.calls() if spec.source.asks_feed else None)
    builder = BatchBuilder(spec, context, generators.GeneratorWatch(code_of(spec.source), in_loop=True))
    with closing(builder):
        for step in steps:
            stopwatch.start()
            with reader.thread_warning.watching(), like_a_worker():
                result = builder.build(step)
            if result is None:
                again = _with_allowed(step)
                with reader.thread_warning.watching(), like_a_worker():
                    result = builder.build(again)
            assert result is not None
            pacer.add_cost(stopwatch.stop())
            yield step, result


def _counted(steps: Iterator[Step], pacer: Pacer) -> Iterator[Step]:
    """Yield the steps of an iteration, and tell the pacer how many its epoch has."""
    count = 0
    for step in steps:
        count = step.number + 1
        pacer.note_batches(count, is_all=False)
        yield step
    pacer.note_batches(count, is_all=True)


def _with_allowed(step: Step) -> Step:
    """Return the step for a second try, after BatchBuilder.build has met a bad row and lacked the rows that may replace it."""
    return step._replace(allowed=step.allowed.found())


def _label(batch: Batch, step: Step, tensors: bool) -> None:
    """Give a batch from the user's code the attributes that one from Go has."""
    batch.epoch, batch.index, batch.padded = step.epoch, step.number, step.padded
    batch._samples, batch._tensors = numpy.array(step.samples, None if len(step.samples) else "int64"), tensors
    if step.dropped:
        batch.dropped = step.dropped
    if step.origins is not None:
        batch._origins = step.origins
    if step.sources is not None:
        sources = numpy.array(step.sources, "int64")
        batch.sources = sys.modules["torch"].tensor(sources) if tensors else sources
