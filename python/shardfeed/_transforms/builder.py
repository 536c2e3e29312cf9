"""Build one batch for a Loader: read, seed, transform and collate its samples.

A Step lists the row numbers of one batch. The rows come either from the user's Dataset, or from the reader process,
which is the Go process that reads files. The reader process sends all rows of a step in one buffer, the "payload".

Three kinds of number identify a sample. For a step with samples [70, 12] and positions [64, 65], the second sample has
k = 1 (its index in the step), row = 12 (its index in the dataset) and position = 65 (its place in the epoch, which
determines its seed). The methods pass around `rows`, a copy of step.samples in which they record replacements.

A row is "bad" if reading or transforming it raises an error. With skip_bad, a different row replaces it, and with
drop_bad, it is omitted. A row is "lost" if its whole shard is unreadable. The reader process replaces lost rows itself.

A replacement must be a row that the user's sampler could have chosen. Steps omit this set of "allowed" rows until it is
needed. The builder then abandons the batch, and the training process sends the step again with the set.

write() also uses a Loader to run its transform, with two differences. Bad rows become None instead of being replaced.
And the reader process may "hold" the source rows, so that it can copy the unchanged values to the output (copies.py).
"""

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
    length: int  # the number of samples in the dataset
    seed: int
    rank: int
    own_sampler: bool  # whether the user has passed a sampler
    tensors: bool  # whether batches contain torch tensors
    native: Settings  # the settings for running image transforms in Go
    # `drops` means that this Loader runs for write(), and is unrelated to drop_bad. The collator then gets None for
    # each bad row, and for each row that the transform filters out.
    drops: bool = False
    drop_bad: bool = False  # the Loader option that omits bad rows before collating
    notes_draws: bool = False  # whether to check if the first sample uses random numbers (Result.drew)
    notes_memory: bool = False  # whether to check if the transform is stateful (Result.finding)
    origins: bool = False  # whether to set Result.origins
    epoch: int = 0  # the epoch in which the workers start
    init: WorkerInit | None = None  # the worker_init_fn
    reseeding: Reseeding = Reseeding()  # when to reseed the random number generators that worker_init_fn seeds

    def start(self, context: WorkerContext) -> Callable[[Step], Result | None]:
        """Prepare a worker, and return the function that makes its batches."""
        is_for_write = self.drops
        if is_for_write:
            expect_many_rows()  # tunes memory management
        code = code_of(self.source)  # the Dataset, transform and collator
        generators = GeneratorWatch(code, in_loop=False)  # detects unseeded random number generators
        seed = seed_loader_worker(self.seed, self.epoch, self.rank, context.serial)
        to_reseed = self.reseeding.generators_of(self.init, [*code, self.source.dataset])
        prepare_worker(
            context, seed, self.source.dataset, self.init, generators, needs_torch=self.tensors, to_reseed=to_reseed
        )
        builder = BatchBuilder(self, context, generators)
        return builder.build if to_reseed is None else partial(self._build_with_reseeding, builder, to_reseed)

    def _build_with_reseeding(self, builder: BatchBuilder, to_reseed: InitGenerators, step: Step) -> Result | None:
        """Build a batch in a worker whose worker_init_fn has seeded generators that must be reseeded."""
        to_reseed.begin_batch(f"{self.seed} {step.epoch} {self.rank} {step.number}")
        result = builder.build(step)
        if result is None:
            return None
        used_new_seeds = to_reseed.end_batch()
        if used_new_seeds:
            return result._replace(used_new_seeds=True)
        return result


class Result(NamedTuple):
    """A batch, and what happened while it was made."""

    batch: Collated
    skipped: dict[int | str, Failure]  # the bad rows, by number, or in a stream by file and row
    samples: list[Index] | None  # the numbers of the batch's samples, if some were replaced or dropped
    user_seconds: float
    decode_seconds: float
    unseeded: str  # the type of an unseeded random number generator that the user's code has used, or ""
    drew: bool  # whether the epoch's first sample used a global random number generator
    warnings_wait: bool  # whether the reader process has warnings for the training process to fetch
    native: Report  # statistics about the image transforms that ran in Go
    finding: Finding  # whether the transform is stateful
    origins: Origins | None = None
    read_ahead: ReadAheadReport | None = None
    used_new_seeds: bool = False  # whether a generator that was reseeded after a resume has been used
    drops: Drops | None = None  # the rows that drop_bad has omitted, if any


class _AllowedRowsMissing(Exception):
    """A bad row must be replaced, but the step doesn't include the set of rows that the user's sampler allows."""


class BatchBuilder:
    """Builds batches in the current process, which is a worker or the training process."""

    def __init__(self, spec: BatchSpec, context: WorkerContext, generators: GeneratorWatch) -> None:
        self._spec = spec
        self._source = spec.source
        self._generators = generators
        self._reader = context.calls  # the connection to the reader process, or None
        self._stacker = context.stacker  # stacks the samples' arrays in the batch's memory
        self._status = context.status  # an array of integers that is shared with the training process
        self._for_write = spec.drops

        # Reading. write() seeds each row separately, so it never uses __getitems__.
        self._uses_getitems = _reads_batches(self._source.data) and not self._for_write
        self._has_streams = bool(self._source.files and self._source.files.streams())
        self._holdout = Holdout(self._source.data)  # keeps a wrapped Dataset's replacements within the user's split
        self._read_ahead = Scheduler(self._source.data, context, attrgetter("samples"), self._holdout)
        self._allowed: Allowed | None = None  # the most recently received set of rows that the user's sampler allows

        # Decoding and transforming images natively, which means in a Go process that belongs to this builder.
        self._runner = NativeRunner(spec.native, context.memory, context.workers)
        self._recorder = Recorder(self._runner)  # defers the image operations of user code, so that Go can run them
        self._decoder = ImageDecoder(self._runner, stays_lazy=context.workers > 0 and not self._for_write)
        self._native = (
            NativeColumns(self._source, self._runner, context.stacker) if self._source.native_columns else None
        )

        # Calling the user's transform. For write(), tracking finds the values that the transform leaves unchanged.
        transform = self._source.transform
        tracking: Tracking | None = getattr(self._source.collator, "tracking", None) if self._for_write else None
        self._is_batched = isinstance(transform, WriteTransforms) and transform.batched
        self._call = self._wrap_transform(transform, tracking)
        has_row_transform = transform is not None and not self._is_batched
        self._call_clones_rows = tracking is not None and has_row_transform  # tracking.call clones each result
        self._reader_holds_rows = tracking is not None and self._reader is not None
        self._held_files: weakref.ref[HeldFiles] | None = None  # the image files of the most recent held rows
        self._state_watch = StateWatch(transform if spec.notes_memory else None, in_loop=not context.workers)

        self._reset_batch_state()

    def _wrap_transform(self, transform: Transform, tracking: Tracking | None) -> Callable[[Sample], Sample]:
        """Return a function that applies the transform to a row, or to a list of rows if it is batched."""
        # Each wrapper preserves the stored types of unchanged values, such as uint16, in one of two ways.
        # With `tracking`, which only write() has, it marks those values to be copied from the source.
        # Otherwise, passing.py restores their types after the call. `known` lists the types of write()'s source.
        known = getattr(self._source.collator, "_known", passing.NOTHING) if self._for_write else passing.NOTHING
        if self._is_batched:
            if tracking is None:
                return partial(_copied, partial(passing.call_batched, transform, known=known))
            return partial(tracking.call_batched, transform)
        call = partial(_transformed, transform, drops=self._for_write, known=known)
        if tracking is None:  # the usual case: a Loader's per-row transform
            return call
        # This is write()'s per-row transform. A function may change any column (None), and a dict only its own keys.
        transformed_columns = None if callable(transform) else transform
        return partial(tracking.call, call, transformed_columns)

    def _reset_batch_state(self) -> None:
        self._skipped: dict[int | str, Failure] = {}  # see Result.skipped
        self._dropped: dict[int, str] = {}  # the errors of the rows that drop_bad omits, by index in the step
        self._has_lost_rows = False
        self._warnings: list[str] = []
        self._wait_seconds = 0.0  # time spent waiting for the reader process
        self._decode_seconds = 0.0
        self._used_random = False  # see Result.drew

    def close(self) -> None:
        """Stop the Go process that decodes and transforms images, and the read-ahead threads."""
        self._read_ahead.close()
        self._runner.close()
        self._fetch_held_files_in_use()

    def build(self, step: Step) -> Result | None:
        """Return the batch of a step, or raise a Failure.

        Return None if a bad row must be replaced, but the step doesn't say which rows the user's sampler allows.
        The training process then sends the step again, with those rows in Step.allowed.
        """
        began = perf_counter()
        rows = list(step.samples)  # updated in place when rows are replaced or dropped
        self._reset_batch_state()
        self._generators.begin_batch()
        self._state_watch.begin_batch(len(rows))
        self._runner.note_batch(step.epoch, step.number)
        try:
            self._read_ahead.begin_batch(step)
            # For write(), remember the exact stored value of each time that is decoded.
            remember_times = stored_times.remembering() if self._reader_holds_rows else nullcontext()
            with self._recorder.batch(len(rows)), remember_times:
                batch = self._batch(step, rows)
            origins = self._origins(rows)
        except _AllowedRowsMissing:
            return None
        except Failure:
            raise
        except BaseException as raised:
            error = as_exception(raised)
            # A stream's sample numbers would mean nothing to the user.
            where = f"batch {step.number} of epoch {step.epoch}" if self._has_streams else step.describe()
            raise Failure(error, where) from None
        finally:
            read_ahead = self._read_ahead.end_batch()
            self._status[CURRENT_ROW] = NO_ROW
            self._stacker.partial_stacks.clear()
            self._decoder.finish()
            columns_report = None if self._native is None else self._native.finish()
            report = self._recorder.report(columns_report)
        self._decode_seconds += report.seconds
        self._generators.look()  # updates self._generators.unseeded
        user_seconds = perf_counter() - began - self._wait_seconds - self._decode_seconds
        replaced = rows if self._skipped or self._has_lost_rows else None
        warned = bool(self._warnings)
        unseeded = self._generators.unseeded
        finding = self._state_watch.end_batch()
        drops = drops_of(step.samples, step.padded, self._dropped) if self._dropped else None
        return Result(
            batch,
            self._skipped,
            replaced,
            user_seconds,
            self._decode_seconds,
            unseeded,
            self._used_random,
            warned,
            report,
            finding,
            origins,
            read_ahead,
            drops=drops,
        )

    def _origins(self, rows: list[Index]) -> Origins | None:
        """Return where each row came from, if the Loader was asked to track that."""
        if not self._spec.origins:
            return None
        if self._reader is None or not rows:
            return Origins(None, rows)
        began = perf_counter()
        encoded = self._reader.origins(rows, self._warnings)
        self._wait_seconds += perf_counter() - began
        return Origins(encoded)

    def _batch(self, step: Step, rows: list[Index]) -> Collated:
        """Load and collate the samples.

        Nothing may refer to the samples after this returns, or their lazily computed images would be computed again.
        """
        with self._holdout:
            samples = self._transform_batched(step, rows) if self._is_batched else self._samples(step, rows)
        self._status[CURRENT_ROW] = NO_ROW
        if self._dropped:
            rows[:] = self._kept(rows)  # in place, because build() reports these rows
            if not rows:  # few collators accept an empty list
                return Batch()
        seed_collator = seeder("collate", self._spec.seed, step.epoch, self._spec.rank)
        seed_collator(step.number)
        self._recorder.begin_collating()
        return self._collate(samples)

    def _kept(self, rows: list[Index]) -> list[Index]:
        """Return the rows of the step that weren't dropped."""
        return [row for k, row in enumerate(rows) if k not in self._dropped]

    def _drop(self, k: int, row: Index, error: BaseException) -> None:
        """Leave out row k of the step, or raise its Failure if skip_bad doesn't cover the error."""
        failure = self._failure_or_raise(row, error)
        self._skipped[int(row)] = failure
        self._dropped[k] = f"{type(failure.error).__name__}: {failure.error}"

    def _transform_batched(self, step: Step, rows: list[Index]) -> list[Sample]:
        """Run write()'s batched transform on groups of CALL_ROWS rows. Each call is seeded by its first row."""
        seed = seeder("call", self._spec.seed)

        def call(k: int, samples: list[Sample]) -> Sample:
            self._status[CURRENT_ROW] = NO_ROW
            seed(step.positions[k])
            made = self._call(samples)
            self._state_watch.after_call(len(samples))
            return made

        def skip(k: int, error: BaseException) -> None:
            self._skipped[int(rows[k])] = self._failure_or_raise(rows[k], error)

        read = partial(self._samples, step, rows)
        samples = read()
        results: list[Sample] = []
        for first in range(0, len(samples), CALL_ROWS):
            part = range(first, min(first + CALL_ROWS, len(samples)))
            try:
                # If the call fails, this rereads the rows, retries them one by one, and passes the bad ones to skip.
                results += call_together(part, samples, read, call, skip)
            except Failure:
                raise
            except BaseException as error:
                # In the error, describe the failed group as a batch of its own. Groups count up from step.number.
                failed_part = step._replace(
                    number=step.number + first // CALL_ROWS, samples=step.samples[part.start : part.stop]
                )
                raise Failure(as_exception(error), failed_part.describe()) from None
        return results

    def _collate(self, samples: Sample) -> Collated:
        """Combine the samples into a batch, with the collator if there is one."""
        if self._reader_holds_rows:  # write()'s collator encodes the samples, and sends them to the reader process
            assert self._reader is not None
            encode: Any = self._source.collator
            return encode(samples, partial(self._reader.put, warnings=self._warnings))
        if self._source.collator is not None:
            return self._source.collator(samples)
        if self._native is not None:
            return self._native.join(samples)
        return self._source.join(samples, self._stacker.stack)

    def _samples(self, step: Step, rows: list[Index]) -> Any:
        """Read and transform the samples. In rows, each bad row's number is overwritten with its replacement's."""
        spec = self._spec
        transform = None if self._is_batched else self._source.transform
        # Without a custom sampler, positions are global, so a sample's seed need not depend on the rank.
        rank_key = spec.rank if spec.own_sampler else "all"
        seed_key = "sample", spec.seed, step.epoch, rank_key
        preloaded = self._preload(step, rows, seed_key)  # may replace rows, and set _has_lost_rows or add to _dropped
        if transform is None:
            if self._uses_getitems:
                return preloaded  # the result of __getitems__ may have a form that only the collator understands
            # Without a transform, held rows need _load_each only to handle bad and lost rows. They arrive as a plain
            # list only if none is bad.
            are_all_good = type(preloaded) is list and not self._has_lost_rows
            if self._reader_holds_rows and are_all_good:
                return preloaded
        return self._load_each(step, rows, preloaded, transform, seeder(*seed_key))

    def _preload(self, step: Step, rows: list[Index], seed_key: tuple[object, ...]) -> Any:
        """Read all rows of a step at once. Return None if they must be read one by one with __getitem__."""
        if self._native is not None:
            return self._read_natively(self._native, step, rows, torch_seeder(*seed_key))
        if self._decodes_images():
            return self._read_with_images(step, rows)
        is_from_reader_process = self._source.data is None or self._reader_holds_rows
        if self._uses_getitems or is_from_reader_process:
            return self._read_all(step, rows)
        return None

    def _can_stack_early(self) -> bool:
        """Report whether each sample's large arrays can be moved into the batch as soon as the sample is ready."""
        if self._source.collator is not None:
            return False
        if self._spec.drop_bad:  # the size of the batch isn't known in advance
            return False
        return self._native is None or not self._native.has_stack()

    def _load_each(
        self,
        step: Step,
        rows: list[Index],
        preloaded: Sequence[Sample] | None,
        transform: Transform,
        seed: Callable[[int], None],
    ) -> list[Sample]:
        """Seed, read and transform the samples one by one, and handle bad rows."""
        spec, status, stacker = self._spec, self._status, self._stacker
        data = self._source.data
        runs_user_code = transform is not None or _is_custom_dataset(data)
        needs_seed = runs_user_code or not self._for_write
        # User code may reuse one dict or array for every row, so write() needs a copy of each result.
        needs_copy = self._for_write and runs_user_code and not self._call_clones_rows
        stacks_early = self._can_stack_early()
        samples: list[Sample] = []
        for k, (row, position) in enumerate(zip(rows, step.positions)):
            if status[MUST_EXIT]:
                raise SystemExit
            # If the row was lost, `rows` already has the number of its replacement.
            is_lost = self._has_lost_rows and row != step.samples[k]
            if is_lost and self._for_write:  # writing the replacement would duplicate a row
                samples.append(None)
                continue
            if is_lost and spec.drop_bad:
                self._dropped[k] = "The shard that contains this row is missing or corrupt."
            if k in self._dropped:
                continue

            status[CURRENT_ROW] = row_in_status(row)
            if needs_seed:
                seed(position)
            random_states = get_states() if spec.notes_draws and position == 0 else None
            try:
                sample = data[row] if preloaded is None else self._item_or_error(step, row, preloaded, k)
                if self._native is not None:
                    sample = self._native.transformed(sample, k, partial(self._read_one, step, row))
                elif transform is not None:
                    sample = self._call(sample)
                if needs_copy:
                    sample = copy_row(sample)
            except BaseException as error:
                if spec.drop_bad:
                    self._drop(k, row, error)
                    continue
                rows[k], sample = self._replace(step, row, error, lambda: seed(position))  # noqa: B023

            # Check for user code that isn't reproducible.
            if spec.notes_memory and transform is not None:
                self._state_watch.after_call()
            if random_states is not None:
                self._used_random = random_states != get_states()
            # Check after the first two samples. By the end of the batch, a random number generator may have
            # advanced too far to be recognized.
            if k < 2:
                self._generators.look()

            if stacks_early:
                sample = stacker.stack_early(sample, k, len(rows))
                stacks_early = bool(stacker.partial_stacks)  # stop if the first sample had no large array
            samples.append(sample)
        return samples

    def _decodes_images(self) -> bool:
        """Report whether to decode images in this builder's own Go process, which avoids copying their pixels."""
        if self._has_streams or self._for_write:
            return False
        return self._source.has_images and not self._runner.known_obstacle()

    def _read_with_images(self, step: Step, rows: list[Index]) -> Sequence[Sample]:
        """Fetch rows with their images still encoded, and decode those in this builder's own Go process."""
        payload = self._payload(step, rows, unchecked=True)
        began = perf_counter()
        preloaded = self._decoder.counted_rows(payload)  # decodes all images now, and returns the rows
        self._decode_seconds += perf_counter() - began
        return preloaded

    def _item_or_error(self, step: Step, row: int, preloaded: Sequence[Sample], k: int) -> Sample:
        """Return preloaded row k. If its image couldn't be decoded, read the row again to get the usual error."""
        with suppress(NotDecoded):
            return self._timed_item(preloaded, k)
        return self._read_one(step, row)

    def _read_all(self, step: Step, rows: list[Index]) -> Any:
        """Read rows with one call. If __getitems__ fails, find the bad rows one by one."""
        spec = self._spec

        def seed() -> None:
            seeder("read", spec.seed, step.epoch, spec.rank)(step.number)

        seed()
        try:
            return self._read(step, rows)
        except BaseException as batch_error:
            if not self._uses_getitems or not is_bad_row(batch_error):
                raise
            for k, row in enumerate(rows):
                try:
                    self._read(step, [row])
                except BaseException as error:
                    if spec.drop_bad:
                        self._drop(k, row, error)
                    else:
                        rows[k], _ = self._replace(step, row, error, seed)
            if not self._skipped:  # no single row is to blame
                raise
        # The bad rows have now been replaced or dropped, so read the batch again with the same seed.
        seed()
        return self._read_kept(step, rows) if self._dropped else self._read(step, rows)

    def _read_kept(self, step: Step, rows: list[Index]) -> Any:
        """Call __getitems__ without the dropped rows. If there is a transform, key the samples by index in the step."""
        kept = self._kept(rows)
        samples = self._read(step, kept) if kept else []
        if self._source.transform is None:
            return samples
        kept_indices = (k for k in range(len(rows)) if k not in self._dropped)
        return {k: samples[i] for i, k in enumerate(kept_indices)}

    def _read(self, step: Step, rows: list[Index]) -> Any:
        """Return untransformed samples. In rows, each lost row's number is overwritten with its replacement's."""
        if self._reader is None:
            data = self._source.data
            return data.__getitems__(list(rows)) if self._uses_getitems else [data[row] for row in rows]
        if self._reader_holds_rows:
            return self._read_held(step, rows)
        payload = self._payload(step, rows)
        return self._decoder.stream_rows(payload) if self._has_streams else decode(payload)

    def _read_held(self, step: Step, rows: list[Index]) -> Sequence[Sample]:
        """Return the rows that the reader process holds for write()."""
        assert self._reader is not None
        self._fetch_held_files_in_use()  # the next request makes the reader process discard them
        files = HeldFiles(partial(self._reader.exchange, {"HeldFiles": True}))
        self._held_files = weakref.ref(files)
        if type(step.samples) is HeldRows:  # the reader process already holds these rows, under a number
            payload = self._reader.exchange({"Held": step.samples.number}, self._warnings.append)
            return _source_rows(payload, step.samples.names, files)
        return _source_rows(self._payload(step, rows), names=None, files=files)

    def _fetch_held_files_in_use(self) -> None:
        """Fetch the previous held rows' image files before they are discarded, if any of the images is still in use."""
        if self._held_files is not None and (files := self._held_files()) is not None:
            files.keep()

    def _read_one(self, step: Step, row: int) -> Sample:
        """Read one row again, with decoded images. It can't be replaced, since its other columns are already in use."""
        rows_read = [row]
        samples = self._read(step, rows_read)
        if rows_read != [row]:
            raise OSError("The shard that contains this row became unavailable while the row was being read.")
        return self._timed_item(samples, 0)

    def _read_natively(
        self, native: NativeColumns, step: Step, rows: list[Index], torch_seed: Callable[[int], int]
    ) -> Sequence[Sample]:
        """Read rows from the reader process, and start the native transforms of their images."""
        payload = self._payload(step, rows, native.plan())
        native.start(payload, [torch_seed(position) for position in step.positions[: len(rows)]])
        return decode(payload)

    def _payload(self, step: Step, rows: list[Index], files: Sequence[str] = (), unchecked: bool = False) -> bytearray:
        """Request rows from the reader process. In rows, each lost row's number is overwritten with its replacement's.

        The reader process normally decodes the images. files names the columns whose images may stay encoded, for
        native transforms. unchecked allows JPEG files that are neither decoded nor validated, for the ImageDecoder.
        """
        assert self._reader is not None
        began = perf_counter()
        payload = self._reader.rows(step.epoch, step.number, rows, self._warnings, files, unchecked=unchecked)
        # With skip_bad, the row numbers in the payload may differ from those requested.
        if self._source.skip_bad and (rows_read := samples_in(payload)) != rows:
            # Lost rows were replaced. If the user's sampler excludes a replacement, ask again with the allowed set.
            allowed = self._allowed_in(step)
            if not all(allows(allowed, row) for row in rows_read):
                payload = self._reader.rows(step.epoch, step.number, rows, self._warnings, files, allowed, unchecked)
            rows[:] = samples_in(payload)
            self._has_lost_rows = True
        self._wait_seconds += perf_counter() - began
        return payload

    def _timed_item(self, rows: Sequence[Sample], k: int) -> Sample:
        """Return rows[k], and measure the time, because a payload's rows are decoded on access."""
        began = perf_counter()
        row = rows[k]
        self._decode_seconds += perf_counter() - began
        return row

    def _replace(self, step: Step, row: Index, error: BaseException, seed: Callable[[], None]) -> tuple[int, Sample]:
        """Find a good row to replace a bad one, and return its number and sample. Raise if skip_bad is exceeded."""
        original_failure = self._failure_or_raise(row, error)
        # These two describe the most recent bad row, since a candidate may turn out to be bad as well.
        failure = original_failure
        bad_row = int(row)
        if self._for_write:
            self._skipped[bad_row] = failure
            return bad_row, None
        for candidate in self._replacements(step, bad_row):
            stream_origin = self._stream_origin(bad_row)
            skipped_key = stream_origin or bad_row
            if not may_skip(skipped_key, self._skipped, self._source.skip_bad):
                raise Failure(failure.error, (stream_origin or f"row {bad_row}") + too_many(self._source.skip_bad))
            self._skipped[skipped_key] = failure
            self._status[CURRENT_ROW] = candidate
            seed()
            try:
                rows_read = [candidate]  # _read overwrites this number if the candidate is lost
                samples = self._read(step, rows_read)
                if self._source.transform is not None:
                    sample = _transformed(self._source.transform, samples[0])
                elif self._uses_getitems:
                    sample = None  # the caller reads the whole batch again
                else:
                    sample = samples[0]
                return rows_read[0], sample
            except BaseException as candidate_error:
                bad_row, failure = candidate, self._failure_or_raise(candidate, candidate_error)
        raise Failure(original_failure.error, f"row {row} (no readable row was found to replace it)")

    def _failure_or_raise(self, row: Index, raised: BaseException) -> Failure:
        """Return the Failure of a row, or raise it if skip_bad doesn't cover it."""
        if isinstance(raised, (_AllowedRowsMissing, Failure)):
            raise raised
        error = as_exception(raised)
        failure = Failure(error, self._stream_origin(row) or f"row {row!r}")
        if not self._source.skip_bad or not isinstance(row, numbers.Integral) or not is_bad_row(error):
            raise failure
        return failure

    def _replacements(self, step: Step, row: int) -> Iterator[int]:
        """Return the rows that may replace a bad one, the best first."""
        if self._reader is None:
            return rows_after(row, self._spec.length, self._allowed_in(step))
        return self._reader.replacements(step.epoch, row, self._allowed_in(step), self._warnings)

    def _allowed_in(self, step: Step) -> bytes:
        """Return the set of rows that the user's sampler allows."""
        if step.allowed is None:
            return ALL
        # A step always has the key that identifies the set, but includes the rows only on request. Cache them.
        if step.allowed.rows is not None:
            self._allowed = step.allowed
        if self._allowed is None or self._allowed.key != step.allowed.key:
            raise _AllowedRowsMissing
        return self._allowed.rows or ALL

    def _stream_origin(self, row: Index) -> str:
        """Describe a stream sample by file and row, because its number changes in each pass. Otherwise return ""."""
        if self._reader is None or not self._has_streams:
            return ""
        return str(json.loads(self._reader.exchange({"Origin": row}, self._warnings.append)))


def _transformed(
    transform: Transform, row: Sample, drops: bool = False, known: passing.Known = passing.NOTHING
) -> Sample:
    """Apply a function or a dict of per-column functions to a row. With drops, the function may return None."""
    if callable(transform):
        try:
            row = passing.call(transform, row, known)
        except Exception as error:
            advise_column(error, row)  # adds a hint if the transform expected an image instead of a row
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
    """Decode a payload of held rows. names, if given, lists the order in which to put each row's keys.

    The result is a list if no row is bad or has to be reordered. Otherwise, it builds each row on access.
    """
    rows = held(payload, files.image)
    if type(rows) is not list or names is not None:
        return _SourceRows(rows, names)
    return list(map(source_row, rows, range(len(rows))))


class _SourceRows(Sequence[Sample]):
    """Decodes each row on access, so that a bad row raises its error at that point."""

    def __init__(self, rows: Sequence[dict[str, Sample]], names: list[str] | None) -> None:
        self._rows, self._names = rows, names

    def __len__(self) -> int:
        return len(self._rows)

    def __getitem__(self, index: Any) -> Any:
        row = self._rows[index]
        return source_row(row if self._names is None else {name: row[name] for name in self._names}, index)


def _is_custom_dataset(data: UserDataset) -> bool:
    """Report whether the user wrote the Dataset. The internal datasets of write() set _makes_new_rows."""
    return data is not None and not hasattr(data, "_makes_new_rows")


def _reads_batches(data: UserDataset) -> bool:
    """Report whether to use a Dataset's __getitems__.

    In a few known classes, that method is just a loop. We bypass it there, so that each sample gets its own seed.
    """
    method = getattr(type(data), "__getitems__", None)
    for module, name in ("torch.utils.data", "Subset"), ("datasets", "Dataset"), ("shardfeed", "Dataset"):
        known_class = getattr(sys.modules.get(module), name, None)  # None if its module has not been imported
        if method is getattr(known_class, "__getitems__", None):
            return False
    return callable(method)
