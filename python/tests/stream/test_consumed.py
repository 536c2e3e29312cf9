"""Tests that consumed() matches an independent count of the rows and tokens that the training loop received."""

import json
import pickle
import random
from collections import Counter, defaultdict
from itertools import islice

import pytest

from shardfeed import Dataset, Loader, Stream, consumed, mix

pytestmark = pytest.mark.filterwarnings(
    "ignore:.*(has to replay|ranks share|cannot be divided evenly|repeat|shards of the data)"
)

ROWS = 60  # rows per folder


def tokens(row):
    return {"input_ids": [row["id"] + 1] * (1 + row["id"] % 7)}


@pytest.fixture(scope="module")
def folders(tmp_path_factory):
    root = tmp_path_factory.mktemp("consumed")
    for name in "abc":
        (root / name).mkdir()
        for file in range(4):
            (root / name / f"{file}.jsonl").write_text("".join(f'{{"id": {15 * file + i}}}\n' for i in range(15)))
    return {name: root / name for name in "abc"}


def make_packed_mixture(folders, weights, length=None):
    return mix(
        {name: Stream(folders[name], tokens, window=10).pack(16) for name in weights}, list(weights.values()), length
    )


def make_loader(data, size=4, **options):
    return Loader(data, size, **{"as_": "numpy", "num_workers": 0, **options})


class DeliveryCounter:
    """Counts the rows, tokens and padding that training loops receive from each source."""

    def __init__(self):
        self.sources = defaultdict(Counter)

    def take(self, batches, names, steps):
        for batch in islice(batches, steps):
            rows = len(batch.samples) - batch.padded
            for i in range(rows):
                counts = self.sources[names[0 if batch.sources is None else batch.sources[i]]]
                counts["rows"] += 1
                if "input_ids" in batch:
                    counts["tokens"] += int((batch["input_ids"][i] > 0).sum())
                    counts["padding"] += int((batch["input_ids"][i] == 0).sum())

    def check(self, states):
        got = consumed(json.loads(json.dumps(states)))
        without_passes = {
            name: {key: n for key, n in counts.items() if key != "passes"}
            for name, counts in got.items()
            if counts["rows"] != 0
        }
        assert without_passes == {name: dict(counts) for name, counts in self.sources.items()}
        return got


@pytest.mark.parametrize("seed", range(3))
def test_counts_survive_resumes_and_mixture_changes(folders, seed):
    draw, counted, states = random.Random(seed), DeliveryCounter(), None
    length = [None, 47, 47][seed]
    for _ in range(3):
        weights = {name: draw.randint(1, 3) for name in draw.sample("abc", 2)}
        world, options = (
            draw.choice([1, 2]),
            {"allow_changes": True, "tail": ["pad", "pad", "drop"][seed], "accumulation": 2},
        )
        saved, states, steps = states, [], 2 * draw.randint(1, 9)
        for rank in range(world):
            with make_loader(
                make_packed_mixture(folders, weights, length), 4 // world, rank=rank, world_size=world, **options
            ) as loader:
                if saved:
                    loader.load_state_dict(saved)
                    counted_before = consumed(loader.state_dict())
                    assert all(
                        counted_before[name]["rows"] == counts["rows"] for name, counts in consumed(saved).items()
                    )
                batches = (batch for _ in range(9) for batch in loader)
                counted.take(batches, list(weights), steps)
                states.append(loader.state_dict())
        counted.check(states)


def test_skips_rollbacks_and_early_ends_are_not_counted(folders):
    loader, counted = make_loader(make_packed_mixture(folders, {"a": 1, "b": 2}, 80)), DeliveryCounter()
    counted.take(loader, "ab", 5)
    loader.set_epoch(1)
    counted.check(loader.state_dict())
    batches = iter(loader)
    counted.take(batches, "ab", 3)
    early = loader.state_dict()
    counted.check(early)
    list(islice(batches, 2))
    assert loader.state_dict(back=2) == early
    loader.load_state_dict({**early, "batch": 9})
    counted.take(loader, "ab", 4)
    counted.check(loader.state_dict())
    copy = pickle.loads(pickle.dumps(loader))
    counted.take(copy, "ab", 2)
    counted.check(copy.state_dict())


def test_skip_is_not_counted(folders):
    loader, counted = make_loader(make_packed_mixture(folders, {"a": 1, "b": 2})), DeliveryCounter()
    counted.take(loader, "ab", 5)
    loader.skip(3)
    counted.check(loader.state_dict())
    counted.take(loader, "ab", 5)
    counted.check(loader.state_dict())


def test_counts_survive_killed_reader_process(folders):
    loader, counted = make_loader(make_packed_mixture(folders, {"a": 1, "b": 2})), DeliveryCounter()
    counted.take(loader, "ab", 9)
    loader._feed.process.kill()
    loader._feed.process.wait()
    assert consumed(loader.state_dict())["a"]["rows"] == counted.sources["a"]["rows"]
    counted.take(loader, "ab", 3)
    counted.check(loader.state_dict())


@pytest.mark.parametrize("pack", [False, True])
def test_rows_that_workers_read_are_counted(folders, pack):
    stream = Stream(folders["a"], tokens, window=10, lanes=1)
    loader = make_loader(stream.pack(16) if pack else stream, collate_rows=list, num_workers=1)
    rows = [row["input_ids"] for batch in islice(loader, 20) for row in batch]
    got = consumed(loader.state_dict())[0]
    if pack:
        assert (got["rows"], got["tokens"]) == (80, sum(int((row > 0).sum()) for row in rows))
    else:
        assert got == {"rows": 80, "passes": 1}


def test_unknown_token_counts_are_reported_as_none(folders):
    def run(saved):
        states = []
        for rank in range(2):
            with make_loader(make_packed_mixture(folders, {"a": 1}), 2, rank=rank, world_size=2) as loader:
                if saved:
                    loader.load_state_dict(saved[rank])
                list(islice(loader, 3))
                states.append(loader.state_dict())
        return states

    states = run(None)
    with pytest.raises(ValueError, match="has 2 ranks.*missing for 1 of them .starting with rank 1"):
        consumed(states[0])
    later = run(states)
    assert consumed(later)["a"]["tokens"] > consumed(states)["a"]["tokens"] > 0
    with pytest.raises(ValueError, match="states passed to consumed do not match.*batch=6"):
        consumed([states[0], later[1]])
    released = [
        {**state, "bookmarks": " ".join(word for word in state["bookmarks"].split() if word[0] != "#")}
        for state in states
    ]
    assert consumed(released) == {"a": {"rows": 12, "passes": 0, "tokens": None, "padding": None}}
    for saved in released, [states[0]] * 2:
        assert consumed(run(saved)) == {"a": {**consumed(later)["a"], "rows": 24, "tokens": None, "padding": None}}


@pytest.mark.parametrize("order", ["shuffled", "streaming:auto"])
def test_dataset_mixture_reports_rows_and_passes(folders, order):
    counted, state = DeliveryCounter(), None
    for weights, steps in ({"a": 1, "b": 3}, 37), ({"b": 1, "c": 2}, 11):
        loader = make_loader(
            mix({name: Dataset(folders[name]) for name in weights}, list(weights.values()), 50),
            order=order,
            allow_changes=True,
        )
        if state:
            loader.load_state_dict(state)
        counted.take((batch for _ in range(9) for batch in loader), list(weights), steps)
        state = loader.state_dict()
        assert all(counts["passes"] == counts["rows"] // ROWS for counts in counted.check(state).values())


def test_unnamed_sources_are_keyed_by_index(folders):
    loader = make_loader(folders["a"], 7, accumulation=2)
    assert consumed(loader.state_dict()) == {0: {"rows": 0, "passes": 0}}
    list(loader)
    list(islice(loader, 3))
    assert consumed([loader.state_dict()]) == {0: {"rows": ROWS + 21, "passes": 1}}
    loader, counted = make_loader(mix([Dataset(folders[name]) for name in "abc"], [2, 0, 1])), DeliveryCounter()
    counted.take(loader, range(3), 7)
    counted.check(loader.state_dict())


def test_unsupported_or_corrupt_state_raises(folders):
    state = make_loader(folders["a"]).state_dict()
    own = make_loader(folders["a"], sampler=range(8)).state_dict()
    for bad, message in (
        ([], "empty"),
        (own, "custom sampler"),
        ({"version": 1, "position": ""}, "DataLoader"),
        ({"epoch": 0}, "is missing the key"),
    ):
        with pytest.raises(ValueError, match=message):
            consumed(bad)
    with pytest.raises(ValueError, match="corrupt"):
        consumed({**state, "global_batch": 0})
