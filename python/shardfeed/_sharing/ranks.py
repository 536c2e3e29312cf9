"""Let the processes of one user on a Linux machine keep a single copy of identical data.

The first process binds an abstract socket whose name has the data's size and checksum. It never accepts a connection.
A later process connects only to learn that owner's pid, and then opens the owner's file through /proc. So no process
waits for another, no thread is needed, and the name disappears with its owner.

The kernel lets only the same user, or root, open a file through /proc. Anyone can bind the name, so the later process
trusts a file only if it belongs to the same user, is sealed against changes, and contains the same bytes.
"""

import fcntl
import os
import socket
import struct
import weakref
from contextlib import suppress

from .blocks import FILE_LABEL, Block

_ADD_SEALS, _GET_SEALS, _ALL_SEALS = 1033, 1034, 15  # Conda's Python may lack these constants of fcntl
_CREDENTIALS = struct.Struct("iII")  # a struct ucred: the pid, uid and gid


def deduplicate_block(block: Block, checksum: int) -> Block:
    """Return a mapping of another process's memory block with the same contents as `block`, to save memory.

    If there is none, return `block` itself, and try to advertise it to other processes under its size and `checksum`.
    """
    assert block.descriptor is not None
    name = f"\0{FILE_LABEL}-{os.geteuid()}-{len(block.data)}-{checksum}"
    with suppress(OSError), socket.socket(socket.AF_UNIX) as sock:  # any failure just leaves a separate copy
        fcntl.fcntl(block.descriptor, _ADD_SEALS, _ALL_SEALS)
        sock.setblocking(False)
        try:
            sock.bind(name)
        except OSError:  # another process has the name
            sock.connect(name)
            pid, uid, _ = _CREDENTIALS.unpack(sock.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size))
            return _find_identical_block(pid, block) if uid == os.geteuid() else block
        sock.listen(socket.SOMAXCONN)
        weakref.finalize(block, os.close, sock.detach())
    return block


def _find_identical_block(pid: int, block: Block) -> Block:
    """Search process `pid` for an in-memory file with the same contents as `block`, and return a mapping of it.

    Return `block` itself if there is no such file.
    """
    for entry in os.listdir(f"/proc/{pid}/fd"):
        path = f"/proc/{pid}/fd/{entry}"
        with suppress(OSError):  # the owner may close its files at any time
            if not os.readlink(path).startswith(f"/memfd:{FILE_LABEL}"):
                continue
            with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb", 0) as file:
                if not _is_candidate_file(file.fileno(), block):
                    continue
                other = Block.from_file(file.fileno())
            if other.data.cast("q") == block.data.cast("q"):  # comparing words is faster than comparing bytes
                return other
    return block


def _is_candidate_file(descriptor: int, block: Block) -> bool:
    """Report whether the file `descriptor` could be a trustworthy duplicate of `block`.

    It must be a different file of the same size, sealed against writes, and owned by the current user.
    """
    assert block.descriptor is not None
    is_sealed = fcntl.fcntl(descriptor, _GET_SEALS) & _ALL_SEALS == _ALL_SEALS
    status = os.fstat(descriptor)
    if not is_sealed or status.st_uid != os.geteuid():
        return False
    return status.st_size == len(block.data) and not os.path.samestat(status, os.fstat(block.descriptor))
