"""Check switching from torchdata's StatefulDataLoader to shardfeed's in Lightning, Fabric and Accelerate."""

import warnings

import lightning
import pytest
import torch
from accelerate import Accelerator, DataLoaderConfiguration
from lightning.pytorch.callbacks import ModelCheckpoint
from lightning.pytorch.plugins.environments import TorchElasticEnvironment
from torch.utils.data import DistributedSampler, RandomSampler
from torchdata.stateful_dataloader import StatefulDataLoader as TorchdataLoader

from common import fork_ranks
from shardfeed import DataLoader, StatefulDataLoader
from wrong_resumes import refused_then_accepted

ROWS = range(24)


def fit(loaders, folder=None, resume=None):
    seen = []

    class Module(lightning.LightningModule):
        def training_step(self, batch):
            seen.append(torch.cat(batch).tolist())
            return self.weight.sum()

        def configure_optimizers(self):
            return torch.optim.SGD(self.parameters(), 0.1)

    module = Module()
    module.weight = torch.nn.Parameter(torch.ones(1))
    savers = (
        [
            ModelCheckpoint(folder, "{step}", every_n_train_steps=2, save_top_k=-1),
            ModelCheckpoint(folder, "{epoch}", save_top_k=-1),
        ]
        if folder
        else []
    )
    quiet = dict(logger=False, enable_progress_bar=False, enable_model_summary=False, enable_checkpointing=bool(folder))
    lightning.Trainer(accelerator="cpu", max_epochs=3, callbacks=savers, **quiet).fit(module, loaders, ckpt_path=resume)
    return seen


def check_lightning(rank, world):
    warnings.filterwarnings("error", ".*(shardfeed|the sampler)")
    kinds = {
        "shuffled": lambda cls: [cls(ROWS, 6, shuffle=True)],
        "sharded": lambda cls: [cls(ROWS, 3, sampler=DistributedSampler(ROWS, 2, 1))],
        "mixed": lambda cls: [DataLoader(ROWS, 6, shuffle=True), cls(ROWS, 6, shuffle=True)],
    }
    for name, make in kinds.items():
        whole = fit(make(TorchdataLoader), name)
        for point, done in {"step=2": 2, "step=4": 4, "epoch=0": 4, "step=6": 6}.items():
            rest = fit(make(StatefulDataLoader), resume=f"{name}/{point}.ckpt")
            assert rest == whole[done:], (name, point, rest, whole)
    for name, size in ("shuffled", 6), ("sharded", 3):  # load_state_dict rejects the first state, and iter the second
        refused_then_accepted(
            "cannot resume in the middle.*state saved by torchdata",
            lambda name=name, size=size: fit(
                [StatefulDataLoader(ROWS, size, sampler=RandomSampler(ROWS))], resume=f"{name}/step=6.ckpt"
            ),
        )


def check_fabric(rank, world):
    fabric = lightning.Fabric(accelerator="cpu", devices=world, strategy="ddp", plugins=TorchElasticEnvironment())
    fabric.launch()
    theirs = TorchdataLoader(ROWS, 3, sampler=DistributedSampler(ROWS, shuffle=False))
    batches = iter(theirs)
    next(batches)
    loader = StatefulDataLoader(ROWS, 3)
    loader.load_state_dict(theirs.state_dict())
    assert [batch.tolist() for batch in fabric.setup_dataloaders(loader)] == [batch.tolist() for batch in batches]


def check_accelerate(rank, world):
    accelerator = Accelerator(dataloader_config=DataLoaderConfiguration(use_stateful_dataloader=True))
    next(iter(accelerator.prepare(torch.utils.data.DataLoader(ROWS, 3))))
    accelerator.save_state("accelerate")
    accelerator = Accelerator()
    accelerator.prepare(StatefulDataLoader(ROWS, 3))
    with pytest.warns(UserWarning, match="position cannot be restored"):
        accelerator.load_state("accelerate")


fork_ranks(check_fabric, 2)
fork_ranks(check_accelerate, 1)
fork_ranks(check_lightning, 1)
