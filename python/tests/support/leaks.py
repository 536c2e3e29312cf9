"""Detect resources that a loader has leaked in this process."""

import gc
import os
import threading
from pathlib import Path

import pytest


def open_resources():
    """Return this process's children, file descriptors, shared memory mappings and threads."""
    found = {f"thread {thread.ident}" for thread in threading.enumerate()}
    for task in Path("/proc/self/task").iterdir():
        try:
            found |= {f"child {pid}" for pid in (task / "children").read_text().split()}
        except FileNotFoundError, ProcessLookupError:  # the thread has ended
            pass
    found |= {os.readlink(link) for link in Path("/proc/self/fd").iterdir() if link.exists()}
    return found | {line for line in Path("/proc/self/maps").read_text().splitlines() if line.endswith("(deleted)")}


@pytest.fixture
def left():
    """Yield a function that returns the resources leaked since the test began.

    Garbage collection is disabled during the test, so that it cannot hide a leak.
    """
    gc.collect()
    before = open_resources()
    gc.disable()
    yield lambda: open_resources() - before
    gc.enable()
