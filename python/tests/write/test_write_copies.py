"""write and convert preserve every value that no transform changes, for any schema.

The test writes a random table, and saves the expected rows without shardfeed. Dataset, Loader, pyarrow and datasets
must each read the same values and types from both. SHARDFEED_TEST_COPIES=FIRST:END runs other seeds.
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
FILE_FORMATS = ["parquet", "arrow", "jsonl"]
FORMATS = [*FILE_FORMATS, "table", "datasets"]  # the last two are a pyarrow.Table and a datasets.Dataset
UNSUPPORTED_BY_DATASETS = ["map<", "fixed_size_binary"]


def identity(row):
    return row


def drop_every_third(row):
    return row if row["id"] % 3 else None


def increment_id(row):
    return {**copy.deepcopy(row), "id": row["id"] + 1}


def increment_ids_in_batch(rows):
    return [{**row, "id": row["id"] + 1} for row in rows]


def expected_table(transform, table):
    """Return the expected result of applying `transform` to `table`."""
    if transform is drop_every_third:
        return table.filter(np.arange(len(table)) % 3 > 0)
    if transform in (increment_id, increment_ids_in_batch):
        return table.set_column(0, "id", pa.array(np.arange(len(table)) + 1))
    return table


def random_table(rng, is_json):
    kinds = {f"c{i}": draw_kind(rng, is_json) for i in range(5)}
    columns = {name: pa.array([kind.draw(rng) for _ in range(ROWS)], kind.type) for name, kind in kinds.items()}
    features = {name: kind.feature for name, kind in kinds.items() if kind.feature}
    return pa.table(
        {"id": np.arange(ROWS), **columns}, metadata={"huggingface": json.dumps({"info": {"features": features}})}
    )


def save_table(table, path, format):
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


def to_comparable(value):
    """Convert a value so that == compares its type as well as its contents."""
    if isinstance(value, Image.Image):
        return value.mode, value.size, value.tobytes()
    if isinstance(value, np.ndarray):
        return value.dtype.name, value.shape, repr(value.tolist())
    if isinstance(value, (list, tuple)):
        return type(value).__name__, [to_comparable(item) for item in value]
    if isinstance(value, dict):
        return [(name, to_comparable(item)) for name, item in value.items()]
    return type(value).__name__, value.isoformat() if isinstance(value, datetime) else repr(value)


def to_comparable_columns(rows):
    return {name: [to_comparable(row[name]) for row in rows] for name in rows[0]}


def read_with_dataset(path):
    data = Dataset(path)
    return {**to_comparable_columns(data.__getitems__(range(len(data)))), "the classes": data.categories}


def needs_padding(column):
    has_variable_length = column.get("shape", [0])[:1] == [-1]
    return has_variable_length and column["type"] not in ("string", "binary", "image", "json")


def loader_options(path, command):
    """Return the options with which a Loader reads as many columns of a file as possible."""
    columns = json.loads(subprocess.check_output([command, "inspect", "--json", path]))["columns"]
    options = {"pad": {column["name"]: None for column in columns if needs_padding(column)}}
    images = [column for column in columns if column["type"] == "image"]
    images_with_nulls = [column for column in images if column.get("nulls")]
    if images_with_nulls:  # a batch cannot contain a null image
        options["columns"] = [column["name"] for column in columns if column not in images_with_nulls]
    if len(images) > len(images_with_nulls):
        options["image_size"] = 4
    return options


def read_with_loader(path, format, command):
    """Return all rows as one batch."""
    with Loader(path, ROWS, shuffle=False, as_="numpy", fill=0, **loader_options(path, command)) as loader:
        batch = next(iter(loader))
    columns = {}
    # Sort by name, since the position of a JSON column depends on its first value that isn't null.
    for name, values in sorted(batch.items()):
        if format == "jsonl" and type(values) is list:  # nested JSON values may have 1 instead of 1.0
            values = json.loads(json.dumps(values), parse_int=float)
        columns[name] = to_comparable(values)
    return columns


def without_encodings(kind):
    """Return an Arrow type without storage details, such as dictionary encoding and the width of offsets."""
    if pa.types.is_dictionary(kind):
        return without_encodings(kind.value_type)
    if pa.types.is_struct(kind):
        return [(field.name, without_encodings(field.type)) for field in kind]
    if pa.types.is_map(kind):
        return "map", without_encodings(kind.key_type), without_encodings(kind.item_type)
    if hasattr(kind, "value_field"):
        return "list", without_encodings(kind.value_type)
    return str(kind).removeprefix("large_")


def read_with_pyarrow(table, with_types):
    return {
        name: (to_comparable(table[name].to_pylist()), with_types and without_encodings(table[name].type))
        for name in table.column_names
    }


def drop_columns_of_types(table, type_names):
    """Remove the columns whose type contains any of `type_names`, at any nesting depth."""
    kept = [field.name for field in table.schema if not any(name in str(field.type) for name in type_names)]
    return table.select(kept)


def read_with_datasets(table):
    return to_comparable_columns(list(datasets.Dataset(drop_columns_of_types(table, UNSUPPORTED_BY_DATASETS))))


def concat_shards(out):
    return pa.concat_tables(pa.ipc.open_file(path).read_all() for path in sorted(out.glob("*.arrow")))


def first_difference(got, want):
    """Return the first items that differ in two sequences, or else the two values themselves."""
    if type(got) is type(want) and isinstance(got, (list, tuple)):
        for got_item, want_item in zip(got, want):
            if got_item != want_item:
                return got_item, want_item
    return got, want


def find_differences(operation, out, expected, format, command):
    """Compare the shards in `out` with `expected` using each reader, and yield a message per mismatch."""
    path, expected = save_table(expected, out.with_name(f"expected-{out.name}"), format)
    written = concat_shards(out)
    with_types = format != "jsonl"
    results = {
        "Dataset": (read_with_dataset(out), read_with_dataset(path)),
        "Loader": (read_with_loader(out, format, command), read_with_loader(path, format, command)),
        "pyarrow": (read_with_pyarrow(written, with_types), read_with_pyarrow(expected, with_types)),
        "datasets": (read_with_datasets(written), read_with_datasets(expected)),
    }
    for reader, (got, want) in results.items():
        if list(got) != list(want):
            yield f"After {operation}, {reader} read the columns {list(got)}, expected {list(want)}"
        for name in sorted(got.keys() & want.keys()):
            if got[name] != want[name]:
                got_item, want_item = first_difference(got[name], want[name])
                yield f"After {operation}, {reader} read {got_item!r:.300} in {name}, expected {want_item!r:.300}"


def without_image_decoding(table):
    features = table.schema.metadata[b"huggingface"].replace(b'"Image"}', b'"Image", "decode": false}')
    return table.replace_schema_metadata({"huggingface": features})


def source_for_write(rng, table, path, format):
    """Return the `data` argument for write(): a table, a Hugging Face dataset, a path or a Stream."""
    if format == "table":
        return table
    if format == "datasets":
        return datasets.Dataset(table)
    return rng.choice([path, Stream(path)])


@pytest.mark.parametrize("format", FORMATS)
@pytest.mark.parametrize("seed", seeds("SHARDFEED_TEST_COPIES", "0:2"))
def test_write_and_convert_preserve_random_tables(seed, format, tmp_path, command):
    rng = random.Random(f"{seed} {format}")
    table = random_table(rng, is_json=format == "jsonl")
    if format == "datasets":
        table = drop_columns_of_types(table, [*UNSUPPORTED_BY_DATASETS, "dictionary"])
        table = datasets.Dataset(table).data.table  # adds a feature for each column
    path, _ = save_table(table, tmp_path / "source", format)

    failures = []
    for transform in None, identity, drop_every_third, rng.choice([increment_id, increment_ids_in_batch]):
        if format == "table" and transform is not None:
            # A transform receives the images of a pyarrow Table as dicts, and write stores them as dicts.
            table = without_image_decoding(table)
        source = source_for_write(rng, table, path, format)
        options = {
            "num_workers": rng.choice([0, 0, 2]),
            "rows_per_shard": rng.choice([None, 70]),
            "batched": transform is increment_ids_in_batch,
        }
        name = transform.__name__ if transform else "None"
        out = tmp_path / f"out-{name}"
        shardfeed.write(out, source, transform=transform, **options)
        operation = f"write({type(source).__name__}, transform={name}, **{options})"
        failures += find_differences(operation, out, expected_table(transform, table), format, command)

    if format in FILE_FORMATS:
        out = tmp_path / "converted"
        subprocess.run([command, "convert", path, "--out", out, "--rows", "70"], check=True, capture_output=True)
        failures += find_differences("shardfeed convert", out, table, format, command)

    assert not failures, "\n".join([*failures[:8], f"Column types: {table.schema.types}"])
