"""Send messages and descriptors over a Unix stream socket. A message travels in a frame, which begins with its length in bytes."""

from __future__ import annotations

import array
import errno
import socket
import struct
import time
from collections import deque
from collections.abc import Sequence
from contextlib import suppress

# Not all systems have these, and the package must import on all.
DONT_WAIT, NO_SIGNAL, _CLOSE_ON_EXEC, _LOST_CONTROL = (
    int(getattr(socket, "MSG_" + name, 0)) for name in ("DONTWAIT", "NOSIGNAL", "CMSG_CLOEXEC", "CTRUNC")
)

MOST_BYTES = 1 << 30  # of one system call. macOS refuses 2 GiB.
_LENGTH = struct.Struct("=q")
_CONTROL_SIZE = 256  # bytes, for about 60 descriptors
_LINUX_BUFFER = 200 << 10  # about its default size for the buffer of a socket. That of macOS is 8 KiB.
_HUNG_UP = (errno.ENOTCONN, errno.EPROTOTYPE)  # what macOS may report while the other end closes


def socket_pair() -> tuple[socket.socket, socket.socket]:
    """Return two connected sockets that block, whatever default the program has set."""
    pair = socket.socketpair()
    for end in pair:
        end.settimeout(None)
        widen(end, _LINUX_BUFFER)
    return pair


def widen(end: socket.socket, size: int) -> None:
    """Ask for buffers of at least this size. Smaller ones only make the processes take turns more often."""
    for option in socket.SO_SNDBUF, socket.SO_RCVBUF:
        with suppress(OSError):
            if end.getsockopt(socket.SOL_SOCKET, option) < size:
                end.setsockopt(socket.SOL_SOCKET, option, size)


def has_hung_up(error: BaseException) -> bool:
    """Report whether an error of a socket says that its other end is closed."""
    return isinstance(error, ConnectionError) or (isinstance(error, OSError) and error.errno in _HUNG_UP)


def frame_of(message: bytes) -> bytes:
    """Return the frame of a message."""
    return _LENGTH.pack(len(message)) + message


def send(to: socket.socket, message: bytes, descriptors: Sequence[int] = ()) -> None:
    """Send a message, and wait if the socket is full. Raise ConnectionError if the other end is closed."""
    frame = frame_of(message)
    try:
        sent = _send_with(to, frame, descriptors) if descriptors else to.send(frame, NO_SIGNAL)
        if sent < len(frame):
            to.sendall(frame[sent:], NO_SIGNAL)
    except OSError as error:
        if error.errno in _HUNG_UP:
            raise BrokenPipeError from None
        raise


def _send_with(to: socket.socket, frame: bytes, descriptors: Sequence[int]) -> int:
    """Send descriptors with the start of a frame, and return how many bytes are sent."""
    control = [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", descriptors))]
    while True:
        try:
            return to.sendmsg([frame], control, NO_SIGNAL)
        except OSError as error:
            if error.errno != errno.EMSGSIZE:  # macOS doesn't wait until a full socket has room for descriptors
                raise
        time.sleep(0.001)


def receive_one(end: socket.socket) -> bytearray | None:
    """Return the next message, or None if it hasn't begun to arrive. Unlike a Receiver, read nothing beyond it."""
    try:
        end.recv(1, socket.MSG_PEEK | DONT_WAIT)
    except BlockingIOError:
        return None
    return receive_exactly(end, _LENGTH.unpack(receive_exactly(end, _LENGTH.size))[0])


def receive_exactly(end: socket.socket, size: int) -> bytearray:
    """Wait for size bytes. Raise ConnectionError if the other end closes first."""
    data, got = bytearray(size), 0
    while got < size:
        more = end.recv_into(memoryview(data)[got:], min(size - got, MOST_BYTES), socket.MSG_WAITALL)
        if not more:
            raise ConnectionResetError
        got += more
    return data


class Receiver:
    """Collects the messages and descriptors that arrive on a socket, in their order. A descriptor is never later than its message."""

    def __init__(self, end: socket.socket, read_size: int) -> None:
        self.messages: deque[bytes] = deque()
        self.descriptors: deque[int] = deque()
        self._socket = end
        self._read_size = read_size
        self._begun = bytearray()  # the start of a frame

    def read(self, flags: int = 0) -> None:
        """Read once, which may complete any number of messages. Raise EOFError if the other end is closed."""
        try:
            data, control, result, _ = self._socket.recvmsg(self._read_size, _CONTROL_SIZE, flags | _CLOSE_ON_EXEC)
        except ConnectionError:
            raise EOFError from None
        if not data:
            raise EOFError
        for _, _, numbers in control:
            self.descriptors.extend(array.array("i", numbers))
        if result & _LOST_CONTROL:  # later descriptors would be taken for the lost one
            raise OSError(
                errno.EMFILE,
                "Too many open files to map more shared memory. Increase the limit with `ulimit -n`, or keep fewer "
                "batches in memory.",
            )
        if self._begun:
            self._begun += data
            if len(self._begun) < 8 or len(self._begun) < 8 + _LENGTH.unpack_from(self._begun)[0]:
                return
            data = bytes(self._begun)
            self._begun.clear()
        start = 0
        while start + 8 <= len(data) and (end := start + 8 + _LENGTH.unpack_from(data, start)[0]) <= len(data):
            self.messages.append(data[start + 8 : end])
            start = end
        if start < len(data):
            self._begun += data[start:]

    def peek(self, size: int) -> bytes:
        """Return at most so many bytes of the next message, if it has begun to arrive. It reads nothing, and the socket must be readable."""
        if self.messages:
            return self.messages[0][:size]
        return (bytes(self._begun[: 8 + size]) + self._socket.recv(8 + size, socket.MSG_PEEK))[8 : 8 + size]
