"""The format option overrides the detection of text formats."""

import gzip
import json
import pickle
import subprocess
import tarfile
import threading

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from file_server import Files, Server
from warned import does_not_warn, warns_once

from shardfeed import Dataset, Loader, Stream, mix, write

# The contents and the rows of a file, by format. Detection takes the text for a table.
SAMPLES = {
    "text": ("a\tX\nb\tY\n\nc\tX\n", [{"text": line} for line in ("a\tX", "b\tY", "", "c\tX")]),
    "csv": ("id\tword\n1\t a\n2\tb\n", [{"id": 1, "word": " a"}, {"id": 2, "word": "b"}]),
    "json": ('{"id": 1}\n{"id": 2}\n', [{"id": 1}, {"id": 2}]),
}


def loaded_rows(data, **options):
    with Loader(data, 1, shuffle=False, as_="numpy", **options) as loader:
        return [{name: values[0] for name, values in batch.items()} for batch in loader]


def write_records(file, count=8):
    """Write a file that has the same row count and column as text and as JSON."""
    file.parent.mkdir(exist_ok=True)
    file.write_text("".join(json.dumps({"text": f"row {i}"}) + "\n" for i in range(count)))
    return file


@pytest.mark.parametrize("name", ["a", "a.txt", "a.csv", "a.jsonl", "a.raw", "a.arrow", "a.log", "a.conll.gz"])
@pytest.mark.parametrize("format", SAMPLES)
def test_overrides_extension_and_contents(tmp_path, format, name):
    text, rows = SAMPLES[format]
    file = tmp_path / name
    file.write_bytes(gzip.compress(text.encode()) if name.endswith(".gz") else text.encode())
    with does_not_warn():
        assert list(Dataset(file, format=format)) == rows


@pytest.mark.parametrize("format", SAMPLES)
def test_every_way_of_reading(tmp_path, command, format):
    text, rows = SAMPLES[format]
    file = tmp_path / "a.conll"
    file.write_text(text)
    assert loaded_rows(file, format=format) == rows
    assert loaded_rows(Stream(file, format=format, length=len(rows))) == rows
    assert list(pickle.loads(pickle.dumps(Dataset(file, format=format)))) == rows

    write(tmp_path / "written", Dataset(file, format=format))
    subprocess.run([command, "verify", file, "--format", format], check=True)
    for verb in "index", "convert":
        subprocess.run([command, verb, file, "--format", format, "--out", tmp_path / verb], check=True)
    for out in "written", "index", "convert":
        assert list(Dataset(tmp_path / out)) == rows
    assert loaded_rows(Stream(tmp_path / "index", format=format, length=len(rows))) == rows
    with pytest.raises(ValueError, match=f'differs from the index, which was built with "{format}"'):
        len(Dataset(tmp_path / "index", format="csv" if format == "text" else "text"))

    with Server(("127.0.0.1", 0), Files) as server:
        server.folder = tmp_path
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            assert list(Dataset(f"http://127.0.0.1:{server.server_port}/ranges/a.conll", format=format)) == rows
        finally:
            server.shutdown()


@pytest.mark.parametrize("extension", ["txt", "conll", "raw"])
@pytest.mark.parametrize("pattern", ["", "*", "**", "*.{}"])
def test_skips_documentation(tmp_path, extension, pattern):
    data = [f"a.{extension}", f"b.{extension}"]
    for name in *data, "README.md", "README.txt", "LICENSE", "download.py", ".hidden.txt":
        (tmp_path / name).write_text(name)
    with does_not_warn():
        assert [row["text"] for row in Dataset(tmp_path / pattern.format(extension), format="text")] == data


def test_files_with_different_extensions(tmp_path):
    for name in "a.de", "a.en", "README.md":
        (tmp_path / name).write_text(name)
    with pytest.raises(ValueError, match=r"different extensions.*\*\.de"):
        len(Dataset(tmp_path, format="text"))
    assert [row["text"] for row in Dataset(tmp_path / "a.*", format="text")] == ["a.de", "a.en"]
    assert [row["text"] for row in Dataset(tmp_path / "README.md", format="text")] == ["README.md"]
    (tmp_path / "b.txt").write_text("b.txt")
    with warns_once("some files are not read"):
        assert [row["text"] for row in Dataset(tmp_path, format="text")] == ["b.txt"]


def test_splits(tmp_path):
    for split in "train", "test":
        (tmp_path / f"{split}.conll").write_text(split)
    assert list(Dataset(tmp_path, format="text", split="test")) == [{"text": "test"}]
    with pytest.raises(ValueError, match="has the splits"):
        len(Dataset(tmp_path, format="text"))


@pytest.mark.parametrize("format", SAMPLES)
def test_rejects_binary_files(tmp_path, format):
    pq.write_table(pa.table({"id": [1, 2]}), tmp_path / "a.parquet")
    write(tmp_path / "shards", [{"id": 1}])
    with tarfile.open(tmp_path / "a.tar", "w") as archive:
        archive.add(write_records(tmp_path / "a.txt"), "a.txt")
    for name in "a.parquet", "shards", "a.tar":
        with pytest.raises(ValueError, match="contains binary data"):
            len(Dataset(tmp_path / name, format=format, skip_bad=100))


def test_accepts_text_with_a_stray_nul(tmp_path):
    lines = ["scraped\0text", "more text"]
    (tmp_path / "a.txt").write_text("\n".join(lines))
    assert [row["text"] for row in Dataset(tmp_path, format="text")] == lines


def test_rejects_text_that_is_not_json(tmp_path):
    (tmp_path / "a.txt").write_text(SAMPLES["csv"][0])
    with pytest.raises(ValueError, match="a.txt: row 0: line 1: invalid JSON"):
        len(Dataset(tmp_path, format="json"))


def test_ragged_table_below_a_title_is_not_silently_read_as_lines(tmp_path):
    (tmp_path / "a.txt").write_text("title\na\tb\tc\n3\t4\t5\n1\tx\nend\n")
    with pytest.raises(ValueError, match="other lines contain tabs; set skiprows"):
        len(Dataset(tmp_path, format="csv"))
    with does_not_warn():
        assert Dataset(tmp_path, format="csv", csv={"sep": ","})[0] == {"title": "a\tb\tc"}
        table = Dataset(tmp_path, format="csv", csv={"skiprows": 1, "skipfooter": 2})
        assert list(table) == [{"a": 3, "b": 4, "c": 5}]


def test_cache_distinguishes_formats(tmp_path):
    dataset = Dataset(write_records(tmp_path / "a.txt"))
    for format in None, "text", "json", "text", None:
        dataset = Dataset(dataset, format=format)
        assert dataset[0]["text"] == ('{"text": "row 0"}' if format == "text" else "row 0")


@pytest.mark.parametrize(
    "make",
    [Dataset, Stream, lambda file, format: mix([Dataset(file, format=format), Dataset(file)], [1, 1])],
    ids=["dataset", "stream", "mixture"],
)
@pytest.mark.parametrize(("saved", "other"), [("text", "json"), ("text", None), (None, "text")])
def test_state_distinguishes_formats_with_equal_row_counts(tmp_path, make, saved, other):
    file = write_records(tmp_path / "a.txt")
    with Loader(make(file, format=saved), 2, as_="numpy") as loader:
        batches = iter(loader)
        next(batches)
        state = loader.state_dict()
        expected = list(next(batches)["text"])
    with Loader(make(file, format=saved), 2, as_="numpy") as loader:
        loader.load_state_dict(state)
        assert list(next(iter(loader))["text"]) == expected
    with Loader(make(file, format=other), 2, as_="numpy") as loader, pytest.raises(ValueError, match="the format text"):
        loader.load_state_dict(state)


def test_state_records_the_format_of_an_index(tmp_path, command):
    file = write_records(tmp_path / "a.txt")
    for format in "text", "json":
        subprocess.run([command, "index", file, "--format", format, "--out", tmp_path / format], check=True)
    with Loader(tmp_path / "text", 2, as_="numpy") as loader:
        next(iter(loader))
        state = loader.state_dict()
    with Loader(tmp_path / "json", 2, as_="numpy") as loader, pytest.raises(ValueError, match="the format text"):
        loader.load_state_dict(state)


def test_mixture_source_can_grow_between_epochs(tmp_path):
    def open_loader():
        sources = {name: Dataset(tmp_path / name, format="text") for name in "ab"}
        return Loader(mix(sources, [1, 1]), 2, as_="numpy", allow_changes=True)

    for name in "ab":
        write_records(tmp_path / name / "0.txt")
    with open_loader() as loader:
        list(loader)
        state = loader.state_dict()
    write_records(tmp_path / "a/1.txt", count=4)
    with open_loader() as loader:
        loader.load_state_dict(state)
        assert sum(len(batch["text"]) for batch in loader) == 20


def test_refuses_quotes_that_join_space_separated_lines(tmp_path):
    (tmp_path / "a.conll").write_text('said O\n" O\nhi O\n" O\n')
    options = {"sep": " ", "header": None}
    with pytest.raises(ValueError, match="stray one; set quoting=none"):
        len(Dataset(tmp_path / "a.conll", format="csv", csv=options))
    with does_not_warn():
        rows = loaded_rows(tmp_path / "a.conll", format="csv", csv={**options, "quoting": "none"})
    assert [row["f0"] for row in rows] == ["said", '"', "hi", '"']


def test_pattern_reads_one_name_with_several_extensions(tmp_path):
    for extension in "de", "en":
        (tmp_path / f"news.{extension}").write_text(f"{extension}\n")
    for pattern in "news.*", "news.{de,en}":
        with does_not_warn():
            assert loaded_rows(f"{tmp_path}/{pattern}", format="text") == [{"text": "de"}, {"text": "en"}]
