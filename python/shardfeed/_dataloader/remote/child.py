"""The process in which a Dask worker runs the user's code, and the handle through which the worker calls it."""

import ctypes
import gc
import io
import multiprocessing
import os
import pickle
import threading
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import replace
from typing import Any, NamedTuple

import dask
from torch.utils.data._utils import worker

from ..._pace.usage import Stopwatch
from ..._random.states import get_states, set_states
from ..._workers.outputs.errors import Failure
from ..._workers.pool import Pool
from ..._workers.tasks.context import WorkerContext
from ..reading.reader_spec import Reader, ReaderSpec, ReaderTask, Result
from .comparison import environment, make_fingerprint
from .messages import ExecutorFailure, Fingerprint, Job, Reply
from .pickling import dump_result, load_spec

_CHECK_SECONDS = 1  # how often to check whether a running call is still wanted
_M_TRIM_THRESHOLD, _M_MMAP_THRESHOLD = -1, -3  # parameters of glibc's mallopt
_fork_lock = threading.Lock()


class ChildDied(RuntimeError):
    """The child's process has exited during a call."""


class _Call(NamedTuple):
    method: Callable[..., object]
    arguments: tuple[object, ...]

    def describe(self) -> str:
        return "a task of the executor"


class Builder:
    """Builds batches in a child process (a WorkerSpec). It reloads the Dataset per iteration, but keeps its imports.

    If `inherited`, a (spec, num_workers) pair, is set, the child inherits the Dataset through fork instead of receiving
    a pickle.
    """

    def __init__(self, inherited: tuple[ReaderSpec, int] | None = None) -> None:
        self._inherited = inherited
        self._received = io.BytesIO()
        self._read: Callable[[ReaderTask], Result] | None = None
        self._cleanup = ExitStack()  # stops the reader's threads and its Go process
        self._has_built = False
        self._comparing_reader: Reader | None = None  # the reader, or None if it need not report its first random batch

    def start(self, context: WorkerContext) -> Callable[[_Call], object]:
        self._context = context._replace(next_tasks=list)
        self._stopwatch = Stopwatch()
        # A Dataset over Dask arrays would otherwise use the inherited worker, whose threads did not survive the fork.
        dask.config.set(scheduler="synchronous")
        _tune_malloc()
        if self._inherited is not None:
            self._start_reader(*self._inherited)
        return self._run

    def _run(self, call: _Call) -> object:
        try:
            return call.method(self, *call.arguments)
        except Exception as error:  # send only text, since the Dask worker may be unable to import the error's class
            return ExecutorFailure(f"{type(error).__name__}: {error}")

    def receive(self, chunk: bytes) -> None:
        """Append one chunk of the pickled Dataset and its settings to the receive buffer."""
        self._received.write(chunk)

    def load(self) -> None:
        """Unpickle the Dataset from the received chunks, replacing any previously loaded Dataset."""
        self._cleanup.close()
        if self._read is not None:
            self._read = self._comparing_reader = worker._worker_info = None
            gc.collect()  # frees the previous Dataset
        file, self._received = self._received, io.BytesIO()
        file.seek(0)
        self._start_reader(*load_spec(file))

    def _start_reader(self, spec: ReaderSpec, num_workers: int) -> None:
        def new_reader(*arguments: Any) -> Reader:
            reader = spec.reader(*arguments)
            self._cleanup.callback(reader.runner.close)
            self._cleanup.callback(reader.read_ahead.close)
            if spec.compares:
                self._comparing_reader = reader
            return reader

        own_spec = replace(spec, reader=new_reader, compares=False)  # the Seeder must not search until build_first
        try:
            self._read = own_spec.start(self._context._replace(workers=num_workers))
        except Exception as error:
            failed = Result(failure=Failure(error, "the worker_init_fn on a Dask worker"))
            self._read = lambda task: failed
        self._initial_states = get_states()

    def build_first(self, task: bytes) -> Reply:
        """Build the pool's first batch, and start checking whether batches use random numbers, to correct seeds.

        corrections.py needs that check to begin with a new worker's generators, but this child may already have
        built other batches.
        """
        if self._comparing_reader is not None:
            set_states(self._initial_states)
            self._comparing_reader.watch_for_rng_use()
        return self.build(task)

    def build(self, task: bytes) -> Reply:
        """Run a pickled task, and return the serialized batch along with the time it took to build."""
        assert self._read is not None
        self._stopwatch.start()
        result = self._read(pickle.loads(task))
        try:
            parts = dump_result(result)
        except Exception as error:
            where = "a Dask worker while it was pickling a batch (return picklable values)"
            parts = dump_result(Result(failure=Failure(error, where)))
        is_first, self._has_built = not self._has_built, True
        return Reply(parts, self._stopwatch.stop(), environment() if is_first else {})

    def fingerprint(self, task: bytes) -> Fingerprint:
        """Run a pickled task, and return the batch's hash and this machine's environment, for comparing machines."""
        assert self._read is not None
        return make_fingerprint(self._read(pickle.loads(task)))


def _tune_malloc() -> None:
    """Make malloc reuse large freed blocks. Dask's default settings prevent that, causing many page faults."""
    libc = ctypes.CDLL(None)
    if "MALLOC_TRIM_THRESHOLD_" in os.environ and hasattr(libc, "mallopt"):
        # Without that variable, glibc raises its thresholds up to these values by itself.
        libc.mallopt(_M_MMAP_THRESHOLD, 32 << 20)
        libc.mallopt(_M_TRIM_THRESHOLD, 64 << 20)


class Child:
    """A handle to a forked process that runs a Builder. A call is abandoned once is_wanted() returns False."""

    def __init__(self, builder: Builder, is_wanted: Callable[[], bool] = lambda: True) -> None:
        self.job: Job | None = None  # the job whose Dataset is loaded
        self.used_at = 0.0
        self._is_wanted = is_wanted
        process = multiprocessing.current_process()
        with _fork_lock:
            self._pool = Pool(timeout=_CHECK_SECONDS)
            # multiprocessing forbids children of a daemon because they could be orphaned. The lifeline prevents that.
            was_daemon, process.daemon = process.daemon, False
            try:
                self._pool.start(multiprocessing.get_context("fork"), builder, 1)
            finally:
                process.daemon = was_daemon

    def can_serve(self, job: Job) -> bool:
        """Report whether this process can be reused for `job`, meaning that no other job's worker_init_fn ran in it."""
        return self.job is None or self.job == job or not self.job.has_init_fn

    def call(self, method: Callable[..., object], *arguments: object) -> Any:
        """Run a Builder method in the child process and return the result. If this raises, the child must be closed."""
        ticket = self._pool.submit(_Call(method, arguments), 0)
        while not self._wait(ticket):
            if not self._is_wanted():
                raise RuntimeError("The task was cancelled.")
        answer = self._pool.take(ticket)
        self._pool.deliver(ticket)
        if isinstance(answer, Failure):
            raise RuntimeError(str(answer))
        if isinstance(answer, ExecutorFailure):
            raise RuntimeError(
                f"Cannot load the Dataset or its indices ({answer.problem}). Make the program's modules and files "
                "available on every Dask worker, under the same paths."
            )
        return answer

    def _wait(self, ticket: int) -> bool:
        try:
            return self._pool.wait([ticket])
        except RuntimeError as error:
            raise ChildDied(str(error)) from None

    def close(self) -> None:
        with _fork_lock:  # a new child must not inherit a partly closed pool
            self._pool.abort()
