"""Check that optimizer steps keep their rows when a run resumes with different gradient accumulation.

The world size or the batch size changes too, so that the global batch size stays 12. on_long_run.py checks a
changed world size with Trainer.
"""

import itertools
import logging
from pathlib import Path

import lightning
import pytest
import torch
import transformers
from accelerate import Accelerator
from lightning.pytorch.callbacks import ModelCheckpoint

from common import fork_ranks
from shardfeed import Dataset, Loader, Stream
from trainer_run import train_with_trainer

logging.getLogger("lightning.pytorch").setLevel(logging.ERROR)

# In optimizer steps. STOP is odd, so that the saved batch count is not a multiple of the new accumulation of 2.
STOP, END = 3, 7


def make_loader(length, accumulation, size=2):
    return Loader(
        Stream("data", length=length, window=4, columns=["id"]), size, accumulation=accumulation, num_workers=0
    )


def take_ids(loader, count):
    return [
        batch["id"].tolist()
        for batch in itertools.islice(itertools.chain.from_iterable(itertools.repeat(loader)), count)
    ]


def train_with_accelerate(name, loader, accumulation, start, end):
    accelerator = Accelerator(gradient_accumulation_steps=accumulation)
    accelerator.prepare(loader)
    if start:
        accelerator.load_state(name)
    steps = [[]]
    for batch in itertools.chain.from_iterable(itertools.repeat(loader)):
        with accelerator.accumulate():
            steps[-1] += batch["id"].tolist()
        if accelerator.sync_gradients and len(steps) == end - start:
            break
        if accelerator.sync_gradients:
            steps.append([])
    accelerator.wait_for_everyone()
    accelerator.save_state(name)
    return steps


def train_with_lightning(name, loader, accumulation, start, end):
    steps = {}

    class Model(lightning.LightningModule):
        def training_step(self, batch):
            steps.setdefault(self.global_step, []).extend(batch["id"].tolist())
            return self.weight.sum()

        def configure_optimizers(self):
            return torch.optim.SGD(self.parameters(), 0.001)

    model = Model()
    model.weight = torch.nn.Parameter(torch.ones(1))
    point = ModelCheckpoint(name, "{step}", every_n_train_steps=end, save_top_k=-1, enable_version_counter=False)
    quiet = dict(logger=False, enable_progress_bar=False, enable_model_summary=False)
    trainer = lightning.Trainer(
        callbacks=point, max_steps=end, accumulate_grad_batches=accumulation, accelerator="cpu", devices=1, **quiet
    )
    trainer.fit(model, loader, ckpt_path=f"{name}/step={start}.ckpt" if start else None)
    return list(steps.values())


def check_accelerate_steps(rank, world, start, end):
    """Train with Accelerate from optimizer step start to end, and check the rows that this rank receives."""
    accumulation, share = 6 // world, 12 // world
    for length in None, 60:
        got = train_with_accelerate(f"accelerate-{length}", make_loader(length, accumulation), accumulation, start, end)
        assert got == [step[rank * share :][:share] for step in WANT[start:end]], length


def check_one_rank(rank, world):
    for length in None, 41:
        first = train_with_lightning(f"lightning-{length}", make_loader(length, 3, 4), 3, 0, STOP)
        assert first + train_with_lightning(f"lightning-{length}", make_loader(length, 2, 6), 2, STOP, END) == take_ids(
            make_loader(length, None, 12), END
        ), length
    with pytest.raises(
        ValueError, match="accumulation=3 does not match Lightning's accumulate_grad_batches, which is 2"
    ):
        train_with_lightning("wrong", make_loader(None, 3), 2, 0, 1)
    with pytest.raises(
        ValueError, match="accumulation=3 does not match the Accelerator's gradient_accumulation_steps, which is 2"
    ):
        train_with_accelerate("wrong", make_loader(None, 3), 2, 0, 1)
    for given in 1, 3:
        with pytest.raises(
            ValueError, match=f"accumulation={given} does not match Trainer's gradient_accumulation_steps, which is 2"
        ):
            train_with_trainer(make_loader(None, given), 0, 1, accumulation=2)
    check_trainer_across_epochs()


def check_trainer_across_epochs():
    """Check that Trainer resumes correctly across epochs after a change of accumulation or Loader.skip.

    In the first case, each epoch ends with an incomplete optimizer step.
    """

    def make_uneven_loader(size, accumulation):
        return Loader(Dataset("data", columns=["id"]).select(range(41)), size, accumulation=accumulation)

    def flatten(batches):
        return list(itertools.chain.from_iterable(batches))

    assert flatten(
        train_with_trainer(make_uneven_loader(4, 3), 0, 5, 3) + train_with_trainer(make_uneven_loader(2, 6), 5, 10, 6)
    ) == flatten(take_ids(make_uneven_loader(12, 1), 10))

    class Skip(transformers.TrainerCallback):
        def on_train_begin(self, args, state, control, train_dataloader, **others):
            train_dataloader.skip(3)

    def make_even_loader():
        return Loader(Dataset("data", columns=["id"]).select(range(48)), 4, accumulation=3)

    for make in make_even_loader, lambda: make_loader(48, 3, 4), lambda: make_loader(None, 3, 4):
        want = take_ids(make(), 27)
        got = (
            train_with_trainer(make(), 0, 1, 3, [Skip])
            + train_with_trainer(make(), 1, 2, 3)
            + train_with_trainer(make(), 2, 4, 3, [Skip])
            + train_with_trainer(make(), 4, 7, 3)
        )
        assert got == want[3:9] + want[12:]


Path("data").mkdir()
for file in range(12):
    Path("data", f"{file}.jsonl").write_text("".join(f'{{"id": {100 + 40 * file + row}}}\n' for row in range(40)))
WANT = take_ids(make_loader(None, None, 12), END)
fork_ranks(check_one_rank, 1)
fork_ranks(lambda rank, world: check_accelerate_steps(rank, world, 0, STOP), 2)
fork_ranks(lambda rank, world: check_accelerate_steps(rank, world, STOP, END), 3)
