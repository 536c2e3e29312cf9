"""Tests of DataLoader with torchvision's Datasets in memory. The oracle is torchvision, run in Python."""

import warnings
from concurrent.futures import ThreadPoolExecutor

import numpy
import pytest

torch = pytest.importorskip("torch")
pytest.importorskip("torchvision")

from native_cases import Recipes  # noqa: E402
from test_dataloader_native import exact, no_warnings, same_as_python  # noqa: E402, F401
from torch.utils.data import ConcatDataset, Subset, random_split  # noqa: E402
from torchvision import datasets  # noqa: E402
from torchvision import transforms as v1  # noqa: E402
from torchvision.transforms import v2  # noqa: E402

from shardfeed import DataLoader  # noqa: E402

ROWS = 12


def augment(*rest):
    return v1.Compose([v1.RandomCrop(16, 4), v1.RandomHorizontalFlip(), v1.ToTensor(), v1.Normalize([0.4], [0.3]), *rest])


def build(name, transform, target_transform=None):
    """Return a Dataset whose arrays are laid out as after reading its files."""
    cls = getattr(datasets, name)
    data = cls.__new__(cls)
    datasets.VisionDataset.__init__(data, "none", transform=transform, target_transform=target_transform)
    pixels = numpy.random.default_rng(1).integers(0, 256, (ROWS, 3, 20, 18), "uint8")
    labels = numpy.arange(ROWS)
    if name == "QMNIST":
        data.data, data.targets, data.compat = torch.tensor(pixels[:, 0]), torch.arange(8 * ROWS).view(ROWS, 8), True
    elif "MNIST" in name:
        data.data, data.targets = torch.tensor(pixels[:, 0]), torch.tensor(labels)
    elif name in ("SVHN", "STL10"):
        data.data, data.labels = pixels.transpose(0, 1, 3, 2), labels
    else:
        data.data, data.targets = pixels[:, 0] if name == "USPS" else pixels.transpose(0, 2, 3, 1), labels.tolist()
    return data


def with_draw(value):
    return value, torch.rand(()).item()


@pytest.mark.parametrize("name", "MNIST FashionMNIST KMNIST EMNIST QMNIST CIFAR10 CIFAR100 SVHN STL10 USPS".split())
def test_each_dataset_is_native(name):
    stats = same_as_python(build(name, augment()))
    assert (stats["samples"], stats["python_samples"], stats["reason"]) == (ROWS, 0, "")
    assert stats["transforms"] == ["RandomCrop", "RandomHorizontalFlip", "ToTensor", "Normalize"]


@pytest.mark.parametrize("options", [{"num_workers": 1}, {"collate_fn": with_draw}, {"batch_size": None}])
def test_subsets_and_concatenations(options):
    halves = random_split(build("CIFAR10", augment(), lambda target: -target), [6, 6])
    data = ConcatDataset([halves[0], Subset(build("SVHN", augment()), [-1, 3, 3]), halves[1]])
    assert same_as_python(data, **options)["samples"] == ROWS + 3


def test_unlabeled_and_v2():
    data = build("STL10", v2.Compose([v2.ToImage(), v2.RandomHorizontalFlip(), v2.ToDtype(torch.float32, scale=True)]), str)
    data.labels = None
    assert same_as_python(data)["samples"] == ROWS


@pytest.mark.parametrize("workers", [0, 1])
def test_pytorch_seeds(workers, monkeypatch):
    monkeypatch.setenv("SHARDFEED_SEEDS", "pytorch")
    data, results = build("MNIST", augment(v1.RandomErasing(0.9, (0.01, 0.1), value="random"))), []
    for kind in torch.utils.data.DataLoader, DataLoader:
        torch.manual_seed(3)
        loader = kind(data, 4, shuffle=True, num_workers=workers)
        results.append([(exact(batch), torch.randn(()).item()) for _ in range(3) for batch in loader])
    assert results[0] == results[1]
    stats = loader.stats()["native"]
    assert stats["samples"] and stats["python_samples"]  # Go refuses some tiny boxes of noise


def test_python_that_draws_between_samples():
    for data in build("CIFAR10", augment(), with_draw), build("CIFAR10", augment(lambda image: image + torch.rand(()))):
        assert "between the samples" in same_as_python(data)["reason"]
    assert same_as_python(build("CIFAR10", augment(lambda image: image + numpy.random.rand())))["samples"] == ROWS


def test_another_thread_draws_in_python():
    warnings.filterwarnings("ignore", "a thread other than the main one")
    loader = DataLoader(build("MNIST", augment()), 4)
    with ThreadPoolExecutor(1) as pool:
        assert len(pool.submit(list, loader).result()) == 3
    stats = loader.stats()["native"]
    assert "other threads" in stats["reason"]
    assert "RandomCrop" not in stats["transforms"]


def test_what_stays_in_python(monkeypatch):
    assert "GaussianBlur" in same_as_python(build("CIFAR10", v1.Compose([v1.GaussianBlur(3), v1.ToTensor()])))["reason"]
    with pytest.raises(IndexError):
        list(DataLoader(build("CIFAR10", augment()), sampler=[ROWS]))
    monkeypatch.setattr(datasets.CIFAR10, "__getitem__", lambda self, row: row)
    assert "own way" in same_as_python(build("CIFAR10", augment()))["reason"]


@pytest.mark.parametrize("seed", range(24))
def test_random_recipes(seed):
    data = build(["CIFAR10", "MNIST"][seed % 2], v1.Compose(Recipes(seed).recipe()))
    warnings.filterwarnings("ignore", "The default value of the antialias")  # of old versions
    torch.manual_seed(seed)
    try:
        same_as_python(data, collate_fn=values_and_draw)
    except (RuntimeError, TypeError, ValueError) as error:
        with pytest.raises(type(error)):
            list(torch.utils.data.DataLoader(data, 4, collate_fn=len))


def values_and_draw(samples):
    return with_draw([(type(image), numpy.asarray(image).tobytes(), target) for image, target in samples])
