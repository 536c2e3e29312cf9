"""Trigger each resume error and warning, follow its advice, and compare the result with an uninterrupted run.

The environment variable GROUP selects the checks whose names begin with check_GROUP. Each check runs in a separate
directory, and each training run in a forked process.
"""

import gc
import importlib
import json
import logging
import multiprocessing
import os
import pickle
import shutil
import sys
import tempfile
import warnings
from functools import partial
from pathlib import Path
from unittest import mock

import pytest
import torch
from torch.utils.data import DistributedSampler, RandomSampler

from scenarios import scenario

EPOCHS, STEPS = 3, 6  # STEPS is the number of batches in an epoch
ROWS = range(2 * STEPS)
MIDDLE, BETWEEN = STEPS + 2, STEPS  # the steps of a mid-epoch checkpoint and of one between epochs
SAVED_STEPS = BETWEEN, STEPS + 1, MIDDLE, 2 * STEPS - 1  # the steps after which run_training_loop saves
NO_POSITION = "rows may be repeated or skipped"
EARLIER_ORDER = "order of an earlier epoch"
SKIPS_TWICE = "remove that code"
REFUSED = "ValueError: "  # the prefix that distinguishes an error from a warning

seen = []  # the batches that this process has trained on
unpickled = []


def run_in_fork(program, *arguments, **options):
    """Call program in a forked process. Return the batches it trained on, and shardfeed's warnings and errors."""

    def child():
        messages, warn = [], warnings.warn

        def record_warning(message, *args, **kwargs):
            if sys._getframe(1).f_globals["__name__"].startswith("shardfeed."):
                messages.append(str(message))
            else:
                warn(message, *args, **kwargs)

        warnings.simplefilter("ignore")
        warnings.warn = record_warning
        torch.manual_seed(1)
        try:
            program(*arguments, **options)
        except ValueError as error:
            messages.append(f"{REFUSED}{error}")
        theirs.send((seen, messages))

    fork = multiprocessing.get_context("fork")
    ours, theirs = fork.Pipe()
    process = fork.Process(target=child)
    process.start()
    theirs.close()
    result = ours.recv()
    process.join()
    return result


def run_uninterrupted(program, **options):
    """Run program from the beginning, saving checkpoints, and return the batches it trained on."""
    for folder in filter(
        Path.is_dir, Path().glob("step-*")
    ):  # otherwise, Accelerate would load files left by an earlier run
        shutil.rmtree(folder)
    batches, messages = run_in_fork(program, 0, **options)
    assert batches and not messages, (options, messages)
    return batches


def assert_exact(program, step, whole=None, **options):
    """Assert that resuming from step reproduces the uninterrupted run, without warnings.

    whole contains the batches of the uninterrupted run. If it is None, that run is performed first.
    """
    whole = whole or run_uninterrupted(program, **options)
    result = run_in_fork(program, step, **options)
    assert result == (whole[step:], []), (step, options, result, whole[step:])


def assert_warns(phrases, program, step, whole=None, **options):
    """Assert that resuming from step yields the wrong batches, and one warning containing all phrases.

    Return the batches of the uninterrupted run.
    """
    whole = whole or run_uninterrupted(program, **options)
    batches, messages = run_in_fork(program, step, **options)
    assert len(messages) == 1 and all(phrase in messages[0] for phrase in phrases), (step, options, messages)
    assert not messages[0].startswith(REFUSED), (step, options, messages)
    assert batches != whole[step:], (step, options, "warned although the resume was exact")
    return whole


def assert_refuses(phrases, program, step, whole=None, **options):
    """Like assert_warns, but the resume must raise before its second step unless SHARDFEED_STRICT_RESUME is accept."""
    whole = whole or run_uninterrupted(program, **options)
    batches, messages = run_in_fork(program, step, **options)
    expected = [REFUSED, *phrases, "SHARDFEED_STRICT_RESUME=accept"]
    assert len(messages) == 1 and all(phrase in messages[0] for phrase in expected), (step, options, messages)
    assert len(batches) <= (program is not train_lightning)  # the other programs record a batch before backward
    with mock.patch.dict(os.environ, SHARDFEED_STRICT_RESUME="accept"):
        return assert_warns(phrases, program, step, whole, **options)


def assert_continues(program, step, **options):
    """Assert that resuming from step raises no error, although it may warn. Return the batches it trained on."""
    batches, messages = run_in_fork(program, step, **options)
    assert not any(message.startswith(REFUSED) for message in messages), (step, options, messages)
    return batches


# Loader factories. They do not import shardfeed until they are called.


def ours():
    return importlib.import_module("shardfeed")


def shuffled(rows=ROWS):
    return ours().DataLoader(rows, 2, shuffle=True)


def in_order():
    return ours().DataLoader(ROWS, 2)


def by_epoch(rows=ROWS, batch_size=2, kind=None):
    return (kind or ours().DataLoader)(rows, batch_size, sampler=DistributedSampler(rows, 1, 0))


def with_private_generator():
    return ours().DataLoader(ROWS, 2, shuffle=True, generator=torch.Generator().manual_seed(5))


def loader(rows=ROWS, **options):
    return ours().Loader(rows, 2, num_workers=0, **options)


def set_epoch(batches, epoch):
    for target in batches, batches.sampler:
        if hasattr(target, "set_epoch"):
            target.set_epoch(epoch)


class Wrapper:
    def __init__(self, inner):
        self.inner = inner

    def __iter__(self):
        yield from self.inner

    def __len__(self):
        return len(self.inner)


class StatefulWrapper(Wrapper):
    def state_dict(self):
        return self.inner.state_dict()

    def load_state_dict(self, state):
        self.inner.load_state_dict(state)


# Training programs. The first argument is the step to resume from, or 0 to start a new run that saves checkpoints.


def run_training_loop(start, loader_for_epoch, backward, save, continues, saves_in_loop=False):
    """Train from step start. If continues is set, the loop itself skips the batches before that step.

    The checkpoint at the end of an epoch is saved after the epoch's loop, unless saves_in_loop is set.
    """
    step, saves = start, not start
    for epoch in range(start // STEPS, EPOCHS):
        for number, batch in enumerate(loader_for_epoch(epoch)):
            if continues and epoch * STEPS + number < start:
                continue
            seen.append(batch.tolist())
            backward(torch.ones((), requires_grad=True))
            step += 1
            if saves and step in SAVED_STEPS and (step != BETWEEN or saves_in_loop):
                save(f"step-{step}")
        if saves and step == BETWEEN and not saves_in_loop:
            save(f"step-{step}")


def train_accelerate(
    start,
    make,
    prepares=True,
    registers=False,
    continues=False,
    sets_epoch=False,
    renews=False,
    skips=None,
    saves_in_loop=False,
    **config,
):
    """Train with Accelerate from step start, using the loader that make returns.

    If renews is set, each epoch gets a new loader. skips is the number of batches to pass to skip_first_batches.
    """
    import accelerate

    accelerator = accelerate.Accelerator(cpu=True, dataloader_config=accelerate.DataLoaderConfiguration(**config))
    model = torch.nn.Linear(1, 1)
    accelerator.prepare(model, torch.optim.SGD(model.parameters(), 1))

    def new_loader():
        return accelerator.prepare(make()) if prepares else make()

    kept = None if renews else new_loader()
    if registers:
        accelerator.register_for_checkpointing(kept)
    if start:
        accelerator.load_state(f"step-{start}")

    def loader_for_epoch(epoch):
        batches = new_loader() if renews else kept
        if sets_epoch:
            set_epoch(batches, epoch)
        is_resumed_epoch = start and epoch == start // STEPS
        return accelerator.skip_first_batches(batches, skips) if skips is not None and is_resumed_epoch else batches

    run_training_loop(start, loader_for_epoch, accelerator.backward, accelerator.save_state, continues, saves_in_loop)


def train_fabric(start, make, in_state=False, continues=False, sets_epoch=False, sets_up=True):
    import lightning

    fabric = lightning.Fabric(accelerator="cpu")
    model, batches = torch.nn.Linear(1, 1), make()
    if sets_up and isinstance(batches, torch.utils.data.DataLoader):
        batches = fabric.setup_dataloaders(batches)
    state = {"model": model, "optimizer": fabric.setup_optimizers(torch.optim.SGD(model.parameters(), 1))}
    if in_state:
        state["loader"] = batches
    if start:
        assert fabric.load(f"step-{start}", state) == {}

    def loader_for_epoch(epoch):
        if sets_epoch:
            set_epoch(batches, epoch)
        return batches

    run_training_loop(start, loader_for_epoch, fabric.backward, lambda path: fabric.save(path, state), continues)


def train_hf_trainer(start, make, prepares=False):
    import transformers

    class Trainer(transformers.Trainer):
        def get_train_dataloader(self):
            batches = make([{"row": row} for row in ROWS])
            return self.accelerator.prepare(batches) if prepares else batches

        def compute_loss(self, model, inputs, *args, **kwargs):
            seen.append(inputs["row"].tolist())
            return model.weight.sum()

    quiet = dict(report_to=[], disable_tqdm=True)
    arguments = transformers.TrainingArguments(
        ".", num_train_epochs=EPOCHS, save_steps=100 if start else 2, use_cpu=True, **quiet
    )
    Trainer(torch.nn.Linear(1, 1), arguments).train(f"checkpoint-{start}" if start else None)


class Notes:
    """A harmless object that weights_only=True rejects. It records each time it is unpickled."""

    def __init__(self):
        self.text = "from another lab"

    def __setstate__(self, state):
        unpickled.append(state)


def make_module(make, has_notes=False, sizes_schedule=False):
    import lightning

    class Module(lightning.LightningModule):
        def setup(self, stage):
            self.weight = torch.nn.Parameter(torch.ones(1))
            if sizes_schedule:  # this creates the loader before the checkpoint is read
                self.total_steps = self.trainer.estimated_stepping_batches

        def train_dataloader(self):
            return make()

        def training_step(self, batch):
            seen.append((batch["id"] if isinstance(batch, dict) else batch).tolist())
            return self.weight.sum()

        def configure_optimizers(self):
            return torch.optim.SGD(self.parameters(), 1)

        def on_save_checkpoint(self, checkpoint):
            if has_notes:
                checkpoint["notes"] = Notes()

    return Module()


def make_lightning_trainer(saves=False, **options):
    """Return a Lightning Trainer that optionally saves checkpoints.

    If saves is True, it saves every MIDDLE steps and at the end of each epoch, including an epoch that max_steps
    cuts short. saves may also be a dict of ModelCheckpoint options.
    """
    import lightning

    saver = partial(
        lightning.pytorch.callbacks.ModelCheckpoint, ".", "{step}", save_top_k=-1, enable_version_counter=False
    )
    savers = [saver(every_n_train_steps=MIDDLE), saver()] if saves is True else [saver(**saves)] if saves else []
    quiet = dict(logger=False, enable_progress_bar=False, enable_model_summary=False, enable_checkpointing=bool(savers))
    return lightning.Trainer(accelerator="cpu", callbacks=savers, **quiet, **options or dict(max_epochs=EPOCHS))


def train_lightning(start, make, has_notes=False, imports_first=False, **fit_options):
    if imports_first:
        ours()
    make_lightning_trainer(saves=not start).fit(
        make_module(make, has_notes), ckpt_path=f"step={start}.ckpt" if start else None, **fit_options
    )
    assert len(unpickled) == (has_notes and start > 0), "only Lightning may unpickle the checkpoint"


# Checkpoints that weights_only=True rejects. The process that runs these checks hasn't imported shardfeed.


def has_weights_only():
    import inspect

    import lightning

    return "weights_only" in inspect.signature(lightning.Trainer.fit).parameters


@scenario
def check_unpickling_respects_weights_only():
    def fit_with_rejected_checkpoint(start, sets_path, starts_afresh):
        ours()
        trainer, path = make_lightning_trainer(), f"step={start}.ckpt"
        if sets_path:
            trainer.ckpt_path = path
        with pytest.raises(pickle.UnpicklingError):
            trainer.fit(
                make_module(shuffled, sizes_schedule=True), ckpt_path=None if sets_path else path, weights_only=True
            )
        if starts_afresh:
            torch.manual_seed(1)
            trainer.fit(make_module(by_epoch, sizes_schedule=True))
            assert trainer.global_step == EPOCHS * STEPS
        assert not unpickled

    if not has_weights_only():
        return
    run_uninterrupted(train_lightning, make=shuffled, has_notes=True)
    assert run_in_fork(fit_with_rejected_checkpoint, MIDDLE, sets_path=True, starts_afresh=False) == ([], [])
    batches, messages = run_in_fork(fit_with_rejected_checkpoint, MIDDLE, sets_path=False, starts_afresh=True)
    assert sorted(sum(batches, [])) == sorted(list(ROWS) * EPOCHS) and not messages, (batches, messages)


@scenario
def check_unpickling_after_a_late_import():
    assert "shardfeed" not in sys.modules
    assert_exact(train_lightning, MIDDLE, make=shuffled)
    options = dict(make=shuffled, has_notes=True, **dict(weights_only=False) if has_weights_only() else {})
    whole = assert_refuses(
        ["position was not restored", "Import shardfeed before you call fit"], train_lightning, MIDDLE, **options
    )
    assert_exact(train_lightning, MIDDLE, whole, imports_first=True, **options)


# Accelerate


@scenario
def check_accelerate_reports_if_position_is_not_restored():
    advice = [NO_POSITION, "Prepare the loader", "register_for_checkpointing", "remove any code that skips batches"]
    assert_refuses(advice, train_accelerate, MIDDLE, make=shuffled, prepares=False)
    assert_refuses(advice, train_accelerate, MIDDLE, make=shuffled, continues=True)
    assert_refuses(advice, train_accelerate, MIDDLE, make=loader)
    for make in shuffled, loader:
        assert_exact(train_accelerate, MIDDLE, make=make, registers=True)


@scenario
def check_accelerate_reports_if_batches_are_skipped_twice():
    for make in shuffled, loader:
        whole = run_uninterrupted(train_accelerate, make=make, registers=True)
        for step in STEPS + 1, MIDDLE, 2 * STEPS - 1:  # the last case skips more batches than remain
            check = assert_warns if step == STEPS + 1 else assert_refuses  # one extra batch may only be prefetched
            check([SKIPS_TWICE], train_accelerate, step, whole, make=make, registers=True, continues=True)
            assert_exact(train_accelerate, step, whole, make=make, registers=True)


@scenario
def check_accelerate_manual_skip_in_same_order_is_exact():
    for options in (
        dict(make=in_order),
        dict(make=by_epoch),
        dict(make=by_epoch, prepares=False),
        dict(make=loader, prepares=False),
    ):
        whole = run_uninterrupted(train_accelerate, sets_epoch=True, **options)
        for step in MIDDLE, 2 * STEPS - 1:  # in the second case, Accelerate has prefetched the epoch's last batch
            assert_exact(train_accelerate, step, whole, sets_epoch=True, continues=True, **options)


@scenario
def check_accelerate_manual_skip_on_prepared_loader():
    whole = run_uninterrupted(train_accelerate, make=loader, sets_epoch=True)
    for step in MIDDLE, 2 * STEPS - 1:
        assert_exact(train_accelerate, step, whole, make=loader, sets_epoch=True, continues=True)
    assert_refuses(
        ["Some rows will be repeated, because training resumes", "Pass the number of batches"],
        train_accelerate,
        2 * STEPS - 1,
        whole,
        make=loader,
        sets_epoch=True,
    )


@scenario
def check_accelerate_resume_between_epochs():
    assert_exact(train_accelerate, BETWEEN, make=shuffled, renews=True)
    assert_exact(train_accelerate, BETWEEN, make=shuffled, renews=True, saves_in_loop=True)
    assert_exact(train_accelerate, BETWEEN, make=by_epoch, renews=True, prepares=False, sets_epoch=True)
    for prepares in True, False:
        assert_exact(train_accelerate, BETWEEN, make=loader, prepares=prepares, sets_epoch=True)
    for make in by_epoch, loader:
        assert_exact(train_accelerate, BETWEEN, make=make, prepares=False, sets_epoch=True, saves_in_loop=True)
    for make in with_private_generator, loader:
        assert_refuses(
            [EARLIER_ORDER, "register_for_checkpointing"], train_accelerate, BETWEEN, make=make, prepares=False
        )
        assert_exact(train_accelerate, BETWEEN, make=make, registers=True)
    whole = assert_refuses([EARLIER_ORDER, "call set_epoch"], train_accelerate, BETWEEN, make=loader)
    assert_exact(train_accelerate, BETWEEN, whole, make=loader, sets_epoch=True)


def remove_progress(folder):
    file = Path(folder, "shardfeed_loaders_0.json")
    content = json.loads(file.read_text())
    del content["progress"]
    file.write_text(json.dumps(content))


@scenario
def check_accelerate_resume_with_different_world_size():
    whole = run_uninterrupted(train_accelerate, make=by_epoch, prepares=False, sets_epoch=True)
    for step in MIDDLE, BETWEEN:
        file = Path(f"step-{step}", "shardfeed_loaders_0.json")
        content = json.loads(file.read_text())
        content["world_size"] = content["progress"]["world_size"] = 2
        file.write_text(json.dumps(content))
    assert_refuses([NO_POSITION], train_accelerate, MIDDLE, whole, make=by_epoch, prepares=False, continues=True)
    assert_warns([EARLIER_ORDER], train_accelerate, BETWEEN, whole, make=by_epoch, prepares=False)
    assert_exact(train_accelerate, BETWEEN, whole, make=by_epoch, prepares=False, sets_epoch=True)


@scenario
def check_accelerate_checkpoint_without_progress():
    for make in shuffled, loader:
        whole = run_uninterrupted(train_accelerate, make=make, sets_epoch=True)
        for step in BETWEEN, MIDDLE:
            remove_progress(f"step-{step}")
            assert_exact(train_accelerate, step, whole, make=make, sets_epoch=True, skips=step % STEPS)


@scenario
def check_accelerate_reports_about_skip_after_epoch_end():
    whole = assert_refuses(
        ["first 1 batches of the next epoch", "Pass num_batches=0"], train_accelerate, BETWEEN, make=shuffled, skips=1
    )
    assert_exact(train_accelerate, BETWEEN, whole, make=shuffled, skips=0)


@scenario
def check_accelerate_reports_if_dataset_changed():
    whole = run_uninterrupted(train_accelerate, make=shuffled)
    advice = ["cannot restore the order of this epoch", "same dataset, sampler and global batch size"]
    assert_refuses(advice, train_accelerate, MIDDLE, whole, make=partial(shuffled, range(20)), skips=MIDDLE - STEPS)
    assert_exact(train_accelerate, MIDDLE, whole, make=shuffled, skips=MIDDLE - STEPS)


# Programs that are right although no position is restored


class OffsetSampler(torch.utils.data.Sampler):
    """A sampler that the program itself positions, and whose length does not reveal that."""

    def __init__(self, first_batch):
        self.epoch, self.offset = 0, 2 * first_batch

    def set_epoch(self, epoch):
        self.epoch = epoch

    def __len__(self):
        return len(ROWS)

    def __iter__(self):
        offset, self.offset = self.offset, 0
        return iter(torch.randperm(len(ROWS), generator=torch.Generator().manual_seed(self.epoch)).tolist()[offset:])


def make_accelerator():
    import accelerate

    accelerator = accelerate.Accelerator(cpu=True)
    model = torch.nn.Linear(1, 1)
    accelerator.prepare(model, torch.optim.SGD(model.parameters(), 1))
    return accelerator


def train_on(accelerator, batch):
    seen.append(batch.tolist())
    accelerator.backward(torch.ones((), requires_grad=True))


@scenario
def check_accelerate_allows_program_that_restores_its_own_position():
    def with_offset(first_batch):
        return lambda: ours().DataLoader(ROWS, 2, sampler=OffsetSampler(first_batch))

    options = dict(prepares=False, sets_epoch=True)
    whole = run_uninterrupted(train_accelerate, make=with_offset(0), **options)
    assert assert_continues(train_accelerate, MIDDLE, make=with_offset(MIDDLE - STEPS), **options) == whole[MIDDLE:]
    assert_refuses([NO_POSITION], train_accelerate, MIDDLE, whole, make=with_offset(0), **options)
    for make in in_order, by_epoch:
        assert_exact(train_accelerate, MIDDLE, make=make, skips=MIDDLE - STEPS, **options)


@scenario
def check_accelerate_allows_loop_that_leaves_each_epoch_early():
    def train(start, make, saves_in_loop):
        accelerator, batches = make_accelerator(), make()
        if start:
            accelerator.load_state(f"step-{start}")
        for epoch in range(start // 2, 4):
            set_epoch(batches, epoch)
            for number, batch in enumerate(batches):
                train_on(accelerator, batch)
                if number == 1:
                    if saves_in_loop:
                        accelerator.save_state(f"step-{2 * epoch + 2}")
                    break
            if not saves_in_loop:
                accelerator.save_state(f"step-{2 * epoch + 2}")

    for make in shuffled, by_epoch, loader:
        for step, saves_in_loop in (2, False), (4, True):
            options = dict(make=make, saves_in_loop=saves_in_loop)
            whole = run_uninterrupted(train, **options)
            assert assert_continues(train, step, **options) == whole[step:], (step, options)


@scenario
def check_accelerate_allows_the_same_order_in_every_epoch():
    for options in dict(make=by_epoch), dict(make=with_private_generator, renews=True):
        whole = run_uninterrupted(train_accelerate, prepares=False, **options)
        assert assert_continues(train_accelerate, BETWEEN, prepares=False, **options) == whole[BETWEEN:]


@scenario
def check_accelerate_allows_evaluation_fine_tuning_and_rollback():
    def evaluate_and_start_new_run(step):
        accelerator = make_accelerator()
        accelerator.load_state(f"step-{step}")
        assert len(list(shuffled())) == STEPS
        other = make_accelerator()
        for batch in shuffled():
            train_on(other, batch)

    def roll_back(step):
        accelerator = make_accelerator()
        for number, batch in enumerate(shuffled()):
            train_on(accelerator, batch)
            if number == 0:
                accelerator.load_state(f"step-{step}")

    run_uninterrupted(train_accelerate, make=shuffled, prepares=False)
    for program in evaluate_and_start_new_run, roll_back:
        assert len(assert_continues(program, MIDDLE)) == STEPS
    for make in shuffled, loader:
        run_uninterrupted(train_accelerate, make=make, prepares=False)
        for step in MIDDLE, BETWEEN:
            assert len(assert_continues(train_accelerate, step, make=partial(make, range(8)), prepares=False)) == 8


@scenario
def check_accelerate_tells_other_files_from_a_copy():
    def make(name):
        return lambda: loader(name, collate_rows=lambda rows: torch.tensor([int(row["id"]) for row in rows]))

    for name, first in ("old.jsonl", 100), ("copy/old.jsonl", 100), ("new.jsonl", 200):
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).write_text("".join(f'{{"id": {first + row}}}\n' for row in ROWS))
    whole = run_uninterrupted(train_accelerate, make=make("old.jsonl"), prepares=False)
    assert_refuses([NO_POSITION], train_accelerate, MIDDLE, whole, make=make("copy/old.jsonl"), prepares=False)
    assert len(assert_continues(train_accelerate, MIDDLE, make=make("new.jsonl"), prepares=False)) == 2 * STEPS


# Switching from torchdata


@scenario
def check_torchdata_checkpoint_in_accelerate():
    stock = torch.utils.data.DataLoader
    for theirs, make in (partial(stock, ROWS, 2, shuffle=True), shuffled), (partial(by_epoch, kind=stock), by_epoch):
        whole = run_uninterrupted(train_accelerate, make=theirs, sets_epoch=True, use_stateful_dataloader=True)
        assert_refuses(
            ["position cannot be restored", "saved at the end of an epoch"],
            train_accelerate,
            MIDDLE,
            whole,
            make=make,
            sets_epoch=True,
        )
        assert_exact(train_accelerate, BETWEEN, whole, make=make, sets_epoch=True)


@scenario
def check_torchdata_checkpoint_in_lightning():
    from torchdata.stateful_dataloader import StatefulDataLoader

    def make(**options):
        return partial(ours().StatefulDataLoader, ROWS, 2, **options)

    whole = run_uninterrupted(train_lightning, make=partial(StatefulDataLoader, ROWS, 2, shuffle=True))
    advice = ["starting this epoch without the loader's saved state", "with the same dataset, world size and arguments"]
    assert_warns(advice, train_lightning, BETWEEN, whole, make=make(sampler=RandomSampler(ROWS)))
    assert_exact(train_lightning, BETWEEN, whole, make=make(shuffle=True))


# Trainer


@scenario
def check_trainer_reports_if_position_is_not_restored():
    def with_generator(rows):
        return ours().DataLoader(rows, 2, shuffle=True, generator=torch.Generator().manual_seed(5))

    advice = "return either a Loader or a map-style DataLoader prepared with accelerator.prepare"
    whole = assert_refuses([NO_POSITION, advice], train_hf_trainer, MIDDLE, make=with_generator)
    assert_refuses([EARLIER_ORDER, advice], train_hf_trainer, BETWEEN, whole, make=with_generator)
    for options in dict(make=with_generator, prepares=True), dict(make=loader):
        whole = run_uninterrupted(train_hf_trainer, **options)
        assert_exact(train_hf_trainer, BETWEEN, whole, **options)
        remove_progress(f"checkpoint-{MIDDLE}")
        assert_exact(train_hf_trainer, MIDDLE, whole, **options)


@scenario
def check_trainer_resume_between_epochs_is_exact():
    assert_exact(train_hf_trainer, BETWEEN, make=shuffled)  # Trainer restores the RNG used for shuffling


# Fabric


@scenario
def check_fabric_reports_if_position_is_not_restored():
    advice = ["into the state that you pass to fabric.save and fabric.load", "remove any code that skips batches"]
    for make in with_private_generator, by_epoch, loader:
        whole = assert_refuses([NO_POSITION, *advice], train_fabric, MIDDLE, make=make, continues=True)
        assert_refuses([EARLIER_ORDER, *advice], train_fabric, BETWEEN, whole, make=make)
        whole = run_uninterrupted(train_fabric, make=make, in_state=True)
        for step, check in (STEPS + 1, assert_warns), (MIDDLE, assert_refuses):
            check([SKIPS_TWICE], train_fabric, step, whole, make=make, in_state=True, continues=True)
        for step in BETWEEN, STEPS + 1, MIDDLE:
            assert_exact(train_fabric, step, whole, make=make, in_state=True)


@scenario
def check_fabric_manual_skip_in_same_order_is_exact():
    for options in dict(make=in_order), dict(make=by_epoch, sets_up=False), dict(make=loader):
        whole = run_uninterrupted(train_fabric, sets_epoch=True, **options)
        for step in BETWEEN, MIDDLE:
            assert_exact(train_fabric, step, whole, sets_epoch=True, continues=True, **options)


@scenario
def check_fabric_checkpoint_without_progress():
    whole = run_uninterrupted(train_fabric, make=loader)
    checkpoint = torch.load(f"step-{MIDDLE}")
    del checkpoint["shardfeed_progress"]
    torch.save(checkpoint, f"step-{MIDDLE}")
    assert_warns([NO_POSITION], train_fabric, MIDDLE, whole, make=loader)


# Lightning


@scenario
def check_lightning_reports_about_wrapped_loader():
    for make in shuffled, loader:
        assert_refuses(
            [NO_POSITION, "without a wrapper"], train_lightning, MIDDLE, make=lambda make=make: Wrapper(make())
        )
        assert_refuses(
            [EARLIER_ORDER, "without a wrapper"],
            train_lightning,
            BETWEEN,
            make=lambda make=make: StatefulWrapper(make()),
        )
        whole = run_uninterrupted(train_lightning, make=make)
        for step in MIDDLE, BETWEEN:
            assert_exact(train_lightning, step, whole, make=make)


@scenario
def check_lightning_reports_about_inexact_mid_epoch_resume():
    advice = ["cannot resume in the middle of this epoch", "resume from the end of an epoch"]
    whole = run_uninterrupted(train_lightning, make=partial(by_epoch, kind=torch.utils.data.DataLoader))
    assert_warns([*advice, "does not contain the DataLoader's state"], train_lightning, MIDDLE, whole, make=by_epoch)
    assert_exact(train_lightning, BETWEEN, whole, make=by_epoch)

    run_uninterrupted(train_lightning, make=by_epoch)
    larger = partial(by_epoch, batch_size=3)
    assert_refuses(advice, train_lightning, MIDDLE, whole, make=larger)
    batches, messages = run_in_fork(train_lightning, BETWEEN, make=larger)
    assert (sum(batches, []), messages) == (sum(whole[BETWEEN:], []), [])


@scenario
def check_lightning_reports_if_seed_changed():
    whole = run_uninterrupted(train_lightning, make=loader)
    advice = ["next epoch may use a different sample order", "same data and arguments"]
    assert_refuses(advice, train_lightning, BETWEEN, whole, make=partial(loader, seed=1))
    assert_exact(train_lightning, BETWEEN, whole, make=loader)


@scenario
def check_lightning_reports_if_max_steps_ended_stream_epoch():
    def fit(start, steps=STEPS, length=2 * STEPS, every=None):
        module = make_module(lambda: loader(ours().Stream("rows.jsonl", dict, length, window=4)))
        trainer = make_lightning_trainer(saves=dict(every_n_train_steps=every), max_steps=steps)
        trainer.fit(module, ckpt_path=f"step={start}.ckpt" if start else None)

    Path("rows.jsonl").write_text("".join(f'{{"id": {row}}}\n' for row in range(40)))
    whole = run_uninterrupted(fit)
    run_uninterrupted(fit, steps=2)
    assert_refuses(["ended epoch 0 after 2 of 6 batches", "every_n_train_steps", "without a length"], fit, 2, whole)
    for change in dict(every=2), dict(length=None):
        run_uninterrupted(fit, steps=2, **change)
        assert_exact(fit, 2, whole, **change)


def main():
    logging.disable(logging.WARNING)
    group = os.environ["GROUP"]
    if group != "unpickling":
        _ = ours().DataLoader, ours().Loader  # import them once, instead of in every forked run
    gc.freeze()
    checks = [check for name, check in globals().items() if name.startswith(f"check_{group}_")]
    assert checks
    home = os.getcwd()
    for check in checks:
        os.chdir(tempfile.mkdtemp(prefix=check.__name__, dir=home))
        check()
    print("rank 0 passed")


main()
