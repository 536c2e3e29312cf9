"""Tests of the column type hash:N, with the xxhash package as the oracle, and of columns with many categories."""

import csv
import json
import random
import struct
import subprocess

import pytest

import shardfeed
from shardfeed import Dataset, Loader, Stream
from support.random_seeds import seeds

pa = pytest.importorskip("pyarrow")
pq = pytest.importorskip("pyarrow.parquet")
xxhash = pytest.importorskip("xxhash")
table_formats = pytest.importorskip("support.table_formats")


def code(value, count):
    if value is None or isinstance(value, list):
        return value and [code(item, count) for item in value]
    return xxhash.xxh3_64_intdigest(value if isinstance(value, bytes) else str(value).encode()) % count


def arrow_table(values, rng):
    """Return a table with the column "v" in a random encoding."""
    array = pa.array(values)
    if pa.types.is_string(array.type):
        array = array.cast(rng.choice([pa.string(), pa.large_string()]))
    if not pa.types.is_nested(array.type) and not pa.types.is_null(array.type) and rng.random() < 0.5:
        array = array.dictionary_encode()
    return pa.table({"id": range(len(values)), "v": array})


def put_parquet(path, values, rng):
    options = {"use_dictionary": rng.random() < 0.8, "data_page_version": rng.choice(["1.0", "2.0"])}
    options |= {"dictionary_pagesize_limit": rng.choice([40, 1 << 20]), "write_batch_size": 8, "data_page_size": 50}
    pq.write_table(arrow_table(values, rng), path, row_group_size=rng.choice([7, 1000]), **options)


def put_arrow(path, values, rng):
    table = arrow_table(values, rng)
    with pa.ipc.new_file(path, table.schema) as file:
        file.write_table(table, rng.choice([7, 1000]))


def put_jsonl(path, values, rng):
    rows = [{"id": i, "v": value} for i, value in enumerate(values)]
    path.write_text("".join(json.dumps(row, ensure_ascii=rng.random() < 0.5) + "\n" for row in rows), "utf-8")


def put_csv(path, values, rng):
    with path.open("w", newline="", encoding="utf-8") as file:
        csv.writer(file).writerows([("id", "v"), *enumerate(values)])


def put_tfrecord(path, values, rng):
    field, with_crc = table_formats.proto_field, table_formats.append_masked_crc

    def feature(name, value):
        items = value if isinstance(value, list) else [value] * (value is not None)
        if items and isinstance(items[0], int):
            encoded = field(3, field(1, b"".join(map(table_formats.encode_varint, items))))
        else:
            encoded = field(1, b"".join(field(1, item if isinstance(item, bytes) else item.encode()) for item in items))
        return field(1, field(1, name.encode()) + field(2, encoded))

    examples = [field(1, feature("id", i) + feature("v", value)) for i, value in enumerate(values)]
    path.write_bytes(b"".join(with_crc(struct.pack("<Q", len(each))) + with_crc(each) for each in examples))


WRITERS = {"parquet": put_parquet, "arrow": put_arrow, "jsonl": put_jsonl, "csv": put_csv, "tfrecord": put_tfrecord}
KINDS = {
    "text": ["a", "Käse", "007", 'say "no"', "back\\slash", "x" * 300, "1.50", "😀"],
    "integer": [0, 7, -3, 2**62 + 1, -(2**63), 1000],
    "bytes": [b"\xff\x00", b"a", b"\x80" * 20],
}


def random_files(rng, extension):
    """Return the values of three files, whose types may differ."""
    kinds = ["text", "integer"] + ["bytes"] * (extension not in ("jsonl", "csv"))
    has_lists = extension != "csv" and rng.random() < 0.4
    may_be_null = not (has_lists and extension == "tfrecord")

    def scalar(pool, nulls):
        return None if may_be_null and rng.random() < nulls else rng.choice(pool)

    def value(pool, nulls):
        if not has_lists or may_be_null and rng.random() < nulls:
            return scalar(pool, 1 if has_lists else nulls)
        return [scalar(pool, nulls / 2) for _ in range(rng.randrange(4))]

    files = []
    for nulls in rng.choice([0, 0.3]), rng.choice([0, 0.3, 1]), 0.1:
        pool = KINDS[rng.choice(kinds)]
        first = [pool[:2]] if has_lists else pool[:1]  # the first rows determine a Stream's columns
        files.append(first * (nulls < 1 or not may_be_null) + [value(pool, nulls) for _ in range(rng.randint(1, 60))])
    return files


PADDING = -9


def read_column(data, rows, **options):
    with Loader(data, rows, shuffle=False, as_="numpy", **options) as loader:
        return [row[row != PADDING].tolist() if row.ndim else row.item() for row in next(iter(loader))["v"]]


@pytest.mark.parametrize("extension", WRITERS)
@pytest.mark.parametrize("seed", seeds("SHARDFEED_TEST_SEEDS", "0:6"))
def test_codes_equal_those_of_xxhash(tmp_path, command, extension, seed):
    rng = random.Random(f"{extension} {seed}")
    files, count = random_files(rng, extension), rng.choice([1, 7, 1000, 2**63 - 1])
    data, types = tmp_path / "data", {"v": f"hash:{count}"}
    data.mkdir()
    for i, values in enumerate(files):
        WRITERS[extension](data / f"{i}.{extension}", values, rng)
    want = [code(value, count) for values in files for value in values]
    has_lists = any(isinstance(value, list) for value in want)
    fill = rng.choice([0, -1, "unknown"])
    filler = code(fill, count) if isinstance(fill, str) else fill

    def filled(value):
        if has_lists:
            return [filler if item is None else item for item in value or ()]
        return filler if value is None else value

    def rows_of(dataset):
        values = [row.get("v") for row in dataset]
        return [value.tolist() if hasattr(value, "tolist") else value for value in values]

    def run(*arguments):
        subprocess.run([command, *arguments, "--types", f"v=hash:{count}"], check=True, capture_output=True)

    run("index", data, "--out", tmp_path / "data.index")
    run("convert", data, "--out", tmp_path / "converted")
    shardfeed.write(tmp_path / "written", Dataset(data, types=types))
    assert rows_of(Dataset(data, types=types)) == want
    want, options = (
        [filled(value) for value in want],
        {"fill": {"v": fill}, "pad": {"v": PADDING} if has_lists else None},
    )
    assert read_column(data, len(want), types=types, **options) == want
    assert read_column(tmp_path / "data.index", len(want), **options) == want
    assert read_column(Stream(data, types=types, **options), len(want)) == want
    for copy in "converted", "written":  # the codes are not hashed again
        assert read_column(tmp_path / copy, len(want), types=types, **options) == want
        with pytest.raises(ValueError, match=f"already contains the codes of hash:{count}"):
            read_column(tmp_path / copy, 1, types={"v": "hash:5"}, **options)


@pytest.mark.parametrize("values", [[1.0], [True], pa.array([1], pa.duration("s")), pa.array([1], pa.timestamp("s"))])
def test_other_kinds_are_refused(tmp_path, values):
    pq.write_table(pa.table({"v": values}), tmp_path / "a.parquet")
    with pytest.raises(ValueError, match='cannot read column "v" as hash:5'):
        read_column(tmp_path, 1, types={"v": "hash:5"})


def test_category_of_lists_is_refused(tmp_path):
    pq.write_table(pa.table({"genres": [["a", "b"], ["b", "a"]]}), tmp_path / "a.parquet")
    with pytest.raises(ValueError, match='"genres" contains lists.*hash:N'):
        Dataset(tmp_path, types={"genres": "category"})[0]


def test_write_keeps_more_names_than_a_schema_holds(tmp_path):
    names = [f"{i:0500}" for i in range(9000)]
    pq.write_table(pa.table({"user": names[::-1]}), tmp_path / "a.parquet")
    users = Dataset(tmp_path / "a.parquet", types={"user": "category"})
    shardfeed.write(tmp_path / "out", users, rows_per_shard=5000)
    copy = Dataset(tmp_path / "out")
    assert copy.categories == {"user": names} and [copy[0]["user"], copy[8999]["user"]] == [8999, 0]
    assert pa.ipc.open_file(tmp_path / "out" / "part-00000.arrow").read_all()["user"][0].as_py() == 8999
