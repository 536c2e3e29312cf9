"""The main thread of the relay, which passes tasks to the Dispatcher's thread and returns their batches in order."""

import asyncio
import logging
import os
import sys
import threading
import warnings
from collections.abc import Callable
from concurrent import futures

import cloudpickle
import distributed.utils

from ..._base.hints import Array
from ..._workers.memory.shared_memory import LARGE
from ..._workers.tasks.context import MUST_EXIT, WorkerContext
from ..reading.reader_spec import ReaderTask
from .dispatch import Dispatcher
from .messages import ExecutorFailure, Health, RelayReply, RelaySettings, Reply
from .pickling import PickledSpec
from .worker_setup import WorkerSetup

_POLL_SECONDS = 0.01  # how often to look for new tasks while waiting for a batch


class PickleDatasetTask:
    """The relay's first task, which pickles the Dataset. Its result is an error message, or "" on success."""

    def describe(self) -> str:
        return "the Dataset's pickle"


class Relay:
    """The WorkerSpec of the relay. The relay is forked, so it has the Dataset as it was when the iteration began."""

    _pickled_spec: PickledSpec  # set by the PickleDatasetTask
    _setup: WorkerSetup  # set with the Dispatcher, by the first batch's task

    def __init__(self, settings: RelaySettings) -> None:
        self._settings = settings
        self._dispatcher: Dispatcher | None = None
        # The submitted tasks by their id(). Each entry keeps its task alive, so that the id is not reused.
        self._submitted: dict[int, tuple[ReaderTask, futures.Future[Reply | ExecutorFailure]]] = {}

    def start(self, context: WorkerContext) -> Callable[[ReaderTask], object]:
        self._context = context
        # If the program has used Dask, this executor believes that it has a thread, which the fork has not copied.
        distributed.utils._offload_executor = futures.ThreadPoolExecutor(1)
        if gateway := sys.modules.get("dask_gateway.comm"):  # the same goes for its resolver
            gateway.GatewayConnector.client.resolver.executor = futures.ThreadPoolExecutor(1)
        # Failures are either retried or raised in the training process.
        warnings.simplefilter("ignore")
        logging.disable(logging.ERROR)
        self._loop = asyncio.new_event_loop()
        threading.Thread(target=self._loop.run_forever, daemon=True).start()
        return self._run

    def _run(self, task: ReaderTask) -> str | RelayReply | ExecutorFailure:
        if isinstance(task, PickleDatasetTask):
            return self._pickle_spec()
        try:
            answer = self._wait_for(task)
            if isinstance(answer, Reply):
                return self._make_relay_reply(answer)
        except Exception as error:
            answer = ExecutorFailure(f"{type(error).__name__}: {error}")
        return ExecutorFailure(f"The executor failed to build {task.describe()}. {answer.problem}")

    def _pickle_spec(self) -> str:
        settings = self._settings
        try:
            self._pickled_spec = PickledSpec(settings.spec, settings.num_workers, settings.is_persistent)
        except Exception as error:
            name = type(settings.spec.dataset).__name__
            return f"the Dataset ({name}), collate_fn or worker_init_fn cannot be sent to other machines: {error}"
        return ""

    def _wait_for(self, task: ReaderTask) -> Reply | ExecutorFailure:
        """Wait for the cluster's reply to `task`. While waiting, submit subsequent tasks as they arrive."""
        if self._dispatcher is None:
            self._setup = WorkerSetup(self._settings, self._pickled_spec, cloudpickle.dumps(task))
            self._dispatcher = Dispatcher(self._settings, self._setup)
        while not self._context.status[MUST_EXIT]:
            for each in task, *self._context.next_tasks():
                if id(each) not in self._submitted:
                    building = self._dispatcher.build(cloudpickle.dumps(each))
                    self._submitted[id(each)] = each, asyncio.run_coroutine_threadsafe(building, self._loop)
            _, future = self._submitted[id(task)]
            if futures.wait([future], _POLL_SECONDS).done:
                del self._submitted[id(task)]
                return future.result()
            if self._dispatcher.failure is not None:
                return self._dispatcher.failure
        os._exit(0)  # the scheduler forgets the tasks of a client that has left

    def _make_relay_reply(self, reply: Reply) -> RelayReply:
        shared = Reply([self._copy_to_shared_memory(part) for part in reply.parts], reply.cost, {})
        reply.parts.clear()  # frees the memory now, even if a reference cycle of Dask or asyncio holds the reply
        check_results = self._setup.check_results
        healthy = Health()
        health = {address: each for address, each in self._settings.health.copy().items() if each != healthy}
        return RelayReply(shared, [check_results.popleft() for _ in range(len(check_results))], health)

    def _copy_to_shared_memory(self, part: Array) -> Array:
        """Return a writable shared-memory copy of a buffer (Dask's may be read-only). Small buffers are not copied."""
        if part.nbytes < LARGE:
            return part
        shared = self._context.memory().allocate(part.nbytes)
        shared[:] = part
        return shared
