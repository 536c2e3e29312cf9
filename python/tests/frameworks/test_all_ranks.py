"""AllRanks merges the states of all ranks into one, and a Loader can take its rank from a DeviceMesh."""

import json

import pytest

from shardfeed import AllRanks, Stream
from shardfeed._loading.states import state_for_rank, merge_states
from stream_data import load, take, write_files


def test_states_are_gathered_from_all_ranks(launch, tmp_path):
    launch(tmp_path, "on_all_ranks.py", "torch", "lightning")


def test_device_mesh_with_distributed_checkpoint(launch, tmp_path):
    pytest.importorskip("torch")
    launch(tmp_path, "on_meshes.py")


def test_single_rank_works_without_process_group(tmp_path):
    write_files(tmp_path)
    with load(Stream(tmp_path)) as first, load(Stream(tmp_path)) as second:
        take(first, 3)
        state = json.loads(json.dumps(AllRanks(first).state_dict(back=1)))
        assert state == first.state_dict(back=1)
        AllRanks(second).load_state_dict(state)
        assert take(second, 2)[1:] == take(first, 1)


def test_multiple_ranks_without_process_group_raise(tmp_path):
    write_files(tmp_path)
    with load(Stream(tmp_path), rank=0, world_size=2) as loader:
        assert AllRanks(loader).state_dict()["batch"] == 0
        take(loader, 1)
        with pytest.raises(ValueError, match="has world size 2, but states were gathered from only 1"):
            AllRanks(loader).state_dict()


def test_all_ranks_requires_a_shardfeed_loader():
    with pytest.raises(TypeError, match="Expected a shardfeed.Loader .* but got <class 'list'>"):
        AllRanks([])


def test_processes_that_share_a_rank_need_the_same_indices():
    def state(rank, indices):
        return {
            "epoch": 0,
            "batch": 3,
            "order": "sampler epoch=0",
            "seed": 0,
            "rank": rank,
            "world_size": 2,
            "indices": indices,
        }

    whole = merge_states({0: state(0, "aa"), 1: state(0, "aa"), 2: state(1, "bb"), 3: state(1, "bb")})
    assert (
        whole["order"] == "0: sampler epoch=0 rank=0 batch=3 indices=aa; 1: sampler epoch=0 rank=1 batch=3 indices=bb"
    )
    assert [state_for_rank(whole, rank)["order"][-2:] for rank in range(3)] == ["aa", "bb", "aa"]
    with pytest.raises(ValueError, match="Process 1 shares rank=0"):
        merge_states({0: state(0, "aa"), 1: state(0, "bb")})
