"""Random rows survive a round trip through write or convert. Plain Python computes the expected rows.

Set SHARDFEED_TEST_WRITES=FIRST:END to run other seeds.
"""

import json
import multiprocessing
import random
import subprocess
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack
from datetime import datetime

import numpy as np
import pytest
from random_seeds import seeds

import shardfeed

pa = pytest.importorskip("pyarrow")
Image = pytest.importorskip("PIL.Image")

from random_tables import CLASSES, FORMATS, TYPED, WRITERS, Photo, arrow_table, draw_files, supported_kinds

pytestmark = pytest.mark.filterwarnings("error::UserWarning")

SEEDS = seeds("SHARDFEED_TEST_WRITES", "0:1")
EXECUTION_MODES = ("alone", "workers", "executor")


def identity(row):
    return row


def drop_every_third(row):
    return row if row["id"] % 3 else None


def split_row(row):
    return [{**row, "piece": k} for k in range(row["id"] % 3)]


def split_row_lazily(row):
    yield from split_row(row)


def split_rows_batched(rows):
    return [piece for row in rows for piece in split_row(row)]


SPLITTING = (split_row, split_row_lazily, split_rows_batched)


def expected_rows(transform, rows):
    if transform in SPLITTING:
        return split_rows_batched(rows)
    return [row for row in map(transform or identity, rows) if row is not None]


def to_comparable(value):
    """Convert a value so that == also compares types.

    Arrays are treated as lists, because a written list may be read back as an array.
    """
    if isinstance(value, Photo):
        value = value.open()
    if isinstance(value, Image.Image):
        return "image", value.size
    if isinstance(value, np.ndarray):
        value = value.tolist()
    if type(value) is list:
        return [to_comparable(item) for item in value]
    if type(value) is dict:
        return {name: to_comparable(item) for name, item in value.items()}
    return type(value).__name__, value.isoformat() if isinstance(value, datetime) else repr(value)


def number_type(kind):
    """Return the numeric element type of a possibly nested Arrow type, or None if it is not numeric."""
    kind = getattr(kind, "storage_type", kind)
    if pa.types.is_integer(kind) or pa.types.is_floating(kind):
        return kind
    return number_type(kind.value_type) if hasattr(kind, "value_field") else None


def find_mismatches(out, expected, kinds, format):
    """Compare the shards in `out` with the expected rows, and yield messages that describe the mismatches."""
    dataset = shardfeed.Dataset(out)
    rows = dataset.__getitems__(range(len(dataset)))
    if [row["id"] for row in rows] != [row["id"] for row in expected] or any(
        row.keys() != expected[0].keys() for row in rows
    ):
        yield f"the rows have the keys {list(rows[0])} and the ids {[row['id'] for row in rows]}"
        return
    stored = pa.concat_tables(
        pa.ipc.open_file(out / shard["name"]).read_all()
        for shard in json.loads((out / "index.json").read_text())["shards"]
    )
    for name in expected[0]:
        values = [row[name] for row in expected]
        for k, (row, value) in enumerate(zip(rows, values)):
            if to_comparable(row[name]) != to_comparable(value):
                yield f"{name} in row {k} is {row[name]!r:.200}, not {value!r:.200}"
                break
        if any(isinstance(value, Photo) for value in values):
            files = [file["bytes"] if isinstance(file, dict) else file for file in stored[name].to_pylist()]
            for row, file, value in zip(rows, files, values):
                image = value and value.open()
                if (
                    format == "generator" and image and (image.format, image.mode) == ("JPEG", "L")
                ):  # the original file would be decoded as RGB
                    is_same = (row[name].mode, row[name].tobytes()) == ("L", image.tobytes())
                else:
                    is_same = value is None or file == value.content
                if not is_same:
                    yield f"the stored image bytes in column {name} differ from the source"
                    break
        if (
            format in TYPED
            and name in kinds
            and name not in ("gaps", "spans")
            and (number := number_type(kinds[name].arrow))
        ):  # "gaps" and "spans" may be stored as JSON
            if number_type(stored[name].type) != number:
                yield f"{name} is stored as {stored[name].type}, not as {number}"
    if format in TYPED and "label" in kinds and dataset.categories != {"label": CLASSES}:
        yield f"the classes are {dataset.categories}"


def make_source_factory(folder, files, kinds, format):
    """Return a function that builds the input for write(), given an execution mode such as "executor"."""
    rows = [row for file in files for row in file]
    if format == "datasets":
        data = pytest.importorskip("datasets").Dataset(arrow_table(rows, kinds))
        return lambda execution_mode: data
    if format == "generator":
        return lambda execution_mode: (
            list(open_images_in_rows(rows)) if execution_mode == "executor" else open_images_in_rows(rows)
        )  # an executor cannot split a generator into tasks
    folder.mkdir()
    for number, file in enumerate(files):
        WRITERS[format](folder / f"{number}.{format}", file, kinds)
    return lambda execution_mode: folder


def open_images_in_rows(rows):
    for row in rows:
        yield {name: value.open() if isinstance(value, Photo) else value for name, value in row.items()}


def write(out, data, transform, execution_mode, r):
    """Call shardfeed.write in this process, in workers or on an executor, and return the row count."""
    with ExitStack() as stack:
        options = {"num_workers": 2 * (execution_mode == "workers"), "rows_per_shard": r.choice([None, 60])}
        if execution_mode == "executor":
            options.update(
                executor=stack.enter_context(ProcessPoolExecutor(2, multiprocessing.get_context("fork"))),
                tasks=r.randint(2, 3),
            )
        return shardfeed.write(out, data, transform=transform, batched=transform is split_rows_batched, **options)


@pytest.mark.parametrize("format", FORMATS)
@pytest.mark.parametrize("seed", SEEDS)
def test_written_rows_match_pure_python_reference(seed, format, tmp_path, command):
    r, kinds = random.Random(f"{seed} {format}"), supported_kinds(format)
    files = draw_files(r, kinds, format)
    rows = [row for file in files for row in file]
    data = make_source_factory(tmp_path / "source", files, kinds, format)
    found = []
    for number, transform in enumerate([None, identity, drop_every_third, r.choice(SPLITTING)]):
        execution_mode = EXECUTION_MODES[
            (seed + FORMATS.index(format) + number) % len(EXECUTION_MODES)
        ]  # three seeds cover all combinations
        out, expected = tmp_path / f"out-{number}", expected_rows(transform, rows)
        assert write(out, data(execution_mode), transform, execution_mode, r) == len(expected)
        found += [
            f"{getattr(transform, '__name__', 'no transform')}, {execution_mode}: {fault}"
            for fault in find_mismatches(out, expected, kinds, format)
        ]
    if format in WRITERS:
        subprocess.run(
            [command, "convert", tmp_path / "source", "--out", tmp_path / "converted", "--rows", "60"], check=True
        )
        found += [f"convert: {fault}" for fault in find_mismatches(tmp_path / "converted", rows, kinds, format)]
    assert not found, "\n".join(found)
