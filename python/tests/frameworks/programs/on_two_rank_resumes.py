"""Check resumes under Accelerate on two ranks, from a checkpoint that only rank 0 has saved."""

import warnings

import pytest
import torch
from accelerate import Accelerator
from torch.utils.data import DistributedSampler

from common import fork_ranks
from scenarios import scenario
from shardfeed import DataLoader

ROWS, SAVED_STEP = range(24), 2


def train(loader, resumes=False, prepares=True):
    """Train for one epoch, and return its batches. A resumed run skips those that precede the checkpoint."""
    torch.manual_seed(1)
    accelerator = Accelerator()
    accelerator.prepare(torch.optim.SGD([torch.ones(1, requires_grad=True)], 1))
    if prepares:
        loader = accelerator.prepare(loader)
    if resumes:
        accelerator.load_state("checkpoint")
        loader = accelerator.skip_first_batches(loader, SAVED_STEP)
    batches = []
    for batch in loader:
        accelerator.backward(torch.ones((), requires_grad=True))
        batches.append(batch.tolist())
        if not resumes and len(batches) == SAVED_STEP and accelerator.is_main_process:
            accelerator.save_state("checkpoint")
    accelerator.wait_for_everyone()
    return batches


@scenario
def prepared_loader_resumes_exactly():
    whole = train(DataLoader(ROWS, 2, shuffle=True))
    assert train(DataLoader(ROWS, 2, shuffle=True), resumes=True) == whole[SAVED_STEP:]


@scenario
def both_ranks_raise_if_the_dataset_has_changed():
    train(DataLoader(ROWS, 2, shuffle=True))
    with pytest.raises(ValueError, match="cannot restore the order of this epoch"):
        train(DataLoader(range(32), 2, shuffle=True), resumes=True)


@scenario
def both_ranks_raise_if_an_unprepared_loader_has_another_order():
    def make_loader(seed):
        return DataLoader(ROWS, 2, sampler=DistributedSampler(ROWS, seed=seed))

    whole = train(make_loader(0), prepares=False)
    with pytest.raises(ValueError, match="without the loader's position"):
        train(make_loader(1), resumes=True, prepares=False)
    assert train(make_loader(0), resumes=True, prepares=False) == whole[SAVED_STEP:]


def check(rank, world):
    warnings.filterwarnings("error", ".*(shardfeed|loader's position)")
    prepared_loader_resumes_exactly()
    both_ranks_raise_if_the_dataset_has_changed()
    both_ranks_raise_if_an_unprepared_loader_has_another_order()


fork_ranks(check, 2)
