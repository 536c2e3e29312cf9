"""Runs a function on several processes, which are connected by Gloo."""

import multiprocessing
import os
import shutil
import tempfile

import torch.distributed as dist

from recipes.meter import timed


class Ranks:
    """Starts processes that repeat a function when this object is called.

    Each process calls begin(rank, ranks), which returns the function and a
    digest of its input. The attribute digest is that of rank 0. Between calls
    the processes sleep. They end if close is called or this process ends.
    """

    def __init__(self, ranks, begin):
        # With fork, torch is imported only once. This process must not compute
        # with torch, because its threads don't exist in the forked processes.
        context = multiprocessing.get_context("fork")
        self.store = tempfile.mkdtemp()
        self.pipes, self.processes = [], []
        for rank in range(ranks):
            ours, theirs = context.Pipe()
            self.pipes.append(ours)
            self.processes.append(context.Process(target=self.work, args=(theirs, rank, ranks, begin)))
            self.processes[-1].start()
            theirs.close()
        self.digest = self.answers()[0]

    def work(self, pipe, rank, ranks, begin):
        for ours in self.pipes:
            ours.close()  # otherwise a rank would not notice that this process ended
        try:
            if ranks > 1:
                dist.init_process_group("gloo", init_method=f"file://{self.store}/store", rank=rank, world_size=ranks)
            step, digest = begin(rank, ranks)
            pipe.send(digest)
            while True:
                n = pipe.recv()
                if ranks > 1:
                    dist.barrier()
                pipe.send(timed(step, n))
        except EOFError:
            os._exit(0)  # skip the cleanup, which would wait for the other ranks
        except Exception as e:
            pipe.send(e)

    def answers(self):
        found = [pipe.recv() for pipe in self.pipes]
        for answer in found:
            if isinstance(answer, Exception):
                raise answer
        return found

    def __call__(self, n):
        """Calls the function n times on each rank. Returns the seconds that it took."""
        for pipe in self.pipes:
            pipe.send(n)
        return max(self.answers())

    def close(self):
        for pipe in self.pipes:
            pipe.close()
        for process in self.processes:
            process.join()
        shutil.rmtree(self.store)
