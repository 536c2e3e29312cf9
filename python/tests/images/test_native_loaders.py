"""Tests of an ImageFolder with a torchvision.io loader, compared with a run under SHARDFEED_NATIVE=0."""

import functools
import os
import subprocess
import sys

import pytest

torch = pytest.importorskip("torch")
pytest.importorskip("torchvision")

from torchvision import io
from torchvision.datasets import ImageFolder
from torchvision.transforms import v2

from image_folders import (
    NORMALIZE,
    ROWS,
    make_shuffled_loader,
    no_warnings,  # noqa: F401
    make_random_image,
    same_as_python,
    write_folder,
)

pytestmark = pytest.mark.filterwarnings("ignore:The image decoding:DeprecationWarning")
AS_RGB = functools.partial(io.read_image, mode=io.ImageReadMode.RGB)
CROP = v2.RandomResizedCrop(40, interpolation=v2.InterpolationMode.BICUBIC, antialias=True)


@pytest.fixture
def root(tmp_path):
    return write_folder(tmp_path, suffix="jpg")


@pytest.mark.parametrize("loader", [io.read_image, AS_RGB])
def test_read_image_pipeline_runs_entirely_natively(root, loader):
    recipe = v2.Compose(
        [v2.RandomCrop(40), v2.RandomHorizontalFlip(), v2.ToDtype(torch.float32, scale=True), v2.Normalize(*NORMALIZE)]
    )
    stats = same_as_python(ImageFolder(root, recipe, loader=loader))
    assert (stats["samples"], len(stats["transforms"])) == (ROWS, 4)


@pytest.mark.parametrize("loader", [io.read_image, AS_RGB])
def test_unusual_image_files_match_torchvision_decoder(root, loader):
    image = make_random_image(0, (70, 60))
    exif = image.getexif()
    exif[0x112] = 6
    image.save(root / "0/turned.jpg", exif=exif)
    image.save(root / "0/progressive.jpg", progressive=True)
    image.convert("L").save(root / "0/gray.jpg")
    image.convert("CMYK").save(root / "0/cmyk.jpg")
    image.convert("RGBA").save(root / "0/alpha.png")
    same_as_python(
        ImageFolder(root, CROP, loader=loader), batch_size=None, collate_fn=lambda sample: sample[0].contiguous()
    )


def test_incomplete_jpeg_raises_torchvision_error(root):
    file = root / "0/00.jpg"
    file.write_bytes(file.read_bytes()[:-2])
    with pytest.raises(RuntimeError, match="truncated"):
        list(make_shuffled_loader(ImageFolder(root, v2.CenterCrop(40), loader=AS_RGB)))


def test_monkeypatched_decode_image_disables_native_path(root, monkeypatch):
    decode = io.image.decode_image
    monkeypatch.setattr(io.image, "decode_image", lambda *args, **options: 255 - decode(*args, **options))
    assert same_as_python(ImageFolder(root, v2.CenterCrop(40), loader=AS_RGB))["transforms"] == []


WITHOUT_AVX2 = """
import sys, warnings
from test_native_loaders import *
warnings.simplefilter("error", UserWarning)
resize = v2.Resize((40, 40), antialias=True)
assert same_as_python(ImageFolder(sys.argv[1], resize, loader=AS_RGB))["transforms"] == []
assert same_as_python(ImageFolder(sys.argv[1], v2.Compose([v2.ToImage(), resize])))["transforms"] == ["ToImage"]
"""


def test_tensor_resize_falls_back_to_pytorch_without_avx2(root):
    environment = {**os.environ, "ATEN_CPU_CAPABILITY": "default", "PYTHONPATH": os.pathsep.join(sys.path)}
    subprocess.run([sys.executable, "-c", WITHOUT_AVX2, root], env=environment, check=True)
