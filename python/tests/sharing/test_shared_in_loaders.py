"""Loaders and write() treat a shared list like a plain list. Loaders recommend shared() when it helps."""

import itertools
import mmap
import multiprocessing
import signal
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

torch = pytest.importorskip("torch")
from shared_rows import chats, private_bytes
from torch.utils import data

from shardfeed import DataLoader, Dataset, Loader, shared, write
from shardfeed._pace import memory
from shardfeed._workers.inspection.large_containers import describe_largest_containers
from shardfeed._writing.digest import DataDigest
from shardfeed._writing.fingerprint import hash_data


class Chats(data.Dataset):
    """A dataset that returns the length of each row's repr, and kills its process at `fatal_row`."""

    fatal_row = None

    def __init__(self, rows):
        self.rows = rows

    def __len__(self):
        return len(self.rows)

    def __getitem__(self, index):
        if index == self.fatal_row:
            signal.raise_signal(signal.SIGKILL)
        return len(repr(self.rows[index]))


@pytest.fixture(scope="module")
def many_rows():
    """Return 25,000 chat records, enough to measurably increase a worker's memory usage."""
    return list(chats(25_000))


def batches_to_lists(batches):
    return [batch.tolist() for batch in batches]


def test_resume_accepts_shared_list_but_detects_new_indices():
    def loader(rows, indices):
        return DataLoader(data.Subset(rows, indices), 4, True, generator=torch.Generator().manual_seed(1))

    rows, indices = list(range(100)), list(range(0, 100, 2))
    plain = loader(rows, indices)
    iterator = iter(plain)
    next(iterator)
    state = plain.state_dict()
    resumed, changed = loader(shared(rows), shared(indices)), loader(rows, shared([*indices[:-1], 1]))
    resumed.load_state_dict(state)
    assert batches_to_lists(resumed) == batches_to_lists(iterator)
    with pytest.raises(ValueError):
        changed.load_state_dict(state)
        list(changed)


def test_shared_list_can_be_used_as_sampler():
    assert batches_to_lists(DataLoader(range(9), 2, sampler=shared([5, 3, 1])).batches(1, 3, seed=0)) == [[1], [5, 3]]


def test_shared_list_works_with_spawn_and_auto_workers():
    rows = [{"text": f"{row:01000}"} for row in range(1500)]
    options = {"shuffle": False, "num_workers": "auto", "multiprocessing_context": "spawn", "as_": "numpy"}
    assert [{"text": text} for batch in Loader(shared(rows), 500, **options) for text in batch["text"]] == rows


def test_image_folder_with_shared_samples_decodes_natively(tmp_path):
    datasets = pytest.importorskip("torchvision.datasets")
    from image_folders import ROWS, same_as_python, training_transform, write_folder

    folder = datasets.ImageFolder(write_folder(tmp_path), training_transform())
    folder.samples = shared(folder.samples)
    assert same_as_python(data.Subset(folder, shared(range(ROWS))))["samples"] == ROWS


@pytest.mark.parametrize("as_columns", [False, True])
def test_write_accepts_shared_list_but_detects_changed_rows(as_columns, tmp_path):
    def source(numbers, container):
        return {"n": container(numbers)} if as_columns else container([{"n": number} for number in numbers])

    numbers = list(range(10_000))
    write(tmp_path / "out", source(numbers, list), part=(0, 2))
    with pytest.raises(ValueError):
        write(tmp_path / "out", source([*numbers[:101], -1, *numbers[102:]], shared), part=(1, 2))
    write(tmp_path / "out", source(numbers, shared), part=(1, 2))
    assert Dataset(tmp_path / "out")[9999]["n"] == 9999


@pytest.mark.parametrize("kind", [DataLoader, Loader])
def test_stats_recommend_shared_when_worker_memory_grows(kind, many_rows):
    def measure_worker_memory(rows):
        others = set(multiprocessing.active_children())
        with kind(Chats(rows), 100, num_workers=1, persistent_workers=True) as loader:
            list(loader)
            (worker,) = set(multiprocessing.active_children()) - others
            return loader.stats(), private_bytes(worker.pid)

    stats, plain_bytes = measure_worker_memory(many_rows)
    assert stats["worker_bytes"] == pytest.approx(plain_bytes, rel=0.25)
    assert "Chats.rows (about" in str(stats) and "shardfeed.shared()" in stats["advice"]
    stats, shared_bytes = measure_worker_memory(shared(many_rows))
    assert shared_bytes < plain_bytes / 2 and 0 < stats["worker_bytes"] < plain_bytes / 2
    assert "shared()" not in str(stats)


def test_dataset_is_not_scanned_unless_worker_memory_grows(many_rows, monkeypatch):
    monkeypatch.setattr("shardfeed._workers.monitoring.diagnostics.describe_largest_containers", pytest.fail)
    loader = DataLoader(Chats(many_rows), sampler=range(9), num_workers=1)
    list(loader)
    assert "shared()" not in str(loader.stats())


def test_out_of_memory_messages_name_largest_container(many_rows, monkeypatch):
    dataset = Chats(many_rows)
    dataset.fatal_row = len(many_rows) - 1
    with pytest.raises(RuntimeError, match=r"SIGKILL.*\n.* Chats\.rows .* shardfeed\.shared"):
        list(DataLoader(dataset, 100, num_workers=1))
    monkeypatch.setenv("SHARDFEED_WORKER_BYTES", "30MB")
    with pytest.warns(UserWarning, match=r"(?s)memory limit.* Chats\.rows"):
        list(DataLoader(Chats(many_rows), len(many_rows), num_workers="auto"))


def test_container_scan_handles_nested_and_aliased_objects(many_rows):
    parts = [Chats(many_rows[start::100]) for start in range(100)]
    assert describe_largest_containers(data.ConcatDataset(parts)).startswith("Chats.rows (about")
    nested = Chats(SimpleNamespace(splits={"train": many_rows, "test": many_rows[:100]}))
    assert describe_largest_containers(nested).startswith("SimpleNamespace.splits['train'] (about")
    vocabulary = many_rows[:100]
    assert describe_largest_containers(Chats([(row, vocabulary) for row in range(10_000)])) == ""


@pytest.mark.parametrize("hash_of", [lambda value: DataDigest(value).hash, hash_data])
def test_write_hashes_shared_dict_like_plain_dict(hash_of):
    assert hash_of(shared({"a": 1})) == hash_of({"a": 1}) != hash_of(shared({"a": 2}))


def test_large_batches_do_not_trigger_shared_recommendation(many_rows):
    """Large batches count toward `worker_bytes` in every worker, but stats() does not recommend shared()."""
    options = {"sampler": range(8), "num_workers": 2, "collate_fn": lambda _: torch.ones(8 << 20)}
    loader = DataLoader(Chats(many_rows), **options)
    list(loader)
    assert loader.stats()["worker_bytes"] > 2 * (32 << 20)
    assert "shared()" not in str(loader.stats())


def test_large_batch_does_not_trigger_exact_memory_measurement(monkeypatch):
    monkeypatch.setattr(memory, "_private_bytes_without_files", lambda: pytest.fail("the worker parsed its smaps"))
    loader = DataLoader([0], num_workers=1, multiprocessing_context="fork", collate_fn=lambda _: torch.ones(8 << 20))
    assert len(list(loader)) == 1
    assert loader.stats()["worker_bytes"] > 32 << 20


@pytest.mark.parametrize(
    "method, argument_mib, expected_mib",
    [
        ("approximate_bytes", 100, [20, 60, 62, 140]),
        ("approximate_bytes", 0, [20, 50, 51, 140]),
        ("measured_bytes", 0, [10, 10, 10, 10]),
        ("measured_bytes", 40, [8, 50, 52, 140]),
        ("measured_bytes", 1000, [10, 10, 10, 10]),
    ],
)
def test_memory_watch_chooses_measurement_as_worker_grows(method, argument_mib, expected_mib, monkeypatch):
    """The three ways to measure give different sizes, so a result shows which one was used, and when."""
    mib = {}
    monkeypatch.setattr(memory, "perf_counter", itertools.count().__next__)
    monkeypatch.setattr(memory, "_peak_and_faults", lambda: (0, (mib["faulted"] << 20) // mmap.PAGESIZE))
    monkeypatch.setattr(memory, "_read_totals", lambda: memory._Totals(mib["rollup"] << 20, mib["exact"] << 20, 0))
    monkeypatch.setattr(memory, "_private_bytes_without_files", lambda: mib["exact"] << 20)
    measure = getattr(memory.MemoryMonitor(is_fork=False), method)
    reported_mib = []
    for faulted, rollup, exact in (20, 10, 8), (120, 60, 50), (124, 62, 52), (300, 150, 140):
        mib.update(faulted=faulted, rollup=rollup, exact=exact)
        reported_mib.append(measure(argument_mib << 20) >> 20)
    assert reported_mib == expected_mib


@pytest.mark.parametrize(
    "copied, freed, mapped, exact_measurements",
    [(2, 0, 0, 0), (0, 30, 0, 0), (2, 30, 0, 0), (0, 0, 20, 1), (2, 0, 20, 1)],
)
def test_memory_estimate_is_accurate_within_time_budget(copied, freed, mapped, exact_measurements, monkeypatch):
    """For each batch, a simulated worker copies, temporarily allocates, and maps from /dev/shm the given MiB."""
    own = faulted = 30 << 20
    files = 0
    exact = Mock(side_effect=lambda: own)
    totals = Mock(side_effect=lambda: memory._Totals(own + files, own, 1 << 30))
    monkeypatch.setattr(memory, "perf_counter", itertools.count().__next__)
    monkeypatch.setattr(memory, "_peak_and_faults", lambda: (0, faulted // mmap.PAGESIZE))
    monkeypatch.setattr(memory, "_read_totals", totals)
    monkeypatch.setattr(memory, "_private_bytes_without_files", exact)
    watch = memory.MemoryMonitor(is_fork=False)
    for _ in range(60):
        assert watch.approximate_bytes(0) == pytest.approx(own, rel=0.25)
        own += copied << 20
        files += mapped << 20
        faulted += (copied + freed + mapped) << 20
    assert exact.call_count == exact_measurements
    assert totals.call_count <= 6


def test_memory_estimate_follows_allocations_while_workers_map_the_same_file(monkeypatch):
    """Pages of a file in /dev/shm that several workers have read reduce the lower bound, which then hides growth."""
    own = 0
    monkeypatch.setattr(memory, "perf_counter", itertools.count().__next__)
    monkeypatch.setattr(memory, "_peak_and_faults", lambda: (0, own // mmap.PAGESIZE))
    monkeypatch.setattr(memory, "_read_totals", lambda: memory._Totals(2 * own, -own, own))
    monkeypatch.setattr(memory, "_private_bytes_without_files", lambda: own)
    watch = memory.MemoryMonitor(is_fork=False)
    for own in 50 << 20, 100 << 20, 200 << 20:
        assert watch.approximate_bytes(0) == pytest.approx(own, rel=0.25)


def test_growing_worker_parses_its_memory_map_at_most_once(many_rows, monkeypatch):
    exact = Mock(wraps=memory._private_bytes_without_files)
    monkeypatch.setattr(memory, "_private_bytes_without_files", exact)
    monkeypatch.setattr(memory, "_INTERVAL_FACTOR", 1e9)  # no measurement becomes due, even on a slow machine
    options = {"num_workers": 1, "multiprocessing_context": "fork", "collate_fn": lambda _: exact.call_count}
    loader = DataLoader(Chats(many_rows), 100, **options)
    assert max(loader) <= 1
    assert "shardfeed.shared()" in loader.stats()["advice"]


def test_memory_advice_mentions_list_used_as_dataset(many_rows):
    loader = DataLoader(many_rows, 100, num_workers=1, collate_fn=lambda rows: len(repr(rows)))
    list(loader)
    assert "dataset (about" in loader.stats()["advice"]
