"""Tests of loops under Accelerate that evaluate on their training loader, or limit the steps of each epoch."""

import itertools

import pytest

torch = pytest.importorskip("torch")
accelerate = pytest.importorskip("accelerate")
from shardfeed import DataLoader, Loader

pytestmark = [
    pytest.mark.parametrize("cls", [DataLoader, Loader]),
    pytest.mark.filterwarnings("ignore::shardfeed.ResumeWarning"),
]
STEPS = 5


@torch.no_grad()
def evaluate(loader, limit):
    assert len(list(itertools.islice(loader, limit))) == (limit or STEPS)


def train(cls, directory, first_step, steps_per_epoch, at_start, after_step):
    """Train for three epochs, and return the batches. A run from step 0 saves a checkpoint after each step."""
    accelerator = accelerate.Accelerator(cpu=True)
    options = dict(shuffle=True, generator=torch.Generator().manual_seed(0)) if cls is DataLoader else {}
    loader = accelerator.prepare(cls(range(2 * STEPS), 2, **options))
    accelerator.register_for_checkpointing(loader)
    if first_step:
        accelerator.load_state(str(directory / str(first_step)))
    at_start(loader)
    batches = []
    while first_step + len(batches) < 3 * steps_per_epoch:
        for batch in loader:
            batches.append(batch.tolist())
            step = first_step + len(batches)
            after_step(loader)
            if not first_step:
                accelerator.save_state(str(directory / str(step)))
            if steps_per_epoch < STEPS and step % steps_per_epoch == 0:
                break
    loader.close()
    return batches


def nothing(loader):
    pass


@pytest.mark.parametrize("limit", [2, None])
def test_evaluation_before_each_save(cls, limit, tmp_path):
    program = STEPS, nothing, lambda loader: evaluate(loader, limit)
    expected = train(cls, tmp_path, 0, *program)
    for step in 2, 4, 5, 6:
        assert train(cls, tmp_path, step, *program) == expected[step:], step


def test_evaluation_after_the_load(cls, tmp_path):
    program = STEPS, lambda loader: evaluate(loader, None), nothing
    expected = train(cls, tmp_path, 0, *program)
    for step in 3, 7, 9:
        assert train(cls, tmp_path, step, *program) == expected[step:], step


def test_evaluation_after_a_resumed_epoch_is_no_skipping(cls, tmp_path):
    def train_epochs(resumes):
        accelerator = accelerate.Accelerator(cpu=True)
        loader = accelerator.prepare(cls(range(2 * STEPS), 2))
        accelerator.register_for_checkpointing(loader)
        if resumes:
            accelerator.load_state(str(tmp_path))
        weight, steps = torch.ones((), requires_grad=True), 0
        for _ in range(2):
            for batch in loader:
                accelerator.backward(weight * batch.sum())
                steps += 1
                if steps == STEPS and not resumes:
                    accelerator.save_state(str(tmp_path))
            evaluate(loader, 3)
        loader.close()
        return steps

    assert train_epochs(resumes=False) == 2 * STEPS
    # A Loader first delivers the empty rest of the saved epoch.
    assert train_epochs(resumes=True) == (STEPS if cls is Loader else 2 * STEPS)


def test_step_limit(cls, tmp_path):
    expected = train(cls, tmp_path, 0, 3, nothing, nothing)
    for step in 4, 5, 6, 7:
        assert train(cls, tmp_path, step, 3, nothing, nothing) == expected[step:], step
