"""Recipes that compare the CPU cost of starting an epoch in shardfeed.DataLoader and PyTorch's DataLoader.

The time covers all processes from their start to their end. The first epoch, in which shardfeed compares its results
with Pillow's, isn't timed.
"""

import importlib
from collections.abc import Iterator
from functools import partial

from . import shape_datasets as datasets
from .meter import Meter
from .photos import photos
from .pinning import should_pin
from .recipe import COST, NATIVE, Figure, Job, Recipe, System, Turn, shardfeed_system, require
from .shapes import ResizableSampler, check, leaves, native_share
from .user_code import use_one_thread

WORKERS = 4


def measure_epoch_starts(module: str, size: int, job: Job) -> Iterator[Turn]:
    """Measure epochs in which each new worker loads only one batch, counting every process from start to exit."""
    use_one_thread()
    dataset = datasets.custom_dataset(job)
    if module == "shardfeed":
        check(dataset, size)
    sampler = ResizableSampler(len(dataset), WORKERS * size)
    loader = importlib.import_module(module).DataLoader(
        dataset, size, sampler=sampler, num_workers=WORKERS, pin_memory=should_pin()
    )

    def one_epoch() -> int:
        require(sum(len(leaves(batch)[0]) for batch in loader) == len(sampler), "samples are missing")
        return len(sampler)

    one_epoch()  # not timed, because shardfeed verifies its results against Pillow's during this epoch
    while True:
        meter = Meter()
        samples = one_epoch()
        while meter.seconds() < job.seconds:
            samples += one_epoch()
        turn = {COST: Figure(meter.rate(samples, "samples").cpu or 0, "s")}
        if module == "shardfeed":
            turn[NATIVE] = native_share(loader)
        yield turn


def recipe(name: str, size: int) -> Recipe:
    systems = [
        shardfeed_system(partial(measure_epoch_starts, "shardfeed", size)),
        System("DataLoader", "torch", partial(measure_epoch_starts, "torch.utils.data", size)),
    ]
    return Recipe(name, f"the first batches of {WORKERS} new workers, with {size} photos each", systems, photos)


RECIPES = [recipe("epoch-start", 2), recipe("epoch-start-32", 32)]
