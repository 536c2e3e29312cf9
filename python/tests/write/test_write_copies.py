"""A value that no transform has changed is copied: the output has the source's rows and batches, for any schema.

The source itself is the oracle, as shardfeed, pyarrow and datasets read it.
SHARDFEED_TEST_COPIES=FIRST:END runs other seeds.
"""

import copy
import json
import random
import subprocess
from datetime import datetime

import numpy as np
import pytest
from random_seeds import seeds

import shardfeed
from shardfeed import Dataset, Loader, Stream

pa = pytest.importorskip("pyarrow")
pq = pytest.importorskip("pyarrow.parquet")
datasets = pytest.importorskip("datasets")
Image = pytest.importorskip("PIL.Image")

from random_schemas import draw_kind

pytestmark = pytest.mark.filterwarnings("ignore:Nanoseconds are truncated", "ignore:.*decimals are rounded")

ROWS = 150
FORMATS = ["parquet", "arrow", "jsonl", "table", "datasets"]


def identity(row):
    return row


def some(row):
    return row if row["id"] % 3 else None


def changed(row):
    return {**copy.deepcopy(row), "id": row["id"] + 1}


def all_changed(rows):
    return [{**row, "id": row["id"] + 1} for row in rows]


def after(transform, table):
    """Return the table that a transform should give."""
    if transform is some:
        return table.filter(np.arange(len(table)) % 3 > 0)
    if transform in (changed, all_changed):
        return table.set_column(0, "id", pa.array(np.arange(len(table)) + 1))
    return table


def draw_table(r, is_json):
    kinds = {f"c{i}": draw_kind(r, is_json) for i in range(5)}
    columns = {name: pa.array([kind.draw(r) for _ in range(ROWS)], kind.type) for name, kind in kinds.items()}
    features = {name: kind.feature for name, kind in kinds.items() if kind.feature}
    return pa.table(
        {"id": np.arange(ROWS), **columns}, metadata={"huggingface": json.dumps({"info": {"features": features}})}
    )


def saved(table, path, format):
    """Write a file, and return its path and the table that pyarrow reads from it."""
    path = path.with_suffix({"parquet": ".parquet", "jsonl": ".jsonl"}.get(format, ".arrow"))
    if format == "parquet":
        pq.write_table(table, path, row_group_size=100)
        return path, pq.read_table(path)
    if format == "jsonl":
        path.write_text("".join(json.dumps(row) + "\n" for row in table.to_pylist()))
    else:
        with pa.ipc.new_file(path, table.schema) as file:
            file.write_table(table)
    return path, table


def described(value):
    """Return a value in a form that is equal only if the types are."""
    if isinstance(value, Image.Image):
        return value.mode, value.size, value.tobytes()
    if isinstance(value, np.ndarray):
        return value.dtype.name, value.shape, repr(value.tolist())
    if isinstance(value, (list, tuple)):
        return type(value).__name__, [described(item) for item in value]
    if isinstance(value, dict):
        return [(name, described(item)) for name, item in value.items()]
    return type(value).__name__, value.isoformat() if isinstance(value, datetime) else repr(value)


def by_column(rows):
    return {name: [described(row[name]) for row in rows] for name in rows[0]}


def rows_of(path):
    data = Dataset(path)
    return {**by_column(data.__getitems__(range(len(data)))), "the classes": data.categories}


def batch_of(path, format, command):
    columns = json.loads(subprocess.check_output([command, "inspect", "--json", path]))["columns"]
    lists = [
        c["name"]
        for c in columns
        if c.get("shape", [0])[:1] == [-1] and c["type"] not in ("string", "binary", "image", "json")
    ]
    lacks_image = [c["name"] for c in columns if c["type"] == "image" and c.get("nulls")]  # which no batch can have
    names = [c["name"] for c in columns if c["name"] not in lacks_image] if lacks_image else None
    size = 4 if any(c["type"] == "image" and not c.get("nulls") for c in columns) else None
    with Loader(
        path, ROWS, shuffle=False, as_="numpy", fill=0, pad=dict.fromkeys(lists), image_size=size, columns=names
    ) as loader:
        batch = dict(
            sorted(next(iter(loader)).items())
        )  # in JSON, the first value that isn't null decides a column's place
    if format == "jsonl":  # its batches may have 1 for 1.0 within JSON
        batch.update(
            {
                name: json.loads(json.dumps(values), parse_int=float)
                for name, values in batch.items()
                if type(values) is list
            }
        )
    return {name: described(values) for name, values in batch.items()}


def without_encodings(kind):
    """Return a type without what doesn't change its values."""
    if pa.types.is_dictionary(kind):
        return without_encodings(kind.value_type)
    if pa.types.is_struct(kind):
        return [(field.name, without_encodings(field.type)) for field in kind]
    if pa.types.is_map(kind):
        return "map", without_encodings(kind.key_type), without_encodings(kind.item_type)
    if hasattr(kind, "value_field"):
        return "list", without_encodings(kind.value_type)
    return str(kind).removeprefix("large_")


def by_pyarrow(table, with_types):
    return {
        name: (described(table[name].to_pylist()), with_types and without_encodings(table[name].type))
        for name in table.column_names
    }


def by_datasets(table):
    """Return the rows that datasets reads. It has no type for maps and for bytes of one size."""
    names = [
        field.name
        for field in table.schema
        if not any(word in str(field.type) for word in ("map<", "fixed_size_binary"))
    ]
    return by_column(list(datasets.Dataset(table.select(names))))


def shards_of(out):
    return pa.concat_tables(pa.ipc.open_file(path).read_all() for path in sorted(out.glob("*.arrow")))


def differences(reader, got, want):
    if list(got) != list(want):
        yield f"{reader} has the keys {list(got)}, not {list(want)}"
    for name in got.keys() & want.keys():
        pairs = (
            zip(got[name], want[name])
            if type(got[name]) is type(want[name]) in (list, tuple)
            else [(got[name], want[name])]
        )
        if got[name] != want[name]:
            ours, theirs = next((pair for pair in pairs if pair[0] != pair[1]), (got[name], want[name]))
            yield f"{reader}: {name} has {ours!r:.300}, not {theirs!r:.300}"


def faults(out, table, path, format, command):
    """Yield how an output differs from a file with the rows that it should have."""
    path, table = saved(table, path, format)
    yield from differences("Dataset", rows_of(out), rows_of(path))
    yield from differences("Loader", batch_of(out, format, command), batch_of(path, format, command))
    yield from differences(
        "pyarrow", by_pyarrow(shards_of(out), format != "jsonl"), by_pyarrow(table, format != "jsonl")
    )
    yield from differences("datasets", by_datasets(shards_of(out)), by_datasets(table))


@pytest.mark.parametrize("format", FORMATS)
@pytest.mark.parametrize("seed", seeds("SHARDFEED_TEST_COPIES", "0:2"))
def test_the_output_is_the_source(seed, format, tmp_path, command):
    r = random.Random(f"{seed} {format}")
    table = draw_table(r, format == "jsonl")
    if format == "datasets":
        table = table.select(
            [
                field.name
                for field in table.schema
                if not any(word in str(field.type) for word in ("map<", "fixed_size_binary", "dictionary"))
            ]
        )
        table = datasets.Dataset(table).data.table  # with a feature for each column
    path, _ = saved(table, tmp_path / "source", format)
    found = []
    for number, transform in enumerate([None, identity, some, r.choice([changed, all_changed])]):
        if format == "table" and transform is not None:  # its rows have the files of images as dicts, which stay so
            table = table.replace_schema_metadata(
                {
                    "huggingface": table.schema.metadata[b"huggingface"].replace(
                        b'"Image"}', b'"Image", "decode": false}'
                    )
                }
            )
        data = (
            table
            if format == "table"
            else datasets.Dataset(table)
            if format == "datasets"
            else r.choice([path, Stream(path)])
        )
        out = tmp_path / f"out-{number}"
        options = {
            "num_workers": r.choice([0, 0, 2]),
            "rows_per_shard": r.choice([None, 70]),
            "batched": transform is all_changed,
        }
        shardfeed.write(out, data, transform=transform, **options)
        name = getattr(transform, "__name__", "no transform")
        found += [
            f"{name}: {fault}"
            for fault in faults(out, after(transform, table), tmp_path / f"want-{number}", format, command)
        ]
    if format in ("parquet", "arrow", "jsonl"):
        subprocess.run(
            [command, "convert", path, "--out", tmp_path / "converted", "--rows", "70"], check=True, capture_output=True
        )
        found += [
            f"convert: {fault}" for fault in faults(tmp_path / "converted", table, tmp_path / "want", format, command)
        ]
    assert not found, "\n".join([*found[:8], str(table.schema.types)])
