"""Simulates slow storage by mounting a directory through bench/slowfs."""

import ctypes
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from .recipe import Job
from .runner import Failure

FLAGS = os.environ.get("SHARDFEED_BENCH_MOUNT", "-latency 5ms")
# The search path for programs, including the directory in which bench/peers/setup installs versitygw.
PATH = os.pathsep.join([*os.get_exec_path(), str(Path(sys.prefix).parent / "bin")])
CLONE_NEWNS, MS_REC, MS_PRIVATE = 0x20000, 0x4000, 0x40000


def build(job: Job) -> None:
    try:
        subprocess.run(
            ["go", "build", "-o", job.scratch / "slowfs"], cwd=Path(__file__).parents[1] / "slowfs", check=True
        )
    except (OSError, subprocess.CalledProcessError) as error:
        raise Failure(f"failed to build bench/slowfs: {error}") from error


@contextmanager
def mounted(job: Job, folder: Path, flags: str = FLAGS) -> Iterator[tuple[Path, Callable[[], int]]]:
    """Mount folder as slow storage with a cold cache, and yield the mount point and a byte counter.

    The counter is a function that returns the number of bytes read since it was last called.

    This process moves to a private mount namespace. The kernel removes the namespace when its last process exits,
    even if that process is killed.
    """
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.unshare(CLONE_NEWNS) or libc.mount(None, b"/", None, ctypes.c_ulong(MS_REC | MS_PRIVATE), None):
        raise Failure(
            f"can't mount: no mount namespace ({os.strerror(ctypes.get_errno())}); run as root, or under unshare -r"
        )
    view = tempfile.mkdtemp(dir=job.scratch)
    command = ["env", f"PATH={PATH}", str(job.scratch / "slowfs"), *flags.split(), str(folder), view]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as server:
        answers = server.stdout
        assert answers

        def bytes_read() -> int:
            print("{}", file=server.stdin, flush=True)
            return int(json.loads(answers.readline())["Bytes"])

        try:
            greeting = answers.readline()
            if not greeting.startswith("{"):
                raise Failure(f"can't mount: {greeting}")
            yield Path(view), bytes_read
        finally:
            server.kill()  # closing the server's stdin is not enough, because forked workers may hold it open
