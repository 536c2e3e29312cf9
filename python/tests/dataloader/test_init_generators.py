"""Tests for RNGs that are seeded by worker_init_fn, such as those in MONAI's transforms."""

import itertools
import random

import numpy
import pytest

torch = pytest.importorskip("torch")

from warned import does_not_warn, warns_once

from shardfeed import DataLoader, Loader, sample_seed
from shardfeed._workers import init_generators

BOTH = pytest.mark.parametrize("kind", [DataLoader, Loader])


class Noisy:
    """A dataset whose samples contain their index and a random number from each type of RNG."""

    def __init__(self, seeds_each_sample=False, draws=True):
        self.seeds_each_sample, self.draws = seeds_each_sample, draws
        self.seed(0)

    def seed(self, seed):
        self.legacy, self.new = numpy.random.RandomState(seed), numpy.random.default_rng(seed)
        self.python, self.of_torch = random.Random(seed + 1), torch.Generator().manual_seed(seed + 2)

    def __len__(self):
        return 24

    def __getitem__(self, index):
        if self.seeds_each_sample:
            self.seed(sample_seed())
        if not self.draws:
            return torch.tensor([index])
        limit = 2**40
        noise = self.legacy.randint(limit), self.new.integers(limit), self.python.randrange(limit)
        return torch.tensor([index, *noise, int(torch.randint(limit, (), generator=self.of_torch))])


def from_worker_seed(_):
    info = torch.utils.data.get_worker_info()
    info.dataset.seed(info.seed % 2**31)


def from_worker_id(number):
    torch.utils.data.get_worker_info().dataset.seed(10 + 10 * number)


def loader_of(kind, dataset=None, init=from_worker_seed, num_workers=2, **options):
    torch.manual_seed(0)
    return kind(dataset or Noisy(), 2, shuffle=True, num_workers=num_workers, worker_init_fn=init, **options)


def rows(batches, count=None):
    return [row for batch in itertools.islice(batches, count) for row in batch.tolist()]


def run_and_resume(make, steps):
    """Checkpoint after `steps` batches. Return the rows read before it, after it, and after resuming from it."""
    loader = make()
    batches = iter(loader)
    before, state = rows(batches, steps), loader.state_dict()
    after = rows(batches)
    loader = make()
    loader.load_state_dict(state)
    return before, after, rows(loader)


def noise(some_rows):
    return {number for row in some_rows for number in row[1:]}


@pytest.mark.parametrize("persistent", [False, True])
def test_an_uninterrupted_run_has_the_numbers_of_pytorch(persistent):
    def two_epochs(kind):
        loader = loader_of(kind, persistent_workers=persistent)
        return rows(loader), rows(loader)

    with does_not_warn():
        assert two_epochs(DataLoader) == two_epochs(torch.utils.data.DataLoader)


@BOTH
@pytest.mark.parametrize("init", [from_worker_seed, from_worker_id])
def test_a_resume_repeats_no_numbers_and_warns(kind, init):
    with warns_once("Augmentation after this resume will differ"):
        before, after, resumed = run_and_resume(lambda: loader_of(kind, init=init), 6)
    assert [row[0] for row in resumed] == [row[0] for row in after]
    assert len(noise(before + resumed)) == 4 * 24


@BOTH
def test_persistent_workers_repeat_no_numbers_after_a_resume_between_epochs(kind):
    with warns_once("Augmentation after this resume will differ"):
        before, _, resumed = run_and_resume(lambda: loader_of(kind, init=from_worker_id, persistent_workers=True), None)
    assert len(noise(before + resumed)) == 2 * 4 * 24


def test_new_workers_for_each_epoch_resume_exactly_between_epochs():
    with does_not_warn():
        first = loader_of(DataLoader)
        rows(first)
        state, right = first.state_dict(), rows(first)
        second = loader_of(DataLoader)
        second.load_state_dict(state)
        assert rows(second) == right


@BOTH
@pytest.mark.parametrize(
    "options",
    [dict(num_workers="auto"), dict(dataset=Noisy(seeds_each_sample=True)), dict(dataset=Noisy(draws=False))],
    ids=["auto", "sample_seed", "unused"],
)
def test_the_advice_of_that_warning_makes_a_resume_exact(kind, options):
    with does_not_warn():
        _, after, resumed = run_and_resume(lambda: loader_of(kind, **options), 6)
    assert resumed == after


@BOTH
def test_auto_seeds_for_each_batch(kind):
    # Seeding the workers differently simulates a different assignment of batches to workers.
    first, second = (loader_of(kind, init=init, num_workers="auto") for init in (from_worker_seed, from_worker_id))
    torch.manual_seed(0)
    one, two = rows(first), rows(first)
    torch.manual_seed(0)
    assert rows(second) == one
    assert len(noise(one + two)) == 2 * 4 * 24


def test_a_second_resume_repeats_no_numbers_either():
    seen, state = [], None
    for steps in 4, 4, None:
        loader = loader_of(DataLoader, init=from_worker_id)
        if state is not None:
            loader.load_state_dict(state)
        with warns_once("Augmentation after this resume will differ") if state is not None else does_not_warn():
            seen += rows(loader, steps)
        state = loader.state_dict()
    assert len(noise(seen)) == 4 * 24


class SeededInPlace(Noisy):
    def __init__(self):
        self.legacy, self.python = numpy.random.RandomState(42), random.Random(43)

    def __getitem__(self, index):
        return torch.tensor(
            [index, self.legacy.randint(2**40), self.python.randrange(2**40), self.of_pcg.randint(2**40)]
        )


def with_the_seeds_of_the_constructor(number):
    dataset = torch.utils.data.get_worker_info().dataset
    dataset.legacy.seed(42 + 2 * number)
    dataset.python.seed(43 + 2 * number)
    dataset.of_pcg = numpy.random.RandomState(numpy.random.PCG64(number))


# In the first run, worker 0's RNGs appear unseeded, because worker_init_fn reuses the constructor's seeds.
@pytest.mark.filterwarnings("ignore:.*its own random number generator")
def test_worker_0_gives_a_generator_the_seed_that_it_had():
    with pytest.warns(UserWarning, match="Augmentation after this resume will differ"):
        before, _, resumed = run_and_resume(
            lambda: loader_of(DataLoader, SeededInPlace(), with_the_seeds_of_the_constructor), 6
        )
    assert len(noise(before + resumed)) == 3 * 24


@pytest.mark.parametrize("make", [numpy.random.RandomState, random.Random])
def test_a_mark_changes_no_number(make):
    marked, plain = make(7), make(7)
    init_generators._mark(marked)
    assert [marked.random() for _ in range(700)] == [plain.random() for _ in range(700)]
