"""DataLoader's default seeds and native pixels stay the same, and its states go on with the same batches.

The releases wrote the fixtures: see internal/compat/testdata/record.
If a test fails, change the code, not the fixtures.
"""

import itertools
import pathlib
import platform
import random
import sys
import tempfile
import warnings

import numpy
import pytest
from test_compat import record, released_cases
from test_compat_datasets import digest

import shardfeed

torch = pytest.importorskip("torch")
data = torch.utils.data
pytestmark = pytest.mark.filterwarnings("ignore")  # a release may add warnings


def seed_all(seed):
    random.seed(seed)
    numpy.random.seed(seed)
    torch.manual_seed(seed)


def draws():
    """Draw integers, which are the same on every CPU."""
    return [random.randrange(1000), int(numpy.random.randint(1000)), int(torch.randint(1000, ()))]


class Rows(data.Dataset):
    at_start = None  # what worker_init_fn has drawn

    def __len__(self):
        return 14

    def __getitem__(self, i):
        return [int(i), draws(), shardfeed.sample_seed(), self.at_start]


class Stateless(data.IterableDataset):
    """An IterableDataset without a state, which is read again to resume."""

    at_start = None

    def __iter__(self):
        worker = data.get_worker_info()
        for i in range(14) if worker is None else range(worker.id, 14, worker.num_workers):
            yield [i, draws(), self.at_start]


class Counting(data.IterableDataset):
    """An IterableDataset with a state."""

    given = 0

    def __iter__(self):
        worker = data.get_worker_info()
        while self.given < 14:
            self.given += 1
            yield [self.given, worker and worker.id, draws()]
        self.given = 0

    def state_dict(self):
        return {"given": self.given}

    def load_state_dict(self, state):
        self.given = state["given"]


class HiddenEpoch(data.Sampler):
    """A sampler that has set_epoch, but no attribute epoch."""

    def set_epoch(self, epoch):
        self._first = 5 * epoch

    def __len__(self):
        return 14

    def __iter__(self):
        return ((self._first + 3 * i) % 14 for i in range(14))


def collate(rows):
    return [rows, draws()]


def start_worker(worker):
    data.get_worker_info().dataset.at_start = draws()


def of_rank_1():
    return data.DistributedSampler(range(28), 2, 1, seed=4)


class LongRows(Rows):
    def __len__(self):
        return 28


# Each returns the Dataset and the options of a DataLoader.
CASES = {
    "sequential": lambda: (Rows(), {}),
    "shuffled": lambda: (Rows(), {"shuffle": True}),
    "generator": lambda: (Rows(), {"shuffle": True, "generator": torch.Generator().manual_seed(8)}),
    "subset": lambda: (data.Subset(LongRows(), range(27, 0, -2)), {"shuffle": True}),
    "unbatched": lambda: (Rows(), {"batch_size": None}),
    "worker-init": lambda: (Rows(), {"shuffle": True, "worker_init_fn": start_worker}),
    "persistent": lambda: (Rows(), {"shuffle": True, "worker_init_fn": start_worker, "persistent_workers": True}),
    "epoch-sampler": lambda: (LongRows(), {"sampler": of_rank_1()}),
    "epoch-sampler-init": lambda: (LongRows(), {"sampler": of_rank_1(), "worker_init_fn": start_worker}),
    "epoch-sampler-generator": lambda: (
        LongRows(),
        {"sampler": of_rank_1(), "generator": torch.Generator().manual_seed(8)},
    ),
    "hidden-epoch": lambda: (Rows(), {"sampler": HiddenEpoch()}),
    "iterable": lambda: (Stateless(), {"worker_init_fn": start_worker}),
    "iterable-persistent": lambda: (Stateless(), {"worker_init_fn": start_worker, "persistent_workers": True}),
    "iterable-state": lambda: (Counting(), {}),
}
SEEDS = [(name, workers) for name in CASES for workers in (0, 2) if workers or "persistent" not in name]
# The case, the workers, and the batches of epoch 1 before the state is saved. None saves it after the loop.
STATES = [
    ("shuffled", 0, 2),
    ("shuffled", 2, None),
    ("generator", 2, 2),
    ("persistent", 2, 2),
    ("epoch-sampler", 0, 2),
    ("epoch-sampler", 2, 5),
    ("iterable", 0, 2),
    ("iterable", 2, 3),
    ("iterable-state", 0, 2),
    ("iterable-state", 2, 3),
]


def loader_of(name, workers):
    dataset, options = CASES[name]()
    return shardfeed.DataLoader(dataset, **{"batch_size": 3, "num_workers": workers, "collate_fn": collate, **options})


def begin(loader, epoch):
    if hasattr(loader.sampler, "set_epoch"):
        loader.sampler.set_epoch(epoch)
    return iter(loader)


def passes(loader, epochs):
    """Return a hash of each batch of each pass. The loop's own draws follow a pass."""
    return [[*map(digest, begin(loader, epoch)), draws()] for epoch in epochs]


def seeded(name, workers):
    seed_all(3)
    with loader_of(name, workers) as loader:
        return passes(loader, [0, 1, 1])


@pytest.mark.parametrize("name, workers", SEEDS)
def test_seeds(name, workers):
    for case in released_cases("dataloader-seeds", "332288a", [name, workers]):
        assert seeded(name, workers) == case["passes"]


def state_of(name, workers, steps):
    seed_all(3)
    with loader_of(name, workers) as loader:
        list(begin(loader, 0))
        batches = begin(loader, 1)
        list(itertools.islice(batches, steps))
        return loader.state_dict()


def resumed(name, workers, steps, state):
    seed_all(9)
    with loader_of(name, workers) as loader:
        loader.load_state_dict(state)
        epoch = 2 if steps in (None, 5) else 1
        batches = passes(loader, [epoch, epoch + 1])
        assert sorted(loader.state_dict()) == sorted(state), "a state never gains a key"
        return batches


@pytest.mark.parametrize("name, workers, steps", STATES)
def test_state(name, workers, steps):
    for case in released_cases("dataloader-states", "332288a", [name, workers, steps]):
        assert resumed(name, workers, steps, case["state"]) == case["passes"]


def write_photos(folder):
    """Write PNG files, whose pixels don't depend on a library's version."""
    image = pytest.importorskip("PIL.Image")
    for i in range(12):
        y, x = numpy.mgrid[: 30 + i % 4 * 7, : 40 + i % 3 * 9]
        pixels = numpy.dstack([4 * x + i, 4 * y, x * y * (i + 1) % 256]).astype("uint8")
        (folder / "abc"[i % 3]).mkdir(exist_ok=True)
        image.fromarray(pixels).save(folder / "abc"[i % 3] / f"{i:02}.png")


NORMAL = (0.485, 0.456, 0.406), (0.229, 0.224, 0.225)
# GaussianBlur and the noise of RandomErasing are missing, since their last bits depend on the CPU.
RECIPES = {
    "training": lambda t: [
        t.RandomResizedCrop(16),
        t.RandomHorizontalFlip(),
        t.ToTensor(),
        t.Normalize(*NORMAL),
        t.RandomErasing(),
    ],
    "evaluation": lambda t: [t.Resize(20, t.InterpolationMode.BICUBIC), t.CenterCrop(16), t.PILToTensor()],
    "padded": lambda t: [
        t.RandomCrop(24, padding=4),
        t.RandomVerticalFlip(),
        t.RandomGrayscale(0.5),
        t.RandomSolarize(99),
        t.PILToTensor(),
    ],
    "colors": lambda t: [t.RandomCrop(24), t.RandomApply([t.ColorJitter(0.4, 0.4, 0.4, 0.1)], 0.8), t.PILToTensor()],
    "randaugment": lambda t: [t.RandomCrop(24), t.RandAugment(), t.PILToTensor()],
    "trivialaugment": lambda t: [t.RandomCrop(24), t.TrivialAugmentWide(), t.PILToTensor()],
}
# These compute pixels with floats. Other architectures fuse multiplications and additions, and may round otherwise.
ONLY_X86 = "colors", "randaugment", "trivialaugment"
PIXELS = [(recipe, version) for recipe in RECIPES for version in ("transforms", "transforms.v2")]


def collate_images(rows):
    return [[[image.numpy(), label] for image, label in rows], draws()]


def native_passes(folder, recipe, version, workers=0):
    transforms = pytest.importorskip(f"torchvision.{version}")
    photos = pytest.importorskip("torchvision.datasets").ImageFolder(
        folder, transforms.Compose(RECIPES[recipe](transforms))
    )
    seed_all(3)
    with shardfeed.DataLoader(photos, 4, shuffle=True, num_workers=workers, collate_fn=collate_images) as loader:
        batches = passes(loader, [0, 1])
        native = loader.stats()["native"]
    assert native["samples"] and not native["reason"], native
    return batches


@pytest.mark.parametrize("recipe, version, workers", [*((*case, 0) for case in PIXELS), ("training", "transforms", 2)])
def test_native_pixels(recipe, version, workers, tmp_path):
    if recipe in ONLY_X86 and platform.machine() != "x86_64":
        pytest.skip("the release has recorded the pixels of x86-64")
    write_photos(tmp_path)
    for case in released_cases("dataloader-pixels", "332288a", [recipe, version]):
        assert native_passes(tmp_path, recipe, version, workers) == case["passes"]


def record_states():
    for case in STATES:
        state = state_of(*case)
        yield {"name": case, "state": state, "passes": resumed(*case, state)}


if __name__ == "__main__":
    release = sys.argv[1]
    warnings.simplefilter("ignore")
    record("dataloader-seeds", release, [{"name": case, "passes": seeded(*case)} for case in SEEDS])
    record("dataloader-states", release, list(record_states()))
    with tempfile.TemporaryDirectory() as photos:
        write_photos(pathlib.Path(photos))
        record(
            "dataloader-pixels", release, [{"name": case, "passes": native_passes(photos, *case)} for case in PIXELS]
        )
