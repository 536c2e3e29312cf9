"""Check that DataLoader trains and resumes correctly with Lightning's Trainer and with Fabric."""

import logging
import warnings
import zipfile
from functools import partial

import lightning
import pytest
import torch
from lightning.pytorch.callbacks import LambdaCallback, ModelCheckpoint
from lightning.pytorch.plugins.environments import TorchElasticEnvironment
from lightning.pytorch.utilities import CombinedLoader

from common import fork_ranks
from drop_in import SAVE_AT, Model, Rows, Stream, check_drop_in_replacement, forbid_pytorch_iterator, start_launcher
from shardfeed import DataLoader, Loader
from wrong_resumes import refused_then_accepted

logging.getLogger("lightning.pytorch").setLevel(logging.ERROR)


class Module(lightning.LightningModule):
    def __init__(self, record_step):
        super().__init__()
        self.model = Model()
        self.record_step = record_step

    def on_train_epoch_start(self):
        dataset = getattr(self.trainer.train_dataloader, "dataset", None)
        if isinstance(dataset, Stream):
            dataset.set_epoch(self.current_epoch)

    def training_step(self, batch):
        loss = sum(self.model(**part)["loss"] for part in (batch if isinstance(batch, list) else [batch]) if part)
        self.record_step(loss.item(), self.lr_schedulers().get_last_lr()[0])
        return loss

    def validation_step(self, batch):
        pass

    def configure_optimizers(self):
        optimizer = torch.optim.SGD(self.parameters(), 0.01, momentum=0.9)
        return [optimizer], [{"scheduler": torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.9), "interval": "step"}]


def fit(world, record_step, loader, validation=None, resume=None, callbacks=(), **options):
    if "max_steps" not in options:
        options.update(max_epochs=3)
    if world > 1:
        options.update(strategy="ddp", plugins=TorchElasticEnvironment())  # the ranks are already running
    quiet = dict(
        logger=False, enable_progress_bar=False, enable_model_summary=False, enable_checkpointing=bool(callbacks)
    )
    trainer = lightning.Trainer(accelerator="cpu", devices=world, callbacks=list(callbacks), **quiet, **options)
    trainer.fit(Module(record_step), loader, validation, ckpt_path=resume)
    return trainer


def train(run):
    saver = ModelCheckpoint(run.folder, "{step}", every_n_train_steps=SAVE_AT, save_top_k=-1)
    resume = f"{run.folder}/step={SAVE_AT}.ckpt" if run.resume else None
    fit(2, run.record_step, run.DataLoader(Rows(run.noisy), 3, shuffle=True), resume=resume, callbacks=[saver])


def train_and_get_losses(world, loader, **options):
    seen = []
    torch.manual_seed(1)
    fit(world, lambda loss, rate: seen.append(loss), loader, **options)
    return seen


def train_with_checkpoints(folder, world, loader, **options):
    """Train with a checkpoint every two steps and after every epoch, and return the losses."""
    savers = [
        ModelCheckpoint(folder, "{step}", every_n_train_steps=2, save_top_k=-1),
        ModelCheckpoint(folder, "{epoch}", save_top_k=-1),
    ]
    if "validation" in options:
        savers.append(
            ModelCheckpoint(folder, "validated-{step}", save_top_k=-1, save_on_train_epoch_end=False, mode="max")
        )
    whole = train_and_get_losses(world, loader, callbacks=savers, **options)
    assert len(whole) == 12
    return whole


# The step count of each checkpoint: at an epoch's last batch, after that epoch, and in the middle of the next one.
POINTS = {"step=4": 4, "epoch=0": 4, "step=6": 6}
STEPS = {**POINTS, "validated-step=4": 4, "step=8": 8}


def check_resume(name, world, make, points=POINTS, **options):
    folder = f"{name}-{world}"
    whole = train_with_checkpoints(folder, world, make(), **options)
    for point in points:
        rest = train_and_get_losses(world, make(), resume=f"{folder}/{point}.ckpt", **options)
        assert rest == whole[STEPS[point] :], (folder, point, rest, whole)


def check_exact_resumes(rank, world):
    warnings.filterwarnings("error", ".*(shardfeed|SHARDFEED|not resumable)")
    size = 6 // world
    with forbid_pytorch_iterator():
        check_resume("plain", world, lambda: DataLoader(Rows(), size, shuffle=True))
        check_resume(
            "persistent", world, lambda: DataLoader(Rows(), size, shuffle=True, num_workers=1, persistent_workers=True)
        )
        check_resume("limited", world, lambda: DataLoader(Rows(), 2, shuffle=True), limit_train_batches=4)
        check_resume("stream", world, lambda: DataLoader(Stream(rank=rank), 6))
        check_resume(
            "validated", world, lambda: DataLoader(Rows(), size, shuffle=True), STEPS, validation=DataLoader(Rows(), 12)
        )


def check_original_loader_tracks_rebuilt_loader(world):
    loader = DataLoader(Rows(), 3, shuffle=True)
    states = []

    def record_step(loss, rate):
        states.append(loader.state_dict())

    def compare_states(trainer, *args):
        assert trainer.train_dataloader is not loader
        assert loader.state_dict() == trainer.train_dataloader.state_dict()

    fit(
        world,
        record_step,
        loader,
        validation=loader,
        callbacks=[LambdaCallback(on_train_batch_end=compare_states)],
        limit_val_batches=1,
    )
    assert len({state["position"] for state in states}) == 12
    assert loader.stats()["batches"] >= 12


def check_fabric(rank, world):
    fabric = lightning.Fabric(accelerator="cpu", devices=world, strategy="ddp", plugins=TorchElasticEnvironment())
    fabric.launch()

    def set_up(kind=DataLoader):
        torch.manual_seed(1)
        original = kind(Rows(), 3, shuffle=True)
        return {"original": original, "wrapper": fabric.setup_dataloaders(original)}

    def read(loader, epochs):
        return [batch["x"].tolist() for _ in range(epochs) for batch in loader]

    whole = read(set_up()["wrapper"], 3)
    for saved in "original", "wrapper":
        loaders = set_up()
        for step, _ in enumerate((batch for _ in range(2) for batch in loaders["wrapper"]), 1):
            fabric.save(f"fabric-{step}.ckpt", {"loader": loaders[saved]})
        assert loaders[saved].stats()["batches"] == 8
        for step in 3, 4, 6, 8:
            loaders = set_up()
            fabric.load(f"fabric-{step}.ckpt", {"loader": loaders[saved]})
            assert read(loaders["wrapper"], 3 - step // 4) == whole[step:], (saved, step)
    state = fabric.load("fabric-6.ckpt")["loader"]
    wrapper = set_up()["wrapper"]
    wrapper.load_state_dict(state)
    assert read(wrapper, 2) == whole[6:]
    early = DataLoader(Rows(), 3, shuffle=True)
    early.load_state_dict(state)
    assert read(fabric.setup_dataloaders(early), 2) == whole[6:]

    start_launcher()
    with forbid_pytorch_iterator():
        wrapper = set_up(torch.utils.data.DataLoader)["wrapper"]
        assert read(wrapper, 3) == whole
    assert not hasattr(wrapper, "state_dict")
    fabric.save("fabric-launched.ckpt", {"loader": wrapper})
    with zipfile.ZipFile("fabric-launched.ckpt") as archive:
        assert not any(b"shardfeed" in archive.read(name) for name in archive.namelist())


class PrivateSeedSampler(torch.utils.data.Sampler):
    """A sampler that shuffles one rank's rows with a seed that is visible only through state_dict."""

    def __init__(self, rank):
        self._state = {"first": 12 * rank, "seed": 100 * rank}

    def __len__(self):
        return 12

    def __iter__(self):
        self._state["seed"] += 1
        order = torch.randperm(12, generator=torch.Generator().manual_seed(self._state["seed"]))
        yield from (order + self._state["first"]).tolist()

    def state_dict(self):
        return dict(self._state)

    def load_state_dict(self, state):
        self._state = dict(state)


def check_two_ranks(rank, world):
    check_exact_resumes(rank, world)
    check_resume(
        "counting",
        world,
        lambda: DataLoader(Rows(False), 3, sampler=PrivateSeedSampler(rank)),
        use_distributed_sampler=False,
    )
    # Only rank 0 can detect the changed batch size.
    losses = refused_then_accepted(
        "4 batches per epoch, but the loader now has 6",
        lambda: train_and_get_losses(world, DataLoader(Rows(), 2, shuffle=True), resume="plain-2/step=6.ckpt"),
    )
    assert len(losses) == 10
    saver = ModelCheckpoint("tail", "{step}", every_n_train_steps=3, save_top_k=-1)
    train_and_get_losses(world, DataLoader(Rows(False, 31), 4, drop_last=True), callbacks=[saver])
    check_original_loader_tracks_rebuilt_loader(world)
    check_fabric(rank, world)


def check_resuming_twice(make):
    """Check that a run resumed at an epoch's last batch writes checkpoints that also resume exactly."""
    whole = train_with_checkpoints("once", 1, make())
    saver = ModelCheckpoint("twice", "{step}", every_n_train_steps=2, save_top_k=-1)
    assert train_and_get_losses(1, make(), resume="once/step=4.ckpt", callbacks=[saver]) == whole[4:]
    for step in 6, 8, 10:
        assert train_and_get_losses(1, make(), resume=f"twice/step={step}.ckpt") == whole[step:], step


def check_resume_with_accumulation(make):
    """Check that gradient accumulation groups the same batches into optimizer steps after resuming."""
    saver = ModelCheckpoint("accumulated", "{step}", every_n_train_steps=2, save_top_k=-1, enable_version_counter=False)
    whole = train_and_get_losses(1, make(), callbacks=[saver], accumulate_grad_batches=3)
    for step in 4, 6:
        assert (
            train_and_get_losses(1, make(), resume=f"accumulated/step={step}.ckpt", accumulate_grad_batches=3)
            == whole[3 * step :]
        ), step


def check_exact_resumes_on_one_rank():
    def make_shuffled_loader(rows=24):
        return DataLoader(Rows(rows=rows), 6, shuffle=True)

    check_resuming_twice(make_shuffled_loader)
    for option, interval in (
        ("reload_dataloaders_every_n_epochs", 1),
        ("reload_dataloaders_every_n_epochs", 2),
        ("check_val_every_n_epoch", 2),
        ("val_check_interval", 2),
        ("val_check_interval", 3),
    ):
        validation = DataLoader(Rows(False), 12, shuffle=True)
        check_resume(
            f"{option}-{interval}",
            1,
            make_shuffled_loader,
            ["step=4", "step=6", "step=8"],
            validation=validation,
            **{option: interval},
        )
    check_resume("reloaded", 1, make_shuffled_loader, ["epoch=0"], reload_dataloaders_every_n_epochs=1)
    check_resume(
        "kept",
        1,
        make_shuffled_loader,
        ["step=4"],
        validation=DataLoader(Rows(False), 12, num_workers=1, persistent_workers=True),
    )
    check_resume("steps", 1, make_shuffled_loader, max_steps=12)
    check_resume("mixed", 1, lambda: [make_shuffled_loader(), Loader(Rows(), 6, num_workers=0)])
    check_resume("limited-loader", 1, lambda: Loader(Rows(), 2, num_workers=0), limit_train_batches=4)
    for kind in DataLoader, partial(Loader, num_workers=0):
        check_resume_with_accumulation(lambda kind=kind: kind(Rows(), 2, shuffle=True))
    check_resume("cycled", 1, lambda: [make_shuffled_loader(), make_shuffled_loader(18)])
    short = train_with_checkpoints(
        "short", 1, CombinedLoader([make_shuffled_loader(), make_shuffled_loader(6)], "max_size")
    )
    assert (
        train_and_get_losses(
            1, CombinedLoader([make_shuffled_loader(), make_shuffled_loader(6)], "max_size"), resume="short/step=6.ckpt"
        )[:2]
        == short[6:8]
    )
    for make in make_shuffled_loader, lambda: DataLoader(Stream(), 6):  # extend a run that stopped at max_steps
        whole = train_and_get_losses(1, make(), max_steps=8)
        torch.manual_seed(1)
        fit(1, lambda loss, rate: None, make(), max_steps=6).save_checkpoint("stopped.ckpt")
        rest = train_and_get_losses(1, make(), resume="stopped.ckpt", max_steps=8)
        assert rest == whole[6:], (rest, whole)


def check_resume_with_changed_settings():
    # With two ranks, 31 rows are padded to four steps. With one rank, an epoch has only three steps, so this
    # checkpoint is at the end of the epoch.
    assert len(train_and_get_losses(1, DataLoader(Rows(False, 31), 8, drop_last=True), resume="tail/step=3.ckpt")) == 6
    losses = refused_then_accepted(
        "some rows will be repeated.*4 batches per epoch, but the loader now has 6",
        lambda: train_and_get_losses(1, DataLoader(Rows(), 4, shuffle=True), resume="plain-1/step=6.ckpt"),
    )
    assert len(losses) == 10
    refused_then_accepted(
        "some rows will be repeated.*world size changed from 2 to 1",
        lambda: train_and_get_losses(1, DataLoader(Rows(), 6, shuffle=True), resume="plain-2/step=6.ckpt"),
    )
    assert len(train_and_get_losses(1, DataLoader(Rows(), 6, shuffle=True), resume="plain-2/epoch=0.ckpt")) == 8
    # The batch size may change between epochs.
    assert len(train_and_get_losses(1, DataLoader(Rows(), 4, shuffle=True), resume="plain-1/epoch=0.ckpt")) == 12


def check_resume_with_and_without_launcher():
    def make_pytorch_loader():
        return torch.utils.data.DataLoader(Rows(), 6, shuffle=True)

    train_with_checkpoints("stock", 1, make_pytorch_loader())
    assert "shardfeed" not in torch.load("stock/step=6.ckpt")["loops"]["fit_loop"]["state_dict"]
    start_launcher()
    with forbid_pytorch_iterator():
        check_resume("launched", 1, make_pytorch_loader, ["step=6"])
        assert len(train_and_get_losses(1, make_pytorch_loader(), resume="stock/epoch=0.ckpt")) == 8
        with pytest.warns(
            UserWarning, match="does not contain the DataLoader's state|before the epoch ended"
        ) as caught:
            assert len(train_and_get_losses(1, make_pytorch_loader(), resume="stock/step=6.ckpt")) == 6
        assert any("does not contain the DataLoader's state" in str(warning.message) for warning in caught)
    # Lightning itself reads only this key. If it were present, resuming would require a loader with load_state_dict.
    assert "combined_loader" not in torch.load("launched-1/step=6.ckpt")["loops"]["fit_loop"]["state_dict"]


def check_one_rank(rank, world):
    check_exact_resumes(rank, world)
    check_exact_resumes_on_one_rank()
    check_resume_with_changed_settings()
    check_resume_with_and_without_launcher()


check_drop_in_replacement(train)
fork_ranks(check_two_ranks, 2)
fork_ranks(check_one_rank, 1)
