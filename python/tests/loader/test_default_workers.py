"""The user's code runs in workers only on request, and workers are kept between epochs only on request."""

import itertools
import os
import random
import types
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

import numpy
import pytest
from warned import does_not_warn, warns_once

import shardfeed
from shardfeed import DataLoader, Loader, Stream

Row = dict[str, Any]

EPOCHS = 3
LOOPS = ["Loader", "Loader.batches", "DataLoader.batches"]


class Computed:
    """A Dataset whose rows are the results of a function of the index."""

    def __init__(self, length: int, read: Callable[[int], Any]) -> None:
        self.length, self.read = length, read

    def __len__(self) -> int:
        return self.length

    def __getitem__(self, index: int) -> Any:
        return self.read(index)


def process_ids() -> Computed:
    return Computed(8, lambda _: os.getpid())


def values(batches: Iterable[Any]) -> list[Any]:
    return [value for batch in batches for value in batch.tolist()]


def epoch_reader(loop: str, dataset: Any, batch_size: int, **options: Any) -> Callable[[], list[Any]]:
    """Return a function that reads the values of the next epoch in the given kind of loop."""
    if loop == "DataLoader.batches":
        loader: Any = DataLoader(dataset, batch_size, **options)
        batches = loader.batches(seed=0)
    else:
        loader = Loader(dataset, batch_size, shuffle=False, **options)
        if loop == "Loader":
            return lambda: values(loader)
        batches = loader.batches()
    return lambda: values(itertools.islice(batches, len(loader)))


@pytest.fixture
def words(tmp_path: Path) -> Path:
    """Return a text file in which each of 5 words occurs 8 times."""
    path = tmp_path / "words.txt"
    path.write_text("ant\nbee\ncat\ndog\neel\n" * 8)
    return path


def with_process_id(row: Row) -> Row:
    return {"pid": os.getpid()}


@pytest.mark.parametrize("options", [{}, {"prefetch_factor": 4}, {"timeout": 60}, {"persistent_workers": False}])
def test_code_runs_in_the_main_process_by_default(options: dict[str, Any]) -> None:
    loader = Loader(process_ids(), 2, **options)
    assert set(values(loader)) == set(values(loader.batches(0, 6))) == {os.getpid()}
    assert loader.num_workers == loader.stats()["workers"] == 0


REQUESTS = [
    {"num_workers": 1},
    {"num_workers": "auto"},
    {"worker_init_fn": int},
    {"multiprocessing_context": "fork"},
    {"persistent_workers": True},
    {"overlap_epochs": True},
]


@pytest.mark.parametrize("options", REQUESTS, ids=str)
def test_option_asks_for_workers(words: Path, options: dict[str, Any]) -> None:
    assert os.getpid() not in values(Loader(process_ids(), 2, **options))
    assert os.getpid() not in next(iter(Loader(Stream(words, with_process_id), 8, **options)))["pid"].tolist()


def test_zero_workers_override_other_requests() -> None:
    loader = Loader(process_ids(), 2, num_workers=0, worker_init_fn=int, persistent_workers=True)
    assert set(values(loader)) == {os.getpid()}


def test_go_threads_stay_automatic(table: Callable[[int], str]) -> None:
    threads = Loader(table(8), 2, persistent_workers=True, transform=dict).num_workers  # one for each core
    assert Loader(table(8), 2).num_workers == threads
    assert Loader(table(8), 2, transform=dict)._reader.table["workers"] == threads


@pytest.mark.filterwarnings("ignore:.*is stateful")
@pytest.mark.parametrize("user", ["Loader", "Stream", "write"])
def test_transform_builds_one_vocabulary(words: Path, tmp_path: Path, user: str) -> None:
    vocabulary: dict[str, int] = {}

    def encode(row: Row) -> Row:
        return {"text": row["text"], "id": vocabulary.setdefault(row["text"], len(vocabulary))}

    if user == "write":
        shardfeed.write(tmp_path / "out", words, transform=encode)
        loader = Loader(tmp_path / "out", 2)
    else:
        loader = Loader(words, 2, transform=encode) if user == "Loader" else Loader(Stream(words, encode, length=40), 2)
    pairs = {pair for batch in loader for pair in zip(batch["text"], batch["id"].tolist())}
    assert len(vocabulary) == 5 and pairs == set(vocabulary.items())


@pytest.mark.filterwarnings("ignore:.*is stateful")
def test_stream_drops_all_duplicates(tmp_path: Path) -> None:
    for name in "first", "second", "third":
        (tmp_path / f"{name}.txt").write_text("".join(f"line {number}\n" for number in range(300)))
    delivered: set[str] = set()

    def keep_new(row: Row) -> Row | None:
        is_new = row["text"] not in delivered
        delivered.add(row["text"])
        return row if is_new else None

    batches = itertools.islice(Loader(Stream(tmp_path, keep_new, window=8), 12), 15)
    assert len({text for batch in batches for text in batch["text"]}) == 180


@pytest.mark.filterwarnings("ignore:.*own random number generator")
def test_own_generator_gives_its_sequence() -> None:
    generator = numpy.random.default_rng(3)
    loader = Loader(Computed(12, lambda _: generator.random()), 3)
    assert values(loader) + values(loader) == numpy.random.default_rng(3).random(24).tolist()


def test_dataset_reads_from_an_open_file(tmp_path: Path) -> None:
    (tmp_path / "bytes").write_bytes(bytes(range(200)))
    with open(tmp_path / "bytes", "rb", buffering=0) as file, does_not_warn():
        dataset = Computed(200, lambda _: file.read(1)[0])
        assert values(Loader(dataset, 4)) == list(range(200))
        file.seek(0)
        shardfeed.write(tmp_path / "out", dataset, names=["byte"], resume=True)
    assert shardfeed.Dataset(tmp_path / "out").column("byte").tolist() == list(range(200))


@pytest.mark.parametrize("num_workers", [0, 2])
@pytest.mark.parametrize("loop", LOOPS)
@pytest.mark.parametrize("holder", ["class", "module"])
def test_changed_setting_reaches_the_next_epoch(holder: str, loop: str, num_workers: int) -> None:
    settings: Any = type("Settings", (), {}) if holder == "class" else types.ModuleType("settings")
    settings.scale = 0
    read_epoch = epoch_reader(loop, Computed(6, lambda index: index * settings.scale), 2, num_workers=num_workers)
    with does_not_warn():
        for settings.scale in 1, 10, 100:
            assert read_epoch() == [index * settings.scale for index in range(6)]


@pytest.mark.parametrize("loop", LOOPS)
def test_corrected_labels_reach_the_next_epoch(loop: str) -> None:
    labels = [0] * 2000
    read_epoch = epoch_reader(loop, Computed(len(labels), labels.__getitem__), 500, num_workers=2)
    for corrected in 701, 1303, 1777:
        labels[corrected] = 1
        assert read_epoch() == labels


@pytest.mark.parametrize("loop", LOOPS)
@pytest.mark.parametrize("persistent", [False, True])
def test_workers_are_kept_only_on_request(loop: str, persistent: bool) -> None:
    options = {"persistent_workers": True} if persistent else {}
    read_epoch = epoch_reader(loop, process_ids(), 2, num_workers=2, **options)
    assert len({pid for _ in range(EPOCHS) for pid in read_epoch()}) == (2 if persistent else 2 * EPOCHS)


@pytest.mark.parametrize("loop", LOOPS)
def test_batches_do_not_depend_on_the_workers(loop: str) -> None:
    def run(**options: Any) -> list[list[float]]:
        read_epoch = epoch_reader(loop, Computed(7, lambda _: random.random()), 2, **options)
        return [read_epoch() for _ in range(EPOCHS)]

    assert run() == run(num_workers=2) == run(num_workers=2, persistent_workers=True)


def test_overlap_epochs_keeps_the_workers() -> None:
    loader = Loader(process_ids(), 2, num_workers=1, overlap_epochs=True)
    assert len(set(values(loader) + values(loader))) == 1


def test_stream_keeps_its_workers(words: Path) -> None:
    loader = Loader(Stream(words, with_process_id, length=400, window=4), 40, num_workers=1)
    assert len({pid for _ in range(EPOCHS) for batch in loader for pid in batch["pid"].tolist()}) == 1


@pytest.fixture
def early_advice(monkeypatch: pytest.MonkeyPatch) -> None:
    """Give advice after a short wait."""
    monkeypatch.setattr("shardfeed._running.stats._ADVICE_WAIT", 0.2)
    monkeypatch.setattr("shardfeed._writing.rows._SLOW_SECONDS", 0.2)


def compute(row: Any) -> Any:
    """Return row after some milliseconds of work."""
    sum(range(500_000))
    return row


def read_for_a_second(loader: Any, batches: Iterable[Any]) -> None:
    for _ in batches:
        if loader._times.wait > 1:
            break


@pytest.mark.usefixtures("early_advice")
@pytest.mark.parametrize("data", ["Dataset", "batches", "Stream"])
def test_slow_code_gets_advice_about_workers(words: Path, data: str) -> None:
    loader = Loader(Stream(words, compute, window=4) if data == "Stream" else Computed(10_000, compute), 2)
    with warns_once("main process", "set num_workers"):
        read_for_a_second(loader, loader.batches() if data == "batches" else loader)
    assert "num_workers" in loader.stats()["advice"] and loader.stats()["workers"] == 0


@pytest.mark.usefixtures("early_advice")
@pytest.mark.parametrize("num_workers", [0, 1])
def test_chosen_number_of_workers_gets_no_advice(num_workers: int) -> None:
    loader = Loader(Computed(10_000, compute), 2, num_workers=num_workers)
    with does_not_warn():
        read_for_a_second(loader, loader)


@pytest.mark.usefixtures("early_advice")
def test_slow_training_gets_no_advice() -> None:
    loader = Loader(Computed(10_000, compute), 1)
    with does_not_warn():
        for batch in loader:
            for _ in range(5):
                compute(batch)
            if loader._times.wait > 0.3:
                break


@pytest.mark.usefixtures("early_advice")
def test_slow_write_gets_advice_about_workers(tmp_path: Path) -> None:
    rows = [{"n": n} for n in range(200)]
    with warns_once("write() spends most of its time", "set num_workers"):
        shardfeed.write(tmp_path / "default", rows, transform=compute)
    with does_not_warn():
        shardfeed.write(tmp_path / "chosen", rows, transform=compute, num_workers=0)


def start_slowly(worker: int) -> None:
    for _ in range(20):
        compute(worker)


@pytest.mark.usefixtures("early_advice")
@pytest.mark.parametrize("loop", LOOPS)
def test_slow_restarts_get_advice_about_persistent_workers(loop: str) -> None:
    def run(**options: Any) -> None:
        read_epoch = epoch_reader(loop, range(4), 2, num_workers=1, worker_init_fn=start_slowly, **options)
        for _ in range(12):
            read_epoch()

    with warns_once("set persistent_workers=True"):
        run()
    with does_not_warn():
        run(persistent_workers=True)
