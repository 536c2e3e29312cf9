"""Check that AllRanks, Lightning and Fabric save the loader states of all ranks."""

import json
import logging
import os
import warnings
from contextlib import nullcontext
from datetime import timedelta
from itertools import islice
from pathlib import Path

import lightning
import pytest
import torch
import torch.distributed as dist
from lightning.pytorch.callbacks import Callback, ModelCheckpoint
from lightning.pytorch.plugins.environments import LightningEnvironment
from torch.utils.data import DistributedSampler, RandomSampler

import shardfeed
from common import fork_ranks
from shardfeed import AllRanks, Loader, Stream, consumed
from shardfeed._frameworks import lightning_gathering

logging.getLogger("lightning.pytorch").setLevel(logging.ERROR)


class ExternalLaunchEnvironment(LightningEnvironment):
    creates_processes_externally = True

    def global_rank(self):
        return int(os.environ["RANK"])


class SaveOnException(Callback):
    def on_exception(self, trainer, *arguments):
        trainer.save_checkpoint("failed.ckpt")


def load(batch_size=2, **options):
    return Loader(Stream("data", dict, window=4), batch_size, num_workers=0, **options)


def take_ids(batches, steps):
    return [batch["id"].tolist() for batch in islice(batches, steps)]


def bookmark_fields(*states):
    return {word for state in states for word in state["bookmarks"].split()}


def gather_states(state):
    states = [None, None]
    dist.all_gather_object(states, state)
    return states


def check_mismatched_ranks_and_timeouts(rank):
    with load(timeout=60) as loader:
        share = [batch[2 * rank :][:2] for batch in WANT]
        batches = iter(loader)
        assert take_ids(batches, 1 + rank) == share[: 1 + rank]
        with pytest.raises(ValueError, match="rank 1 has batch=2, but rank 0 has batch=1"):
            AllRanks(loader).state_dict()
        take_ids(batches, 1 - rank)

        dist.barrier()
        short_timeout_group = dist.new_group(timeout=timedelta(seconds=2))
        if rank == 1:
            with pytest.raises(RuntimeError, match="Timed out after 2 s waiting for rank 0 of 2"):
                AllRanks(loader, short_timeout_group).state_dict()
        dist.barrier()
        if rank == 0:
            with pytest.raises(RuntimeError, match="Timed out after 0.1 s waiting for rank 1 of 2"):
                AllRanks(shardfeed.DataLoader(range(4), timeout=0.1)).state_dict()
        dist.barrier()

        state = AllRanks(loader).state_dict()
        assert gather_states(state) == [state, state] and state.keys() == loader.state_dict().keys()
        assert (
            bookmark_fields(state)
            == bookmark_fields(*gather_states(loader.state_dict()))
            != bookmark_fields(loader.state_dict())
        )
        assert consumed(state)[0]["rows"] == 8
        assert take_ids(batches, 2) == share[2:4]


def check_custom_sampler(rank):
    def make(seed):
        return Loader(
            range(40), 2, sampler=RandomSampler(range(40), generator=torch.Generator().manual_seed(seed)), num_workers=0
        )

    with make(rank) as first, make(rank) as second, make(0) as wrong:
        batches = iter(first)
        next(batches)
        state = json.loads(json.dumps(AllRanks(first).state_dict()))
        assert state.keys() == second.state_dict().keys()
        AllRanks(second).load_state_dict(state)
        assert [batch.tolist() for batch in second] == [batch.tolist() for batch in batches]
        AllRanks(wrong).load_state_dict(state)
        if rank == 1:  # rank 0's state alone would not reveal the wrong seed
            with pytest.raises(ValueError, match="sampler"):
                next(iter(wrong))


def check_dataloader(rank):
    def make():
        return shardfeed.DataLoader(range(40), 2, shuffle=True, generator=torch.Generator().manual_seed(rank))

    first = make()
    batches = iter(first)
    next(batches)
    states = AllRanks(first).state_dict(), gather_states(first.state_dict())
    rest = [batch.tolist() for batch in batches]
    for state in states:
        second = make()
        AllRanks(second).load_state_dict(state)
        assert [batch.tolist() for batch in second] == rest

    uneven = shardfeed.DataLoader(range(40), 2, sampler=DistributedSampler(range(40)))
    list(islice(uneven, 1 + rank))
    with pytest.raises(ValueError, match="rank 1 has consumed 2 batches and rank 0 has consumed 1"):
        AllRanks(uneven).state_dict()


def fit(loader, steps, callback, path=None, fails=False):
    seen = []

    class Model(lightning.LightningModule):
        def training_step(self, batch):
            seen.append(batch["id"].tolist())
            return self.weight.sum()

        def on_train_batch_end(self, *arguments):
            if fails:
                # Lightning would wait at a barrier after writing the checkpoint.
                self.trainer.strategy.barrier = lambda *_: None
                raise ZeroDivisionError

        def configure_optimizers(self):
            return torch.optim.SGD(self.parameters(), 0.001)

    model = Model()
    model.weight = torch.nn.Parameter(torch.ones(1))
    ranks = dict(devices=2, strategy="ddp", plugins=ExternalLaunchEnvironment()) if dist.is_initialized() else {}
    quiet = dict(
        logger=False,
        enable_progress_bar=False,
        enable_model_summary=False,
        enable_checkpointing=isinstance(callback, ModelCheckpoint),
    )
    trainer = lightning.Trainer(accelerator="cpu", callbacks=callback, max_steps=steps, **ranks, **quiet)
    trainer.fit(model, loader, ckpt_path=path)
    return seen


def read_loader_state(path):
    return torch.load(path)["loops"]["fit_loop"]["state_dict"]["combined_loader"][0]


def check_lightning(rank):
    with load() as loader:
        fit(loader, 5, ModelCheckpoint("lightning", "{step}", every_n_train_steps=5))
        assert bookmark_fields(read_loader_state("lightning/step=5.ckpt")) == bookmark_fields(
            *gather_states(loader.state_dict())
        )

        fabric = lightning.Fabric(accelerator="cpu", devices=2, strategy="ddp", plugins=ExternalLaunchEnvironment())
        fabric.launch()
        fabric.save("fabric.ckpt", {"loader": loader})
        assert torch.load("fabric.ckpt", weights_only=True)["loader"] == read_loader_state("lightning/step=5.ckpt")

    wrapped = fabric.setup_dataloaders(shardfeed.DataLoader(range(40), 2))
    next(iter(wrapped))
    assert f"{rank}:{wrapped.state_dict()['position']}" in AllRanks(wrapped).state_dict()["position"].split()

    lightning_gathering._INTERRUPT_TIMEOUT = 0.1
    with load() as loader:
        with (
            pytest.raises(ZeroDivisionError),
            pytest.warns(UserWarning, match="only one rank.*an exception interrupted") if rank == 0 else nullcontext(),
        ):
            fit(loader, 1, SaveOnException() if rank == 0 else None, fails=True)
        assert rank == 1 or read_loader_state("failed.ckpt") == loader.state_dict()


def check_two_ranks(rank, world):
    dist.init_process_group("gloo")
    check_mismatched_ranks_and_timeouts(rank)
    check_custom_sampler(rank)
    check_dataloader(rank)
    check_lightning(rank)


def check_resume_on_one_rank(rank, world):
    """Check that a two-rank checkpoint from ModelCheckpoint resumes on one rank without a warning.

    shardfeed recommends this checkpoint when it warns that only one rank's state was saved.
    """
    warnings.filterwarnings(
        "error", ".*(rank|world size|rows|shuffle order|not resume from the saved position)", UserWarning
    )
    with load(4) as loader:
        assert fit(loader, 8, None, "lightning/step=5.ckpt") == WANT[5:8]


Path("data").mkdir()
for file in range(8):
    Path("data", f"{file}.jsonl").write_text("".join(f'{{"id": {100 + 10 * file + row}}}\n' for row in range(10)))
WANT = take_ids(load(4), 8)
fork_ranks(check_two_ranks, 2)
fork_ranks(check_resume_on_one_rank, 1)
