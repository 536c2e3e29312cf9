"""Train with Lightning."""

import lightning
import torch
from torch.nn import functional as F
from torchmetrics import Accuracy

from shardfeed import Loader


class Model(lightning.LightningModule):
    def __init__(self):
        super().__init__()
        self.layer = torch.nn.Linear(784, 10)
        self.accuracy = Accuracy("multiclass", num_classes=10)

    def training_step(self, batch, index):
        return F.cross_entropy(self.layer(batch["image"].flatten(1) / 255), batch["label"])

    def validation_step(self, batch, index):
        self.accuracy.update(self.layer(batch["image"].flatten(1) / 255), batch["label"])
        self.log("accuracy", self.accuracy, batch_size=len(batch["label"]))

    def configure_optimizers(self):
        return torch.optim.Adam(self.parameters())


if __name__ == "__main__":
    train = Loader("data/train", batch_size=64)
    test = Loader("data/test", batch_size=64, shuffle=False, tail="uneven")  # each row once
    lightning.Trainer(max_epochs=3).fit(Model(), train, test)
