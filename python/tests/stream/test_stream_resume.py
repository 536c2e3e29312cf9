"""Tests for saving and restoring the state of a Loader that reads a Stream."""

import json
import pickle

import pytest

from shardfeed import Loader, Stream, mix
from stream_data import FEW_LANES, flat, load, make_rank_loaders, take, take_global_batches, tokenize, write_files

WINDOW = 8


@pytest.fixture(scope="module")
def folders(tmp_path_factory):
    """Return a dict of three data folders, "a", "b" and "c", whose row IDs start at 0, 1000 and 2000."""
    root = tmp_path_factory.mktemp("streams")
    for number, name in enumerate("abc"):
        write_files(root / name, 1000 * number)
    return {name: root / name for name in "abc"}


@pytest.fixture(scope="module")
def stream(folders):
    return Stream(folders["a"], dict, window=WINDOW)


def restore_state(loaders, state):
    for loader in loaders:
        loader.load_state_dict(json.loads(json.dumps(state)))
    return loaders


@pytest.mark.parametrize("length", [None, 42])
@FEW_LANES
def test_resume_with_different_world_size_is_exact(folders, length):
    data = mix({name: Stream(folders[name], tokenize, window=WINDOW).pack(16) for name in "ab"}, [0.7, 0.3], length)
    want = take(load(data), 34, "input_ids")
    loaders = make_rank_loaders(data, 2)
    seen = take_global_batches(loaders, 14, "input_ids")
    for world, kept in (3, slice(None)), (1, 0):
        loaders = restore_state(make_rank_loaders(data, world), [loader.state_dict() for loader in loaders][kept])
        seen += take_global_batches(loaders, 10, "input_ids")
    assert seen == want


@pytest.mark.filterwarnings("ignore:.*has to replay")
def test_bookmarks_avoid_replaying_earlier_rows(folders):
    calls = []

    def noted(row):
        calls.append(row["id"])
        return row

    stream = Stream(folders["a"], noted, lanes=2, window=WINDOW)
    loaders = make_rank_loaders(stream, 2)
    take_global_batches(loaders, 100)
    states = [loader.state_dict() for loader in loaders]
    want = take_global_batches(loaders, 1)
    counts = []
    for state in states, states[0]:
        (loader,) = restore_state([load(stream)], state)
        calls.clear()
        assert take(loader, 1) == want
        counts.append(len(calls))
    assert counts[0] < 200 and counts[1] >= 300  # each lane has delivered 300 rows, and the Loader reads ahead


def test_only_stream_state_contains_bookmarks(folders, stream):
    plain, loader = load(folders["a"]), load(stream)
    assert set(plain.state_dict()) == {"epoch", "batch", "global_batch", "order", "seed", "tail"}
    assert set(loader.state_dict()) == {*plain.state_dict(), "bookmarks"}
    take(loader, 20)
    state = loader.state_dict()
    assert (state["epoch"], state["batch"]) == (0, 20) and state["bookmarks"]
    assert len(json.dumps(state)) < 2000
    for size in 6, 12:
        assert restore_state([load(stream, size)], state)[0].state_dict() == state


def test_rewound_state_and_pickled_loader_keep_bookmarks(stream):
    want = take(load(stream), 40)
    loader = load(stream)
    take(loader, 20)
    earlier = loader.state_dict()
    take(loader, 16)
    assert loader.state_dict(back=16) == earlier
    copy = pickle.loads(pickle.dumps(loader))
    assert copy.state_dict() == loader.state_dict()
    assert take(copy, 4) == take(loader, 4) == want[36:]
    loader.load_state_dict(earlier)
    loader.set_epoch(3)
    assert take(pickle.loads(pickle.dumps(loader)), 2) == take(loader, 2) == want[20:22]


def test_unpickled_loader_chooses_lanes_for_new_world_size(folders, monkeypatch):
    data = mix([Stream(folders[name]) for name in "ab"], [1, 1])
    pickled = pickle.dumps(load(data, 1))
    monkeypatch.setenv("RANK", "1")
    monkeypatch.setenv("WORLD_SIZE", "2")
    copy, new = pickle.loads(pickled), load(data, 1)
    assert take(copy, 8) == take(new, 8)
    assert copy.state_dict() == new.state_dict()


def test_state_at_end_of_epoch_keeps_bookmarks(folders):
    stream = Stream(folders["a"], dict, 120, window=WINDOW)
    loader = load(stream)
    for _ in loader:
        last = loader.state_dict()
    after = loader.state_dict()
    assert (last["epoch"], last["batch"], after["epoch"], after["batch"]) == (0, 20, 1, 0)
    assert last["bookmarks"] == after["bookmarks"] != ""
    copy = pickle.loads(pickle.dumps(loader))
    assert copy.state_dict() == after
    want = take(loader, 3)
    for other in copy, *restore_state([load(stream)], last), *restore_state([load(stream)], after):
        assert take(other, 3) == want


def test_edited_batch_index_resumes_without_new_bookmarks(stream):
    loader = load(stream)
    want = take(loader, 20)
    state = loader.state_dict()
    want += take(loader, 20)
    for batch in 3, 37:
        for changed in {**state, "batch": batch}, {"epoch": 0, "batch": batch}:
            assert take(restore_state([loader], changed)[0], 3) == want[batch : batch + 3]


def test_resume_with_larger_global_batch_yields_same_rows(stream):
    loader = load(stream)
    take(loader, 4)
    (larger,) = restore_state([load(stream, 12)], loader.state_dict())
    assert sorted(flat(take(larger, 3))) == sorted(flat(take(loader, 6)))
    assert larger.state_dict()["batch"] == 5


@FEW_LANES
def test_changed_mixture_resumes_each_source_without_repeats(folders):
    def mixture(weights, length):
        return mix({name: Stream(folders[name], dict, lanes=6, window=WINDOW) for name in weights}, weights, length)

    state, seen = None, []
    legs = (
        ({"a": 3, "b": 1}, None),
        ({"a": 1, "b": 3}, None),
        ({"c": 1, "a": 1}, None),
        ({"b": 1, "c": 1}, 24),
        ({"b": 1, "c": 1}, 60),
    )
    for weights, length in legs:
        data = mixture(weights, length)
        loaders = make_rank_loaders(data, 2 if state is None else 1, allow_changes=True)
        if state:
            with pytest.raises(ValueError, match="allow_changes"):
                load(data).load_state_dict(state)
            restore_state(loaders, state)
        ids = flat(take_global_batches(loaders, 6))
        assert {"abc"[number // 1000] for number in ids} == set(weights)
        seen += ids
        state = [loader.state_dict() for loader in loaders]
    assert len(set(seen)) == len(seen)


def test_dataset_loader_accepts_states_of_all_ranks(folders):
    for options in {}, {"sampler": range(50)}:
        loaders = make_rank_loaders(folders["a"], 2, **options)
        passes = list(map(iter, loaders))
        take_global_batches(passes, 3)
        states = tuple(loader.state_dict() for loader in loaders)
        want = take_global_batches(passes, 3)
        for loader in loaders:
            loader.load_state_dict(states)
        assert tuple(loader.state_dict() for loader in loaders) == states
        assert take_global_batches(loaders, 3) == want


def test_invalid_list_of_states_raises(folders, stream):
    for data in stream, folders["a"]:
        loader = load(data)
        take(loader, 3)
        state = loader.state_dict()
        for name, value in ("batch", 4), ("epoch", 1), ("seed", 1), ("order", "other"), ("global_batch", 12):
            with pytest.raises(ValueError, match=f"state 1 in the list has {name}=.*at the same step"):
                loader.load_state_dict([state, {**state, name: value}])
        with pytest.raises(ValueError, match="empty list"):
            loader.load_state_dict([])
        with pytest.raises(TypeError, match="Expected a state dict.*but got NoneType"):
            loader.load_state_dict([state, None])
        assert loader.state_dict() == state


def test_incompatible_or_corrupt_state_raises(folders, stream):
    loader = load(stream)
    take(loader, 3)
    state = loader.state_dict()
    for other in load(stream, seed=1), load(Stream(folders["a"], dict, window=9)), load(folders["a"]):
        with pytest.raises(ValueError, match="state"):
            other.load_state_dict(state)
            take(other, 1)
    with pytest.raises(ValueError, match="state"):
        loader.load_state_dict(Loader(folders["a"], 6, as_="numpy").state_dict())
    with pytest.raises(TypeError, match="bookmarks"):
        loader.load_state_dict({**state, "bookmarks": [1]})
    with pytest.raises(ValueError, match="corrupt: stream read position"):
        loader.load_state_dict({**state, "bookmarks": "nonsense"})
