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


def values_of(path):
    return [row["x"] for row in shardfeed.Dataset(path)]


def batches_of(path, size):
    with shardfeed.Loader(path, size, shuffle=False, as_="numpy") as loader:
        return [batch["x"] for batch in loader]


def exactly(arrays):
    return [(array.dtype, array.shape, array.tolist()) for array in arrays]


def test_narrow_floats_keep_their_values(tmp_path):
    wide = np.float32([2.0**100, -1.0078125, 2.0**-100])  # float16 cannot represent two of these values
    narrow = torch.from_numpy(wide).bfloat16()
    row = {"tensor": narrow, "array": wide.astype(ml_dtypes.bfloat16), "list": [narrow], "dict": {"a": narrow}}
    shardfeed.write(tmp_path / "out", [{**row, "eight": torch.tensor([1.125]).to(torch.float8_e4m3fn)}])
    got = shardfeed.Dataset(tmp_path / "out")[0]
    assert exactly([got["tensor"], got["array"], got["list"][0], got["dict"]["a"]]) == exactly([wide] * 4)
    assert got["eight"].tolist() == [1.125]


SHAPES = {
    "aspect ratios": [(4, 2, 3), (4, 3, 2)] * 3,
    "late change": [(2, 3)] * 70 + [(1, 3)] * 70 + [(2, 5)] * 2,
    "masks without objects": [(0, 2, 3), (2, 2, 3)] * 35 + [(1, 3, 2), (0, 4, 4)],
}


@pytest.mark.parametrize("dtype", ["float16", "uint8", "bool"])
@pytest.mark.parametrize("name", SHAPES)
def test_arrays_may_differ_in_any_axis(name, dtype, tmp_path):
    generator = np.random.default_rng(0)
    arrays = [generator.integers(0, 3, shape).astype(dtype) for shape in SHAPES[name]]
    shardfeed.write(tmp_path / "out", {"x": arrays}, rows_per_shard=50)
    shardfeed.write(tmp_path / "copy", tmp_path / "out")
    for path in (tmp_path / "out", tmp_path / "copy"):
        assert exactly(values_of(path)) == exactly(arrays)
        batches = batches_of(path, 2)
        assert exactly(row for batch in batches for row in batch) == exactly(arrays)
        assert all(isinstance(batch, np.ndarray) == (batch[0].shape == batch[1].shape) for batch in batches)


def test_a_list_may_have_arrays_of_several_shapes(tmp_path):
    crops = [np.full((3, 4, 4), 1, "float32"), np.full((3, 2, 2), 2, "float32")]
    shardfeed.write(tmp_path / "out", [{"x": crops}])
    assert exactly(values_of(tmp_path / "out")[0]) == exactly(batches_of(tmp_path / "out", 1)[0][0]) == exactly(crops)


def test_the_advice_for_another_number_of_axes_works(tmp_path):
    gray, color = np.ones((2, 2)), np.zeros((2, 2, 3))
    with pytest.raises(ValueError, match=r'row 1: column "x" .* value\[..., None\]'):
        shardfeed.write(tmp_path / "out", {"x": [color, gray]})
    shardfeed.write(tmp_path / "out", {"x": [color, gray[..., None]]})
    assert exactly(values_of(tmp_path / "out")) == exactly([color, gray[..., None]])


def test_the_text_and_categories_of_polars(tmp_path):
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
def test_the_advice_for_a_column_without_an_arrow_type_works(frame, tmp_path):
    with pytest.raises(ValueError, match="[Cc]olumn 'x'") as caught:
        shardfeed.write(tmp_path / "out", frame)
    suggestion = str(caught.value).split(", pass ")[1].removesuffix(" to write().")
    shardfeed.write(tmp_path / "out", eval(suggestion, {"frame": frame}))
    shardfeed.write(tmp_path / "series", {"x": frame["x"]})
    np.testing.assert_equal(values_of(tmp_path / "out") + values_of(tmp_path / "series"), 2 * list(frame["x"]))


@pytest.mark.parametrize(
    "data", [{"x": torch.ones(2, 2, device="meta")}, pa.table({"n": [1], "x": pa.array([2**60], pa.timestamp("us"))})]
)
def test_the_error_of_a_library_names_the_column(data, tmp_path):
    with pytest.raises(ValueError, match="column 'x'"):
        shardfeed.write(tmp_path / "out", data, transform=dict, num_workers=0)


def test_a_time_before_1970_rounds_down_in_batches(tmp_path):
    shardfeed.write(tmp_path / "out", [{"x": pd.Timestamp(-1500)}, {"x": pd.Timestamp(1500)}])
    assert batches_of(tmp_path / "out", 2)[0].tolist() == [-2, 1]
