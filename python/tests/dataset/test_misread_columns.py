"""Tests that columns whose values are easily misread give the right values, or a message whose advice works."""

import base64
import json
import struct
import subprocess
import zipfile

import pytest

from shardfeed import Dataset, Loader, Stream
from warned import does_not_warn

pa = pytest.importorskip("pyarrow")
pq = pytest.importorskip("pyarrow.parquet")
duckdb = pytest.importorskip("duckdb")


def read(path, **options):
    data = Dataset(path, **options)
    try:
        return [data[i] for i in range(len(data))]
    finally:
        data.close()


def stream(path, count, **options):
    data = Stream(path, length=count, **options)
    with Loader(data, count, shuffle=False, collate_rows=list, num_workers=0, as_="numpy") as loader:
        return [row for batch in loader for row in batch]


def run(*arguments):
    return subprocess.run(arguments, check=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True).stdout


def make_index(command, folder):
    index = folder.with_suffix(".index")
    run(command, "index", folder, "--out", index)
    return index


def assert_is_refused_everywhere(command, folder, count, phrase):
    """Assert that every way of reading the folder fails, unless only the column id is selected."""
    for options in {}, {"skip_bad": 9}:
        with pytest.raises((OSError, ValueError), match=phrase):
            read(folder, **options)
        with pytest.raises((OSError, ValueError), match=phrase):
            stream(folder, count, **options)
    with pytest.raises(subprocess.CalledProcessError) as failure:
        run(command, "verify", folder)
    assert phrase in failure.value.stdout
    with does_not_warn():
        assert read(folder, columns=["id"]) == [{"id": i} for i in range(count)]
        assert stream(folder, count, columns=["id"]) == [{"id": i} for i in range(count)]


def assert_reads_quietly(command, folder, rows):
    with does_not_warn():
        assert read(folder) == rows
        assert stream(folder, len(rows)) == rows
    assert "all good" in run(command, "verify", folder)


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "data").mkdir()
    return tmp_path / "data"


def masked_crc(data):
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = (crc >> 1) ^ (0x82F63B78 if crc & 1 else 0)
    crc ^= 0xFFFFFFFF
    return struct.pack("<I", ((crc >> 15 | crc << 17) + 0xA282EAD8) & 0xFFFFFFFF)


def tf_record(note):
    """Return a record whose only feature, note, has a short byte string, or no value if note is None."""

    def field(number, content):
        return bytes([number << 3 | 2, len(content)]) + content

    values = b"" if note is None else field(1, note)
    example = field(1, field(1, field(1, b"note") + field(2, field(1, values))))
    size = struct.pack("<Q", len(example))
    return size + masked_crc(size) + example + masked_crc(example)


def write_notes(folder, *notes):
    for i, note in enumerate(notes):
        (folder / f"{i}.tfrecord").write_bytes(tf_record(note))


@pytest.mark.parametrize("notes", [["Harbor", ""], ["", "Harbor"], ["", "", "Harbor", ""]])
def test_tfrecord_text_may_be_empty_in_a_file(command, folder, notes):
    write_notes(folder, *(note.encode() for note in notes))
    rows = [{"note": note} for note in notes]
    index = make_index(command, folder)
    with does_not_warn():
        assert read(folder) == rows
        assert read(index) == rows
        assert stream(index, len(rows)) == rows


@pytest.mark.parametrize("first", ["", None])
def test_stream_warns_of_text_after_empty_values(folder, first):
    write_notes(folder, None if first is None else b"", b"checked")
    with pytest.warns(UserWarning, match='"note" contains text, but is read as bytes.*types'):
        assert stream(folder, 2)[1] == {"note": b"checked"}
    with does_not_warn():
        assert stream(folder, 2, types={"note": "string"}) == [{"note": first}, {"note": "checked"}]


def test_stream_warns_of_text_late_in_its_first_file(folder):
    count = 100_000
    (folder / "a.tfrecord").write_bytes(tf_record(b"") * (count - 1) + tf_record(b"checked"))
    with pytest.warns(UserWarning, match="contains text"):
        assert stream(folder, count)[-1] == {"note": b"checked"}
    with does_not_warn():
        assert stream(folder, count, types={"note": "string"})[-2:] == [{"note": ""}, {"note": "checked"}]


@pytest.mark.parametrize("notes", [[b"", b"\xff\0"], [b"\xff\0", b"text"], [b"", b""]])
def test_stream_of_bytes_is_quiet(folder, notes):
    write_notes(folder, *notes)
    with does_not_warn():
        assert stream(folder, 2) == [{"note": note} for note in notes]


def write_query(folder, expression):
    query = f"SELECT range AS id, {expression} AS score FROM range(3)"
    with duckdb.connect(config={"threads": 1}) as database:
        database.execute(f"COPY ({query}) TO '{folder}/a.parquet'")


def test_variant_is_refused_until_it_is_cast(command, folder):
    write_query(folder, "{'n': range}::VARIANT")
    assert_is_refused_everywhere(command, folder, 3, "VARIANT")
    with pytest.raises((OSError, ValueError), match="VARIANT"):
        read(folder, columns=["score"])
    write_query(folder, "{'n': range}::VARIANT::JSON")
    assert_reads_quietly(command, folder, [{"id": i, "score": {"n": i}} for i in range(3)])


def write_spark_variant(folder, arrow_type, spark_type, value):
    """Write a file as Spark 4.0 does, which declares a variant only in its own metadata."""
    fields = [{"name": "id", "type": "long"}, {"name": "score", "type": spark_type}]
    metadata = {"org.apache.spark.sql.parquet.row.metadata": json.dumps({"type": "struct", "fields": fields})}
    schema = pa.schema({"id": pa.int64(), "score": arrow_type}, metadata)
    pq.write_table(pa.Table.from_pylist([{"id": 0, "score": value}], schema), folder / "a.parquet")


ENCODED_TYPE = pa.struct({"value": pa.binary(), "metadata": pa.binary()})
ENCODED_SEVEN = {"value": b"\x0c\x07", "metadata": b"\x01\0\0"}


def test_variant_in_a_list_from_spark_is_refused(command, folder):
    write_spark_variant(folder, pa.list_(ENCODED_TYPE), {"type": "array", "elementType": "variant"}, [ENCODED_SEVEN])
    assert_is_refused_everywhere(command, folder, 1, "VARIANT")


def test_struct_that_resembles_a_variant_is_quiet(command, folder):
    fields = [{"name": name, "type": "binary", "metadata": {"comment": "variant"}} for name in ENCODED_SEVEN]
    write_spark_variant(folder, ENCODED_TYPE, {"type": "struct", "fields": fields}, ENCODED_SEVEN)
    assert_reads_quietly(command, folder, [{"id": 0, "score": ENCODED_SEVEN}])


def write_partitions(folder, ending, has_own_column=False):
    for i, label in enumerate([0, 1, None]):
        file = folder / f"label={'NULL' if label is None else label}/data_0.{ending}"
        file.parent.mkdir()
        row = {"id": i, "label": label} if has_own_column else {"id": i}
        if ending == "parquet":
            pq.write_table(pa.Table.from_pylist([row]), file)
        else:
            file.write_text(f"id\n{i}\n" if ending == "csv" else json.dumps(row) + "\n")


@pytest.mark.parametrize("ending", ["parquet", "csv", "jsonl"])
def test_null_partition_is_refused_until_it_is_renamed(command, folder, ending):
    write_partitions(folder, ending)
    assert_is_refused_everywhere(command, folder, 3, "label=NULL does not match")
    renamed = (folder / "label=NULL").rename(folder / "label=__HIVE_DEFAULT_PARTITION__")
    assert_reads_quietly(command, folder, [{"id": i, "label": label} for i, label in enumerate([0, 1, None])])
    renamed.rename(folder / "label=%4EULL")
    assert_reads_quietly(command, folder, [{"id": i, "label": label} for i, label in [(2, "NULL"), (0, "0"), (1, "1")]])


def write_directories(folder, column, values, ending="parquet"):
    for i, value in enumerate(values):
        (folder / f"{column}={value}").mkdir(parents=True)
        if ending == "parquet":
            pq.write_table(pa.table({"id": [i]}), folder / f"{column}={value}/0.parquet")
        else:
            (folder / f"{column}={value}/0.csv").write_text(f"id\n{i}\n")


def test_null_partition_among_text_warns(folder):
    write_directories(folder, "word", ["NULL", "VOID"])
    with pytest.warns(UserWarning, match="word=NULL is read as the text"):
        assert [row["word"] for row in read(folder)] == ["NULL", "VOID"]


@pytest.mark.parametrize("ending", ["parquet", "csv"])
@pytest.mark.parametrize(
    ("column", "values", "kind"),
    [("zip", ["02134", "10001"], str), ("month", ["01", "12"], int), ("doy", ["001", "365"], int)],
)
def test_partition_keeps_the_leading_zeros_of_ids(command, folder, ending, column, values, kind):
    write_directories(folder, column, values, ending)
    rows = [{"id": i, column: kind(value)} for i, value in enumerate(values)]
    assert_reads_quietly(command, folder, rows)
    index = make_index(command, folder)
    assert read(index) == stream(index, 2) == rows


def test_padded_partition_is_text_in_all_splits_unless_declared(folder):
    write_directories(folder / "train", "zip", ["02134"])
    write_directories(folder / "test", "zip", ["10001"])
    assert read(folder, split="test") == [{"id": 0, "zip": "10001"}]
    assert read(folder, split="train", types={"zip": "int64"}) == [{"id": 0, "zip": 2134}]


@pytest.mark.parametrize("ending", ["parquet", "csv"])
@pytest.mark.filterwarnings("error::UserWarning")
def test_partition_is_text_if_declared(folder, ending):
    write_directories(folder, "month", ["01", "12"], ending)
    rows = [{"id": 0, "month": "01"}, {"id": 1, "month": "12"}]
    assert read(folder) == [{"id": 0, "month": 1}, {"id": 1, "month": 12}]
    assert read(folder, types={"month": "string"}) == stream(folder, 2, types={"month": "string"}) == rows


def test_null_partition_is_quiet_if_the_files_have_the_column(command, folder):
    write_partitions(folder, "parquet", has_own_column=True)
    assert_reads_quietly(command, folder, [{"id": i, "label": label} for i, label in enumerate([0, 1, None])])


@pytest.mark.parametrize(
    ("name", "entry"),
    [("a.xlsx", "xl/workbook.xml"), ("download", "xl/workbook.xml"), ("a.ods", "content.xml"), ("a.xls", None)],
)
def test_workbook_is_refused(folder, name, entry):
    if entry is None:
        (folder / name).write_bytes(bytes.fromhex("d0cf11e0a1b11ae1") + bytes(504))
    else:
        with zipfile.ZipFile(folder / name, "w") as archive:
            archive.writestr(entry, "<empty/>")
    for path in folder, folder / name:
        with pytest.raises((OSError, ValueError), match="workbook.*export the sheet as CSV"):
            Dataset(path)


def test_text_with_a_misleading_name_or_start_is_read(folder):
    for name in "a.xls", "table":
        (folder / name).write_text("PARENT,age\n1,30\n2,41\n")
        assert read(folder / name) == [{"PARENT": 1, "age": 30}, {"PARENT": 2, "age": 41}]


@pytest.mark.parametrize("plaintext_footer", [False, True])
def test_encrypted_parquet_is_refused(folder, plaintext_footer):
    encryption = pytest.importorskip("pyarrow.parquet.encryption")

    class PlainKeys(encryption.KmsClient):
        def wrap_key(self, key, _):
            return base64.b64encode(key)

    settings = encryption.EncryptionConfiguration(
        footer_key="footer", column_keys={"column": ["secret"]}, plaintext_footer=plaintext_footer
    )
    factory = encryption.CryptoFactory(lambda _: PlainKeys())
    properties = factory.file_encryption_properties(encryption.KmsConnectionConfig(), settings)
    pq.write_table(pa.table({"id": [0], "secret": [7]}), folder / "a.parquet", encryption_properties=properties)
    for open_data in Dataset, lambda path: stream(path, 1):
        with pytest.raises(OSError, match="a.parquet: the file uses Parquet encryption"):
            open_data(folder)
