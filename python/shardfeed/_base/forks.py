"""Protect forked children from locks and file descriptors that other threads were using during the fork.

Only the forking thread exists in the child. A lock that a different thread held at that moment stays locked in the
child forever, and a descriptor that such a thread was about to close stays open there.
"""

import os
import threading
from collections.abc import Callable

# Hold this lock from creating a subprocess's pipes and sockets until our copies of its ends are closed. Forks wait for
# the lock. Otherwise a fork could inherit a pipe that subprocess.Popen reads until EOF, and Popen would hang.
starting_child = threading.RLock()


def after_fork(function: Callable[[], None]) -> Callable[[], None]:
    """Register a function to be called in the child after every fork. Use it as a decorator."""
    if hasattr(os, "register_at_fork"):  # not available on Windows
        os.register_at_fork(after_in_child=function)
    return function


if hasattr(os, "register_at_fork"):  # not available on Windows
    os.register_at_fork(
        before=starting_child.acquire, after_in_parent=starting_child.release, after_in_child=starting_child.release
    )
