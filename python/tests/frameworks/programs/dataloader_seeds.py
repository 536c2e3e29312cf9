"""With SHARDFEED_SEEDS=pytorch, Trainer and Lightning on two ranks match PyTorch's losses exactly."""

import logging
import os
import random
from pathlib import Path

import lightning
import numpy
import torch
import transformers
from lightning.pytorch.plugins.environments import TorchElasticEnvironment
from PIL import Image
from torch.utils.data import DataLoader as TorchLoader
from torchvision import datasets, transforms

import shardfeed
from common import fork_ranks
from drop_in import forbid_pytorch_iterator, start_launcher

logging.getLogger("lightning.pytorch").setLevel(logging.ERROR)
SETTINGS = [(0, False), (2, False), (1, True)]  # (num_workers, persistent_workers)


def make_dataset():
    augment = transforms.Compose([transforms.RandomResizedCrop(4), transforms.ColorJitter(0.4), transforms.ToTensor()])
    return datasets.ImageFolder("photos", augment, lambda label: label + random.random() + numpy.random.rand())


def collate(samples):
    images, labels = torch.utils.data.default_collate(samples)
    return {"x": images.flatten(1), "labels": labels.float()}


class Model(torch.nn.Module):
    """A model that records its training and evaluation losses. Its dropout and noise use the global RNGs."""

    def __init__(self, seen):
        super().__init__()
        self.layers = torch.nn.Sequential(torch.nn.Dropout(0.3), torch.nn.Linear(48, 1))
        self.seen = seen

    def forward(self, x, labels):
        loss = (self.layers(x)[:, 0] * random.uniform(0.9, 1) * numpy.random.uniform(0.9, 1) - labels).square().mean()
        self.seen.append(loss.item())
        return {"loss": loss}


class Module(lightning.LightningModule):
    def __init__(self, seen):
        super().__init__()
        self.model = Model(seen)

    def training_step(self, batch):
        return self.model(**batch)["loss"]

    def validation_step(self, batch):
        self.model(**batch)

    def configure_optimizers(self):
        return torch.optim.SGD(self.parameters(), 0.01)


def train_with_lightning(kind, workers, persistent):
    seen = []
    lightning.seed_everything(1, workers=persistent)
    options = dict(num_workers=workers, persistent_workers=persistent, collate_fn=collate)
    quiet = dict(logger=False, enable_progress_bar=False, enable_model_summary=False, enable_checkpointing=False)
    trainer = lightning.Trainer(
        accelerator="cpu", devices=2, strategy="ddp", plugins=TorchElasticEnvironment(), max_epochs=2, **quiet
    )
    trainer.fit(Module(seen), kind(make_dataset(), 3, shuffle=True, **options), kind(make_dataset(), 6, **options))
    return seen


def train_with_trainer(workers, persistent):
    seen = []
    transformers.set_seed(1)
    arguments = transformers.TrainingArguments(
        "run",
        per_device_train_batch_size=3,
        num_train_epochs=2,
        eval_strategy="epoch",
        save_steps=3,
        remove_unused_columns=False,
        dataloader_num_workers=workers,
        dataloader_persistent_workers=persistent,
        use_cpu=True,
        report_to="none",
        disable_tqdm=True,
    )
    trainer = transformers.Trainer(Model(seen), arguments, collate, make_dataset(), make_dataset())
    trainer.train()
    trainer.accelerator.wait_for_everyone()
    return seen


def check_lightning(rank, world):
    want = [train_with_lightning(TorchLoader, *each) for each in SETTINGS]
    assert len(want[0]) > 8 and want[0] != want[1]
    with forbid_pytorch_iterator():
        assert train_with_lightning(shardfeed.DataLoader, *SETTINGS[0]) != want[0]
        os.environ["SHARDFEED_SEEDS"] = "pytorch"
        assert [train_with_lightning(shardfeed.DataLoader, *each) for each in SETTINGS] == want


def check_trainer(rank, world):
    want = [train_with_trainer(*each) for each in SETTINGS]
    assert len(want[0]) > 8 and want[0] != want[1]
    start_launcher()
    with forbid_pytorch_iterator():
        assert train_with_trainer(*SETTINGS[0]) != want[0]
        os.environ["SHARDFEED_SEEDS"] = "pytorch"
        assert [train_with_trainer(*each) for each in SETTINGS] == want


for number in range(24):
    Path(f"photos/{number % 2}").mkdir(parents=True, exist_ok=True)
    Image.fromarray(numpy.random.default_rng(number).integers(0, 256, (20, 20, 3), "uint8")).save(
        f"photos/{number % 2}/{number}.jpg"
    )
fork_ranks(check_lightning, 2)
fork_ranks(check_trainer, 2)
