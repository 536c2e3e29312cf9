"""Build one batch for a Loader: read, seed, transform and collate its samples.

A Step lists the row numbers of one batch. Three kinds of number identify a sample. For a step with samples [70, 12] and
positions [64, 65], the second sample has:

    k = 1           its index in the step
    row = 12        its index in the dataset
    position = 65   its place in the epoch, which determines its seed

A row is "bad" if reading or transforming it raises an error (bad_rows.py), and "lost" if its whole shard is unreadable
(row_reader.py). With skip_bad, another row replaces it. The methods therefore pass around `rows`, a copy of
step.samples, in which the number of a replaced row is overwritten.

shardfeed.write also uses a Loader to run its transform. There, a bad or lost row becomes None instead. Also, the reader
process (the Go process that reads files) may "hold" the rows that it has sent, so that it can copy their unchanged
values straight to the output.

The samples are read in one of two ways. Usually they are "preloaded" with one call, either to the reader process or to
the Dataset's __getitems__. A Dataset without that method is instead read row by row, just before each transform call.
"""

from collections.abc import Callable, Sequence
from contextlib import nullcontext
from functools import partial
from operator import attrgetter
from time import perf_counter
from typing import TYPE_CHECKING, Any, NamedTuple

from ..._base.hints import Collated, Index, Sample, Transform, UserDataset
from ..._batches.batch import Batch
from ..._batches.dropped import Drops, summarize_drops
from ..._batches.origins import Origins
from ..._batches.step import Step
from ..._data.blame import as_exception, is_bad_row
from ..._data.holdout import Holdout
from ..._deferred import Recorder
from ..._feed import stored_times
from ..._imaging.report import Report
from ..._imaging.runner import NativeRunner
from ..._random.seeds import seeder, torch_seeder
from ..._random.states import get_states
from ..._workers.inspection.generators import GeneratorWatch
from ..._workers.outputs.copying import copy_row
from ..._workers.outputs.errors import Failure
from ..._workers.outputs.results import CALL_ROWS, WriteTransforms, call_with_row_retry
from ..._workers.read_ahead.report import ReadAheadReport
from ..._workers.read_ahead.scheduler import Scheduler
from ..._workers.tasks.context import CURRENT_OFFSET, CURRENT_ROW, MUST_EXIT, WorkerContext, clear_row, encode_row
from ..._workers.tasks.row_names import describe_task
from ..state_checks.stateful import Finding, StateDetector
from ..values.copies import CopyTracker
from ..values.image_decoder import ImageDecoder
from . import calling
from .bad_rows import BadRows
from .native_columns import NativeColumns
from .row_reader import AllowedRowsMissing, RowReader

if TYPE_CHECKING:
    from .batch_spec import BatchSpec


class Result(NamedTuple):
    """A finished batch, with the errors, timings and diagnostics that were collected while building it."""

    batch: Collated
    skipped: dict[int | str, Failure]  # the bad rows, by number, or in a stream by file and row
    samples: list[Index] | None  # the numbers of the batch's samples, if some were replaced or dropped
    user_seconds: float
    decode_seconds: float
    unseeded: str  # the type of an unseeded random number generator that the user's code has used, or ""
    used_random: bool  # whether the epoch's first sample used a global random number generator
    has_pending_warnings: bool  # whether the reader process has warnings for the training process to fetch
    native: Report  # statistics about the image transforms that ran in Go
    finding: Finding  # whether the transform is stateful
    origins: Origins | None = None
    read_ahead: ReadAheadReport | None = None
    used_new_seeds: bool = False  # whether a generator that was reseeded after a resume has been used
    drops: Drops | None = None  # the rows that drop_bad has omitted, if any
    long_run_warning: str = ""  # set if one row replaces many consecutive bad rows


class BatchBuilder:
    """Builds batches in the current process, which is a worker or the training process."""

    def __init__(self, spec: BatchSpec, context: WorkerContext, generators: GeneratorWatch) -> None:
        self._spec = spec
        self._source = source = spec.source
        self._stacker = context.stacker  # stacks the samples' arrays in the batch's memory
        self._status = context.status  # an array of integers that is shared with the training process
        self._holdout = Holdout(source.data)  # keeps a wrapped Dataset's replacements within the user's split
        self._read_ahead = Scheduler(source.data, context, attrgetter("samples"), self._holdout)

        # Decoding and transforming images natively, which means in a Go process that belongs to this builder.
        self._runner = NativeRunner(spec.native, context.memory, context.workers)
        self._recorder = Recorder(self._runner)  # defers the image operations of user code, so that Go can run them
        # A worker just pickles its images, so they can stay lazy: Pillow gets their pixels only on first use.
        self._decoder = ImageDecoder(self._runner, keep_lazy=context.workers > 0 and not spec.for_write)
        self._native = NativeColumns(source, self._runner, context.stacker) if source.native_columns else None

        # Calling the transform. For write(), tracking finds the values that the transform leaves unchanged.
        transform = source.transform
        tracking: CopyTracker | None = getattr(source.collator, "tracking", None) if spec.for_write else None
        self._is_batched = isinstance(transform, WriteTransforms) and transform.batched
        if tracking is not None:
            self._call = calling.wrap_write_transform(transform, self._is_batched, tracking)
        else:
            self._call = partial(calling.transform_row, transform)
        has_row_transform = transform is not None and not self._is_batched
        self._call_clones_rows = tracking is not None and has_row_transform  # tracking.call clones each result

        self._reader = RowReader(spec, context.calls, self._decoder, can_hold_rows=tracking is not None)
        self._bad_rows = BadRows(spec, self._reader, context.status)

        # Checking that the user's code is reproducible.
        self._generators = generators
        self._state_watch = StateDetector(transform if spec.checks_state else None, in_main_process=not context.workers)
        self._used_random = False  # see Result.used_random

    def close(self) -> None:
        """Stop the Go process that decodes and transforms images, and the read-ahead threads."""
        self._read_ahead.close()
        self._runner.close()
        self._reader.close()

    def build(self, step: Step) -> Result | None:
        """Read, transform and collate the rows listed in `step`. Errors are raised as a Failure.

        Return None if a bad row needs a replacement, but this worker doesn't know which rows the user's sampler may
        yield. The training process then resends `step` with that set in Step.allowed.
        """
        began = perf_counter()
        reader, bad_rows = self._reader, self._bad_rows
        rows = list(step.samples)
        self._used_random = False
        reader.begin_batch()
        bad_rows.begin_batch()
        self._generators.begin_batch()
        self._state_watch.begin_batch(len(rows))
        self._runner.note_batch(step.epoch, step.number)
        try:
            self._read_ahead.begin_batch(step)
            # For write(), remember the exact stored value of each time that is decoded.
            remember_times = stored_times.track_units() if reader.holds_rows else nullcontext()
            with self._recorder.batch(len(rows)), remember_times:
                batch = self._load_and_collate(step, rows)
            origins = reader.origins(rows) if self._spec.origins else None
        except AllowedRowsMissing:
            return None
        except Failure:
            raise
        except BaseException as raised:
            error = as_exception(raised)
            if reader.has_streams:  # a stream's sample numbers would mean nothing to the user
                raise Failure(error, f"batch {step.number} of epoch {step.epoch}") from None
            raise Failure(error, describe_task(step, self._source.data)) from None
        finally:
            read_ahead_report, native_report = self._end_batch()

        self._generators.check_usage()  # updates self._generators.unseeded
        decode_seconds = reader.decode_seconds + native_report.seconds
        return Result(
            batch=batch,
            skipped=bad_rows.skipped,
            long_run_warning=bad_rows.long_run_warning,
            samples=rows if bad_rows.skipped or reader.has_lost_rows else None,
            user_seconds=perf_counter() - began - reader.wait_seconds - decode_seconds,
            decode_seconds=decode_seconds,
            unseeded=self._generators.unseeded,
            used_random=self._used_random,
            has_pending_warnings=bool(reader.warnings),
            native=native_report,
            finding=self._state_watch.end_batch(),
            origins=origins,
            read_ahead=read_ahead_report,
            drops=summarize_drops(step.samples, step.padded, bad_rows.dropped) if bad_rows.dropped else None,
        )

    def _end_batch(self) -> tuple[ReadAheadReport | None, Report]:
        """Release the current batch's resources, and return its read-ahead and image transform statistics."""
        read_ahead_report = self._read_ahead.end_batch()
        clear_row(self._status)
        self._stacker.partial_stacks.clear()
        self._decoder.finish()
        columns_report = None if self._native is None else self._native.finish()
        return read_ahead_report, self._recorder.report(columns_report)

    def _load_and_collate(self, step: Step, rows: list[Index]) -> Collated:
        """Load the samples at the dataset indices `rows`, and collate them into a batch.

        No reference to the samples may outlive this call, or their lazily evaluated images would be computed twice.
        """
        with self._holdout:
            samples = self._transform_batched(step, rows) if self._is_batched else self._load_samples(step, rows)
        clear_row(self._status)
        if self._bad_rows.dropped:
            rows[:] = self._bad_rows.exclude_dropped(rows)  # in place, because build() reports these rows
            if not rows:  # few collators accept an empty list
                return Batch()
        seed_collator = seeder("collate", self._spec.seed, step.epoch, self._spec.rank)
        seed_collator(step.number)
        self._recorder.begin_collating()
        return self._collate(samples)

    def _collate(self, samples: Sample) -> Collated:
        """Combine the samples into a batch, with the collator if there is one."""
        if self._reader.holds_rows:  # write()'s collator sends the encoded samples to the reader process
            assert self._reader.process is not None
            encode: Any = self._source.collator
            return encode(samples, partial(self._reader.process.put, warnings=self._reader.warnings))
        if self._source.collator is not None:
            return self._source.collator(samples)
        if self._native is not None:
            return self._native.collate(samples)
        return self._source.join(samples, self._stacker.stack)

    def _load_samples(self, step: Step, rows: list[Index]) -> Any:
        """Read the samples at the dataset indices `rows`, and apply the per-sample transform, if there is one."""
        spec = self._spec
        transform = None if self._is_batched else self._source.transform
        # Without a custom sampler, positions are global, so a sample's seed need not depend on the rank.
        rank_key = spec.rank if spec.own_sampler else "all"
        seed_key = "sample", spec.seed, step.epoch, rank_key
        preloaded = self._preload(step, rows, seed_key)
        if transform is None and self._can_collate_directly(preloaded):
            return preloaded
        return self._load_each(step, rows, preloaded, transform, seeder(*seed_key))

    def _can_collate_directly(self, preloaded: object) -> bool:
        """Report whether the `preloaded` samples can be collated without per-row processing. Assumes no transform."""
        if self._reader.uses_getitems:  # its result may have a form that only the collator understands
            return True
        if not self._reader.holds_rows:
            return False
        # Held rows can skip the loop if none is bad or lost.
        has_no_bad_rows = type(preloaded) is list  # with bad rows, the reader returns a different type
        return has_no_bad_rows and not self._reader.has_lost_rows

    def _preload(self, step: Step, rows: list[Index], seed_key: tuple[object, ...]) -> Any:
        """Read all `rows` in one call, or return None if they must be read individually with __getitem__.

        The seeds for any image transforms that run in Go are derived from `seed_key`.
        """
        if self._native is not None:
            return self._reader.read_and_start_transforms(self._native, step, rows, torch_seeder(*seed_key))
        if self._should_decode_images():
            return self._reader.read_and_decode_images(step, rows)
        has_dataset = self._source.data is not None
        is_from_reader_process = not has_dataset or self._reader.holds_rows
        if self._reader.uses_getitems or is_from_reader_process:
            return self._read_all(step, rows)
        return None

    def _should_decode_images(self) -> bool:
        """Report whether to decode images in this worker's Go subprocess rather than in the shared reader process.

        Doing so avoids copying the pixels.
        """
        if self._reader.has_streams or self._spec.for_write:
            return False
        return self._source.has_images and not self._runner.known_obstacle()

    def _read_all(self, step: Step, rows: list[Index]) -> Any:
        """Read `rows` in one call. If the Dataset's __getitems__ fails, replace or drop the failing rows and retry."""
        spec = self._spec

        def seed() -> None:
            seeder("read", spec.seed, step.epoch, spec.rank)(step.number)

        seed()
        try:
            return self._reader.read(step, rows)
        except BaseException as batch_error:
            if not self._reader.uses_getitems or not is_bad_row(batch_error):
                raise
            self._remove_bad_rows(step, rows, seed)
            bad_rows_found = self._bad_rows.skipped  # has both the replaced and the dropped rows
            if not bad_rows_found:  # no single row is to blame
                raise
        # The first call failed, and its bad rows are now replaced or dropped. Try again.
        seed()
        if self._bad_rows.dropped:
            return self._read_remaining_rows(step, rows)
        return self._reader.read(step, rows)

    def _remove_bad_rows(self, step: Step, rows: list[Index], reseed: Callable[[], None]) -> None:
        """Read each of `rows` individually to find those that fail, and replace them in place or mark them as dropped.

        `reseed` is called before loading each replacement.
        """
        for k, row in enumerate(rows):
            try:
                with self._read_ahead.without_threads(row):
                    self._reader.read(step, [row])
            except BaseException as error:
                if self._spec.drop_bad:
                    self._bad_rows.drop(k, row, error)
                else:
                    rows[k], _ = self._bad_rows.replace(step, row, error, reseed)

    def _read_remaining_rows(self, step: Step, rows: list[Index]) -> Any:
        """Call the Dataset's __getitems__ on `rows`, excluding those that failed earlier and were dropped.

        If there is a transform, return a dict keyed by each sample's original index in the batch. For example, if the
        second of three rows was dropped, the result is {0: first, 2: third}.
        """
        kept = self._bad_rows.exclude_dropped(rows)
        samples = self._reader.read(step, kept) if kept else []
        if self._source.transform is None:
            return samples
        kept_indices = (k for k in range(len(rows)) if k not in self._bad_rows.dropped)
        return {k: samples[i] for i, k in enumerate(kept_indices)}

    def _load_one(
        self, step: Step, k: int, row: Index, preloaded: Sequence[Sample] | None, transform: Transform
    ) -> Sample:
        """Return the transformed sample for dataset index `row`, which is at index `k` in the batch.

        The input is preloaded[k], or is read from the Dataset if `preloaded` is None.
        """
        sample = self._source.data[row] if preloaded is None else self._reader.get_preloaded(step, row, preloaded, k)
        if self._native is not None:
            return self._native.transform_row(sample, k, partial(self._reader.reread, step, row))
        return sample if transform is None else self._call(sample)

    def _load_each(
        self,
        step: Step,
        rows: list[Index],
        preloaded: Sequence[Sample] | None,
        transform: Transform,
        seed_sample: Callable[[int], None],
    ) -> list[Sample]:
        """Load and transform `rows` one at a time, replacing or dropping those that fail, and return the samples.

        Inputs come from `preloaded`, or from the Dataset if that is None. `seed_sample` seeds the random number
        generators, given a sample's position in the epoch.
        """
        spec, status, stacker, reader = self._spec, self._status, self._stacker, self._reader
        bad_rows = self._bad_rows
        data = self._source.data
        runs_user_code = transform is not None or _is_custom_dataset(data)
        needs_seed = runs_user_code or not spec.for_write  # only a write() without user code can skip seeding
        # User code may reuse one dict or array for every row, so write() needs a copy of each result.
        needs_copy = spec.for_write and runs_user_code and not self._call_clones_rows
        stacks_early = self._can_stack_early()
        samples: list[Sample] = []
        for k, (row, position) in enumerate(zip(rows, step.positions)):
            if status[MUST_EXIT]:
                raise SystemExit
            replaces_lost_row = reader.has_lost_rows and row != step.samples[k]  # preloading has updated `rows`
            if replaces_lost_row:  # load it like any other row, unless replacements are unwanted
                if spec.for_write:  # writing the replacement would duplicate a row
                    samples.append(None)
                    continue
                if spec.drop_bad:
                    bad_rows.dropped[k] = "The shard that contains this row is missing or corrupt."
                    continue
            if k in bad_rows.dropped:  # __getitems__ failed on this row during preloading
                continue

            # Seed, read and transform the sample.
            status[CURRENT_ROW] = encode_row(row)
            status[CURRENT_OFFSET] = k
            if needs_seed:
                seed_sample(position)
            # For Result.used_random, compare the global generators before and after the epoch's first sample.
            states_before = get_states() if spec.checks_random_use and position == 0 else None
            try:
                try:
                    sample = self._load_one(step, k, row, preloaded, transform)
                except Exception as error:
                    may_be_caused_by_threads = preloaded is None and self._read_ahead.was_prefetched(row)
                    if not may_be_caused_by_threads or not is_bad_row(error):
                        raise
                    with self._read_ahead.retry_without_threads(error):
                        seed_sample(position)
                        sample = self._load_one(step, k, row, preloaded, transform)
                if needs_copy:
                    sample = copy_row(sample)
            except BaseException as error:
                if spec.drop_bad:
                    bad_rows.drop(k, row, error)
                    continue
                rows[k], sample = bad_rows.replace(step, row, error, partial(seed_sample, position))

            # Check for user code that isn't reproducible.
            if spec.checks_state and transform is not None:
                self._state_watch.after_call()
            if states_before is not None:
                self._used_random = states_before != get_states()
            # Look for unseeded random number generators after the first two samples. By the end of the batch, such a
            # generator may have advanced too far to be recognized.
            if k < 2:
                self._generators.check_usage()

            if stacks_early:  # move the sample's large arrays into the batch now
                sample = stacker.stack_early(sample, k, len(rows))
                stacks_early = bool(stacker.partial_stacks)  # stop if the first sample had no large array
            samples.append(sample)
        return samples

    def _can_stack_early(self) -> bool:
        """Report whether each sample's large arrays can be moved into the batch as soon as the sample is ready."""
        if self._source.collator is not None:
            return False
        if self._spec.drop_bad:  # the size of the batch isn't known in advance
            return False
        return self._native is None or not self._native.has_stacked_column()

    def _transform_batched(self, step: Step, rows: list[Index]) -> list[Sample]:
        """Read `rows`, apply write()'s batched transform in chunks of CALL_ROWS rows, and return the output rows.

        The random seed for each chunk is derived from the position of its first row.
        """
        seed = seeder("call", self._spec.seed)

        def call(k: int, samples: list[Sample]) -> Sample:
            clear_row(self._status)
            seed(step.positions[k])
            output = self._call(samples)
            self._state_watch.after_call(len(samples))
            return output

        def skip(k: int, error: BaseException) -> None:
            self._bad_rows.skip(rows[k], error)

        read = partial(self._load_samples, step, rows)
        samples = read()
        results: list[Sample] = []
        for first in range(0, len(samples), CALL_ROWS):
            part = range(first, min(first + CALL_ROWS, len(samples)))
            try:
                # If the call fails, this rereads the rows, retries them one by one, and passes the bad ones to skip.
                results += call_with_row_retry(part, samples, read, call, skip)
            except Failure:
                raise
            except BaseException as error:
                # In the error, describe the failed group as a batch of its own. Groups count up from step.number.
                failed_part = step._replace(
                    number=step.number + first // CALL_ROWS, samples=step.samples[part.start : part.stop]
                )
                raise Failure(as_exception(error), failed_part.describe()) from None
        return results


def _is_custom_dataset(data: UserDataset) -> bool:
    """Report whether `data` is a user-defined Dataset, rather than None or one of write()'s internal datasets."""
    return data is not None and not hasattr(data, "_makes_new_rows")
