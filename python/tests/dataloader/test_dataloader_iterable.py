"""Tests that a DataLoader over an IterableDataset resumes with the same batches as an uninterrupted run."""

import collections
import dataclasses
import time
import types

import numpy
import pytest

torch = pytest.importorskip("torch")

from noisy import Stream, draw_from_global_rngs, generators, batches_to_lists, rows_of, seed_all, set_generators
from test_dataloader_resume import as_rank, state_after, save_and_reload, make_resumed_loader
from torch.utils.data import IterableDataset, get_worker_info
from torch.utils.data.datapipes.iter import IterableWrapper

from shardfeed import DataLoader
from shardfeed._dataloader.state import typed_json
from shardfeed._dataloader.state.dataset_state import DatasetState


class StatefulDataset(IterableDataset):
    """An IterableDataset with a state_dict, which counts epochs and resets its position after each one."""

    def __init__(self, extra=None):
        self.passes = self.place = 0
        self.extra = extra
        self.reads = torch.multiprocessing.Value("i", 0)

    def __iter__(self):
        worker = get_worker_info().id if get_worker_info() else 0
        while self.place < 8 + 3 * worker:
            self.place += 1
            self.reads.value += 1
            yield numpy.array([1000 * self.passes + 100 * worker + self.place, *draw_from_global_rngs()])
        self.place = 0
        self.passes += 1

    def state_dict(self):
        return {"place": self.place, "passes": self.passes, "extra": self.extra}

    def load_state_dict(self, state):
        self.place, self.passes = state["place"], state["passes"]


class ShuffledDataset(StatefulDataset):
    """A shuffling dataset whose state_dict omits the shuffle order."""

    def __iter__(self):
        order = torch.randperm(9).tolist()
        while self.place < 9:
            self.place += 1
            yield numpy.array([order[self.place - 1], *draw_from_global_rngs()])
        self.place = 0


class CountingDataset(StatefulDataset):
    """A stateful dataset that uses no random numbers."""

    def __iter__(self):
        while self.place < 8:
            self.place += 1
            self.reads.value += 1
            yield numpy.array([self.place])


class DatasetWithRng(IterableDataset):
    def __init__(self):
        self.generator = numpy.random.default_rng(0)

    def __iter__(self):
        return iter(self.generator.permutation(9)[:, None])


class StatelessDataset(IterableDataset):
    def __init__(self, rows=range(12)):
        self.rows = rows

    def __iter__(self):
        return (numpy.array([row]) for row in self.rows)


def train(loader, first_epoch):
    """Yield every batch from first_epoch through epoch 2, with None marking the end of each epoch."""
    for _ in range(first_epoch, 3):
        yield from (batch.tolist() for batch in loader)
        yield None


@pytest.mark.parametrize(
    "kind", [Stream, StatefulDataset, ShuffledDataset, DatasetWithRng, lambda: StatefulDataset(extra=bytes(100_000))]
)
@pytest.mark.parametrize("workers, persistent", [(0, False), (2, False), (2, True)])
def test_resume_matches_uninterrupted_run(kind, workers, persistent):
    def start(seed):
        seed_all(seed)
        return DataLoader(kind(), 4, num_workers=workers, persistent_workers=persistent)

    loader = start(1)
    steps, states, rng_states = zip(*((step, loader.state_dict(), generators()) for step in train(loader, 0)))
    per_epoch = len(steps) // 3
    for done in range(per_epoch, 2 * per_epoch + 1) if workers else range(1, len(steps)):
        loader = start(2)
        loader.load_state_dict(save_and_reload(states[done - 1]))
        set_generators(rng_states[done - 1])
        assert list(train(loader, done // per_epoch)) == list(steps[done:]), f"resumed after {done} steps"


def test_resume_twice_in_one_epoch():
    def start():
        return DataLoader(Stream(), 2, num_workers=2)

    first, second, third = start(), start(), start()
    batches = iter(first)
    batches_to_lists(batches, 3)
    second.load_state_dict(first.state_dict())
    batches_to_lists(second, 8)
    third.load_state_dict(second.state_dict(back=1))
    assert batches_to_lists(third) == batches_to_lists(batches)[7:]


def test_resume_restores_rngs_used_only_by_dataset():
    loader = DataLoader(Stream(), 2)
    batches = iter(loader)
    batches_to_lists(batches, 2)
    state = loader.state_dict()
    rest = batches_to_lists(batches)
    seed_all(5)
    assert batches_to_lists(make_resumed_loader(state, Stream(), 2)) == rest


def test_resume_does_not_change_rngs_unused_by_dataset():
    seed_all(0)
    state = state_after(DataLoader(StatelessDataset(), 2), 2)
    seed_all(5)
    want = draw_from_global_rngs()
    seed_all(5)
    assert rows_of(make_resumed_loader(state, StatelessDataset(), 2)) == list(range(4, 12))
    assert draw_from_global_rngs() == want


@pytest.mark.parametrize("taken", [1, 3])
def test_resume_with_prefetched_batch_and_no_workers(taken):
    seed_all(0)
    whole = batches_to_lists(DataLoader(Stream(), 2))
    seed_all(0)
    loader = DataLoader(Stream(), 2)
    batches_to_lists(loader, taken)
    state = loader.state_dict(back=1)
    for _ in range(2):  # the resumed run is interrupted again immediately
        seed_all(5)
        loader = make_resumed_loader(state, Stream(), 2)
        batches = iter(loader)
        first = batches_to_lists(batches, 1)
        state = loader.state_dict(back=1)
        assert first + batches_to_lists(batches) == whole[taken - 1 :]


def test_resume_after_one_worker_is_exhausted():
    def start():
        return DataLoader(Stream(1), None, num_workers=2)

    first, second = start(), start()
    batches = iter(first)
    batches_to_lists(batches, 5)
    second.load_state_dict(first.state_dict())
    assert batches_to_lists(second, 9) == batches_to_lists(batches)


def test_rewinding_iterator_is_not_read_past_its_end():
    class Rewinding(IterableDataset):
        place = 0

        def __iter__(self):
            return self

        def __next__(self):
            self.place = (self.place + 1) % 4
            if not self.place:
                raise StopIteration
            return self.place

    loader = DataLoader(Rewinding(), None, num_workers=2, prefetch_factor=4, persistent_workers=True)
    assert list(loader) == list(loader) == [1, 1, 2, 2, 3, 3]


@pytest.mark.filterwarnings("error::UserWarning")
@pytest.mark.parametrize("kind", [CountingDataset, StatefulDataset])
def test_stateful_dataset_rereads_only_one_batch_on_resume(kind):
    loader, data = DataLoader(kind(), 2), kind()
    for _ in zip(range(3), loader):
        draw_from_global_rngs()
    assert rows_of(make_resumed_loader(loader.state_dict(), data, 2)) == [7, 8]
    assert data.reads.value == 4


class LaggingStateDataset(CountingDataset):
    """A dataset that advances its position after yielding, so its state_dict is one row behind."""

    def __iter__(self):
        while self.place < 20:
            yield numpy.array([self.place])
            self.place += 1


class HuggingFaceWrapper(IterableDataset):
    """Repeats a Hugging Face IterableDataset forever, and delegates saving and loading state to it."""

    def __init__(self, sets_epoch):
        self.inner = (
            pytest.importorskip("datasets").Dataset.from_dict({"row": range(12)}).to_iterable_dataset(num_shards=2)
        )
        self.sets_epoch = sets_epoch

    def __iter__(self):
        while True:
            yield from (numpy.array([row["row"]]) for row in self.inner)
            self.inner.set_epoch(self.inner.epoch + self.sets_epoch)

    def state_dict(self):
        return self.inner.state_dict()

    def load_state_dict(self, state):
        epoch = self.inner.epoch
        self.inner.load_state_dict(state)
        self.inner.set_epoch(epoch)  # lose the saved epoch, as datasets does before version 5.3


def read_with_and_without_resume(make_dataset, stop, workers):
    """Checkpoint after `stop` batches, and return the next 10 batches of the resumed and the original run."""
    loader = DataLoader(make_dataset(), 2, num_workers=workers)
    batches = iter(loader)
    batches_to_lists(batches, stop)
    return batches_to_lists(
        make_resumed_loader(save_and_reload(loader.state_dict()), make_dataset(), 2, num_workers=workers), 10
    ), batches_to_lists(batches, 10)


@pytest.mark.parametrize("workers", [0, 2])
@pytest.mark.parametrize(
    "make, stop", [(LaggingStateDataset, 3), (LaggingStateDataset, 6), (lambda: HuggingFaceWrapper(True), 9)]
)
def test_incorrect_dataset_state_falls_back_to_replay(make, stop, workers):
    if workers and make is not LaggingStateDataset:
        workers = 1  # all workers share the Hugging Face dataset's epoch
    with pytest.warns(UserWarning, match=r"returned different rows .* its first \d batches are read again"):
        got, want = read_with_and_without_resume(make, stop, workers)
    assert got == want


@pytest.mark.filterwarnings("error:.*IterableDataset")
@pytest.mark.parametrize("workers", [0, 2])
@pytest.mark.parametrize("stop", [1, 3])
def test_wrapped_huggingface_state_is_applied_only_once(stop, workers):
    got, want = read_with_and_without_resume(lambda: HuggingFaceWrapper(False), stop, workers)
    assert got == want


@pytest.mark.filterwarnings("ignore:.*different rows after load_state_dict")
def test_resume_raises_if_dataset_ignores_loaded_state():
    class IgnoresLoadedState(CountingDataset):
        def load_state_dict(self, state):
            pass

    with pytest.raises(ValueError, match="do not match the saved run.*after load_state_dict"):
        read_with_and_without_resume(IgnoresLoadedState, 3, 0)


@pytest.mark.parametrize("stop", [1, 3])
def test_nondeterministic_batches_resume_from_dataset_state(stop):
    class TimestampedDataset(CountingDataset):
        def __iter__(self):
            return (numpy.array([*row, time.perf_counter_ns()]) for row in super().__iter__())

    with pytest.warns(UserWarning, match="was restored from its state_dict"):
        got, want = read_with_and_without_resume(TimestampedDataset, stop, 0)
    assert [batch[0][0] for batch in got] == [batch[0][0] for batch in want]


class TaggedDataset(CountingDataset):
    """A dataset whose tag simulates a value that differs between processes, such as the order of a set of strings."""

    def __init__(self, tag):
        super().__init__()
        self.tag = tag

    def __iter__(self):
        while self.place < 20:
            self.place += 1
            yield numpy.array([self.place, self.tag])


@pytest.mark.parametrize("workers", [0, 2])
def test_process_dependent_values_resume_from_dataset_state(workers):
    whole = rows_of(DataLoader(TaggedDataset(0), 2, num_workers=workers))
    state = state_after(DataLoader(TaggedDataset(0), 2, num_workers=workers), 5)
    for tag in 1, 2, 3:
        loader = make_resumed_loader(save_and_reload(state), TaggedDataset(tag), 2, num_workers=workers)
        with pytest.warns(UserWarning, match="was restored from its state_dict") as caught:
            batches = iter(loader)
        assert not any("returned different rows" in str(each.message) for each in caught)
        assert next(batches)[:, 0].tolist() == whole[8 + 2 * tag : 10 + 2 * tag]
        state = loader.state_dict()


@pytest.mark.filterwarnings("ignore:.*different rows after load_state_dict")
def test_incorrect_state_with_process_dependent_values_raises():
    class TaggedLaggingDataset(TaggedDataset):
        def __iter__(self):
            return (numpy.array([*row, self.tag]) for row in LaggingStateDataset.__iter__(self))

    with pytest.raises(ValueError, match="do not match the saved run"):
        iter(make_resumed_loader(state_after(DataLoader(TaggedLaggingDataset(0), 2), 3), TaggedLaggingDataset(1), 2))


class DatasetWithUnsavedRng(CountingDataset):
    def __init__(self):
        super().__init__()
        self.generator = numpy.random.default_rng(0)

    def __iter__(self):
        return (numpy.array([*row, self.generator.integers(99)]) for row in super().__iter__())


class RestartingDataset(IterableDataset):
    """A dataset that restarts in each epoch, unless a state was loaded.

    Its state is missing or stale until the first row is read.
    """

    start = 0

    def __iter__(self):
        self.place, self.start = self.start, 0
        while self.place < 12:
            self.place += 1
            yield numpy.array([self.place])

    def state_dict(self):
        return {"place": self.place}

    def load_state_dict(self, state):
        self.start = state["place"]


class InitiallyEmptyStateDataset(RestartingDataset):
    def state_dict(self):
        return super().state_dict() if hasattr(self, "place") else {}


def consume_first_row(data):
    next(iter(data))
    return data


def roll_back_and_reread(data, stop):
    """Checkpoint after `stop` batches, read 3 more, roll back and reread them. Return (reread, original)."""
    loader = DataLoader(data, 2)
    batches = iter(loader)
    batches_to_lists(batches, stop)
    state, rng_states = save_and_reload(loader.state_dict()), generators()
    want = batches_to_lists(batches, 3)
    loader.load_state_dict(state)
    set_generators(rng_states)
    return batches_to_lists(loader, 3), want


@pytest.mark.filterwarnings("error:.*IterableDataset")
@pytest.mark.parametrize("stop", [0, 1, 2])
@pytest.mark.parametrize(
    "make",
    [
        CountingDataset,
        StatefulDataset,
        DatasetWithUnsavedRng,
        RestartingDataset,
        InitiallyEmptyStateDataset,
        lambda: consume_first_row(CountingDataset()),
        lambda: consume_first_row(HuggingFaceWrapper(False)),
    ],
)
def test_rollback_repeats_the_same_batches(make, stop):
    got, want = roll_back_and_reread(make(), stop)
    assert got == want


@pytest.mark.filterwarnings("error:.*IterableDataset")
def test_rollback_with_stale_initial_dataset_state():
    got, want = roll_back_and_reread(consume_first_row(RestartingDataset()), 1)
    assert got == want
    with pytest.warns(UserWarning, match="before the first batch"):
        got, want = roll_back_and_reread(consume_first_row(RestartingDataset()), 0)
    assert got == want


class StickyPositionDataset(IterableDataset):
    """A dataset whose state is stale until a row is read, and which keeps a loaded position until the epoch changes."""

    epoch = start = place = 0

    def set_epoch(self, epoch):
        if epoch != self.epoch:
            self.start = 0
        self.epoch = epoch

    def __iter__(self):
        for place in range(self.start + 1, 13):
            self.place = place
            yield numpy.array([100 * self.epoch + self.place])

    def state_dict(self):
        return {"place": self.place, "epoch": self.epoch}

    def load_state_dict(self, state):
        self.start, self.epoch = state["place"], state["epoch"]


@pytest.mark.filterwarnings("error:.*IterableDataset")
@pytest.mark.parametrize("stop", [0, 1])
def test_stale_initial_state_is_not_loaded_into_new_dataset(stop):
    loader = DataLoader(StickyPositionDataset(), 2)
    batches_to_lists(loader)
    loader.dataset.set_epoch(1)
    batches = iter(loader)
    batches_to_lists(batches, stop)
    loader = make_resumed_loader(loader.state_dict(), StickyPositionDataset(), 2)
    loader.dataset.set_epoch(1)
    assert rows_of(loader) == list(range(101 + 2 * stop, 113))


def test_rollback_to_start_warns_if_dataset_ignores_state():
    data = TaggedDataset(0)
    data.load_state_dict = lambda state: None
    with pytest.warns(UserWarning, match="before the first batch"):
        roll_back_and_reread(data, 0)


@pytest.mark.filterwarnings("error:.*IterableDataset")
@pytest.mark.parametrize("stop", [0, 1])
def test_rollback_to_checkpoint_without_initial_dataset_state(stop, monkeypatch):
    with monkeypatch.context() as patch:  # save the state as earlier releases did
        patch.setattr(DatasetState, "save_for_rewind", lambda self: None)
        loader = DataLoader(CountingDataset(), 2)
        batches = iter(loader)
        batches_to_lists(batches, stop)
        state = loader.state_dict()
    loader = DataLoader(CountingDataset(), 2)
    for _ in range(2):
        loader.load_state_dict(state)
        assert rows_of(loader) == list(range(2 * stop + 1, 9))


@pytest.mark.filterwarnings("error:.*IterableDataset")
def test_resume_after_several_one_batch_iterations():
    loader = DataLoader(CountingDataset(), 2)
    batches_to_lists(loader, 1)
    batches_to_lists(loader, 1)
    assert rows_of(make_resumed_loader(loader.state_dict(), CountingDataset(), 2)) == [5, 6, 7, 8]


def test_dataset_position_carries_across_epochs_on_same_rank():
    class Endless(CountingDataset):
        def __iter__(self):
            for _ in range(4):
                self.place += 1
                yield numpy.array([self.place])

    with as_rank(0):
        state = state_after(DataLoader(Endless(), 2), None)
        assert rows_of(make_resumed_loader(state, Endless(), 2)) == [5, 6, 7, 8]
    with as_rank(1), pytest.raises(ValueError, match="restarts from its first epoch"):
        iter(make_resumed_loader(state, Endless(), 2))


@pytest.mark.parametrize("name", ["epoch", "hidden"])
def test_set_epoch_applies_after_resume_between_epochs(name):
    class Epochs(CountingDataset):
        epoch = property(lambda self: self.passes if name == "epoch" else None)

        def set_epoch(self, epoch):
            self.passes, self.place = epoch, 0

        def __iter__(self):
            return (row + 100 * self.passes for row in super().__iter__())

    loader = make_resumed_loader(state_after(DataLoader(Epochs(), 2), None), Epochs(), 2)
    loader.dataset.set_epoch(1)
    assert rows_of(loader) == list(range(101, 109))


@pytest.mark.parametrize(
    "wrap",
    [
        dataclasses.make_dataclass("Batch", ["rows"]),
        lambda rows: {"rows": rows},
        lambda rows: types.SimpleNamespace(inner={"rows": rows}),
    ],
)
def test_replay_detects_changed_rows_inside_custom_objects(wrap):
    first = DataLoader(StatelessDataset(), 2, collate_fn=wrap)
    next(iter(first))
    assert len(list(make_resumed_loader(first.state_dict(), StatelessDataset(), 2, collate_fn=wrap))) == 5
    with pytest.raises(ValueError, match="do not match"):
        iter(make_resumed_loader(first.state_dict(), StatelessDataset(range(1, 13)), 2, collate_fn=wrap))


def test_unserializable_dataset_state_falls_back_to_replay():
    data = StatefulDataset(extra=object())
    state = state_after(DataLoader(StatefulDataset(extra=object()), 2), 3)
    assert rows_of(make_resumed_loader(state, data, 2)) == [7, 8]
    assert data.reads.value == 8


def test_nn_module_state_dict_is_not_used_as_position():
    class ModuleDataset(StatelessDataset, torch.nn.Module):
        def __init__(self):
            torch.nn.Module.__init__(self)
            StatelessDataset.__init__(self)

    assert rows_of(make_resumed_loader(state_after(DataLoader(ModuleDataset(), 5), 2), ModuleDataset(), 5)) == [10, 11]


@pytest.mark.parametrize("workers", [0, 2])
@pytest.mark.parametrize("shuffled", [False, True])
def test_huggingface_iterable_dataset_resumes_exactly(workers, shuffled):
    datasets = pytest.importorskip("datasets")

    def start():
        data = datasets.Dataset.from_dict({"row": range(40)}).to_iterable_dataset(num_shards=4)
        data = data.shuffle(seed=1, buffer_size=8) if shuffled else data
        return DataLoader(
            data, 4, num_workers=workers, collate_fn=lambda rows: torch.tensor([row["row"] for row in rows])
        )

    loader = start()
    loader.dataset.set_epoch(1)
    whole = batches_to_lists(loader)
    other = start()
    other.load_state_dict(state_after(loader, 3))
    assert batches_to_lists(other) == whole[3:]
    assert batches_to_lists(other) == whole


@pytest.mark.parametrize(
    "workers, other, words",
    [
        (0, lambda: DataLoader(StatelessDataset(range(1, 13)), 2), "first 3 batches do not match"),
        (0, lambda: DataLoader(StatelessDataset(range(4)), 2), "first 3 batches do not match"),
        (0, lambda: DataLoader(StatelessDataset(), 3), "first 3 batches do not match"),
        (
            2,
            lambda: DataLoader(StatelessDataset(range(1, 13)), 2, num_workers=2),
            "first 2 batches in worker 0 do not match",
        ),
        (
            2,
            lambda: DataLoader(StatelessDataset(), 2, num_workers=1),
            "num_workers=2, but the loader has num_workers=1",
        ),
        (0, lambda: DataLoader(range(12), 2), "map-style"),
    ],
)
def test_resume_raises_if_dataset_or_options_changed(workers, other, words):
    first, second = DataLoader(StatelessDataset(), 2, num_workers=workers), other()
    list(zip(range(3), first))
    second.load_state_dict(first.state_dict())
    with pytest.raises(ValueError, match=words):
        iter(second)


def test_resume_raises_if_training_shares_rng_with_dataset():
    loader = DataLoader(Stream(), 2)
    for _ in zip(range(3), loader):
        torch.rand(())
    with pytest.raises(ValueError, match="set num_workers > 0"):
        iter(make_resumed_loader(loader.state_dict(), Stream(), 2))


def test_rank_0_state_on_rank_1_needs_workers_and_same_seed():
    def start(rank, seed=0, workers=2):
        seed_all(seed)
        return DataLoader(Stream(first=1000 * rank), 2, num_workers=workers)

    with as_rank(0):
        state, alone = state_after(start(0), 3), state_after(start(0, workers=0), 3)
    with as_rank(1):
        whole = batches_to_lists(start(1))
        loader = start(1)
        loader.load_state_dict(state)
        assert batches_to_lists(loader) == whole[3:]
        for seed, workers, saved in (1, 2, state), (0, 0, alone):
            loader = start(1, seed, workers)
            loader.load_state_dict(saved)
            with pytest.raises(ValueError, match="a separate state for each rank"):
                iter(loader)


def test_datapipe_shuffle_in_workers_matches_pytorch():
    def rows(loader_class):
        torch.manual_seed(0)
        return list(loader_class(IterableWrapper(range(40)).shuffle().sharding_filter(), None, num_workers=2))

    ours = rows(DataLoader)
    assert sorted(ours) == list(range(40))
    assert ours == rows(torch.utils.data.DataLoader)


def test_typed_json_round_trip_preserves_types():
    state = {
        (1, "a"): [None, True, 2**70, -0.0, float("inf"), "\ud800é\n", b"\0\xff"],
        "tuple": ((), {"dict": 1}, {1, 2}, frozenset([3])),
        2: collections.OrderedDict(b=collections.deque([1], 3), a=numpy.float32(0.1)),
        "arrays": [
            numpy.arange(6, dtype=">i2").reshape(2, 3).T,
            numpy.zeros((0, 2)),
            numpy.array(["ab"]),
            torch.tensor([1.5]),
            torch.tensor(2),
        ],
    }
    assert repr(typed_json.loads(typed_json.dumps(state))) == repr(state)
    for value in object(), numpy.array([None]), collections.defaultdict(lambda: 0):
        with pytest.raises(TypeError, match="Cannot serialize"):
            typed_json.dumps([value])
