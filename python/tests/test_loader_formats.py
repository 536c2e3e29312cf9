"""Loader opens any data set, not only Arrow files."""

import json

import numpy as np
import pytest

from shardfeed import Loader


@pytest.fixture(autouse=True)
def cache(tmp_path, monkeypatch):
    monkeypatch.setenv("SHARDFEED_CACHE", str(tmp_path / "cache"))


def rows(path, **options):
    return next(iter(Loader(path, batch_size=3, shuffle=False, as_="numpy", **options)))


def test_json_lines(tmp_path):
    data = [
        {"text": "ä", "tags": ["a", "b"], "ids": [1, 2], "meta": {"score": 0.5}},
        {"text": "b", "tags": [], "ids": [3], "meta": {"score": 1}},
        {"text": "", "tags": None, "ids": [], "meta": {"score": 2}},
    ]
    path = tmp_path / "data.jsonl"
    path.write_text("\n".join(map(json.dumps, data)))
    with pytest.raises(ValueError, match="null, the first in row 2"):
        rows(path)
    data[2]["tags"] = ["c"]
    path.write_text("\n".join(map(json.dumps, data)))
    batch = rows(path, pad={"ids": 0})
    assert batch["text"] == ["ä", "b", ""]
    assert batch["tags"] == [["a", "b"], [], ["c"]]
    assert batch["ids"].tolist() == [[1, 2], [3, 0], [0, 0]]
    assert batch["meta.score"].tolist() == [0.5, 1, 2]


def test_csv(tmp_path):
    path = tmp_path / "data.csv"
    path.write_text("x,y,name\n1,0.5,a\n2,1.5,b\n3,2.5,c\n")
    batch = rows(path, matrices={"features": ["x", "y"]})
    assert batch["features"].tolist() == [[1, 0.5], [2, 1.5], [3, 2.5]]
    assert batch["name"] == ["a", "b", "c"]
    assert rows(path, types={"x": "string"})["x"] == ["1", "2", "3"]
    with pytest.raises(ValueError, match="types accepts bool, int64, float64, string"):
        rows(path, types={"x": int})


def test_images(tmp_path):
    image = pytest.importorskip("PIL.Image")
    for i, label in enumerate(["cat", "cat", "dog"]):
        (tmp_path / "photos" / label).mkdir(parents=True, exist_ok=True)
        image.fromarray(np.full((5, 4, 3), i, np.uint8)).save(tmp_path / "photos" / label / f"{i}.png")
    batch = rows(tmp_path / "photos")
    assert batch["image"][:, 0, 0, 0].tolist() == [0, 1, 2]
    assert batch["label"].tolist() == [0, 0, 1]


def test_parquet(tmp_path):
    pa = pytest.importorskip("pyarrow")
    parquet = pytest.importorskip("pyarrow.parquet")
    for split in "train", "test":
        parquet.write_table(pa.table({"x": [1, 2, 3]}), tmp_path / f"{split}-0.parquet")
    with pytest.raises(ValueError, match="splits.*train"):
        rows(tmp_path)
    assert rows(tmp_path / "train*")["x"].tolist() == [1, 2, 3]


def test_nulls_and_bad_rows(tmp_path):
    path = tmp_path / "data.jsonl"
    path.write_text('{"x": 1}\n{"x": null}\n{"x": 2, oops\n{"x": 3}\n')
    with pytest.raises(ValueError, match="line 3"):
        rows(path)
    with pytest.raises(ValueError, match=r"1 null, the first in row 1.*set fill"):
        rows(path, skip_bad=1)
    assert rows(path, skip_bad=1, fill={"x": -1})["x"].tolist() == [1, -1, 3]


def test_null_text(tmp_path):
    data = [{"t": None, "b": None, "n": None}, {"t": "", "b": b"", "n": 1}, {"t": "é", "b": b"\0", "n": 2}] * 2
    (tmp_path / "a.jsonl").write_text("\n".join(json.dumps({"t": row["t"], "n": row["n"]}) for row in data))
    assert rows(tmp_path / "a.jsonl", fill={"t": "none", "n": 2**60})["t"] == ["none", "", "é"]
    batch = rows(tmp_path / "a.jsonl", fill={"t": "", "n": 2**60})
    assert batch["t"] == ["", "", "é"] and batch["n"].tolist() == [2**60, 1, 2]
    with pytest.raises(ValueError, match='fill={"t": ""}'):
        rows(tmp_path / "a.jsonl", fill={"t": 0, "n": 0})
    pa = pytest.importorskip("pyarrow")
    table = pa.Table.from_pylist(data)
    with pa.ipc.new_file(tmp_path / "a.arrow", table.schema) as file:
        file.write_table(table, max_chunksize=4)
    for _ in range(2):
        for batch in Loader(tmp_path / "a.arrow", batch_size=4, as_="numpy", fill={"t": "ä", "b": "none", "n": -1}):
            assert batch["t"] == [["ä", "", "é"][i % 3] for i in batch.samples]
            assert batch["b"] == [[b"none", b"", b"\0"][i % 3] for i in batch.samples]
            assert batch["n"].tolist() == [[-1, 1, 2][i % 3] for i in batch.samples]


def test_lists_of_one_length(tmp_path):
    """The type of the column doesn't say that they have one length."""
    (tmp_path / "a.jsonl").write_text('{"x": [1, 2]}\n' * 3)
    with pytest.raises(ValueError, match='"x" has a variable-length list type.*pad='):
        rows(tmp_path / "a.jsonl")
    assert rows(tmp_path / "a.jsonl", pad={"x": 0})["x"].tolist() == [[1, 2]] * 3


def test_tokens(tmp_path):
    text = np.arange(100, 115, dtype=np.uint32)
    text.tofile(tmp_path / "text.bin")
    with pytest.raises(ValueError, match="set token_type"):
        rows(tmp_path / "text.bin")
    assert rows(tmp_path / "text.bin", tokens=5, token_type=np.uint32)["tokens"].tolist() == text.reshape(3, 5).tolist()
    of_documents = rows(
        tmp_path / "text.bin", tokens=8, token_type="uint32", documents=True, end_of_text=104, pad={"tokens": 0}
    )
    assert of_documents["tokens"].tolist() == [[100, 101, 102, 103, 104, 0, 0, 0], [*range(105, 113)], [113, 114] + [0] * 6]
