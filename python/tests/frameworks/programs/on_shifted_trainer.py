"""Check for an error if Trainer would skip or repeat rows on resuming because the steps per epoch changed."""

import warnings
from pathlib import Path

import pytest
import torch
from transformers import Trainer, TrainingArguments

from common import fork_ranks
from drop_in import start_launcher
from wrong_resumes import refused_then_accepted


def train(folder, accumulation, resume=None, batch_size=None, **options):
    """Train with a global batch size of 8, unless batch_size is set, and return the rows seen."""
    rows = []

    class Model(torch.nn.Linear):
        def forward(self, row):
            rows.extend(row.tolist())
            return {"loss": self.weight.sum()}

    arguments = TrainingArguments(
        folder,
        per_device_train_batch_size=batch_size or 8 // accumulation,
        gradient_accumulation_steps=accumulation,
        dataloader_drop_last=True,
        num_train_epochs=2,
        save_strategy="no" if resume else "steps",
        save_steps=1,
        use_cpu=True,
        report_to="none",
        disable_tqdm=True,
        **options,
    )
    trainer = Trainer(Model(1, 1), arguments, train_dataset=[{"row": row} for row in range(54)])
    trainer.train(resume_from_checkpoint=resume and f"{folder}/checkpoint-{resume}")
    return rows


def check(rank, world):
    start_launcher()
    warnings.filterwarnings("error", ".*(steps per epoch|shardfeed)")
    whole = train("seven-steps", accumulation=2)
    second_epoch = whole[52:]
    assert train("seven-steps", accumulation=2, resume=7) == second_epoch
    assert train("seven-steps", accumulation=2, resume=9) == second_epoch[16:]
    # In the first epoch, the same global batch size is enough.
    assert train("seven-steps", accumulation=1, resume=2)[:32] == whole[16:48]

    assert refused_then_accepted("resume at epoch 2 and skip", lambda: train("seven-steps", 1, resume=12)) == []
    rows = refused_then_accepted(
        "saved at epoch 1, but Trainer will resume at epoch 1.16667 and skip", lambda: train("seven-steps", 1, resume=7)
    )
    assert rows == second_epoch[8:48], rows

    with pytest.raises(ValueError, match="ignore_data_skip=True"):
        train("seven-steps", accumulation=2, resume=2, batch_size=8)
    assert train("seven-steps", accumulation=2, resume=2, batch_size=8, ignore_data_skip=True)[:48] == whole[:48]

    train("six-steps", accumulation=1)
    # A shift of less than one step neither skips nor repeats a row.
    assert train("six-steps", accumulation=2, resume=6) == second_epoch
    assert (
        refused_then_accepted("resume at epoch 1 and repeat", lambda: train("six-steps", 2, resume=7)) == second_epoch
    )

    # A checkpoint that was saved without shardfeed still loads.
    Path("six-steps/checkpoint-7/shardfeed_loaders_0.json").unlink()
    with pytest.warns(UserWarning, match="resume at epoch 1 and repeat"):
        assert train("six-steps", accumulation=2, resume=7) == second_epoch


fork_ranks(check, 1)
