"""Old states resume exactly with adaptive samplers, stateful iterators and changed gradient accumulation.

The fixtures were written by earlier releases: see internal/compat/testdata/record.
If a test fails, change the code, not the fixtures.
"""

import itertools
import json
import pathlib
import random
import sys
import tempfile
import warnings

import pytest
from test_compat import record, released_cases
from test_compat_resumes import as_rank

from shardfeed import DataLoader, Loader, StatefulDataLoader, Stream

torch = pytest.importorskip("torch")

pytestmark = pytest.mark.filterwarnings("ignore")  # newer releases may add warnings
OLDEST = "4b2b8afc"
ROWS = [{"n": n} for n in range(48)]


def write_data(folder):
    path = folder / "rows.jsonl"
    path.write_text("".join(json.dumps(row) + "\n" for row in ROWS))
    return path


def take(batches, count=None):
    return [batch["n"].tolist() for batch in itertools.islice(batches, count)]


def load(loader, state):
    """Load state into loader, and check that its keys match loader.state_dict() before and after loading."""
    assert loader.state_dict().keys() == state.keys()
    loader.load_state_dict(state)
    assert loader.state_dict().keys() == state.keys()


class Learning:
    """A sampler whose shuffle is seeded by a score that the training loop updates. It saves no position."""

    def __init__(self):
        self.state = {"score": 0, "at": 0}

    def __len__(self):
        return 8

    def report(self, rows):
        self.state["score"] += 1 + sum(rows)

    def order(self):
        return random.Random(self.state["score"]).sample(range(len(ROWS)), len(self))

    def __iter__(self):
        return iter(self.order())

    def state_dict(self):
        return dict(self.state)

    def load_state_dict(self, state):
        self.state = dict(state)


class Adapting(Learning):
    """A sampler that picks each row using the latest score, so that replaying it cannot reproduce the rows."""

    def __len__(self):
        return 16  # more rows than two workers prefetch

    def __iter__(self):
        while self.state["at"] < len(self):
            self.state["at"] += 1
            yield self.order()[self.state["at"] - 1]
        self.state["at"] = 0


# Each entry is (sampler class, num_workers, (epoch, batch) of the checkpoint). A batch of None means after the
# epoch.
SAMPLERS = {
    f"{kind.__name__.lower()}-{place}-{workers}-workers": (kind, workers, checkpoint)
    for kind in (Learning, Adapting)
    for place, checkpoint in {"mid-epoch": (1, 1), "between-epochs": (0, None)}.items()
    for workers in (0, 2)
}


def train(name, state=None):
    """Train to the end of the third epoch. Return the checkpoint, and each later step's rows and sampler score."""
    kind, workers, (saved_epoch, saved_batch) = SAMPLERS[name]
    torch.manual_seed(3)
    sampler = kind()
    loader = DataLoader(ROWS, 2, sampler=sampler, num_workers=workers)
    first_epoch, steps = 0, []
    if state:
        load(loader, state)
        first_epoch = saved_epoch + (saved_batch is None)
    for epoch in range(first_epoch, 3):
        for index, batch in enumerate(loader):
            sampler.report(batch["n"].tolist())
            steps.append([batch["n"].tolist(), sampler.state["score"]])
            if not state and (epoch, index) == (saved_epoch, saved_batch):
                state, steps = loader.state_dict(), []
        sampler.report([1000])  # simulate feedback from validation
        if not state and epoch == saved_epoch:
            state, steps = loader.state_dict(), []
    assert loader.state_dict().keys() == state.keys()
    return {"state": state, "steps": steps}


@pytest.mark.parametrize("name", SAMPLERS)
def test_old_adaptive_sampler_state_resumes(name):
    for case in released_cases("samplers", OLDEST, name):
        assert case["steps"]
        assert train(name, case["state"])["steps"] == case["steps"]


class Cursor:
    """A stateful iterator that starts at a random row, so that it can resume only from its saved state."""

    def __init__(self):
        self.at = random.SystemRandom().randrange(1 << 40)

    def __next__(self):
        self.at += 1
        return {"n": self.at}

    def state_dict(self):
        return {"at": self.at}

    def load_state_dict(self, state):
        self.at = state["at"]


class StateInIterator(torch.utils.data.IterableDataset):
    def __iter__(self):
        return Cursor()


class StateInBoth(torch.utils.data.IterableDataset):
    """A dataset that saves a row offset in its state, while its iterator saves the position."""

    def __init__(self):
        self.offset = 0

    def __iter__(self):
        self.offset += 1000
        cursor = Cursor()
        cursor.at = self.offset
        return cursor

    def state_dict(self):
        return {"offset": self.offset}

    def load_state_dict(self, state):
        self.offset = state["offset"]


def peek(loader):
    next(iter(loader))


def reload(loader):
    loader.load_state_dict(loader.state_dict())


def nothing(loader):
    pass


# Each entry is (loader factory, action applied to the loader in the middle of the training loop).
ITERATORS = {
    "files-peek": (lambda path: Loader(path, 4), peek),
    "list-set-epoch": (lambda path: Loader(ROWS, 4, num_workers=0), lambda loader: loader.set_epoch(3)),
    "sampler-peek": (lambda path: Loader(path, 4, sampler=torch.utils.data.DistributedSampler(ROWS, 1, 0)), peek),
    "endless-second-loop": (
        lambda path: Loader(Stream(path, window=10), 4, num_workers=0),
        lambda loader: take(loader, 3),
    ),
    "stream-reload": (lambda path: Loader(Stream(path, dict, length=48, window=10), 4, num_workers=0), reload),
    "dataloader-reload": (lambda path: DataLoader(ROWS, 4, shuffle=True), reload),
    "state-in-iterator": (lambda path: DataLoader(StateInIterator(), 4), nothing),
    "state-in-iterator-workers": (lambda path: DataLoader(StateInIterator(), 4, num_workers=2), nothing),
    "state-in-both": (lambda path: DataLoader(StateInBoth(), 4), nothing),
}


def resume_iterator(name, path, state, iterator_exists=False):
    """Resume from state, and return the next four batches and three lists of state_dict keys.

    The keys are collected before loading, after loading and after iterating. They can differ: with a custom
    sampler, a new Loader's state has no "indices".
    """
    make, _ = ITERATORS[name]
    torch.manual_seed(3)
    with make(path) as loader:
        keys = [sorted(loader.state_dict())]
        batches = iter(loader) if iterator_exists else loader
        loader.load_state_dict(state)
        keys.append(sorted(loader.state_dict()))
        rows = take(batches, 4)
        return rows, [*keys, sorted(loader.state_dict())]


def record_iterator(name, path):
    """Return a fixture with the state after five batches, the next four batches, and the state_dict keys."""
    make, disturb = ITERATORS[name]
    torch.manual_seed(3)
    with make(path) as loader:
        batches = iter(loader)
        take(batches, 2)
        disturb(loader)
        take(batches, 3)
        state, rows = loader.state_dict(), take(batches, 4)
    return {"state": state, "rows": rows, "keys": resume_iterator(name, path, state)[1]}


@pytest.mark.parametrize("name", ITERATORS)
@pytest.mark.parametrize("iterator_exists", [False, True])
def test_old_iterator_state_resumes(name, iterator_exists, tmp_path):
    for case in released_cases("iterators", OLDEST, name):
        rows, keys = resume_iterator(name, write_data(tmp_path), case["state"], iterator_exists)
        assert rows == case["rows"]
        assert keys == case["keys"]
        assert keys[-1] == sorted(case["state"])


def distributed(kind):
    """Return a factory that creates one rank's loader of class kind, with a DistributedSampler."""
    return lambda path, rank, ranks: kind(ROWS, 2, sampler=torch.utils.data.DistributedSampler(ROWS, ranks, rank))


def accumulating(data):
    return lambda path, rank, ranks: Loader(
        data(path), 2, rank=rank, world_size=ranks, accumulation=4 // ranks, num_workers=0
    )


# Each entry is (loader factory, world size in each stage of the run). The global batch size is always 8.
ACCUMULATIONS = {
    "dataloader": (distributed(DataLoader), (4, 2, 1)),
    "stateful": (distributed(StatefulDataLoader), (1, 4, 2)),
    "files": (accumulating(pathlib.Path), (4, 2, 1)),
    "stream": (accumulating(lambda path: Stream(path, window=10)), (1, 4, 2)),
}


def run_stage(name, path, ranks, state):
    """Resume from state and run two optimizer steps. Return rank 0's new state and every rank's batches."""
    make, _ = ACCUMULATIONS[name]
    states, rows = [], []
    for rank in range(ranks):
        with as_rank(rank, ranks), make(path, rank, ranks) as loader:
            if state:
                load(loader, state)
            batches = iter(loader)
            rows.append(take(batches, 2 * 4 // ranks))
            states.append(json.loads(json.dumps(loader.state_dict())))
    return {"ranks": ranks, "state": states[0], "rows": rows}


def record_accumulation(name, path):
    stages = []
    for ranks in ACCUMULATIONS[name][1]:
        stages.append(run_stage(name, path, ranks, stages[-1]["state"] if stages else None))
    del stages[-1]["state"]  # no stage resumes from the final state
    return {"stages": stages}


@pytest.mark.parametrize("name", ACCUMULATIONS)
def test_old_state_resumes_with_different_accumulation(name, tmp_path):
    for case in released_cases("accumulations", OLDEST, name):
        rows = [row for stage in case["stages"] for batches in stage["rows"] for batch in batches for row in batch]
        assert sorted(rows) == list(range(len(ROWS))), "the three stages must cover exactly one epoch"
        for before, after in zip(case["stages"], case["stages"][1:]):
            resumed = run_stage(name, write_data(tmp_path), after["ranks"], before["state"])
            assert resumed["rows"] == after["rows"]
            assert resumed["state"].keys() == before["state"].keys()


if __name__ == "__main__":
    warnings.simplefilter("ignore")
    release = sys.argv[1]
    with tempfile.TemporaryDirectory() as temporary:
        path = write_data(pathlib.Path(temporary))
        record("samplers", release, [{"name": name, **train(name)} for name in SAMPLERS])
        record("iterators", release, [{"name": name, **record_iterator(name, path)} for name in ITERATORS])
        record("accumulations", release, [{"name": name, **record_accumulation(name, path)} for name in ACCUMULATIONS])
