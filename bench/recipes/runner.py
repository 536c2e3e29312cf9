"""Runs a system in a process that is suspended while the others have their turn."""

from __future__ import annotations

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

from .meter import family
from .recipe import Job, Setting, Turn

PATIENCE = 90.0  # seconds for a turn


class Failure(Exception):
    """A system gives no result. The others go on."""


def serve(pipe: Any, run: Callable[..., Iterator[Turn]], job: Job, setting: Setting, cache: str) -> None:
    os.setpgid(0, 0)  # Ctrl-C reaches only the parent, which ends this process
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    gc.freeze()  # or the first collection copies all inherited objects
    atexit._clear()  # the parent's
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
    atexit._run_exitfuncs()  # peers free their shared memory there, and multiprocessing skips it


class Runner:
    """A system with one setting. Its process starts with the first turn, and again after close."""

    def __init__(self, run: Callable[..., Iterator[Turn]], job: Job, setting: Setting, spawn: bool) -> None:
        self.run, self.job, self.setting = run, job, setting
        self.context: Any = multiprocessing.get_context("spawn" if spawn else "fork")
        self.process: Any = None
        self.family: list[Any] = []

    def start(self) -> None:
        self.cache = tempfile.mkdtemp(dir=self.job.scratch)
        self.pipe, theirs = self.context.Pipe()
        process = self.context.Process(target=serve, args=(theirs, self.run, self.job, self.setting, self.cache))
        process.start()
        self.process = process
        theirs.close()

    def send(self, number: int) -> None:
        for process in self.family:
            with suppress(psutil.NoSuchProcess):
                # The tracker frees the shared memory of killed processes, and then ends by itself.
                if "multiprocessing.resource_tracker" not in " ".join(process.cmdline()):
                    process.send_signal(number)

    def turn(self) -> Turn:
        if not self.process:
            self.start()
        self.send(signal.SIGCONT)
        try:
            self.pipe.send(True)
            patience = PATIENCE + 2 * self.job.seconds
            answer: Turn | str = self.pipe.recv() if self.pipe.poll(patience) else f"no answer within {patience:.0f} s"
        except (EOFError, ConnectionError):
            answer = "its process has died"
        finally:
            with suppress(psutil.NoSuchProcess):
                self.family = family(self.process.pid)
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
        self.process, self.family = None, []
        shutil.rmtree(self.cache, ignore_errors=True)
