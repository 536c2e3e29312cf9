"""Tests that tensors that are stored as flat lists get their declared shape."""

import itertools
import subprocess
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from shardfeed import Dataset, Loader, Stream

pa = pytest.importorskip("pyarrow")
pq = pytest.importorskip("pyarrow.parquet")
FLAT = np.arange(4 * 24, dtype="float32").reshape(4, 24)


def make_tensor_column(shape: list[int], permutation: Any = None) -> Any:
    kind = pa.fixed_shape_tensor(pa.float32(), shape, permutation=permutation)
    return pa.ExtensionArray.from_storage(kind, pa.array(FLAT.tolist(), kind.storage_type))


def save_table(folder: Path, table: Any, name: str = "a.parquet") -> Path:
    if name.endswith(".parquet"):
        pq.write_table(table, folder / name)
    else:
        options = pa.ipc.IpcWriteOptions(compression="zstd" if name == "compressed.arrow" else None)
        with pa.ipc.new_file(folder / name, table.schema, options=options) as writer:
            writer.write_table(table)
    return folder / name


def first_batch(data: Any, **options: Any) -> dict[str, Any]:
    with Loader(data, 4, shuffle=False, as_="numpy", num_workers=0, **options) as loader:
        return dict(next(iter(loader)))


@pytest.mark.parametrize("name", ["a.parquet", "a.arrow", "compressed.arrow"])
def test_tensors_have_their_shape_however_they_are_opened(tmp_path, command, name):
    path = save_table(tmp_path, pa.table({"x": make_tensor_column([2, 3, 4]), "y": range(4)}), name)
    subprocess.run([command, "verify", path], check=True, capture_output=True)
    subprocess.run([command, "index", path, "--out", tmp_path / "a.index"], check=True, capture_output=True)
    subprocess.run([command, "convert", path, "--out", tmp_path / "out"], check=True, capture_output=True)
    expected = FLAT.reshape(4, 2, 3, 4).tolist()
    for source in path, tmp_path / "a.index", tmp_path / "out":
        assert Dataset(source)[1]["x"].tolist() == expected[1]
        for kind in Dataset, Stream:
            assert sorted(first_batch(kind(source, columns=["y"]))["y"].tolist()) == [0, 1, 2, 3]
            assert sorted(first_batch(kind(source))["x"].tolist()) == expected


@pytest.mark.parametrize("name", ["a.parquet", "a.arrow"])
def test_tensors_in_structs_and_lists_have_their_shape(tmp_path, name):
    column, expected = make_tensor_column([6, 4]), FLAT.reshape(4, 6, 4).tolist()
    struct = pa.StructArray.from_arrays([column, pa.array(range(4))], ["frames", "n"])
    path = save_table(tmp_path, pa.table({"x": struct, "all": pa.ListArray.from_arrays(range(5), column)}), name)
    assert first_batch(path, columns=["x.frames"])["x.frames"].tolist() == expected
    assert first_batch(path, columns=["x.n"])["x.n"].tolist() == [0, 1, 2, 3]
    row = Dataset(path)[2]
    assert np.asarray(row["x"]["frames"]).tolist() == expected[2]
    assert np.asarray(row["all"]).tolist() == [expected[2]]


@pytest.mark.parametrize("name", ["a.parquet", "a.arrow"])
def test_permuted_tensors_are_transposed(tmp_path, name):
    orders = {str(order): order for order in itertools.permutations(range(3))}
    table = pa.table({key: make_tensor_column([2, 3, 4], list(order)) for key, order in orders.items()})
    batch = first_batch(save_table(tmp_path, table, name))
    for key, order in orders.items():  # per the Arrow specification
        assert batch[key].tolist() == [row.reshape(2, 3, 4).transpose(order).tolist() for row in FLAT]


@pytest.mark.parametrize("permutation", [None, [1, 0]])
def test_null_tensor_stays_null(tmp_path, permutation):
    kind = pa.fixed_shape_tensor(pa.int8(), [2, 2], permutation=permutation)
    column = pa.ExtensionArray.from_storage(kind, pa.array([None, [1, 2, 3, 4]], kind.storage_type))
    data = Dataset(save_table(tmp_path, pa.table({"x": column}), "a.arrow"))
    assert data[0]["x"] is None
    assert data[1]["x"].tolist() == ([[1, 3], [2, 4]] if permutation else [[1, 2], [3, 4]])


@pytest.mark.parametrize("name", ["a.parquet", "a.arrow"])
@pytest.mark.parametrize(("extension", "lists"), [("arrow_tensor", pa.list_), ("arrow_tensor_v2", pa.large_list)])
def test_ray_tensors_have_their_shape(tmp_path, name, extension, lists):
    metadata = {"ARROW:extension:name": f"ray.data.{extension}", "ARROW:extension:metadata": "[6, 4]"}
    schema = pa.schema([pa.field("x", lists(pa.uint8()), metadata=metadata)])
    path = save_table(tmp_path, pa.table({"x": FLAT.astype(int).tolist()}, schema), name)
    assert first_batch(path)["x"].tolist() == FLAT.reshape(4, 6, 4).tolist()
    assert Dataset(path)[3]["x"].tolist() == FLAT[3].reshape(6, 4).tolist()


@pytest.mark.parametrize("name", ["a.parquet", "a.arrow"])
def test_one_dimensional_tensors_stay_flat(tmp_path, name):
    assert first_batch(save_table(tmp_path, pa.table({"x": make_tensor_column([24])}), name))["x"].shape == (4, 24)
