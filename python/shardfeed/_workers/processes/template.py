"""Start workers for num_workers="auto" and restart_workers from the template, an idle copy of the training process.

Forking in the middle of training would copy whatever the program has acquired since the first workers started, such as
open files, a tokenizer's thread pool or pipes to other programs. A Pool therefore starts a template together with its
first workers, using the same start method. The template holds the user's code as it was then, and never runs it. On
request it forks a worker, or spawns one if it was spawned itself.

This file is the template's side. The training process sends its requests through a TemplateChild (template_child.py).
Each request comes with a pipe, through which the template reports on that worker.
"""

import gc
import multiprocessing
import os
import signal
import socket
from contextlib import ExitStack, suppress
from multiprocessing.connection import Connection, wait
from typing import Any

from ..._feed.calls import Calls
from ..tasks.context import WorkerSpec
from . import process, signals
from .channel import Channel
from .lifeline import die_with_parent
from .pickled_spec import PickledWorkerSpec
from .queues import SharedQueue
from .template_child import ChildReport

# How often to poll for exited workers. Process.sentinel isn't enough, because a worker's children may keep it open.
_POLL_SECONDS = 0.5


def main(
    pool_socket: socket.socket,
    lifeline: Connection,
    spec: WorkerSpec | PickledWorkerSpec,
    queue: SharedQueue | None,
    method: str,
) -> None:
    """Run the template process: start a worker for each request, until the Pool closes pool_socket.

    spec is the user's code, queue is the task queue that the workers share, if any, and method is the multiprocessing
    start method.
    """
    gc.freeze()  # otherwise garbage collection would copy the pages that are shared with the parent
    die_with_parent(lifeline)  # this process is killed if the training process exits
    signals.ignore_job_signals()  # ignores Ctrl-C and a job scheduler's signals
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # an inherited handler could interfere with reading exit codes
    multiprocessing.current_process().daemon = False  # daemon processes aren't allowed to have children
    template = _Template(Channel(pool_socket, blocking=True), spec, queue, method)
    with suppress(EOFError):
        template.serve()
    template.kill_children()
    os._exit(0)


class _Template:
    """Starts the requested workers, and reports when they exit."""

    def __init__(
        self, requests: Channel, spec: WorkerSpec | PickledWorkerSpec, queue: SharedQueue | None, method: str
    ) -> None:
        self._requests = requests
        self._spec = spec
        self._queue = queue
        # A process of joblib's context, loky, cannot use spawn, because its children would not know that context.
        keeps_method = method in ("fork", "loky", "loky_init_main")
        self._context = multiprocessing.get_context(method if keeps_method else "spawn")
        self._children: dict[Any, Connection] = {}  # maps each worker's Process to its report pipe

    def serve(self) -> None:
        """Start workers on request and report their exits. Raise EOFError when the pool closes the connection."""
        while True:
            sentinels = [child.sentinel for child in self._children]
            wait([self._requests.socket, *sentinels], _POLL_SECONDS if sentinels else None)
            for config, shown_warnings in self._requests.receive():
                self._start_child(config._replace(queue=self._queue), shown_warnings)
            self._report_exits()

    def _start_child(self, config: process.WorkerConfig, shown_warnings: set[str] | None) -> None:
        """Start one worker, and send its pid or the startup error to the training process.

        shown_warnings contains the Go reader process's warnings that were already shown, so that the worker does not
        repeat them. It is None if there is no reader process.
        """
        descriptors = self._requests.descriptors  # in the order in which TemplateChild sent them
        reports = Connection(descriptors.popleft())
        # BrokenPipeError means that the training process no longer wants reports on this worker.
        with ExitStack() as to_close, suppress(BrokenPipeError):
            lifeline = to_close.enter_context(Connection(descriptors.popleft()))
            worker_socket = to_close.enter_context(socket.socket(fileno=descriptors.popleft()))
            calls = None
            if shown_warnings is not None:  # there is a reader process, so the request also has a socket to it
                reader_socket = to_close.enter_context(socket.socket(fileno=descriptors.popleft()))
                calls = Calls(reader_socket, shown_warnings)
            # A fork inherits the template's own connections, and must close them.
            inherited = [self._requests.socket, reports, *self._children.values()] if config.is_fork else []
            try:
                child = process.start(
                    self._context, _run_worker, inherited, worker_socket, lifeline, calls, self._spec, config
                )
            except Exception as error:
                with reports:
                    reports.send(ChildReport(pid=0, exit_code=1, start_error=repr(error)))
                return
            self._children[child] = reports
            reports.send(ChildReport(child.pid))

    def _report_exits(self) -> None:
        exited = [child for child in self._children if child.exitcode is not None]
        for child in exited:
            with self._children.pop(child) as reports, suppress(OSError):  # the other end may be closed already
                reports.send(ChildReport(child.pid, child.exitcode))

    def kill_children(self) -> None:
        for child in self._children:
            child.kill()
            child.join()


def _run_worker(
    inherited: list[Any],
    worker_socket: socket.socket,
    lifeline: Connection,
    calls: Calls | None,
    spec: WorkerSpec | PickledWorkerSpec,
    config: process.WorkerConfig,
) -> None:
    """Close the connections inherited from the template process, and run the worker's main loop."""
    for file in inherited:  # if these stayed open, the Pool wouldn't notice when the template exits
        file.close()
    # A spawned template keeps the user's code pickled, so it is unpickled here.
    process.main(worker_socket, lifeline, calls, spec.load() if isinstance(spec, PickledWorkerSpec) else spec, config)
