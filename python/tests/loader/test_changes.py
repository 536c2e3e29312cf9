"""Tests of resuming on changed data: allow_changes, named sources, and order="streaming:auto"."""

import copy
import json
import pickle
from collections import Counter
from itertools import islice

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from shardfeed import Dataset, Loader, mix

pytestmark = pytest.mark.filterwarnings("ignore:.*convert --shuffle")


def put(folder, first, files, rows=20):
    folder.mkdir(exist_ok=True)
    for start in range(first, first + files * rows, rows):
        pq.write_table(pa.table({"id": range(start, start + rows)}), folder / f"{start:05}.parquet")
    return folder


@pytest.fixture(scope="module")
def sources(tmp_path_factory):
    folder = tmp_path_factory.mktemp("changes")
    return {name: put(folder / name, 1000 * i, 12) for i, name in enumerate(["web", "code", "math"])}


def load(data, batch_size=12, state=None, **options):
    loader = Loader(data, batch_size, as_="numpy", **options)
    if state is not None:
        loader.load_state_dict(json.loads(json.dumps(state)))
    return loader


def steps(loader, n=None):
    return [batch["id"].tolist() for batch in islice(loader, n)]


def flatten(batches):
    return [i for batch in batches for i in batch]


@pytest.mark.parametrize("order", ["shuffled", "streaming:auto"])
def test_a_run_changes_its_sources_and_resumes_on_other_ranks(sources, order):
    web, code, math = sources.values()
    first = load(mix([web, code], [3, 1]), order=order)
    seen = flatten(steps(first, 10))
    second = load(
        mix({"web": web, "code": code, "math": math}, [1, 1, 2]),
        state=first.state_dict(),
        order=order,
        allow_changes=True,
    )
    seen += flatten(steps(second, 10))
    last = mix({"math": math, "web": web}, {"web": 2, "math": 1}, 600)
    third = load(last, state=second.state_dict(), order=order, allow_changes=True)
    state = third.state_dict()  # already includes the changed mixture
    rest = steps(third, 15)
    assert Counter(i // 1000 for i in seen + flatten(rest)) == {0: 240, 1: 60, 2: 120}
    assert len(set(seen + flatten(rest))) == 420
    ranks = [steps(load(last, 4, state, order=order, rank=rank, world_size=3), 15) for rank in range(3)]
    assert [sorted(flatten(step)) for step in zip(*ranks)] == [sorted(step) for step in rest]


def test_a_change_outlasts_a_copy_and_a_new_process(sources):
    first = load(mix(sources, [1, 1, 4], 48))
    steps(first, 3)
    changed = mix(sources, [4, 1, 1], 48)
    whole, killed = (load(changed, state=first.state_dict(), allow_changes=True) for _ in range(2))
    assert steps(killed) == steps(whole)
    other = pickle.loads(pickle.dumps(killed))
    killed._feed.process.kill()
    killed._feed.process.wait()
    assert steps(killed) == steps(other) == steps(whole) != steps(load(changed).epoch(1))
    assert killed.state_dict() == whole.state_dict()


def test_a_loader_that_has_read_ahead_takes_a_change(sources):
    first = load(mix(sources, [1, 1, 4], 48))
    steps(first)
    used, new = (load(mix(sources, [4, 1, 1], 48), allow_changes=True) for _ in range(2))
    steps(used)
    for loader in used, new:
        loader.load_state_dict(first.state_dict())
    assert steps(used) == steps(new)


def test_a_change_takes_effect_where_the_state_was(sources):
    first = load(mix(sources, [1, 1, 4], 48))
    steps(first, 1)
    skipping, reading = (
        load(mix(sources, [4, 1, 1], 48), state=first.state_dict(), allow_changes=True) for _ in range(2)
    )
    skipping.set_epoch(1)
    steps(reading)
    assert steps(skipping) == steps(reading)


def test_a_refusal_names_the_change_and_keeps_the_position(sources):
    first = load(mix(sources, [1, 1, 1]))
    steps(first, 3)
    state = first.state_dict()
    saved = copy.deepcopy(state)
    second = load(mix({"web": sources["web"], "code": sources["code"]}, [1, 1]))
    steps(second, 2)
    before = second.state_dict()
    with pytest.raises(ValueError, match=r'the saved state is from .* source "math" was removed.* allow_changes'):
        second.load_state_dict(state)
    assert (state, second.state_dict()) == (saved, before)


@pytest.mark.parametrize("inside_loop", [False, True])
def test_files_are_appended_between_epochs(tmp_path, inside_loop):
    first, part = load(put(tmp_path / "d", 0, 3)), load(Dataset(tmp_path / "d").split(0.5)[0])
    steps(first, 5 if inside_loop else None)
    steps(part)
    put(tmp_path / "d", 60, 1)
    with pytest.raises(ValueError, match="has grown by 20 rows.* allow_changes"):
        load(tmp_path / "d", state=first.state_dict())
    second = load(tmp_path / "d", state=first.state_dict(), allow_changes=True)
    assert not inside_loop or steps(second) == []  # this iteration only finishes the saved epoch
    assert steps(second) == steps(load(tmp_path / "d").epoch(1))
    with pytest.raises(ValueError, match="as a separate source"):
        load(Dataset(tmp_path / "d").split(0.5)[0], state=part.state_dict(), allow_changes=True)


def test_packed_sources_go_on(tmp_path):
    packed = {}
    for i, name in enumerate(["web", "code"]):
        pq.write_table(
            pa.table({"input_ids": [[1000 * i + k] * 4 for k in range(1, 121)]}), tmp_path / f"{name}.parquet"
        )
        packed[name] = tmp_path / f"{name}.parquet"
    first = load(mix(packed, [3, 1]).pack(8), 4)
    tokens = [t for batch in islice(first, 10) for t in batch["input_ids"].flat]
    second = load(mix(dict(reversed(packed.items())), [5, 3]).pack(8), 4, first.state_dict(), allow_changes=True)
    tokens += [t for batch in second for t in batch["input_ids"].flat]
    assert len(tokens) == 960
    assert set(Counter(tokens).values()) == {4}


def test_names_stay_text(sources):
    name = 'a "b" over course/1 ; Config.Seed\n{'
    data = {name: sources["web"], "é": sources["code"]}
    first = load(mix(data, [1, 1]))
    steps(first, 1)
    assert steps(load(mix(data, [1, 1]), state=first.state_dict()), 1) == steps(first.epoch(0, 1), 1)
    with pytest.raises(ValueError, match=r"Config\.Seed.* was removed"):
        load(mix({"é": sources["code"]}, [1]), state=first.state_dict())


def test_wrong_names_and_weights(sources):
    with pytest.raises(TypeError, match="Source names .* but got 0"):
        mix({0: sources["web"]}, [1])
    with pytest.raises(ValueError, match="keys of weights.*do not match the source names"):
        mix(sources, {"web": 1})
    with pytest.raises(ValueError, match="3 sources and 2 weights"):
        mix(sources, [1, 1])


def test_a_python_dataset_grows_between_epochs():
    first = load(list(range(24)), num_workers=0)
    list(first)
    second = load(list(range(30)), state=first.state_dict(), num_workers=0, allow_changes=True)
    assert [batch.tolist() for batch in second] == [
        batch.tolist() for batch in load(list(range(30)), num_workers=0).epoch(1)
    ]


def test_a_state_that_is_loaded_during_a_pass_holds_for_the_next(sources):
    first = load(mix(sources, [1, 1, 4], 48))
    steps(first)
    changed = mix(sources, [4, 1, 1], 48)
    during = load(changed, allow_changes=True)
    for batch in during:
        if batch.index == 3:
            during.load_state_dict(first.state_dict())
    assert steps(during) == steps(load(changed, state=first.state_dict(), allow_changes=True))
