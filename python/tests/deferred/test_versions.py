"""Tests that native image processing works with the installed library versions.

If an unsupported version or a third-party patch disables it, a single warning must name the cause.
"""

import functools
import warnings

import pytest

torch = pytest.importorskip("torch")
torchvision = pytest.importorskip("torchvision")

import PIL
from chains import always_recording  # noqa: F401
from PIL import Image
from image_folders import make_in_memory_dataset
from test_guarantees import ROWS, SIZE, Rows, snapshot, make_jpeg_bytes, tensor
from torchvision import datasets, transforms
from torchvision.transforms import functional, v2

from shardfeed import DataLoader

WRAPPER = "def wrap(function):\n    return lambda *args, **kwargs: function(*args, **kwargs)\n"


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "photos" / "cats").mkdir(parents=True)
    for row in range(ROWS):
        (tmp_path / "photos" / "cats" / f"{row}.jpg").write_bytes(make_jpeg_bytes(row))
    return tmp_path / "photos"


@pytest.fixture(params=["own", "folder", "folder with v2", "arrays"])
def dataset(request, folder):
    steps = transforms.Compose([transforms.Resize(SIZE), transforms.ToTensor()])
    if request.param == "folder with v2":
        steps = v2.Compose([v2.Resize(SIZE, antialias=True), v2.ToImage(), v2.ToDtype(torch.float32, scale=True)])
    if request.param == "arrays":
        return make_in_memory_dataset("CIFAR10", transforms.ToTensor())
    return Rows(tensor) if request.param == "own" else datasets.ImageFolder(folder, steps)


def compare_two_epochs(dataset, **options):
    """Check that two epochs match PyTorch's DataLoader. Return stats()["native"] and the warning messages."""
    want = snapshot(list(torch.utils.data.DataLoader(dataset, 4)))
    with warnings.catch_warnings(record=True) as caught, DataLoader(dataset, 4, **options) as loader:
        warnings.simplefilter("always")
        for _ in range(2):
            assert snapshot(list(loader)) == want
        return loader.stats()["native"], [
            str(each.message) for each in caught if issubclass(each.category, UserWarning)
        ]


def make_wrapper_in_file(file, function):
    """Return a pass-through wrapper for `function` that appears to be defined in `file`."""
    names = {}
    exec(compile(WRAPPER, str(file), "exec"), names)
    return functools.wraps(function)(names["wrap"](function))


def test_the_installed_versions_run_natively(dataset):
    stats, warned = compare_two_epochs(dataset)
    assert (stats["samples"], stats["python_samples"], warned) == (2 * len(dataset), 0, [])


def test_worker_with_default_start_method_runs_natively():
    stats, warned = compare_two_epochs(Rows(tensor, 4), num_workers=1, persistent_workers=True)
    assert stats["samples"] >= 4
    assert warned == []


@pytest.mark.parametrize("version", ["11.2.1", "99.0.0"])
@pytest.mark.parametrize("options", [{}, {"num_workers": 2, "multiprocessing_context": "fork"}])
def test_unsupported_pillow_version_warns_once(version, options, monkeypatch):
    monkeypatch.setattr(PIL, "__version__", version)
    stats, (warning,) = compare_two_epochs(Rows(tensor), **options)
    assert stats["samples"] == 0
    assert f"Pillow version {version}" in warning
    assert f"Pillow version {version}" in stats["reason"]


def test_dataset_without_images_does_not_warn(monkeypatch):
    monkeypatch.setattr(PIL, "__version__", "99.0.0")
    monkeypatch.setattr(functional, "to_tensor", make_wrapper_in_file(functional.__file__, functional.to_tensor))
    assert compare_two_epochs(Rows(str))[1] == []


def test_disabling_native_processing_silences_warning(monkeypatch):
    monkeypatch.setattr(PIL, "__version__", "99.0.0")
    monkeypatch.setenv("SHARDFEED_NATIVE", "0")
    assert compare_two_epochs(Rows(tensor))[1] == []


@pytest.mark.parametrize("name", ["to_tensor", "normalize"])
def test_unknown_torchvision_decorator_warns_once(dataset, name, monkeypatch):
    monkeypatch.setattr(functional, name, make_wrapper_in_file(functional.__file__, getattr(functional, name)))
    stats, (warning,) = compare_two_epochs(dataset)
    assert stats["samples"] == 0
    assert name in warning
    assert f"torchvision {torchvision.__version__}" in warning


@pytest.mark.parametrize(
    "owner, name, make",
    [
        (
            transforms.Resize,
            "forward",
            lambda folder: datasets.ImageFolder(
                folder, transforms.Compose([transforms.Resize(SIZE), transforms.ToTensor()])
            ),
        ),
        (datasets.DatasetFolder, "__getitem__", lambda folder: datasets.ImageFolder(folder, lambda image: image.size)),
        (datasets.CIFAR10, "__getitem__", lambda folder: make_in_memory_dataset("CIFAR10", transforms.ToTensor())),
        (Image.Image, "resize", lambda folder: Rows(tensor)),
        (Image, "open", lambda folder: Rows(tensor)),
    ],
)
@pytest.mark.parametrize("file, culprits", [("/env/site-packages/helpers/images.py", 1), ("/project/train.py", 0)])
def test_library_patch_warns_but_user_patch_does_not(owner, name, make, file, culprits, folder, monkeypatch):
    monkeypatch.setattr(owner, name, make_wrapper_in_file(file, getattr(owner, name)))
    _, warned = compare_two_epochs(make(folder))
    assert len(warned) == culprits
    for warning in warned:
        assert "With helpers on Python" in warning and "is patched" in warning
