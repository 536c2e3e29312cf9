"""The process that reads the data, and the memory that it shares with Python."""

from __future__ import annotations

import array
import collections
import ctypes
import json
import mmap
import os
import select
import socket
import struct
import threading
import time
import weakref
from contextlib import suppress
from typing import Any, Callable, Deque, Dict, List, Optional, Sequence, Set, Tuple

from .._base.forks import after_fork
from .._base.frames import Receiver
from .._base.memory_files import name_for_go
from .calls import WARNING_CATEGORIES, Calls, Ended, query_wait_reason, decode_failure, timeout_error, timeout_fields, warn_once
from .launch import connect, died, kill, launch, max_message_values, send
from .layout import ITEM_AXES
from .leases import Leases, free_pages

_START, _END, _TAKEN, _SOCKET, _STEP = range(5)  # the messages to the process
_ALLOWED = 7
_MEMORY, _FAILED, _WARNING, _ASKS = -1, -2, -3, -4  # the messages from it, instead of a stream

_READ_SIZE = 1 << 14  # memory for 64 KiB would cost more than receiving it
_IN_A_LOOP = 4  # the most batches that are in use at once if a loop keeps none

_two = struct.Struct("=2q").unpack_from

FORKED = (
    "This Loader was already used in process %d and cannot be used in a forked child process. "
    "Create the Loader in the process that iterates over it, and do not wrap it in a DataLoader."
)

_feeds: "weakref.WeakSet[Feed]" = weakref.WeakSet()


@after_fork
def _after_fork() -> None:
    for feed in list(_feeds):
        feed.forked = True


class Stream:
    """Batches of one or more epochs, in order."""

    __slots__ = ("id", "messages", "taken", "failure", "asking")

    def __init__(self, id: int) -> None:
        self.id = id
        self.messages: Deque[bytes] = collections.deque()
        self.taken = 0
        self.failure: Optional[Dict[str, str]] = None  # after the messages
        self.asking: Set[int] = set()  # the steps that wait for allow


class Feed:
    """A shardfeed process that reads one table."""

    def __init__(self, options: Dict[str, Any], folder: str = "", timeout: float = 0, warned: Optional[Set[str]] = None) -> None:
        self.warned = set() if warned is None else warned
        self.pid = os.getpid()
        self.forked = False  # whether this is a copy, in a fork
        self.lock = threading.Lock()
        self.streams: Dict[int, Stream] = {}
        self.next_stream = 1
        self.latest = Stream(0)  # from which a batch was taken last
        self.slots: List[Tuple[mmap.mmap, int, Any]] = []  # memory, position, type
        self.leases = Leases()  # of slots
        self.broken = False
        self._calls: Optional[Calls] = None
        self.checked = time.monotonic()
        self.on_wait: Callable[[float], None] = lambda seconds: None  # receives the duration of each wait for a message
        self.timeout = timeout
        self.table: Dict[str, Any] = {}
        self.workers: Any = None  # that run the transforms of Streams, and end with the process
        self.in_loop: Callable[[], Any] = lambda: None  # a weak reference to what runs them without workers, since they may refer to the Loader
        self.temporary = name_for_go()
        self.process, self.socket = launch(folder)
        self.received = Receiver(self.socket, _READ_SIZE)
        self.longest = max_message_values(self.socket) - 3  # of a list in a message
        try:
            self.socket.settimeout(timeout or None)
            self.table = self.calls().call({**options, **timeout_fields(timeout), "Parent": self.pid, "Temporary": self.temporary})
        except Ended:
            died = self._died()
            self.close()
            raise died from None
        except BaseException:
            self.close()
            raise
        self.window: int = self.table["window"]
        self._expect_columns()
        _feeds.add(self)

    def describe(self) -> None:
        """Complete the table with the columns that the transforms of Streams make."""
        table = self.calls().call({"Describe": True})
        self.table.update({name: table[name] for name in ("columns", "stored", "names", "classes")})
        self._expect_columns()

    def _expect_columns(self) -> None:
        self.table["columns"] = self.table["columns"] or []
        ragged = sum((c.get("shape") or [0])[0] < 0 for c in self.table["columns"])
        kept = sum(c["kind"] == "kept" for c in self.table["columns"])
        lookups = sum("lookup" in c for c in self.table["columns"])
        layout = struct.Struct("=%dq" % (5 + len(self.table["columns"]) + 2 * ragged + (1 + ITEM_AXES) * kept + lookups))
        self.unpack = layout.unpack

    def connect(self) -> Calls:
        """Return a new socket for calls. Forks can ask for one, too."""
        return connect(self.socket, self.warned, _SOCKET)

    def calls(self) -> Calls:
        """Return this process's socket for calls."""
        if self._calls is None or not self._calls.is_usable():
            self._calls = self.connect()
            self._calls.set_timeout(self.timeout, self._timed_out)
            self._calls.meanwhile = self.meanwhile
            # The process has already adopted the rejected state, and would not warn about it again.
            self._calls.on_resume_error = self.close
        return self._calls

    def meanwhile(self, waiting: socket.socket) -> bool:
        """If the loop runs the transforms of Streams, run them until a socket has data, and return True. It may raise socket.timeout."""
        in_loop = None if self.forked else self.in_loop()
        if in_loop is not None:
            in_loop.work_until(waiting, self.timeout)
        return in_loop is not None

    def waiting(self) -> str:
        """Say what the process waits for, after a timeout. Return "" if it doesn't wait."""
        cause = query_wait_reason(self.connect(), self.process.pid)
        if self.workers is not None:  # one may hang, so the next pass starts others
            self.workers.print_stacks()
            self.workers.abort()
        return cause

    def _timed_out(self, cause: str = "") -> RuntimeError:
        return timeout_error("Loader", self.timeout, bool(self.table), cause or self.waiting())

    def add_step(self, stream: Stream, samples: List[int]) -> None:
        """Give a stream the next step of the user's sampler."""
        self._check()
        self._send_list(_STEP, stream, samples)

    def asks(self, stream: Stream, step: int) -> bool:
        """Wait for the next batch of a stream, which is this step's. Return True if it has a bad row, and needs allow first."""
        self._check()
        try:
            if not stream.messages:
                self._wait(stream, step)
        except BaseException:
            self.close()  # as in take
            raise
        return step in stream.asking

    def allow(self, stream: Stream, rows: bytes) -> None:
        """Tell a stream the set of rows that the user's sampler allows."""
        self._send_list(_ALLOWED, stream, array.array("q", rows + bytes(-len(rows) % 8)))
        stream.asking.clear()

    def _check(self) -> None:
        if self.forked:
            raise RuntimeError(FORKED % self.pid)
        if self.broken:
            raise RuntimeError(
                "This iterator was shut down because another iteration over the same Loader failed. Call iter(loader) "
                "again."
            )

    def start(self, epoch: int, skip: int, end: int) -> Stream:
        """Start to read the epochs before end."""
        with self.lock:
            stream = Stream(self.next_stream)
            self.next_stream += 1
            self.streams[stream.id] = stream
        self._give_back(0, 0)  # earlier passes may have been too short to do it
        self._send(_START, stream.id, epoch, skip, end)
        return stream

    def alive(self) -> bool:
        """Report whether the process can start another stream."""
        return not self.broken and self.process.poll() is None

    def end(self, stream: Stream) -> None:
        """Stop to read a stream."""
        if self.forked or self.broken or self.streams.pop(stream.id, None) is None:
            return
        try:
            for message in stream.messages:
                self._discard(message)
            self._send(_END, stream.id)
        except RuntimeError:
            self.close()  # the process has died: the next loop starts another

    def take(self, stream: Stream) -> Tuple[Any, Tuple[int, ...], bool]:
        """Return the memory of the next batch, its message, and whether the program keeps earlier batches.

        The memory is used again when nothing refers to it any more.
        """
        if self.forked or self.broken:
            self._check()
        try:
            now = time.monotonic()
            if now - self.checked > 0.2:
                # Notice a dead process even if it has left batches.
                self.checked = now
                if self.process.poll() is not None:
                    raise self._died()
            if not stream.messages:
                self._wait(stream)
            message = self.unpack(stream.messages.popleft())
            slot = message[1]
            memory, position, kind = self.slots[slot]
            buffer = kind.from_buffer(memory, position)
            in_use = self.leases.add(buffer, slot)
            if self.broken:  # another thread may have freed the slot's pages
                self._check()
            stream.taken += 1
            self.latest = stream
            if stream.taken * 2 >= self.window:
                taken, stream.taken = stream.taken, 0
                self._give_back(stream.id, taken)
            return buffer, message, in_use > _IN_A_LOOP
        except BaseException:
            # An interrupt may have lost a message. The next loop starts anew.
            has_failed = stream.failure is not None and not stream.messages
            if not (has_failed and self.table["streams"]):  # which would have to transform their windows again
                self.close()
            raise

    def has_batch(self) -> bool:
        """Report whether the latest stream has its next batch, so that take wouldn't wait."""
        if self.forked or self.broken:
            return False
        if self.latest.messages:
            return True
        poll = select.poll()
        poll.register(self.socket, select.POLLIN)
        with self.lock, suppress(ConnectionResetError):  # take reports that the process has died
            return bool(self.received.messages or poll.poll(0)) and self.received.peek(8) == struct.pack("=q", self.latest.id)
        return False

    def close(self) -> None:
        """End the process. Batches stay valid."""
        if os.getpid() != self.pid:
            return
        self.broken = True
        kill(self.process)
        with suppress(OSError):
            os.unlink(self.temporary)
        self.socket.close()
        while self.received.descriptors:
            os.close(self.received.descriptors.popleft())
        if self._calls is not None:
            self._calls.socket.close()
            self._calls = None  # which refers to this Feed
        self._free_slots()
        if self.workers is not None:
            self.workers.close()

    def _free_slots(self) -> None:
        """Free the slots that aren't in use. A kept batch, or a fork, would else keep all that are in its file."""
        slots, self.slots = self.slots, []
        if not slots:
            return
        used: Dict[mmap.mmap, List[Tuple[int, int]]] = {memory: [] for memory, _, _ in slots}
        self.leases.collect_released()
        for slot in self.leases.labels():
            memory, position, kind = slots[slot]
            used[memory].append((position, ctypes.sizeof(kind)))
        for memory, blocks in used.items():
            free_pages(memory, blocks)
        self.leases = Leases()  # which closes the pipes of forks

    def _give_back(self, stream: int, taken: int) -> None:
        """Tell the process how many batches of a stream were taken, and which slots are free."""
        slots = self.leases.collect_released()
        while len(slots) > self.longest:
            self._send(_TAKEN, 0, 0, *slots[-self.longest:])
            del slots[-self.longest:]
        self._send(_TAKEN, stream, taken, *slots)

    def _discard(self, message: bytes) -> None:
        self._send(_TAKEN, 0, 0, _two(message)[1])

    def _wait(self, stream: Stream, step: Optional[int] = None) -> None:
        """Receive messages until there is one for the stream, or until a step of it asks."""
        with self.lock:
            while not stream.messages and step not in stream.asking:
                if stream.failure is not None:
                    raise decode_failure(stream.failure)
                message = self._receive()
                kind, other = _two(message)
                if kind == stream.id:
                    stream.messages.append(message)
                elif kind == _MEMORY:
                    self._map(other, array.array("q", message)[2])
                elif kind == _WARNING:
                    warn_once(message[16:].decode(), self.warned, WARNING_CATEGORIES[other])
                elif kind == _FAILED:
                    if other in self.streams:
                        self.streams[other].failure = json.loads(message[16:])
                elif kind == _ASKS:
                    if other in self.streams:
                        self.streams[other].asking.add(array.array("q", message)[2])
                elif kind in self.streams:
                    self.streams[kind].messages.append(message)
                else:
                    self._discard(message)

    def _map(self, size: int, count: int) -> None:
        """Map new memory, whose descriptor has come with its message."""
        fd = self.received.descriptors.popleft()
        try:
            memory = mmap.mmap(fd, size * count)
        finally:
            os.close(fd)
        # Plain arrays of ctypes can't have weak references.
        kind = type("Slot", (ctypes.c_char * size,), {})
        self.slots.extend((memory, i * size, kind) for i in range(count))

    def _receive(self) -> bytes:
        try:
            while not self.received.messages:
                began = time.perf_counter()
                self.meanwhile(self.socket)
                self.received.read()
                self.on_wait(time.perf_counter() - began)
        except (EOFError, ConnectionResetError):
            raise self._died() from None
        except socket.timeout:
            raise self._timed_out() from None
        return self.received.messages.popleft()

    def _send(self, *values: int) -> None:
        try:
            send(self.socket, values)
        except ConnectionError:
            raise self._died() from None

    def _send_list(self, kind: int, stream: Stream, values: Sequence[int]) -> None:
        """Send a list in as many messages as it needs. Each says whether another follows."""
        for start in range(0, len(values) or 1, self.longest):
            end = start + self.longest
            self._send(kind, stream.id, end < len(values), *values[start:end])

    def _died(self) -> RuntimeError:
        return died(self.process, "iterate over the Loader again (to keep the current position, first call loader.load_state_dict(loader.state_dict()))")
