"""Tests that images pass through a transform without being copied into Pillow, unless it accesses them."""

import copy
import io
import itertools
import pickle
import tarfile
import warnings
from pathlib import Path

import numpy
import pytest

from shardfeed import Dataset, Images, Loader, Stream, write
from shardfeed._feed.lazy_images import content_of

Image = pytest.importorskip("PIL.Image")


@pytest.fixture
def photos(tmp_path):
    """Return a tar file with 300 captioned JPEG images, including truncated and corrupt ones."""
    random = numpy.random.default_rng(0)
    with tarfile.open(tmp_path / "0.tar", "w") as archive:
        for i in range(300):
            photo = io.BytesIO()
            exif = Image.Exif()
            exif[0x112] = 1 + i % 8
            image = Image.fromarray(random.integers(0, 256, (100, 120, 3), "uint8"))
            image.convert("L" if i % 7 == 0 else "RGB").save(photo, "JPEG", exif=exif, progressive=i % 11 == 0)
            if i % 37 == 5:
                photo.truncate(photo.tell() // 2)
            elif i % 5 == 3:  # corrupt the compressed pixel data
                photo.seek(random.integers(700, photo.tell() - 10))
                photo.write(random.bytes(4))
            for extension, data in ("jpg", photo.getvalue()), ("txt", b"%d" % i):
                member = tarfile.TarInfo(f"{i}.{extension}")
                member.size = len(data)
                archive.addfile(member, io.BytesIO(data))
    return str(tmp_path / "0.tar")


def use_some(row):
    """Record whether the row's image is still lazy, then modify, copy or pickle it for a few rows."""
    image, case = row["jpg"], int(row["txt"]) % 100
    assert isinstance(image, Image.Image)
    row["seen"] = f"{image.size} {image.mode} {image.width}"
    assert type(image) is Image.Image
    row["lazy"] = content_of(image) is not None
    if case == 1:
        image.putpixel((0, 0), (1, 2, 3))
    elif case == 2:
        image.info = {"seen": 1}
    elif case == 3:
        data = pickle.dumps(image)
        assert b"shardfeed" not in data and pickle.loads(data) == image
    elif case == 4:
        row["jpg"] = copy.deepcopy(image).rotate(90)
    elif case == 6:
        image.info["seen"] = 2
    elif case == 7:
        row["jpg"] = image.resize((70, 60))
    return row


@pytest.mark.filterwarnings("ignore:.*skipping")
@pytest.mark.parametrize("workers", [0, 1])
@pytest.mark.parametrize(
    "images", [None, Images(80, crop="random", flip=True), {"jpg": Images((40, 50), resize=60, mode="gray")}]
)
def test_lazy_images_match_eagerly_decoded_images(photos, monkeypatch, images, workers):
    def read():
        with Loader(
            Stream(photos, use_some, images=images, skip_bad=200), 50, num_workers=workers, as_="numpy"
        ) as loader:
            return list(itertools.islice(loader, 8))

    got = read()
    monkeypatch.setenv("SHARDFEED_NATIVE", "0")
    for batch, expected in zip(got, read()):
        assert not expected["lazy"].any()
        assert {type(image) for image in batch["jpg"]} == {Image.Image}
        assert not any(map(content_of, batch["jpg"]))
        assert (batch["txt"], batch["seen"], batch["jpg"]) == (expected["txt"], expected["seen"], expected["jpg"])
    if "avx2" in Path("/proc/cpuinfo").read_text():
        assert sum(batch["lazy"].sum() for batch in got) > 100


@pytest.mark.filterwarnings("ignore:.*skipping")
@pytest.mark.parametrize("streams", [False, True])
def test_lazy_and_eager_images_get_the_same_random_crops(photos, monkeypatch, streams):
    def read():
        options = {"transform": dict, "images": Images(112, crop="random", flip=True), "skip_bad": 200}
        data, options = (Stream(photos, **options), {}) if streams else (photos, options)
        with Loader(data, 50, seed=7, num_workers=0, as_="numpy", **options) as loader:
            return [batch["jpg"] for _ in range(2) for batch in itertools.islice(loader, 6)]

    got = read()
    monkeypatch.setenv("SHARDFEED_NATIVE", "0")
    assert got == read()


def twice(row):
    """Yield the same row dict twice. For every hundredth row, modify the image between the two yields."""
    yield row
    if row["txt"].endswith("00"):
        row["jpg"].putpixel((0, 0), (1, 2, 3))
    row["txt"] += " lazy" if content_of(row["jpg"]) else " "
    yield row


def captions(rows):
    """Append " lazy" to the caption of each row whose image has not been loaded into Pillow."""
    return [{**row, "txt": row["txt"] + (" lazy" if content_of(row["jpg"]) else " ")} for row in rows]


@pytest.mark.filterwarnings("ignore:.*skipping")
@pytest.mark.parametrize(
    ("transform", "options"),
    [
        (twice, {"num_workers": 0}),
        (captions, {"num_workers": 0}),
        (captions, {"num_workers": 1, "multiprocessing_context": "spawn"}),
    ],
)
def test_lazy_images_in_generator_and_batched_transforms(photos, monkeypatch, transform, options):
    def read():
        stream = Stream(
            photos, transform, batched=transform is captions, images=Images(80, crop="random"), skip_bad=200
        )
        with Loader(stream, 50, as_="numpy", **options) as loader:
            return [row for batch in itertools.islice(loader, 12) for row in zip(batch["txt"], batch["jpg"])]

    got = read()
    monkeypatch.setenv("SHARDFEED_NATIVE", "0")
    assert [(text.removesuffix("lazy"), image) for text, image in got] == read()
    if "avx2" in Path("/proc/cpuinfo").read_text():
        assert sum(text.endswith("lazy") for text, _ in got) > 50


@pytest.mark.filterwarnings("ignore:.*skipping")
@pytest.mark.parametrize("workers", [0, 1])
def test_write_output_is_the_same_for_lazy_and_eager_images(photos, tmp_path, monkeypatch, workers):
    def write_and_read(name):
        stream = Stream(photos, images=Images(112), skip_bad=200)
        write(
            str(tmp_path / name),
            stream,
            transform=lambda row: {"jpg": row["jpg"], "txt": row["txt"]},
            num_workers=workers,
        )
        return [(row["txt"], row["jpg"].tobytes()) for row in Dataset(str(tmp_path / name))]

    got = write_and_read("lazy")
    monkeypatch.setenv("SHARDFEED_NATIVE", "0")
    assert len(got) > 200 and got == write_and_read("decoded")


@pytest.mark.parametrize("workers", [0, 1])
@pytest.mark.parametrize(
    "images", [None, Images(112, crop="random", flip=True), {"jpg": Images((180, 190), resize=200, mode="gray")}]
)
def test_lazy_and_eager_loaders_agree_on_images_and_bad_rows(photos, monkeypatch, images, workers):
    def read():
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            with Loader(
                photos, 50, transform=use_some, images=images, skip_bad=200, num_workers=workers, as_="numpy"
            ) as loader:
                return list(loader), [str(each.message) for each in caught if "skipping" in str(each.message).lower()]

    got, skipped = read()
    monkeypatch.setenv("SHARDFEED_NATIVE", "0")
    plain, expected_skipped = read()
    assert skipped and skipped == expected_skipped
    for batch, expected in zip(got, plain):
        assert not any(map(content_of, batch["jpg"]))
        assert (batch["txt"], batch["seen"], batch["jpg"]) == (expected["txt"], expected["seen"], expected["jpg"])
    assert sum(batch["lazy"].sum() for batch in got) > 200 or not workers
