import json
import subprocess

import numpy
import pytest

from shardfeed import Batch, Loader


def numbers(batch):
    """The rows of a batch, by what their images say."""
    return numpy.asarray(batch["image"]).reshape(-1, 4).copy().view("<u4")[:, 0].tolist()


def make(data, batch_size=1, **options):
    return Loader(data, batch_size, as_="numpy", **options)


def ordered(command, data, *flags):
    out = subprocess.run([command, "sample", "--data", data, *map(str, flags)], check=True, capture_output=True)
    return list(map(int, out.stdout.split()))


def test_batches(table):
    loader = make(table(1000), 64)
    assert len(loader) == 16
    seen = []
    for index, batch in enumerate(loader):
        assert isinstance(batch, Batch) and list(batch) == ["image", "label"]
        assert (batch.epoch, batch.index, batch.padded) == (0, index, 0)
        assert batch["image"].shape == (len(batch.samples), 2, 2)
        assert batch.samples.dtype == numpy.int64
        assert numbers(batch) == batch.samples.tolist()
        assert (batch["label"] == batch.samples % 251).all()
        seen += numbers(batch)
    assert index == 15 and len(batch["label"]) == 1000 - 15 * 64
    assert sorted(seen) == list(range(1000))


@pytest.mark.parametrize("world", [1, 2, 3])
@pytest.mark.parametrize("order, name", [("shuffled", "keyed"), ("torch", "torch"), ("interleaved", "lanes")])
@pytest.mark.parametrize("tail", ["pad", "drop", "uneven"])
def test_order_is_that_of_the_command(command, table, world, order, name, tail):
    data = table(1000)
    for rank in range(world):
        loader = make(data, 12 // world, rank=rank, world_size=world, order=order, tail=tail, seed=7)
        for epoch in range(2):
            flags = ["--world", world, "--rank", rank, "--seed", 7, "--order", name, "--tail", tail]
            want = ordered(command, data, *flags, "--epoch", epoch, "--global", 12)
            batches = list(loader)
            assert sum((numbers(b) for b in batches), []) == want
            assert len(batches) == len(loader)
            assert sum(b.padded for b in batches) == (tail == "pad" and rank >= 1000 % world > 0)


def test_columns(table):
    batch = next(iter(make(table(10), 2, columns=["label", "image"])))
    assert list(batch) == ["label", "image"]
    assert list(next(iter(make(table(10), 2, columns=["label"])))) == ["label"]


def test_not_shuffled(table):
    loader = make(table(10), 4, shuffle=False)
    for _ in range(2):
        assert [numbers(b) for b in loader] == [[0, 1, 2, 3], [4, 5, 6, 7], [8, 9]]


@pytest.mark.parametrize("tail", ["pad", "drop", "uneven"])
def test_drop_last(table, tail):
    # 31 rows in batches of 4 on 3 ranks: only 2 global batches are whole.
    for rank in range(3):
        loader = make(table(31), 4, drop_last=True, rank=rank, world_size=3, tail=tail)
        assert len(loader) == len(list(loader)) == 2
    # 35 rows: the ranks differ in the last batch.
    assert {len(make(table(35), 4, drop_last=True, rank=r, world_size=3, tail="uneven")) for r in range(3)} == {2}


def test_fewer_rows_than_a_batch(table):
    assert len(list(make(table(3), 100))) == 1
    loader = make(table(3), 100, drop_last=True)
    assert len(loader) == 0 and list(loader) == [] and list(loader) == []


def epochs(loader, n=1):
    return [[b.epoch for b in loader][0] for _ in range(n)]


def test_each_pass_is_the_next_epoch(table):
    loader = make(table(100), 10)
    iter(loader), iter(loader)  # this does nothing
    assert epochs(loader, 2) == [0, 1]
    for batch in loader:
        break  # a pass that is not finished counts, too
    assert batch.epoch == 2
    assert epochs(loader) == [3]
    loader.set_epoch(7)
    assert epochs(loader, 2) == [7, 8]
    loader.set_epoch(0)
    assert epochs(loader) == [0]


def test_named_epoch(table):
    loader = make(table(100), 10)
    first = iter(loader)
    next(first)
    state = loader.state_dict()
    peek = [b.samples.tolist() for b in loader.epoch(5, skip=8)]
    assert loader.state_dict() == state
    assert next(first).index == 1
    loader.set_epoch(5)
    assert [b.samples.tolist() for b in loader][8:] == peek
    assert list(loader.epoch(5, skip=10)) == list(loader.epoch(5, skip=11)) == []


def position(loader):
    state = loader.state_dict()
    return state["epoch"], state["batch"]


def test_state(table):
    loader = make(table(100), 10)
    assert position(loader) == (0, 0)
    whole = {}
    states = []
    for _ in range(3):
        for batch in loader:
            whole[batch.epoch, batch.index] = batch.samples.tolist()
            assert position(loader) == (batch.epoch, batch.index + 1)
            states.append(json.loads(json.dumps(loader.state_dict())))
        assert position(loader) == (batch.epoch + 1, 0)
        states.append(loader.state_dict())
    for state in states:
        again = make(table(100), 10)
        again.load_state_dict(state)
        assert again.state_dict() == state
        again.set_epoch(state["epoch"])  # keeps the position
        assert again.state_dict() == state
        got = {(b.epoch, b.index): b.samples.tolist() for b in again}
        assert got == {
            k: v for k, v in whole.items() if k[0] == state["epoch"] and k[1] >= state["batch"]
        } or state["epoch"] == 3
        assert len(got) == 10 - state["batch"] and len(again) == 10
        assert next(iter(again)).epoch == state["epoch"] + 1


def test_state_after_break(table):
    loader = make(table(100), 10)
    for batch in loader:
        if batch.index == 3:
            break
    assert position(loader) == (0, 4)
    loader.load_state_dict(loader.state_dict())
    assert next(iter(loader)).index == 4


def test_state_of_2_ranks_goes_on_with_3(table):
    data = table(1000)

    def run(world, state=None, stop=None):
        """The rows of each global step."""
        loaders = [make(data, 12 // world, rank=r, world_size=world, seed=3) for r in range(world)]
        for loader in loaders:
            if state:
                loader.load_state_dict(state)
        steps = []
        for batches in zip(*loaders):
            rows = numpy.zeros(12, int) - 1
            for rank, batch in enumerate(batches):
                kept = len(batch.samples) - batch.padded
                rows[rank : rank + world * kept : world] = numbers(batch)[:kept]
            steps.append(rows.tolist())
            if len(steps) == stop:
                break
        return steps, loaders[0].state_dict()

    whole, _ = run(1)
    begin, state = run(2, stop=30)
    end, _ = run(3, json.loads(json.dumps(state)))
    assert begin + end == whole


def test_state_of_another_run(table):
    state = {**make(table(100), 10).state_dict(), "batch": 1}
    for other, what in [
        (make(table(100), 4), "batch_size"),
        (make(table(100), 10, seed=1), "seed"),
        (make(table(100), 10, order="torch"), "order"),
        (make(table(10), 10), "changed from 100 to 10 rows"),
        (make(table(100), 10, tail="drop"), "tail"),
    ]:
        with pytest.raises(ValueError, match=what):
            other.load_state_dict(state)
    make(table(100), 10).load_state_dict({"epoch": 1, "batch": 2})


def test_collate(table):
    loader = make(table(10), 5, collate_fn=lambda batch: (batch["image"].sum(), batch.index))
    assert [index for _, index in loader] == [0, 1]


@pytest.mark.parametrize("workers, factor", [(0, None), (1, 1), (4, 1), (2, 8), (None, 3)])
def test_workers(table, workers, factor):
    loader = make(table(1000), 3, num_workers=workers, prefetch_factor=factor)
    assert sorted(sum((numbers(b) for b in loader), [])) == list(range(1000))


def test_place(table, monkeypatch):
    monkeypatch.setenv("RANK", "1")
    monkeypatch.setenv("WORLD_SIZE", "2")
    assert len(make(table(100), 10)) == 5
    assert len(make(table(100), 10, rank=0, world_size=1)) == 10
    assert next(iter(make(table(100), 1, shuffle=False))).samples == [1]


def test_epoch_named_in_the_loop(table):
    loader = make(table(100), 10)
    for batch in loader:
        if batch.index == 5:
            loader.set_epoch(7)
        else:
            assert position(loader) == (0, batch.index + 1)
    assert position(loader) == (7, 0)
    assert epochs(loader) == [7]


def test_two_loops_at_once(table):
    loader = make(table(100), 10)
    first, second = iter(loader), iter(loader)
    assert [(next(first).epoch, next(second).epoch) for _ in range(10)] == [(0, 1)] * 10
    assert position(loader) == (1, 10)
