"""Train on files with the Trainer of transformers.

A program that gives Trainer a train_dataset needs no subclass: start it with python -m shardfeed.
"""

import torch
from torch.nn import functional as F
from transformers import Trainer, TrainingArguments

from shardfeed import Loader


class Model(torch.nn.Linear):
    def forward(self, image, label):
        logits = super().forward(image.flatten(1) / 255)
        return {"loss": F.cross_entropy(logits, label), "logits": logits}


class ShardTrainer(Trainer):
    def get_train_dataloader(self):
        if self.train_dataset is not None:  # Trainer's own loader has its groups, columns and collator
            return super().get_train_dataloader()
        return Loader("data/train", self.args.per_device_train_batch_size, seed=self.args.seed)

    def get_eval_dataloader(self, eval_dataset=None):
        return self.get_test_dataloader(eval_dataset or self.eval_dataset)

    def get_test_dataloader(self, test_dataset):
        return Loader(test_dataset, self.args.per_device_eval_batch_size, shuffle=False)


def metrics(result):
    return {"accuracy": (result.predictions.argmax(1) == result.label_ids).mean(), "rows": len(result.label_ids)}


if __name__ == "__main__":
    arguments = TrainingArguments("out", per_device_train_batch_size=64, eval_strategy="epoch")
    ShardTrainer(Model(784, 10), arguments, eval_dataset="data/test", compute_metrics=metrics).train()
