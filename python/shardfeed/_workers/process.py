"""The main function of a worker process."""

from __future__ import annotations

import gc
import os
import signal
import socket
import sys
from collections import deque
from collections.abc import Callable
from contextlib import ExitStack, suppress
from typing import Any

from .._batches.step import Step
from .._feed.calls import Calls
from .channel import Channel
from .errors import Failure
from .generators import Generators
from .recipe import NO_ROW, Maker, Recipe
from .seeds import sample_seed, seeder
from .shared import Outbox
from .stack import Stacker


def main(
    end: socket.socket, lifeline: Any, calls: Calls | None, recipe: Recipe, number: int, count: int, epoch: int,
    init: Callable[[int], Any] | None,
) -> None:
    """Make batches until the loop closes the socket.

    The loop sends (ticket, step or None to cancel it, ended loans). It first gets the loan of the
    current row's number, and then (ticket, packed Result or Failure).
    """
    gc.freeze()  # or the collector would copy all pages that a fork shares
    _end_with(lifeline)
    channel, outbox = Channel(end), Outbox()

    def send(message: Any) -> None:
        for stream in sys.stdout, sys.stderr:  # the process may be killed once it has answered
            with suppress(Exception):
                stream.flush()
        channel.send(message, outbox.new_files)
        while outbox.new_files:
            os.close(outbox.new_files.pop())

    with suppress(EOFError, ConnectionError):
        shared = outbox.allocate(16)
        current = memoryview(shared).cast("q")
        current[0] = NO_ROW
        send(outbox.lend(shared))
        stacker, failure = Stacker(outbox.allocate), None
        generators = Generators(recipe.source, in_loop=False)
        try:
            _prepare(recipe, number, count, epoch, stacker)
            if init is not None:
                with generators.seeding():
                    init(number)
        except Exception as error:
            failure = Failure(error, f"the worker_init_fn of worker {number}")
        maker = Maker(recipe, calls, stacker, current, generators)
        tasks: deque[tuple[int, Step]] = deque()
        while True:
            for ticket, step, returned in channel.receive(wait=not tasks):
                outbox.take_back(returned)
                if step is None:
                    tasks = deque(task for task in tasks if task[0] != ticket)
                else:
                    tasks.append((ticket, Step(*step)))
            if tasks:
                ticket, step = tasks.popleft()
                send((ticket, outbox.pack(failure) if failure else _answer(maker, outbox, step)))
    os._exit(0)  # the loop waits, and unloading torch is slow


def _answer(maker: Maker, outbox: Outbox, step: Step) -> Any:
    try:
        return outbox.pack(tuple(maker.make(step)))
    except Failure as failure:
        return outbox.pack(failure)
    except Exception as error:
        return outbox.pack(Failure(error, f"pickling {step.describe()}: return values that can be pickled, or use num_workers=0"))


def _end_with(lifeline: Any) -> None:
    """Have the kernel kill this process and its children when the loop's end of a pipe closes, even if user code hangs."""
    import fcntl

    for number in signal.SIGTTIN, signal.SIGTTOU:  # the terminal would stop a background group that uses it
        signal.signal(number, signal.SIG_IGN)
    os.setpgid(0, 0)
    fcntl.fcntl(lifeline, fcntl.F_SETOWN, -os.getpid())
    fcntl.fcntl(lifeline, fcntl.F_SETSIG, signal.SIGKILL)
    fcntl.fcntl(lifeline, fcntl.F_SETFL, os.O_ASYNC)
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C is for the loop
    signal.signal(signal.SIGTERM, signal.SIG_DFL)  # and so is a handler that saves a checkpoint


def _prepare(recipe: Recipe, number: int, count: int, epoch: int, stacker: Stacker) -> None:
    """Seed the process, and make it look like a worker of torch's DataLoader."""
    seeder("worker", recipe.seed, epoch, recipe.rank)(number)
    if not recipe.tensors and sys.modules.get("torch") is None:
        return
    import torch
    from torch.utils.data._utils import collate, worker

    torch.set_num_threads(1)
    ExitStack().enter_context(torch.autocast("cpu", enabled=False))  # a fork inherits the loop's
    torch.default_generator.manual_seed(sample_seed())
    worker._worker_info = worker.WorkerInfo(id=number, num_workers=count, seed=sample_seed(), dataset=recipe.source.dataset)
    collate.default_collate_fn_map[torch.Tensor] = stacker.stack  # in a worker, torch's function uses /dev/shm
