"""The `progress` in an old Accelerate or Fabric checkpoint still distinguishes an exact resume from a wrong one.

The loader is not registered with the framework here, so the training loop sets the epoch and skips batches.
test_compat_trainer.py covers the Hugging Face Trainer.

Earlier releases wrote the fixtures: see internal/compat/testdata/record.
If a test fails, change the code, not the fixtures.
"""

import contextlib
import itertools
import multiprocessing
import pathlib
import sys
import warnings

import pytest

from shardfeed import DataLoader, Loader

torch = pytest.importorskip("torch")
accelerate = pytest.importorskip("accelerate")
lightning = pytest.importorskip("lightning")

sys.path.append(str(pathlib.Path(__file__).parents[1] / "compat"))
from test_compat import RELEASES, all_since, record, released_case, since  # noqa: E402

EPOCHS, BATCHES = 3, 4
ROWS = range(2 * BATCHES)


@contextlib.contextmanager
def set_up_accelerate(optimizer):
    """Prepare the optimizer with Accelerate, and yield the backward, save and load functions."""
    accelerator = accelerate.Accelerator(cpu=True)
    accelerator.prepare(optimizer)
    try:
        yield accelerator.backward, accelerator.save_state, accelerator.load_state
    finally:
        accelerate.state.AcceleratorState._reset_state(reset_partial_state=True)


@contextlib.contextmanager
def set_up_fabric(optimizer):
    fabric = lightning.Fabric(accelerator="cpu")
    state = {"optimizer": fabric.setup_optimizers(optimizer)}
    yield fabric.backward, lambda path: fabric.save(path, state), lambda path: fabric.load(path, state)


def make_loader():
    """Return a shuffled loader, and the function that sets its epoch."""
    loader = Loader(ROWS, 2, seed=3, num_workers=0)
    return loader, loader.set_epoch


def make_dataloader():
    sampler = torch.utils.data.DistributedSampler(ROWS, num_replicas=1, rank=0, seed=3)
    return DataLoader(ROWS, 2, sampler=sampler), sampler.set_epoch


# Each case is (framework setup, loader factory, number of steps before the checkpoint).
CASES = {
    "accelerate-within-an-epoch": (set_up_accelerate, make_dataloader, 6),
    "accelerate-between-epochs": (set_up_accelerate, make_loader, 8),
    "fabric-within-an-epoch": (set_up_fabric, make_loader, 6),
    "fabric-between-epochs": (set_up_fabric, make_dataloader, 8),
}
RECORDED = [*since("6d25c446"), "61f0fdf4e"]  # the latter added the data and the epoch to the progress
pytestmark = [pytest.mark.parametrize("release", RECORDED), pytest.mark.parametrize("name", CASES)]


def train(release, name, resume_at=None):
    """Run the training loop, and return its batches.

    If resume_at is set, load the checkpoint fixture and start at that step. Otherwise, start at step 0 and write
    the fixture.
    """
    framework, make, saved_step = CASES[name]
    checkpoint = str(RELEASES[release] / "progress" / name)
    weight = torch.ones((), requires_grad=True)
    loader, set_epoch = make()
    first_epoch, skipped = divmod(resume_at or 0, BATCHES)
    rows = []
    with framework(torch.optim.SGD([weight], 1)) as (backward, save, load):
        if resume_at is not None:
            load(checkpoint)
        for epoch in range(first_epoch, EPOCHS):
            set_epoch(epoch)
            for batch in itertools.islice(loader, skipped if epoch == first_epoch else 0, None):
                rows.append(batch.tolist())
                backward(weight * 2)
                if resume_at is None and len(rows) == saved_step:
                    save(checkpoint)
    return rows


@pytest.mark.filterwarnings("error:.*loader's position")
def test_exact_resume_does_not_warn(release, name):
    assert train(release, name, resume_at=CASES[name][2]) == released_case("progress", release, name)["rows"]


def test_resume_in_an_earlier_epoch_is_reported(release, name):
    """The resume fails if the progress proves it wrong. Older progress lacks that proof, and causes a warning."""
    if release in all_since("61f0fdf4e"):
        report = pytest.raises(ValueError, match="loader's position")
    else:
        report = pytest.warns(UserWarning, match="loader's position")
    with report:
        train(release, name, resume_at=CASES[name][2] - BATCHES)


def record_case(release, name):
    """Save a checkpoint of an uninterrupted run as a fixture, and return the batches that followed it."""
    accelerate.utils.set_seed(3)  # Accelerate stores the states of the random number generators
    return {"name": name, "rows": train(release, name)[CASES[name][2] :]}


if __name__ == "__main__":
    warnings.simplefilter("ignore")
    # The recorded progress covers all training in a process, so each case runs in a new process.
    with multiprocessing.get_context("fork").Pool(1, maxtasksperchild=1) as pool:
        record("progress", sys.argv[1], [pool.apply(record_case, (sys.argv[1], name)) for name in CASES])
