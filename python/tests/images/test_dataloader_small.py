"""Tests of DataLoader with torchvision's in-memory datasets, compared with running torchvision in Python."""

import json
import warnings
from concurrent.futures import ThreadPoolExecutor

import numpy
import pytest

torch = pytest.importorskip("torch")
pytest.importorskip("torchvision")

from native_cases import PipelineGenerator
from image_folders import ROWS_IN_MEMORY as ROWS
from image_folders import (
    make_in_memory_dataset,
    to_bitwise_comparable,
    call_without_native,
    make_shuffled_loader,
    no_warnings,  # noqa: F401
    same_as_python,
)
from torch.utils.data import ConcatDataset, Subset, random_split
from torchvision import datasets
from torchvision import transforms as v1
from torchvision.transforms import v2

from shardfeed import DataLoader


def make_augmentation(*rest):
    return v1.Compose(
        [v1.RandomCrop(16, 4), v1.RandomHorizontalFlip(), v1.ToTensor(), v1.Normalize([0.4], [0.3]), *rest]
    )


def with_draw(value):
    """Return the value together with a random number that reveals torch's RNG state."""
    return value, torch.rand(()).item()


@pytest.mark.parametrize("name", "MNIST FashionMNIST KMNIST EMNIST QMNIST CIFAR10 CIFAR100 SVHN STL10 USPS".split())
def test_in_memory_torchvision_datasets_load_natively(name):
    stats = same_as_python(make_in_memory_dataset(name, make_augmentation()))
    assert (stats["samples"], stats["python_samples"], stats["reason"]) == (ROWS, 0, "")
    assert stats["transforms"] == ["RandomCrop", "RandomHorizontalFlip", "ToTensor", "Normalize"]


@pytest.mark.parametrize("options", [{"num_workers": 1}, {"collate_fn": with_draw}, {"batch_size": None}])
def test_subset_and_concat_dataset_load_natively(options):
    halves = random_split(make_in_memory_dataset("CIFAR10", make_augmentation(), lambda target: -target), [6, 6])
    data = ConcatDataset(
        [halves[0], Subset(make_in_memory_dataset("SVHN", make_augmentation()), [-1, 3, 3]), halves[1]]
    )
    assert same_as_python(data, **options)["samples"] == ROWS + 3


def test_concat_of_random_and_deterministic_pipelines():
    plain = v1.Compose([v1.CenterCrop(16), v1.ToTensor()])
    data = ConcatDataset(
        [make_in_memory_dataset("CIFAR10", make_augmentation()), make_in_memory_dataset("SVHN", plain)]
    )
    assert same_as_python(data, batch_size=ROWS + 1)["samples"] == 2 * ROWS


def test_unlabeled_stl10_with_v2_transforms_loads_natively():
    data = make_in_memory_dataset(
        "STL10", v2.Compose([v2.ToImage(), v2.RandomHorizontalFlip(), v2.ToDtype(torch.float32, scale=True)]), str
    )
    data.labels = None
    assert same_as_python(data)["samples"] == ROWS


@pytest.mark.parametrize("workers", [0, 1])
def test_pytorch_seeding_mode_matches_torch_dataloader(workers, monkeypatch):
    monkeypatch.setenv("SHARDFEED_SEEDS", "pytorch")
    data, results = (
        make_in_memory_dataset("MNIST", make_augmentation(v1.RandomErasing(0.9, (0.01, 0.1), value="random"))),
        [],
    )
    for kind in torch.utils.data.DataLoader, DataLoader:
        torch.manual_seed(3)
        loader = kind(data, 4, shuffle=True, num_workers=workers)
        results.append([(to_bitwise_comparable(batch), torch.randn(()).item()) for _ in range(3) for batch in loader])
    assert results[0] == results[1]
    stats = loader.stats()["native"]
    assert stats["samples"] and stats["python_samples"]  # tiny noise rectangles may fall back to Python


def test_custom_random_transforms_match_python_path():
    """A custom transform causes a fallback to Python if it uses torch's RNG, but not if it uses NumPy's."""
    for data in (
        make_in_memory_dataset("CIFAR10", make_augmentation(), with_draw),
        make_in_memory_dataset("CIFAR10", make_augmentation(lambda image: image + torch.rand(()))),
    ):
        assert "between samples" in same_as_python(data)["reason"]
    assert (
        same_as_python(make_in_memory_dataset("CIFAR10", make_augmentation(lambda image: image + numpy.random.rand())))[
            "samples"
        ]
        == ROWS
    )


def test_random_transforms_run_in_python_outside_main_thread():
    warnings.filterwarnings("ignore", ".*iterated outside the main thread")
    loader = DataLoader(make_in_memory_dataset("MNIST", make_augmentation()), 4)
    with ThreadPoolExecutor(1) as pool:
        assert len(pool.submit(list, loader).result()) == 3
    stats = loader.stats()["native"]
    assert "other threads" in stats["reason"]
    assert "RandomCrop" not in stats["transforms"]


def test_unsupported_cases_fall_back_to_python(monkeypatch):
    assert (
        "GaussianBlur"
        in same_as_python(make_in_memory_dataset("CIFAR10", v1.Compose([v1.GaussianBlur(3), v1.ToTensor()])))["reason"]
    )
    with pytest.raises(IndexError):
        list(DataLoader(make_in_memory_dataset("CIFAR10", make_augmentation()), sampler=[ROWS]))
    monkeypatch.setattr(datasets.CIFAR10, "__getitem__", lambda self, row: row)
    assert (
        "CIFAR10.__getitem__ is patched"
        in same_as_python(make_in_memory_dataset("CIFAR10", make_augmentation()))["reason"]
    )


def invert_in_place(data):
    data.data[:] = 255 - data.data


def replace_data(data):
    data.data = data.data[:, 1:, 1:]


def relabel_in_place(data):
    for row in range(ROWS):
        data.targets[row] += 100


def replace_targets(data):
    data.targets = [int(target) + 100 for target in data.targets]


def replace_transforms(data):
    data.transform, data.target_transform = v1.ToTensor(), float


@pytest.mark.parametrize("name", ["MNIST", "CIFAR10"])
@pytest.mark.parametrize(
    "change", [invert_in_place, replace_data, relabel_in_place, replace_targets, replace_transforms]
)
def test_dataset_changes_between_batches_take_effect(name, change):
    def run(change):
        loader, batches = make_shuffled_loader(make_in_memory_dataset(name, make_augmentation())), []
        for batch in loader:
            batches.append(batch)
            change(loader.dataset)
        return to_bitwise_comparable(batches), loader.stats()["native"]["samples"]

    batches, native = run(change)
    assert (batches, 0) == call_without_native(lambda: run(change))
    assert native == ROWS
    assert batches[1] != run(id)[0][1]


@pytest.mark.parametrize("name", ["MNIST", "CIFAR10"])
def test_subclass_that_inherits_getitem_loads_natively(name):
    stats = same_as_python(
        make_in_memory_dataset(
            name, make_augmentation(), members={"__len__": lambda self: 8, "classes": ["cat", "dog"]}
        )
    )
    assert (stats["samples"], stats["reason"]) == (8, "")


@pytest.mark.parametrize(
    "members, reason",
    [
        (
            {"__getitem__": lambda self, row: (*datasets.CIFAR10.__getitem__(self, row), row)},
            "defines a custom __getitem__",
        ),
        ({"__getitems__": lambda self, rows: [self[row] for row in reversed(rows)]}, "defines a custom __getitem__"),
        (
            {"targets": property(lambda self: torch.randperm(ROWS).tolist(), lambda self, value: None)},
            "overrides targets",
        ),
    ],
)
def test_subclass_overriding_item_access_runs_in_python(members, reason):
    stats = same_as_python(make_in_memory_dataset("CIFAR10", make_augmentation(), members=members))
    assert reason in stats["reason"]
    assert not stats["transforms"]


@pytest.mark.parametrize("options", [{}, {"num_workers": 1}, {"collate_fn": list}])
def test_qmnist_without_compat_returns_full_target_vectors(options):
    data = make_in_memory_dataset("QMNIST", make_augmentation())
    data.compat = False
    assert same_as_python(data, **options)["samples"] == ROWS
    _, targets = next(iter(DataLoader(data, 4)))
    assert torch.equal(targets, torch.arange(32).view(4, 8))


@pytest.mark.parametrize("workers_before, workers_after", [(0, 0), (1, 0), (0, 1)])
@pytest.mark.parametrize("was_native", [True, False])
def test_mid_epoch_resume_matches_uninterrupted_run(workers_before, workers_after, was_native):
    data = make_in_memory_dataset("CIFAR10", make_augmentation())

    def read_two_epochs(loader):
        return [batch for _ in range(2) for batch in loader]

    def read_first_batch_and_save_state():
        with make_shuffled_loader(data, num_workers=workers_before) as loader:
            return next(iter(loader)), json.dumps(loader.state_dict())

    first, state = (
        read_first_batch_and_save_state() if was_native else call_without_native(read_first_batch_and_save_state)
    )
    resumed = make_shuffled_loader(data, num_workers=workers_after)
    resumed.load_state_dict(json.loads(state))
    assert to_bitwise_comparable([first, *read_two_epochs(resumed)]) == call_without_native(
        lambda: to_bitwise_comparable(read_two_epochs(make_shuffled_loader(data)))
    )
    assert resumed.stats()["native"]["samples"] == 2 * ROWS - 4


@pytest.mark.parametrize("seed", range(24))
def test_random_native_pipelines_match_python(seed):
    data = make_in_memory_dataset(["CIFAR10", "MNIST"][seed % 2], v1.Compose(PipelineGenerator(seed).recipe()))
    torch.manual_seed(seed)
    try:
        same_as_python(data, collate_fn=collate_for_comparison)
    except (RuntimeError, TypeError, ValueError) as error:
        with pytest.raises(type(error)):
            list(torch.utils.data.DataLoader(data, 4, collate_fn=len))


def collate_for_comparison(samples):
    """Collate samples into exactly comparable values, plus a random number that reveals torch's RNG state."""
    return with_draw([(type(image), numpy.asarray(image).tobytes(), target) for image, target in samples])
