"""Tests that JSON files are read back with their original values."""

import json

import pytest

from shardfeed import Dataset, Loader

pandas = pytest.importorskip("pandas")


def read_and_cross_check(path, **options):
    """Return the rows that Dataset reads from path, after checking that Loader returns the same values."""
    data = Dataset(path, **options)
    rows = [data[i] for i in range(len(data))]
    (batch,) = Loader(path, len(rows), shuffle=False, **options)
    for name in rows[0]:
        column = batch[name]
        assert (column if isinstance(column, list) else column.tolist()) == [row[name] for row in rows]
    return rows


@pytest.mark.parametrize("orient", [None, "records", "index", "split", "table", "values"])
def test_reads_every_pandas_to_json_orient(tmp_path, orient):
    frame = pandas.DataFrame(
        {'te"xt/ä': ["a", "ö\n", "}"], "n": [1, -2, 2**62 + 1], "x": [0.5, 1.0, -2.25]}, index=[9, 2, 5]
    )
    frame.to_json(tmp_path / "frame.json", orient=orient, indent=1)
    if orient == "values":
        frame.columns = ["0", "1", "2"]
    assert read_and_cross_check(tmp_path / "frame.json") == frame.to_dict("records")


def test_mixed_types_and_large_integers_round_trip(tmp_path):
    values = ["007", 52, 1.0, True, {"a": [10**30 + 1]}, [1, None], -(2**64) - 1, float("inf")]
    rows = [{"mixed": value, "hash": 2**64 - 1 - i} for i, value in enumerate(values)]
    (tmp_path / "rows.json").write_text(json.dumps({"some": rows, "others": rows[:1]}))
    assert repr(read_and_cross_check(tmp_path / "rows.json", field="some")) == repr(rows)


def test_column_type_may_differ_between_metadata_files(tmp_path):
    image = pytest.importorskip("PIL.Image").new("RGB", (2, 2))
    for folder, value in ("a", 1), ("b", "x"):
        (tmp_path / folder).mkdir()
        image.save(tmp_path / folder / "0.png")
        (tmp_path / folder / "metadata.jsonl").write_text(json.dumps({"file_name": "0.png", "id": value}))
    assert read_and_cross_check(tmp_path, columns=["id"]) == [{"id": 1}, {"id": "x"}]


@pytest.mark.parametrize("values", [[1.5, 2**53 + 1], [-(2**53) - 1, 1.5], [[1.5, 2**53 + 1], [0.5, 1]]])
def test_transform_does_not_round_large_integer_beside_floats(tmp_path, values):
    (tmp_path / "a.jsonl").write_text("".join(json.dumps({"x": x, "y": 2.0**60}) + "\n" for x in values))
    (batch,) = Loader(tmp_path, 2, shuffle=False, transform=dict)
    assert batch["x"] == values
    assert batch["y"].tolist() == [2.0**60] * 2
