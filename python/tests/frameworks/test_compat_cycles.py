"""Old Lightning checkpoints of a Loader that is cycled alongside a longer loader resume with the same rows.

Earlier releases wrote the fixtures: see internal/compat/testdata/record.
If a test fails, change the code, not the fixtures.
"""

import pathlib
import random
import shutil
import sys
import tempfile
import warnings

import pytest

from shardfeed import DataLoader, Loader

torch = pytest.importorskip("torch")
lightning = pytest.importorskip("lightning")

sys.path.append(str(pathlib.Path(__file__).parents[1] / "compat"))
from test_compat import RELEASES, record, released_case, since

STEPS = 21  # three epochs of the longer loader, each with three cycles of the shorter one


class Unsized(torch.utils.data.IterableDataset):
    def __iter__(self):
        return iter(range(7))


def add_draw(row):
    return 100 * row + random.randrange(100)


def make_loader(rows):
    return Loader(range(rows), 2, transform=add_draw, num_workers=0)


# Each case is (factory for the longer loader, steps between checkpoints or None for once per epoch, recorded step).
CASES = {
    "within-a-cycle": (lambda: make_loader(14), 1, 11),
    "end-of-a-cycle": (lambda: make_loader(14), 1, 10),
    "between-epochs": (lambda: make_loader(14), None, 7),
    "without-a-length": (lambda: DataLoader(Unsized()), 1, 11),
}


def fixture_path(release, name):
    return RELEASES[release] / "cycles" / f"{name}.ckpt"


def fit(name, folder, checkpoint=None):
    """Train with Lightning, saving checkpoints in `folder`, and return both loaders' batches at each step."""
    longer, every, _ = CASES[name]
    rows = []

    class Model(lightning.LightningModule):
        def training_step(self, batch):
            rows.append([part.tolist() for part in batch])

        def configure_optimizers(self):
            return torch.optim.SGD([torch.ones(1, requires_grad=True)], 1)

    torch.manual_seed(3)
    saver = lightning.pytorch.callbacks.ModelCheckpoint(folder, "{step}", every_n_train_steps=every, save_top_k=-1)
    quiet = {"logger": False, "enable_progress_bar": False, "enable_model_summary": False}
    trainer = lightning.Trainer(accelerator="cpu", max_epochs=3, callbacks=[saver], **quiet)
    trainer.fit(
        Model(),
        lightning.pytorch.utilities.CombinedLoader([longer(), make_loader(6)], "max_size_cycle"),
        ckpt_path=checkpoint,
    )
    return rows


def read_checkpoint_keys(checkpoint):
    """Return the keys that shardfeed and the loaders stored in a Lightning checkpoint."""
    state = torch.load(checkpoint, weights_only=True)["loops"]["fit_loop"]["state_dict"]
    return [sorted(state), sorted(state.get("shardfeed", {})), [sorted(loader) for loader in state["combined_loader"]]]


@pytest.mark.parametrize("release", since("4b2b8afc"))
@pytest.mark.parametrize("name", CASES)
def test_checkpoint_from_earlier_release_resumes_exactly(release, name, tmp_path):
    checkpoint, step = fixture_path(release, name), CASES[name][2]
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        rows = fit(name, tmp_path, checkpoint)
    assert len(rows) == STEPS - step
    assert rows == released_case("cycles", release, name)["rows"]
    assert not [each.message for each in caught if "numbered epochs differently" in str(each.message)]
    # The checkpoint at the same position in the next epoch must have the same keys.
    assert read_checkpoint_keys(tmp_path / f"step={step + 7}.ckpt") == read_checkpoint_keys(checkpoint)


def record_case(release, name):
    """Save a checkpoint of an uninterrupted run as a fixture, and return the batches that followed it."""
    step = CASES[name][2]
    with tempfile.TemporaryDirectory() as folder:
        rows = fit(name, folder)
        fixture_path(release, name).parent.mkdir(exist_ok=True)
        shutil.copy(f"{folder}/step={step}.ckpt", fixture_path(release, name))
    return {"name": name, "rows": rows[step:]}


if __name__ == "__main__":
    warnings.simplefilter("ignore")
    record("cycles", sys.argv[1], [record_case(sys.argv[1], name) for name in CASES])
