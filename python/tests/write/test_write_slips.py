"""Common mistakes in a transform cause a warning or a clear error, and labels keep the right class names."""

import warnings
from concurrent.futures import ThreadPoolExecutor

import numpy as np
import pytest

import shardfeed
from shardfeed import Dataset

NAMES = ["cat", "dog", "fox"]


@pytest.fixture
def pets(tmp_path):
    """Return a 150-row Dataset whose categorical labels cycle through cat, dog and fox."""
    (tmp_path / "a.csv").write_text("id,label\n" + "".join(f"{k},{NAMES[k % 3]}\n" for k in range(150)))
    return Dataset(tmp_path / "a.csv", types={"label": "category"})


def is_not_cat(row):
    return row["label"] > 0


def is_not_cat_batched(rows):
    return list(np.array([row["label"] for row in rows]) > 0)


@pytest.mark.parametrize("kind", ["workers", "batched", "executor", "mixed"])
def test_predicate_used_as_transform_raises(tmp_path, pets, kind):
    with (
        ThreadPoolExecutor(1) as executor,
        pytest.raises(ValueError, match="True or False.*return the row to keep it, or None to drop it"),
    ):
        options = {
            "workers": {"transform": is_not_cat, "num_workers": 2},
            "batched": {"transform": is_not_cat_batched, "batched": True, "num_workers": 0},
            "executor": {"transform": is_not_cat, "executor": executor, "tasks": 2},
            "mixed": {"transform": lambda row: bool(row["id"] != 1) and row, "num_workers": 0},
        }
        shardfeed.write(
            tmp_path / "out", Dataset(tmp_path / "a.csv", types={"label": "category"}, skip_bad=500), **options[kind]
        )
    shardfeed.write(tmp_path / "out", pets, transform=lambda row: row if is_not_cat(row) else None, num_workers=0)
    assert Dataset(tmp_path / "out").column("id").tolist() == [k for k in range(150) if k % 3]
    shardfeed.write(tmp_path / "flags", pets, transform=is_not_cat, names=["keep"], num_workers=0)
    assert Dataset(tmp_path / "flags").column("keep").tolist() == [k % 3 > 0 for k in range(150)]


@pytest.mark.parametrize(
    "transform, names",
    [(is_not_cat, ["keep"]), (lambda row: {"keep": is_not_cat(row)}, None), (lambda row: [True, False], None)],
)
def test_intentional_boolean_output_does_not_warn(tmp_path, pets, transform, names):
    with warnings.catch_warnings():
        warnings.simplefilter("error", UserWarning)
        assert shardfeed.write(tmp_path / "out", pets, transform=transform, names=names, num_workers=0) == 150


def test_remapped_label_does_not_inherit_class_names(tmp_path, pets):
    shardfeed.write(
        tmp_path / "out", pets, transform=lambda row: {"label": 2 - row["label"], "old": row["label"]}, num_workers=0
    )
    data = Dataset(tmp_path / "out")
    assert (data.classes, data.categories) == (None, {"old": NAMES})
    assert Dataset(tmp_path / "out", columns=["old"]).classes == NAMES


@pytest.mark.parametrize("kind, dtype", [("int64", "int64"), ("uint8", "uint8"), ("tensor", "int64")])
def test_casting_label_dtype_preserves_class_names(tmp_path, pets, kind, dtype):
    convert = pytest.importorskip("torch").tensor if kind == "tensor" else getattr(np, kind)

    def transform(row):
        return {"label": convert(row["label"])}

    def reverse_label(row):
        return {"label": convert(2 - row["label"])}

    for function, classes, labels in (transform, NAMES, [0, 1, 2]), (reverse_label, None, [2, 1, 0]):
        shardfeed.write(tmp_path / function.__name__, pets, transform=function, num_workers=0)
        data = Dataset(tmp_path / function.__name__)
        assert (data.classes, data.column("label").dtype, data.column("label").tolist()) == (
            classes,
            dtype,
            labels * 50,
        )


@pytest.mark.parametrize("value", [["a"], [{"a": 1}]])
def test_mixing_lists_and_strings_in_a_column_raises(tmp_path, value):
    with pytest.raises(ValueError, match="row 1: column .v. is a list, but was text in earlier rows"):
        shardfeed.write(tmp_path / "out", [{"v": "a"}, {"v": value}])
    with pytest.raises(ValueError, match="row 1: column .v. is text, but was a list in earlier rows"):
        shardfeed.write(tmp_path / "out", [{"v": value}, {"v": "a"}])
