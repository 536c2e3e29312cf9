"""A loader's state tracks the training loop, whichever iterator yields the batches."""

import json
from itertools import islice

import pytest

torch = pytest.importorskip("torch")

from torch.utils.data import DistributedSampler, IterableDataset

from shardfeed import DataLoader, Loader, Stream

ROWS = [{"n": n} for n in range(48)]


class Counting(IterableDataset):
    def __iter__(self):
        return iter(ROWS)


LOADERS = {
    "files": lambda path: Loader(path, 4),
    "list": lambda path: Loader(ROWS, 4, num_workers=0),
    "sampler": lambda path: Loader(path, 4, sampler=DistributedSampler(ROWS, 1, 0)),
    "endless": lambda path: Loader(Stream(path, window=10), 4, num_workers=0),
    "stream": lambda path: Loader(Stream(path, dict, length=48, window=10), 4, num_workers=0),
}
KINDS = {
    **LOADERS,
    "DataLoader": lambda path: DataLoader(ROWS, 4, shuffle=True, generator=torch.Generator().manual_seed(0)),
    "persistent": lambda path: DataLoader(ROWS, 4, num_workers=1, persistent_workers=True),
    "iterable": lambda path: DataLoader(Counting(), 4),
}


@pytest.fixture
def path(tmp_path):
    (tmp_path / "rows.jsonl").write_text("".join(json.dumps(row) + "\n" for row in ROWS))
    return tmp_path / "rows.jsonl"


def take(batches, count):
    return [batch["n"].tolist() for batch in islice(batches, count)]


def resume_and_take_two(state, kind, path):
    """Load `state` into a new loader, and return its next two batches."""
    with KINDS[kind](path) as loader:
        loader.load_state_dict(state)
        return take(loader, 2)


@pytest.mark.parametrize("kind", KINDS)
def test_active_iterator_raises_after_rollback(kind, path):
    with KINDS[kind](path) as loader:
        batches = iter(loader)
        take(batches, 2)
        old = loader.state_dict()
        lost = take(batches, 3)
        loader.load_state_dict(old)
        with pytest.raises(RuntimeError, match=r"before load_state_dict.*iter\(loader\)"):
            next(batches)
        assert take(loader, 3) == lost


@pytest.mark.parametrize("kind", ["files", "list", "stream", "DataLoader"])
def test_active_iterator_raises_after_rollback_by_one_epoch(kind, path):
    with KINDS[kind](path) as loader:
        batches = iter(loader)
        take(batches, 2)
        old = loader.state_dict()
        list(batches)
        batches = iter(loader)
        take(batches, 2)
        loader.load_state_dict(old)
        with pytest.raises(RuntimeError, match="before load_state_dict"):
            next(batches)


@pytest.mark.parametrize("kind", KINDS)
def test_iterator_continues_after_loading_current_state(kind, path):
    with KINDS[kind](path) as loader, KINDS[kind](path) as whole:
        batches = iter(loader)
        got = take(batches, 2)
        loader.load_state_dict(loader.state_dict())
        got += take(batches, 3)
        got += resume_and_take_two(loader.state_dict(), kind, path)
        assert got == take(whole, 7)


@pytest.mark.parametrize("kind", KINDS)
def test_unused_iterator_starts_at_loaded_state(kind, path):
    with KINDS[kind](path) as first, KINDS[kind](path) as second:
        batches = iter(first)
        take(batches, 2)
        early = iter(second)
        second.load_state_dict(first.state_dict())
        assert take(early, 3) == take(batches, 3)


@pytest.mark.parametrize("kind", [kind for kind in KINDS if kind != "endless"])
def test_iterator_ends_normally_after_rollback_at_last_batch(kind, path):
    with KINDS[kind](path) as loader:
        batches = iter(loader)
        take(batches, 2)
        old = loader.state_dict()
        rest = take(batches, 10)
        loader.load_state_dict(old)
        assert list(batches) == []
        assert take(loader, 20) == rest


@pytest.mark.parametrize("kind", LOADERS)
@pytest.mark.parametrize(
    "disturb", [lambda loader: take(loader, 3), lambda loader: loader.set_epoch(3)], ids=["loop", "set_epoch"]
)
def test_state_tracks_most_recently_advanced_iterator(kind, disturb, path):
    with KINDS[kind](path) as loader:
        batches = iter(loader)
        take(batches, 2)
        disturb(loader)
        take(batches, 2)
        assert resume_and_take_two(loader.state_dict(), kind, path) == take(batches, 2)


@pytest.mark.parametrize("kind", ["files", "list", "sampler", "stream"])
def test_peeking_during_iteration_does_not_change_state(kind, path):
    with KINDS[kind](path) as loader:
        batches = iter(loader)
        take(batches, 3)
        next(iter(loader))
        assert loader.state_dict(back=1)["batch"] == 2
        assert resume_and_take_two(loader.state_dict(), kind, path) == take(batches, 2)


@pytest.mark.parametrize("kind", LOADERS)
def test_state_dict_warns_while_iterating_epoch_method(kind, path):
    with KINDS[kind](path) as loader:
        batches = loader.epoch(0, skip=5)
        want = take(batches, 2)
        with pytest.warns(UserWarning, match=r"does not track batches from loader.epoch"):
            state = loader.state_dict()
        assert resume_and_take_two({**state, "epoch": 0, "batch": 5}, kind, path) == want


@pytest.mark.filterwarnings("error::UserWarning")
def test_stateful_dataset_rolls_back_to_start():
    class Counting(IterableDataset):
        given = 0

        def __iter__(self):
            while True:
                self.given += 1
                yield self.given

        def state_dict(self):
            return {"given": self.given}

        def load_state_dict(self, state):
            self.given = state["given"]

    loader = DataLoader(Counting(), 2)
    unstarted = loader.state_dict()
    loader.load_state_dict(unstarted)
    next(iter(loader))
    loader.load_state_dict(unstarted)
    assert next(iter(loader)).tolist() == [1, 2]
