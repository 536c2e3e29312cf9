"""Old shard files with every kind of exact column still produce the same rows and batches.

The fixtures were written by earlier releases: see internal/compat/testdata/record.
If a test fails, change the code, not the fixtures.
"""

import json
import pathlib
import subprocess
import sys
import tempfile
import warnings
from collections.abc import Callable
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from typing import Any
from zoneinfo import ZoneInfo

import numpy
import pytest
from test_compat import RELEASES, record, released_case, since

import shardfeed
from shardfeed import Dataset, Loader, _command

Image = pytest.importorskip("PIL.Image")

pytestmark = [
    pytest.mark.parametrize("release", since("39bebf54")),
    pytest.mark.filterwarnings("ignore"),  # newer releases may add warnings
]

NOON = datetime(2020, 7, 1, 12, 0, 1, 5)
# TAGS lists the keys of tagged JSON, and MEANINGS the fields of the shardfeed:kind metadata. Two are omitted: $$bad,
# which requires an unreadable source, and "json", which write converts to an exact column.
TAGS = "bytes image decimal date time duration timestamp tuple dict tensor field".split()
MEANINGS = (
    '"bool": "list": "tagged": "unit": "key": "columns": "exact": "member": "nulls":"none" "nulls":"list"'.split()
)


def typed_rows() -> list[dict[str, Any]]:
    """Return rows whose values all have Arrow types, including null columns and null struct fields."""
    full = {
        "price": Decimal("1.50"),
        "day": date(1969, 12, 30),
        "clock": time(23, 59, 1, 250),
        "wait": timedelta(days=-2, microseconds=3),
        "naive": NOON,
        "utc": NOON.replace(tzinfo=UTC),
        "paris": NOON.replace(tzinfo=ZoneInfo("Europe/Paris")),
        "offset": NOON.replace(tzinfo=timezone(timedelta(hours=5, minutes=30))),
        "flag": True,
        "flags": [True, False],
        "pair": [1, 2],
        "words": ["a", "é"],
        "meta": {
            "n": 1,
            "ok": True,
            "text": "x",
            "at": NOON,
            "cost": Decimal("0.5"),
            "ids": [3, 4],
            "inner": {"raw": b"\0\xff"},
        },
        "chat": [{"role": "user", "at": date(2020, 1, 2)}],
    }
    return [
        full,
        dict.fromkeys(full),
        {**full, "price": Decimal("-20.00"), "words": [], "meta": dict.fromkeys(full["meta"])},
    ]


def object_rows() -> list[dict[str, Any]]:
    """Return rows containing Python objects that have no Arrow type."""
    picture = Image.new("RGB", (2, 1), (1, 2, 3))
    tensor = numpy.arange(6, dtype="int16").reshape(2, 3)
    return [
        {
            "any": [(1, "a"), {1: "one", "$$key": 2}, b"\0\xff", picture, tensor, 2**70, float("nan"), float("-inf")],
            "mixed": [Decimal("1e-30"), date(2020, 1, 2), time(1, 2), timedelta(seconds=1), NOON],
            "meta": {"tensor": tensor, "n": 1},
            "photo": {"picture": picture, "label": "a"},
            "pair": [1, 2],
            "flag": True,
        },
        {
            "any": [],
            "mixed": ["text"],
            "meta": {"n": 2, "other": (0.5,)},
            "photo": {"picture": picture},
            "pair": [3, 4],
            "flag": False,
        },
        {"any": None, "mixed": None, "meta": {}, "photo": {"picture": picture}, "pair": [5, 6], "flag": True},
    ]


def write(out: pathlib.Path, data: object) -> None:
    shardfeed.write(out, data, num_workers=0)


def convert(out: pathlib.Path, source: pathlib.Path) -> None:
    subprocess.run([_command.path(), "convert", source, "--out", out], check=True)


def parquet(folder: pathlib.Path, table: object) -> pathlib.Path:
    pytest.importorskip("pyarrow.parquet").write_table(table, folder / "source.parquet")
    return folder / "source.parquet"


def typed_table() -> Any:
    pa = pytest.importorskip("pyarrow")
    table = pa.Table.from_pylist(typed_rows())
    table = table.append_column("seconds", pa.array([1, None, -1], pa.timestamp("s")))
    table = table.append_column("nanoseconds", pa.array([1000, None, 2000], pa.duration("ns")))
    return table.append_column("map", pa.array([[(1, "a")], None, []], pa.map_(pa.int8(), pa.string())))


def flat_table() -> Any:
    """Return an Arrow table without nulls, whose column types must be restored from shard metadata."""
    pa = pytest.importorskip("pyarrow")
    documents = pa.array(['{"a": 1}', "[2]", '"b"'], pa.json_())
    small = pa.array([[1], [], [2, 3]], pa.list_(pa.uint8()))
    return pa.table({"document": documents, "flag": [True, False, True], "small": small})


def json_lines(folder: pathlib.Path) -> pathlib.Path:
    rows = [
        {"meta": {"a": 1, "b": [1, 2]}, "any": [1, "a"]},
        {"meta": {"a": None}, "any": {"k": None}},
        {"meta": None, "any": None},
    ]
    (folder / "source.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    return folder / "source.jsonl"


# Each function writes shard files to out, and may put its source files in folder.
WRITERS: dict[str, Callable[[pathlib.Path, pathlib.Path], None]] = {
    "typed-rows": lambda out, folder: write(out, typed_rows()),
    "object-rows": lambda out, folder: write(out, object_rows()),
    "arrow": lambda out, folder: write(out, typed_table()),
    "flat-arrow": lambda out, folder: write(out, flat_table()),
    "converted-parquet": lambda out, folder: convert(out, parquet(folder, typed_table())),
    "converted-json": lambda out, folder: convert(out, json_lines(folder)),
}
# The typed columns that contain lists of numbers, which must be padded to form a batch.
TYPED_LISTS = {
    "typed-rows": ["meta.ids"],
    "arrow": ["meta.ids", "chat.at"],
    "converted-parquet": ["meta.ids", "chat.at"],
    "converted-json": ["meta.b"],
}


def described(value: object) -> object:
    """Convert value to a JSON-serializable form in which values of different types compare unequal."""
    if isinstance(value, dict):
        return {repr(key): described(each) for key, each in value.items()}
    if isinstance(value, list):
        return [described(each) for each in value]
    if isinstance(value, tuple):
        return {"tuple": described(list(value))}
    if isinstance(value, Image.Image):
        return f"{value.mode} image {numpy.asarray(value).tolist()}"
    if isinstance(value, (numpy.ndarray, numpy.generic)):
        return f"{value.dtype} {value.tolist()}"
    if isinstance(value, datetime):
        return f"datetime {value.isoformat()} {value.tzinfo}"
    return repr(value)


def contents(path: pathlib.Path) -> dict[str, object]:
    """Read the dataset at path in three ways: as rows, as rows with nulls filled, and as one batch."""
    index = json.loads((path / "index.json").read_text())
    ragged = [column for column in index["schema"] if -1 in column.get("shape", ())]
    pad = {
        column["name"]: 0 for column in ragged if column["type"] != "uint8" or column["name"] == "flags"
    }  # text and bytes are not padded
    if index["version"] == 2:  # the schema in version 2 omits the typed columns
        pad.update(dict.fromkeys(TYPED_LISTS.get(path.name, ()), 0))
    with Loader(path, 3, shuffle=False, fill=7, pad=pad, as_="numpy", num_workers=0) as loader:
        (batch,) = (described(dict(batch)) for batch in loader)
    return {"rows": described(list(Dataset(path))), "filled": described(list(Dataset(path, fill=7))), "batch": batch}


@pytest.mark.parametrize("name", WRITERS)
def test_old_shards_have_same_contents(name: str, release: str) -> None:
    assert contents(RELEASES[release] / "columns" / name) == released_case("columns", release, name)["contents"]


def test_fixtures_cover_every_column_kind(release: str) -> None:
    stored = b"".join(path.read_bytes() for path in (RELEASES[release] / "columns").rglob("*.arrow"))
    marks = {*(f'"$${tag}":' for tag in TAGS), *MEANINGS}
    if release in since("0c057455"):  # these releases store struct fields and times in typed columns
        marks -= {'"$$field":', '"unit":'}
        marks |= {'"typed":', '"as_json":'}
    assert [mark for mark in marks if mark.encode() not in stored] == []


if __name__ == "__main__":
    release = sys.argv[1]
    warnings.simplefilter("ignore")
    fixtures = RELEASES[release] / "columns"
    fixtures.mkdir()
    with tempfile.TemporaryDirectory() as temporary:
        for name, writer in WRITERS.items():
            writer(fixtures / name, pathlib.Path(temporary))
    record("columns", release, [{"name": name, "contents": contents(fixtures / name)} for name in WRITERS])
