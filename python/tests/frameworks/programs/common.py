"""Helpers shared by the test programs in this folder."""

import atexit
import os
import socket

from shardfeed import Loader


def row_indices(batches):
    return [batch.samples.tolist() for batch in batches]


def expected_batches(rank, world, seed=0):
    """Return the row indices of each batch that rank should receive in two epochs of data/train.

    Each batch has 64 rows, and is a slice of the global batch that a single process loads.
    """
    whole = Loader("data/train", 64 * world, seed=seed, rank=0, world_size=1, as_="numpy")
    return [batch[rank::world] for batch in row_indices(whole) + row_indices(whole)]


def free_port():
    """Return a port for a server that sets SO_REUSEADDR. No other program gets it while this process lives."""
    reserved = socket.socket()
    reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    reserved.bind(("127.0.0.1", 0))
    atexit.register(reserved.close)
    return reserved.getsockname()[1]


def report_passed(rank):
    print(f"rank {rank} passed", flush=True)


def fork_ranks(check, world):
    """Call check(rank, world) in one forked process per rank, with torchrun's environment variables.

    Forking avoids importing the frameworks again.
    """
    import torch

    port = str(free_port())

    def start(rank):
        os.environ.update(ACCELERATE_USE_CPU="true")
        if world > 1:
            os.environ.update(MASTER_ADDR="127.0.0.1", MASTER_PORT=port, RANK=str(rank), LOCAL_RANK=str(rank))
            os.environ.update(WORLD_SIZE=str(world), LOCAL_WORLD_SIZE=str(world))
        check(rank, world)
        if torch.distributed.is_initialized():
            torch.distributed.barrier()
        report_passed(rank)

    torch.multiprocessing.start_processes(start, nprocs=world, start_method="fork")
