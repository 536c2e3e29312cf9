"""Build the batch of one step of a Loader with the user's code: read, seed, transform and collate its samples."""

from __future__ import annotations

import json
import numbers
import sys
import weakref
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import nullcontext, suppress
from dataclasses import dataclass
from functools import partial
from operator import attrgetter
from time import perf_counter
from typing import Any, NamedTuple

from .._base.hints import Collated, Index, Sample, Transform, UserDataset, WorkerInit
from .._batches.batch import Batch
from .._batches.dropped import Drops, drops_of
from .._batches.origins import Origins
from .._batches.step import Step
from .._data.bad_rows import ALL, Allowed, allows, may_skip, rows_after, samples_in, too_many
from .._data.blame import as_exception, is_bad_row
from .._data.holdout import Holdout
from .._data.source import Source
from .._deferred import Recorder
from .._feed import stored_times
from .._feed.held import HeldFiles, HeldRows
from .._feed.rows import decode, held
from .._imaging.report import Report, Settings
from .._imaging.runner import NativeRunner
from .._random.seeds import seed_loader_worker, seeder, torch_seeder
from .._random.states import get_states
from .._workers.context import (
    CURRENT_ROW,
    MUST_EXIT,
    NO_ROW,
    WorkerContext,
    expect_many_rows,
    prepare_worker,
    row_in_status,
)
from .._workers.copying import copy_row
from .._workers.errors import Failure
from .._workers.generators import GeneratorWatch
from .._workers.init_generators import InitGenerators, Reseeding
from .._workers.reach import code_of
from .._workers.read_ahead.report import ReadAheadReport
from .._workers.read_ahead.scheduler import Scheduler
from .._workers.results import CALL_ROWS, WriteTransforms, advise_column, call_together
from . import passing
from .copies import Tracking, source_row
from .image_decoder import ImageDecoder, NotDecoded
from .native_columns import NativeColumns
from .stateful import Finding, StateWatch


@dataclass
class BatchSpec:
    """A Loader's user code and its settings. It is pickled for workers that aren't forked."""

    source: Source
    length: int
    seed: int
    rank: int
    own_sampler: bool
    tensors: bool
    native: Settings
    drops: bool = False  # for write: the collator gets None for bad rows, and for those that the transform drops
    drop_bad: bool = False  # the Loader's option: bad rows are left out before the collator gets the samples
    notes_draws: bool = False  # whether to set Result.drew
    notes_memory: bool = False  # whether to set Result.finding
    origins: bool = False  # whether to set Result.origins
    epoch: int = 0  # in which the workers start
    init: WorkerInit | None = None  # the worker_init_fn
    reseeding: Reseeding = Reseeding()

    def start(self, context: WorkerContext) -> Callable[[Step], Result | None]:
        """Prepare a worker, and return the function that makes its batches."""
        if self.drops:
            expect_many_rows()
        code = code_of(self.source)
        generators = GeneratorWatch(code, in_loop=False)
        seed = seed_loader_worker(self.seed, self.epoch, self.rank, context.serial)
        to_reseed = self.reseeding.generators_of(self.init, [*code, self.source.dataset])
        prepare_worker(
            context, seed, self.source.dataset, self.init, generators, needs_torch=self.tensors, to_reseed=to_reseed
        )
        builder = BatchBuilder(self, context, generators)
        return builder.build if to_reseed is None else partial(self._build_with_reseeding, builder, to_reseed)

    def _build_with_reseeding(self, builder: BatchBuilder, to_reseed: InitGenerators, step: Step) -> Result | None:
        to_reseed.begin_batch(f"{self.seed} {step.epoch} {self.rank} {step.number}")
        result = builder.build(step)
        return result._replace(used_new_seeds=True) if result is not None and to_reseed.end_batch() else result


class Result(NamedTuple):
    """A batch, and what happened while it was made."""

    batch: Collated
    skipped: dict[int | str, Failure]  # the bad rows, by number, or in a stream by file and row
    samples: list[Index] | None  # the numbers of the batch's samples, if some were replaced or dropped
    user_seconds: float
    decode_seconds: float
    unseeded: str  # GeneratorWatch.unseeded
    drew: bool  # whether the first sample of the epoch has drawn from a global generator
    warnings_wait: bool  # whether the Go process has warnings for the loop
    native: Report
    finding: Finding  # whether the transform remembers rows
    origins: Origins | None = None
    read_ahead: ReadAheadReport | None = None
    used_new_seeds: bool = False  # InitGenerators.end_batch
    drops: Drops | None = None  # if drop_bad has left out rows


class _NeedsAllowed(Exception):
    """A row has to be replaced, and the step doesn't have the rows that the user's sampler allows."""


class BatchBuilder:
    """Builds batches in this process, as a BatchSpec says.

    Rows of files come from the feed, in one payload for each step. With skip_bad, another row replaces one that fails.
    With drop_bad, that row is left out instead.
    """

    def __init__(self, spec: BatchSpec, context: WorkerContext, generators: GeneratorWatch) -> None:
        self._generators = generators
        self._spec, self._calls, self._stacker, self._status = spec, context.calls, context.stacker, context.status
        self._source = spec.source
        self._in_batches = _reads_batches(self._source.data) and not spec.drops  # write seeds by row
        self._has_streams = bool(self._source.files and self._source.files.streams())
        self._holdout = Holdout(self._source.data)
        self._read_ahead = Scheduler(self._source.data, context, attrgetter("samples"), self._holdout)
        self._skipped: dict[int | str, Failure] = {}
        self._dropped: dict[int, str] = {}  # the errors of the dropped rows, by their place in the step
        self._lost = False  # whether Go has replaced rows of a lost shard
        self._allowed: Allowed | None = None  # the last Step.allowed that came with its rows
        self._warnings: list[str] = []
        self._waited = self._decoded = 0.0
        self._drew = False
        self._runner = NativeRunner(spec.native, context.memory, context.workers)
        self._recorder = Recorder(self._runner)
        self._decoder = ImageDecoder(self._runner, stays_lazy=context.workers > 0 and not spec.drops)
        self._native = (
            NativeColumns(self._source, self._runner, context.stacker) if self._source.native_columns else None
        )
        transform = self._source.transform
        self._is_batched = isinstance(transform, WriteTransforms) and transform.batched
        known = getattr(self._source.collator, "_known", passing.NOTHING) if spec.drops else passing.NOTHING
        self._call = partial(passing.call_batched, transform, known=known)
        if not self._is_batched:
            self._call = partial(_transformed, transform, drops=spec.drops, known=known)
        tracking: Tracking | None = getattr(self._source.collator, "tracking", None) if spec.drops else None
        self._holds = tracking is not None and self._calls is not None  # whether Go holds the rows, for write
        self._files: weakref.ref[HeldFiles] | None = None
        self._copies_results = tracking is not None and transform is not None and not self._is_batched
        if tracking is None and self._is_batched:
            self._call = partial(_copied, self._call)
        elif tracking is not None and self._is_batched:
            self._call = partial(tracking.call_batched, transform)
        elif tracking is not None:
            self._call = partial(tracking.call, self._call, None if callable(transform) else transform)
        self._watch = StateWatch(transform if spec.notes_memory else None, in_loop=not context.workers)

    def close(self) -> None:
        """End the Go process that decodes and transforms images, and the threads that read ahead."""
        self._read_ahead.close()
        self._runner.close()
        self._keep_files()

    def build(self, step: Step) -> Result | None:
        """Return the batch of a step, or raise a Failure.

        Return None if a bad row must be replaced, and the step doesn't say which rows the sampler allows. The loop then sends it
        again with the rows in Step.allowed.
        """
        began, rows = perf_counter(), list(step.samples)
        self._skipped, self._waited, self._decoded = {}, 0.0, 0.0
        self._drew = self._lost = False
        self._warnings, self._dropped = [], {}
        self._generators.begin_batch()
        self._watch.begin_batch(len(rows))
        self._runner.note_batch(step.epoch, step.number)
        try:
            self._read_ahead.begin_batch(step)
            with self._recorder.batch(len(rows)), stored_times.remembering() if self._holds else nullcontext():
                batch = self._batch(step, rows)
            origins = self._origins(rows)
        except _NeedsAllowed:
            return None
        except Failure:
            raise
        except BaseException as raised:
            error = as_exception(raised)
            # The numbers of a stream's samples would tell the user nothing.
            raise Failure(
                error, f"batch {step.number} of epoch {step.epoch}" if self._has_streams else step.describe()
            ) from None
        finally:
            read_ahead = self._read_ahead.end_batch()
            self._status[CURRENT_ROW] = NO_ROW
            self._stacker.partial_stacks.clear()
            self._decoder.finish()
            report = self._recorder.report(None if self._native is None else self._native.finish())
        self._decoded += report.seconds
        self._generators.look()
        user = perf_counter() - began - self._waited - self._decoded
        replaced = rows if self._skipped or self._lost else None
        warned = bool(self._warnings)
        unseeded, finding = self._generators.unseeded, self._watch.end_batch()
        drops = drops_of(step.samples, step.padded, self._dropped) if self._dropped else None
        return Result(
            batch,
            self._skipped,
            replaced,
            user,
            self._decoded,
            unseeded,
            self._drew,
            warned,
            report,
            finding,
            origins,
            read_ahead,
            drops=drops,
        )

    def _origins(self, rows: list[Index]) -> Origins | None:
        if not self._spec.origins:
            return None
        if self._calls is None or not rows:
            return Origins(None, rows)
        began = perf_counter()
        encoded = self._calls.origins(rows, self._warnings)
        self._waited += perf_counter() - began
        return Origins(encoded)

    def _batch(self, step: Step, rows: list[Index]) -> Collated:
        """Return the batch. The samples must be freed when this call ends, or their deferred images would be computed a second time."""
        with self._holdout:
            samples = self._made_together(step, rows) if self._is_batched else self._samples(step, rows)
        self._status[CURRENT_ROW] = NO_ROW
        if self._dropped:
            rows[:] = self._kept(rows)
            if not rows:  # few collators accept an empty list
                return Batch()
        seeder("collate", self._spec.seed, step.epoch, self._spec.rank)(step.number)
        self._recorder.begin_collating()
        return self._join(samples)

    def _kept(self, rows: list[Index]) -> list[Index]:
        """Return the rows of the step that weren't dropped."""
        return [row for k, row in enumerate(rows) if k not in self._dropped]

    def _drop(self, k: int, row: Index, error: BaseException) -> None:
        """Leave out row k of the step, or raise its Failure if skip_bad doesn't cover the error."""
        failure = self._skipped[int(row)] = self._skippable(row, error)
        self._dropped[k] = f"{type(failure.error).__name__}: {failure.error}"

    def _made_together(self, step: Step, rows: list[Index]) -> list[Sample]:
        """Return the results of a batched transform of write. A call gets 64 rows, and is seeded by the first."""
        seed = seeder("call", self._spec.seed)

        def call(k: int, samples: list[Sample]) -> Sample:
            self._status[CURRENT_ROW] = NO_ROW
            seed(step.positions[k])
            made = self._call(samples)
            self._watch.after_call(len(samples))
            return made

        def skip(k: int, error: BaseException) -> None:
            self._skipped[int(rows[k])] = self._skippable(rows[k], error)

        read = partial(self._samples, step, rows)
        samples = read()
        results: list[Sample] = []
        for first in range(0, len(samples), CALL_ROWS):
            part = range(first, min(first + CALL_ROWS, len(samples)))
            try:
                results += call_together(part, samples, read, call, skip)
            except Failure:
                raise
            except BaseException as error:
                own = step._replace(
                    number=step.number + first // CALL_ROWS, samples=step.samples[part.start : part.stop]
                )
                raise Failure(as_exception(error), own.describe()) from None
        return results

    def _join(self, samples: Sample) -> Collated:
        if self._holds:
            assert self._calls is not None
            encode: Any = self._source.collator
            return encode(samples, partial(self._calls.put, warnings=self._warnings))
        if self._source.collator is not None:
            return self._source.collator(samples)
        if self._native is not None:
            return self._native.join(samples)
        return self._source.join(samples, self._stacker.stack)

    def _samples(self, step: Step, rows: list[Index]) -> Any:
        """Return the transformed samples. A bad row's number in rows is overwritten with that of its replacement."""
        spec, status, stacker = self._spec, self._status, self._stacker
        data, transform = self._source.data, None if self._is_batched else self._source.transform
        key = "sample", spec.seed, step.epoch, spec.rank if spec.own_sampler else "all"
        together: Sequence[Sample] | None
        if self._native is not None:
            together = self._read_natively(self._native, step, rows, torch_seeder(*key))
        elif self._decodes_images():
            together = self._read_with_images(step, rows)
        else:
            together = self._read_together(step, rows) if self._in_batches or data is None or self._holds else None
        if self._in_batches and transform is None:
            return together  # the result of __getitems__ may have a form that only the collator understands
        if (
            self._holds and transform is None and type(together) is list and not self._lost
        ):  # nothing is left to do for a row
            return together
        seed = seeder(*key)
        runs_code = transform is not None or not (data is None or hasattr(data, "_makes_new_rows"))  # of the user's
        samples: list[Sample] = []
        stacks_early = self._source.collator is None and not (self._native and self._native.has_stack())
        if spec.drop_bad:  # the size of the batch isn't known yet
            stacks_early = False
        for k, (row, position) in enumerate(zip(rows, step.positions)):
            if status[MUST_EXIT]:
                raise SystemExit
            is_lost = self._lost and row != step.samples[k]
            if is_lost and spec.drops:  # write stores no row twice
                samples.append(None)
                continue
            if is_lost and spec.drop_bad:
                self._dropped[k] = "The shard that contains this row is missing or corrupt."
            if k in self._dropped:
                continue
            status[CURRENT_ROW] = row_in_status(row)
            if runs_code or not spec.drops:
                seed(position)
            before = get_states() if spec.notes_draws and position == 0 else None
            try:
                sample = data[row] if together is None else self._item_or_error(step, row, together, k)
                if self._native is not None:
                    sample = self._native.transformed(sample, k, partial(self._read_one, step, row))
                elif transform is not None:
                    sample = self._call(sample)
                if spec.drops and runs_code and not self._copies_results:
                    sample = copy_row(sample)
            except BaseException as error:
                if spec.drop_bad:
                    self._drop(k, row, error)
                    continue
                rows[k], sample = self._replace(step, row, error, lambda: seed(position))  # noqa: B023
            if spec.notes_memory and transform is not None:
                self._watch.after_call()
            if before is not None:
                self._drew = before != get_states()
            if k < 2:  # after a whole batch, a generator may be too far on to recognize
                self._generators.look()
            if stacks_early:
                sample = stacker.stack_early(sample, k, len(rows))
                stacks_early = bool(stacker.partial_stacks)
            samples.append(sample)
        return samples

    def _decodes_images(self) -> bool:
        """Report whether this worker's own Go process decodes the images of counted rows. That saves copies of their pixels."""
        return self._source.has_images and not (self._has_streams or self._spec.drops or self._runner.known_obstacle())

    def _read_with_images(self, step: Step, rows: list[Index]) -> Sequence[Sample]:
        payload = self._payload(step, rows, unchecked=True)
        began = perf_counter()
        together = self._decoder.counted_rows(payload)
        self._decoded += perf_counter() - began
        return together

    def _item_or_error(self, step: Step, row: int, together: Sequence[Sample], k: int) -> Sample:
        """Return item k. If its image couldn't be decoded, read the row again from the feed, which raises the usual error."""
        with suppress(NotDecoded):
            return self._item(together, k)
        return self._read_one(step, row)

    def _read_together(self, step: Step, rows: list[Index]) -> Any:
        """Read rows with one call. If __getitems__ fails, find the bad rows one by one."""
        spec = self._spec

        def seed() -> None:
            seeder("read", spec.seed, step.epoch, spec.rank)(step.number)

        seed()
        try:
            return self._read(step, rows)
        except BaseException as together:
            if not self._in_batches or not is_bad_row(together):
                raise
            for k, row in enumerate(rows):
                try:
                    self._read(step, [row])
                except BaseException as error:
                    if spec.drop_bad:
                        self._drop(k, row, error)
                    else:
                        rows[k], _ = self._replace(step, row, error, seed)
            if not self._skipped:
                raise
        seed()
        return self._read_kept(step, rows) if self._dropped else self._read(step, rows)

    def _read_kept(self, step: Step, rows: list[Index]) -> Any:
        """Call __getitems__ without the dropped rows. For a transform, the samples keep their places in the step."""
        kept = self._kept(rows)
        samples = self._read(step, kept) if kept else []
        if self._source.transform is None:
            return samples
        places = (k for k in range(len(rows)) if k not in self._dropped)
        return {k: samples[i] for i, k in enumerate(places)}

    def _read(self, step: Step, rows: list[Index]) -> Any:
        """Return the samples of some rows. The number of a row whose shard is lost is overwritten with that of its replacement."""
        if self._calls is None:
            data = self._source.data
            return data.__getitems__(list(rows)) if self._in_batches else [data[row] for row in rows]
        if self._holds:
            return self._read_held(step, rows)
        payload = self._payload(step, rows)
        return self._decoder.stream_rows(payload) if self._has_streams else decode(payload)

    def _read_held(self, step: Step, rows: list[Index]) -> Sequence[Sample]:
        """Return rows that Go holds for write."""
        assert self._calls is not None
        self._keep_files()
        files = HeldFiles(partial(self._calls.exchange, {"HeldFiles": True}))
        self._files = weakref.ref(files)
        if type(step.samples) is HeldRows:
            return _source_rows(
                self._calls.exchange({"Held": step.samples.number}, self._warnings.append), step.samples.names, files
            )
        return _source_rows(self._payload(step, rows), None, files)

    def _keep_files(self) -> None:
        """Fetch the files of the last held rows, if the program still has one of their images."""
        if self._files is not None and (files := self._files()) is not None:
            files.keep()

    def _read_one(self, step: Step, row: int) -> Sample:
        """Read a row again, with decoded images. A replacement is an error here, since the other columns are already the row's own."""
        read = [row]
        samples = self._read(step, read)
        if read != [row]:
            raise OSError("The shard that contains this row became unavailable while the row was being read.")
        return self._item(samples, 0)

    def _read_natively(
        self, native: NativeColumns, step: Step, rows: list[Index], torch_seed: Callable[[int], int]
    ) -> Sequence[Sample]:
        """Return the rows of files, and let Go transform the images that it can."""
        payload = self._payload(step, rows, native.plan())
        native.start(payload, [torch_seed(position) for position in step.positions[: len(rows)]])
        return decode(payload)

    def _payload(self, step: Step, rows: list[Index], files: Sequence[str] = (), unchecked: bool = False) -> bytearray:
        """Ask the feed for rows. The number of a row whose shard is lost is overwritten with that of its replacement."""
        assert self._calls is not None
        began = perf_counter()
        payload = self._calls.rows(step.epoch, step.number, rows, self._warnings, files, unchecked=unchecked)
        if self._source.skip_bad and (read := samples_in(payload)) != rows:
            allowed = self._allowed_in(step)
            if not all(allows(allowed, row) for row in read):
                payload = self._calls.rows(step.epoch, step.number, rows, self._warnings, files, allowed, unchecked)
            rows[:] = samples_in(payload)
            self._lost = True
        self._waited += perf_counter() - began  # the feed's statistics say what it has waited for
        return payload

    def _item(self, rows: Sequence[Sample], k: int) -> Sample:
        began = perf_counter()
        row = rows[k]
        self._decoded += perf_counter() - began
        return row

    def _replace(self, step: Step, row: Index, error: BaseException, seed: Callable[[], None]) -> tuple[int, Sample]:
        """Return the next good row that may replace a bad one, and its sample, as far as skip_bad allows."""
        first = failure = self._skippable(row, error)
        bad = int(row)
        if self._spec.drops:
            self._skipped[bad] = failure
            return bad, None
        for other in self._replacements(step, bad):
            origin = self._origin(bad)
            if not may_skip(origin or bad, self._skipped, self._source.skip_bad):
                raise Failure(failure.error, (origin or f"row {bad}") + too_many(self._source.skip_bad))
            self._skipped[origin or bad] = failure
            self._status[CURRENT_ROW] = other
            seed()
            try:
                read = [other]
                samples = self._read(step, read)
                if self._source.transform is not None:
                    return read[0], _transformed(self._source.transform, samples[0])
                return read[0], None if self._in_batches else samples[0]
            except BaseException as again:
                bad, failure = other, self._skippable(other, again)
        raise Failure(first.error, f"row {row} (no readable row was found to replace it)")

    def _skippable(self, row: Index, raised: BaseException) -> Failure:
        """Return the Failure of a row, or raise it if skip_bad doesn't cover it."""
        if isinstance(raised, (_NeedsAllowed, Failure)):
            raise raised
        error = as_exception(raised)
        failure = Failure(error, self._origin(row) or f"row {row!r}")
        if not self._source.skip_bad or not isinstance(row, numbers.Integral) or not is_bad_row(error):
            raise failure
        return failure

    def _replacements(self, step: Step, row: int) -> Iterator[int]:
        """Return the rows that may replace a bad one, the best first."""
        if self._calls is None:
            return rows_after(row, self._spec.length, self._allowed_in(step))
        return self._calls.replacements(step.epoch, row, self._allowed_in(step), self._warnings)

    def _allowed_in(self, step: Step) -> bytes:
        """Return the set of rows that the user's sampler allows."""
        if step.allowed is None:
            return ALL
        if step.allowed.rows is not None:
            self._allowed = step.allowed
        if self._allowed is None or self._allowed.key != step.allowed.key:
            raise _NeedsAllowed
        return self._allowed.rows or ALL

    def _origin(self, row: Index) -> str:
        """Name the file and the row of a stream's sample, which has another number in each pass. Return "" for other rows."""
        if self._calls is None or not self._has_streams:
            return ""
        return str(json.loads(self._calls.exchange({"Origin": row}, self._warnings.append)))


def _transformed(
    transform: Transform, row: Sample, drops: bool = False, known: passing.Known = passing.NOTHING
) -> Sample:
    if callable(transform):
        try:
            row = passing.call(transform, row, known)
        except Exception as error:
            advise_column(error, row)
            raise
        if row is None and not drops:
            raise TypeError("The transform returned None. It must return the transformed row.")
        return row
    if not isinstance(row, Mapping):
        raise TypeError(
            f"A dict of per-column transforms requires samples that are dicts, but got {type(row).__name__}. "
            "Pass a single function that transforms the whole sample instead."
        )
    return passing.call_by_column(transform, row, known)


def _copied(function: Transform, rows: list[Sample]) -> Sample:
    return copy_row(function(rows))


def _source_rows(payload: bytearray, names: list[str] | None, files: HeldFiles) -> Sequence[Sample]:
    """Return the rows of a payload that Go holds, as a list if all are good. names is the order of their keys, or None."""
    rows = held(payload, files.image)
    if type(rows) is not list or names is not None:
        return _SourceRows(rows, names)
    return list(map(source_row, rows, range(len(rows))))


class _SourceRows(Sequence[Sample]):
    """Makes each row when it is asked for, so that a bad one raises its error then."""

    def __init__(self, rows: Sequence[dict[str, Sample]], names: list[str] | None) -> None:
        self._rows, self._names = rows, names

    def __len__(self) -> int:
        return len(self._rows)

    def __getitem__(self, index: Any) -> Any:
        row = self._rows[index]
        return source_row(row if self._names is None else {name: row[name] for name in self._names}, index)


def _reads_batches(data: UserDataset) -> bool:
    """Report whether to call a Dataset's __getitems__. For the classes in which it is only a loop, each sample is seeded instead."""
    method = getattr(type(data), "__getitems__", None)
    for module, name in ("torch.utils.data", "Subset"), ("datasets", "Dataset"), ("shardfeed", "Dataset"):
        if method is getattr(getattr(sys.modules.get(module), name, None), "__getitems__", None):
            return False
    return callable(method)
