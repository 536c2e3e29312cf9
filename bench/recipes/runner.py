"""Runs each system in a child process, which is suspended while other systems are measured."""

import atexit
import gc
import multiprocessing
import os
import shutil
import signal
import tempfile
import traceback
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

import psutil

from .meter import process_tree
from .recipe import Job, Setting, Turn

PATIENCE = 90.0  # base timeout for a turn, in seconds


class Failure(Exception):
    """Raised when a system cannot produce a result. The benchmark continues with the remaining systems."""


def serve(pipe: Any, run: Callable[..., Iterator[Turn]], job: Job, setting: Setting, cache: str) -> None:
    os.setpgid(0, 0)  # Ctrl-C then reaches only the parent, which terminates this process
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    gc.freeze()  # otherwise the first collection triggers copy-on-write for all inherited objects
    atexit._clear()  # discard the exit handlers inherited from the parent
    with open(job.root / "log.txt", "a") as log:
        os.dup2(log.fileno(), 1)
        os.dup2(log.fileno(), 2)
    os.environ["SHARDFEED_CACHE"] = cache
    multiprocessing.set_start_method("fork", force=True)
    turns = None
    try:
        while pipe.recv():
            turns = turns or run(job, **setting)
            pipe.send(next(turns))
    except Exception as error:
        traceback.print_exc()
        pipe.send(f"{type(error).__name__}: {error}".splitlines()[0])
    del turns
    gc.collect()
    atexit._run_exitfuncs()  # peers free their shared memory in exit handlers, which multiprocessing does not run


class Runner:
    """Runs one system with one setting in a child process.

    The process starts on the first call to turn, and restarts if turn is called after close.
    """

    def __init__(self, run: Callable[..., Iterator[Turn]], job: Job, setting: Setting, spawn: bool) -> None:
        self.run, self.job, self.setting = run, job, setting
        self.context: Any = multiprocessing.get_context("spawn" if spawn else "fork")
        self.process: Any = None
        self.process_tree: list[Any] = []

    def start(self) -> None:
        self.cache = tempfile.mkdtemp(dir=self.job.scratch)
        self.pipe, child_pipe = self.context.Pipe()
        process = self.context.Process(target=serve, args=(child_pipe, self.run, self.job, self.setting, self.cache))
        process.start()
        self.process = process
        child_pipe.close()

    def send(self, number: int) -> None:
        for process in self.process_tree:
            with suppress(psutil.NoSuchProcess):
                # Skip the resource tracker, which frees the shared memory of killed processes and then exits.
                if "multiprocessing.resource_tracker" not in " ".join(process.cmdline()):
                    process.send_signal(number)

    def turn(self) -> Turn:
        if not self.process:
            self.start()
        self.send(signal.SIGCONT)
        try:
            self.pipe.send(True)
            timeout = PATIENCE + 2 * self.job.seconds
            answer: Turn | str = self.pipe.recv() if self.pipe.poll(timeout) else f"no answer within {timeout:.0f} s"
        except (EOFError, ConnectionError):
            answer = "its process has died"
        finally:
            with suppress(psutil.NoSuchProcess):
                self.process_tree = process_tree(self.process.pid)
        if isinstance(answer, str):
            self.close()
            raise Failure(answer)
        self.send(signal.SIGSTOP)
        return answer

    def close(self) -> None:
        if not self.process:
            return
        self.send(signal.SIGCONT)
        with suppress(ConnectionError):
            self.pipe.send(False)
        self.process.join(min(3, PATIENCE))
        self.send(signal.SIGKILL)
        self.process.kill()
        self.process.join()
        self.pipe.close()
        self.process, self.process_tree = None, []
        shutil.rmtree(self.cache, ignore_errors=True)
