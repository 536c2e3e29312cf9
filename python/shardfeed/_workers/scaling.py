"""Decide when to start and retire the workers of a Pool.

With a fixed number of workers, they are started once, and replaced only for restart_workers. The rest of this file
implements num_workers="auto":

  - The Pacer measures how long training waits for data, and decides how many workers there should be.
  - Missing workers are started by the template, an idle process that was created together with the first workers.
  - Each worker has a memory limit, which is an equal share of the total. A worker that exceeds it pauses after its
    batch, and is normally replaced by a new process with the same number.
  - Instead of replacing that worker, the Pacer may decide on fewer workers, each with a higher limit. Workers beyond
    the new count are "surplus", and exit without a replacement.
  - If a worker fails to start, no further ones are started, and the memory limits are lifted.

The limit and the paused flag are in the worker's status array, which is in shared memory.
"""

import time
from collections import Counter
from functools import partial
from typing import Any

from .._base.warning import warn
from .._pace.budget import WorkerUsage
from .._pace.pacer import Pacer
from .processes.group import Connect, WorkerGroup
from .processes.process import WorkerConfig
from .processes.worker import Worker
from .tasks.context import MEMORY_LIMIT, PAUSED, WorkerSpec

_NO_LIMIT = 0
_LIMIT_TO_RETIRE = 1  # a surplus worker gets a limit of one byte, so that it pauses after its next batch


class Scaler:
    """Keeps a WorkerGroup at the size that the Pacer wants. reader_pid is the pid of the reader process, or 0."""

    def __init__(self, group: WorkerGroup, pacer: Pacer, reader_pid: int) -> None:
        self._group = group
        self._pacer = pacer
        self._reader_pid = reader_pid
        self._is_auto = pacer.settings.auto
        self._connect: Connect = lambda _: None
        self._starts: Counter[int] = Counter()  # how many processes have been started for each worker number
        self._start_has_failed = False

    def start(self, context: Any, spec: WorkerSpec, count: int, connect: Connect, needs_template: bool = False) -> None:
        """Start the initial `count` workers.

        With num_workers="auto" or needs_template, also start the template process, which launches workers later on.
        """
        self._group.start_workers(context, spec, count, connect, partial(self._next_config, initial_workers=count))
        if self._is_auto or needs_template:
            self._connect = connect
            self._group.start_template(context, spec)

    def _next_config(self, worker: Worker, initial_workers: int = 0) -> WorkerConfig:
        """Return the configuration for a worker that is about to start, and increment its start count.

        initial_workers is the pool size when the pool is starting, and 0 for a worker that is added later.
        """
        settings = self._pacer.settings
        # Without auto mode, a replacement takes over its predecessor's batches, so it must get the same worker seed.
        generation = self._starts[worker.number] if self._is_auto else 0
        self._starts[worker.number] += 1
        return WorkerConfig(
            number=worker.number,
            workers=max(initial_workers, settings.max_workers()),  # the largest size that the Pool can have
            queue=None,  # set later, by the WorkerGroup or the template
            prefetch_bytes=self._pacer.prefetch_bytes if settings.grows else 0,  # 0 for a fixed prefetch depth
            prefetch_factor=settings.factor,
            reader_pid=self._reader_pid,
            is_fork=worker.method == "fork",
            generation=generation,
            memory_limit=self.memory_limit(worker),
            requested_at=time.time(),
        )

    def memory_limit(self, worker: Worker) -> int:
        """Return a worker's memory limit in bytes, or _NO_LIMIT."""
        if not self._is_auto or self._start_has_failed:
            return _NO_LIMIT
        if self._is_surplus(worker):
            return _LIMIT_TO_RETIRE
        return self._pacer.memory.bytes // self._pacer.workers

    def _is_surplus(self, worker: Worker) -> bool:
        return worker.number >= self._pacer.workers

    def _publish_memory_limits(self) -> None:
        """Write each worker's current memory limit to shared memory, where the worker checks it after each batch."""
        for worker in self._group.workers:
            if worker.status is not None:
                worker.status[MEMORY_LIMIT] = self.memory_limit(worker)

    def resize(self) -> None:
        """Add or retire workers to match the autotuned worker count, within the memory budget."""
        workers, pacer = self._group.workers, self._pacer
        if len(workers) > pacer.workers:
            self._publish_memory_limits()  # the surplus workers then leave after their next batch
        elif len(workers) < pacer.workers and self._group.templates:
            pacer.cap_workers_by_memory(len(workers))  # may lower pacer.workers to fit the memory
            missing_numbers = set(range(pacer.workers)) - {worker.number for worker in workers}
            for number in sorted(missing_numbers):
                self._add_worker(number)
            self._publish_memory_limits()

    def _add_worker(self, number: int) -> None:
        """Start an additional worker with the given worker number. Do nothing if an earlier worker failed to start."""
        if self._start_has_failed:
            return
        try:
            self._group.start_from_template(number, self._connect, self._next_config)
        except OSError as error:
            self._disable_scaling(repr(error))

    def replace(self, workers: list[Worker]) -> None:
        """Stop the given workers and start a replacement for each. Raise OSError if a replacement fails to start."""
        self._group.remove(workers)
        for worker in workers:
            self._group.start_from_template(worker.number, self._connect, self._next_config)
            replacement = self._group.workers[-1]
            if not replacement.has_started():
                raise OSError(replacement.process.start_error)
        self._group.workers.sort(key=lambda worker: worker.number)  # the Pool finds a worker by its place in the list

    def handle_usage(self, worker: Worker, usage: WorkerUsage) -> None:
        """Process the memory usage report that a worker sends with each batch when num_workers is "auto"."""
        if usage.batches == 1:  # the first report shows how much memory a new worker needs
            self._pacer.memory.new_worker_bytes = usage.size
        if usage.is_over_limit:
            self._retire_or_resume(worker, usage)

    def _retire_or_resume(self, worker: Worker, usage: WorkerUsage) -> None:
        """Handle a worker that paused at its memory limit: resume it if the limit can be raised, or shut it down."""
        # First let the Pacer react. It may use fewer workers, which raises this worker's limit or makes it surplus.
        if self._needs_replacement(worker, usage.size):
            self._pacer.handle_memory_overrun(usage)

        # If the worker is still needed, and still over its limit, start its replacement.
        if self._needs_replacement(worker, usage.size):
            self._start_replacement(worker)  # lifts the limits if it fails

        # Either step may have changed the limits. The worker continues only if it is within its new limit.
        self._publish_memory_limits()
        if self._exceeds_limit(worker, usage.size):
            self._retire(worker)
        elif worker.status is not None:
            worker.status[PAUSED] = 0

    def _needs_replacement(self, worker: Worker, used_bytes: int) -> bool:
        return not self._is_surplus(worker) and self._exceeds_limit(worker, used_bytes)

    def _exceeds_limit(self, worker: Worker, used_bytes: int) -> bool:
        return _NO_LIMIT < self.memory_limit(worker) < used_bytes

    def _start_replacement(self, worker: Worker) -> None:
        """Start a new process to replace `worker`, without stopping `worker` yet."""
        self._add_worker(worker.number)
        if self._start_has_failed:
            return
        # The template starts workers asynchronously. It is safe to retire `worker` once any other one is running.
        has_other_worker = any(other.has_started() for other in self._group.workers if other is not worker)
        if has_other_worker:
            self._pacer.memory.replacements += 1
        else:  # the replacement failed to start, so `worker` is the only one left and must be kept
            replacement = self._group.workers[-1]
            self._disable_scaling(replacement.process.start_error)

    def _retire(self, worker: Worker) -> None:
        """Shut down an idle worker.

        If data loading is the bottleneck anyway, also block until the process has exited and freed its memory.
        """
        recent = self._pacer.meter.recent()
        loading_seconds, training_seconds = recent.load_time, recent.work
        mostly_waits_for_data = loading_seconds > 2 * training_seconds
        self._pacer.footprint.record(worker.number, private_bytes=0)
        self._group.retire(worker, wait_for_exit=mostly_waits_for_data)

    def handle_failed_start(self, worker: Worker) -> None:
        """Remove a worker that failed to start, and disable further scaling."""
        self._retire(worker)
        self._disable_scaling(worker.process.start_error)

    def _disable_scaling(self, reason: str) -> None:
        """Stop adding and replacing workers after a failed start, and lift the running workers' memory limits."""
        workers = self._group.workers
        if not workers:  # the last worker was retired, and its replacement has failed to start
            raise RuntimeError(
                f"Failed to replace a worker that exceeded the memory limit (SHARDFEED_WORKER_BYTES): {reason}."
            )
        self._pacer.cap_workers(len(workers))
        if self._start_has_failed:  # an earlier failure has lifted the limits and warned
            return
        self._start_has_failed = True
        self._publish_memory_limits()
        running = sum(worker.has_started() for worker in workers)
        warn(
            f"Failed to start a new worker: {reason}. The loader will continue with {running} workers. It will no "
            "longer replace workers that exceed the memory limit, so memory use may grow."
        )
