"""Check that a torchrun job that is killed on two ranks resumes on three with the same losses.

Each training function uses a DataLoader for three epochs of four steps, with a global batch size of 12. Its
arguments are the checkpoint folder, a callback that records each loss, and the step to resume from.
"""

import json
import multiprocessing
import os
import signal
import warnings
from functools import partial
from pathlib import Path

import lightning
import pytest
import torch
import torch.distributed as dist
import torch.distributed.run
from accelerate import Accelerator
from lightning.pytorch.callbacks import ModelCheckpoint
from torch.utils.data import BatchSampler, DistributedSampler
from transformers import Trainer, TrainingArguments

from common import report_passed
from drop_in import Model, Rows, start_launcher
from shardfeed import DataLoader

ROWS = Rows(noisy=False, rows=48)


class HiddenEpoch(torch.utils.data.Sampler):
    _epoch = 0

    def set_epoch(self, epoch):
        self._epoch = epoch

    def __len__(self):
        return len(ROWS)

    def __iter__(self):
        return iter(torch.randperm(len(ROWS), generator=torch.Generator().manual_seed(self._epoch)).tolist())


class GlobalShuffle(torch.utils.data.SequentialSampler):
    def __iter__(self):
        return iter(torch.randperm(len(ROWS)).tolist())


def batch_size():
    return 12 // dist.get_world_size()


def train_with_ddp(folder, record_loss, step):
    sampler = DistributedSampler(ROWS, seed=42)
    loader = DataLoader(ROWS, batch_sampler=BatchSampler(sampler, batch_size(), False))
    model = torch.nn.parallel.DistributedDataParallel(Model())
    optimizer = torch.optim.SGD(model.parameters(), 0.1)
    if step:
        saved = torch.load(f"{folder}-{step}.pt")
        model.load_state_dict(saved["model"])
        loader.load_state_dict(saved["loader"])
    for epoch in range(step // 4, 3):
        sampler.set_epoch(epoch)
        for batch in loader:
            optimizer.zero_grad()
            record_loss(model(**batch)["loss"]).backward()
            optimizer.step()
            step += 1
            if dist.get_rank() == 0:
                torch.save({"model": model.state_dict(), "loader": loader.state_dict()}, f"{folder}-{step}.pt")


def train_with_trainer(folder, record_loss, step, sampler=None, accumulates=False):
    class RecordingTrainer(Trainer):
        def _get_train_sampler(self, *args):
            return sampler or super()._get_train_sampler(*args)

        def training_step(self, *args):
            return record_loss(super().training_step(*args), self.accelerator.sync_gradients)

    size = 2 if accumulates else batch_size()
    shape = dict(per_device_train_batch_size=size, gradient_accumulation_steps=batch_size() // size)
    quiet = dict(use_cpu=True, report_to="none", disable_tqdm=True)
    args = TrainingArguments(folder, learning_rate=0.1, save_steps=100 if step else 2, **shape, **quiet)
    if step:  # otherwise, transformers 4 takes the batch size from the checkpoint
        RecordingTrainer._train_batch_size = property(lambda self: size, lambda self, saved: None)
    RecordingTrainer(Model(), args, None, ROWS).train(f"{folder}/checkpoint-{step}" if step else None)


def train_with_accelerate(folder, record_loss, step, hides=False, registers=False):
    accelerator = Accelerator()
    model = Model()
    loader = accelerator.prepare(DataLoader(ROWS, batch_size(), not hides, HiddenEpoch() if hides else None))
    if registers:
        accelerator.register_for_checkpointing(loader)
    saves = not step
    if step:
        accelerator.load_state(f"{folder}-{step}")
    for _ in range(step // 4, 3):
        for batch in accelerator.skip_first_batches(loader, step % 4) if step % 4 and not registers else loader:
            record_loss(model(**batch)["loss"])
            step += 1
            if saves:
                accelerator.save_state(f"{folder}-{step}")


def train_with_lightning(folder, record_loss, step):
    class Module(lightning.LightningModule):
        def __init__(self):
            super().__init__()
            self.model = Model()

        def training_step(self, batch):
            return record_loss(self.model(**batch)["loss"])

        def configure_optimizers(self):
            return torch.optim.SGD(self.parameters(), 0.1)

    saver = ModelCheckpoint(folder, "{step}", every_n_train_steps=2, save_top_k=0 if step else -1)
    quiet = dict(logger=False, enable_progress_bar=False, enable_model_summary=False)
    trainer = lightning.Trainer(
        accelerator="cpu", devices=dist.get_world_size(), strategy="ddp", max_epochs=3, callbacks=[saver], **quiet
    )
    trainer.fit(
        Module(), DataLoader(ROWS, batch_size(), shuffle=True), ckpt_path=f"{folder}/step={step}.ckpt" if step else None
    )


def train_with_fabric(folder, record_loss, step):
    fabric = lightning.Fabric(accelerator="cpu", devices=dist.get_world_size(), strategy="ddp")
    fabric.launch()
    model = Model()
    loader = fabric.setup_dataloaders(DataLoader(ROWS, batch_size(), shuffle=True))
    if step:
        fabric.load(f"{folder}-{step}.ckpt", {"loader": loader})
    for _ in range(step // 4, 3):
        for batch in loader:
            record_loss(model(**batch)["loss"])
            step += 1
            fabric.save(f"{folder}-{step}.ckpt", {"loader": loader})


PROGRAMS = {
    "ddp": train_with_ddp,
    "trainer": train_with_trainer,
    "accumulating": partial(train_with_trainer, accumulates=True),
    "global": partial(train_with_trainer, sampler=GlobalShuffle(ROWS)),
    "accelerate": train_with_accelerate,
    "hidden": partial(train_with_accelerate, hides=True),
    "registered": partial(train_with_accelerate, hides=True, registers=True),
    "lightning": train_with_lightning,
    "fabric": train_with_fabric,
}


def train_and_get_losses(name, step=0, folder=None, at_step_7=lambda: None):
    """Run the named training function and return the loss of each step, averaged over all ranks."""
    seen = [0.0]

    def record_loss(loss, ends_step=True):
        torch.rand(1)  # consume a random number, as dropout does
        if len(seen) == 7:
            at_step_7()
        seen[-1] += loss.item()
        if ends_step:
            seen.append(0.0)
        return loss

    torch.manual_seed(1)
    PROGRAMS[name](folder or name, record_loss, step)
    total = torch.tensor(seen[:-1])
    dist.all_reduce(total)
    return (total / dist.get_world_size()).tolist()


def kill():
    dist.barrier()
    Path("killed").touch()
    os.kill(os.getpid(), signal.SIGKILL)


def train_until_killed():
    whole = {
        name: train_and_get_losses(name, folder=f"whole-{name}" if name in ("ddp", "trainer") else name)
        for name in PROGRAMS
    }
    if dist.get_rank() == 0:
        Path("whole.json").write_text(json.dumps(whole))
    # The Trainer runs inside a step of the DDP loop, so that one signal kills both in the middle of an epoch.
    train_and_get_losses("ddp", at_step_7=partial(train_and_get_losses, "trainer", at_step_7=kill))


def check_resumed_losses():
    for name, whole in json.loads(Path("whole.json").read_text()).items():
        assert len(whole) == 12
        for step in 6, 4:  # step 6 comes first, because resuming from step 4 may overwrite its checkpoint
            assert train_and_get_losses(name, step) == pytest.approx(whole[step:], rel=1e-4), (name, step)
    report_passed(dist.get_rank())


def torchrun(ranks):
    """Run this file with torchrun and return the exit status. The ranks are forked to save import time."""
    args = [
        "--standalone",
        f"--nproc-per-node={ranks}",
        "--monitor-interval=0.1",
        "--run-path",
        "--start-method=fork",
        __file__,
    ]
    process = multiprocessing.get_context("fork").Process(target=torch.distributed.run.main, args=(args,))
    process.start()
    process.join()
    return process.exitcode


if "RANK" in os.environ:
    os.environ.update(ACCELERATE_USE_CPU="true")
    # With several CPU ranks, transformers 4.57 loads the optimizer state to "cpu:0", which torch.load does not
    # support.
    torch.serialization.register_package(
        0, lambda storage: None, lambda storage, to: storage if to == "cpu:0" else None
    )
    warnings.filterwarnings("error", ".*(shardfeed|repeat|the state|saved state|its state)")
    start_launcher()
    dist.init_process_group("gloo")
    if dist.get_world_size() == 2:
        train_until_killed()
    check_resumed_losses()
else:
    assert torchrun(2) != 0 and Path("killed").exists()
    assert torchrun(3) == 0
