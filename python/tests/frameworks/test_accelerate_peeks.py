"""Peeking with next(iter(loader)) has the same effect with and without Accelerate, which prefetches one batch."""

from itertools import islice, product

import pytest

import shardfeed
from warned import does_not_warn

torch = pytest.importorskip("torch")
accelerate = pytest.importorskip("accelerate")

BATCHES = 6


@pytest.fixture(params=["plain", "sharded", "dispatched"])
def make_loader(request):
    def make():
        generator = torch.Generator().manual_seed(0)
        loader = shardfeed.DataLoader(range(2 * BATCHES), 2, shuffle=True, generator=generator)
        if request.param == "plain":
            return loader
        config = accelerate.DataLoaderConfiguration(dispatch_batches=request.param == "dispatched")
        return accelerate.Accelerator(cpu=True, dataloader_config=config).prepare(loader)

    yield make
    accelerate.state.AcceleratorState._reset_state(reset_partial_state=True)


@pytest.mark.parametrize(
    "saved_after, taken, is_peek",
    [(1, 1, True), (BATCHES - 2, 1, True), (1, 2, False), (BATCHES - 2, 2, False), (BATCHES - 1, 1, True)],
)
def test_loaded_state_is_kept_only_after_a_peek(make_loader, saved_after, taken, is_peek):
    first, batches = make_loader(), []
    for batch in first:
        batches.append(batch.tolist())
        if len(batches) == saved_after:
            state = first.state_dict()
    loader = make_loader()
    loader.load_state_dict(state)
    list(islice(loader, taken))
    with does_not_warn():
        got = [batch.tolist() for batch in loader]
    if is_peek:
        assert got == batches[saved_after:]
    else:
        assert len(got) == BATCHES


@pytest.mark.parametrize("peek_after, back", [*product([2, 3, BATCHES - 1], [0, 1]), (BATCHES, 1)])
def test_peeking_during_iteration_does_not_change_position(make_loader, peek_after, back):
    loader, batches = make_loader(), []
    for batch in loader:
        batches.append(batch.tolist())
        if len(batches) == peek_after:
            next(iter(loader))
            state = loader.state_dict(back=back)
    resumed = make_loader()
    resumed.load_state_dict(state)
    assert [batch.tolist() for batch in resumed] == batches[peek_after - back :]


@pytest.mark.parametrize("peek_after", [1, 3, BATCHES - 1])
def test_rewinding_state_does_not_count_peeked_batch(make_loader, peek_after):
    loader, batches = make_loader(), []
    for batch in loader:
        batches.append(batch.tolist())
        if len(batches) == peek_after:
            next(iter(loader))
        elif len(batches) == peek_after + 1:
            state = loader.state_dict(back=2)
    resumed = make_loader()
    resumed.load_state_dict(state)
    assert [batch.tolist() for batch in resumed] == batches[peek_after - 1 :]


def test_a_peek_in_the_last_step_leaves_the_epoch_finished(make_loader):
    loader = make_loader()
    for step, _ in enumerate(loader, 1):
        if step == BATCHES:
            next(iter(loader))
    resumed = make_loader()
    resumed.load_state_dict(loader.state_dict())
    assert [batch.tolist() for batch in resumed] == [batch.tolist() for batch in loader]


def test_leftover_peek_iterator_does_not_affect_state(make_loader):
    def peek_then_iterate(loader):
        left_behind = iter(loader)
        next(left_behind)
        return left_behind, iter(loader)

    expected = [batch.tolist() for batch in peek_then_iterate(make_loader())[1]]
    loader = make_loader()
    _left_behind, loop = peek_then_iterate(loader)
    next(loop)
    del loop
    resumed = make_loader()
    resumed.load_state_dict(loader.state_dict())
    assert [batch.tolist() for batch in resumed] == expected[1:]
