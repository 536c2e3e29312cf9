"""Photos that a Stream's transform leaves alone pass through it undecoded."""

import copy
import io
import itertools
import pickle
import tarfile
from pathlib import Path

import numpy
import pytest

from shardfeed import Images, Loader, Stream

Image = pytest.importorskip("PIL.Image")


@pytest.fixture
def photos(tmp_path):
    random = numpy.random.default_rng(0)
    with tarfile.open(tmp_path / "0.tar", "w") as archive:
        for i in range(300):
            photo = io.BytesIO()
            exif = Image.Exif()
            exif[0x112] = 1 + i % 8
            image = Image.fromarray(random.integers(0, 256, (90, 120, 3), "uint8"))
            image.convert("L" if i % 7 == 0 else "RGB").save(photo, "JPEG", exif=exif, progressive=i % 11 == 0)
            if i % 37 == 5:
                photo.truncate(photo.tell() // 2)
            elif i % 5 == 3:  # damage in the compressed pixels
                photo.seek(random.integers(700, photo.tell() - 10))
                photo.write(random.bytes(4))
            for extension, data in ("jpg", photo.getvalue()), ("txt", b"%d" % i):
                member = tarfile.TarInfo(f"{i}.{extension}")
                member.size = len(data)
                archive.addfile(member, io.BytesIO(data))
    return str(tmp_path / "0.tar")


def use_some(row):
    image, case = row["jpg"], int(row["txt"]) % 100
    assert isinstance(image, Image.Image)
    row["seen"] = f"{image.size} {image.mode} {image.width}"
    row["packed"] = type(image) is not Image.Image
    if case == 1:
        image.putpixel((0, 0), (1, 2, 3))
    elif case == 2:
        image.info = {"seen": 1}
    elif case == 3:
        data = pickle.dumps(image)
        assert b"shardfeed" not in data and pickle.loads(data) == image
    elif case == 4:
        row["jpg"] = copy.deepcopy(image).rotate(90)
    return row


@pytest.mark.filterwarnings("ignore:.*skipping")
@pytest.mark.parametrize("workers", [0, 1])
@pytest.mark.parametrize("images", [None, Images(80, crop="random", flip=True), {"jpg": Images((40, 50), resize=60, mode="gray")}])
def test_batches_equal_those_of_decoded_photos(photos, monkeypatch, images, workers):
    def read():
        with Loader(Stream(photos, use_some, images=images, skip_bad=200), 50, num_workers=workers, as_="numpy") as loader:
            return list(itertools.islice(loader, 8))

    got = read()
    monkeypatch.setenv("SHARDFEED_NATIVE", "0")
    for batch, expected in zip(got, read()):
        assert not expected["packed"].any()
        assert {type(image) for image in batch["jpg"]} == {Image.Image}
        assert (batch["txt"], batch["seen"], batch["jpg"]) == (expected["txt"], expected["seen"], expected["jpg"])
    if "avx2" in Path("/proc/cpuinfo").read_text():
        assert sum(batch["packed"].sum() for batch in got) > 100
