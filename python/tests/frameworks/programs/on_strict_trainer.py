"""Even with SHARDFEED_STRICT_RESUME=1, Trainer raises an error if and only if it would resume at the wrong position."""

import os
import sys
from unittest import mock

import pytest
import torch
from transformers import Trainer, TrainingArguments

from common import fork_ranks
from drop_in import start_launcher


def train(folder, length, resume=None, accumulation=2):
    """Train for two epochs, and return a (global_step, row) pair for each row that the model sees."""
    rows = []

    class Model(torch.nn.Linear):
        def forward(self, row):
            rows.extend((trainer.state.global_step, each) for each in row.tolist())
            return {"loss": self.weight.sum()}

    arguments = TrainingArguments(
        folder,
        per_device_train_batch_size=4,
        gradient_accumulation_steps=accumulation,
        num_train_epochs=2,
        save_strategy="no" if resume else "steps",
        save_steps=1,
        use_cpu=True,
        report_to="none",
        disable_tqdm=True,
    )
    trainer = Trainer(Model(1, 1), arguments, train_dataset=[{"row": row} for row in range(length)])
    trainer.train(resume_from_checkpoint=resume and f"{folder}/checkpoint-{resume}")
    return rows


def check(rank, world):
    start_launcher()
    for length in 32, 36:  # 8 and 9 batches
        folder = str(length)
        whole = train(folder, length)
        for step in 4, 6:
            rest = [(at, row) for at, row in whole if at >= step]
            os.environ["SHARDFEED_STRICT_RESUME"] = "1"
            assert [row for _, row in train(folder, length, resume=step)] == [row for _, row in rest]

    del os.environ["SHARDFEED_STRICT_RESUME"]
    with pytest.raises(ValueError, match="saved at epoch 1, but Trainer will resume at epoch 1.33333 and skip"):
        train("32", 24, resume=4)
    for accumulation, effect in (1, "0.125 and repeat"), (4, "0.5 and skip"):
        with pytest.raises(ValueError, match=f"saved at epoch 0.25, but Trainer will resume at epoch {effect}"):
            train("32", 32, resume=1, accumulation=accumulation)
    with mock.patch.object(sys.modules["transformers"], "__version__", "4.51.3"):
        with pytest.raises(ValueError, match="can resume at the wrong batch. Upgrade transformers to 4.57"):
            train("36", 36, resume=6)


fork_ranks(check, 1)
