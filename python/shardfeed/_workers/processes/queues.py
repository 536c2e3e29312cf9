"""Get a worker's next task, either from its own socket or from a queue that all workers of a Pool share.

Each task comes with a ticket, which is its sequence number in the Pool.
"""

import pickle
import select
import socket
import struct
from collections import deque
from contextlib import suppress
from typing import NamedTuple

from ..._base import frames
from ..memory.shared_memory import Outbox
from ..tasks.context import DUE_TICKET, PAUSED, Status, Task
from .channel import Channel

_IDLE_MS = 200  # a worker that is idle for this long releases its unused shared memory
_RETRY_MS = 5  # how often a worker rechecks a task that the prefetch memory limit has delayed


class SharedQueue(NamedTuple):
    """A socket that all workers read, so that each task goes to the first idle worker.

    To keep a task from waking every worker, only the worker that holds the lock polls the socket. The lock is a
    single datagram in a second socket pair: a worker takes it by receiving it, and releases it by sending it again.
    Waiting for the lock times out once a second, so that workers can also check their own sockets.
    """

    tasks: socket.socket
    lock_receiver: socket.socket  # the receiving end of the lock's socket pair
    lock_sender: socket.socket  # the sending end

    @staticmethod
    def open() -> tuple[Channel, SharedQueue]:
        """Create a queue, and return the training process's end and the workers' end."""
        ours, theirs = frames.socket_pair()
        queue = SharedQueue(theirs, *socket.socketpair(type=socket.SOCK_DGRAM))
        one_second = struct.pack("ll", 1, 0)  # a C struct timeval
        queue.lock_receiver.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, one_second)
        queue.lock_sender.send(b".")
        return Channel(ours, blocking=False), queue

    def reset(self) -> None:
        """Discard all queued tasks and release the queue's lock. All workers must be stopped first."""
        for end in self.tasks, self.lock_receiver:
            end.settimeout(None)  # undoes any socket.setdefaulttimeout
            with suppress(BlockingIOError):
                while end.recv(1 << 16, frames.DONT_WAIT):
                    pass
        self.lock_sender.send(b".")


class Tasks:
    """Receives and queues the tasks of one worker.

    Args:
        channel: The worker's own socket.
        queue: The shared queue, or None if tasks arrive on the worker's own socket.
        outbox: The shared memory for the worker's results.
        status: The array of integers that the worker shares with the training process.
        prefetch_bytes: The memory limit for prefetched batches in bytes, or 0 if the prefetch depth is fixed.
    """

    def __init__(
        self, channel: Channel, queue: SharedQueue | None, outbox: Outbox, status: Status, prefetch_bytes: int
    ) -> None:
        self._channel = channel
        self._queue = queue
        self._outbox = outbox
        self._status = status
        self._prefetch_limit = prefetch_bytes
        self.largest_result = 0  # the size of the largest result so far, in bytes; the caller updates it
        self._waiting: deque[tuple[int, Task]] = deque()  # the (ticket, task) pairs that have arrived and not begun
        self._cancelled: set[int] = set()  # the tickets to skip
        self._own_socket = select.poll()  # polls the worker's own socket
        self._all_sockets = select.poll()  # polls the shared queue as well
        for poll in self._own_socket, self._all_sockets:
            poll.register(channel.socket, select.POLLIN)
        if queue is not None:
            # Undo any socket.setdefaulttimeout of the program. The lock's own timeout, SO_RCVTIMEO, still applies.
            queue.tasks.settimeout(None)
            queue.lock_receiver.settimeout(None)
            self._all_sockets.register(queue.tasks, select.POLLIN)

    def next(self) -> tuple[int, Task]:
        """Wait for the next task, and return its ID and the task. Raise EOFError or ConnectionError on shutdown."""
        while True:
            # Block until there may be something to do, and then read the new messages.
            if self._status[PAUSED]:  # the worker has exceeded its memory limit, and must not take new tasks
                self._own_socket.poll(_IDLE_MS)
            elif not self._waiting:
                if self._queue is None:
                    self._wait_until_readable()
                else:
                    self._take_shared_task(self._queue)  # may add to _waiting
            self._receive()  # may add to _waiting and _cancelled
            if not self._waiting:
                continue

            # Skip the oldest task, delay it, or return it.
            ticket, _ = self._waiting[0]
            # Tickets only increase, so cancellations of earlier ones can be forgotten.
            self._cancelled = {other for other in self._cancelled if other >= ticket}
            if ticket in self._cancelled:
                self._waiting.popleft()
            elif self._prefetch_limit and self._estimate_prefetch_bytes(ticket) > self._prefetch_limit:
                # Batches have grown since the task was submitted, so let training catch up.
                self._own_socket.poll(_RETRY_MS)
            else:
                return self._waiting.popleft()

    def _estimate_prefetch_bytes(self, ticket: int) -> int:
        """Estimate how much prefetch memory is in use once the batch for a ticket is built.

        Batches up to DUE_TICKET are exempt, because training needs them next. If DUE_TICKET is 10 and the largest
        batch has 5 MB, then ticket 13 counts batches 11 to 13, or 15 MB.
        """
        return (ticket - self._status[DUE_TICKET]) * self.largest_result

    def peek(self, count: int) -> list[Task]:
        """Return up to `count` pending tasks, oldest first, without removing them or blocking."""
        with suppress(EOFError, ConnectionError):  # next() will raise the error after the current task
            self._receive()
        return [task for ticket, task in self._waiting if ticket not in self._cancelled][:count]

    def _wait_until_readable(self) -> None:
        """Block until a message arrives. If the worker stays idle for _IDLE_MS, release its unused shared memory."""
        if not self._all_sockets.poll(_IDLE_MS):
            self._outbox.trim()
            self._all_sockets.poll()

    def _take_shared_task(self, queue: SharedQueue) -> None:
        """Wait for a task on the shared queue, and enqueue it locally. Give up if the queue stays locked for 1 s."""
        try:
            queue.lock_receiver.recv(1)
        except BlockingIOError:  # the wait for the lock has timed out, so this worker is idle
            self._receive()
            self._outbox.trim()
            return
        try:
            while (message := frames.receive_one(queue.tasks)) is None:
                self._receive()  # empty the worker's own socket, or the wait below would return at once
                self._wait_until_readable()
        finally:
            queue.lock_sender.send(b".")
        self._waiting.append(pickle.loads(message))

    def _receive(self) -> None:
        """Process pending messages from the training process: new tasks, cancellations and freed shared memory."""
        for ticket, task, reusable_memory in self._channel.receive():
            self._outbox.end_loans(reusable_memory)
            if task is not None:
                self._waiting.append((ticket, task))
            elif ticket is not None:  # a ticket without a task is a cancellation
                self._cancelled.add(ticket)
