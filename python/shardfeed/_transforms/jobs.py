"""Do the jobs of Streams: run a transform on some rows from the feed, with their seeds, and send the results back.

cmd/shardfeed/internal/feed/jobs has the protocol.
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
from typing import Any, Union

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

_ALL_ROWS = -1  # in place of the row that has failed
_KEPT_FAILURES = 64
_SEED = seeder("stream")
_MEMORY_ADVICE = (
    " Each worker has its own copy of this state, which is lost on resume, so the output is not reproducible. For "
    "example, a deduplication filter misses some duplicates, or drops every row on the second pass over the data. "
    "Run the transform once with shardfeed.write(..., num_workers=0), and stream the output instead."
)
_TRIAL_ADVICE = (
    " The transform is also called twice on the first rows, because its output columns could not be detected in a "
    "separate process."
)
_FIRST_ROWS = 16  # rows that are seeded even if the transform hasn't drawn
# Code with these names may depend on a generator without changing it.
_READERS = frozenset({"getstate", "get_state", "get_rng_state", "fork_rng", "initial_seed"})

Output = Union[Tokens, PickledRows]  # takes what it needs of a row at once, since the transform may reuse it


@dataclass
class TransformSpec:
    """The transforms of a Loader's Streams and their settings. It is pickled for workers that aren't forked."""

    transforms: Sequence[StreamTransform]
    seed: int
    epoch: int  # in which the workers start
    rank: int
    tensors: bool
    init: WorkerInit | None  # the worker_init_fn
    dataset: UserDataset  # for torch's get_worker_info

    def start(self, context: WorkerContext) -> Callable[[object], bool]:
        """Prepare a worker, and return the function that does its jobs."""
        calls = context.calls
        assert calls is not None
        # Go learns of this worker's end when the socket closes, so no child may have it.
        calls.socket.set_inheritable(False)
        os.register_at_fork(after_in_child=calls.socket.close)
        try:
            transformer = self._prepare(context)
        except BaseException:
            calls.socket.close()
            raise
        return lambda _: _serve(calls, transformer)

    def _prepare(self, context: WorkerContext) -> Transformer:
        os.environ.setdefault("TOKENIZERS_PARALLELISM", "false")  # the workers use all cores already
        expect_many_rows()
        transformer = Transformer(
            self.transforms, context.status, False, partial(self._prepare_trial, context.number, context.workers)
        )
        seed = seed_loader_worker(self.seed, self.epoch, self.rank, context.number)
        prepare_worker(context, seed, self.dataset, self.init, transformer.generators, needs_torch=self.tensors)
        return transformer

    def _prepare_trial(self, number: int, workers: int) -> Transformer:
        """Prepare a spawned TrialProcess like the worker that has started it."""
        return replace(self, tensors=False)._prepare(WorkerContext.without_pool(None, number, workers))


def _serve(calls: Calls, transformer: Transformer) -> bool:
    """Do jobs until Go ends, or dismisses this worker."""
    with calls.socket, suppress(Ended):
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
    """Notices if a transform uses the global generators or sample_seed.

    Seeding each row takes longer than a fast tokenizer, so it is left out for a transform that doesn't draw.
    """

    def __init__(self, function: Transform) -> None:
        self.seen = not _READERS.isdisjoint(names_in([function]))
        self._watched = 0

    def are_ruled_out(self) -> bool:
        """Report whether the function has run for its first rows, and hasn't drawn."""
        return not self.seen and self._watched >= _FIRST_ROWS

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Set seen if the code in this context draws."""
        before = None if self.seen else (get_states(), seed_uses())
        try:
            yield
        finally:
            self._watched += 1
            self.seen = self.seen or before != (get_states(), seed_uses())


class Transformer:
    """Runs the transforms of Streams in this process. status is that of a WorkerContext.

    A spawned TrialProcess gets no copy of it, but makes its own. anew does that, if the process needs more than the transforms.
    """

    def __init__(
        self,
        transforms: Sequence[StreamTransform],
        status: Status,
        in_loop: bool,
        anew: Callable[[], Transformer] | None = None,
    ) -> None:
        self._anew = anew or partial(Transformer, transforms, [NO_ROW, 0], in_loop)
        self._has_done_trials = False  # itself, in place of a TrialProcess
        self.generators = generators.GeneratorWatch([transform.function for transform in transforms], in_loop)
        self.failures: dict[str, Failure] = {}  # the latest, by their messages, if this is the loop's process
        self._kept = _KEPT_FAILURES if in_loop else 0
        self._transforms, self._status = transforms, status
        self._draws = [DrawWatch(transform.function) for transform in transforms]
        self._keys: list[set[object]] = [set() for _ in transforms]  # of the rows for pack
        self._failures = 0
        self._stopwatch = Stopwatch()
        readers = os.cpu_count() or 1  # so that Go takes only one core: it gets one image at a time
        self._decoders = [ImageDecoder(NativeRunner(Settings("", 1, 1, {}), OwnMemory, readers)) for _ in transforms]
        self._rows = [0] * len(transforms)  # how many each transform has got
        self._trials = StreamTrials(transforms)
        watches = {id(transform.function): StateWatch(transform.function, in_loop) for transform in transforms}
        self._watches = [
            watches[id(transform.function)] for transform in transforms
        ]  # the sources of a mixture often share one

    def __reduce__(self) -> tuple[object, ...]:
        return self._anew, ()

    def do(self, job: jobs.Job) -> list[Any]:
        """Return the result of a job."""
        if job.is_trial:
            return self._trials.do(job, self._do)
        self._trials.end()
        return jobs.encode(*self._do(job))

    def _do(self, job: jobs.Job) -> tuple[Json, list[jobs.Column]]:
        """Do a job in this process, and return the description and the columns of its result."""
        self._stopwatch.start()
        self._has_done_trials = self._has_done_trials or job.is_trial
        watch = self._watches[job.transform]
        was_certain = watch.finding.is_certain
        self.generators.begin_batch()
        attempt = self._run(job)
        self.generators.look()
        keys = sorted(map(str, self._keys[job.transform]))
        if not attempt.has_failed() and (error := self._trials.difference(job.transform, keys)):
            attempt.bad.append((_ALL_ROWS, error, True))
        columns = [] if attempt.has_failed() else attempt.output.columns()
        cost = self._stopwatch.stop()
        description = {"Bad": [self._describe(*bad) for bad in attempt.bad], "Seconds": cost.seconds}
        description["Computing"] = cost.seconds * min(1, cost.computing)
        if job.is_trial:
            description["Keys"] = keys  # for StreamTrials
        if isinstance(attempt.output, Tokens):
            description["LeftOut"] = attempt.output.left_out
        if (
            not attempt.has_failed() and not job.is_trial
        ):  # a trial leaves out empty documents before the first with tokens
            description["Inputs"] = b64encode(array("i", attempt.inputs)).decode()
        description["Defer"] = self._defers(job)
        if self.generators.unseeded:
            description["Warning"] = generators.WARNING % self.generators.unseeded
        if watch.finding.is_certain and not was_certain:
            advice = _MEMORY_ADVICE + (_TRIAL_ADVICE if self._has_done_trials else "")
            description["Remembers"] = (
                watch.finding.warning(f"the transform {self._transforms[job.transform].name}") + advice
            )
        return description, columns

    def _defers(self, job: jobs.Job) -> bool:
        """Report whether the feed should leave the next images undecoded. That pays only if the transform looks at few of them."""
        self._rows[job.transform] += len(job.seeds)
        return is_enabled() and 16 * self._decoders[job.transform].decoded <= self._rows[job.transform]

    def _run(self, job: jobs.Job) -> _TransformAttempt:
        """Transform the rows of a job, with the result that seeding each call would give.

        If the transform hasn't drawn so far, it runs without that. If it then draws after all, the job is done again with seeds.
        That happens at most once in a process. A transform that is known to remember rows would lose them, so it is always seeded.
        """
        transform, draws, watch = (
            self._transforms[job.transform],
            self._draws[job.transform],
            self._watches[job.transform],
        )
        draws.seen = draws.seen or watch.finding.is_certain
        is_seeded = transform.batched or not draws.are_ruled_out()
        output = (
            Tokens(job.per_token, job.tokens, self._keys[job.transform], job.keep, job.optional, job.is_trial)
            if job.packed
            else PickledRows()
        )
        if not job.packed:
            transform = transform._replace(
                function=partial(passing.call_batched if transform.batched else passing.call, transform.function)
            )
        attempt = _TransformAttempt(transform, job, output, self._status, self._decoders[job.transform], watch)
        watch.begin_batch(len(job.seeds))
        if transform.batched:
            attempt.together()
        elif is_seeded:
            attempt.singly(draws)
        else:
            _SEED(job.seeds[0])
            with draws.watching():
                attempt.singly(None)
        watch.end_batch()
        return self._run(job) if draws.seen and not is_seeded else attempt

    def _describe(self, row: int, error: Exception, fatal: bool) -> Json:
        """Return a jobs.Bad for Go, which knows where the row is from."""
        self._failures += 1
        failure = Failure(error, f"failure {self._failures}")
        self.failures[str(failure)] = failure
        if len(self.failures) > self._kept:
            del self.failures[next(iter(self.failures))]
        why = f"{type(error).__name__}: {error}"[:1000].encode(errors="replace").decode()
        return {"Row": row, "Why": why, "Pickle": b64encode(pickle.dumps(failure)).decode(), "Fatal": fatal}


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
        self.inputs: list[int] = []  # the row that has made each of the output's
        self._decoder, self._watch = decoder, watch
        self.bad: list[
            tuple[int, Exception, bool]
        ] = []  # the row, its error, and whether that is fatal because skip_bad doesn't cover it
        self._transform, self._job, self._status = transform, job, status

    def has_failed(self) -> bool:
        """Report whether the job has failed. Go may still find that too many rows were skipped."""
        return bool(self.bad) and self.bad[-1][2]

    def singly(self, draws: DrawWatch | None) -> None:
        """Call the transform for each row. With draws, seed each call."""
        function, add, status, seeds = self._transform.function, self.output.add, self._status, self._job.seeds
        inputs, after_call = self.inputs, self._watch.after_call
        for k, row in enumerate(rows.each(self._job.payload, self._decoder.undecoded)):
            if status[MUST_EXIT]:
                raise SystemExit
            try:
                if type(row) is not dict:
                    raise row
                if draws is None:
                    result = function(row)
                    if type(result) is not dict and isinstance(result, Iterator):
                        result = drained(result)
                else:
                    _SEED(seeds[k])
                    with draws.watching():
                        result = drained(function(row))
            except BaseException as error:
                advise_column(error, row)
                if self._skip(k, error):
                    continue
                return
            after_call()
            try:
                if type(result) is dict:
                    add(result)
                    inputs.append(k)
                else:
                    made = rows_of(result)
                    for each in made:
                        add(each)
                    inputs += [k] * len(made)
            except Exception as error:
                self.bad.append((k, error, True))
                return

    def together(self) -> None:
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
        """Return the rows that can be decoded, by their numbers."""
        if (decoded := rows.all_good(self._job.payload, self._decoder.undecoded)) is not None:
            return dict(enumerate(decoded))
        good = {}
        for k, row in enumerate(rows.each(self._job.payload, self._decoder.undecoded)):
            if type(row) is dict:
                good[k] = row
            elif not self._skip(k, row):
                break
        return good

    def _call(self, batch: dict[int, Sample]) -> Sample:
        _SEED(self._job.seeds[next(iter(batch))])
        result = call_with_rows(self._transform.function, list(batch.values()))
        self._watch.after_call(len(batch))
        return result

    def _retry(self, error: Exception) -> None:
        if not is_bad_row(error):
            self.bad.append((_ALL_ROWS, error, True))
            return
        self.bad.clear()
        good = self._readable()  # the transform may have changed the rows
        unreadable = len(self.bad)
        for k, row in good.items():
            if self._status[MUST_EXIT]:
                raise SystemExit
            try:
                result = self._call({k: row})
            except BaseException as own:
                self._skip(k, own)
            else:
                self._add_batch(k, [k], result)
            if self.has_failed():
                return
        if len(self.bad) == unreadable:
            self.bad.append((_ALL_ROWS, error, True))

    def _add_batch(self, k: int, given: list[int], result: Sample) -> None:
        """Add the result of a batched call. given has the numbers of its input rows, and an error is reported for row k."""
        try:
            made = rows_of_batch(result)
            self.output.add_all(made if self._job.packed else list(map(without_input, made)))  # pack takes only lists
            self.inputs += inputs_of(made, given, strict=self._job.origins)
        except Exception as error:
            self.bad.append((k, error, True))

    def _skip(self, k: int, raised: BaseException) -> bool:
        """Note that a row has failed, and report whether the job goes on."""
        error = as_exception(raised)
        self.bad.append((k, error, not (self._transform.skip_bad and is_bad_row(error))))
        return not self.has_failed()
