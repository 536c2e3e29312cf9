"""Padding and truncation leave vectors alone, and fit the labels and the attention mask to their columns."""

import json

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from shardfeed import Dataset, Loader, Stream

ROWS = [
    {"input_ids": [1, 2, 3, 4], "classes": [0, 0, 0, 1, 1], "vector": [0.5, 1.0, 2.0]},
    {"input_ids": [5], "classes": [1, 0, 0, 0, 1], "vector": [0.5, 3.0, 4.0]},
]


def store(path, rows):
    if path.suffix == ".parquet":
        pq.write_table(pa.Table.from_pylist(rows), path)
    else:
        path.write_text("".join(json.dumps(row) + "\n" for row in rows))
    return path


def unchanged(row):
    return row


def first_lists(loader, column):
    return sorted(next(iter(loader))[column].tolist())


@pytest.mark.parametrize("name", ["a.jsonl", "a.parquet"])
@pytest.mark.parametrize("transform", [None, unchanged])
def test_max_length_spares_vectors(tmp_path, name, transform):
    path = store(tmp_path / name, ROWS)
    options = dict(max_length=2, num_workers=0)
    for loader in (
        Loader(path, 2, pad={"input_ids": 0}, transform=transform, **options),
        Loader(Stream(path, transform), 2, pad={"input_ids": 0}, **options),
        Loader(Dataset(path).bucket(16), 1, transform=transform, **options),
        Loader(Dataset(path).bucket(16), 1, transform=transform, pad_multiple=2, **options),
    ):
        batch = next(iter(loader))
        assert sorted(batch["input_ids"].tolist()) == [[1, 2], [5, 0]]
        for column in "classes", "vector":
            assert sorted(batch[column].tolist()) == [row[column] for row in ROWS]
    named = Loader(path, 2, pad={"input_ids": 0, "classes": 0}, transform=transform, **options)
    assert first_lists(named, "classes") == [[0, 0], [1, 0]]


@pytest.mark.parametrize("name", ["a.jsonl", "a.parquet"])
def test_rows_and_columns_keep_vectors(tmp_path, name):
    data = Dataset(store(tmp_path / name, [{**row, "meta": {"v": row["vector"]}} for row in ROWS]), max_length=2)
    assert data[0] == {**ROWS[0], "input_ids": [1, 2], "meta": {"v": ROWS[0]["vector"]}}
    assert [list(classes) for classes in data.column("classes")] == [row["classes"] for row in ROWS]


def test_single_transformed_row_keeps_vectors_but_not_long_labels(tmp_path):
    path = store(tmp_path / "a.jsonl", [{**ROWS[0], "labels": [7, 8, 9, 7, 8, 9], "labels_mask": [1] * 6}])
    batch = next(iter(Loader(path, 1, transform=unchanged, max_length=2, num_workers=0)))
    lengths = {name: values.shape[1] for name, values in batch.items()}
    assert lengths == {"input_ids": 2, "classes": 5, "vector": 3, "labels": 2, "labels_mask": 2}


@pytest.mark.parametrize("transform", [None, unchanged])
def test_bucket_by_labels_masks_the_inputs(tmp_path, transform):
    path = store(tmp_path / "a.jsonl", [{"input_ids": [1, 2, 3], "label": [7]}, {"input_ids": [4], "label": [7, 8]}])
    loader = Loader(Dataset(path).bucket(16, "label"), 1, transform=transform, num_workers=0)
    batch = next(iter(loader))
    assert sorted(batch["attention_mask"].tolist()) == [[1, 0, 0], [1, 1, 1]]
    assert sorted(batch["label"].tolist()) == [[7, -100], [7, 8]]
