"""Tests of the errors about text that may not be a table, and of the advice that they give."""

import json

import pytest

from shardfeed import Dataset, Loader, Stream
from warned import does_not_warn

NO_HEADER = {"header": None}


@pytest.fixture(params=[Dataset, Stream])
def read(request):
    """Return a function that reads all rows of a file. It takes their count, because a Stream is endless."""

    def read_rows(path, count, **options):
        data = Stream(path, length=count, **options) if request.param is Stream else Dataset(path, **options)
        with Loader(data, count, shuffle=False, collate_rows=list, num_workers=0) as loader:
            return [row for batch in loader for row in batch]

    return read_rows


def write_lines(path, lines):
    path.write_text("".join(line + "\n" for line in lines))
    return path


def as_text(lines):
    return [{"text": line} for line in lines]


@pytest.mark.parametrize(
    ("name", "pattern", "reason"),
    [
        ("a.txt", "return x#;", 'one field is ""'),
        ("a.txt", "question #|SEP|answer #", 'one field is "SEP"'),
        ("a.text", "left #,right #", "indicates plain text"),
        ("a.jsonl", '["question #","answer #"]', "JSON array"),
        ("a.txt", "[#,#,#]", "JSON array"),
    ],
)
def test_text_that_is_read_as_a_table(tmp_path, read, name, pattern, reason):
    lines = [pattern.replace("#", str(i)) for i in range(50)]
    path = write_lines(tmp_path / name, lines)
    with pytest.raises(ValueError, match=f'of a table.*{reason}.*format.* "text"'):
        read(path, 50, csv=NO_HEADER)
    with does_not_warn():
        assert read(path, 50, format="text") == as_text(lines)


def test_json_that_is_read_as_a_table(tmp_path, read):
    path = tmp_path / "a.json"
    path.write_text("[" + ",\n".join(f"[{i},7]" for i in range(1000)) + "]")
    with pytest.raises(ValueError, match='indicates JSON.*"json"'):
        read(path, 1000, csv=NO_HEADER)
    with does_not_warn():
        assert read(path, 1000, format="json") == [{"0": i, "1": 7} for i in range(1000)]


@pytest.mark.parametrize("options", [NO_HEADER, {**NO_HEADER, "skip_blank_lines": False}])
def test_blank_lines_between_sentences(tmp_path, read, options):
    lines = ["Oslo\tLOC", "is\tO", "cold\tO", ""] * 20
    path = write_lines(tmp_path / "a.txt", lines)
    with pytest.raises(ValueError, match='blank lines.*"text"'):
        read(path, 60, csv=options)
    rows = [dict(zip(("f0", "f1"), line.split("\t"), strict=True)) for line in lines if line]
    with does_not_warn():
        assert read(path, 80, format="text") == as_text(lines)
        assert read(path, 60, csv={**NO_HEADER, "skip_blank_lines": True}) == rows


def test_csv_option_for_a_table_that_is_read_as_text(tmp_path, read):
    rows = [{"id": f"r{i}", "review": " " * (i == 5) + "quite good"} for i in range(20)]
    path = write_lines(tmp_path / "a.txt", ["id\treview", *(f"{row['id']}\t{row['review']}" for row in rows)])
    with pytest.raises(ValueError, match='the csv option would have no effect.*"csv"'):
        read(path, 21, csv={"sep": "\t"})
    with does_not_warn():
        assert read(path, 20, format="csv", csv={"sep": "\t"}) == rows


@pytest.mark.parametrize(
    "lines",
    [
        pytest.param(["city\tland", "Oslo\tNorway", "Bergen\tNorway", "Alta\tNorway"], id="named constant column"),
        pytest.param(["a\tb\t", "1\t2\t", "3\t4\t", "5\t6\t"], id="trailing separator"),
        pytest.param(["a,b", "", "1,x", "", '2,"y\nz"', "", "3,w", ""], id="blank line after every row"),
        pytest.param(["a,b", "", "1,x", "2,y", "3,z", "", ""], id="blank lines around the rows"),
    ],
)
def test_ordinary_table_causes_no_warning(tmp_path, read, lines):
    with does_not_warn():
        assert len(read(write_lines(tmp_path / "a.txt", lines), 3)) == 3


def test_oversized_json_column_suggests_json_lines(tmp_path):
    path = tmp_path / "a.json"
    path.write_text(json.dumps({"text": dict.fromkeys(range(1400), "word " * 20_000)}))
    with pytest.raises(OSError, match="column or row exceeds.*JSON Lines"):
        len(Dataset(path))
    path.unlink()
