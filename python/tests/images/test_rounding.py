"""Tests that an operation falls back to Pillow or PyTorch if the native code rounds it differently.

All other operations still run natively, and there is no warning.
"""

import os
import subprocess
import sys

import pytest

pytest.importorskip("torchvision")

from PIL import Image, ImageEnhance, ImageFilter, ImageOps
from image_folders import ROWS, no_warnings, same_as_python, write_folder  # noqa: F401
from torchvision import transforms as v1
from torchvision.datasets import ImageFolder

from shardfeed._deferred import request, rounding, specs
from shardfeed._imaging import NativeRunner, stock

SIZE = 150, 140  # width and height of the test images
# An example call for each operation whose rounding is checked.
CALLS = {
    "affine": lambda image: image.rotate(20, Image.BICUBIC),
    "nearest affine": lambda image: image.rotate(20),
    "resize": lambda image: image.resize((120, 110)),
    "nearest resize": lambda image: image.resize((130, 100), Image.NEAREST),
    "brightness": lambda image: ImageEnhance.Brightness(image).enhance(1.1),
    "color": lambda image: ImageEnhance.Color(image).enhance(1.7),
    "contrast": lambda image: ImageEnhance.Contrast(image).enhance(1.1),
    "sharpness": lambda image: ImageEnhance.Sharpness(image).enhance(1.7),
    "gaussian_blur": lambda image: image.filter(ImageFilter.GaussianBlur(1.3)),
    "hue": lambda image: v1.functional.adjust_hue(image, 0.2),
    "gray": lambda image: image.convert("L"),
    "autocontrast": ImageOps.autocontrast,
    "equalize": ImageOps.equalize,
}


class AllOperationsDataset:
    """A dataset in which each sample contains the results of all operations in CALLS for one image."""

    def __init__(self, root):
        self.paths = sorted(root.glob("*/*"))

    def __len__(self):
        return 4

    def __getitem__(self, row):
        return [
            v1.functional.pil_to_tensor(call(Image.open(self.paths[row]).convert("RGB"))) for call in CALLS.values()
        ]


@pytest.fixture(scope="module")
def root(tmp_path_factory):
    return write_folder(tmp_path_factory.mktemp("photos"), size=lambda number: SIZE, suffix="jpg")


@pytest.fixture
def computed(monkeypatch):
    """Return a set that collects the names of the image operations that run natively."""
    names, compute = set(), NativeRunner.compute

    def record_and_compute(self, fields, buffers):
        for source in fields["Sources"]:
            if (source["Width"], source["Height"]) == SIZE:  # ignore the self-check's images
                steps = [step for result in source["Results"] for step in result["Steps"]]
                names.update(rounding.name_of(specs.ImageOperation(step["Op"], step.get("Args", ()))) for step in steps)
                names.update([rounding.DECODING] if source["Depth"] == 0 else [])
        return compute(self, fields, buffers)

    monkeypatch.setattr(NativeRunner, "compute", record_and_compute)
    monkeypatch.setattr("shardfeed._deferred.cost._MOST_LOSS", 1 << 60)
    return names


def inject_rounding_mismatch(monkeypatch, name):
    """Simulate a rounding mismatch by flipping one bit in Pillow's reference result for the named operation."""

    def replay(source, chains):
        for chain, image in zip(chains, specs.replay(source, chains)):
            if name == (rounding.name_of(chain[0]) if chain else rounding.DECODING):
                pixels = bytearray(image.tobytes())
                pixels[-1] ^= 1
                image = Image.frombytes(image.mode, image.size, bytes(pixels))
            yield image

    monkeypatch.setattr(rounding, "replay", replay)


def test_all_operations_run_natively_with_official_wheels(root, computed):
    same_as_python(AllOperationsDataset(root))
    assert computed == {*CALLS, rounding.DECODING}


@pytest.mark.parametrize("name", CALLS)
def test_only_the_mismatched_operation_falls_back_to_pillow(root, computed, monkeypatch, name):
    inject_rounding_mismatch(monkeypatch, name)
    assert same_as_python(AllOperationsDataset(root))["refused"] == rounding.reason(name)
    assert computed == {*CALLS, rounding.DECODING} - {name}


def test_color_arithmetic_of_another_pillow_version_is_detected(root, computed, monkeypatch) -> None:
    rounds = request.rounds_colors()
    monkeypatch.setattr(request, "rounds_colors", lambda: not rounds)
    same_as_python(AllOperationsDataset(root))
    assert {*CALLS} - computed == {*specs.ENHANCERS, "autocontrast"}


def test_resize_stays_native_if_decoding_falls_back_to_pillow(root, computed, monkeypatch):
    inject_rounding_mismatch(monkeypatch, rounding.DECODING)
    stats = same_as_python(ImageFolder(root, v1.Compose([v1.Resize((100, 100)), v1.ToTensor()])))
    assert (stats["transforms"], computed) == ([], {"resize"})


@pytest.mark.parametrize(
    "name, count", [("resize", 1), ("contrast", 2), ("hue", 2), ("nearest affine", 3), ("sharpness", 3), ("affine", 5)]
)
def test_native_pipeline_stops_at_first_rounding_mismatch(root, monkeypatch, name, count):
    inject_rounding_mismatch(monkeypatch, name)
    steps = [
        v1.CenterCrop(120),
        v1.Resize(50),
        v1.RandomApply([v1.ColorJitter(contrast=0.4, hue=0.1)]),
        v1.RandAugment(),
        v1.ToTensor(),
    ]
    stats = same_as_python(ImageFolder(root, v1.Compose(steps)))
    assert (stats["samples"], stats["transforms"]) == (ROWS, [type(step).__name__ for step in steps[:count]])
    assert (rounding.reason(name) in stats["reason"]) == (count < len(steps))


@pytest.mark.parametrize("name", ["brightness", "contrast", "color", "hue"])
@pytest.mark.parametrize("jitter", ["brightness", "contrast", "saturation", "hue"])
def test_rounding_is_checked_per_color_jitter_component(root, monkeypatch, jitter, name):
    inject_rounding_mismatch(monkeypatch, name)
    stats = same_as_python(
        ImageFolder(root, v1.Compose([v1.CenterCrop(40), v1.ColorJitter(**{jitter: 0.3}), v1.ToTensor()]))
    )
    assert ("ColorJitter" in stats["transforms"]) == (name != jitter.replace("saturation", "color"))


class PasteDataset(AllOperationsDataset):
    """A dataset that pastes a color image onto a grayscale canvas, which implicitly converts the image."""

    def __getitem__(self, row):
        canvas = Image.new("L", (160, 160))
        canvas.paste(Image.open(self.paths[row]).convert("RGB"), (3, 4))
        return v1.functional.pil_to_tensor(canvas)


@pytest.mark.parametrize("name", ["gray", "hue"])
def test_paste_uses_pillow_if_grayscale_rounding_differs(root, computed, monkeypatch, name):
    inject_rounding_mismatch(monkeypatch, name)
    same_as_python(PasteDataset(root))
    assert ("gray" in computed) == (name != "gray")


def test_last_bit_mismatch_in_normalize_falls_back_to_python(root, monkeypatch):
    normalize = v1.functional.normalize
    monkeypatch.setattr(v1.functional, "normalize", lambda *args: normalize(*args) * (1 + 2**-23))
    monkeypatch.setattr(stock, "changed", lambda: "")  # simulate a torchvision release with this behavior
    stats = same_as_python(ImageFolder(root, v1.Compose([v1.ToTensor(), v1.Normalize(0.4, 0.3)])))
    assert stats["transforms"] == []


UNFUSED_TORCH = """
import sys, warnings
from test_rounding import *
warnings.simplefilter("error", UserWarning)
for last in v1.ColorJitter(0.4), v1.RandomResizedCrop(40), v1.RandAugment():
    stats = same_as_python(ImageFolder(sys.argv[1], v1.Compose([v1.Resize(50), last, v1.ToTensor()])))
    assert stats["transforms"] == ["Resize"] and "PyTorch and the native implementation round" in stats["reason"], stats
"""


@pytest.mark.skipif(os.uname().machine != "x86_64", reason="PyTorch's plain kernels are unfused only on x86-64")
def test_random_transforms_fall_back_if_torch_rounding_differs(root):
    environment = {**os.environ, "ATEN_CPU_CAPABILITY": "default", "PYTHONPATH": os.pathsep.join(sys.path)}
    subprocess.run([sys.executable, "-c", UNFUSED_TORCH, root], env=environment, check=True)
