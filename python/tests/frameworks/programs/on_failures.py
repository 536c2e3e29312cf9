"""restart_workers and skip_bad still apply after a framework has rebuilt the DataLoader for two ranks."""

import os
import signal

import accelerate
import lightning
import torch
import transformers
from lightning.pytorch.plugins.environments import TorchElasticEnvironment

import drop_in
import shardfeed
from common import fork_ranks

REPLACED = torch.tensor([0, 1, 2, 4, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 15, 15])


class FaultyDataset:
    def __len__(self):
        return 16

    def __getitem__(self, index):
        if index == 3:
            raise ValueError("corrupt file")
        return os.abort() if index == 14 else index


class KilledOnce(drop_in.Rows):
    def __getitem__(self, row):
        if row == 7 and not os.path.exists("killed"):
            os.mkdir("killed")
            signal.raise_signal(signal.SIGKILL)
        return super().__getitem__(row)


def new_loader():
    return shardfeed.DataLoader(FaultyDataset(), 4, num_workers=1, restart_workers=True, skip_bad=1)


def check_accelerate(rank):
    batches = list(accelerate.Accelerator(cpu=True).prepare(new_loader()))
    assert torch.stack(batches).tolist() == REPLACED.view(-1, 4)[rank::2].tolist()


def check_lightning(rank):
    rows = []

    class Model(lightning.LightningModule):
        def test_step(self, batch):
            rows.extend(batch.tolist())

    quiet = {"logger": False, "enable_progress_bar": False, "plugins": [TorchElasticEnvironment()]}
    loader = new_loader()
    lightning.Trainer(accelerator="cpu", devices=2, strategy="ddp", **quiet).test(Model(), loader)
    assert rows == REPLACED[rank::2].tolist()
    assert loader.stats()["skipped_rows"] == 1


def check_unmodified_trainer():
    drop_in.start_launcher()
    os.environ["SHARDFEED_RESTART_WORKERS"] = "1"
    arguments = transformers.TrainingArguments(
        "out", per_device_train_batch_size=4, num_train_epochs=1, dataloader_num_workers=1, use_cpu=True, report_to=[]
    )
    assert transformers.Trainer(drop_in.Model(), arguments, train_dataset=KilledOnce()).train().global_step == 3
    assert os.path.exists("killed")


def check(rank, world):
    check_accelerate(rank)
    check_lightning(rank)
    check_unmodified_trainer()


fork_ranks(check, 2)
