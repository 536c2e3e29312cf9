"""Tests of batches() and of saved-state validation under Accelerate and Lightning."""

from itertools import cycle, islice

import pytest

import shardfeed
from warned import does_not_warn, warns_once

torch = pytest.importorskip("torch")
accelerate = pytest.importorskip("accelerate")


@pytest.fixture
def accelerator():
    yield accelerate.Accelerator(cpu=True)
    accelerate.state.AcceleratorState._reset_state(reset_partial_state=True)


def make_shuffled_loader(cls=shardfeed.DataLoader):
    return cls(range(12), 2, shuffle=True, num_workers=0)


def test_batches_method_raises_after_accelerate_prepare(accelerator):
    with pytest.raises(ValueError, match="has prepared this DataLoader"):
        accelerator.prepare(make_shuffled_loader()).batches(seed=0)


def test_only_explicit_state_dict_warns_of_unfinished_epoch(accelerator, tmp_path):
    loader = accelerator.prepare(make_shuffled_loader())
    with does_not_warn():
        list(islice(loader, 3))
        accelerator.save_state(tmp_path)
        list(islice(loader, 3))
        loader.state_dict()
        next(iter(loader))
    with warns_once("left unfinished"):
        list(loader)


def test_end_epoch_under_accelerate(accelerator):
    loader = accelerator.prepare(make_shuffled_loader())
    with does_not_warn():
        list(islice(loader, 3))
        loader.load_state_dict(loader.state_dict(end_epoch=True))
        assert len(list(loader)) == 6


def test_itertools_cycle_over_resumed_loader_raises(accelerator):
    loader = accelerator.prepare(make_shuffled_loader())
    list(islice(loader, 3))
    loader.load_state_dict(loader.state_dict())
    with pytest.raises(ValueError, match="itertools.cycle"):
        next(cycle(loader))


@pytest.mark.parametrize("cls", [shardfeed.DataLoader, shardfeed.Loader])
def test_lightning_may_end_epochs_early(cls, tmp_path, monkeypatch):
    lightning = pytest.importorskip("lightning")

    class Model(lightning.LightningModule):
        def __init__(self):
            super().__init__()
            self.weight = torch.nn.Parameter(torch.ones(1))

        def training_step(self, batch):
            return (self.weight * batch).sum()

        def configure_optimizers(self):
            return torch.optim.SGD(self.parameters(), 0.1)

    monkeypatch.setenv("SHARDFEED_STRICT_RESUME", "1")
    trainer = lightning.Trainer(
        accelerator="cpu", max_epochs=2, limit_train_batches=3, default_root_dir=tmp_path, logger=False
    )
    trainer.fit(Model(), make_shuffled_loader(cls))
    assert trainer.global_step == 6
    assert list(tmp_path.glob("checkpoints/*.ckpt"))


def test_ranks_with_identical_batches_are_reported(launch, tmp_path):
    launch(tmp_path, "on_identical_ranks.py", "torch", ranks=1)


def test_fabric_rejects_batches_method_and_cycle():
    loader = pytest.importorskip("lightning").Fabric(accelerator="cpu").setup_dataloaders(make_shuffled_loader())
    with pytest.raises(ValueError, match="has prepared this DataLoader"):
        loader.batches(seed=0)
    list(islice(loader, 3))
    loader.load_state_dict(loader.state_dict())
    with pytest.raises(ValueError, match="itertools.cycle"):
        next(cycle(loader))


@pytest.fixture
def train_strictly(accelerator, monkeypatch):
    """Enable SHARDFEED_STRICT_RESUME, and return a function that runs a training step on a batch."""
    monkeypatch.setenv("SHARDFEED_STRICT_RESUME", "1")
    model = torch.nn.Linear(2, 1)
    model, _ = accelerator.prepare(model, torch.optim.SGD(model.parameters(), 0.1))
    return lambda batch: accelerator.backward(model(batch.float()).sum())


def test_resume_does_not_warn_if_validation_runs_first(accelerator, train_strictly, tmp_path):
    validation = make_shuffled_loader()
    accelerator.save_state(tmp_path)
    with does_not_warn():
        accelerator.load_state(tmp_path)
        list(islice(validation, 2))
        for batch in make_shuffled_loader().batches(3, 5, seed=0):
            train_strictly(batch)


def test_strict_mode_raises_after_saving_in_truncated_epoch(accelerator, train_strictly, tmp_path):
    loader = accelerator.prepare(shardfeed.DataLoader(range(12), 2, shuffle=True, generator=torch.Generator()))
    for limit in None, 6, 3:
        for batch in islice(loader, limit):
            train_strictly(batch)
            accelerator.save_state(tmp_path)
    with pytest.raises(shardfeed.ResumeWarning, match="left unfinished"):
        for batch in loader:
            train_strictly(batch)


def test_strict_mode_allows_final_evaluation_after_saving(accelerator, train_strictly, tmp_path):
    loader = accelerator.prepare(make_shuffled_loader())
    for batch in islice(loader, 3):
        train_strictly(batch)
    accelerator.save_state(tmp_path)
    assert len(list(loader)) == 6


def test_use_stateful_dataloader_is_reported_at_checkpoints(accelerator, tmp_path):
    pytest.importorskip("torchdata")
    accelerator.dataloader_config.use_stateful_dataloader = True
    with pytest.warns(UserWarning, match="loaded by torchdata") as caught:
        list(accelerator.prepare(make_shuffled_loader()))
    assert shardfeed.ResumeWarning not in [each.category for each in caught]
    for action in accelerator.save_state, accelerator.load_state:
        with pytest.warns(shardfeed.ResumeWarning, match="use_stateful_dataloader"):
            action(tmp_path)
