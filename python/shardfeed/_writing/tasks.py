"""The code that runs in an executor's workers.

A WriteTask writes one part, and a Check verifies stored rows. driver.py submits both.
"""

import multiprocessing
import os
import pickle
import socket
import sys
import threading
import uuid
import warnings
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, nullcontext, suppress
from typing import Any, NamedTuple

from .._base.forks import after_fork
from .._data.blame import as_exception, is_from_signal
from .._random import executor_random
from .._random.threads import claiming_generators
from .._transforms.state_checks.stateful import Finding
from .._running.release import BUILD
from .._workers.outputs.errors import Failure
from . import job, task_pickling
from .images import ImageFormat
from .probes import ProbeRecord, is_repeatable, verify_part
from .program import Overtaken
from .rows import Identity, Rows, WriteDiagnostics
from .target import PartStatus, StatusWatcher, is_url

TOKEN_KEY = "executor"  # plan key for a random token that distinguishes this write from earlier ones

_MAX_WARNINGS = 100  # maximum number of warnings that a task returns to the driver

_code_hashes: dict[str, str] = {}  # hash of the user's code in this process, keyed by write token
_diagnostics: dict[str, WriteDiagnostics] = {}  # keyed by write token


class Settings(NamedTuple):
    """The settings shared by all executor tasks of one write() call."""

    path: str
    parts: int
    rows_per_shard: int
    names: Sequence[str] | None
    transform: object
    workers: int
    seed: int | None
    identity: Identity
    driver: tuple[str, int]  # process_id() of the process that called write()
    version: str  # the driver's BUILD
    image_format: ImageFormat


class Outcome:
    """The result of an executor task.

    An exception in the task is stored in `failure`, so any exception raised by the future comes from the executor.
    """

    def __init__(self) -> None:
        self.failure: Failure | None = None
        self.warnings: dict[tuple[str, type[Warning]], None] = {}
        self.unverified: set[str] = set()  # changes that may have affected the output: see probes.verify_part
        self.finding = Finding()  # whether the transform is stateful; only set if the task saw a subset of the rows
        self.verifier_hash = ""  # the worker's code hash, if it verified stored rows
        self.undecodable = 0  # number of rows skipped because they couldn't be decoded
        self.failed = 0  # number of rows skipped because the transform failed


class WriteTask:
    """An executor task that writes one part of the dataset.

    This is a plain class because Dask would unpack a tuple or dataclass.
    """

    def __init__(self, settings: Settings, number: int, data: object, span: range, name: str) -> None:
        self.settings, self.number, self.data, self.span, self.name = settings, number, data, span, name
        self.attempt = uuid.uuid4().hex  # makes the task unique, so that an executor can't return a cached result
        self.pickle_module = ""  # see task_pickling.py

    def __getstate__(self) -> dict[str, Any] | bytes:
        return task_pickling.dumps_if_needed(vars(self), self.pickle_module) or vars(self)

    def __setstate__(self, state: dict[str, Any] | bytes) -> None:
        vars(self).update(pickle.loads(state) if isinstance(state, bytes) else state)

    def execute(self, outcome: Outcome) -> None:
        settings = self.settings
        while True:
            rows = self._make_rows()
            with suppress(Overtaken):  # a task of an earlier driver has stored rows first, so resume after them
                job.run(
                    settings.path,
                    rows,
                    settings.rows_per_shard,
                    (self.number, settings.parts),
                    True,
                    span=self.span,
                    is_task=True,
                )
                outcome.undecodable, outcome.failed = rows.skipped()
                if rows.is_partial:
                    outcome.finding = rows.diagnostics.finding
                return

    def _make_rows(self) -> Rows:
        """Create the Rows object that reads, transforms and encodes this task's data.

        Tasks that belong to the same write and run in the same process share a lock, a code hash and diagnostics.
        """
        settings = self.settings
        rows = Rows(
            self.data,
            settings.names,
            settings.transform,
            settings.workers,
            settings.seed,
            True,
            settings.identity,
            settings.image_format,
        )
        rows.task_lock = executor_random.reserve()
        token = settings.identity.plan.get(TOKEN_KEY, "")
        with rows.task_lock:
            if token not in _code_hashes:  # hash the code only once, before it runs and fills its caches
                _code_hashes[token] = rows.hash_code()
        rows.worker_hash = _code_hashes[token]
        rows.diagnostics = _diagnostics.setdefault(token, WriteDiagnostics())
        return rows


class Check(WriteTask):
    """A read-only task that verifies that a worker can access the output and reproduce the stored rows."""

    stored: PartStatus | None = None
    is_comparison = False  # whether the purpose is to compare workers that may run different code

    def execute(self, outcome: Outcome) -> None:
        path, token = self.settings.path, self.settings.identity.plan.get(TOKEN_KEY)
        with closing(StatusWatcher(path, has_connected=token in _code_hashes)) as watcher:
            status = watcher.status()
        if not status.parts or status.plan.get(TOKEN_KEY) != token:
            advice = (
                "Make sure that all machines use the same storage endpoint and credentials."
                if is_url(path)
                else "Write to a directory shared by all machines, or to a URL such as s3://bucket/data."
            )
            raise FileNotFoundError(
                f"This worker cannot find the output that the driver process created at {path}. {advice}"
            )
        if self.stored is None:
            return
        record, rows = ProbeRecord(self.stored.probe), range(self.span.start, self.span.start + self.stored.used)
        with closing(self._make_rows()) as source:
            if not self.stored.done:
                record.truncate(rows.stop, source)
            if self.is_comparison:
                if not _can_compare(source, record):
                    return
                # Simulate a changed fingerprint, so that verify_part checks all probes instead of one.
                record.fingerprints = {**record.fingerprints, "workers": "differ"}
            outcome.unverified = verify_part(source, record, rows, {"done": self.stored.done, "dir": path})
            outcome.verifier_hash, outcome.finding = source.worker_hash, source.diagnostics.finding


def _can_compare(source: Rows, record: ProbeRecord) -> bool:
    """Return whether recomputing the rows in `record` would reliably compare this worker with their writer.

    It would not if there are no checksums, if the rows were written by identical code, or if the transform's state
    makes its output unrepeatable.
    """
    if record.main is None or record.workers == [source.worker_hash]:
        return False
    has_changed = source.hash_code() != source.worker_hash  # user code has filled a cache, or is stateful
    return not has_changed or is_repeatable(source, record.main)


def process_id() -> tuple[str, int]:
    """Return an ID for the current process that is unique across machines."""
    return _PROCESS_UUID, os.getpid()


def run(task: WriteTask) -> Outcome:
    """Run a task, and return its outcome with any exception and warnings. The executor calls this function."""
    outcome = Outcome()
    location = f"{task.name}, on {socket.gethostname()}"
    with nullcontext() if process_id() == task.settings.driver else _warnings.capture(outcome):
        try:
            _check_worker(task.settings)
            with claiming_generators():  # seed each row, even when running in an executor thread
                task.execute(outcome)
        except SystemExit as error:  # re-raising this in the driver would exit the program silently
            if "submitit" in sys.modules and is_from_signal(error):  # a requeued job must not leave a result
                raise
            outcome.failure = Failure(RuntimeError(f"The Dataset or transform called exit({error.code!r})."), location)
        except BaseException as error:
            outcome.failure = Failure(as_exception(error), location)
    return outcome


def _checkpoint(task: WriteTask) -> object:
    """Return the call that submitit requeues at a job's time limit. The task then resumes after its stored rows."""
    return sys.modules["submitit"].helpers.DelayedSubmission(run, task)


vars(run)["checkpoint"] = _checkpoint


def _check_worker(settings: Settings) -> None:
    if settings.version != BUILD:
        raise RuntimeError(
            f"This worker has {BUILD}, but the driver has {settings.version}. Install the same build on all machines."
        )
    if settings.workers and multiprocessing.current_process().daemon:
        raise ValueError(
            "The executor's workers are daemon processes, which cannot start child processes. Omit num_workers, and "
            "add more workers to the executor instead."
        )


class _WarningCollector:
    """Collects each task's warnings in its Outcome, so that the driver can show them.

    Tasks may run in several threads, and catch_warnings isn't thread-safe. So the first task enters it for all, and the
    last one leaves it.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._outcomes: dict[int, Outcome] = {}  # keyed by thread ID
        self._catch_context = warnings.catch_warnings()
        self._original_showwarning = warnings.showwarning

    @contextmanager
    def capture(self, outcome: Outcome) -> Iterator[None]:
        with self._lock:
            if not self._outcomes:
                self._catch_context, self._original_showwarning = warnings.catch_warnings(), warnings.showwarning
                self._catch_context.__enter__()
                warnings.simplefilter("always", append=True)  # the driver removes duplicates
                warnings.showwarning = self._record_warning
            self._outcomes[threading.get_ident()] = outcome
        try:
            yield
        finally:
            with self._lock:
                del self._outcomes[threading.get_ident()]
                if not self._outcomes:
                    self._catch_context.__exit__(None, None, None)

    def _record_warning(self, message: Warning | str, category: type[Warning], *location: Any, **kwargs: Any) -> None:
        outcome = self._outcomes.get(threading.get_ident())
        if outcome is None or len(outcome.warnings) >= _MAX_WARNINGS:
            self._original_showwarning(message, category, *location, **kwargs)
        else:  # send the built-in base class, since the driver may be unable to import a custom category
            outcome.warnings[str(message), next(kind for kind in category.__mro__ if kind.__module__ == "builtins")] = (
                None
            )


_PROCESS_UUID = uuid.uuid4().hex  # distinguishes processes that have the same PID on different machines
_warnings = _WarningCollector()


@after_fork
def _after_fork() -> None:
    global _warnings
    _warnings = _WarningCollector()
