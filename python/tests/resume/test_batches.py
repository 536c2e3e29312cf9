"""Tests of DataLoader.batches and Loader.batches."""

import hashlib
import itertools
import multiprocessing
import os
import random
import threading
from concurrent.futures import ThreadPoolExecutor

import numpy
import pytest

torch = pytest.importorskip("torch")
import shardfeed
from augmented_rows import ByEpoch, Rows, as_rank, to_lists, row_indices, seed_globals
from shardfeed import DataLoader, Loader, ResumeWarning
from shardfeed._random.states import get_states
from torch.utils import data

pytestmark = pytest.mark.filterwarnings("error::UserWarning:test_.*")
both_loaders = pytest.mark.parametrize("cls", [DataLoader, Loader])


def make_loader(cls, dataset, **options):
    defaults = {} if "batch_sampler" in options else {"batch_size": 3}
    if issubclass(cls, Loader):
        defaults["seed"] = 5
    return cls(dataset, **{"num_workers": 0, **defaults, **options})


def seeded_batches(loader, *span):
    return loader.batches(*span) if isinstance(loader, Loader) else loader.batches(*span, seed=5)


def call_in_thread(function):
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(function).result()


class ShufflesInPlace(ByEpoch):
    def __init__(self, count):
        super().__init__(count)
        self.rows, self.helpers = list(range(count)), {"rng": numpy.random.default_rng()}

    def __iter__(self):
        self.helpers["rng"].shuffle(self.rows)
        return iter(self.rows)


class DrawsLazily(ByEpoch):
    def __iter__(self):
        for _ in range(self.count):
            yield (random.randrange(999) + numpy.random.randint(999) + int(torch.randint(999, ()))) % self.count


class RandomLength(ByEpoch):
    """A batch sampler with a random length in both __len__ and __iter__. It reuses one list for all batches."""

    def __init__(self, count):
        super().__init__(count)
        self.rng = random.Random()

    def __len__(self):
        return random.randint(1, 3) + self.rng.randint(0, 2)

    def __iter__(self):
        batch = []
        for number in range(len(self)):
            batch[:] = number, self.epoch % self.count
            yield batch


def torchdata_samplers():
    return pytest.importorskip("torchdata.stateful_dataloader.sampler")


SAMPLERS = {
    "shuffle": lambda: dict(shuffle=True),
    "drop_last": lambda: dict(shuffle=True, drop_last=True),
    "distributed": lambda: dict(sampler=data.DistributedSampler(range(11), 2, 1)),
    "weighted": lambda: dict(sampler=data.WeightedRandomSampler(range(11), 11)),
    "subset": lambda: dict(sampler=data.SubsetRandomSampler(range(2, 11), torch.Generator())),
    "torchdata": lambda: dict(
        batch_sampler=torchdata_samplers().BatchSampler(torchdata_samplers().RandomSampler(range(11)), 3, False)
    ),
    "torchdata distributed": lambda: dict(sampler=torchdata_samplers().StatefulDistributedSampler(range(11), 1, 0)),
    "by epoch": lambda: dict(sampler=ByEpoch(11)),
    "in place": lambda: dict(sampler=ShufflesInPlace(11)),
    "lazy": lambda: dict(sampler=DrawsLazily(11)),
    "random length": lambda: dict(batch_sampler=RandomLength(11)),
}


@both_loaders
@pytest.mark.parametrize("sampler", SAMPLERS)
def test_resumes_exactly_from_every_batch_number(cls, sampler):
    with make_loader(cls, Rows(11), **SAMPLERS[sampler]()) as loader:
        whole = to_lists(seeded_batches(loader, 0, 13))
        length = len(loader)
    assert len(whole) == 13
    assert row_indices(whole[:length]) != row_indices(whole[length : 2 * length])
    with make_loader(cls, Rows(11), **SAMPLERS[sampler]()) as loader:
        for start in range(15):
            seed_globals(start)
            before = get_states()
            loader.dataset.reads.clear()
            assert to_lists(seeded_batches(loader, start, 13)) == whole[start:]
            assert loader.dataset.reads == row_indices(whole[start:])
            assert get_states() == before
        assert to_lists(itertools.islice(seeded_batches(loader, 2), 11)) == whole[2:]


@both_loaders
def test_matches_ordinary_loop_with_set_epoch(cls):
    torch.manual_seed(5)
    with make_loader(cls, Rows(15), sampler=data.DistributedSampler(range(15), 2, 1, seed=4)) as loader:
        wanted = []
        for epoch in range(3):
            loader.sampler.set_epoch(epoch)
            wanted += to_lists(loader)
        state = loader.state_dict()
        assert to_lists(seeded_batches(loader, 1, 9)) == wanted[1:]
        assert to_lists(seeded_batches(loader, 0, 1)) == wanted[:1]
        assert (loader.sampler.epoch, loader.state_dict()) == (2, state)


@pytest.mark.parametrize("kind", ["files", "transform", "sampler", "mixture", "accumulation"])
def test_file_loader_matches_epoch_by_epoch_iteration(table, kind):
    options = {
        "transform": dict(transform={"label": lambda label: int(label) + random.randrange(999)}, num_workers=1),
        "sampler": dict(sampler=ByEpoch(11)),
        "accumulation": dict(accumulation=2),
    }.get(kind, {})
    source = shardfeed.Dataset(table(11))
    if kind == "mixture":
        source = shardfeed.mix([source, shardfeed.Dataset(table(7))], [1, 2], length=11)
    with make_loader(Loader, source, **options) as loader:

        def describe(batches):
            return [(batch.epoch, batch.index, batch["label"].tolist(), loader.samples) for batch in batches]

        wanted = []
        for epoch in range(3):
            loader.set_epoch(epoch)
            wanted += describe(loader)
        for start, stop in (0, 12), (3, 4), (4, 8), (2, 11), (5, 5):
            assert describe(loader.batches(start, stop)) == wanted[start:stop]


def test_epochs_may_differ_in_length():
    class GrowingBatchSampler(ByEpoch):
        def __len__(self):
            return self.epoch + 1

        def __iter__(self):
            batch = []
            for number in range(len(self)):
                batch[:] = self.epoch, number
                yield batch

    loader = DataLoader(range(9), batch_sampler=GrowingBatchSampler(9))
    assert to_lists(seeded_batches(loader, 2, 7)) == [[1, 1], [2, 0], [2, 1], [2, 2], [3, 0]]


def test_sampler_rng_state_persists_through_long_epoch():
    def rows(between_batches):
        loader = DataLoader(range(200), None, sampler=DrawsLazily(200))
        return [(row, between_batches())[0] for row in seeded_batches(loader, 0, 200)]

    alone = rows(lambda: None)
    assert rows(random.random) == alone
    assert alone[:64] != alone[64:128]


def test_seeds_are_derived_as_documented():
    seed = int.from_bytes(hashlib.blake2b(b"sampler 5 2 generator 0", digest_size=4).digest(), "little")
    wanted = torch.randperm(9, generator=torch.Generator().manual_seed(seed)).tolist()
    for cls, generator in itertools.product([DataLoader, shardfeed.StatefulDataLoader], [None, torch.Generator()]):
        assert row_indices(seeded_batches(make_loader(cls, Rows(9), shuffle=True, generator=generator), 6, 9)) == wanted


# Batch 9 with seed 5. Users' checkpoints depend on these values, so they must never change.
GOLDEN = {
    (DataLoader, "shuffle"): [[9, 56, 131, 300], [4, 410, 998, 780], [1, 178, 496, 533]],
    (DataLoader, "in place"): [[9, 158, 583, 323], [6, 95, 803, 260], [4, 177, 659, 516]],
    (DataLoader, "lazy"): [[9, 32, 643, 117], [1, 782, 264, 186], [1, 353, 319, 326]],
    (Loader, "shuffle"): [[4, 150, 64, 21], [3, 516, 34, 156], [5, 50, 529, 442]],
    (Loader, "in place"): [[9, 57, 281, 325], [6, 164, 105, 809], [4, 614, 324, 83]],
    (Loader, "lazy"): [[9, 57, 281, 325], [1, 164, 105, 809], [1, 614, 324, 83]],
}


@pytest.mark.parametrize("cls, sampler", GOLDEN)
def test_golden_batches(cls, sampler):
    with make_loader(cls, Rows(11), **SAMPLERS[sampler]()) as loader:
        assert next(seeded_batches(loader, 9)).tolist() == GOLDEN[cls, sampler]


@both_loaders
def test_concurrent_iterators_do_not_affect_batches(cls):
    generator = torch.Generator()
    with make_loader(cls, Rows(11), sampler=data.RandomSampler(range(11), generator=generator)) as loader:
        before = generator.get_state()
        wanted = to_lists(seeded_batches(loader, 0, 12))
        assert torch.equal(generator.get_state(), before)
        for number, pair in enumerate(zip(seeded_batches(loader, 0, 9), seeded_batches(loader, 3))):
            assert to_lists(pair) == [wanted[number], wanted[number + 3]]
            next(iter(loader))
            list(loader)


@both_loaders
def test_large_start_does_not_replay_earlier_batches(cls):
    with make_loader(cls, Rows(1000), shuffle=True) as loader:
        assert row_indices([next(seeded_batches(loader, 10**12 + 70))]) == loader.dataset.reads


class SeededInWorkers(Rows):
    def __getitem__(self, row):
        return torch.cat([super().__getitem__(row), torch.tensor([self.rng.randrange(1000)])])

    def seed(self, worker):
        self.rng = random.Random(worker)


@both_loaders
def test_batches_do_not_depend_on_num_workers(cls):
    def read(start, workers):
        dataset = SeededInWorkers(11)
        with make_loader(cls, dataset, shuffle=True, num_workers=workers, worker_init_fn=dataset.seed) as loader:
            batches = to_lists(seeded_batches(loader, start, 10))
            assert loader.stats()["batches"] == 10 - start
            return batches

    whole = read(0, 1)
    assert read(3, 2) == read(3, "auto") == whole[3:]
    with make_loader(cls, Rows(11), shuffle=True) as loader:
        assert to_lists(seeded_batches(loader, 0, 10)) == [[sample[:4] for sample in batch] for batch in whole]


@both_loaders
def test_persistent_workers_prefetch_across_epochs(cls):
    reads = multiprocessing.Semaphore(0)

    class WorkerPidRows(Rows):
        def __getitem__(self, row):
            reads.release()
            return os.getpid()

    with make_loader(cls, WorkerPidRows(3), num_workers=1, persistent_workers=True) as loader:
        batches = seeded_batches(loader)
        worker = next(batches)[0].item()  # this batch is the entire first epoch
        assert all(reads.acquire(timeout=60) for _ in range(6))
        assert to_lists(itertools.islice(batches, 4)) == [[worker] * 3] * 4
        del batches
        with pytest.raises(ProcessLookupError):
            os.kill(worker, 0)


@both_loaders
def test_closing_loader_stops_iterator_and_workers(cls, left):
    with make_loader(cls, Rows(11), num_workers=1) as loader:
        batches = seeded_batches(loader)
        next(batches)
    with pytest.raises(RuntimeError, match="is closed"):
        next(batches)
    assert not [each for each in left() if each.startswith("child")]


@both_loaders
def test_read_ahead_yields_same_batches(cls):
    class ReadAheadRows(Rows):
        @shardfeed.read_ahead
        def read(self, row):
            return row

        def __getitem__(self, row):
            return super().__getitem__(self.read(row))

    with make_loader(cls, ReadAheadRows(12), num_workers=1) as loader, make_loader(cls, Rows(12)) as plain:
        assert to_lists(seeded_batches(loader, 2, 10)) == to_lists(seeded_batches(plain, 2, 10))
        assert loader.stats()["read_ahead"]["reads"] == 24


@both_loaders
def test_use_outside_main_thread_requires_workers(cls):
    class UsesTorch(ByEpoch):
        def __iter__(self):
            return iter(torch.randperm(self.count).tolist())

    with make_loader(cls, Rows(11), sampler=UsesTorch(11)) as loader:
        wanted = to_lists(seeded_batches(loader, 0, 9))
        batches = seeded_batches(loader)
        next(batches)
        with pytest.raises(ValueError, match="outside the main thread"):
            call_in_thread(lambda: next(batches))
    with make_loader(cls, Rows(11), sampler=UsesTorch(11), num_workers=1) as loader:
        assert call_in_thread(lambda: to_lists(seeded_batches(loader, 0, 9))) == wanted
    with make_loader(cls, Rows(11), sampler=DrawsLazily(11), num_workers=1) as loader:
        with pytest.warns(ResumeWarning, match="outside the main thread"):
            call_in_thread(lambda: next(seeded_batches(loader)))


def subclass(base, **attributes):
    return type("Custom", (base,), attributes)


def with_lock(sampler):
    sampler.lock = threading.Lock()
    return sampler


@both_loaders
@pytest.mark.parametrize(
    "dataset, options, message",
    [
        (Rows(9), dict(sampler=subclass(ByEpoch, set_epoch=None)(9)), "Custom has no set_epoch"),
        (Rows(9), dict(sampler=subclass(ByEpoch, __len__=None)(9)), "Custom has no __len__"),
        (Rows(9), dict(sampler=subclass(data.RandomSampler, __iter__=iter)(range(9))), "Custom has no set_epoch"),
        (Rows(9), dict(sampler=subclass(ByEpoch, state_dict=dict)(9)), "Custom has a state_dict"),
        (Rows(9), dict(sampler=with_lock(ByEpoch(9))), "ByEpoch cannot be copied"),
        (Rows(9), dict(sampler=subclass(ByEpoch, __len__=lambda _: 12)(9)), "has 4 batches, but .* yielded 3"),
        (Rows(9), dict(sampler=subclass(ByEpoch, __len__=lambda _: 6)(9)), "has 2 batches, but .* yielded more"),
        (subclass(Rows, set_epoch=print)(9), {}, "Custom has a set_epoch"),
        (Rows(2) + data.Subset(subclass(Rows, state_dict=dict)(9), [1]), {}, "Custom has a state_dict"),
        (Rows(9), dict(sampler=ByEpoch(0)), "no batches in epoch 0"),
        (Rows(9), dict(sampler=[1], drop_last=True), "no batches in epoch 0"),
    ],
)
def test_rejects_unsupported_samplers_and_datasets(cls, dataset, options, message):
    with make_loader(cls, dataset, **options) as loader, pytest.raises(ValueError, match=message):
        list(seeded_batches(loader, 0, 9))


@both_loaders
def test_rejects_loaded_state_and_overridden_iter(cls):
    with make_loader(cls, Rows(9)) as loader:
        next(iter(loader))
        running = seeded_batches(loader)
        next(running)
        loader.load_state_dict(loader.state_dict())
        for call in lambda: seeded_batches(loader), lambda: next(running):
            with pytest.raises(ValueError, match="load_state_dict.. or skip"):
                call()
    with (
        make_loader(subclass(cls, __iter__=iter), Rows(9)) as loader,
        pytest.raises(ValueError, match="Custom.__iter__"),
    ):
        seeded_batches(loader)


def test_rejects_unsupported_dataloader_options(monkeypatch):
    with pytest.raises(ValueError, match="IterableDataset"):
        seeded_batches(DataLoader(data.ChainDataset([])))
    unordered = DataLoader(Rows(9))
    unordered.in_order = False
    with pytest.raises(ValueError, match="in_order=False"):
        seeded_batches(unordered)
    with pytest.raises(ValueError, match="start must be at least 0"):
        seeded_batches(DataLoader(Rows(9)), -1)
    monkeypatch.setenv("SHARDFEED_SEEDS", "pytorch")
    with pytest.raises(ValueError, match="SHARDFEED_SEEDS=pytorch"):
        seeded_batches(DataLoader(Rows(9)))


def test_rejects_unsupported_loader_options(table, tmp_path):
    (tmp_path / "rows.jsonl").write_text('{"id": 1}\n' * 9)
    skipped = make_loader(Loader, table(11))
    skipped.skip(1)
    for loader, message in [
        (make_loader(Loader, shardfeed.Stream(str(tmp_path), length=9)), "a Stream"),
        (make_loader(Loader, table(11), allow_changes=True), "allow_changes"),
        (make_loader(Loader, table(11), batch_size=1, order="streaming:auto"), "streaming:N"),
        (skipped, "skip"),
    ]:
        with loader, pytest.raises(ValueError, match=message):
            loader.batches()


@both_loaders
def test_state_dict_warns_if_only_batches_was_used(cls):
    with make_loader(cls, Rows(9)) as loader:
        loader.state_dict()
        next(seeded_batches(loader))
        with pytest.warns(ResumeWarning, match="does not track the batches"):
            loader.state_dict()


def test_file_loader_seeds_collate_fn(table):
    with make_loader(Loader, table(11), collate_fn=lambda batch: random.getrandbits(32)) as loader:
        before = get_states()
        got = list(loader.batches(3, 6))
        assert get_states() == before
    digests = [hashlib.blake2b(b"collate_fn 5 %d 0 %d" % divmod(n, 4), digest_size=24).digest() for n in range(3, 6)]
    assert got == [random.Random(int.from_bytes(digest[:8], "little")).getrandbits(32) for digest in digests]


def test_unsharded_ranks_share_seeds_without_worker_init_fn():
    with as_rank(1, 2):
        plain = next(seeded_batches(make_loader(DataLoader, Rows(11), shuffle=True), 9)).tolist()
        with_init = next(seeded_batches(make_loader(DataLoader, Rows(11), shuffle=True, worker_init_fn=id), 9)).tolist()
    assert plain == GOLDEN[DataLoader, "shuffle"] != with_init
