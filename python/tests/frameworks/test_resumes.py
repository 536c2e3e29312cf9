"""Resuming under a framework either matches an uninterrupted run exactly, or reports that it cannot."""

import random
import warnings

import pytest

from shardfeed import Loader

torch = pytest.importorskip("torch")
lightning = pytest.importorskip("lightning")


@pytest.mark.parametrize("rotation", range(3))
def test_frameworks_resume_each_loader_in_any_import_order(launch, tmp_path, monkeypatch, rotation):
    monkeypatch.setenv("ROTATION", str(rotation))
    launch(tmp_path, "on_resumes.py", "accelerate", "transformers", "hydra", "trl", ranks=1)


def test_grpo_resumes_with_the_same_prompts_in_second_epoch(launch, tmp_path):
    launch(tmp_path, "on_grpo.py", "accelerate", "transformers", "trl", ranks=1)


class UnsizedDataset(torch.utils.data.IterableDataset):
    def __iter__(self):
        return iter(range(7))


def make_loader(rows):
    return Loader(range(rows), 2, transform=lambda row: row + random.random(), num_workers=0)


def fit(folder, checkpoint=None, mode="max_size_cycle", long=lambda: make_loader(14), every=1):
    """Train with Lightning on a long and a short loader, and return the batches and any data order warnings."""
    seen = []

    class Model(lightning.LightningModule):
        def training_step(self, batch):
            seen.append([None if part is None else part.tolist() for part in batch])

        def configure_optimizers(self):
            return torch.optim.SGD([torch.ones(1, requires_grad=True)], 1)

    saver = lightning.pytorch.callbacks.ModelCheckpoint(folder, "{step}", every_n_train_steps=every, save_top_k=-1)
    trainer = lightning.Trainer(
        max_epochs=3, callbacks=[saver], logger=False, enable_progress_bar=False, enable_model_summary=False
    )
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        combined = lightning.pytorch.utilities.CombinedLoader([long(), make_loader(6)], mode)
        trainer.fit(Model(), combined, ckpt_path=checkpoint and folder / f"step={checkpoint}.ckpt")
    messages = [str(each.message) for each in caught]
    phrases = "rows", "shuffle", "epoch will be repeated", "not resume from the saved position"
    return seen, [text for text in messages if any(phrase in text for phrase in phrases)]


def expected_batches(rows, epochs):
    loader = make_loader(rows)
    return [batch.tolist() for epoch in epochs for batch in loader.epoch(epoch)]


def test_each_cycle_is_an_epoch_of_the_short_loader(tmp_path):
    want = [batch for first in (0, 3, 6) for batch in expected_batches(6, range(first, first + 3))[:7]]
    long, short = zip(*fit(tmp_path)[0])
    assert (list(long), list(short)) == (expected_batches(14, range(3)), want)


@pytest.mark.parametrize(
    "options, steps", [({}, (2, 3, 7, 11, 13, 14)), (dict(every=None), (7, 14)), (dict(mode="max_size"), (2, 3, 5, 12))]
)
def test_combined_loader_resumes_exactly(tmp_path, options, steps):
    right, _ = fit(tmp_path, **options)
    for step in steps:
        assert fit(tmp_path, step, **options) == (right[step:], []), step


def test_cycled_loader_resumes_alongside_unsized_loader(tmp_path):
    from shardfeed import DataLoader

    right, _ = fit(tmp_path, long=lambda: DataLoader(UnsizedDataset()))
    assert len({str(short) for _, short in right}) == 21
    for step in 2, 3, 7, 11:
        assert fit(tmp_path, step, long=lambda: DataLoader(UnsizedDataset())) == (right[step:], []), step


def test_legacy_checkpoint_keeps_its_epoch_and_warns(tmp_path):
    fit(tmp_path)
    checkpoint = torch.load(tmp_path / "step=11.ckpt")
    # Earlier releases stored epoch 2 for the second cycle of epoch 1.
    checkpoint["loops"]["fit_loop"]["state_dict"]["combined_loader"][1]["epoch"] = 2
    torch.save(checkpoint, tmp_path / "step=11.ckpt")
    got, said = fit(tmp_path, 11)
    assert [short for _, short in got[:3]] == expected_batches(6, [2, 3])[1:4]
    assert len(said) == 1 and "did not count each cycle" in said[0]
