"""An option passed to a Loader overrides the same option of its Dataset, even if the value is the default."""

import numpy as np
import pytest
from PIL import Image

from shardfeed import Dataset, Images, Loader, concat

SHORTHAND = {"image_size": 8, "image_crop": "random", "image_flip": True}
AUGMENT = Images(8, crop="random", flip=True, scale=(0.1, 0.5))


@pytest.fixture(scope="module")
def photos(tmp_path_factory):
    folder = tmp_path_factory.mktemp("photos")
    for i in range(16):
        Image.fromarray(np.random.default_rng(i).integers(0, 256, (20, 30, 3), np.uint8)).save(folder / f"{i:02}.png")
    return folder


def load_pixels(data, **options):
    return np.asarray(next(iter(Loader(data, 16, shuffle=False, as_="numpy", num_workers=0, **options)))["image"])


@pytest.mark.parametrize("own", [SHORTHAND, {"images": AUGMENT}, {"images": {"image": AUGMENT}}])
def test_center_crop_overrides_dataset_augmentation(photos, own):
    data, center = Dataset(photos, **own), load_pixels(photos, image_size=8)
    off = {"image_crop": "center", "image_flip": False}
    assert not np.array_equal(load_pixels(data), center)
    assert np.array_equal(load_pixels(data, **off), center)
    assert np.array_equal(load_pixels(concat([data.select(range(16))]), **off), center)
    assert np.array_equal(load_pixels(Dataset(data, **off)), center)
    assert np.array_equal(load_pixels(data, images=Images(8)), center)
    assert not np.array_equal(load_pixels(data, image_flip=False), center)


def test_overriding_image_size(photos):
    data = Dataset(photos, image_size=8)
    assert load_pixels(data, image_size=None).shape == (16, 8, 8, 3)
    assert load_pixels(Dataset(data, image_size=None)).shape == (16, 20, 30, 3)
    assert load_pixels(Dataset(photos, images=AUGMENT), image_size=4).shape == (16, 4, 4, 3)


def test_loader_can_turn_off_skip_bad_and_documents(tmp_path):
    (tmp_path / "a.jsonl").write_text('{"x": 1}\n{broken\n{"x": 2}\n')
    data = Dataset(tmp_path / "a.jsonl", skip_bad=1)
    assert len(Loader(data, as_="numpy")) == 2
    with pytest.raises(ValueError, match="line 2"):
        Loader(data, skip_bad=0, as_="numpy")
    np.array([1, 9, 2, 9, 3, 9, 4, 9], "<u2").tofile(tmp_path / "train.bin")
    data = Dataset(tmp_path / "train.bin", tokens=4, documents=True, end_of_text=9)
    assert len(data) == 4
    assert len(Loader(data, documents=False, as_="numpy")) == 2


def test_explicit_default_options_are_accepted(photos):
    defaults = {"image_crop": "center", "image_flip": False, "skip_bad": 0, "documents": False, "columns": None}
    assert len(Loader(range(4), as_="numpy", **defaults)) == 4
    assert np.array_equal(load_pixels(photos, images=AUGMENT, **defaults), load_pixels(photos, images=AUGMENT))
