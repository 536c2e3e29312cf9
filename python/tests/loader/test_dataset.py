"""Tests of shardfeed.Dataset."""

import pickle

import numpy
import pytest

from shardfeed import Dataset, Loader
from test_loader_bad import children, left
from test_workers import data_utils, assert_same

Image = pytest.importorskip("PIL.Image")


@pytest.fixture
def photos(tmp_path):
    for i in range(6):
        folder = tmp_path / ["cat", "dog"][i // 3]
        folder.mkdir(exist_ok=True)
        Image.fromarray(numpy.random.default_rng(i).integers(0, 256, (30, 40, 3), "uint8")).save(folder / f"{i}.jpg")
    return tmp_path


def test_access_by_row_and_by_column(tmp_path):
    (tmp_path / "a.jsonl").write_text(
        '{"a": 1, "b": [1, 2, 3], "c": null, "d": {"e": "x"}}\n{"a": 2, "b": [], "c": 5, "d": {"e": "y"}}\n'
    )
    before = left()
    data = Dataset(tmp_path, max_length=2)
    rows = [{"a": 1, "b": [1, 2], "c": None, "d": {"e": "x"}}, {"a": 2, "b": [], "c": 5, "d": {"e": "y"}}]
    assert list(data) == data.__getitems__([-2, numpy.int64(1)]) == list(pickle.loads(pickle.dumps(data))) == rows
    assert (len(data), data.columns, data.classes) == (2, list("abcd"), None)
    assert_same(
        [data.column(name) for name in "abcd"], [numpy.array([1, 2]), *([row[name] for row in rows] for name in "bcd")]
    )
    del data
    assert left() == before


def test_loader_reads_dataset_without_python_workers(photos):
    data = Dataset(photos, image_size=8)
    assert (data.classes, data.column("label").tolist(), data[0]["image"].size) == (
        ["cat", "dog"],
        [0, 0, 0, 1, 1, 1],
        (8, 8),
    )
    before, loader = left()[0], Loader(data, 4, image_flip=True)
    assert_same(list(loader), list(Loader(photos, 4, image_size=8, image_flip=True)))
    assert loader.dataset is data and len(children()) == before + 1
    assert Loader(photos).dataset.classes == data.classes and Loader(photos).dataset[5]["label"] == 1


def test_python_transform_receives_natively_augmented_images(photos):
    options = dict(image_size=8, image_crop="random", image_flip=True)
    assert_same(
        list(Loader(photos, 4, transform={"image": numpy.array}, **options).epoch(2)),
        list(Loader(photos, 4, **options).epoch(2)),
    )
    data = Dataset(photos, **options)
    assert len({data[0]["image"].tobytes() for _ in range(9)}) > 1


def test_dataset_subclass_works_in_dataloader_and_loader(table):
    class Labels(Dataset):
        def __getitem__(self, i):
            return super().__getitem__(i)["label"]

    data = Labels(table(10))
    for loader in data_utils.DataLoader(data, 5, num_workers=2), Loader(data, 5, shuffle=False):
        assert [batch.tolist() for batch in loader] == [[0, 1, 2, 3, 4], [5, 6, 7, 8, 9]]
    data._feed.process.kill()
    data._feed.process.wait()
    assert data[3] == 3


def test_truncated_image_raises_unless_skip_bad_is_set(photos):
    file = photos / "cat" / "2.jpg"
    file.write_bytes(file.read_bytes()[:300])
    with pytest.raises(OSError, match="2.jpg"):
        Dataset(photos)[2]
    with pytest.warns(UserWarning, match="row 2.*2.jpg"):
        assert Dataset(photos, skip_bad=1)[2]["label"] == 1
    with pytest.warns(UserWarning, match="row 2.*2.jpg"):
        assert next(iter(Loader(photos, 3, shuffle=False, transform=dict, skip_bad=1))).samples.tolist() == [0, 1, 3]


@pytest.mark.parametrize("side", [4, 1100])
def test_16_bit_image_keeps_its_values(photos, side):
    Image.fromarray(numpy.full((side, side), 300, "uint16")).save(photos / "dog" / "9.png")
    assert Dataset(photos)[-1]["image"].getpixel((0, 0)) == 300


def test_nested_lists_keep_nan_and_infinity(tmp_path):
    rows = [[[numpy.nan], [numpy.inf, -numpy.inf, None]], [[1.5]]]
    pytest.importorskip("pyarrow.parquet").write_table(
        pytest.importorskip("pyarrow").table({"x": rows}), tmp_path / "a.parquet"
    )
    assert (
        repr(next(iter(Loader(tmp_path, 2, shuffle=False)))["x"]) == repr(Dataset(tmp_path).column("x")) == repr(rows)
    )
