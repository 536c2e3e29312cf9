"""Tests that quotes, backslashes and line breaks in CSV files are read back in both escape styles."""

import random
import re
import subprocess
from collections import defaultdict
from collections.abc import Callable
from pathlib import Path
from typing import Any

import duckdb
import pandas
import pytest

from shardfeed import Dataset, Loader, Stream

pytestmark = pytest.mark.filterwarnings("error::UserWarning")

Table = list[dict[str, Any]]

PIECES = ['"', '"', "\\", "\\", ",", "\n", "\r\n", " ", "a", "word", "é"]
ESCAPECHAR = {"escapechar": "\\"}


def random_table(seed: int) -> Table:
    rng = random.Random(seed)
    pieces = rng.sample(PIECES, rng.randint(2, len(PIECES)))
    share = rng.choice([0.05, 0.3, 1])

    def text() -> str:
        value = "".join(rng.choices(pieces, k=rng.randint(1, 6))).strip()  # Spark strips values too
        return value if value and rng.random() < share else "plain"

    names = ["id", *["text", "title", "note"][: rng.randint(1, 3)]]
    rng.shuffle(names)
    return [{name: i if name == "id" else text() for name in names} for i in range(rng.choice([1, 2, 5, 30]))]


def write_like_spark(table: Table, path: Path) -> None:
    """Write the same bytes as Spark 4.3 with header=True."""

    def field(text: str) -> str:
        return '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"' if re.search('[,"\n]', text) else text

    rows = [list(table[0]), *(row.values() for row in table)]
    path.write_bytes("".join(",".join(field(str(value)) for value in row) + "\n" for row in rows).encode())


def write_with_pandas(table: Table, path: Path) -> None:
    pandas.DataFrame(table).to_csv(path, index=False)


def write_with_duckdb(table: Table, path: Path) -> None:
    duckdb.from_df(pandas.DataFrame(table)).write_csv(str(path))


def spark_name(number: int) -> str:
    return f"part-{number:05}-1f-c000.csv"


def read_rows(kind: str, path: Path, count: int, command: str, **options: Any) -> Table:
    """Read all rows as a Dataset, as a Stream, or through a new index."""
    if kind == "index":
        index = path.with_name(f"{path.name}-{len(options)}.index")
        flags = [f"--csv={key}={value}" for key, value in options.pop("csv", {}).items()]
        subprocess.run([command, "index", path, "--out", index, *flags], check=True, capture_output=True)
        path = index
    data = Stream(path, length=count, **options) if kind == "stream" else Dataset(path, **options)
    with Loader(data, count, shuffle=False, collate_rows=list, num_workers=0, as_="numpy") as loader:
        return [row for batch in loader for row in batch]


def write_random_tables(root: Path, write: Callable[[Table, Path], None]) -> dict[Path, Table]:
    """Write a file for each of 1,000 tables, and return the rows of each directory. Its files have the same columns."""
    expected: dict[Path, Table] = defaultdict(list)
    for seed in range(1000):
        table = random_table(seed)
        directory = root / "-".join(sorted(table[0]))
        directory.mkdir(exist_ok=True)
        write(table, directory / (spark_name(seed) if write is write_like_spark else f"{seed:03}.csv"))
        expected[directory] += table
    return expected


@pytest.mark.parametrize("write", [write_with_pandas, write_with_duckdb])
def test_standard_csv_round_trips_quietly(tmp_path: Path, command: str, write: Callable[[Table, Path], None]) -> None:
    for directory, rows in write_random_tables(tmp_path, write).items():
        for kind in "dataset", "stream", "index":
            assert read_rows(kind, directory, len(rows), command) == rows


@pytest.mark.parametrize("kind", ["dataset", "stream", "index"])
def test_spark_csv_round_trips(tmp_path: Path, command: str, kind: str) -> None:
    """Each directory has a few files that are valid in both styles, and so cause a warning."""
    for directory, rows in write_random_tables(tmp_path, write_like_spark).items():
        with pytest.warns(UserWarning, match="escapechar|suppressing similar warnings"):
            assert read_rows(kind, directory, len(rows), command) == rows
        assert read_rows(kind, directory, len(rows), command, csv=ESCAPECHAR) == rows


def table_with_late_quote(early: str) -> Table:
    texts = ["two\nlines", early, *["long, " * 200 + "text"] * 5000, 'a 12" pipe']
    return [{"id": i, "text": text} for i, text in enumerate(texts)]


@pytest.mark.parametrize("name", ["renamed.csv", spark_name(0)])
@pytest.mark.parametrize(("kind", "early"), [("dataset", "C:\\a, b"), ("index", "C:\\a, b"), ("stream", "C:\\a")])
def test_late_quote_decides_the_style(tmp_path: Path, command: str, name: str, kind: str, early: str) -> None:
    rows = table_with_late_quote(early)
    write_like_spark(rows, tmp_path / name)
    assert read_rows(kind, tmp_path / name, len(rows), command) == rows


def test_stream_stops_for_backslashes_before_a_late_quote(tmp_path: Path, command: str) -> None:
    name = "renamed.csv"
    rows = table_with_late_quote("C:\\a, b")
    write_like_spark(rows, tmp_path / name)
    with pytest.raises(ValueError, match="escapechar"):
        read_rows("stream", tmp_path / name, len(rows), command)
    assert read_rows("stream", tmp_path / name, len(rows), command, csv=ESCAPECHAR) == rows
