"""Tests for resuming a Stream with a different global batch size."""

from itertools import islice

import pytest

from shardfeed import Stream
from stream_data import flat, make_rank_loaders, take_global_batches, write_files

pytestmark = pytest.mark.filterwarnings("ignore:.*ranks share the")


@pytest.fixture(scope="module")
def web(tmp_path_factory):
    folder = tmp_path_factory.mktemp("web")
    write_files(folder)
    return folder


def resume_on_ranks(stream, world, global_batch, loaders):
    states = [loader.state_dict() for loader in loaders]
    loaders = make_rank_loaders(stream, world, global_batch)
    for loader in loaders:
        loader.load_state_dict(states)
    return loaders


def read_rest_of_epoch(loaders):
    return flat(batch["id"][: len(batch["id"]) - batch.padded].tolist() for loader in loaders for batch in loader)


def test_batch_size_change_continues_from_lane_position(web):
    stream = Stream(web, lanes=1, window=16)
    loaders = make_rank_loaders(stream, 1, 4)
    unbroken = flat(take_global_batches(make_rank_loaders(stream, 1, 4), 25))
    ids = flat(take_global_batches(loaders, 3))
    for world, global_batch in [(1, 3), (3, 9), (2, 10), (1, 4)]:
        loaders = resume_on_ranks(stream, world, global_batch, loaders)
        ids += flat(take_global_batches(loaders, 2))
    assert len(set(ids)) == len(ids) == 64
    # The positions in the global batch take rows from the lane in turn, so one may be a round ahead of another.
    assert set(unbroken[:56]) <= set(ids) <= set(unbroken[:72])


@pytest.mark.parametrize("steps", [1, 5, 12, 13])
def test_batch_size_change_preserves_rows_per_epoch(web, steps):
    stream = Stream(web, lanes=1, window=16, length=50)
    before = make_rank_loaders(stream, 2, 4)
    ids = read_rest_of_epoch([islice(loader, steps) for loader in before])
    loaders = resume_on_ranks(stream, 3, 9, before)
    loaders = resume_on_ranks(stream, 3, 9, loaders)
    ids += read_rest_of_epoch(loaders)
    assert len(ids) == 50
    assert len(loaders[0]) == 6
    ids += read_rest_of_epoch(resume_on_ranks(stream, 1, 7, loaders))
    assert len(set(ids)) == len(ids) == 100
