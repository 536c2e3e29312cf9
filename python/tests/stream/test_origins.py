"""Tests that each row's origin points to the right file and row, by reading the files independently in Python."""

import csv
import io
import json
import os
import pickle
import subprocess
import tarfile
import threading
import warnings
from functools import cache, partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from itertools import islice

import numpy
import pyarrow
import pyarrow.feather
import pyarrow.parquet
import pytest
from PIL import Image

import shardfeed
from shardfeed import Dataset, Loader, Stream

LENGTH = 16
SIZES = (30, 1, 45)
BAD = (0, 7, 8, 29)  # indices of the rows that write(damaged=True) corrupts


def tokens(number):
    """Return a document made of 1 to 23 copies of the token `number`, so it may exceed the packed length."""
    return [number] * (1 + number * 7 % 23)


def write(folder, suffix, first=1, damaged=False):
    """Write three data files in the format `suffix`, with corrupt rows if `damaged` is true. Return the folder."""
    folder.mkdir(exist_ok=True)
    for i, size in enumerate(SIZES):
        numbers = range(first + 100 * i, first + 100 * i + size)
        bad = BAD if damaged and size > 1 else ()
        path = folder / f"{i}.{suffix}"
        table = pyarrow.table({"id": list(numbers), "input_ids": [tokens(n) for n in numbers]})
        if suffix == "parquet":
            pyarrow.parquet.write_table(table, path, row_group_size=7)
        elif suffix == "arrow":
            pyarrow.feather.write_feather(table, path, "uncompressed", chunksize=7)
        elif suffix == "jsonl":
            path.write_text(
                "".join(
                    ('{"id": oops}' if k in bad else json.dumps(row)) + "\n" for k, row in enumerate(table.to_pylist())
                )
            )
        elif suffix == "csv":
            path.write_text("id,x\n" + "".join(f"{n},1{',2,3' * (k in bad[1:])}\n" for k, n in enumerate(numbers)))
        elif suffix == "txt":
            path.write_bytes(b"".join(b"%d%s\n" % (n, b"\xff" * (k in bad)) for k, n in enumerate(numbers)))
        else:
            with tarfile.open(path, "w") as tar:
                for k, n in enumerate(numbers):
                    content = b"oops" if k in bad else b"%d" % n
                    member = tarfile.TarInfo(f"{n}.cls")
                    member.size = len(content)
                    tar.addfile(member, io.BytesIO(content))
    return str(folder)


@cache
def read_document_ids(file):
    """Return the document ID in each row of `file`. Corrupt rows also get an entry, which may be None."""
    suffix = file.rsplit(".", 1)[1]
    if suffix in ("parquet", "arrow"):
        return (pyarrow.parquet if suffix == "parquet" else pyarrow.feather).read_table(file)["id"].to_pylist()
    if suffix == "tar":
        with tarfile.open(file) as tar:
            return [int(name.split(".")[0]) for name in tar.getnames()]
    with open(file, errors="replace") as lines:
        if suffix == "csv":
            return [int(row["id"]) for row in csv.DictReader(lines)]
        return [
            None if "oops" in line or "\ufffd" in line else int(line) if suffix == "txt" else json.loads(line)["id"]
            for line in lines
        ]


def look_up_document_ids(origins):
    return [[read_document_ids(file)[row] for _, file, row in each] for each in origins]


def document_ids_in(batch):
    """Return a list of document IDs for each row of `batch`."""
    if "position_ids" in batch:
        return [
            [int(n) for n in ids[positions == 0] if n]
            for ids, positions in zip(batch["input_ids"], batch["position_ids"])
        ]
    column = next(name for name in ("id", "text", "cls") if name in batch)
    return [[int(n)] for n in batch[column]]


def make_loader(data, batch_size=4, **options):
    return Loader(data, batch_size, **{"as_": "numpy", "origins": True, "num_workers": 0, **options})


def check(loader, steps=30):
    """Read up to `steps` batches, check that every row is traced to its exact source row, and return them."""
    with loader, warnings.catch_warnings():
        warnings.filterwarnings("ignore", ".*skipping")
        batches = list(islice(loader, steps))
    assert batches
    for batch in batches:
        assert look_up_document_ids(batch.origins) == document_ids_in(batch)
        assert all(origin.exact for row in batch.origins for origin in row)
    return batches


def same(row):
    return row


def one_by_one(row):
    """Transform a single row into zero to three documents, using a different return type for each count."""
    number = row["id"]
    document = {"input_ids": tokens(number)}
    return [None, document, [document, None, document], (document for _ in range(3))][number % 4]


def together(rows):
    """Filter, tokenize and reverse a batch of rows, without recording which input produced each output."""
    return [{"input_ids": tokens(row["id"])} for row in rows if row["id"] % 5][::-1]


def together_and_named(rows):
    """Filter, tokenize and reverse a batch of rows, storing the input index of each output in "__input__"."""
    return [{"input_ids": tokens(row["id"]), "__input__": i} for i, row in enumerate(rows) if row["id"] % 5][::-1]


def fails_for_some(row):
    if row["id"] % 10 == 3:
        raise ValueError("a bad row")
    return {"id": row["id"]}


@pytest.mark.parametrize("kind", [Dataset, Stream])
@pytest.mark.parametrize("suffix", ["jsonl", "csv", "txt", "tar", "parquet", "arrow"])
def test_row_numbers_are_per_file_and_include_bad_rows(tmp_path, kind, suffix):
    columns = {"txt": ["text"], "tar": ["cls"]}.get(suffix, ["id"])
    data = kind(write(tmp_path / "data", suffix, damaged=True), columns=columns, skip_bad=20)
    check(make_loader(data))


@pytest.mark.parametrize("kind", [Dataset, Stream])
@pytest.mark.parametrize("suffix", ["jsonl", "parquet"])
def test_origins_of_indexed_dataset_point_to_data_files(tmp_path, command, kind, suffix):
    folder, index = write(tmp_path / "data", suffix, damaged=True), str(tmp_path / "data.index")
    subprocess.run([command, "index", "--skip-bad=20", "--out", index, folder], check=True, capture_output=True)
    check(make_loader(kind(index, columns=["id"], skip_bad=20)))


def crc32c(data):
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return crc ^ 0xFFFFFFFF


@pytest.mark.filterwarnings("error:.*cache entry")
def test_missing_layout_is_added_to_old_cache_entry(tmp_path, monkeypatch):
    monkeypatch.setenv("SHARDFEED_CACHE", str(tmp_path / "cache"))
    folder = write(tmp_path / "data", "jsonl", damaged=True)
    check(make_loader(folder, columns=["id"], skip_bad=20))
    [about] = (tmp_path / "cache").glob("*/about.json")
    rest = about.read_bytes().split(b",", 1)[1].replace(b'"layout"', b'"unknown"')
    about.write_bytes(b'{"crc32c":"%08x",%s' % (crc32c(rest), rest))
    check(make_loader(folder, columns=["id"], skip_bad=20))
    assert '"layout"' in about.read_text()


@pytest.mark.parametrize("kind", [Dataset, Stream])
def test_origin_url_omits_signature(tmp_path, kind):
    write(tmp_path, "jsonl", damaged=True)
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=str(tmp_path))) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        url = f"http://127.0.0.1:{server.server_port}/0.jsonl"
        try:
            with make_loader(kind(url + "?sig=secret", columns=["id"], skip_bad=20)) as loader:
                for batch in islice(loader, 6):
                    assert batch.origins == [[(0, url, n - 1)] for n in batch["id"]]
        finally:
            server.shutdown()


def test_written_shards_have_absolute_paths(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    shardfeed.write("out", [{"id": n} for n in range(50)], num_workers=0)
    for batch in check(make_loader("out")):
        assert all(os.path.isabs(file) for [(_, file, _)] in batch.origins)


@pytest.mark.parametrize("kind", [Dataset, Stream])
def test_image_origin_is_row_0_of_its_file(tmp_path, kind):
    for n in range(12):
        (tmp_path / f"c{n % 2}").mkdir(exist_ok=True)
        Image.new("RGB", (4, 4), (n, 0, 0)).save(tmp_path / f"c{n % 2}" / f"{n}.png")
    with make_loader(kind(str(tmp_path))) as loader:
        for batch in islice(loader, 3):
            numbers = [int(image.max()) for image in batch["image"]]
            assert batch.origins == [[(0, str(tmp_path / f"c{n % 2}" / f"{n}.png"), 0)] for n in numbers]


@pytest.mark.parametrize("kind", [Dataset, Stream])
def test_token_file_origin_is_sequence_index(tmp_path, kind):
    for i in range(2):
        numpy.arange(1000 * i, 1000 * i + 80, dtype="uint16").tofile(tmp_path / f"{i}.bin")
    with make_loader(kind(str(tmp_path), tokens=8, token_type="uint16")) as loader:
        for batch in islice(loader, 5):
            for ids, [(_, file, row)] in zip(batch["tokens"], batch.origins):
                assert ids.tolist() == numpy.fromfile(file, "uint16")[8 * row : 8 * row + 8].tolist()


VIEWS = {
    "select": lambda a, b: a.select([40, 3, 3, 75, 30]),
    "split": lambda a, b: a.split(0.3)[1],
    "weighted": lambda a, b: a.weighted(numpy.arange(len(a))),
    "concat": lambda a, b: shardfeed.concat([a, b]),
    "mix": lambda a, b: shardfeed.mix([a, b], [1, 2]),
    "pack": lambda a, b: a.pack(LENGTH),
    "pack of a selection": lambda a, b: (
        shardfeed.concat([a, b]).select(range(1, 150, 2)).pack(LENGTH, strategy="concat")
    ),
    "mix of packed": lambda a, b: shardfeed.mix([a.pack(LENGTH), b.pack(LENGTH)], [1, 1]),
    "bucket": lambda a, b: shardfeed.concat([a, b]).bucket(64),
}


@pytest.mark.parametrize("view", VIEWS)
@pytest.mark.parametrize("transform", [None, same])
def test_dataset_operations_preserve_origins(tmp_path, view, transform):
    columns = None if "pack" in view or view == "bucket" else ["id"]
    a, b = (
        Dataset(write(tmp_path / "a", "parquet"), columns=columns),
        Dataset(write(tmp_path / "b", "parquet", 1001), columns=columns),
    )
    for batch in check(make_loader(VIEWS[view](a, b), 1 if view == "bucket" else 4, transform=transform)):
        for source, file, _ in sum(batch.origins, []):
            assert source == file.startswith(str(tmp_path / "b"))


def test_padding_row_has_origin_of_repeated_row(tmp_path):
    data = Dataset(write(tmp_path, "parquet"), columns=["id"])
    assert check(make_loader(data, rank=2, world_size=3, tail="pad"))[-1].padded == 1


@pytest.mark.parametrize("kind", [Dataset, Stream])
@pytest.mark.parametrize("workers", [0, 1])
def test_replacement_for_bad_row_reports_its_own_origin(tmp_path, kind, workers):
    data = kind(write(tmp_path, "jsonl"), columns=["id"], skip_bad=100)
    check(make_loader(data, transform=fails_for_some, num_workers=workers))


@pytest.mark.parametrize(
    ("transform", "batched", "workers"), [(one_by_one, False, 0), (one_by_one, False, 1), (together_and_named, True, 0)]
)
def test_origins_in_packed_mixture_use_source_names(tmp_path, transform, batched, workers):
    sources = {
        "web": Stream(write(tmp_path / "web", "jsonl", damaged=True), transform, batched=batched, skip_bad=20).pack(
            LENGTH
        ),
        "books": Dataset(write(tmp_path / "books", "parquet", 1001)).pack(LENGTH),
    }
    batches = check(make_loader(shardfeed.mix(sources, {"web": 3, "books": 1}), num_workers=workers), 60)
    assert {(source, file.split("/")[-2]) for batch in batches for row in batch.origins for source, file, _ in row} == {
        ("web", "web"),
        ("books", "books"),
    }


def test_input_index_key_is_removed_from_batches(tmp_path):
    def named(rows):
        return [{**fails_for_some(row), "__input__": i} for i, row in enumerate(rows)][::-1]

    def shuffled(rows):
        return [{"id": rows[i]["id"], "__input__": i} for i in numpy.random.permutation(len(rows))]

    for transform in named, shuffled:
        assert list(check(make_loader(Stream(write(tmp_path, "jsonl"), transform, batched=True, skip_bad=100)))[0]) == [
            "id"
        ]


@pytest.mark.parametrize("index", [-1, 1000, "0", 0.0])
def test_bad_input_index_raises(tmp_path, index):
    stream = Stream(write(tmp_path, "jsonl"), lambda rows: [{"id": 1, "__input__": index}], batched=True)
    with (
        make_loader(stream) as loader,
        pytest.raises((TypeError, ValueError), match="'__input__'.* must be the index of the source row"),
    ):
        next(iter(loader))


def test_batched_origins_are_inexact_without_input_index(tmp_path):
    folder = write(tmp_path, "jsonl")
    with make_loader(Stream(folder, together, batched=True, lanes=1).pack(LENGTH)) as loader:
        for batch in islice(loader, 5):
            for numbers, candidates, origins in zip(
                document_ids_in(batch), look_up_document_ids(batch.origins), batch.origins
            ):
                assert set(numbers) <= set(candidates)
                assert len(set(origins)) == len(origins)
                assert not any(origin.exact for origin in origins)
    with make_loader(
        Stream(folder, lambda rows: [{"id": row["id"]} for row in rows[::-1]], batched=True, lanes=1)
    ) as loader:
        assert not next(iter(loader)).origins[0][0].exact  # inexact even with as many outputs as inputs


@pytest.mark.parametrize(
    "last", [numpy.array([5, 5], "int64"), [5, 5], numpy.array([5, 0, 5, 0], "int32")[::2], numpy.array([5, 5], ">i4")]
)
def test_batched_transform_may_mix_array_types(tmp_path, last):
    def arrays(rows):
        return [{"input_ids": numpy.array([7], "int32")} for _ in range(LENGTH - 2)] + [{"input_ids": last}]

    with make_loader(Stream(write(tmp_path, "jsonl"), arrays, batched=True, lanes=1).pack(LENGTH), 1) as loader:
        assert sorted(next(iter(loader))["input_ids"][0]) == [5, 5] + [7] * (LENGTH - 2)


def test_origins_can_be_turned_on_after_a_checkpoint(tmp_path):
    folder = write(tmp_path, "jsonl", damaged=True)
    with Loader(
        Stream(folder, together, batched=True, window=9, skip_bad=20).pack(LENGTH), 4, as_="numpy", num_workers=0
    ) as loader:
        batches = iter(loader)
        list(islice(batches, 7))
        state = loader.state_dict()
        expected = list(islice(batches, 5))
        end = loader.state_dict()
        for owner in expected[0], loader:
            with pytest.raises(AttributeError, match="origins=True"):
                owner.origins  # noqa: B018
    with make_loader(Stream(folder, together_and_named, batched=True, window=9, skip_bad=20).pack(LENGTH)) as loader:
        loader.load_state_dict(state)
        for want, batch in zip(expected, loader):
            assert look_up_document_ids(batch.origins) == document_ids_in(batch) == document_ids_in(want)
        assert loader.state_dict() == end


def test_loader_reports_origins_with_custom_collate_fn(tmp_path):
    with make_loader(Dataset(write(tmp_path, "parquet"), columns=["id"]), collate_fn=document_ids_in) as loader:
        steps = [(look_up_document_ids(loader.origins), batch) for batch in loader]
    assert len(steps) == 19  # 76 rows in batches of 4
    for ids_at_origins, batch in steps:
        assert ids_at_origins == batch


def test_origins_survive_pickling_and_device_transfer(tmp_path):
    with make_loader(
        Dataset(write(tmp_path, "parquet"), columns=["id"]), as_="torch", sampler=[31, 5, 30, 0]
    ) as loader:
        batch = next(iter(loader))
        expected = [[(0, str(tmp_path / f"{file}.parquet"), row)] for file, row in [(2, 0), (0, 5), (1, 0), (0, 0)]]
        assert pickle.loads(pickle.dumps(batch)).origins == batch.to("meta").origins == loader.origins == expected


def test_custom_dataset_origins_have_no_file():
    with make_loader([{"id": n} for n in range(10)]) as loader:
        for batch in loader:
            assert loader.origins == [[(0, None, n)] for n in batch["id"]]
