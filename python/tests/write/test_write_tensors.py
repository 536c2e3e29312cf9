"""write() accepts common data frames and tensors, and its errors name any unsupported column."""

import multiprocessing
from concurrent.futures import ProcessPoolExecutor

import numpy as np
import pytest

import shardfeed

ml_dtypes = pytest.importorskip("ml_dtypes")
pa = pytest.importorskip("pyarrow")
pd = pytest.importorskip("pandas")
pl = pytest.importorskip("polars")
torch = pytest.importorskip("torch")


def read_column_x(path):
    return [row["x"] for row in shardfeed.Dataset(path)]


def read_column_x_batches(path, size):
    with shardfeed.Loader(path, size, shuffle=False, as_="numpy") as loader:
        return [batch["x"] for batch in loader]


def dtypes_shapes_and_values(arrays):
    return [(array.dtype, array.shape, array.tolist()) for array in arrays]


def test_bfloat16_and_float8_values_are_preserved(tmp_path):
    wide = np.float32([2.0**100, -1.0078125, 2.0**-100])  # float16 cannot represent two of these values
    narrow = torch.from_numpy(wide).bfloat16()
    row = {"tensor": narrow, "array": wide.astype(ml_dtypes.bfloat16), "list": [narrow], "dict": {"a": narrow}}
    shardfeed.write(tmp_path / "out", [{**row, "eight": torch.tensor([1.125]).to(torch.float8_e4m3fn)}])
    got = shardfeed.Dataset(tmp_path / "out")[0]
    assert dtypes_shapes_and_values(
        [got["tensor"], got["array"], got["list"][0], got["dict"]["a"]]
    ) == dtypes_shapes_and_values([wide] * 4)
    assert got["eight"].tolist() == [1.125]


SHAPES = {
    "aspect ratios": [(4, 2, 3), (4, 3, 2)] * 3,
    "late change": [(2, 3)] * 70 + [(1, 3)] * 70 + [(2, 5)] * 2,
    "masks without objects": [(0, 2, 3), (2, 2, 3)] * 35 + [(1, 3, 2), (0, 4, 4)],
}


@pytest.mark.parametrize("dtype", ["float16", "uint8", "bool"])
@pytest.mark.parametrize("name", SHAPES)
def test_variable_shape_arrays_round_trip(name, dtype, tmp_path):
    generator = np.random.default_rng(0)
    arrays = [generator.integers(0, 3, shape).astype(dtype) for shape in SHAPES[name]]
    shardfeed.write(tmp_path / "out", {"x": arrays}, rows_per_shard=50)
    shardfeed.write(tmp_path / "copy", tmp_path / "out")
    for path in (tmp_path / "out", tmp_path / "copy"):
        assert dtypes_shapes_and_values(read_column_x(path)) == dtypes_shapes_and_values(arrays)
        batches = read_column_x_batches(path, 2)
        assert dtypes_shapes_and_values(row for batch in batches for row in batch) == dtypes_shapes_and_values(arrays)
        assert all(isinstance(batch, np.ndarray) == (batch[0].shape == batch[1].shape) for batch in batches)


def test_list_of_differently_shaped_arrays_round_trips(tmp_path):
    crops = [np.full((3, 4, 4), 1, "float32"), np.full((3, 2, 2), 2, "float32")]
    shardfeed.write(tmp_path / "out", [{"x": crops}])
    assert (
        dtypes_shapes_and_values(read_column_x(tmp_path / "out")[0])
        == dtypes_shapes_and_values(read_column_x_batches(tmp_path / "out", 1)[0][0])
        == dtypes_shapes_and_values(crops)
    )


def test_ndim_mismatch_error_suggests_working_fix(tmp_path):
    gray, color = np.ones((2, 2)), np.zeros((2, 2, 3))
    with pytest.raises(ValueError, match=r'row 1: column "x" .* value\[..., None\]'):
        shardfeed.write(tmp_path / "out", {"x": [color, gray]})
    shardfeed.write(tmp_path / "out", {"x": [color, gray[..., None]]})
    assert dtypes_shapes_and_values(read_column_x(tmp_path / "out")) == dtypes_shapes_and_values(
        [color, gray[..., None]]
    )


def test_polars_strings_and_categoricals_round_trip(tmp_path):
    words, lists = ["b", None, "a"], [["b", "a"], None, []]
    schema = {
        "text": pl.String,
        "category": pl.Categorical,
        "enum": pl.Enum(["a", "b"]),
        "texts": pl.List(pl.String),
        "tags": pl.List(pl.Categorical),
    }
    frame = pl.DataFrame([words, words, words, lists, lists], schema, orient="col")
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as executor:
        shardfeed.write(tmp_path / "tasks", frame, transform=dict, executor=executor, tasks=2)
    shardfeed.write(tmp_path / "copy", frame)
    assert list(shardfeed.Dataset(tmp_path / "tasks")) == list(shardfeed.Dataset(tmp_path / "copy")) == frame.to_dicts()


@pytest.mark.parametrize(
    "frame",
    [
        pl.DataFrame({"n": [1], "x": pl.Series([{"a": 1}], dtype=pl.Object)}),
        pl.DataFrame({"n": [1], "x": pl.Series([2**70], dtype=pl.Int128)}),
        pd.DataFrame({"n": [1], "x": [2**70]}),
        pd.DataFrame({"n": [1], "x": [np.eye(2)]}),
    ],
)
def test_unsupported_column_error_suggests_working_fix(frame, tmp_path):
    with pytest.raises(ValueError, match="[Cc]olumn 'x'") as caught:
        shardfeed.write(tmp_path / "out", frame)
    suggestion = str(caught.value).split(", pass ")[1].removesuffix(" to write().")
    shardfeed.write(tmp_path / "out", eval(suggestion, {"frame": frame}))
    shardfeed.write(tmp_path / "series", {"x": frame["x"]})
    np.testing.assert_equal(read_column_x(tmp_path / "out") + read_column_x(tmp_path / "series"), 2 * list(frame["x"]))


@pytest.mark.parametrize(
    "data", [{"x": torch.ones(2, 2, device="meta")}, pa.table({"n": [1], "x": pa.array([2**60], pa.timestamp("us"))})]
)
def test_torch_and_pyarrow_errors_include_column_name(data, tmp_path):
    with pytest.raises(ValueError, match="column 'x'"):
        shardfeed.write(tmp_path / "out", data, transform=dict, num_workers=0)


def test_timestamp_before_1970_rounds_down_in_batches(tmp_path):
    shardfeed.write(tmp_path / "out", [{"x": pd.Timestamp(-1500)}, {"x": pd.Timestamp(1500)}])
    assert read_column_x_batches(tmp_path / "out", 2)[0].tolist() == [-2, 1]
