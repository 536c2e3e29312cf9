"""Remote data without an index is downloaded only once, and skip_bad lets a run continue past a missing shard."""

import io
import json
import subprocess
import tarfile
import threading
import warnings

import numpy
import pyarrow
import pyarrow.parquet
import pytest

from shardfeed import Dataset, Loader, mix, write
from file_server import Files, Server

FILES, ROWS, LOST = 8, 16, 5
LOST_ROWS = set(range(LOST * ROWS, (LOST + 1) * ROWS))


class ByteCountingHandler(Files):
    def do_GET(self):
        content = self.do_HEAD()
        self.server.sent.append(len(content))
        self.wfile.write(content)


@pytest.fixture
def server(tmp_path, monkeypatch):
    monkeypatch.setenv("SHARDFEED_CACHE", str(tmp_path / "cache"))
    with Server(("127.0.0.1", 0), ByteCountingHandler) as server:
        server.folder, server.sent, server.url = tmp_path, [], f"http://127.0.0.1:{server.server_port}/ranges"
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.shutdown()


def write_parquet_files(folder, first=0):
    folder.mkdir()
    for i in range(FILES):
        pyarrow.parquet.write_table(
            pyarrow.table({"id": numpy.arange(ROWS) + first + i * ROWS}), folder / f"{i}.parquet"
        )


@pytest.fixture
def indexed(server, command, tmp_path):
    """Index a set of remote Parquet files, delete one of the files, and return the path of the index."""
    write_parquet_files(tmp_path / "data")
    index = tmp_path / "data.index"
    subprocess.run(
        [command, "index", f"{server.url}/data/{{0..{FILES - 1}}}.parquet", "--out", index],
        check=True,
        capture_output=True,
    )
    (tmp_path / f"data/{LOST}.parquet").unlink()
    return index


def identity(row):
    return row


def read_batch_ids(loader):
    """Return the row IDs of each batch in one epoch, and check that they match batch.samples."""
    steps = []
    for batch in loader:
        assert batch.samples.tolist() == batch["id"].tolist()
        steps.append(batch["id"].tolist())
    return steps


def test_run_continues_past_missing_shard_with_skip_bad(indexed):
    options = {"batch_size": 4, "order": "streaming:2", "as_": "numpy"}
    strict, before = Loader(indexed, **options), []
    with pytest.raises(FileNotFoundError, match=rf"{LOST}\.parquet.*skip_bad to {ROWS} or more"):
        for batch in strict:
            before.append(batch["id"].tolist())
    with pytest.warns(UserWarning, match=rf"missing or corrupt shard.*{LOST}\.parquet"):
        whole = read_batch_ids(Loader(indexed, skip_bad=ROWS, **options))
    counts = numpy.bincount(numpy.concatenate(whole), minlength=FILES * ROWS)
    assert set(numpy.flatnonzero(counts == 0)) == LOST_ROWS
    assert (counts == 2).sum() == ROWS

    for code in {}, {"transform": identity, "num_workers": 0}, {"transform": identity, "num_workers": 2}:
        resumed = Loader(indexed, skip_bad=ROWS, **options, **code)
        resumed.load_state_dict(strict.state_dict())
        with warnings.catch_warnings(record=True) as said:
            warnings.simplefilter("always")
            assert before + read_batch_ids(resumed) == whole
        assert sum(f"{LOST}.parquet" in str(warning.message) for warning in said) == 1

    with pytest.raises(FileNotFoundError, match=f"skip_bad to {ROWS} or more"):
        read_batch_ids(Loader(indexed, skip_bad=ROWS - 1, transform=identity, num_workers=0, **options))


@pytest.mark.filterwarnings("ignore:skipping")
def test_dataset_skips_rows_of_missing_shard(indexed, tmp_path):
    data = Dataset(indexed, skip_bad=ROWS)
    with pytest.raises(FileNotFoundError, match=f"{ROWS} rows are in missing shards"):
        data.split(0.5, stratify="id")
    column = [row["id"] for row in data.__getitems__(range(len(data)))]
    assert LOST_ROWS.isdisjoint(column)
    for code in {}, {"transform": identity, "num_workers": 0}:
        backwards = Loader(data, 4, sampler=range(len(data) - 1, -1, -1), as_="numpy", **code)
        assert sum(read_batch_ids(backwards), []) == column[::-1]

    write_parquet_files(tmp_path / "other", first=1000)
    for batch in Loader(mix([data, tmp_path / "other"], [1, 1]), 8, transform=identity, num_workers=0, as_="numpy"):
        assert (batch["id"] >= 1000).tolist() == (batch.sources == 1).tolist()
        assert LOST_ROWS.isdisjoint(batch["id"].tolist())

    write(tmp_path / "copy", data)
    assert Dataset(tmp_path / "copy").column("id").tolist() == sorted(set(range(FILES * ROWS)) - LOST_ROWS)


def write_rows(path, rows):
    if path.suffix == ".jsonl":
        path.write_text("".join(json.dumps(row) + "\n" for row in rows))
    elif path.suffix == ".parquet":
        pyarrow.parquet.write_table(pyarrow.Table.from_pylist(rows), path)
    else:
        with tarfile.open(path, "w") as archive:
            for row in rows:
                member, text = tarfile.TarInfo(f"{row['id']}.json"), json.dumps(row).encode()
                member.size = len(text)
                archive.addfile(member, io.BytesIO(text))


@pytest.mark.parametrize(
    "ending, files, more", [("jsonl", 3, 1), ("jsonl", 3, {"a": 1}), ("tar", 3, {"a": 1}), ("parquet", 1, 1)]
)
def test_remote_dataset_is_downloaded_once(server, tmp_path, ending, files, more):
    random = numpy.random.default_rng(0)
    for i in range(files):
        write_rows(
            tmp_path / f"{i}.{ending}",
            [{"id": 50 * i + k, "text": random.bytes(2000).hex(), "more": more} for k in range(50)],
        )
    size = sum(file.stat().st_size for file in tmp_path.glob(f"*.{ending}"))
    data = Dataset(f"{server.url}/{{0..{files - 1}}}.{ending}")
    rows = data.select(data.column("id") % 2 == 0) if "id" in data.columns else data.select(range(0, len(data), 2))
    for part, skip_bad in zip(rows.split(0.8), (0, 5)):
        assert sum(len(batch.samples) for batch in Loader(part, 1, skip_bad=skip_bad, as_="numpy")) == len(part)
    assert size * 0.9 < sum(server.sent) < size * 1.2
