"""Check that tensor-parallel ranks in a DeviceMesh get the same rows, and that checkpoints are resharded."""

import copy
import json
import pickle
import warnings
from itertools import islice
from pathlib import Path

import pytest
import torch
import torch.distributed as dist
import torch.distributed.checkpoint as dcp
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.fsdp import fully_shard
from torch.utils.data import RandomSampler

from common import fork_ranks
from shardfeed import AllRanks, DataLoader, Loader, Stream, consumed

STEPS = 40
transformed = []


def tokenize(row):
    transformed.append(row["id"])
    return {"input_ids": [row["id"]] * 4}


def load(world, **options):
    return Loader(Stream("data", tokenize, window=4, lanes=4).pack(4), 12 // world, num_workers=0, **options)


def take_ids(batches, steps):
    return [batch["input_ids"][:, 0].tolist() for batch in islice(batches, steps)]


def expected_batches(rank, world):
    return [batch[12 // world * rank :][: 12 // world] for batch in WANT]


class AppState:
    """Application state that wraps a loader, as in PyTorch's distributed checkpoint recipe."""

    def __init__(self, loader):
        self.loader = AllRanks(loader)

    def state_dict(self):
        return {"data": self.loader.state_dict()}

    def load_state_dict(self, state):
        self.loader.load_state_dict(state["data"])


def count_mesh_warnings(**options):
    with warnings.catch_warnings(record=True) as caught, Loader(range(8), num_workers=0, **options) as loader:
        warnings.simplefilter("always")
        list(loader)
        list(loader)
    return sum("device mesh" in str(warning.message) for warning in caught)


def check_four_ranks(rank, world):
    dist.init_process_group("gloo")
    init_device_mesh("cpu", (2, 2), mesh_dim_names=("dp_replicate", "dp_shard"))
    hsdp = init_device_mesh("cpu", (2, 2), mesh_dim_names=("across", "within"))
    model = fully_shard(torch.nn.Linear(2, 2), mesh=hsdp)
    assert count_mesh_warnings() == 0 and model.weight.device_mesh == hsdp

    mesh = init_device_mesh("cpu", (2, 1, 2), mesh_dim_names=("replicate", "shard", "tp"))
    assert count_mesh_warnings() == 1
    assert f"rank {rank} of 4" in repr(Loader(range(8), mesh=hsdp))
    for options, error, message in [
        ({"mesh": mesh}, ValueError, "dimension 'tp'"),
        ({"mesh": mesh["replicate"], "rank": 0}, ValueError, "mesh cannot be combined with rank"),
        ({"mesh": mesh.get_group("replicate")}, TypeError, "mesh must be .* but got ProcessGroup"),
    ]:
        with pytest.raises(error, match=message):
            Loader(range(8), **options)

    with load(2, mesh=mesh["replicate", "shard"]) as loader:
        assert take_ids(loader, STEPS) == expected_batches(rank // 2, 2)[:STEPS]
        dcp.async_save({"app": AppState(loader)}, checkpoint_id="of-four").result()
        with pytest.warns(UserWarning, match="Save shardfeed.AllRanks"):
            dcp.save({"loader": loader}, checkpoint_id="bare")
        with copy.copy(loader) as other:
            assert take_ids(other, 1) == expected_batches(rank // 2, 2)[STEPS:][:1]
        pickles = [pickle.dumps(loader)]
    dist.broadcast_object_list(pickles)
    if rank > 0:
        with pytest.raises(ValueError, match=r"device mesh on rank 0 \(world size 4\)"):
            pickle.loads(pickles[0]).state_dict()


def check_map_style_loaders(rank):
    def make_sampler():
        return RandomSampler(range(40), generator=torch.Generator().manual_seed(rank))

    makers = {
        "counted": lambda: Loader(range(40), 2, num_workers=0),
        "sampler": lambda: Loader(range(40), 2, sampler=make_sampler(), num_workers=0),
        "dataloader": lambda: DataLoader(range(40), 2, sampler=make_sampler()),
    }
    for name, make in makers.items():
        with make() as first, make() as second:
            batches = iter(first)
            next(batches)
            dcp.save({"loader": AllRanks(first)}, checkpoint_id=name)
            dcp.load({"loader": AllRanks(second)}, checkpoint_id=name)
            assert [batch.tolist() for batch in second] == [batch.tolist() for batch in batches], name


def check_two_ranks(rank, world):
    dist.init_process_group("gloo")
    with load(2) as loader:
        transformed.clear()
        dcp.load({"app": AppState(loader)}, checkpoint_id="of-four")
        assert consumed(AllRanks(loader).state_dict())[0]["tokens"] == STEPS * 12 * 4
        assert take_ids(loader, 2) == expected_batches(rank, 2)[STEPS:][:2]
        # Resuming must not replay the earlier rows.
        assert set(transformed).isdisjoint(row for batch in WANT[: STEPS // 2] for row in batch)
        dcp.save({"loader": AllRanks(loader)}, checkpoint_id="of-two")
    check_map_style_loaders(rank)
    mesh = init_device_mesh("cpu", (1, 2), mesh_dim_names=("dp", "tp"))
    assert (count_mesh_warnings(), count_mesh_warnings(mesh=mesh["dp"])) == (1, 0)


def check_one_rank(rank, world):
    for path, step in ("of-two", STEPS + 2), ("bare", STEPS):
        with load(1) as loader:
            dcp.load({"loader": AllRanks(loader)}, checkpoint_id=path)
            assert take_ids(loader, 1) == WANT[step:][:1]


Path("data").mkdir()
for file in range(4):
    Path("data", f"{file}.jsonl").write_text(
        "".join(json.dumps({"id": 1 + 1000 * file + row}) + "\n" for row in range(1000))
    )
WANT = take_ids(load(1), STEPS + 3)
fork_ranks(check_four_ranks, 4)
fork_ranks(check_two_ranks, 2)
fork_ranks(check_one_rank, 1)
