"""Simulate macOS on Linux, by hiding Linux-only APIs and imposing macOS's socket limitations.

conftest.py imports this file if SHARDFEED_PORTABLE=1, and so do the programs that test_portable.py runs. Tests may
still use Linux APIs to inspect processes: those calls fail only when the shardfeed package makes them.
"""

import errno
import fcntl
import itertools
import mmap
import os
import socket
import sys

_BUFFER = 4096  # Linux doubles the requested size


def _caller_is_shardfeed(depth):
    return sys._getframe(depth + 1).f_globals.get("__name__", "").startswith("shardfeed")


def _reject_linux_only_calls(event, arguments):
    """An audit hook that rejects Linux-only calls. It raises SystemExit, which shardfeed does not catch."""
    if event in ("open", "os.listdir", "os.scandir", "glob.glob") and str(arguments[0]).startswith("/proc"):
        if any(_caller_is_shardfeed(depth) for depth in (1, 2) if sys._getframe(depth).f_back):
            raise SystemExit(f"macOS has no {arguments[0]}")
    elif event == "ctypes.dlsym" and arguments[1] == "memfd_create":
        raise SystemExit("macOS has no memfd_create")
    elif event == "fcntl.fcntl" and arguments[1] >= 1024 and arguments[1] != fcntl.F_DUPFD_CLOEXEC:
        raise SystemExit(f"macOS has no fcntl {arguments[1]}")


def _hide_from_shardfeed(module, name):
    """Make the function `module.name` raise AttributeError when shardfeed calls it."""
    function = getattr(module, name)

    def hidden(*arguments):
        if _caller_is_shardfeed(1):
            raise AttributeError(f"macOS has no {name}")
        return function(*arguments)

    setattr(module, name, hidden)


_socketpair, _setsockopt, _send, _sendmsg = (
    socket.socketpair,
    socket.socket.setsockopt,
    socket.socket.send,
    socket.socket.sendmsg,
)
_is_full = itertools.cycle([True, False])


def socketpair(family=socket.AF_UNIX, type=socket.SOCK_STREAM, proto=0):
    if type == socket.SOCK_SEQPACKET:
        raise OSError(errno.EPROTONOSUPPORT, "Protocol not supported")
    pair = _socketpair(family, type, proto)
    for end in pair:
        _setsockopt(end, socket.SOL_SOCKET, socket.SO_SNDBUF, _BUFFER)
    return pair


def setsockopt(self, level, option, *value):
    if self.family == socket.AF_UNIX and option == socket.SO_SNDBUF:
        raise OSError(errno.ENOBUFS, "No buffer space available")
    _setsockopt(self, level, option, *value)


def send(self, data, flags=0):
    return _send(self, data, flags & ~socket.MSG_DONTWAIT)


def sendmsg(self, buffers, control=(), *rest):
    if control and _caller_is_shardfeed(1) and next(_is_full):
        raise OSError(errno.EMSGSIZE, "Message too long")
    return _sendmsg(self, buffers, control, *rest)


socket.socketpair = socketpair
socket.socket.setsockopt, socket.socket.send, socket.socket.sendmsg = setsockopt, send, sendmsg
for _name in "sched_getaffinity", "memfd_create", "pidfd_open":
    if hasattr(os, _name):
        _hide_from_shardfeed(os, _name)
for _module, _name in (fcntl, "F_SETSIG"), (mmap, "MADV_REMOVE"), (mmap, "MADV_HUGEPAGE"), (socket, "MSG_CMSG_CLOEXEC"):
    vars(_module).pop(_name, None)
sys.addaudithook(_reject_linux_only_calls)
