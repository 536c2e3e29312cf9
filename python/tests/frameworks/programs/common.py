"""What the programs in this folder share."""

import os
import socket

from shardfeed import Loader


def rows(batches):
    return [batch.samples.tolist() for batch in batches]


def share(rank, world, seed=0):
    """Return a rank's batches of 64 in two epochs of data/train, cut from those of a single process."""
    whole = Loader("data/train", 64 * world, seed=seed, rank=0, world_size=1, as_="numpy")
    return [batch[rank::world] for batch in rows(whole) + rows(whole)]


def free_port():
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        return listener.getsockname()[1]


def passed(rank):
    print(f"rank {rank} passed", flush=True)


def fork(check, world):
    """Call check(rank, world) in forks, which needn't import again, with the variables of torchrun."""
    import torch

    port = str(free_port())
    if not hasattr(torch.cpu, "set_device"):  # Accelerate calls it on several CPU ranks, and PyTorch 2.1 lacks it
        torch.cpu.set_device = lambda device: None

    def start(rank):
        os.environ.update(ACCELERATE_USE_CPU="true")
        if world > 1:
            os.environ.update(MASTER_ADDR="127.0.0.1", MASTER_PORT=port, RANK=str(rank), LOCAL_RANK=str(rank))
            os.environ.update(WORLD_SIZE=str(world), LOCAL_WORLD_SIZE=str(world))
        check(rank, world)
        if torch.distributed.is_initialized():
            torch.distributed.barrier()
        passed(rank)

    torch.multiprocessing.start_processes(start, nprocs=world, start_method="fork")
