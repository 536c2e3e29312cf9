"""Check for a warning if Trainer skips or repeats rows on resuming because the steps per epoch changed."""

import warnings

import torch
from transformers import Trainer, TrainingArguments

from common import fork_ranks
from drop_in import start_launcher


def train(folder, accumulation, resume=None):
    """Train with a global batch size of 8. Return the rows seen and any warnings about steps per epoch."""
    rows = []

    class Model(torch.nn.Linear):
        def forward(self, row):
            rows.extend(row.tolist())
            return {"loss": self.weight.sum()}

    arguments = TrainingArguments(
        folder,
        per_device_train_batch_size=8 // accumulation,
        gradient_accumulation_steps=accumulation,
        dataloader_drop_last=True,
        num_train_epochs=2,
        save_strategy="no" if resume else "steps",
        save_steps=1,
        use_cpu=True,
        report_to="none",
        disable_tqdm=True,
    )
    trainer = Trainer(Model(1, 1), arguments, train_dataset=[{"row": row} for row in range(54)])
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        trainer.train(resume_from_checkpoint=resume and f"{folder}/checkpoint-{resume}")
    return rows, [str(each.message) for each in caught if "steps per epoch" in str(each.message)]


def check(rank, world):
    start_launcher()
    whole, _ = train("seven-steps", accumulation=2)
    second_epoch = whole[52:]
    assert train("seven-steps", accumulation=2, resume=7) == (second_epoch, [])
    assert train("seven-steps", accumulation=2, resume=9) == (second_epoch[16:], [])

    rows, [warning] = train("seven-steps", accumulation=1, resume=12)
    assert rows == [] and "resume at epoch 2 and skip" in warning
    rows, [warning] = train("seven-steps", accumulation=1, resume=7)
    assert "saved at epoch 1, but Trainer will resume at epoch 1.16667 and skip" in warning
    assert rows == second_epoch[8:48], rows

    train("six-steps", accumulation=1)
    # A shift of less than one step neither skips nor repeats a row.
    assert train("six-steps", accumulation=2, resume=6) == (second_epoch, [])
    rows, [warning] = train("six-steps", accumulation=2, resume=7)
    assert rows == second_epoch and "resume at epoch 1 and repeat" in warning


fork_ranks(check, 1)
