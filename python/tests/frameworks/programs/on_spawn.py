"""Check that Loaders created before init_process_group work with torch.multiprocessing.spawn."""

import gc
from pathlib import Path

import torch

from common import report_passed, row_indices, expected_batches
from shardfeed import Loader

gc.freeze()  # otherwise, each process spends a second at exit in garbage collection, scanning PyTorch's objects


def check(rank, resumed):
    train, test = Loader("data/train", 64), Loader("data/test", 64, shuffle=False)
    torch.distributed.init_process_group("gloo", Path("store").resolve().as_uri(), rank=rank, world_size=2)
    assert len(train) == 8
    assert train._reader.request["LocalRanks"] == 2
    assert row_indices(train) + row_indices(train) == expected_batches(rank, 2)
    assert row_indices(resumed) + row_indices(resumed) == expected_batches(rank, 2)[1:]

    counts = torch.zeros(151)
    for batch in test:
        counts[batch.samples[: len(batch.samples) - batch.padded]] += 1
    torch.distributed.all_reduce(counts)
    assert counts.tolist() == [1] * 151, "each row should be evaluated exactly once"

    torch.distributed.destroy_process_group()
    assert train.state_dict()["global_batch"] == 128
    assert sum(row_indices(test), []) == list(range(151))
    report_passed(rank)


if __name__ == "__main__":
    alone, resumed = Loader("data/train", 128), Loader("data/train", 64)
    next(iter(alone))
    resumed.load_state_dict(alone.state_dict())
    torch.multiprocessing.spawn(check, (resumed,), nprocs=2)
