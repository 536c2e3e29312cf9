"""Train with Lightning on two ranks from a fake Hugging Face Hub. test_hub.py checks the rows and requests."""

import json
import os
from pathlib import Path

import lightning
import torch

from common import fork_ranks
from shardfeed import Loader


class Model(lightning.LightningModule):
    def __init__(self):
        super().__init__()
        self.layer, self.seen = torch.nn.Linear(1, 1), []

    def training_step(self, batch, index):
        self.seen += batch["id"].tolist()
        return self.layer(batch["id"][:, None] / 1000).square().mean()

    def configure_optimizers(self):
        return torch.optim.SGD(self.parameters(), lr=0.01)

    def on_train_end(self):
        Path(f"seen-{self.global_rank}.json").write_text(json.dumps(self.seen))


def train(rank, world):
    # The fake Hub identifies each rank by its token. The ranks use separate caches, as if on two machines.
    for name in "HF_TOKEN", "SHARDFEED_CACHE":
        os.environ[name] += str(rank)
    trainer = lightning.Trainer(accelerator="cpu", devices=world, max_epochs=1, logger=False, enable_progress_bar=False)
    trainer.fit(Model(), Loader("hf://datasets/user/set", batch_size=40))


fork_ranks(train, 2)
