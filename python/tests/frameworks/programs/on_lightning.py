"""Check training, resuming and evaluation in Lightning, with Loaders that are created before fit."""

import gc
import multiprocessing
import os
import runpy

import lightning
import torch
from lightning.pytorch.callbacks import ModelCheckpoint
from lightning.pytorch.strategies import DDPStrategy
from torch.utils.data import BatchSampler, DistributedSampler

from common import report_passed, expected_batches
from shardfeed import Loader
from with_lightning import Model


class RowCheckingModel(Model):
    """A model that asserts that each rank receives the expected training and validation rows."""

    def __init__(self, first=0):
        super().__init__()
        self.first, self.trained = first, []

    def on_train_batch_start(self, batch, index):
        self.trained.append(batch.samples.tolist())

    def on_train_end(self):
        assert self.trained == expected_batches(self.global_rank, self.trainer.world_size)[self.first :]

    def on_validation_start(self):
        self.validated = []

    def on_validation_batch_start(self, batch, index):
        self.validated += batch.samples.tolist()

    def on_validation_end(self):
        if not self.trainer.sanity_checking:
            assert self.validated == list(range(self.global_rank, 151, self.trainer.world_size))

    def predict_step(self, batch, index):
        return batch.samples.tolist()


def make_validation_loader():
    return Loader("data/test", 25, shuffle=False, tail="uneven")  # rank 0 gets one extra batch


def fit(strategy, folder, resume=None, first=0):
    torch.manual_seed(1)
    model = RowCheckingModel(first)
    points = [
        ModelCheckpoint(folder, "{step}", every_n_train_steps=4, save_top_k=-1),
        ModelCheckpoint(folder, "{epoch}", save_top_k=-1),
    ]
    trainer = lightning.Trainer(
        strategy=strategy,
        devices=1 if strategy == "auto" else 2,
        max_epochs=2,
        callbacks=points,
        logger=False,
        enable_progress_bar=False,
    )
    trainer.fit(
        model, Loader("data/train", 64), make_validation_loader(), ckpt_path=resume and f"{folder}/{resume}.ckpt"
    )
    return trainer, model


def check_resume(strategy, steps):
    """Check that resuming in the middle or at the end of an epoch produces the same final weights."""
    trainer, model = fit(strategy, strategy)
    for name, first in ("step=4", 4), (f"step={steps}", steps), ("epoch=0", steps), (f"step={steps + 4}", steps + 4):
        assert torch.equal(fit(strategy, strategy, name, first)[1].layer.weight, model.layer.weight), name
    return trainer, model


class AugmentingModule(lightning.LightningModule):
    """A module that records randomly augmented batches. options() returns the arguments for its Loaders."""

    def __init__(self, options):
        super().__init__()
        self.weight, self.options, self.seen = torch.nn.Parameter(torch.ones(())), options, []

    def train_dataloader(self):
        return Loader(range(16), transform=lambda i: (i, torch.rand(())), num_workers=0, **self.options())

    val_dataloader = train_dataloader

    def training_step(self, batch):
        self.seen.append([column.tolist() for column in batch])
        return self.weight * batch[1].sum()

    def validation_step(self, batch):
        self.log("noise", batch[1].mean(), sync_dist=True)

    def configure_optimizers(self):
        return torch.optim.SGD(self.parameters(), 0.001)


def check_map_style_dataset(folder, options):
    """Check resuming and overfit_batches with a map-style dataset, on two ranks with four batches per epoch."""

    def seen(resume=None, **more):
        model = AugmentingModule(options)
        quiet = dict(
            logger=False,
            enable_progress_bar=False,
            enable_model_summary=False,
            enable_checkpointing="callbacks" in more,
        )
        lightning.Trainer(strategy="ddp", devices=2, max_epochs=2, **quiet, **more).fit(model, ckpt_path=resume)
        return model.seen

    steps = ModelCheckpoint(folder, "{step}", every_n_train_steps=2, save_top_k=-1)
    whole = seen(callbacks=[steps, ModelCheckpoint(folder, "{epoch}", save_top_k=-1)])
    assert len(whole) == 8
    for name, first in ("step=4", 4), ("epoch=0", 4), ("step=6", 6):
        assert seen(f"{folder}/{name}.ckpt") == whole[first:], (folder, name)
    rows = [batch[0] for batch in seen(overfit_batches=2)]
    assert len(rows) == 4 and rows[:2] == rows[2:]


if __name__ == "__main__":
    gc.freeze()  # otherwise, rank 1 spends seconds in garbage collection, scanning the imported libraries
    if "LOCAL_RANK" not in os.environ:  # the ddp strategy runs this file again for rank 1
        runpy.run_module("with_lightning", run_name="__main__")
        check_resume("auto", 16)
        # Save a checkpoint on one rank with batch size 128, to be resumed on two ranks with batch size 64.
        point = ModelCheckpoint("ddp_spawn", "{step}", every_n_train_steps=4)
        lightning.Trainer(max_steps=4, callbacks=point, logger=False).fit(Model(), Loader("data/train", 128))
        # As with ddp_spawn, the ranks receive pickled Loaders. The fork server imports Lightning only once.
        multiprocessing.set_forkserver_preload(["lightning"])
        fit(DDPStrategy(start_method="forkserver"), "ddp_spawn", "step=4", 4)
    trainer, model = check_resume("ddp", 8)
    (whole,) = Loader("data/test", 151, world_size=1)
    with torch.no_grad():
        model.layer.bias[0] = 1000  # always predict class 0, so that the expected accuracy is known
    assert (
        abs(trainer.validate(model, make_validation_loader())[0]["accuracy"] - (whole["label"] == 0).float().mean())
        < 1e-6
    )
    assert sum(trainer.predict(model, make_validation_loader()), []) == list(range(trainer.global_rank, 151, 2))
    check_map_style_dataset("ours", lambda: {"batch_size": 2})
    check_map_style_dataset("fixed", lambda: {"batch_size": 2, "sampler": range(8)})
    check_map_style_dataset("shuffled", lambda: {"batch_size": 2, "sampler": DistributedSampler(range(16))})
    check_map_style_dataset(
        "batches", lambda: {"batch_sampler": BatchSampler(DistributedSampler(range(16), shuffle=False), 2, False)}
    )
    report_passed(trainer.global_rank)
    trainer.strategy.barrier()
