"""Check that DataLoader trains and resumes correctly with Accelerate."""

import copy
import itertools
import warnings
from unittest import mock

import accelerate
import pytest
import torch

# skip_first_batches is deliberately imported before shardfeed wraps it.
from accelerate import Accelerator, DataLoaderConfiguration, skip_first_batches

from common import fork_ranks
from drop_in import SAVE_AT, Model, Rows, Stream, check_drop_in_replacement, forbid_pytorch_iterator
from shardfeed import DataLoader
from wrong_resumes import accepting_wrong_resume


def train(run):
    accelerator = Accelerator()
    loader = run.DataLoader(Rows(run.noisy), 3, shuffle=True)
    model = Model()
    optimizer = torch.optim.SGD(model.parameters(), 0.1, momentum=0.9)
    # The schedule uses the loader's length from before prepare() shards it.
    schedule = torch.optim.lr_scheduler.LinearLR(optimizer, 1, 0, 3 * len(loader))
    model, optimizer, loader, schedule = accelerator.prepare(model, optimizer, loader, schedule)
    if run.noisy and run.DataLoader is DataLoader:  # With python -m shardfeed, the program must work unmodified.
        accelerator.register_for_checkpointing(loader)
    step = 0
    if run.resume:
        accelerator.load_state(run.folder)
        step = SAVE_AT
    for _ in range(step // len(loader), 3):
        for batch in accelerator.skip_first_batches(loader, step % len(loader)) if step % len(loader) else loader:
            loss = model(**batch)["loss"]
            optimizer.zero_grad()
            accelerator.backward(loss)
            optimizer.step()
            schedule.step()
            step += 1
            run.record_step(loss.item(), schedule.get_last_lr()[0])
            if step == SAVE_AT:
                accelerator.save_state(run.folder)


class Subclass(DataLoader):
    def _get_iterator(self):
        return super()._get_iterator()


def feature_lists(batches):
    return [batch["x"].tolist() for batch in batches]


def broadcast_from_rank_0(value):
    return accelerate.utils.broadcast_object_list([value])[0]


def check_resume(make, **options):
    """Check that the loader resumes exactly after each batch of the second epoch, and at its end."""

    def prepare():
        torch.manual_seed(1)
        original = make()
        return original, Accelerator(dataloader_config=DataLoaderConfiguration(**options)).prepare(original)

    original, loader = prepare()
    feature_lists(loader)
    second, saved = [], []
    for batch in loader:
        second += feature_lists([batch])
        assert original.state_dict() == loader.state_dict()
        saved.append((broadcast_from_rank_0(loader.state_dict()), torch.get_rng_state()))
    saved.append((broadcast_from_rank_0(loader.state_dict()), torch.get_rng_state()))
    third = feature_lists(loader)
    assert second != third
    assert broadcast_from_rank_0(loader.stats()["batches"]) >= 3 * len(second)

    for (place, (state, generator)), skips in itertools.product(enumerate(saved, 1), (False, True)):
        steps = min(place, len(second))
        _, loader = prepare()
        loader.load_state_dict(state)
        torch.set_rng_state(generator)
        label = options, place, skips
        if skips:
            assert feature_lists(skip_first_batches(loader, steps)) == second[steps:], label
        elif steps < len(second):
            assert feature_lists(loader) == second[steps:], label
        assert feature_lists(loader) == third, label

    # A state saved while iterating over the result of skip_first_batches also resumes correctly.
    _, loader = prepare()
    loader.load_state_dict(saved[0][0])
    next(iter(skip_first_batches(loader, 1)))
    _, again = prepare()
    again.load_state_dict(broadcast_from_rank_0(loader.state_dict()))
    assert feature_lists(again) == second[2:], options


def check_resume_without_registering():
    def prepare(rows=24):
        torch.manual_seed(1)
        accelerator = Accelerator()
        return accelerator, *accelerator.prepare(DataLoader(Rows(rows=rows), 3, True), DataLoader(Rows(noisy=False), 3))

    accelerator, loader, validation = prepare()
    whole_validation = feature_lists(validation)
    next(iter(validation))
    feature_lists(loader)
    second = []
    for batch in loader:
        second += feature_lists([batch])
        accelerator.save_state(f"step-{len(second)}")
    third = feature_lists(loader)
    for saved, steps in (1, 1), (len(second), len(second)), (2, 1), (2, 3):
        accelerator, loader, validation = prepare()
        accelerator.load_state(f"step-{saved}")
        assert feature_lists(skip_first_batches(loader, steps)) == second[steps:]
        assert feature_lists(loader) == third
        assert feature_lists(validation) == whole_validation

    accelerator, loader, _ = prepare()
    accelerator.load_state(f"step-{len(second)}")
    with pytest.raises(ValueError, match="will skip the first 1 batches of the next epoch"):
        skip_first_batches(loader, 1)

    accelerator, loader, _ = prepare(rows=30)
    accelerator.load_state("step-1")
    with pytest.raises(ValueError, match="cannot restore the order of this epoch"):
        skip_first_batches(loader, 1)
    accelerator.load_state("step-1")
    with accepting_wrong_resume("cannot restore the order of this epoch"):
        assert len(feature_lists(skip_first_batches(loader, 1))) == len(loader) - 1
    for _ in loader:  # roll back to a checkpoint in the middle of an iteration
        accelerator.load_state(f"step-{len(second)}")
        assert loader._position().loaded is None


def check_skip_without_saved_state():
    loader = Accelerator(dataloader_config=DataLoaderConfiguration(use_seedable_sampler=True)).prepare(
        DataLoader(Rows(), 3, True)
    )
    first, second = feature_lists(loader), feature_lists(loader)
    loader = Accelerator(dataloader_config=DataLoaderConfiguration(use_seedable_sampler=True)).prepare(
        DataLoader(Rows(), 3, True)
    )
    assert feature_lists(skip_first_batches(loader, 2)) == first[2:]
    assert feature_lists(loader) == second


def check_skip_on_unprepared_loader(data):
    loader = DataLoader(data, 3)
    want = feature_lists(loader)
    next(iter(loader))
    state = loader.state_dict()
    loader = DataLoader(data, 3)
    loader.load_state_dict(state)
    assert feature_lists(skip_first_batches(loader, 2)) == want[2:]
    assert feature_lists(loader) == want


def check_peek_does_not_change_position(**options):
    def prepare():
        accelerator = Accelerator(dataloader_config=DataLoaderConfiguration(**options))
        return accelerator.prepare(DataLoader(Rows(noisy=False), 2))

    loader, epoch = prepare(), []
    for batch in loader:
        epoch += feature_lists([batch])
        if len(epoch) == 3:
            next(iter(loader))
            state = loader.state_dict()
    resumed = prepare()
    resumed.load_state_dict(state)
    assert feature_lists(resumed) == epoch[3:]


def check_pytorch_loader_is_unaffected():
    loader = Accelerator().prepare(torch.utils.data.DataLoader(Rows(), 3))
    for adapter in loader, skip_first_batches(loader, 1):
        assert type(adapter.base_dataloader) is torch.utils.data.DataLoader
        assert len(feature_lists(adapter)) == len(adapter)


def check_unexpected_loader_class_warns():
    module = accelerate.data_loader
    other = type("Other", (torch.utils.data.DataLoader,), {})
    with mock.patch.object(module, "DataLoader", other), pytest.warns(UserWarning, match="unexpected type Other"):
        assert len(feature_lists(Accelerator().prepare(DataLoader(Rows(), 3)))) == 8


def check(rank, world):
    warnings.filterwarnings("error", module="shardfeed")
    with forbid_pytorch_iterator():
        check_resume(lambda: DataLoader(Rows(rows=20), 3, shuffle=True))
        check_resume(lambda: Subclass(Rows(), 4, shuffle=True), use_seedable_sampler=True)
        check_resume(lambda: DataLoader(Rows(), 4, shuffle=True), dispatch_batches=True)
        check_resume(lambda: DataLoader(Stream(), 4))
        check_resume(lambda: DataLoader(Stream(20), 4))
        check_resume(lambda: DataLoader(Stream(), 8), split_batches=True)
        check_resume(lambda: DataLoader(Stream(), 4), dispatch_batches=False)
        check_resume_without_registering()
        check_peek_does_not_change_position()
        check_peek_does_not_change_position(dispatch_batches=True)
        check_skip_without_saved_state()
        check_skip_on_unprepared_loader(Rows(noisy=False))
        check_skip_on_unprepared_loader(Stream())
        # ChainDataset has no set_epoch method.
        check_skip_on_unprepared_loader(torch.utils.data.ChainDataset([Stream()]))
        assert len(feature_lists(copy.deepcopy(Accelerator().prepare(DataLoader(Rows(), 3))))) == 8 // world
    check_pytorch_loader_is_unaffected()
    if world == 1:
        check_unexpected_loader_class_warns()


check_drop_in_replacement(train)
check_drop_in_replacement(train, launcher=True)
for world in 1, 2:
    fork_ranks(check, world)
