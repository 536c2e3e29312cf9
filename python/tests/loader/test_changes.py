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


def write_parquet_files(folder, first, files, rows=20):
    folder.mkdir(exist_ok=True)
    for start in range(first, first + files * rows, rows):
        pq.write_table(pa.table({"id": range(start, start + rows)}), folder / f"{start:05}.parquet")
    return folder


@pytest.fixture(scope="module")
def sources(tmp_path_factory):
    folder = tmp_path_factory.mktemp("changes")
    return {name: write_parquet_files(folder / name, 1000 * i, 12) for i, name in enumerate(["web", "code", "math"])}


def make_loader(data, batch_size=12, state=None, **options):
    loader = Loader(data, batch_size, as_="numpy", **options)
    if state is not None:
        loader.load_state_dict(json.loads(json.dumps(state)))
    return loader


def read_batch_ids(loader, n=None):
    return [batch["id"].tolist() for batch in islice(loader, n)]


def flatten(batches):
    return [i for batch in batches for i in batch]


@pytest.mark.parametrize("order", ["shuffled", "streaming:auto"])
def test_resume_with_changed_sources_and_world_size(sources, order):
    web, code, math = sources.values()
    first = make_loader(mix([web, code], [3, 1]), order=order)
    seen = flatten(read_batch_ids(first, 10))
    second = make_loader(
        mix({"web": web, "code": code, "math": math}, [1, 1, 2]),
        state=first.state_dict(),
        order=order,
        allow_changes=True,
    )
    seen += flatten(read_batch_ids(second, 10))
    last = mix({"math": math, "web": web}, {"web": 2, "math": 1}, 600)
    third = make_loader(last, state=second.state_dict(), order=order, allow_changes=True)
    state = third.state_dict()  # already includes the changed mixture
    rest = read_batch_ids(third, 15)
    assert Counter(i // 1000 for i in seen + flatten(rest)) == {0: 240, 1: 60, 2: 120}
    assert len(set(seen + flatten(rest))) == 420
    ranks = [read_batch_ids(make_loader(last, 4, state, order=order, rank=rank, world_size=3), 15) for rank in range(3)]
    assert [sorted(flatten(step)) for step in zip(*ranks)] == [sorted(step) for step in rest]


def test_weight_change_survives_pickling_and_reader_restart(sources):
    first = make_loader(mix(sources, [1, 1, 4], 48))
    read_batch_ids(first, 3)
    changed = mix(sources, [4, 1, 1], 48)
    whole, killed = (make_loader(changed, state=first.state_dict(), allow_changes=True) for _ in range(2))
    assert read_batch_ids(killed) == read_batch_ids(whole)
    other = pickle.loads(pickle.dumps(killed))
    killed._feed.process.kill()
    killed._feed.process.wait()
    assert (
        read_batch_ids(killed)
        == read_batch_ids(other)
        == read_batch_ids(whole)
        != read_batch_ids(make_loader(changed).epoch(1))
    )
    assert killed.state_dict() == whole.state_dict()


def test_weight_change_applies_after_prefetching(sources):
    first = make_loader(mix(sources, [1, 1, 4], 48))
    read_batch_ids(first)
    used, new = (make_loader(mix(sources, [4, 1, 1], 48), allow_changes=True) for _ in range(2))
    read_batch_ids(used)
    for loader in used, new:
        loader.load_state_dict(first.state_dict())
    assert read_batch_ids(used) == read_batch_ids(new)


def test_weight_change_takes_effect_at_saved_position(sources):
    first = make_loader(mix(sources, [1, 1, 4], 48))
    read_batch_ids(first, 1)
    skipping, reading = (
        make_loader(mix(sources, [4, 1, 1], 48), state=first.state_dict(), allow_changes=True) for _ in range(2)
    )
    skipping.set_epoch(1)
    read_batch_ids(reading)
    assert read_batch_ids(skipping) == read_batch_ids(reading)


def test_removed_source_raises_and_leaves_state_unchanged(sources):
    first = make_loader(mix(sources, [1, 1, 1]))
    read_batch_ids(first, 3)
    state = first.state_dict()
    saved = copy.deepcopy(state)
    second = make_loader(mix({"web": sources["web"], "code": sources["code"]}, [1, 1]))
    read_batch_ids(second, 2)
    before = second.state_dict()
    with pytest.raises(ValueError, match=r'the saved state is from .* source "math" was removed.* allow_changes'):
        second.load_state_dict(state)
    assert (state, second.state_dict()) == (saved, before)


@pytest.mark.parametrize("inside_loop", [False, True])
def test_files_can_be_appended_between_epochs(tmp_path, inside_loop):
    first, part = (
        make_loader(write_parquet_files(tmp_path / "d", 0, 3)),
        make_loader(Dataset(tmp_path / "d").split(0.5)[0]),
    )
    read_batch_ids(first, 5 if inside_loop else None)
    read_batch_ids(part)
    write_parquet_files(tmp_path / "d", 60, 1)
    with pytest.raises(ValueError, match="number of files is 4 instead of 3.* allow_changes"):
        make_loader(tmp_path / "d", state=first.state_dict())
    second = make_loader(tmp_path / "d", state=first.state_dict(), allow_changes=True)
    assert not inside_loop or read_batch_ids(second) == []  # this iteration only finishes the saved epoch
    assert read_batch_ids(second) == read_batch_ids(make_loader(tmp_path / "d").epoch(1))
    with pytest.raises(ValueError, match="as a separate source"):
        make_loader(Dataset(tmp_path / "d").split(0.5)[0], state=part.state_dict(), allow_changes=True)


def test_packed_mixture_resumes_with_new_weights(tmp_path):
    packed = {}
    for i, name in enumerate(["web", "code"]):
        pq.write_table(
            pa.table({"input_ids": [[1000 * i + k] * 4 for k in range(1, 121)]}), tmp_path / f"{name}.parquet"
        )
        packed[name] = tmp_path / f"{name}.parquet"
    first = make_loader(mix(packed, [3, 1]).pack(8), 4)
    tokens = [t for batch in islice(first, 10) for t in batch["input_ids"].flat]
    second = make_loader(mix(dict(reversed(packed.items())), [5, 3]).pack(8), 4, first.state_dict(), allow_changes=True)
    tokens += [t for batch in second for t in batch["input_ids"].flat]
    assert len(tokens) == 960
    assert set(Counter(tokens).values()) == {4}


def test_source_names_may_contain_special_characters(sources):
    name = 'a "b" over course/1 ; Config.Seed\n{'
    data = {name: sources["web"], "é": sources["code"]}
    first = make_loader(mix(data, [1, 1]))
    read_batch_ids(first, 1)
    assert read_batch_ids(make_loader(mix(data, [1, 1]), state=first.state_dict()), 1) == read_batch_ids(
        first.epoch(0, 1), 1
    )
    with pytest.raises(ValueError, match=r"Config\.Seed.* was removed"):
        make_loader(mix({"é": sources["code"]}, [1]), state=first.state_dict())


def test_mix_rejects_invalid_names_and_weights(sources):
    with pytest.raises(TypeError, match="Source names .* but got 0"):
        mix({0: sources["web"]}, [1])
    with pytest.raises(ValueError, match="keys of weights.*do not match the source names"):
        mix(sources, {"web": 1})
    with pytest.raises(ValueError, match="3 sources and 2 weights"):
        mix(sources, [1, 1])


def test_python_dataset_can_grow_between_epochs():
    first = make_loader(list(range(24)), num_workers=0)
    list(first)
    second = make_loader(list(range(30)), state=first.state_dict(), num_workers=0, allow_changes=True)
    assert [batch.tolist() for batch in second] == [
        batch.tolist() for batch in make_loader(list(range(30)), num_workers=0).epoch(1)
    ]


def test_state_loaded_while_iterating_applies_to_next_loop(sources):
    first = make_loader(mix(sources, [1, 1, 4], 48))
    read_batch_ids(first)
    changed = mix(sources, [4, 1, 1], 48)
    during = make_loader(changed, allow_changes=True)
    for batch in during:
        if batch.index == 3:
            during.load_state_dict(first.state_dict())
    assert read_batch_ids(during) == read_batch_ids(make_loader(changed, state=first.state_dict(), allow_changes=True))
