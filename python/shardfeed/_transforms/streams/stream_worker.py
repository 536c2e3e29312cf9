"""Set up a worker process that runs the transforms of Streams, and run its main loop.

The worker is connected to the reader process, the Go process that reads the files. It repeatedly requests a "job",
which is a group of rows, passes it to a Transformer (jobs.py), and sends back the result.
"""

import os
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from ..._base.hints import UserDataset, WorkerInit
from ..._data.streamed import StreamTransform
from ..._feed import jobs
from ..._feed.calls import Calls, Ended
from ..._random.seeds import seed_loader_worker
from ..._workers.outputs.errors import Failure
from ..._workers.processes.process import flush_output
from ..._workers.tasks.context import WorkerContext, prepare_worker, tune_for_small_rows
from .jobs import Transformer


@dataclass
class TransformSpec:
    """The Stream transforms and settings that a worker needs. It is pickled for workers that aren't forked."""

    transforms: Sequence[StreamTransform]
    seed: int
    epoch: int  # the epoch in which the workers start
    rank: int
    tensors: bool  # whether the Loader returns torch tensors, in which case the workers set up torch
    init: WorkerInit | None  # the worker_init_fn
    dataset: UserDataset  # for torch's get_worker_info

    def start(self, context: WorkerContext) -> Callable[[object], bool]:
        """Initialize this worker process, and return a function that runs its main loop."""
        connection = context.calls
        assert connection is not None
        # Go detects this worker's exit by the socket closing, so no child process may inherit the socket.
        connection.socket.set_inheritable(False)
        os.register_at_fork(after_in_child=connection.socket.close)
        try:
            transformer = self._prepare(context)
        except BaseException:
            connection.socket.close()
            raise
        return lambda _: _serve(connection, transformer)  # the worker's only task is to serve all jobs

    def _prepare(self, context: WorkerContext) -> Transformer:
        """Set up this process like a PyTorch worker, call worker_init_fn, and return the Transformer."""
        os.environ.setdefault("TOKENIZERS_PARALLELISM", "false")  # the workers use all cores already
        tune_for_small_rows()  # tunes malloc and the garbage collector
        # A Transformer may spawn a "trial process", in which it detects a transform's output columns without side
        # effects (stream_trials.py). That process calls recreate to get its own Transformer.
        recreate = partial(self._prepare_trial_process, context.number, context.workers)
        transformer = Transformer(self.transforms, context.status, in_main_process=False, recreate=recreate)
        seed = seed_loader_worker(self.seed, self.epoch, self.rank, context.number)
        prepare_worker(context, seed, self.dataset, self.init, transformer.generators, needs_torch=self.tensors)
        return transformer

    def _prepare_trial_process(self, worker_id: int, num_workers: int) -> Transformer:
        """Initialize the throwaway process that detects a transform's output columns, and return its Transformer.

        The process is set up like its parent, worker `worker_id`, but avoids importing torch just for the setup.
        """
        context = WorkerContext.without_pool(number=worker_id, workers=num_workers)
        return replace(self, tensors=False)._prepare(context)


def _serve(connection: Calls, transformer: Transformer) -> bool:
    """Run transform jobs from `connection` until the reader process exits or tells this worker to stop.

    Always return True, because the training process interprets None as a worker that is still running.
    """
    with connection.socket, suppress(Ended):
        # Sending a result also requests the next job. The first request has an empty result.
        result: list[Any] = []
        while True:
            jobs.send(connection, result)
            job = jobs.receive(connection)
            try:
                result = transformer.run_job(job)
            except Exception as error:
                raise Failure(error, "a worker that runs the transform of a Stream") from None
            flush_output()
    return True
