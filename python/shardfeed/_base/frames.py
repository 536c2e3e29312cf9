"""Send messages and file descriptors over a Unix stream socket.

Each message is sent as a frame: an 8-byte header with the message's length, followed by the message.
"""

import array
import errno
import socket
import struct
import time
from collections import deque
from collections.abc import Sequence
from contextlib import suppress

# These flags default to 0, so that the package can be imported on systems that don't have them.
DONT_WAIT = int(getattr(socket, "MSG_DONTWAIT", 0))
NO_SIGNAL = int(getattr(socket, "MSG_NOSIGNAL", 0))
_CLOSE_ON_EXEC = int(getattr(socket, "MSG_CMSG_CLOEXEC", 0))
_CONTROL_TRUNCATED = int(getattr(socket, "MSG_CTRUNC", 0))

MOST_BYTES = 1 << 30  # the maximum transfer per system call; macOS rejects 2 GiB
_LENGTH = struct.Struct("=q")
_HEADER_SIZE = _LENGTH.size
_CONTROL_SIZE = 256  # enough bytes of ancillary data for about 60 descriptors
_LINUX_BUFFER = 200 << 10  # roughly Linux's default socket buffer size; macOS defaults to only 8 KiB
_DISCONNECT_ERRNOS = (errno.ENOTCONN, errno.EPROTOTYPE)  # what macOS may report while the other end closes


def socket_pair() -> tuple[socket.socket, socket.socket]:
    """Return a pair of connected blocking sockets, regardless of socket.setdefaulttimeout."""
    pair = socket.socketpair()
    for end in pair:
        end.settimeout(None)
        widen(end, _LINUX_BUFFER)
    return pair


def widen(end: socket.socket, size: int) -> None:
    """Try to enlarge a socket's buffers to at least this size. A failure only affects performance."""
    for option in socket.SO_SNDBUF, socket.SO_RCVBUF:
        with suppress(OSError):
            if end.getsockopt(socket.SOL_SOCKET, option) < size:
                end.setsockopt(socket.SOL_SOCKET, option, size)


def has_hung_up(error: BaseException) -> bool:
    """Report whether a socket error means that the other end is closed."""
    return isinstance(error, ConnectionError) or (isinstance(error, OSError) and error.errno in _DISCONNECT_ERRNOS)


def frame_of(message: bytes) -> bytes:
    """Return `message` prefixed with its length."""
    return _LENGTH.pack(len(message)) + message


def send(to: socket.socket, message: bytes, descriptors: Sequence[int] = ()) -> None:
    """Send a message, and wait if the socket is full. Raise ConnectionError if the other end is closed."""
    frame = frame_of(message)
    try:
        sent = _send_with_descriptors(to, frame, descriptors) if descriptors else to.send(frame, NO_SIGNAL)
        if sent < len(frame):
            to.sendall(frame[sent:], NO_SIGNAL)
    except OSError as error:
        if error.errno in _DISCONNECT_ERRNOS:
            raise BrokenPipeError from None
        raise


def _send_with_descriptors(to: socket.socket, frame: bytes, descriptors: Sequence[int]) -> int:
    """Send file descriptors along with the first bytes of `frame`, and return the number of bytes sent."""
    control = [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", descriptors))]
    while True:
        try:
            return to.sendmsg([frame], control, NO_SIGNAL)
        except OSError as error:
            if error.errno != errno.EMSGSIZE:  # macOS reports this instead of blocking when the socket is full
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
    """Collects the messages and file descriptors that arrive on a socket, in order.

    A descriptor always arrives no later than the message that it was sent with.
    """

    def __init__(self, end: socket.socket, read_size: int) -> None:
        self.messages: deque[bytes] = deque()
        self.descriptors: deque[int] = deque()
        self._socket = end
        self._read_size = read_size
        self._partial = bytearray()  # the start of a frame that has not fully arrived yet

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
        if result & _CONTROL_TRUNCATED:  # a descriptor was dropped, so later ones would no longer match their messages
            raise OSError(
                errno.EMFILE,
                "Too many open files to map more shared memory. Increase the limit with `ulimit -n`, or keep fewer "
                "batches in memory.",
            )

        # If an earlier read ended in the middle of a frame, wait until that frame is complete.
        if self._partial:
            self._partial += data
            received = len(self._partial)
            if received < _HEADER_SIZE or received < _HEADER_SIZE + _LENGTH.unpack_from(self._partial)[0]:
                return
            data = bytes(self._partial)
            self._partial.clear()

        # Split off the complete frames, and keep the remainder for the next read.
        start = 0
        while (body := start + _HEADER_SIZE) <= len(data):
            end = body + _LENGTH.unpack_from(data, start)[0]
            if end > len(data):
                break
            self.messages.append(data[body:end])
            start = end
        if start < len(data):
            self._partial += data[start:]

    def peek(self, size: int) -> bytes:
        """Return up to size bytes of the next message without consuming them. The socket must be readable."""
        if self.messages:
            return self.messages[0][:size]
        end = _HEADER_SIZE + size
        frame = bytes(self._partial[:end]) + self._socket.recv(end, socket.MSG_PEEK)
        return frame[_HEADER_SIZE:end]
