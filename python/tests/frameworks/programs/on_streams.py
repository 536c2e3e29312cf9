"""Check that Trainer, Accelerate and Lightning resume a Stream with the rows of an uninterrupted run."""

import itertools
import json
import logging
from pathlib import Path

import lightning
import pytest
import torch
from accelerate import Accelerator
from lightning.pytorch.callbacks import ModelCheckpoint

from common import fork_ranks
from shardfeed import Loader, Stream
from trainer_run import train_with_trainer
from wrong_resumes import refused_then_accepted

logging.getLogger("lightning.pytorch").setLevel(logging.ERROR)

LENGTH = 20  # 5 batches


def make_loader(length=None, batch_size=4, **options):
    return Loader(Stream("data", dict, length, window=4), batch_size, num_workers=0, **options)


def take_ids(batches, steps):
    return [batch["id"].tolist() for batch in itertools.islice(batches, steps)]


def train_with_accelerate(loader, start, end, skips=False, registers=False):
    """Train from step start to end without calling set_epoch, save a checkpoint, and return the row IDs."""
    accelerator = Accelerator()
    accelerator.prepare(loader)
    if registers:
        accelerator.register_for_checkpointing(loader)
    if start:
        accelerator.load_state(f"accelerate/{start}")
    passes = itertools.chain([accelerator.skip_first_batches(loader, start)] if skips else [], itertools.repeat(loader))
    seen = take_ids(itertools.chain.from_iterable(passes), end - start)
    accelerator.save_state(f"accelerate/{end}")
    return seen


def train_with_lightning(loader, start, end, at_epoch_end=False, as_list=False, **options):
    seen = []

    class Model(lightning.LightningModule):
        def training_step(self, batch):
            seen.append(batch["id"].tolist())
            return self.weight.sum()

        def configure_optimizers(self):
            return torch.optim.SGD(self.parameters(), 0.001)

        def on_save_checkpoint(self, checkpoint):
            if as_list:  # imitate a program that gathers the states of all ranks
                checkpoint["loops"]["fit_loop"]["state_dict"]["combined_loader"] = [
                    [self.trainer.train_dataloader.state_dict()]
                ]

    model = Model()
    model.weight = torch.nn.Parameter(torch.ones(1))
    point = ModelCheckpoint(
        "lightning",
        "{step}",
        every_n_train_steps=None if at_epoch_end else end,
        save_top_k=-1,
        enable_version_counter=False,
    )
    quiet = dict(logger=False, enable_progress_bar=False, enable_model_summary=False)
    trainer = lightning.Trainer(callbacks=point, max_steps=end, **quiet, **options)
    trainer.fit(model, loader, ckpt_path=f"lightning/step={start}.ckpt" if start else None)
    return seen


def check_resume(train, length, stops, **options):
    seen = []
    for end in stops:
        seen += train(make_loader(length), len(seen), end, **options)
    assert seen == WANT[: stops[-1]], (train.__name__, length, options)


def check_one_rank(rank, world):
    for train in train_with_trainer, train_with_accelerate, train_with_lightning:
        check_resume(train, None, [7, 12])
        check_resume(train, LENGTH, [7, 12])
    check_resume(train_with_accelerate, LENGTH, [10, 12])
    check_resume(train_with_lightning, None, [3, 6], at_epoch_end=True, as_list=True, limit_train_batches=3)
    train_with_lightning(make_loader(LENGTH), 0, 3, at_epoch_end=True)
    rest = refused_then_accepted(
        "ended epoch 0 after 3 of 5 batches", lambda: train_with_lightning(make_loader(LENGTH), 3, 5)
    )
    assert rest == WANT[5:7]
    check_resume(train_with_accelerate, None, [7, 12], skips=True)
    with pytest.warns(UserWarning, match="skip 3 batches, because its saved state says to resume after 12"):
        accelerator, loader = Accelerator(), make_loader()
        accelerator.prepare(loader)
        accelerator.load_state("accelerate/7")
        accelerator.load_state("accelerate/12")
        assert take_ids(accelerator.skip_first_batches(loader, 3), 2) == WANT[12:14]
    with pytest.raises(ValueError, match="shardfeed_loaders_0.json.*seed"):
        train_with_accelerate(make_loader(seed=1), 7, 8)
    train_with_trainer(make_loader(), 0, 2)
    with pytest.warns(UserWarning, match="skip 4 batches, because its saved state says to resume after 2"):
        assert train_with_trainer(make_loader(), 2, 4, accumulation=2) == WANT[2:6]
    train_with_trainer(make_loader(), 0, 2)


def check_two_ranks(rank, world):
    accelerator = Accelerator()  # initializes the process group
    share = [batch[2 * rank : 2 * rank + 2] for batch in WANT]
    assert train_with_trainer(make_loader(None, 2), 2, 9) == share[2:9]
    assert train_with_accelerate(make_loader(None, 2), 0, 9, registers=True) == share[:9]
    gathered = [accelerator.gather_for_metrics(batch["id"]).tolist() for batch in make_loader(7, 2)]
    assert gathered == [batch["id"].tolist() for batch in make_loader(7, rank=0, world_size=1)]


def check_two_rank_checkpoint_on_one_rank(rank, world):
    for train, folder, options in (
        (train_with_trainer, "trainer/checkpoint-9", {}),
        (train_with_accelerate, "accelerate/9", {"registers": True}),
    ):
        files = [json.loads(file.read_text()) for file in Path(folder).glob("shardfeed_loaders_*.json")]
        saved = {word for file in files for word in file["loaders"][0]["state"]["bookmarks"].split()}
        loader, loaded = make_loader(), []
        resume = loader._reader.resume
        loader._reader.resume = lambda cursor, resume=resume, loaded=loaded: (
            loaded.append(cursor["bookmarks"]) or resume(cursor)
        )
        assert train(loader, 9, 12, **options) == WANT[9:12]
        assert len(files) == 2 and set(loaded[-1].split()) == saved


Path("data").mkdir()
for file in range(8):
    Path("data", f"{file}.jsonl").write_text("".join(f'{{"id": {100 + 10 * file + row}}}\n' for row in range(10)))
WANT = take_ids(make_loader(), 14)
fork_ranks(check_one_rank, 1)
fork_ranks(check_two_ranks, 2)
fork_ranks(check_two_rank_checkpoint_on_one_rank, 1)
