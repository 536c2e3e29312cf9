"""Run the transforms of Streams on behalf of the reader process, the Go process that reads the files.

The reader process sends a "job": a group of rows, a seed for each, and the index of the transform to apply. We reply
with the transformed rows and a JSON description of errors and timing. cmd/shardfeed/internal/feed/jobs defines the
protocol.

The first jobs are "trials", whose only purpose is to detect the transform's output columns. They normally run in a
throwaway TrialProcess, so that they don't affect a stateful transform (stream_trials.py).

Three watchers observe the calls. A DrawWatch finds out whether the transform needs seeds. A GeneratorWatch looks for
random number generators that we cannot seed, and a StateWatch for a stateful transform. The last two cause warnings.
"""

from __future__ import annotations

import os
import pickle
from array import array
from base64 import b64encode
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, NamedTuple, Union

from .._base.hints import Json, Sample, Transform, UserDataset, WorkerInit
from .._data.blame import as_exception, is_bad_row
from .._data.streamed import StreamTransform
from .._feed import jobs, rows
from .._feed.calls import Calls, Ended
from .._imaging.report import Settings, is_enabled
from .._imaging.runner import NativeRunner
from .._pace.usage import Stopwatch
from .._random.seeds import seed_loader_worker, seed_uses, seeder
from .._random.states import get_states
from .._workers import generators
from .._workers.context import MUST_EXIT, NO_ROW, Status, WorkerContext, expect_many_rows, prepare_worker
from .._workers.errors import Failure
from .._workers.process import flush_output
from .._workers.reach import names_in
from .._workers.results import advise_column, call_with_rows, drained, inputs_of, rows_of, rows_of_batch, without_input
from .._workers.shared_memory import OwnMemory
from . import passing
from .image_decoder import ImageDecoder
from .pickled import PickledRows
from .stateful import StateWatch
from .stream_trials import StreamTrials
from .tokens import Tokens

_ALL_ROWS = -1  # the row number for an error that no single row has caused
_KEPT_FAILURES = 64
_seed_generators = seeder("stream")  # seeds the global random number generators from a row's seed
_MIN_ROWS_PER_DECODE = 16  # a transform rarely uses images if it decodes at most one per this many rows
_STATEFUL_ADVICE = (
    " Each worker has its own copy of this state, which is lost on resume, so the output is not reproducible. For "
    "example, a deduplication filter misses some duplicates, or drops every row on the second pass over the data. "
    "Run the transform once with shardfeed.write(..., num_workers=0), and stream the output instead."
)
_TRIAL_ADVICE = (
    " The transform is also called twice on the first rows, because its output columns could not be detected in a "
    "separate process."
)
_FIRST_ROWS = 16  # this many rows are always seeded, to find out whether the transform uses random numbers
# Code that uses these names may depend on a generator's state without changing it.
_STATE_ACCESSORS = frozenset({"getstate", "get_state", "get_rng_state", "fork_rng", "initial_seed"})

# Collects a job's output. Both types copy each row's data immediately, because the transform may reuse the row.
Output = Union[Tokens, PickledRows]


@dataclass
class TransformSpec:
    """The transforms of a Loader's Streams and their settings. It is pickled for workers that aren't forked."""

    transforms: Sequence[StreamTransform]
    seed: int
    epoch: int  # the epoch in which the workers start
    rank: int
    tensors: bool
    init: WorkerInit | None  # the worker_init_fn
    dataset: UserDataset  # for torch's get_worker_info

    def start(self, context: WorkerContext) -> Callable[[object], bool]:
        """Prepare a worker, and return the function that does its jobs."""
        calls = context.calls
        assert calls is not None
        # Go detects this worker's exit by the socket closing, so no child process may inherit the socket.
        calls.socket.set_inheritable(False)
        os.register_at_fork(after_in_child=calls.socket.close)
        try:
            transformer = self._prepare(context)
        except BaseException:
            calls.socket.close()
            raise
        return lambda _: _serve(calls, transformer)  # the worker's only task is to serve all jobs

    def _prepare(self, context: WorkerContext) -> Transformer:
        """Set up this process like a PyTorch worker, call worker_init_fn, and return the Transformer."""
        os.environ.setdefault("TOKENIZERS_PARALLELISM", "false")  # the workers use all cores already
        expect_many_rows()
        recreate = partial(self._prepare_trial, context.number, context.workers)
        transformer = Transformer(self.transforms, context.status, in_loop=False, recreate=recreate)
        seed = seed_loader_worker(self.seed, self.epoch, self.rank, context.number)
        prepare_worker(context, seed, self.dataset, self.init, transformer.generators, needs_torch=self.tensors)
        return transformer

    def _prepare_trial(self, number: int, workers: int) -> Transformer:
        """Prepare a spawned TrialProcess like the worker that has started it."""
        context = WorkerContext.without_pool(number=number, workers=workers)
        return replace(self, tensors=False)._prepare(context)


def _serve(calls: Calls, transformer: Transformer) -> bool:
    """Run jobs until the reader process exits or dismisses this worker."""
    with calls.socket, suppress(Ended):
        # Sending a result also requests the next job. The first request has an empty result.
        result: list[Any] = []
        while True:
            jobs.send(calls, result)
            job = jobs.receive(calls)
            try:
                result = transformer.do(job)
            except Exception as error:
                raise Failure(error, "a Stream worker") from None
            flush_output()
    return True


class DrawWatch:
    """Detects whether a transform uses the global random number generators or sample_seed.

    Seeding a row takes longer than running a fast tokenizer on it, so we skip it for transforms that don't need it.
    """

    def __init__(self, function: Transform) -> None:
        names_in_code = names_in([function])
        self.needs_seeds = not _STATE_ACCESSORS.isdisjoint(names_in_code)
        self._observed_calls = 0  # the uses of watching(), which covers one row at a time until seeding is skipped

    def can_skip_seeding(self) -> bool:
        """Report whether the transform has processed its first rows without using random numbers."""
        return not self.needs_seeds and self._observed_calls >= _FIRST_ROWS

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Set needs_seeds if the code in this context changes a global generator's state or calls sample_seed."""
        before = None if self.needs_seeds else (get_states(), seed_uses())
        try:
            yield
        finally:
            self._observed_calls += 1
            self.needs_seeds = self.needs_seeds or before != (get_states(), seed_uses())


class Transformer:
    """Runs the jobs of Streams in the current process. in_loop is true if that is the training process.

    A Transformer is pickled when a TrialProcess is spawned. Unpickling calls `recreate` to build a fresh one. By
    default that uses the same transforms, and does no other setup.
    """

    def __init__(
        self,
        transforms: Sequence[StreamTransform],
        status: Status,
        in_loop: bool,
        recreate: Callable[[], Transformer] | None = None,
    ) -> None:
        idle_status = [NO_ROW, 0]  # no current row, and no request to exit
        self._recreate = recreate or partial(Transformer, transforms, idle_status, in_loop)
        self._transforms = transforms
        self._status = status
        self._stopwatch = Stopwatch()
        self._trials = StreamTrials(transforms)
        self._ran_trial_here = False  # whether a trial had to run in this process
        self.generators = generators.GeneratorWatch([transform.function for transform in transforms], in_loop)

        # In the training process, keep the latest failures by message, so that the original exception can be raised.
        self.failures: dict[str, Failure] = {}
        self._max_failures = _KEPT_FAILURES if in_loop else 0
        self._failure_count = 0

        # The following lists have one entry per transform.
        self._draw_watches = [DrawWatch(transform.function) for transform in transforms]
        self._keys: list[set[object]] = [set() for _ in transforms]  # the keys of the output rows, when packing
        self._row_counts = [0] * len(transforms)  # the number of input rows so far
        # A NativeRunner runs the Go process that decodes images, and divides the cores among the workers. Claiming one
        # worker per core leaves it a single core, which is enough because we decode one image at a time.
        workers = os.cpu_count() or 1
        # These Settings allow native decoding, and assume a single rank.
        self._decoders = [ImageDecoder(NativeRunner(Settings("", 1, 1, {}), OwnMemory, workers)) for _ in transforms]
        # Streams that use the same function, as the sources of a mixture often do, share one StateWatch.
        watches = {id(transform.function): StateWatch(transform.function, in_loop) for transform in transforms}
        self._state_watches = [watches[id(transform.function)] for transform in transforms]

    def __reduce__(self) -> tuple[object, ...]:
        return self._recreate, ()

    def do(self, job: jobs.Job) -> list[Any]:
        """Return the result of a job."""
        if job.is_trial:
            return self._trials.do(job, self._do)
        self._trials.end()  # regular jobs have begun, so the TrialProcess is no longer needed
        return jobs.encode(*self._do(job))

    def _do(self, job: jobs.Job) -> tuple[Json, list[jobs.Column]]:
        """Do a job in this process, and return the description and the columns of its result."""
        self._stopwatch.start()
        self._ran_trial_here = self._ran_trial_here or job.is_trial
        state_watch = self._state_watches[job.transform]
        was_stateful = state_watch.finding.is_certain
        self.generators.begin_batch()
        attempt = self._run(job)
        self.generators.look()  # updates self.generators.unseeded
        keys = sorted(map(str, self._keys[job.transform]))
        if not attempt.has_failed():
            mismatch = self._trials.difference(job.transform, keys)  # an error if the trial had different keys
            if mismatch is not None:
                attempt.fail(_ALL_ROWS, mismatch)
        columns = [] if attempt.has_failed() else attempt.output.columns()
        cost = self._stopwatch.stop()

        description = {"Bad": [self._record_failure(*bad) for bad in attempt.bad], "Seconds": cost.seconds}
        description["Computing"] = cost.seconds * min(1, cost.computing)
        if job.is_trial:
            description["Keys"] = keys  # for StreamTrials
        if isinstance(attempt.output, Tokens):
            description["LeftOut"] = attempt.output.left_out  # the keys whose arrays are omitted by packing
        # A trial omits leading empty documents, so its output rows don't line up with attempt.inputs.
        if not attempt.has_failed() and not job.is_trial:
            description["Inputs"] = b64encode(array("i", attempt.inputs)).decode()
        self._row_counts[job.transform] += len(job.seeds)
        description["Defer"] = self._should_defer_decoding(job)
        if self.generators.unseeded:
            description["Warning"] = generators.WARNING % self.generators.unseeded
        if state_watch.finding.is_certain and not was_stateful:  # this job has revealed that the transform is stateful
            advice = _STATEFUL_ADVICE + (_TRIAL_ADVICE if self._ran_trial_here else "")
            description["Remembers"] = (
                state_watch.finding.warning(f"the transform {self._transforms[job.transform].name}") + advice
            )
        return description, columns

    def _should_defer_decoding(self, job: jobs.Job) -> bool:
        """Report whether Go should leave future images undecoded, which pays off if the transform rarely uses them."""
        decoded_images = self._decoders[job.transform].decoded
        # For example, defer if at most 10 images were decoded in 160 rows. SHARDFEED_NATIVE=0 disables deferring.
        return is_enabled() and _MIN_ROWS_PER_DECODE * decoded_images <= self._row_counts[job.transform]

    def _run(self, job: jobs.Job) -> _TransformAttempt:
        """Transform the rows of a job, with the same result as if every call were seeded.

        If the transform hasn't used random numbers so far, we skip the seeding. If it then uses them after all, we
        rerun the job with seeds, which happens at most once per process. A rerun would corrupt a stateful transform's
        output, so a transform that is known to be stateful is always seeded.
        """
        transform = self._transforms[job.transform]
        draw_watch = self._draw_watches[job.transform]
        state_watch = self._state_watches[job.transform]
        is_stateful = state_watch.finding.is_certain
        draw_watch.needs_seeds = draw_watch.needs_seeds or is_stateful
        is_seeded = transform.batched or not draw_watch.can_skip_seeding()
        output: Output
        if job.packed:
            output = Tokens(job.per_token, job.tokens, self._keys[job.transform], job.keep, job.optional, job.is_trial)
        else:
            output = PickledRows()
            call_preserving_types = passing.call_batched if transform.batched else passing.call
            transform = transform._replace(function=partial(call_preserving_types, transform.function))
        attempt = _TransformAttempt(transform, job, output, self._status, self._decoders[job.transform], state_watch)
        state_watch.begin_batch(len(job.seeds))
        if transform.batched:
            attempt.run_batched()
        elif is_seeded:
            attempt.run_per_row(draw_watch)
        else:  # seed and observe the job as a whole, instead of each row
            _seed_generators(job.seeds[0])
            with draw_watch.watching():
                attempt.run_per_row(draws=None)
        state_watch.end_batch()
        if draw_watch.needs_seeds and not is_seeded:  # watching() has just seen random numbers, so rerun with seeds
            return self._run(job)
        return attempt

    def _record_failure(self, row: int, error: Exception, fatal: bool) -> Json:
        """Describe a failed row as Go's jobs.Bad. Go adds the file and position that the row came from."""
        self._failure_count += 1
        failure = Failure(error, f"failure {self._failure_count}")
        self.failures[str(failure)] = failure
        if len(self.failures) > self._max_failures:
            oldest = next(iter(self.failures))
            del self.failures[oldest]
        why = f"{type(error).__name__}: {error}"[:1000].encode(errors="replace").decode()
        return {"Row": row, "Why": why, "Pickle": b64encode(pickle.dumps(failure)).decode(), "Fatal": fatal}


class _BadRow(NamedTuple):
    row: int  # the row's index in the job, or _ALL_ROWS
    error: Exception
    is_fatal: bool  # true unless skip_bad covers the error


class _TransformAttempt:
    """One attempt at a job. It collects the transform's rows in output, and the rows that have failed in bad."""

    def __init__(
        self,
        transform: StreamTransform,
        job: jobs.Job,
        output: Output,
        status: Status,
        decoder: ImageDecoder,
        watch: StateWatch,
    ) -> None:
        self.output = output
        self.inputs: list[int] = []  # the index of the input row for each output row
        self.bad: list[_BadRow] = []  # a fatal error ends the attempt, so it is the last entry
        self._transform = transform
        self._job = job
        self._status = status
        self._decoder = decoder
        self._state_watch = watch

    def fail(self, row: int, error: Exception) -> None:
        """Record a fatal error, which ends the attempt."""
        self.bad.append(_BadRow(row, error, is_fatal=True))

    def has_failed(self) -> bool:
        """Report whether there was a fatal error. Even without one, Go may find that too many rows were skipped."""
        return bool(self.bad) and self.bad[-1].is_fatal

    def run_per_row(self, draws: DrawWatch | None) -> None:
        """Call the transform once per row. If draws is given, seed and observe each call."""
        # Local variables keep attribute lookups out of this hot loop.
        function = self._transform.function
        add = self.output.add
        status = self._status
        seeds = self._job.seeds
        inputs = self.inputs
        after_call = self._state_watch.after_call
        for k, row in enumerate(rows.each(self._job.payload, self._decoder.undecoded)):
            if status[MUST_EXIT]:
                raise SystemExit
            try:
                if type(row) is not dict:  # rows.each yields an exception for a row that can't be decoded
                    raise row
                if draws is None:
                    result = function(row)
                    if type(result) is not dict and isinstance(result, Iterator):
                        result = drained(result)  # converts a generator to a list
                else:
                    _seed_generators(seeds[k])
                    with draws.watching():
                        result = drained(function(row))
            except BaseException as error:
                advise_column(error, row)  # adds a hint if the transform expected an image instead of a row
                if self._skip(k, error):
                    continue
                return
            after_call()
            try:
                if type(result) is dict:
                    add(result)
                    inputs.append(k)
                else:
                    output_rows = rows_of(result)
                    for each in output_rows:
                        add(each)
                    inputs += [k] * len(output_rows)
            except Exception as error:
                self.fail(k, error)
                return

    def run_batched(self) -> None:
        """Call a batched transform for all rows. If it fails, call it for each to find the bad ones."""
        good = self._readable()
        if not good or self.has_failed():
            return
        try:
            result = self._call(good)
        except BaseException as error:
            self._retry(as_exception(error))
        else:
            self._add_batch(_ALL_ROWS, list(good), result)

    def _readable(self) -> dict[int, Sample]:
        """Return the rows that can be decoded, by index, and record the others in self.bad."""
        decoded = rows.all_good(self._job.payload, self._decoder.undecoded)  # None if any row is bad
        if decoded is not None:
            return dict(enumerate(decoded))
        good = {}
        for k, row in enumerate(rows.each(self._job.payload, self._decoder.undecoded)):
            if type(row) is dict:
                good[k] = row
            elif not self._skip(k, row):
                break
        return good

    def _call(self, batch: dict[int, Sample]) -> Sample:
        """Call the batched transform on rows that are keyed by index, with the seed of the first row."""
        first_index = next(iter(batch))
        _seed_generators(self._job.seeds[first_index])
        result = call_with_rows(self._transform.function, list(batch.values()))
        self._state_watch.after_call(len(batch))
        return result

    def _retry(self, error: Exception) -> None:
        """Call a batched transform on one row at a time, to find the rows that caused error."""
        if not is_bad_row(error):  # skip_bad never covers this kind of error
            self.fail(_ALL_ROWS, error)
            return
        self.bad.clear()  # _readable records the unreadable rows again
        good = self._readable()  # the transform may have changed the rows
        unreadable = len(self.bad)
        for k, row in good.items():
            if self._status[MUST_EXIT]:
                raise SystemExit
            try:
                result = self._call({k: row})
            except BaseException as row_error:
                self._skip(k, row_error)
            else:
                self._add_batch(k, [k], result)
            if self.has_failed():
                return
        if len(self.bad) == unreadable:  # every row works on its own
            self.fail(_ALL_ROWS, error)

    def _add_batch(self, blamed_row: int, input_indices: list[int], result: Sample) -> None:
        """Add the result of a batched call on the rows at input_indices. Attribute any error to blamed_row."""
        try:
            output_rows = rows_of_batch(result)
            # An output row may name its input row under the key __input__. Remove that key so that it does not reach
            # the batch, except for packing, which ignores scalar values anyway.
            self.output.add_all(output_rows if self._job.packed else list(map(without_input, output_rows)))
            # An invalid __input__ is an error only if the job tracks where each row came from (origins).
            self.inputs += inputs_of(output_rows, input_indices, strict=self._job.origins)
        except Exception as error:
            self.fail(blamed_row, error)

    def _skip(self, k: int, raised: BaseException) -> bool:
        """Record that row k has failed, and report whether the job can continue."""
        error = as_exception(raised)
        can_skip = self._transform.skip_bad and is_bad_row(error)
        self.bad.append(_BadRow(k, error, is_fatal=not can_skip))
        return not self.has_failed()
