"""Tests that valid images are never treated as corrupt when optional decoder libraries are missing.

Also run these tests under .ci/without-libraries.
"""

import subprocess
from pathlib import Path

import numpy as np
import pytest

from shardfeed import Dataset, Loader, Stream, _command, write

Image = pytest.importorskip("PIL.Image")
RARE = Path(__file__).parents[3] / "internal/images/testdata/rare"
NOISE = np.random.default_rng(0).integers(0, 256, (37, 53, 4), "uint8")


@pytest.fixture(scope="module")
def has_turbo():
    """Return whether shardfeed can load libjpeg-turbo."""
    return subprocess.run([_command.path(), "doctor", "--need", "turbojpeg"], capture_output=True).returncode == 0


@pytest.fixture
def photos(tmp_path):
    """Return the root of an image folder with one empty class directory."""
    (tmp_path / "photos/cats").mkdir(parents=True)
    return tmp_path / "photos"


def first_batch(data, **options):
    return next(iter(Loader(data, 2, shuffle=False, as_="numpy", num_workers=1, **options)))["image"]


def write_and_read_images(path, **options):
    write(path.with_name("out"), Dataset(path, **options), num_workers=0)
    return [row["image"] for row in Dataset(path.with_name("out"))]


READERS = {
    "batches": first_batch,
    "transform": lambda path, **options: first_batch(path, transform={"image": np.array}, **options),
    "rows": lambda path, **options: [row["image"] for row in Dataset(path, **options)],
    "stream": lambda path, **options: first_batch(Stream(path, lanes=1, **options)),
    "stream's transform": lambda path, **options: first_batch(
        Stream(path, lambda row: {"image": np.array(row["image"])}, lanes=1, **options)
    ),
    "write": write_and_read_images,
}


@pytest.mark.parametrize("reader", READERS)
@pytest.mark.parametrize("kind", ["subsampling", "arithmetic"])
def test_uncommon_jpeg_encoding_is_never_skipped_as_corrupt(photos, has_turbo, kind, reader):
    Image.new("RGB", (150, 103)).save(photos / "cats/0.jpg")
    (photos / "cats/1.jpg").write_bytes((RARE / f"{kind}.jpeg").read_bytes())
    if has_turbo:
        black_image, rare_image = READERS[reader](photos, image_size=128, skip_bad=5)
        assert not np.any(black_image)
        assert np.any(rare_image), "the rare JPEG file was decoded as black, or replaced by the black image"
        return
    with pytest.raises(OSError, match=r"1\.jpg.*requires libjpeg-turbo.*install") as caught:
        READERS[reader](photos, image_size=128, skip_bad=5)
    assert "skip_bad" not in str(caught.value)


@pytest.mark.parametrize(
    "suffix, mode, options",
    [
        ("jpg", "RGB", {"progressive": True}),
        ("jpg", "RGB", {"progressive": True, "restart_marker_rows": 1}),
        ("jpg", "L", {"progressive": True}),
        ("jpg", "CMYK", {}),
        ("webp", "RGB", {}),
        ("webp", "RGBA", {"alpha_quality": 50}),
        ("webp", "RGBA", {"lossless": True}),
        ("webp", "RGB", {"save_all": True, "append_images": [Image.new("RGB", (53, 37))]}),
    ],
)
def test_dataset_and_write_decode_same_pixels_as_pillow(tmp_path, photos, suffix, mode, options):
    path = photos / f"cats/0.{suffix}"
    Image.fromarray(NOISE).convert(mode).save(path, **options)
    write(tmp_path / "out", photos, transform={"image": np.array}, num_workers=0)
    for folder in photos, tmp_path / "out":
        np.testing.assert_array_equal(Dataset(folder)[0]["image"], Image.open(path).convert("RGB"))
