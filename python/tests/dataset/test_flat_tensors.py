"""Tests that a tensor column that is returned flattened causes a warning on how to restore its shape."""

import itertools
import re
import subprocess
import warnings
from collections.abc import Callable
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


def capture_shape_warnings(read: Callable[[], Any]) -> tuple[Any, list[str]]:
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        result = read()
    return result, sorted({str(each.message) for each in caught if "shape" in str(each.message).split(": ", 1)[-1]})


def first_batch(data: Any, **options: Any) -> dict[str, Any]:
    with Loader(data, 4, shuffle=False, as_="numpy", num_workers=0, **options) as loader:
        return dict(next(iter(loader)))


def apply_suggested_reshape(warning: str, batch: Any) -> Any:
    """Apply the reshape and permute calls that the warning suggests to the batch."""
    calls = re.findall(r"(reshape|permute)\((.*?)\)", warning)
    arguments = {call: [int(number) for number in numbers.split(",")] for call, numbers in calls}
    return batch.reshape(arguments["reshape"]).transpose(arguments.get("permute", range(len(arguments["reshape"]))))


@pytest.mark.parametrize("name", ["a.parquet", "a.arrow", "compressed.arrow"])
@pytest.mark.parametrize("kind", [Dataset, Stream])
@pytest.mark.parametrize("is_indexed", [False, True])
def test_flattened_tensor_column_warns_whenever_it_is_read(tmp_path, command, name, kind, is_indexed):
    path = save_table(tmp_path, pa.table({"x": make_tensor_column([2, 3, 4]), "y": range(4)}), name)
    subprocess.run([command, "verify", path], check=True, capture_output=True)
    if is_indexed:
        subprocess.run([command, "index", path, "--out", path := tmp_path / "a.index"], check=True, capture_output=True)
    for _ in "cold", "warm":
        assert not capture_shape_warnings(lambda: first_batch(kind(path, columns=["y"])))[1]
        batch, (warning,) = capture_shape_warnings(lambda: first_batch(kind(path)))
        assert 'column "x"' in warning and "(2, 3, 4)" in warning
        assert sorted(batch["x"].tolist()) == FLAT.tolist()


@pytest.mark.parametrize("name", ["a.parquet", "a.arrow"])
@pytest.mark.parametrize("is_nested", [False, True])
def test_flattened_tensor_warns_for_both_rows_and_batches(tmp_path, name, is_nested):
    column = (
        pa.StructArray.from_arrays([make_tensor_column([6, 4])], ["frames"])
        if is_nested
        else make_tensor_column([6, 4])
    )
    path = save_table(tmp_path, pa.table({"x": column}), name)
    for read in lambda: Dataset(path)[0], lambda: first_batch(path), lambda: first_batch(path, transform=dict):
        _, (warning,) = capture_shape_warnings(read)
        assert ('"x.frames"' if is_nested else '"x"') in warning and "(6, 4)" in warning


@pytest.mark.parametrize("permutation", list(itertools.permutations(range(3))))
def test_code_suggested_in_warning_restores_permuted_tensors(tmp_path, permutation):
    column = make_tensor_column([2, 3, 4], list(permutation))
    expected = np.stack([row.reshape(2, 3, 4).transpose(permutation) for row in FLAT])  # per the Arrow specification
    if permutation not in [(1, 2, 0), (2, 0, 1)]:  # pyarrow 26 duplicates and drops values for these two
        assert column.to_numpy_ndarray().tolist() == expected.tolist()
    batch, (warning,) = capture_shape_warnings(lambda: first_batch(save_table(tmp_path, pa.table({"x": column}))))
    assert str(expected.shape[1:]) in warning
    assert apply_suggested_reshape(warning, batch["x"]).tolist() == expected.tolist()


@pytest.mark.parametrize("name", ["a.parquet", "a.arrow"])
@pytest.mark.parametrize(("extension", "lists"), [("arrow_tensor", pa.list_), ("arrow_tensor_v2", pa.large_list)])
def test_code_suggested_in_warning_restores_ray_tensors(tmp_path, name, extension, lists):
    metadata = {"ARROW:extension:name": f"ray.data.{extension}", "ARROW:extension:metadata": "[6, 4]"}
    schema = pa.schema([pa.field("x", lists(pa.uint8()), metadata=metadata)])
    path = save_table(tmp_path, pa.table({"x": FLAT.astype(int).tolist()}, schema), name)
    batch, (warning,) = capture_shape_warnings(lambda: first_batch(path, pad={"x": 0}))
    assert "add the column to pad" in warning
    assert apply_suggested_reshape(warning, batch["x"]).tolist() == FLAT.reshape(4, 6, 4).tolist()


@pytest.mark.parametrize("name", ["a.parquet", "a.arrow"])
def test_one_dimensional_tensor_column_does_not_warn(tmp_path, name):
    batch, messages = capture_shape_warnings(
        lambda: first_batch(save_table(tmp_path, pa.table({"x": make_tensor_column([24])}), name))
    )
    assert batch["x"].shape == (4, 24) and not messages
