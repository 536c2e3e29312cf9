"""Check that Trainer, Accelerate and Lightning resume a Loader after its mixture or world size changes.

A run is a list of stages, each with a mixture and the step at which it ends. It must read the same rows as a plain
training loop that uses state_dict and load_state_dict.

Later scenarios load the checkpoints of earlier ones, so debug the first one that fails in check_one_rank.
"""

import itertools
import logging
import shutil
import warnings
from pathlib import Path

import lightning
import numpy
import pytest
import torch
from accelerate import Accelerator, skip_first_batches
from lightning.pytorch.callbacks import ModelCheckpoint

from common import fork
from scenarios import scenario
from shardfeed import Dataset, Loader, mix, write
from trainer_run import by_trainer

logging.getLogger("lightning.pytorch").setLevel(logging.ERROR)
warnings.filterwarnings(
    "error", ".*(without its saved state|loaded state was saved in epoch|cannot resume from the exact)"
)

FIRST = {"a": 3, "b": 1}, 32  # the source weights and the epoch length in rows (8 batches)
OTHER = {"b": 3, "a": 1, "c": 1}, 32
LONGER = {"b": 3, "a": 1, "c": 1}, 52
SHORTER = {"b": 3, "a": 1, "c": 1}, 12


def load(mixture, batch_size=4, **options):
    weights, length = mixture
    data = mix({name: Dataset(name) for name in weights}, list(weights.values()), length)
    return Loader(data, batch_size, **{"allow_changes": True, **options})


def take(loader, steps):
    batches = itertools.chain.from_iterable(itertools.repeat(loader))
    return [batch["id"].tolist() for batch in itertools.islice(batches, steps)]


def plain(legs, **options):
    """Return the batches that a plain training loop reads, given a list of (mixture, last step) stages."""
    seen, state = [], None
    for mixture, end in legs:
        loader = load(mixture, **options)
        if state:
            loader.load_state_dict(state)
        seen += take(loader, end - len(seen))
        state = loader.state_dict()
    return seen


def by_accelerate(loader, start, end, ahead=0):
    accelerator = Accelerator()
    accelerator.prepare(loader)
    if start:
        accelerator.load_state(f"accelerate/{start}")
    seen = []
    first, skip = divmod(start, len(loader))
    for epoch in itertools.count(first):
        loader.set_epoch(epoch)
        batches = iter(accelerator.skip_first_batches(loader, skip) if skip and epoch == first else loader)
        for batch in batches:
            seen.append(batch["id"].tolist())
            assert loader.end_of_dataloader == ((start + len(seen)) % len(loader) == 0)
            if start + len(seen) == end:
                list(itertools.islice(batches, ahead))
                accelerator.save_state(f"accelerate/{end}")
                return seen


def by_lightning(loader, start, end, at_epoch_end=False, estimates=False, **options):
    seen = []

    class Model(lightning.LightningModule):
        def training_step(self, batch):
            seen.append(batch["id"].tolist())
            assert self.current_epoch == batch.epoch or not at_epoch_end
            return self.weight.sum()

        def configure_optimizers(self):
            # Reading estimated_stepping_batches makes Lightning set up the loader early.
            assert not estimates or self.trainer.estimated_stepping_batches
            return torch.optim.SGD(self.parameters(), 0.001)

    model = Model()
    model.weight = torch.nn.Parameter(torch.ones(1))
    point = ModelCheckpoint(
        "lightning",
        "{step}",
        every_n_train_steps=None if at_epoch_end else end,
        save_top_k=-1,
        enable_version_counter=False,
    )
    limits = options or {"max_steps": end}
    trainer = lightning.Trainer(
        callbacks=point, logger=False, enable_progress_bar=False, enable_model_summary=False, **limits
    )
    trainer.fit(model, loader, ckpt_path=f"lightning/step={start}.ckpt" if start else None)
    return seen


def follows_changes(train):
    for legs in (
        [(FIRST, 3), (OTHER, 8), (OTHER, 16), (OTHER, 19), (OTHER, 26)],
        [(FIRST, 11), (LONGER, 17), (LONGER, 26), (LONGER, 42)],
        [(FIRST, 8), (LONGER, 21), (FIRST, 24), (FIRST, 29), (LONGER, 44)],  # resumes at an epoch's last batch
        [(FIRST, 13), (SHORTER, 17), (LONGER, 32)],  # resumes beyond the new epoch length
    ):
        seen = []
        for mixture, end in legs:
            seen += train(load(mixture), len(seen), end)
        assert seen == plain(legs), (train.__name__, legs)
    with pytest.raises(ValueError, match="(?i)allow_?changes"):
        train(load(OTHER, allow_changes=False), 13, 15)
    if train is not by_lightning:  # with Lightning, a different dataset in mid-epoch has always been an error
        with pytest.warns(UserWarning, match="cannot resume from the exact"):
            assert train(Loader("c", 4), 13, 15) == take(Loader("c", 4), 15)[13:]


@scenario
def trainer_follows_changes():
    follows_changes(by_trainer)


@scenario
def accelerate_follows_changes():
    follows_changes(by_accelerate)


@scenario
def lightning_follows_changes():
    follows_changes(by_lightning)


@scenario
def follows_lightning_from_the_end_of_an_epoch():
    for then in FIRST, LONGER, SHORTER:
        seen = by_lightning(load(FIRST), 0, 8, at_epoch_end=True) + by_lightning(load(then), 8, 23, at_epoch_end=True)
        assert seen == plain([(FIRST, 8), (then, 23)]), then


@scenario
def loads_the_default_checkpoint_of_lightning():
    seen = []
    for epochs, (mixture, end) in enumerate([(FIRST, 8), (LONGER, 21), (LONGER, 34)], 1):
        seen += by_lightning(
            load(mixture, allow_changes=epochs == 2), len(seen), end, at_epoch_end=True, max_epochs=epochs
        )
    assert seen == plain([(FIRST, 8), (LONGER, 34)])
    second = dict(start=8, end=16, at_epoch_end=True, max_epochs=2)
    with pytest.raises(ValueError, match="allow_changes"):
        by_lightning(load(OTHER, allow_changes=False), **second)
    assert (
        by_lightning(load(OTHER, allow_changes=False), **second, reload_dataloaders_every_n_epochs=1)
        == plain([(OTHER, 16)])[8:]
    )
    with pytest.warns(UserWarning, match="next epoch may use a different sample order"):
        assert by_lightning(Loader("c", 4), **second) == take(Loader("c", 4), 30)[15:]


@scenario
def resumes_without_the_file():
    want = plain([(FIRST, 20)])
    for train, folder in (by_trainer, "trainer/checkpoint-{}"), (by_accelerate, "accelerate/{}"):
        for start in 8, 13:
            Path(folder.format(start), "shardfeed_loaders_0.json").unlink()
            with pytest.warns(UserWarning, match="without its saved state") as caught:
                assert train(load(FIRST), start, 20) == want[start:]
            assert sum("without its saved state" in str(warning.message) for warning in caught) == 1
        assert train(load(FIRST, allow_changes=False), 13, 20) == want[13:]


@scenario
def follows_the_count_of_a_loop_that_reads_ahead():
    for then in FIRST, OTHER:
        assert by_accelerate(load(FIRST), 0, 11, ahead=1) + by_accelerate(load(then), 11, 18) == plain(
            [(FIRST, 11), (then, 18)]
        )


@scenario
def leaves_a_new_pass_alone():
    accelerator = Accelerator()
    loader = accelerator.prepare(load(OTHER, allow_changes=False))
    accelerator.load_state("accelerate/11")
    assert take(loader, 10) == plain([(OTHER, 10)])


@scenario
def takes_the_epoch_from_the_state():
    by_accelerate(load(FIRST), 0, 11)
    accelerator = Accelerator()
    loader = accelerator.prepare(load(OTHER))
    accelerator.load_state("accelerate/11")
    rest = [batch["id"].tolist() for batch in accelerator.skip_first_batches(loader, 3)]
    assert rest + take(loader, 2) == plain([(FIRST, 11), (OTHER, 18)])[11:]


@scenario
def follows_another_size_of_step():
    want = plain([(FIRST, 10)])
    by_trainer(load(FIRST, allow_changes=False), 0, 2)
    assert by_trainer(load(FIRST), 2, 6, accumulation=2) == want[2:]
    assert sum(by_trainer(load(FIRST, 8), 2, 6), []) == sum(want[2:], [])
    with pytest.warns(UserWarning, match="cannot resume from the exact"):
        assert by_trainer(load(FIRST, 3, allow_changes=False), 2, 4) == take(load(FIRST, 3), 4)[2:]


@scenario
def warns_if_set_epoch_leaves_the_state():
    first, second = load(FIRST), load(LONGER)
    take(first, 11)
    for batches in second, skip_first_batches(second, 11):
        second.load_state_dict(first.state_dict())
        second.set_epoch(11 // len(second))
        with pytest.warns(UserWarning, match=r"loaded state was saved in epoch 1, but set_epoch\(0\) was called"):
            take(batches, 1)


@scenario
def loads_a_state_after_lightning_has_estimated_the_steps():
    for end, at_epoch_end in (8, True), (5, False):
        seen = by_lightning(load(FIRST), 0, end, at_epoch_end, estimates=True) + by_lightning(
            load(OTHER), end, 12, at_epoch_end, estimates=True
        )
        assert seen == plain([(FIRST, end), (OTHER, 12)])


def prepared(loader):
    accelerator = Accelerator()
    accelerator.prepare(loader)
    return accelerator


@scenario
def leaves_an_evaluation_alone():
    stopped = Loader("c", 4, shuffle=False)
    take(stopped, 2)
    prepared(stopped).save_state("evaluation")
    loader = Loader("c", 12, shuffle=False)
    accelerator = prepared(loader)
    for _ in range(3):
        accelerator.load_state("evaluation")
        assert [i for batch in loader for i in batch["id"].tolist()] == list(range(200, 260))


@scenario
def skips_no_batch_without_set_epoch():
    for steps in 8, 16:
        first, second = load(FIRST), load(FIRST)
        seen = take(first, steps)
        prepared(first).save_state("ended")
        prepared(second).load_state("ended")
        seen += [batch["id"].tolist() for batch in skip_first_batches(second, 0)]
        assert seen == plain([(FIRST, steps + 8)])


@scenario
def loads_a_state_within_a_resumed_pass():
    first, second = Loader("a", 4), Loader("a", 4)
    take(first, 3)
    prepared(first).save_state("third")
    prepared(second).load_state("third")
    with pytest.raises(RuntimeError, match="was started before load_state_dict"):
        for _ in skip_first_batches(second, 3):
            second.load_state_dict(first.state_dict())
    assert second.state_dict() == first.state_dict()


def on_one_rank(rank, world):
    trainer_follows_changes()
    accelerate_follows_changes()
    lightning_follows_changes()
    loads_a_state_after_lightning_has_estimated_the_steps()
    leaves_an_evaluation_alone()
    skips_no_batch_without_set_epoch()
    loads_a_state_within_a_resumed_pass()
    resumes_without_the_file()
    loads_the_default_checkpoint_of_lightning()
    follows_lightning_from_the_end_of_an_epoch()
    follows_the_count_of_a_loop_that_reads_ahead()
    leaves_a_new_pass_alone()
    takes_the_epoch_from_the_state()
    follows_another_size_of_step()
    warns_if_set_epoch_leaves_the_state()
    shutil.rmtree("trainer")
    by_trainer(load(FIRST, order="streaming:auto"), 0, 2)
    by_accelerate(load(FIRST, order="streaming:auto"), 0, 2)


@scenario
def resumes_on_two_ranks(rank, world):
    Accelerator()  # initializes the process group
    alone = load(FIRST, order="streaming:auto", rank=0, world_size=1)
    take(alone, 2)
    for mixture in FIRST, OTHER:
        loader = load(mixture, 2, order="streaming:auto")
        loader.load_state_dict(alone.state_dict())
        want = take(loader, 8)
        for train in by_trainer, by_accelerate:
            assert train(load(mixture, 2, order="streaming:auto"), 2, 10) == want


for number, name in enumerate("abc"):
    write(name, {"id": numpy.arange(60) + 100 * number})
fork(on_one_rank, 1)
fork(resumes_on_two_ranks, 2)
