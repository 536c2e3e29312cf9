"""Send pickled messages and file descriptors over a stream socket."""

import pickle
import socket
from collections.abc import Sequence
from typing import Any

from ..._base import frames

_PICKLE_PROTOCOL = 5


class Channel:
    """One end of the socket between the training process and a worker.

    The worker uses send, which may block. The training process must never block, so it uses post and flush.
    """

    def __init__(self, sock: socket.socket, blocking: bool) -> None:
        # Set the mode on the socket, because macOS ignores the per-call flag (MSG_DONTWAIT) when sending.
        sock.setblocking(blocking)
        self.socket = sock
        self.unsent = bytearray()  # posted bytes that did not fit into the socket yet
        self._receiver = frames.Receiver(sock, 1 << 16)  # splits the incoming bytes into messages
        self.descriptors = self._receiver.descriptors  # the file descriptors received so far

    def send(self, message: object, descriptors: Sequence[int] = ()) -> None:
        """Send a message and optional file descriptors, blocking while the socket buffer is full."""
        frames.send(self.socket, pickle.dumps(message, _PICKLE_PROTOCOL), descriptors)

    def post(self, message: object) -> None:
        """Send a message without blocking. Bytes that do not fit in the socket are buffered until flush() is called."""
        self.unsent += frames.frame_of(pickle.dumps(message, _PICKLE_PROTOCOL))
        self.flush()

    def flush(self) -> None:
        """Send as much of the unsent data as possible without blocking."""
        try:
            sent = self.socket.send(self.unsent, frames.NO_SIGNAL)
            del self.unsent[:sent]
        except BlockingIOError:
            pass  # the socket is full
        except OSError as error:
            if not frames.has_hung_up(error):
                raise
            self.unsent.clear()  # the other end has closed, which receive will report as EOFError

    def receive(self) -> list[Any]:
        """Read without blocking, and return any complete messages. Raise EOFError if the peer has closed the socket."""
        try:
            self._receiver.read(frames.DONT_WAIT)
        except BlockingIOError:
            return []
        messages = [pickle.loads(message) for message in self._receiver.messages]
        self._receiver.messages.clear()
        return messages
