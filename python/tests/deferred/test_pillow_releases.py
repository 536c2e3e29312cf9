"""Tests of the calls whose behavior differs between Pillow releases. Each must match the installed release."""

import gzip
import io
import tarfile
from collections.abc import Callable
from pathlib import Path
from typing import IO, Any

import numpy
import pytest

pytest.importorskip("torch")
pytest.importorskip("torchvision")

from chain_files import encode
from chains import always_recording, format_error  # noqa: F401
from PIL import Image, ImageOps
from test_guarantees import ROWS, compare_rows, make_jpeg_bytes, open_image, thumbnail

from shardfeed._base import lazy_pixels
from shardfeed._feed import lazy_images, originals
from shardfeed._imaging import stock


def result_or_error(call: Callable[[], object]) -> object:
    try:
        return call()
    except Exception as error:
        return format_error(error)


@pytest.fixture
def later_pillow(monkeypatch: pytest.MonkeyPatch) -> None:
    """Simulate a release of Pillow that asks the core of each new image for something that depends on its pixels."""
    original = Image.Image._new

    def new(self: Image.Image, core: Any) -> Image.Image:
        image = original(self, core)
        vars(image)["corner"] = core.getpixel((0, 0)) if min(core.size) else None
        return image

    monkeypatch.setattr(Image.Image, "_new", new)
    monkeypatch.setattr(stock, "_HARMLESS", stock._HARMLESS | {"_new"})


@pytest.mark.usefixtures("later_pillow")
def test_unknown_attribute_of_deferred_core_comes_from_the_pixels() -> None:
    def read(row: int) -> list[object]:
        canvas = Image.new("RGB", (99, 99), (1, 2, row))
        canvas.paste(thumbnail(row), (5, 5))
        turned = thumbnail(row).transpose(Image.Transpose.ROTATE_90)
        return [canvas, turned, vars(canvas)["corner"], vars(turned)["corner"]]

    assert compare_rows(read, collate_fn=list, batch_size=ROWS)["samples"] == ROWS


def stream_image(file: bytes) -> Any:
    image = Image.open(io.BytesIO(file))
    return lazy_images.make_lazy_image(lazy_images.Content(file, image.mode, image.size, print, image.tobytes()))


LAZY_IMAGES: dict[str, Callable[[bytes], Any]] = {
    "stream": stream_image,
    "write": lambda file: originals.Original(file, "a file", rgb=True).open_image(),
}


@pytest.mark.parametrize("kind", LAZY_IMAGES)
def test_image_is_decoded_early_only_if_pillow_needs_its_core(kind: str, request: pytest.FixtureRequest) -> None:
    expected = open_image(0)
    image = LAZY_IMAGES[kind](make_jpeg_bytes(0))
    assert lazy_pixels.promise_of(image) is not None
    assert (image.readonly, image.tobytes()) == (expected.readonly, expected.tobytes())

    request.getfixturevalue("later_pillow")
    image = LAZY_IMAGES[kind](make_jpeg_bytes(0))
    assert lazy_pixels.promise_of(image) is None
    assert image.tobytes() == expected.tobytes()


@pytest.mark.parametrize("number", [float, numpy.float64, numpy.int64])
@pytest.mark.parametrize("make_box", [tuple, list])
def test_crop_rounds_and_rejects_corners_as_pillow_does(number: type, make_box: type) -> None:
    def read(row: int) -> object:
        box = make_box(map(number, (row - 5.5, 4.5 - row, row + 90.5, 71.5 + row // 2)))
        return result_or_error(lambda: open_image(row).crop(box)), thumbnail(row)

    assert compare_rows(read, collate_fn=list, batch_size=ROWS)["samples"]


def test_expand_keeps_the_info_that_pillow_keeps() -> None:
    def read(row: int) -> Image.Image:
        image = open_image(row)
        image.info["note"] = [row]
        return ImageOps.expand(image, 3)

    assert compare_rows(read, collate_fn=list, batch_size=ROWS)["samples"] == ROWS


def open_in_gzip(path: Path, file: bytes) -> Any:
    path.write_bytes(gzip.compress(file))
    return gzip.open(path)


def open_in_tar(path: Path, file: bytes) -> IO[bytes] | None:
    member = tarfile.TarInfo("image.jpg")
    member.size = len(file)
    content = io.BytesIO(member.tobuf() + file + bytes(2048))
    return tarfile.open(fileobj=content).extractfile(member.name)


@pytest.mark.parametrize("open_file", [open_in_gzip, open_in_tar])
def test_file_whose_descriptor_has_no_matching_length(open_file: Callable[..., Any], tmp_path: Path) -> None:
    file = encode(Image.new("RGB", (400, 300), "teal"), "JPEG")

    def read(row: int) -> object:
        with open_file(tmp_path / "image", file) as stream:
            return result_or_error(lambda: Image.open(stream).convert("RGB")), thumbnail(row)

    assert compare_rows(read, collate_fn=list, batch_size=ROWS)["samples"]
