"""Tests of repr() and of close(), which must release all of a loader's resources whenever it is called."""

import json
import pickle
import signal
import socket
from concurrent.futures import ThreadPoolExecutor

import numpy
import pytest

import shardfeed
from shardfeed import Dataset, Loader, Stream, mix
from shardfeed._data.files import Files
from shardfeed._feed.rows import decode
from test_loader_bad import in_child

torch = pytest.importorskip("torch")

ROWS = 64
WIDTH = 4096  # large enough that workers send their batches through shared memory


@pytest.fixture(scope="module")
def data(tmp_path_factory):
    folder = tmp_path_factory.mktemp("close")
    shardfeed.write(
        folder / "rows",
        {"id": numpy.arange(ROWS), "x": numpy.arange(ROWS, dtype="int32").repeat(WIDTH).reshape(ROWS, -1)},
    )
    (folder / "rows.jsonl").write_text("".join(json.dumps({"id": i}) + "\n" for i in range(ROWS)))
    (folder / "photos/a").mkdir(parents=True)
    for i in range(16):
        pytest.importorskip("PIL.Image").new("RGB", (9, 9), i).save(folder / f"photos/a/{i}.png")
    return folder


def add_wide_column(row):
    return {"id": row["id"], "x": numpy.full(WIDTH, row["id"], "int32")}


def make_image_folder(data):
    vision = pytest.importorskip("torchvision")
    return vision.datasets.ImageFolder(data / "photos", vision.transforms.ToTensor())


KINDS = {
    "files": lambda data: Loader(data / "rows", 4),
    "Dataset": lambda data: Loader(Dataset(data / "rows"), 4, sampler=range(ROWS)),
    "workers": lambda data: Loader(data / "rows", 4, transform=add_wide_column, num_workers=2),
    "new workers": lambda data: Loader(
        data / "rows", 4, transform=add_wide_column, num_workers=1, persistent_workers=False
    ),
    "stream": lambda data: Loader(Stream(data / "rows.jsonl", add_wide_column), 4, num_workers=1),
    "stream in the loop": lambda data: Loader(Stream(data / "rows.jsonl", add_wide_column), 4, num_workers=0),
    "DataLoader": lambda data: shardfeed.DataLoader(torch.utils.data.Subset(Dataset(data / "rows"), range(ROWS)), 4),
    "DataLoader with workers": lambda data: shardfeed.DataLoader(
        [add_wide_column({"id": i}) for i in range(ROWS)], 4, num_workers=2
    ),
    "persistent DataLoader": lambda data: shardfeed.DataLoader(
        [add_wide_column({"id": i}) for i in range(ROWS)], 4, num_workers=1, persistent_workers=True
    ),
}


def verify_and_get_ids(batch):
    assert (numpy.asarray(batch["x"]) == numpy.asarray(batch["id"])[:, None]).all()
    return batch["id"].tolist()


def assert_closed(loader, loop):
    for use in loop.__next__, loop.__next__, loader.__iter__, loader.__enter__:
        with pytest.raises(RuntimeError, match="Loader is closed"):
            use()
    assert repr(loader).endswith(", closed>")


@pytest.mark.parametrize("kind", KINDS)
def test_close_mid_epoch_frees_resources_and_keeps_state(kind, data, left):
    with KINDS[kind](data) as loader:
        loop = iter(loader)
        kept = [next(loop) for _ in range(3)]
        rows = list(map(verify_and_get_ids, kept))
        state = loader.state_dict()
        assert left()
    assert all(each.endswith("(deleted)") for each in left())
    assert list(map(verify_and_get_ids, kept)) == rows
    del kept
    assert not left()
    loader.close()
    assert_closed(loader, loop)
    assert {**loader.state_dict(), "bookmarks": ""} == {**state, "bookmarks": ""}
    assert loader.stats()["batches"] == 3
    assert "stream" in kind or len(loader) == ROWS // 4
    assert not left()

    with KINDS[kind](data) as whole, KINDS[kind](data) as resumed:
        resumed.load_state_dict(loader.state_dict())
        loop = iter(whole)
        assert verify_and_get_ids(next(iter(resumed))) == [verify_and_get_ids(next(loop)) for _ in range(4)][3]


@pytest.mark.parametrize("kind", ["files", "stream", "persistent DataLoader"])
def test_close_before_first_iteration(kind, data, left):
    loader = KINDS[kind](data)
    state = loader.state_dict()
    loader.close()
    assert loader.state_dict() == state
    with pytest.raises(RuntimeError, match="Loader is closed"):
        iter(loader)
    assert not left()
    with pickle.loads(pickle.dumps(loader)) as copy:
        assert len(verify_and_get_ids(next(iter(copy)))) == 4


def test_close_stops_image_process_and_pinning_thread(data, left, monkeypatch):
    from shardfeed._batches import device

    monkeypatch.setattr(device, "_pinned_block", lambda leaf: None)
    monkeypatch.setattr(device, "pin_leaf", lambda leaf: leaf)
    pinning = Loader(data / "rows", 4)
    pinning._mover = device._pin_ahead
    with pinning, shardfeed.DataLoader(make_image_folder(data), 4) as native:
        loops = iter(pinning), iter(native)
        for loop in loops:
            next(loop)
        assert native.stats()["native"]["samples"] == 4
        assert sorted(each.split()[0] for each in left() if each.startswith(("child", "thread"))) == [
            "child",
            "child",
            "thread",
        ]
    assert not left()


class BlockingDataset:
    """A dataset that, while loading row 2, sends a byte on a socket and blocks until it gets a reply."""

    def __init__(self, end):
        self.end = end

    def __len__(self):
        return ROWS

    def __getitem__(self, index):
        return self.stall({"id": index})

    def stall(self, row):
        if row["id"] == 2:
            self.end.send(b".")
            self.end.recv(1)
        return row


STALLING = {
    "Loader": lambda data, rows: Loader(rows, shuffle=False, num_workers=1),
    "stream": lambda data, rows: Loader(Stream(data / "rows.jsonl", rows.stall), shuffle=False, num_workers=1),
    "DataLoader": lambda data, rows: shardfeed.DataLoader(rows, num_workers=1),
}


@pytest.mark.parametrize("kind", STALLING)
def test_close_from_another_thread_while_worker_hangs(kind, data, left):
    ours, theirs = socket.socketpair()
    with ours, theirs, ThreadPoolExecutor(1) as thread:
        loader = STALLING[kind](data, BlockingDataset(theirs))
        loop = iter(loader)
        closing = thread.submit(lambda: (ours.recv(1), loader.close()))
        got = 0
        with pytest.raises(RuntimeError, match="Loader is closed"):
            for _ in loop:
                got += 1
        closing.result()
    assert f"batch {got}," in repr(loader)
    assert_closed(loader, loop)
    assert not left()


@pytest.mark.parametrize("make", [Loader, shardfeed.DataLoader])
def test_close_from_signal_handler_during_next(make, left):
    class SignalingDataset(list):
        def __getitem__(self, index):
            signal.raise_signal(signal.SIGUSR1)
            return index

    loader = make(SignalingDataset(range(9)), num_workers=0)
    loop = iter(loader)
    before = signal.signal(signal.SIGUSR1, lambda *_: loader.close())
    try:
        next(loop)  # the batch in progress is still returned and counted
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert "batch 1," in repr(loader)
    assert_closed(loader, loop)
    assert not left()


@pytest.mark.parametrize("kind", ["files", "workers", "stream", "DataLoader", "persistent DataLoader"])
def test_close_in_forked_child_does_not_affect_parent(kind, data):
    with KINDS[kind](data) as loader:
        loop = iter(loader)
        first = next(loop)
        assert "Loader is closed" in in_child(lambda: (loader.close(), next(loop)))
        rows = [row for _ in range(ROWS // 4 - 1) for row in verify_and_get_ids(next(loop))]
        assert sorted(rows + verify_and_get_ids(first)) == list(range(ROWS))


def test_closing_a_dataset_does_not_affect_other_datasets(data, left):
    with Dataset(data / "rows") as dataset, Dataset(data / "rows") as other:
        part = dataset.select([5])
        row = dataset[3]
        dataset.close()
        assert other[4]["id"] == 4
        assert in_child(other.close) == "None"
        assert other[4]["id"] == 4
    assert not left()
    assert len(dataset) == ROWS and (numpy.asarray(row["x"]) == 3).all()
    for use in lambda: dataset[0], lambda: list(dataset), lambda: dataset.column("id"), dataset.__enter__:
        with pytest.raises(RuntimeError, match=r"Dataset\(.*rows'\) is closed"):
            use()
    with part, pickle.loads(pickle.dumps(dataset)) as copy:
        Loader(part).close()
        assert (part[0]["id"], copy[6]["id"]) == (5, 6)
    assert not left()


def test_repr(data, left, monkeypatch):
    monkeypatch.chdir(data)
    dataset = Dataset("rows")
    loader = Loader("rows", 4, rank=1, world_size=2)
    next(iter(loader))
    sampler = torch.utils.data.DistributedSampler(dataset, 2, 1)
    torch_like = shardfeed.DataLoader(dataset, 4, sampler=sampler)
    next(iter(torch_like))
    expected = [
        (dataset, "<Dataset('rows'), 64 rows, columns=['id', 'x']>"),
        (
            mix([dataset, dataset], [1, 2], 1000),
            "<mix([Dataset('rows'), Dataset('rows')], [1.0, 2.0], length=1000), 1,000 rows, columns=['id', 'x']>",
        ),
        (loader, "<Loader of Dataset('rows'), 64 rows, batch_size=4, rank 1 of 2, at epoch 0, batch 1>"),
        (Loader([1], batch_sampler=[[0]]), "<Loader of list, 1 row, batch_sampler, rank 0 of 1, at epoch 0, batch 0>"),
        (
            Loader(Stream("rows.jsonl"), 2),
            "<Loader of Stream('rows.jsonl'), endless, batch_size=2, rank 0 of 1, at epoch 0, batch 0>",
        ),
        (
            torch_like,
            "<DataLoader of Dataset('rows'), 64 rows, batch_size=4, num_workers=0, rank 1 of 2, at epoch 0, batch 1>",
        ),
    ]
    copy = pickle.loads(pickle.dumps(loader))
    running = left()
    assert [repr(value) for value, _ in expected] == [text for _, text in expected]
    assert repr(copy) == repr(loader)
    assert left() == running
    assert repr(shardfeed.concat([dataset] * 50)).count("Dataset(") == 5
    for kind in Dataset, Stream, Loader, shardfeed.DataLoader:
        assert kind.__name__ in repr(kind.__new__(kind))


@pytest.mark.parametrize(
    "path, shown",
    [
        ("https://me:secret@host/a.csv?sig=secret", "https://host/a.csv"),
        ("https://me:se/cr@et@host/a.csv#secret", "https://host/a.csv"),
        ("{http://me:secret@a/x,http://me:secret@b/y}", "{http://a/x,http://b/y}"),
        ("az://box/a#1.csv?sv=1&sig=secret\nsecret", "az://box/a#1.csv"),
        ("https://host:8080?u=a@b&sig=secret", "https://host:8080"),
        ("hf://datasets/a/b@main/c", "hf://datasets/a/b@main/c"),
        ("local/me@home?.csv", "local/me@home?.csv"),
    ],
)
def test_repr_omits_url_credentials(path, shown):
    assert Files(path, {}).text() == f"Dataset({shown!r})"


def test_iterator_supports_send_and_throw(data):
    batches = iter(Loader(data / "rows", 4))
    assert batches.send(None).index == 0
    with pytest.raises(KeyError):
        batches.throw(KeyError())
    assert list(batches) == []


def test_dataset_read_survives_closing_of_loaders(data):
    dataset, closes = Dataset(data / "rows"), iter(range(3))

    def close_loader_then_read(table):
        if next(closes, None) is not None:
            Loader(dataset, 4).close()
        return table.rows(0, 0, [5])

    assert decode(dataset._ask(close_loader_then_read))[0]["id"] == 5
