"""Recipes in which all loaders run the same Dataset, which is written in Python."""

import multiprocessing
import statistics
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from typing import Any

import numpy as np

from .adapters import spdl_batches
from .images import shuffled_index_batches
from .meter import consume, epochs, memory, check_and_measure
from .photos import BATCH, SIZE
from .pinning import should_pin
from .recipe import CORES, Figure, Job, Recipe, Setting, System, Turn, shardfeed_system, require

SHAPES = {"small": (784,), "large": (3, SIZE, SIZE)}


class PrecomputedDataset:
    """A Dataset of precomputed tensors, whose samples cost almost nothing to produce."""

    def __init__(self, length: int, shape: tuple[int, ...]) -> None:
        import torch

        self.length, self.values = length, torch.stack([torch.full(shape, float(i)) for i in range(64)])

    def __len__(self) -> int:
        return self.length

    def __getitem__(self, i: int) -> tuple[Any, int]:
        return self.values[i % 64] * 2, i


def dataset(job: Job, workload: str) -> Any:
    return PrecomputedDataset(32000 if workload == "small" else job.size(3200, 256), SHAPES[workload])


def check(workload: str, batches: Iterable[Any]) -> None:
    for inputs, labels in batches:
        inputs, labels = np.asarray(inputs), np.asarray(labels)
        require((np.diff(labels) < 0).any(), "the samples are not shuffled")
        require(
            inputs.shape == (BATCH, *SHAPES[workload]) and (inputs.T == labels % 64 * 2).all(), "the samples are wrong"
        )


def shardfeed_batches(job: Job, workload: str, workers: int = CORES) -> Iterator[Any]:
    from shardfeed import Loader

    data = dataset(job, workload)
    return epochs(Loader(data, BATCH, num_workers=workers, persistent_workers=workers > 0, pin_memory=should_pin()))


def torch_loader_batches(job: Job, workload: str, workers: int) -> Iterator[Any]:
    from torch.utils.data import DataLoader

    return epochs(
        DataLoader(
            dataset(job, workload),
            BATCH,
            True,
            num_workers=workers,
            persistent_workers=workers > 0,
            pin_memory=should_pin(),
        )
    )


def as_numpy(sample: Any) -> Any:
    return sample[0].numpy(), sample[1]


def use_one_thread(*_: int) -> None:
    """Limit torch to one thread in this process, as DataLoader does in its workers."""
    import torch

    torch.set_num_threads(1)


def grain_batches(job: Job, workload: str, workers: int) -> Iterator[Any]:
    import grain
    from absl import flags

    flags.FLAGS.mark_as_parsed()
    samples = (
        grain.MapDataset.source(dataset(job, workload))
        .shuffle(0)
        .repeat()
        .map(as_numpy)
        .to_iter_dataset(grain.ReadOptions(0, 0))
    )
    yield from samples.batch(BATCH).mp_prefetch(grain.MultiprocessingOptions(workers, 2), worker_init_fn=use_one_thread)


worker_dataset: Any = None  # the Dataset that SPDL's forked workers inherit


def read(rows: list[int]) -> Any:
    from torch.utils.data import default_collate

    return default_collate([worker_dataset[row] for row in rows])


def spdl_loader_batches(job: Job, workload: str, threads: int = 0, workers: int = 0) -> Iterator[Any]:
    global worker_dataset
    worker_dataset = dataset(job, workload)
    executor = ProcessPoolExecutor(workers, multiprocessing.get_context("fork")) if workers else None
    return spdl_batches(shuffled_index_batches(len(worker_dataset)), read, threads or 2 * workers, executor)


def measure_loader(batches: Callable[..., Iterator[Any]], workload: str, job: Job, **setting: int) -> Iterator[Turn]:
    use_one_thread()
    return check_and_measure(job, batches(job, workload, **setting), BATCH, "samples", partial(check, workload))


def measure_memory(batches: Callable[..., Iterator[Any]], job: Job, **setting: int) -> Iterator[Turn]:
    """Yield the mean memory use while batches are consumed. A leak shows up as growth from round to round."""
    use_one_thread()
    sums = (inputs.sum() for inputs, _ in batches(job, "large", **setting))
    while True:
        sizes = []
        for _ in range(8):
            consume(sums, job.seconds / 8)
            sizes.append(memory().value)
        yield {"": Figure(statistics.mean(sizes), "MB")}


def recipe(workload: str, title: str, *, only_workers: bool) -> Recipe:
    workers: list[Setting] = [{"workers": CORES}] if only_workers else [{"workers": 0}, {"workers": CORES}]
    threads: list[Setting] = [] if only_workers else [{"threads": 1}, {"threads": CORES}]
    systems = [
        System("shardfeed", "shardfeed", partial(measure_loader, shardfeed_batches, workload), workers, "shardfeed"),
        System("DataLoader", "torch", partial(measure_loader, torch_loader_batches, workload), workers),
        System("Grain", "grain", partial(measure_loader, grain_batches, workload), workers),
        System(
            "SPDL", "spdl-core", partial(measure_loader, spdl_loader_batches, workload), [*threads, {"workers": CORES}]
        ),
    ]
    return Recipe(workload, title, systems)


RECIPES = [
    recipe("small", "your Dataset of 784 floats, in workers", only_workers=True),
    recipe("large", "your Dataset of 3×224×224 floats", only_workers=False),
    Recipe(
        "memory",
        "memory for 3×224×224 floats",
        [
            shardfeed_system(partial(measure_memory, shardfeed_batches)),
            System("DataLoader", "torch", partial(measure_memory, torch_loader_batches), [{"workers": CORES}]),
        ],
        spawn=True,
    ),
]
