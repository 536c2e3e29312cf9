"""Tests that SHARDFEED_SEEDS=pytorch reproduces PyTorch's random numbers.

In the randomized test, each seed generates a program with up to three loaders. To try more seeds:

    SHARDFEED_TEST_DATALOADERS=2000 python -m pytest python/tests/dataloader/test_torch_seeds.py
"""

import itertools
import os
import random
import warnings

import numpy
import pytest

torch = pytest.importorskip("torch")

from noisy import (
    Noisy,
    Stream,
    draw_from_global_rngs,
    generators,
    batches_to_lists,
    noise_of,
    rows_of,
    seed_all,
    set_generators,
)
from test_dataloader_differential import describe
from torch.utils import data

import shardfeed
from shardfeed import DataLoader

PROGRAMS = int(os.environ.get("SHARDFEED_TEST_DATALOADERS", "30"))
DRAWS = {
    "random": lambda: random.gauss(0, 1) + random.randrange(5),
    "numpy": lambda: numpy.random.standard_normal() + numpy.random.beta(1, 2),
    "torch": lambda: torch.randn(()).item() + torch.randint(9, ()).item(),
}

pytestmark = pytest.mark.filterwarnings("error::UserWarning", "ignore:This DataLoader will create")


@pytest.fixture
def torch_seeds(monkeypatch):
    monkeypatch.setenv("SHARDFEED_SEEDS", "pytorch")
    monkeypatch.setattr(data._utils, "MP_STATUS_CHECK_INTERVAL", 0.05)


@pytest.fixture(scope="module")
def photos(tmp_path_factory):
    pytest.importorskip("torchvision")
    from image_folders import write_folder

    return write_folder(tmp_path_factory.mktemp("photos"), suffix="jpg")


class RandomDataset(data.Dataset):
    """A dataset whose rows use a private RNG once, and each of the named global RNGs a varying number of times."""

    def __init__(self, length, names):
        self.length, self.names = length, names
        self.own = numpy.random.default_rng(0)

    def __len__(self):
        return self.length

    def __getitem__(self, row):
        return int(row), sum(DRAWS[name]() for name in self.names for _ in range(1 + row % 3)) + self.own.random()


class BatchedRandomDataset(RandomDataset):
    def __getitems__(self, rows):
        return [self[row] for row in reversed(rows)]


def make_image_folder(photos):
    from torchvision import datasets, transforms

    steps = [
        transforms.RandomResizedCrop(16),
        transforms.RandAugment(),
        transforms.GaussianBlur(3),
        transforms.ToTensor(),
    ]
    return datasets.ImageFolder(
        photos,
        transforms.Compose([*steps, transforms.RandomErasing(value="random")]),
        lambda target: draw_from_global_rngs()[target],
    )


def collate_with_noise(samples):
    return data.default_collate(samples), draw_from_global_rngs()


def seed_from_worker_seed(worker):
    numpy.random.seed(torch.initial_seed() % 2**32)
    data.get_worker_info().dataset.own = numpy.random.default_rng(data.get_worker_info().seed)


def seed_from_worker_id(worker):
    numpy.random.seed(12 + worker)


def choose_loader(rng, photos, kind):
    names = rng.sample(list(DRAWS), rng.randint(1, 3))
    length = rng.choice([5, 12, 17])
    dataset = rng.choice(
        [
            lambda: RandomDataset(length, names),
            lambda: BatchedRandomDataset(length, names),
            lambda: data.Subset(RandomDataset(length, names) + RandomDataset(4, ["numpy"]), range(1, length + 3)),
            lambda: data.TensorDataset(torch.arange(length)),
            lambda: make_image_folder(photos),
            lambda: Stream(length),
        ]
    )()
    is_stream = isinstance(dataset, data.IterableDataset)
    workers = rng.choice([0, 0, 1, 2, 3])
    options = {
        "batch_size": rng.choice([None, 1, 3, 4]),
        "num_workers": workers,
        "prefetch_factor": rng.choice([None, 1, 3]) if workers else None,
        "persistent_workers": workers > 0 and rng.random() < 0.5,
        "worker_init_fn": rng.choice([None, seed_from_worker_seed, seed_from_worker_id]),
        "generator": rng.choice([None, None, torch.Generator().manual_seed(7)]),
    }
    if options["batch_size"] and rng.random() < 0.3:
        options["collate_fn"] = collate_with_noise
    if not is_stream:
        options.update(
            rng.choice([{}, {"shuffle": True}, {"sampler": data.DistributedSampler(dataset, 2, rng.randrange(2))}])
        )
    return kind(dataset, **options)


def run_program(seed, photos, kind):
    """Run a randomly generated training program, and return its batches, random numbers and final RNG states.

    The program reads its loaders one after another or zipped together. It may break out of an epoch, or reseed.
    """
    rng = random.Random(seed)
    seed_all(seed)
    loaders = [choose_loader(rng, photos, kind) for _ in range(rng.randint(1, 3))]
    seen = []
    for epoch in range(3):
        groups = [loaders] if rng.random() < 0.3 else [[loader] for loader in loaders]
        for group in groups:
            for loader in group:
                getattr(loader.sampler, "set_epoch", int)(epoch)
            if rng.random() < 0.2:
                seed_all(1)
            # After a break, the position of PyTorch's persistent workers in an IterableDataset depends on timing.
            streams = [loader for loader in group if isinstance(loader.dataset, Stream) and loader.persistent_workers]
            limit = None if streams else rng.choice([None, None, 2])
            steps = itertools.zip_longest(*group) if streams else itertools.islice(zip(*group), limit)
            saved_in_last_step = False
            for batches in steps:
                seen.append((describe(batches), draw_from_global_rngs()))
                saved_in_last_step = kind is DataLoader and len(seen) % 5 == 0
                if saved_in_last_step:
                    group[0].state_dict()
            if saved_in_last_step and not streams:  # islice or zip may have cut the saved iteration short
                warnings.filterwarnings("ignore", ".* that the program left unfinished", shardfeed.ResumeWarning)
            if limit or len(group) > 1:  # a longer epoch may follow, and save at the step where this one was cut short
                warnings.filterwarnings("ignore", ".* where the previous epoch was left", shardfeed.ResumeWarning)
    return [
        *seen,
        repr(generators()),
        [loader.generator and loader.generator.get_state().tolist() for loader in loaders],
    ]


@pytest.mark.parametrize("seed", range(PROGRAMS))
def test_random_program_matches_pytorch(seed, photos, torch_seeds):
    assert run_program(seed, photos, DataLoader) == run_program(seed, photos, data.DataLoader)


@pytest.mark.parametrize("workers", [0, 2])
def test_image_folder_pixels_match_pytorch(workers, photos, torch_seeds):
    def run(kind):
        seed_all(0)
        loader = kind(make_image_folder(photos), 4, shuffle=True, num_workers=workers)
        return loader, [(describe(batch), draw_from_global_rngs()) for _ in range(2) for batch in loader]

    loader, got = run(DataLoader)
    assert got == run(data.DataLoader)[1]
    assert loader.stats()["native"]["samples"] > 0


@pytest.mark.parametrize("workers", [0, 2])
@pytest.mark.parametrize("is_stream", [False, True])
def test_albumentations_output_matches_pytorch(workers, is_stream, torch_seeds):
    library = pytest.importorskip("albumentations")

    class AugmentedDataset(Noisy):
        def __init__(self):
            super().__init__()
            self.turn = library.Compose([library.HorizontalFlip(), library.RandomRotate90()], seed=3)

        def __getitem__(self, row):
            return self.turn(image=numpy.arange(4, dtype="uint8").reshape(2, 2, 1))["image"].copy()

    class AugmentedIterable(AugmentedDataset, data.IterableDataset):
        def __iter__(self):
            return map(self.__getitem__, range(22))

    def run(kind):
        loader = kind(AugmentedIterable() if is_stream else AugmentedDataset(), 4, num_workers=workers)
        return batches_to_lists(iter(loader)) + batches_to_lists(iter(loader))

    assert run(DataLoader) == run(data.DataLoader)


def test_sample_seed_is_independent_of_seeding_mode(monkeypatch):
    class Seeds(Noisy):
        def __getitem__(self, row):
            return shardfeed.sample_seed()

    def run(seeds):
        monkeypatch.setenv("SHARDFEED_SEEDS", seeds)
        seed_all(0)
        return batches_to_lists(DataLoader(Seeds(), 4))

    assert run("pytorch") == run("shardfeed") == run("")
    with pytest.raises(RuntimeError, match="no sample"):
        shardfeed.sample_seed()
    with pytest.raises(ValueError, match="SHARDFEED_SEEDS must be 'pytorch' .* but got 'torch'"):
        run("torch")


@pytest.mark.parametrize("given", [2, 6])
@pytest.mark.parametrize("options", [{}, {"num_workers": 2}, {"num_workers": 2, "persistent_workers": True}])
def test_resume_keeps_row_order_without_repeating_augmentation(options, given, torch_seeds):
    seed_all(0)
    loader = DataLoader(Noisy(), 4, shuffle=True, **options)
    batches = iter(loader)
    before = batches_to_lists(batches, given)
    state, saved = loader.state_dict(), generators()
    want = batches_to_lists(batches) + batches_to_lists(loader)

    seed_all(0)
    loader = DataLoader(Noisy(), 4, shuffle=True, **options)
    set_generators(saved)
    loader.load_state_dict(state)
    got = batches_to_lists(loader) + (batches_to_lists(loader) if given < 6 else [])
    assert rows_of(got) == rows_of(want)
    assert set(noise_of(before)).isdisjoint(noise_of(got))
    if not options:
        assert got == want
