"""Run the transforms of Streams on behalf of the reader process, the Go process that reads the files.

The reader process sends a "job": a group of rows, a seed for each, and the index of the transform to apply. The reply
has the transformed rows as columns, and a JSON description of errors, warnings and timing.
cmd/shardfeed/internal/feed/jobs defines the protocol.

An Attempt (attempt.py) is one run of the transform on a job. In a "packed" Stream, the output rows are documents,
whose tokens Go then packs into sequences of a fixed length.

The first jobs are "trials", whose only purpose is to detect the transform's output columns. They normally run in a
throwaway process, so that they don't affect a stateful transform (stream_trials.py).
"""

import os
import pickle
from array import array
from base64 import b64encode
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from ..._base.hints import Json
from ..._data.blame import message_of
from ..._data.streamed import StreamTransform
from ..._feed import jobs
from ..._imaging.report import Settings, is_enabled
from ..._imaging.runner import NativeRunner
from ..._pace.usage import Stopwatch
from ..._workers.inspection.generators import WARNING as UNSEEDED_WARNING
from ..._workers.inspection.generators import GeneratorWatch
from ..._workers.memory.shared_memory import LocalAllocator
from ..._workers.outputs.errors import Failure
from ..._workers.tasks.context import NO_ROW, Status
from ..packing.tokens import TokenCollector
from ..state_checks.stateful import StateDetector
from ..values import passing
from ..values.image_decoder import ImageDecoder
from .attempt import ALL_ROWS, Attempt, BadRow, Output
from .draws import RandomUseDetector
from .pickled import PickledRows
from .stream_trials import ColumnDetector

_KEPT_FAILURES = 64  # how many of the latest exceptions keep their tracebacks
_MIN_ROWS_PER_DECODE = 16  # a transform rarely uses images if it decodes at most one per this many rows
_STATEFUL_ADVICE = (
    " Each rank and each worker has its own copy of this state, which is lost on resume, so the output is not "
    "reproducible. For example, a deduplication filter misses some duplicates, or drops every row on the second pass "
    "over the data. Run the transform once with shardfeed.write(..., num_workers=0), and stream the output instead."
)
_TRIAL_ADVICE = (
    " The transform is also called twice on the first rows, because its output columns could not be detected in a "
    "separate process."
)


class Transformer:
    """Applies Stream transforms to the chunks of rows ("jobs") that the reader process sends.

    `in_main_process` is true if this is the training process rather than a worker.

    A Transformer is pickled when a subprocess is spawned for column detection. Unpickling calls `recreate`, which by
    default builds a new Transformer with the same transforms.
    """

    def __init__(
        self,
        transforms: Sequence[StreamTransform],
        status: Status,
        in_main_process: bool,
        recreate: Callable[[], Transformer] | None = None,
    ) -> None:
        idle_status = [NO_ROW, 0]  # no current row, and no request to exit
        self._recreate = recreate or partial(Transformer, transforms, idle_status, in_main_process)
        self._stopwatch = Stopwatch()
        self._column_detector = ColumnDetector(transforms)
        self._ran_trial_here = False  # whether a trial had to run in this process
        # Looks for random number generators that cannot be seeded.
        self.generators = GeneratorWatch([transform.function for transform in transforms], in_main_process)
        # Only the training process can raise a transform's original exception, so workers keep no failures.
        self.failures = FailureLog(capacity=_KEPT_FAILURES if in_main_process else 0)
        # Streams that use the same function, as the sources of a mixture often do, share one StateDetector.
        watches = {
            id(transform.function): StateDetector(transform.function, in_main_process) for transform in transforms
        }
        self._runners = [_TransformRunner(each, watches[id(each.function)], status) for each in transforms]

    def __reduce__(self) -> tuple[object, ...]:
        return self._recreate, ()

    def run_job(self, job: jobs.Job) -> list[Any]:
        """Transform the rows in `job`, and return the encoded reply for the reader process."""
        if job.is_trial:
            return self._column_detector.run_trial(job, self._transform_rows)
        self._column_detector.close()  # regular jobs have begun, so the trial process is no longer needed
        return jobs.encode(*self._transform_rows(job))

    def _transform_rows(self, job: jobs.Job) -> tuple[Json, list[jobs.Column]]:
        """Transform the rows in `job` in this process, and return the reply's JSON metadata and the output columns."""
        self._stopwatch.start()
        self._ran_trial_here = self._ran_trial_here or job.is_trial
        runner = self._runners[job.transform]  # job.transform is an index
        was_stateful = runner.is_stateful()

        self.generators.begin_batch()
        attempt = runner.run(job)
        self.generators.check_usage()  # updates self.generators.unseeded
        keys = sorted(map(str, runner.output_keys))
        if not attempt.has_failed():  # check that the output has the same keys as in the trial
            if (mismatch := self._column_detector.verify_keys(job.transform, keys)) is not None:
                attempt.fail(ALL_ROWS, mismatch)
        columns = [] if attempt.has_failed() else attempt.output.columns()
        cost = self._stopwatch.stop()

        description = self._describe_rows(job, attempt, keys)
        description["Seconds"] = cost.seconds
        average_cores = cost.computing
        description["Computing"] = cost.seconds * min(1, average_cores)  # the seconds in which the job needed a core
        runner.input_rows += len(job.seeds)
        description["Defer"] = runner.should_defer_decoding()
        if self.generators.unseeded:
            description["Warning"] = UNSEEDED_WARNING % self.generators.unseeded
        if runner.is_stateful() and not was_stateful:  # "Remembers" is the warning about a stateful transform
            description["Remembers"] = runner.stateful_warning() + (_TRIAL_ADVICE if self._ran_trial_here else "")
        return description, columns

    def _describe_rows(self, job: jobs.Job, attempt: Attempt, output_keys: list[str]) -> Json:
        """Return JSON metadata about `job`, such as which rows failed and which input produced each output."""
        description: Json = {"Bad": [self.failures.record(bad) for bad in attempt.bad]}
        if job.is_trial:
            description["Keys"] = output_keys  # for ColumnDetector
        if isinstance(attempt.output, TokenCollector):
            description["LeftOut"] = attempt.output.omitted.keys  # the keys whose arrays are omitted by packing
        # "Inputs" has the index of the input row behind each output row. A trial can't provide that, because it drops
        # any empty documents at the start of its output.
        if not attempt.has_failed() and not job.is_trial:
            description["Inputs"] = b64encode(array("i", attempt.inputs)).decode()
        return description


class _TransformRunner:
    """Runs one Stream transform, and tracks whether it is stateful, uses random numbers or accesses images."""

    def __init__(self, transform: StreamTransform, state_watch: StateDetector, status: Status) -> None:
        self.output_keys: set[object] = set()  # the keys of the output rows, when packing
        self.input_rows = 0  # the number of input rows so far
        self._transform = transform
        self._status = status
        self._state_watch = state_watch  # finds out whether the transform is stateful
        self._random_detector = RandomUseDetector(transform.function)  # finds out whether the transform needs seeds
        self._decoder = _single_core_decoder()

    def run(self, job: jobs.Job) -> Attempt:
        """Transform the rows in `job`, with the same result as if the RNGs were seeded for every call.

        Seeding is slow, so it is skipped for a transform that hasn't used random numbers so far. If the transform then
        uses them, the job is rerun with seeding. That happens at most once per process.
        """
        detector = self._random_detector
        if self.is_stateful():  # a rerun would corrupt the output, so always seed
            detector.needs_seeds = True
        skips_seeding = not self._transform.batched and detector.can_skip_seeding()

        attempt = self._new_attempt(job)
        self._state_watch.begin_batch(len(job.seeds))
        if self._transform.batched:
            attempt.run_batched()
        elif skips_seeding:
            attempt.run_unseeded(detector)  # sets detector.needs_seeds if the transform uses random numbers
        else:
            attempt.run_per_row(detector)
        self._state_watch.end_batch()

        if detector.needs_seeds and skips_seeding:  # skipping was a mistake, so rerun the job with seeds
            return self.run(job)
        return attempt

    def _new_attempt(self, job: jobs.Job) -> Attempt:
        """Return an Attempt that will run the transform once on the rows in `job`.

        It collects the output as tokens if the Stream uses sequence packing, and as pickled rows otherwise.
        """
        transform = self._transform
        output: Output
        if job.packed:
            output = TokenCollector(job.per_token, job.tokens, self.output_keys, job.keep, job.optional, job.is_trial)
        else:
            output = PickledRows()
            call_preserving_types = passing.call_batched if transform.batched else passing.call
            transform = transform._replace(function=partial(call_preserving_types, transform.function))
        return Attempt(transform, job, output, self._status, self._decoder, self._state_watch)

    def is_stateful(self) -> bool:
        """Report whether the transform is known to be stateful."""
        return self._state_watch.finding.is_certain

    def stateful_warning(self) -> str:
        return self._state_watch.finding.warning(f"the transform {self._transform.name}") + _STATEFUL_ADVICE

    def should_defer_decoding(self) -> bool:
        """Report whether the transform accesses images so rarely that the reader process should send them undecoded."""
        # For example, defer if at most 10 images were decoded in 160 rows. SHARDFEED_NATIVE=0 disables deferring.
        return is_enabled() and _MIN_ROWS_PER_DECODE * self._decoder.decoded <= self.input_rows


def _single_core_decoder() -> ImageDecoder:
    """Return an image decoder that uses one core, which is enough because a transform decodes one image at a time."""
    # A NativeRunner runs the Go process that decodes images. It uses cores / workers cores, so to get a single core,
    # pretend that there are as many workers as cores.
    workers = os.cpu_count() or 1
    settings = Settings(obstacle="", local_ranks=1, ranks_on_cores=1, verdicts={})  # no obstacle, so Go is enabled
    return ImageDecoder(NativeRunner(settings, LocalAllocator, workers))


class FailureLog:
    """Serializes transform errors for the reader process, which forwards them to the training process to be raised.

    Pickling loses the traceback, so the log also keeps the `capacity` most recent original exceptions.
    """

    def __init__(self, capacity: int) -> None:
        self._capacity = capacity
        self._count = 0
        self._by_message: dict[str, Failure] = {}

    def record(self, bad: BadRow) -> Json:
        """Save the error of the failed row `bad`, and return it as JSON for the reader process.

        The keys match the Go struct jobs.Bad. The reader process adds the row's file and position.
        """
        self._count += 1
        failure = Failure(bad.error, f"failure {self._count}")  # the number makes the message unique
        self._by_message[str(failure)] = failure
        if len(self._by_message) > self._capacity:
            oldest = next(iter(self._by_message))
            del self._by_message[oldest]
        why = f"{type(bad.error).__name__}: {message_of(bad.error)}"[:1000].encode(errors="replace").decode()
        pickled = b64encode(pickle.dumps(failure)).decode()
        return {"Row": bad.row, "Why": why, "Pickle": pickled, "Fatal": bad.is_fatal}

    def pop_original(self, failure: Failure) -> Failure:
        """Remove and return the original exception, with its traceback, of which `failure` is an unpickled copy.

        Return `failure` itself if the original is not in the log.
        """
        return self._by_message.pop(str(failure), failure)
