"""The user's code receives the rows of a Hugging Face dataset in the format that with_format has set."""

import numpy
import pytest

import shardfeed
from shardfeed import Dataset, Loader

datasets = pytest.importorskip("datasets")

DOUBLED = [[2, 4], [6, 8], [10, 12], [14, 16]]


@pytest.fixture
def data(tmp_path):
    rows = datasets.Dataset.from_dict({"x": [[1, 2], [3, 4], [5, 6], [7, 8]], "name": list("abcd")})
    rows.save_to_disk(tmp_path / "saved")
    return datasets.load_from_disk(tmp_path / "saved").with_format("numpy")


def double(row):
    return {"x": row["x"] * 2}


def first_batch(data, **options):
    with Loader(data, 4, shuffle=False, **{"num_workers": 0, **options}) as loader:
        return next(iter(loader))


@pytest.mark.parametrize("workers", [0, 1])
@pytest.mark.parametrize("transform", [double, {"x": lambda x: x * 2}], ids=["row", "column"])
def test_transform_gets_formatted_rows(data, transform, workers):
    assert first_batch(data, transform=transform, num_workers=workers)["x"].tolist() == DOUBLED


def test_collate_rows_gets_formatted_columns(data):
    rows = first_batch(data.with_format("numpy", columns=["x"]), collate_rows=list)
    assert [(list(row), type(row["x"])) for row in rows] == [(["x"], numpy.ndarray)] * 4


def test_batches_are_collated_as_without_a_format(data):
    options = {
        "transform": lambda row: {"x": list(map(int, row["x"]))},
        "collate_fn": lambda batch: batch["x"].tolist(),
    }
    assert first_batch(data, **options) == first_batch(data.with_format(None), **options) == data[:]["x"].tolist()


def test_write_passes_formatted_rows_to_transform(data, tmp_path):
    shardfeed.write(tmp_path / "doubled", data, transform=double)
    assert [list(row["x"]) for row in Dataset(tmp_path / "doubled")] == DOUBLED


def test_format_is_not_silently_lost_when_files_are_read(data):
    for source in Dataset(data), Dataset(data.select([3, 1])), shardfeed.mix([data, data], [1, 1]):
        with pytest.raises(ValueError, match=r"with_format\(None\)"):
            first_batch(source, transform=double)
        assert "x" in first_batch(source, pad={"x": 0})
    with pytest.raises(ValueError, match=r"with_format\(None\)"):
        first_batch(data, collate_rows=list, columns=["x"])


@pytest.mark.parametrize("order", ["shuffled", "torch"])
@pytest.mark.parametrize("indices", [range(4), [3, 0, 2]], ids=["whole", "selection"])
def test_state_that_was_saved_over_the_files_resumes(data, indices, order):
    """v0.13.0 read a dataset with a format from its files, like one without a format."""

    def make(data):
        def augment(row):
            return {"name": str(row["name"]), "noise": numpy.random.rand()}

        return Loader(data.select(indices), 1, transform=augment, collate_rows=list, order=order, num_workers=0)

    with make(data.with_format(None)) as original, make(data) as resumed:
        batches = iter(original)
        next(batches)
        resumed.load_state_dict(original.state_dict())
        assert list(resumed) == list(batches)
