"""Round-trip tests of random tables written by pandas, Polars and pyarrow.

SHARDFEED_TEST_TABLES sets the number of tables.
"""

import datetime
import decimal
import os
import random

import numpy as np
import pytest

from shardfeed import Dataset, Loader

pa, pd, pl = (pytest.importorskip(name) for name in ("pyarrow", "pandas", "polars"))
csv, feather, parquet = (pytest.importorskip(f"pyarrow.{name}") for name in ("csv", "feather", "parquet"))


def to_nullable_dataframe(table):
    nullable = {pa.type_for_alias(name.lower()): pd.api.types.pandas_dtype(name) for name in INTEGERS}
    return table.to_pandas(types_mapper=nullable.get)


WRITERS = {
    "pandas.parquet": lambda t, to: to_nullable_dataframe(t).to_parquet(to),
    "pandas.feather": lambda t, to: to_nullable_dataframe(t).to_feather(to),
    "pandas.csv": lambda t, to: to_nullable_dataframe(t).to_csv(to, index=False),
    "pandas.jsonl": lambda t, to: to_nullable_dataframe(t).astype(object).to_json(to, orient="records", lines=True),
    "pandas.json": lambda t, to: to_nullable_dataframe(t).astype(object).to_json(to),
    "polars.parquet": lambda t, to: pl.from_arrow(t).write_parquet(to),
    "polars.arrow": lambda t, to: pl.from_arrow(t).write_ipc(to),
    "polars.csv": lambda t, to: pl.from_arrow(t).write_csv(to),
    "polars.jsonl": lambda t, to: pl.from_arrow(t).write_ndjson(to),
    "polars.json": lambda t, to: pl.from_arrow(t).write_json(to),
    "pyarrow.parquet": lambda t, to: parquet.write_table(t, to, row_group_size=5),
    "pyarrow.arrow": lambda t, to: feather.write_feather(t, to, "uncompressed", chunksize=5),
    "pyarrow.csv": csv.write_csv,
}
INTEGERS = [f"{sign}Int{bits}" for sign in ("", "U") for bits in (8, 16, 32, 64)]
TEXTS = ["oat", "a,b", 'say "hi"', "two\nlines", "größe 😀", "x;y\tz", "back\\slash", "{brace"]
EPOCH = datetime.datetime(1970, 1, 1)


def supported_types(rng, writer):
    """Return (Arrow type, sample values) pairs that the named writer can store without loss."""
    floats = [0.5, -1024.25, 3.0]
    if not writer.startswith("pandas.json"):  # pandas rounds JSON floats to 10 digits
        floats += [rng.random(), 5e-324, 1.7976931348623157e308, -1e22]
    found = [
        (pa.float64(), floats),
        (pa.bool_(), [True, False]),
        (pa.string(), TEXTS),
        (pa.dictionary(pa.int32(), pa.string()), TEXTS),
    ]
    for name in INTEGERS:
        ends = np.iinfo(name.lower())
        found.append(
            (pa.type_for_alias(name.lower()), [ends.min, ends.max, ends.max - 1, 1, rng.randint(ends.min, ends.max)])
        )
    if not writer.endswith("csv"):
        found += [(pa.list_(pa.int64()), [[1], [2**63 - 1, -(2**63)]]), (pa.list_(pa.string()), [["a"], TEXTS])]
    if "csv" not in writer and "json" not in writer:
        found += [
            (pa.float32(), [0.5, float("inf"), float(np.finfo("float32").min)]),
            (pa.binary(), [b"", b"\xff\x00", rng.randbytes(20)]),
            (pa.decimal128(38, 0), [decimal.Decimal(n) for n in (1, 2**53 + 1, -(2**63))]),
            (pa.decimal128(9, 2), [decimal.Decimal(n) for n in ("0.25", "-9999999.75")]),
            (pa.timestamp("us"), [datetime.datetime.min, datetime.datetime.max, EPOCH]),
            (pa.date32(), [datetime.date.min, datetime.date.max]),
        ]
    return found


def expected_batch_value(value, kind):
    """Return the value that a batch loaded with fill=0 should contain for this Python value."""
    if isinstance(value, datetime.datetime):
        return (value - EPOCH) // datetime.timedelta(microseconds=1)
    if isinstance(value, datetime.date):
        return (value - EPOCH.date()).days
    empty = {
        pa.string(): "",
        pa.dictionary(pa.int32(), pa.string()): "",
        pa.binary(): b"",
        pa.list_(pa.int64()): [],
        pa.list_(pa.string()): None,
    }
    return empty.get(kind, 0) if value is None else value


@pytest.mark.filterwarnings("error::UserWarning")
@pytest.mark.parametrize("seed", range(int(os.environ.get("SHARDFEED_TEST_TABLES", len(WRITERS)))))
def test_random_tables_round_trip_in_every_format(tmp_path, monkeypatch, seed):
    monkeypatch.setenv("SHARDFEED_CACHE", str(tmp_path / "cache"))
    rng, writer = random.Random(seed), list(WRITERS)[seed % len(WRITERS)]
    rows, files = rng.randint(2, 12), rng.randint(1, 3)
    columns = {"id": pa.array(range(rows * files))}
    for i, (kind, values) in enumerate(rng.sample(supported_types(rng, writer), rng.randint(3, 12))):
        nulls = rng.choice([0, 0.3])
        columns[f"c{i}"] = pa.array(
            [None if row and rng.random() < nulls else rng.choice(values) for row in range(rows * files)], kind
        )
    table, data = pa.table(columns), tmp_path / "data"
    data.mkdir()
    for i in range(files):
        WRITERS[writer](table.slice(i * rows, rows), data / f"{i}-{writer}")

    assert Dataset(data).__getitems__(range(len(table))) == table.to_pylist(), writer
    pad = {field.name: 0 for field in table.schema if field.type == pa.list_(pa.int64())}
    batches = list(Loader(data, batch_size=1, shuffle=False, as_="numpy", fill=0, pad=pad))
    for field in table.schema:
        got = [batch[field.name][0] for batch in batches]
        want = [expected_batch_value(value, field.type) for value in table[field.name].to_pylist()]
        assert [value.tolist() if hasattr(value, "tolist") else value for value in got] == want, (writer, field)
