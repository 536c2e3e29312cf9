"""A property test: a value has one code and one meaning in all files and splits, whichever library wrote them.

Each seed makes one random table, and divides it into the files of a training split and a test split. Run pytest with
-rP to see why columns were refused.
"""

import random
from datetime import datetime, timedelta

import pytest

from shardfeed import Dataset, Loader

duckdb = pytest.importorskip("duckdb")
pd = pytest.importorskip("pandas")
pl = pytest.importorskip("polars")
pa = pytest.importorskip("pyarrow")

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")

SCHEMA = pa.schema(
    {
        "id": pa.int64(),
        "shop": pa.int64(),
        "zip": pa.string(),
        "paid": pa.bool_(),
        "time": pa.timestamp("us"),
        "note": pa.string(),
        "price": pa.float64(),
    }
)
COLUMNS = SCHEMA.names[1:]
HASHABLE = ["shop", "zip", "note"]  # only CSV cells can be hashed if they are floats, booleans or times
EPOCH = datetime(1970, 1, 1)
NOTES = ["harbor", "Harbor", "salt, coarse", 'the "old" pier', "café", "two\nlines", "12 crates"]


def make_files(rng):
    """Return the rows of each file, by its name without an extension."""
    padded = f"0{rng.randrange(1000, 9999)}"
    choices = {
        "shop": rng.sample(range(-5, 3000), 4),
        "zip": [padded, padded[1:], "007", "7", str(rng.randrange(10_000, 99_999))],
        "paid": [True, False],
        "time": [datetime(2024, 3, 1) + timedelta(days=day, seconds=rng.randrange(1, 86_400)) for day in range(4)],
        "note": rng.sample(NOTES, 4),
        "price": [float(rng.randrange(100)), *(rng.randrange(10_000) / 100 for _ in range(3))],
    }
    names = [f"train/day{i}" for i in range(rng.randint(1, 3))] + [f"test/day{i}" for i in range(rng.randint(1, 2))]
    files, count = {}, 0
    for name in names:
        null_share = {column: rng.choice([0, 0, 0, 0.4, 0.4, 1]) for column in ("shop", "paid", "note", "price")}
        files[name] = []
        for _ in range(rng.randint(1, 6)):
            row = {c: None if rng.random() < null_share.get(c, 0) else rng.choice(choices[c]) for c in COLUMNS}
            files[name].append({"id": count, **row})
            count += 1
    # A held-out split cannot widen a type, so some training row has to show that these IDs are text.
    rng.choice([row for name in names if name.startswith("train") for row in files[name]])["zip"] = padded
    return files


def write_with_pandas(table, path, has_schema):
    nullable = {pa.int64(): pd.Int64Dtype(), pa.bool_(): pd.BooleanDtype()}
    frame = table.to_pandas(types_mapper=nullable.get if has_schema else None)  # by default, gaps turn 12 into 12.0
    if path.suffix == ".csv":
        frame.to_csv(path, index=False)
    elif path.suffix == ".jsonl":
        frame.to_json(path, orient="records", lines=True, date_format="iso")
    else:
        frame.to_parquet(path)


def write_with_polars(table, path, has_schema):
    frame = pl.from_arrow(table)
    {".csv": frame.write_csv, ".jsonl": frame.write_ndjson, ".parquet": frame.write_parquet}[path.suffix](path)


def write_with_duckdb(table, path, has_schema):
    kind = {".csv": "csv", ".jsonl": "json", ".parquet": "parquet"}[path.suffix]
    with duckdb.connect(config={"threads": 1}) as database:
        database.register("source", table)
        database.execute(f"COPY source TO '{path}' (FORMAT {kind})")


WRITERS = {"pandas": write_with_pandas, "polars": write_with_polars, "duckdb": write_with_duckdb}


def infer_table(rng, rows):
    """Return rows with the types that a program without a schema may give them."""
    table = pa.Table.from_pylist(rows, SCHEMA)
    columns = {name: table[name] for name in SCHEMA.names}
    columns["time"] = table["time"].cast(pa.timestamp(rng.choice(["ms", "us", "ns"])))
    for name in COLUMNS:
        if table[name].null_count == len(rows):
            columns[name] = pa.nulls(len(rows), rng.choice([pa.float64(), pa.string()]))
    return pa.table(columns)


def read_rows(folder, columns, kind):
    """Return the values of the columns in both splits, by column and ID. kind is their entry in types, or None."""
    values = {column: {} for column in columns}
    for split in "train", "test":
        data = Dataset(
            folder, split=split, columns=["id", *columns], types=dict.fromkeys(columns if kind else [], kind)
        )
        try:
            for row in (data[i] for i in range(len(data))):
                for column in columns:
                    values[column][row["id"]] = row[column]
        finally:
            data.close()
    return values


def read_batched_times(folder):
    """Return the integer that batches have for the time of each ID."""
    times = {}
    for split in "train", "test":
        with Loader(Dataset(folder, split=split, columns=["id", "time"]), 64, shuffle=False, as_="numpy") as loader:
            for batch in loader:
                times.update(zip(batch["id"].tolist(), batch["time"].tolist(), strict=True))
    return times


def unless_refused(read, column, may_refuse):
    """Return the result of read, or None if it may raise an error about the column, and does."""
    try:
        return read()
    except (OSError, ValueError) as error:
        if not may_refuse or f'"{column}"' not in str(error):
            raise
        print("refused:", error)
        return None


def read_accepted_columns(folder, columns, kind, may_refuse):
    """Like read_rows, but omit the columns that are refused."""
    try:
        return read_rows(folder, columns, kind)
    except OSError, ValueError:
        if not may_refuse:
            raise
    values = {}
    for column in columns:
        values.update(unless_refused(lambda column=column: read_rows(folder, [column], kind), column, True) or {})
    return values


def assert_one_code_per_value(rows, column, codes):
    assert sorted(codes) == [row["id"] for row in rows]
    pairs = {(row[column], codes[row["id"]]) for row in rows}
    assert all((value is None) == (code is None) for value, code in pairs), (column, pairs)
    assert len(pairs) == len({value for value, _ in pairs}) == len({code for _, code in pairs}), (column, pairs)


def check_dataset(folder, rows, ending, has_one_schema):
    may_refuse = not has_one_schema
    for column, values in read_accepted_columns(folder, COLUMNS, None, may_refuse).items():
        if column == "time" and ending != "parquet":
            values = {i: datetime.fromisoformat(text) for i, text in values.items()}
        assert values == {row["id"]: row[column] for row in rows}, column

    if ending == "parquet" and (times := unless_refused(lambda: read_batched_times(folder), "time", may_refuse)):
        per_second = {times[row["id"]] / (row["time"] - EPOCH).total_seconds() for row in rows}
        assert len({round(count) for count in per_second}) == 1

    # In CSV and JSON, a time is text, which each library formats in its own way.
    coded = [column for column in COLUMNS if column != "time" or ending == "parquet" or has_one_schema]
    for kind, columns in ("category", coded), ("hash:1000000007", coded if ending == "csv" else HASHABLE):
        for column, codes in read_accepted_columns(folder, columns, kind, may_refuse).items():
            assert_one_code_per_value(rows, column, codes)


def write_files(folder, files, ending, write):
    """Call write with the rows and the path of each file, and return all rows."""
    for name, rows in files.items():
        path = folder / f"{name}.{ending}"
        path.parent.mkdir(exist_ok=True)
        write(rows, path)
    return [row for rows in files.values() for row in rows]


@pytest.mark.parametrize("ending", ["csv", "jsonl", "parquet"])
@pytest.mark.parametrize("writer", WRITERS)
@pytest.mark.parametrize("seed", range(3))
def test_table_with_one_writer_and_schema_is_never_refused(tmp_path, seed, writer, ending):
    def write(rows, path):
        WRITERS[writer](pa.Table.from_pylist(rows, SCHEMA), path, has_schema=True)

    rows = write_files(tmp_path, make_files(random.Random(f"{seed} {writer} {ending}")), ending, write)
    check_dataset(tmp_path, rows, ending, has_one_schema=True)


@pytest.mark.parametrize("ending", ["csv", "jsonl", "parquet"])
@pytest.mark.parametrize("seed", range(8))
def test_table_with_several_writers_has_one_meaning_or_is_refused(tmp_path, seed, ending):
    rng = random.Random(f"{seed} {ending}")

    def write(rows, path):
        WRITERS[rng.choice(list(WRITERS))](infer_table(rng, rows), path, has_schema=False)

    rows = write_files(tmp_path, make_files(rng), ending, write)
    check_dataset(tmp_path, rows, ending, has_one_schema=False)
