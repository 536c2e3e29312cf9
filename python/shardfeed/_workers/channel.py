"""Send pickled messages and descriptors over a stream socket."""

from __future__ import annotations

import array
import pickle
import socket
from collections import deque
from collections.abc import Sequence
from typing import Any

# Not all systems have these, and the package must import on all.
_DONT_WAIT, _CLOSE_ON_EXEC, _NO_SIGNAL = (int(getattr(socket, "MSG_" + name, 0)) for name in ("DONTWAIT", "CMSG_CLOEXEC", "NOSIGNAL"))


class Channel:
    """One end of the socket between the loop and a worker."""

    def __init__(self, end: socket.socket) -> None:
        end.settimeout(None)  # the program may have set a default
        self.socket = end
        self.unsent = bytearray()
        self.descriptors: deque[int] = deque()  # that were received
        self._received = bytearray()

    def send(self, message: object, descriptors: Sequence[int] = ()) -> None:
        """Send a message, and wait if the socket is full."""
        frame = _frame(message)
        if descriptors:
            frame = frame[socket.send_fds(self.socket, [frame], descriptors) :]
        self.socket.sendall(frame)

    def post(self, message: object) -> None:
        """Send a message without waiting. Call flush while something is unsent."""
        self.unsent += _frame(message)
        self.flush()

    def flush(self) -> None:
        """Send as much as the socket takes."""
        try:
            del self.unsent[: self.socket.send(self.unsent, _DONT_WAIT | _NO_SIGNAL)]
        except BlockingIOError:
            pass
        except ConnectionError:
            self.unsent.clear()  # receive reports the end

    def receive(self, wait: bool) -> list[Any]:
        """Read once, and return the messages that are complete. Raise EOFError at the end."""
        try:
            data, control, _, _ = self.socket.recvmsg(1 << 16, 256, _CLOSE_ON_EXEC | (0 if wait else _DONT_WAIT))
        except BlockingIOError:
            return []
        except ConnectionError:
            raise EOFError from None
        if not data:
            raise EOFError
        for _, _, numbers in control:
            self.descriptors.extend(array.array("i", numbers))
        received, messages = self._received, []
        received += data
        while len(received) >= (end := 8 + int.from_bytes(received[:8], "little")):
            messages.append(pickle.loads(received[8:end]))
            del received[:end]
        return messages


def _frame(message: object) -> bytes:
    data = pickle.dumps(message, 5)
    return len(data).to_bytes(8, "little") + data
