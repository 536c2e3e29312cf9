"""Check evaluation and resuming with Loader and Accelerate, on one to three ranks.

Three ranks are needed to put padding in the middle of a gathered batch.
"""

import itertools
import runpy

import torch
from accelerate import Accelerator, skip_first_batches

from common import fork_ranks, row_indices, expected_batches
from shardfeed import Dataset, Loader


def check_evaluation(accelerator, world):
    for count, size, tail, drop_last in itertools.product(
        (1, 7, 11, 12), (2, 4), ("pad", "drop", "uneven"), (False, True)
    ):
        loader = Loader(f"data/{count}", size, shuffle=False, tail=tail, drop_last=drop_last)
        if tail == "uneven" and 0 < count % (size * world) < world:
            continue  # at least one rank has no final batch to gather
        dealt = {"pad": count + -count % world, "drop": count - count % world, "uneven": count}[tail]
        want = list(range(min(count, dealt - dealt % (size * world) if drop_last else dealt)))
        objects = [row for batch in loader.epoch(0) for row in accelerator.gather_for_metrics(batch.samples.tolist())]
        assert objects == want, (count, size, tail, drop_last, objects)
        if tail != "uneven":
            tensors = [
                row for batch in loader for row in accelerator.gather_for_metrics({"a": (batch.samples,)})["a"][0]
            ]
            assert tensors == want, (count, size, tail, drop_last, tensors)

    buckets = Loader(Dataset("data/7").bucket(2 * 28, "image"), 1)  # 4 buckets
    assert sorted(row for batch in buckets for row in accelerator.gather_for_metrics(batch.samples.tolist())) == list(
        range(7)
    )

    for batch in Loader("data/7", 8):
        assert len(accelerator.gather(batch.samples)) == len(batch.samples) * world
        assert accelerator.gather_for_metrics(torch.tensor(1)).sum() == world
        theirs = accelerator.prepare(torch.utils.data.DataLoader(range(13), 2))
        assert [row for other in theirs for row in accelerator.gather_for_metrics(other)] == list(range(13))
        assert torch.equal(torch.cat(list(accelerator.skip_first_batches(theirs, 1))), torch.cat(list(theirs)[1:]))


def check_resume(accelerator, loader, want):
    accelerator.register_for_checkpointing(loader)
    assert row_indices(itertools.islice(loader, 3)) == want[:3]
    accelerator.save_state("state")
    accelerator.wait_for_everyone()
    loader.set_epoch(1)
    assert row_indices(accelerator.skip_first_batches(loader, 2)) == want[len(loader) + 2 :]
    accelerator.load_state("state")
    assert row_indices(loader) + row_indices(loader) == want[3:]


def check_skip_with_map_style_dataset(accelerator):
    for options in {"batch_size": 2}, {"batch_size": 2, "sampler": range(9)}, {"batch_sampler": [[3], [1, 2], [0]]}:
        loader = Loader(range(13), transform=lambda i: i + torch.rand(()).item(), collate_fn=list, **options)
        assert list(skip_first_batches(loader, num_batches=1)) == list(loader.epoch(0))[1:]
    pairs = accelerator.prepare(Loader([(i, -i) for i in range(11)], 2, shuffle=False))
    assert [row for batch in pairs for row in accelerator.gather_for_metrics(batch)[0]] == list(range(11))


def check(rank, world):
    loader = Loader("data/train", 64)
    torch.manual_seed(1)
    runpy.run_module("with_accelerate")
    accelerator = Accelerator()
    assert accelerator.num_processes == world
    check_evaluation(accelerator, world)
    if world == 2:
        check_skip_with_map_style_dataset(accelerator)
        check_resume(accelerator, accelerator.prepare(loader), expected_batches(rank, world))


for world in 1, 2, 3:
    fork_ranks(check, world)
