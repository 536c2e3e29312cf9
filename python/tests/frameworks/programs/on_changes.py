"""Check that Trainer, Accelerate and Lightning resume a Loader after its mixture or world size changes.

A run is a list of stages, each with a mixture and the step at which it ends. It must read the same rows as a plain
training loop that uses state_dict and load_state_dict.

Later scenarios load the checkpoints of earlier ones, so debug the first one that fails in check_one_rank.
"""

import itertools
import logging
import os
import shutil
import warnings
from pathlib import Path
from unittest import mock

import lightning
import numpy
import pytest
import torch
from accelerate import Accelerator, skip_first_batches
from lightning.pytorch.callbacks import ModelCheckpoint

from common import fork_ranks
from scenarios import scenario
from shardfeed import Dataset, Loader, mix, write
from trainer_run import train_with_trainer
from wrong_resumes import refused_then_accepted

logging.getLogger("lightning.pytorch").setLevel(logging.ERROR)
warnings.filterwarnings("error", ".*(without its saved state|loaded state was saved in epoch)")

FIRST = {"a": 3, "b": 1}, 32  # the source weights and the epoch length in rows (8 batches)
OTHER = {"b": 3, "a": 1, "c": 1}, 32
LONGER = {"b": 3, "a": 1, "c": 1}, 52
SHORTER = {"b": 3, "a": 1, "c": 1}, 12


def make_loader(mixture, batch_size=4, **options):
    weights, length = mixture
    data = mix({name: Dataset(name) for name in weights}, list(weights.values()), length)
    return Loader(data, batch_size, **{"allow_changes": True, **options})


def take(loader, steps):
    batches = itertools.chain.from_iterable(itertools.repeat(loader))
    return [batch["id"].tolist() for batch in itertools.islice(batches, steps)]


def expected_batches(stages, **options):
    """Return the batches that a plain training loop reads, given a list of (mixture, last step) stages."""
    seen, state = [], None
    for mixture, end in stages:
        loader = make_loader(mixture, **options)
        if state:
            loader.load_state_dict(state)
        seen += take(loader, end - len(seen))
        state = loader.state_dict()
    return seen


def train_with_accelerate(loader, start, end, ahead=0):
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


def train_with_lightning(loader, start, end, at_epoch_end=False, estimates=False, **options):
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


def train_after_refusal(train, make, start, end):
    """Check that the Loader's state is refused, and return the batches of a run that accepts the wrong resume."""
    with pytest.raises(ValueError, match="Cannot resume from the Loader state.*SHARDFEED_STRICT_RESUME=accept"):
        train(make(), start, end)
    with mock.patch.dict(os.environ, SHARDFEED_STRICT_RESUME="accept"), pytest.warns(match="Cannot resume from"):
        return train(make(), start, end)


def check_mixture_changes(train):
    for stages in (
        [(FIRST, 3), (OTHER, 8), (OTHER, 16), (OTHER, 19), (OTHER, 26)],
        [(FIRST, 11), (LONGER, 17), (LONGER, 26), (LONGER, 42)],
        [(FIRST, 8), (LONGER, 21), (FIRST, 24), (FIRST, 29), (LONGER, 44)],  # resumes at an epoch's last batch
        [(FIRST, 13), (SHORTER, 17), (LONGER, 32)],  # resumes beyond the new epoch length
    ):
        seen = []
        for mixture, end in stages:
            seen += train(make_loader(mixture), len(seen), end)
        assert seen == expected_batches(stages), (train.__name__, stages)
    with pytest.raises(ValueError, match="(?i)allow_?changes"):
        train(make_loader(OTHER, allow_changes=False), 13, 15)
    if train is not train_with_lightning:  # with Lightning, a different dataset in mid-epoch has always been an error
        assert train_after_refusal(train, lambda: Loader("c", 4), 13, 15) == take(Loader("c", 4), 15)[13:]


@scenario
def trainer_resumes_with_changed_mixture():
    check_mixture_changes(train_with_trainer)


@scenario
def accelerate_resumes_with_changed_mixture():
    check_mixture_changes(train_with_accelerate)


@scenario
def lightning_resumes_with_changed_mixture():
    check_mixture_changes(train_with_lightning)


def check_resumes_after_added_files(train):
    """Add files in the middle of the second epoch, and then resume several times without another change."""

    def open_days(count):
        Path(f"days-{count}").mkdir(exist_ok=True)
        for day in range(count):
            Path(f"days-{count}/{day}.csv").write_text("id\n" + "".join(f"{8 * day + row}\n" for row in range(8)))
        return Loader(f"days-{count}", 2, allow_changes=True)

    for days, ends in (3, [11, 16, 17, 24, 40]), (5, [18, 21, 45]):
        before, after = open_days(2), open_days(days)
        want = take(before, 10)
        after.load_state_dict(before.state_dict())
        want += take(after, ends[-1] - 10)
        seen = train(open_days(2), 0, 10)
        for end in ends:
            seen += train(open_days(days), len(seen), end)
            assert seen == want[:end], (train.__name__, days, end)


@scenario
def trainer_resumes_repeatedly_after_added_files():
    check_resumes_after_added_files(train_with_trainer)


@scenario
def accelerate_resumes_repeatedly_after_added_files():
    check_resumes_after_added_files(train_with_accelerate)


@scenario
def lightning_resumes_repeatedly_after_added_files():
    check_resumes_after_added_files(train_with_lightning)


@scenario
def lightning_resumes_changed_mixture_at_epoch_end():
    for then in FIRST, LONGER, SHORTER:
        seen = train_with_lightning(make_loader(FIRST), 0, 8, at_epoch_end=True) + train_with_lightning(
            make_loader(then), 8, 23, at_epoch_end=True
        )
        assert seen == expected_batches([(FIRST, 8), (then, 23)]), then


@scenario
def lightning_default_checkpoint_restores_loader():
    seen = []
    for epochs, (mixture, end) in enumerate([(FIRST, 8), (LONGER, 21), (LONGER, 34)], 1):
        seen += train_with_lightning(
            make_loader(mixture, allow_changes=epochs == 2), len(seen), end, at_epoch_end=True, max_epochs=epochs
        )
    assert seen == expected_batches([(FIRST, 8), (LONGER, 34)])
    second = dict(start=8, end=16, at_epoch_end=True, max_epochs=2)
    with pytest.raises(ValueError, match="allow_changes"):
        train_with_lightning(make_loader(OTHER, allow_changes=False), **second)
    assert (
        train_with_lightning(make_loader(OTHER, allow_changes=False), **second, reload_dataloaders_every_n_epochs=1)
        == expected_batches([(OTHER, 16)])[8:]
    )
    rest = refused_then_accepted(
        "next epoch may use a different sample order", lambda: train_with_lightning(Loader("c", 4), **second)
    )
    assert rest == take(Loader("c", 4), 30)[15:]


@scenario
def resume_works_without_loader_state_file():
    want = expected_batches([(FIRST, 20)])
    for train, folder in (train_with_trainer, "trainer/checkpoint-{}"), (train_with_accelerate, "accelerate/{}"):
        for start in 8, 13:
            Path(folder.format(start), "shardfeed_loaders_0.json").unlink()
            with pytest.warns(UserWarning, match="without its saved state") as caught:
                assert train(make_loader(FIRST), start, 20) == want[start:]
            assert sum("without its saved state" in str(warning.message) for warning in caught) == 1
        assert train(make_loader(FIRST, allow_changes=False), 13, 20) == want[13:]


@scenario
def prefetching_loop_resumes_at_its_step_count():
    for then in FIRST, OTHER:
        assert train_with_accelerate(make_loader(FIRST), 0, 11, ahead=1) + train_with_accelerate(
            make_loader(then), 11, 18
        ) == expected_batches([(FIRST, 11), (then, 18)])


@scenario
def load_state_does_not_affect_fresh_iteration():
    accelerator = Accelerator()
    loader = accelerator.prepare(make_loader(OTHER, allow_changes=False))
    accelerator.load_state("accelerate/11")
    assert take(loader, 10) == expected_batches([(OTHER, 10)])


@scenario
def skip_first_batches_uses_saved_epoch():
    train_with_accelerate(make_loader(FIRST), 0, 11)
    accelerator = Accelerator()
    loader = accelerator.prepare(make_loader(OTHER))
    accelerator.load_state("accelerate/11")
    rest = [batch["id"].tolist() for batch in accelerator.skip_first_batches(loader, 3)]
    assert rest + take(loader, 2) == expected_batches([(FIRST, 11), (OTHER, 18)])[11:]


@scenario
def trainer_resumes_with_different_global_batch_size():
    want = expected_batches([(FIRST, 10)])
    train_with_trainer(make_loader(FIRST, allow_changes=False), 0, 2)
    assert train_with_trainer(make_loader(FIRST), 2, 6, accumulation=2) == want[2:]
    assert sum(train_with_trainer(make_loader(FIRST, 8), 2, 6), []) == sum(want[2:], [])
    accepted = train_after_refusal(train_with_trainer, lambda: make_loader(FIRST, 3, allow_changes=False), 2, 4)
    assert accepted == take(make_loader(FIRST, 3), 4)[2:]


@scenario
def raises_if_set_epoch_conflicts_with_loaded_state():
    first, second = make_loader(FIRST), make_loader(LONGER)
    take(first, 11)
    for batches in second, skip_first_batches(second, 11):
        second.load_state_dict(first.state_dict())
        second.set_epoch(11 // len(second))
        with pytest.raises(ValueError, match=r"loaded state was saved in epoch 1, but set_epoch\(0\) was called"):
            take(batches, 1)


@scenario
def lightning_resumes_after_estimating_step_count():
    for end, at_epoch_end in (8, True), (5, False):
        seen = train_with_lightning(make_loader(FIRST), 0, end, at_epoch_end, estimates=True) + train_with_lightning(
            make_loader(OTHER), end, 12, at_epoch_end, estimates=True
        )
        assert seen == expected_batches([(FIRST, end), (OTHER, 12)])


def make_accelerator(loader):
    accelerator = Accelerator()
    accelerator.prepare(loader)
    return accelerator


@scenario
def load_state_does_not_affect_evaluation_loader():
    stopped = Loader("c", 4, shuffle=False)
    take(stopped, 2)
    make_accelerator(stopped).save_state("evaluation")
    loader = Loader("c", 12, shuffle=False)
    accelerator = make_accelerator(loader)
    for _ in range(3):
        accelerator.load_state("evaluation")
        assert [i for batch in loader for i in batch["id"].tolist()] == list(range(200, 260))


@scenario
def skipping_zero_batches_starts_next_epoch():
    for steps in 8, 16:
        first, second = make_loader(FIRST), make_loader(FIRST)
        seen = take(first, steps)
        make_accelerator(first).save_state("ended")
        make_accelerator(second).load_state("ended")
        seen += [batch["id"].tolist() for batch in skip_first_batches(second, 0)]
        assert seen == expected_batches([(FIRST, steps + 8)])


@scenario
def skip_first_batches_resumes_later_epoch_without_set_epoch():
    want = take(Loader("a", 10), 24)  # 6 batches per epoch
    for steps, prefetched in (6, 0), (8, 0), (12, 0), (15, 1), (17, 1):
        first, second = Loader("a", 10), Loader("a", 10)
        take(first, steps + prefetched)
        make_accelerator(first).save_state("later")
        make_accelerator(second).load_state("later")
        seen = [batch["id"].tolist() for batch in skip_first_batches(second, steps % 6)]
        assert seen + take(second, 6) == want[steps : steps // 6 * 6 + 12], (steps, prefetched)


@scenario
def load_state_dict_invalidates_resumed_iterator():
    first, second = Loader("a", 4), Loader("a", 4)
    take(first, 3)
    make_accelerator(first).save_state("third")
    make_accelerator(second).load_state("third")
    with pytest.raises(RuntimeError, match="was started before load_state_dict"):
        for _ in skip_first_batches(second, 3):
            second.load_state_dict(first.state_dict())
    assert second.state_dict() == first.state_dict()


def check_one_rank(rank, world):
    trainer_resumes_with_changed_mixture()
    accelerate_resumes_with_changed_mixture()
    lightning_resumes_with_changed_mixture()
    lightning_resumes_after_estimating_step_count()
    load_state_does_not_affect_evaluation_loader()
    skipping_zero_batches_starts_next_epoch()
    skip_first_batches_resumes_later_epoch_without_set_epoch()
    load_state_dict_invalidates_resumed_iterator()
    resume_works_without_loader_state_file()
    lightning_default_checkpoint_restores_loader()
    lightning_resumes_changed_mixture_at_epoch_end()
    prefetching_loop_resumes_at_its_step_count()
    load_state_does_not_affect_fresh_iteration()
    skip_first_batches_uses_saved_epoch()
    trainer_resumes_with_different_global_batch_size()
    raises_if_set_epoch_conflicts_with_loaded_state()
    trainer_resumes_repeatedly_after_added_files()
    accelerate_resumes_repeatedly_after_added_files()
    lightning_resumes_repeatedly_after_added_files()
    shutil.rmtree("trainer")
    train_with_trainer(make_loader(FIRST, order="streaming:auto"), 0, 2)
    train_with_accelerate(make_loader(FIRST, order="streaming:auto"), 0, 2)


@scenario
def resumes_on_two_ranks(rank, world):
    Accelerator()  # initializes the process group
    alone = make_loader(FIRST, order="streaming:auto", rank=0, world_size=1)
    take(alone, 2)
    for mixture in FIRST, OTHER:
        loader = make_loader(mixture, 2, order="streaming:auto")
        loader.load_state_dict(alone.state_dict())
        want = take(loader, 8)
        for train in train_with_trainer, train_with_accelerate:
            assert train(make_loader(mixture, 2, order="streaming:auto"), 2, 10) == want


for number, name in enumerate("abc"):
    write(name, {"id": numpy.arange(60) + 100 * number})
fork_ranks(check_one_rank, 1)
fork_ranks(resumes_on_two_ranks, 2)
