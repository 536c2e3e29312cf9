"""Loader.skip skips batches and advances the saved state accordingly."""

import pytest

from shardfeed import Dataset, Stream, consumed, mix
from stream_data import load, take, write_files

pytestmark = pytest.mark.filterwarnings("error::UserWarning")


@pytest.fixture(params=["dataset", "epochs", "endless"])
def make(request, tmp_path):
    """Return a function that creates a Loader, which is either infinite or has 10 batches per epoch."""
    write_files(tmp_path)
    data = (
        Dataset(tmp_path).select(range(20))
        if request.param == "dataset"
        else Stream(tmp_path, length=20 if request.param == "epochs" else None)
    )
    return lambda: load(data, 2, accumulation=2)


def test_skip_after_load_state_dict(make):
    want, first = take(make(), 32), make()
    take(first, 3)
    for skipped in 1, 7, 24:
        second, third = make(), make()
        second.load_state_dict(first.state_dict())
        second.skip(skipped - 1)
        second.skip(1)
        third.load_state_dict(second.state_dict())
        assert take(second, 5) == take(third, 5) == want[3 + skipped :][:5]


def test_skip_during_iteration(make):
    want, loader, seen = take(make(), 30), make(), []
    while len(seen) < 12:
        for batch in loader:
            seen.append(batch["id"].tolist())
            loader.skip({2: 3, 4: 3, 6: 12}.get(len(seen), 0))
            if len(seen) == 12:
                break
    assert seen == want[:2] + want[5:7] + want[10:12] + want[24:]


def test_skipped_rows_are_not_counted_as_consumed(tmp_path):
    write_files(tmp_path)
    loader = load(mix({"web": Stream(tmp_path)}, [1]), 2, accumulation=2)
    batches = iter(loader)
    for skipped in 0, 4, 3:
        loader.skip(skipped)
        next(batches)
    assert consumed([loader.state_dict()])["web"]["rows"] == 6


def test_inspecting_a_batch_does_not_change_state(make):
    want, first, second = take(make(), 9), make(), make()
    take(first, 4)
    second.load_state_dict(state := first.state_dict())
    for step in 7, 1:
        assert next(second.epoch(0, skip=step))["id"].tolist() == want[step]
    assert second.state_dict() == state
    assert take(second, 2) == want[4:6]


def test_set_epoch_to_a_skipped_epoch_warns():
    loader = load(range(8), 2)
    loader.skip(5)
    loader.set_epoch(0)
    with pytest.warns(UserWarning, match="state was saved in epoch 1"):
        next(iter(loader))


def test_skip_with_custom_sampler():
    loader = load(range(8), 2, sampler=range(8))
    with pytest.raises(ValueError, match="has only 4 batches left in epoch 0"):
        loader.skip(5)
    with pytest.raises(ValueError, match="batches must be .*, but got -1"):
        loader.skip(-1)
    loader.skip(1)
    batches = iter(loader)
    assert next(batches).tolist() == [2, 3]
    with pytest.raises(RuntimeError, match="custom sampler"):
        loader.skip(1)
    assert next(batches).tolist() == [4, 5]
