"""Submit tasks to the user's executor, wait for them, and turn executor failures into helpful errors."""

import re
import time
import warnings
from collections.abc import Callable, Generator, Iterable, Mapping
from concurrent.futures import BrokenExecutor
from contextlib import suppress
from functools import partial
from typing import Any

from .._base.warning import warn
from . import Executor, Future
from .task_pickling import detect_pickle_module
from .tasks import Outcome, WriteTask, run

_MIN_POLL_INTERVAL = 0.02  # minimum time between polls, in seconds


class TaskLost(Exception):
    """Raised when the executor fails to accept a task or return its result. __cause__ is the original error."""

    def __init__(self, task: WriteTask) -> None:
        super().__init__(task.name)
        self.task = task


class TaskRunner:
    """Submits tasks to the user's executor and collects their outcomes. The executor schedules and retries them."""

    def __init__(self, executor: Executor) -> None:
        self._submit: Callable[..., Any] = executor.submit
        self._options: dict[str, object] = {}
        if any(kind.__module__ == "distributed.client" for kind in type(executor).__mro__):
            self._options["pure"] = False  # otherwise Dask pickles each task a second time to hash it
        self._pickle_module = detect_pickle_module(executor)
        self._warned: set[str] = set()

    def outcomes(self, tasks: Iterable[WriteTask], on_poll: Callable[[], None]) -> Generator[Outcome]:
        """Submit `tasks` and yield their outcomes as they finish, calling `on_poll` between polls.

        The first exception from a task is re-raised, and a failure of the executor itself raises TaskLost. The
        remaining tasks are cancelled on error, or when the generator is closed.
        """
        pending: dict[WriteTask, Any] = {}
        try:
            for task in tasks:
                task.pickle_module = self._pickle_module
                try:
                    pending[task] = future = self._submit(run, task, **self._options)
                except Exception as error:
                    raise TaskLost(task) from error
                if hasattr(future, "done") and future.done():  # some executors run tasks synchronously
                    yield self._get_outcome(task, pending.pop(task))
            while pending:
                start_time = time.monotonic()
                ready = [task for task, future in pending.items() if not hasattr(future, "done") or future.done()]
                if not ready:
                    time.sleep(min(1, max(_MIN_POLL_INTERVAL, 10 * (time.monotonic() - start_time))))
                    on_poll()
                for task in ready:
                    yield self._get_outcome(task, pending.pop(task))
                    on_poll()
        except TaskLost as lost:
            # A broken executor fails the other tasks itself, and may hang if one is cancelled.
            if isinstance(lost.__cause__, BrokenExecutor):
                pending.clear()
            raise
        finally:
            # Cancel in reverse order, or the executor would start later tasks as earlier ones are cancelled.
            for future in reversed(pending.values()):
                with suppress(Exception):  # the future may have no cancel method, or the executor may have shut down
                    future.cancel()

    def _get_outcome(self, task: WriteTask, future: Future) -> Outcome:
        try:
            outcome: Outcome = future.result()
        except Exception as error:
            raise TaskLost(task) from error
        for message, category in outcome.warnings:
            self._warn_once(message, category)
        if outcome.failure is not None:
            raise outcome.failure.to_exception()
        return outcome

    def _warn_once(self, message: str, category: type[Warning]) -> None:
        if message in self._warned:
            return
        self._warned.add(message)
        if category is UserWarning:
            warn(message)
        else:
            warnings.warn(message, category, stacklevel=1)


def lost_task_error(lost: TaskLost) -> RuntimeError:
    """Build the user-facing error for an executor failure in mid-job, such as a crashed worker."""
    return RuntimeError(
        f"The executor failed to complete {lost.task.name} ({_summary(lost)}). A worker may have died, for example by "
        "exceeding its memory or time limit. To continue from the rows already written, call write() again with "
        "resume=True and a working executor."
    )


def dry_run_error(lost: TaskLost, data: object) -> Exception:
    """Build the user-facing error for an executor failure during the initial dry run.

    The dry run doesn't transform any new rows, so the likely cause is a pickling problem.
    """
    code = (
        " and ".join(_user_code_names(lost.task.settings.transform, data)) or f"the rows of the {type(data).__name__}"
    )
    advice = (
        "Define functions and classes at the top level of a module that the workers can import, and create files, "
        "locks and connections on first use. Functions decorated with functools.cache cannot be defined in the main "
        "script. Process pools do not support lambdas or local functions, but Dask, loky and submitit do."
    )
    cause = f"{type(lost.__cause__).__name__} {lost.__cause__}".lower()
    if "pickl" in cause or "serializ" in cause or isinstance(lost.__cause__, (AttributeError, ImportError, TypeError)):
        return TypeError(f"The executor failed to pickle or unpickle {code} ({_summary(lost)}). {advice}")
    return RuntimeError(
        f"The executor failed to run its first task ({_summary(lost)}). A worker may have died, or failed to unpickle "
        f"{code}. Fix the cause, then call write() again with resume=True. To avoid pickling errors: {advice}"
    )


def _user_code_names(transform: object, data: object) -> list[str]:
    """Return the names of the user's functions and classes that are pickled with a task, for an error message."""
    functions = transform.values() if isinstance(transform, Mapping) else getattr(transform, "functions", [transform])
    names = [f"the transform {_function_name(function)}" for function in functions if function is not None]
    if type(data).__module__.partition(".")[0] not in ("builtins", "shardfeed", "numpy", "pathlib"):
        names.append(f"the dataset {type(data).__qualname__}")
    return names


def _function_name(function: object) -> str:
    while isinstance(function, partial):
        function = function.func
    return str(getattr(function, "__qualname__", None) or type(function).__qualname__)


def _summary(lost: TaskLost) -> str:
    """Summarize the executor's exception in one line.

    Use the last error in the worker traceback that its message contains, or else the first line of the message.
    """
    first, _, rest = str(lost.__cause__).strip().partition("\n")
    quoted = re.findall(r"^[\w.]+Error: .*", rest, re.MULTILINE)
    text = quoted[-1] if quoted else first
    return f"{type(lost.__cause__).__name__}: {text[:300]}"
