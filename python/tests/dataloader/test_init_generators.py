"""Tests for RNGs that are seeded by worker_init_fn, such as those in MONAI's transforms."""

import itertools
import random

import numpy
import pytest

torch = pytest.importorskip("torch")

from warned import does_not_warn, warns_once

from shardfeed import DataLoader, Loader, sample_seed
from shardfeed._workers.inspection import init_generators

BOTH = pytest.mark.parametrize("kind", [DataLoader, Loader])


class DatasetWithRngs:
    """A dataset whose samples contain their index and a random number from each type of RNG."""

    def __init__(self, seeds_each_sample=False, draws=True):
        self.seeds_each_sample, self.draws = seeds_each_sample, draws
        self.seed(0)

    def seed(self, seed):
        self.legacy, self.new = numpy.random.RandomState(seed), numpy.random.default_rng(seed)
        self.python, self.torch_rng = random.Random(seed + 1), torch.Generator().manual_seed(seed + 2)

    def __len__(self):
        return 24

    def __getitem__(self, index):
        if self.seeds_each_sample:
            self.seed(sample_seed())
        if not self.draws:
            return torch.tensor([index])
        limit = 2**40
        noise_values = self.legacy.randint(limit), self.new.integers(limit), self.python.randrange(limit)
        return torch.tensor([index, *noise_values, int(torch.randint(limit, (), generator=self.torch_rng))])


def seed_from_worker_seed(_):
    info = torch.utils.data.get_worker_info()
    info.dataset.seed(info.seed % 2**31)


def seed_from_worker_id(number):
    torch.utils.data.get_worker_info().dataset.seed(10 + 10 * number)


def make_loader(kind, dataset=None, init=seed_from_worker_seed, num_workers=2, **options):
    torch.manual_seed(0)
    return kind(dataset or DatasetWithRngs(), 2, shuffle=True, num_workers=num_workers, worker_init_fn=init, **options)


def read_rows(batches, count=None):
    return [row for batch in itertools.islice(batches, count) for row in batch.tolist()]


def run_and_resume(make, steps):
    """Checkpoint after `steps` batches. Return the rows read before it, after it, and after resuming from it."""
    loader = make()
    batches = iter(loader)
    before, state = read_rows(batches, steps), loader.state_dict()
    after = read_rows(batches)
    loader = make()
    loader.load_state_dict(state)
    return before, after, read_rows(loader)


def noise_values(some_rows):
    return {number for row in some_rows for number in row[1:]}


@pytest.mark.parametrize("persistent", [False, True])
def test_uninterrupted_run_matches_pytorch(persistent):
    def two_epochs(kind):
        loader = make_loader(kind, persistent_workers=persistent)
        return read_rows(loader), read_rows(loader)

    with does_not_warn():
        assert two_epochs(DataLoader) == two_epochs(torch.utils.data.DataLoader)


@BOTH
@pytest.mark.parametrize("init", [seed_from_worker_seed, seed_from_worker_id])
def test_resume_warns_and_does_not_repeat_random_numbers(kind, init):
    with warns_once("Augmentation after this resume will differ"):
        before, after, resumed = run_and_resume(lambda: make_loader(kind, init=init), 6)
    assert [row[0] for row in resumed] == [row[0] for row in after]
    assert len(noise_values(before + resumed)) == 4 * 24


@BOTH
def test_resumed_persistent_workers_do_not_repeat_random_numbers(kind):
    with warns_once("Augmentation after this resume will differ"):
        before, _, resumed = run_and_resume(
            lambda: make_loader(kind, init=seed_from_worker_id, persistent_workers=True), None
        )
    assert len(noise_values(before + resumed)) == 2 * 4 * 24


def test_non_persistent_workers_resume_exactly_between_epochs():
    with does_not_warn():
        first = make_loader(DataLoader)
        read_rows(first)
        state, expected = first.state_dict(), read_rows(first)
        second = make_loader(DataLoader)
        second.load_state_dict(state)
        assert read_rows(second) == expected


@BOTH
@pytest.mark.parametrize(
    "options",
    [
        dict(num_workers="auto"),
        dict(dataset=DatasetWithRngs(seeds_each_sample=True)),
        dict(dataset=DatasetWithRngs(draws=False)),
    ],
    ids=["auto", "sample_seed", "unused"],
)
def test_fixes_for_augmentation_warning_make_resume_exact(kind, options):
    with does_not_warn():
        _, after, resumed = run_and_resume(lambda: make_loader(kind, **options), 6)
    assert resumed == after


@BOTH
def test_auto_workers_reseed_rngs_for_each_batch(kind):
    # Seeding the workers differently simulates a different assignment of batches to workers.
    first, second = (
        make_loader(kind, init=init, num_workers="auto") for init in (seed_from_worker_seed, seed_from_worker_id)
    )
    torch.manual_seed(0)
    one, two = read_rows(first), read_rows(first)
    torch.manual_seed(0)
    assert read_rows(second) == one
    assert len(noise_values(one + two)) == 2 * 4 * 24


def test_second_resume_does_not_repeat_random_numbers():
    seen, state = [], None
    for steps in 4, 4, None:
        loader = make_loader(DataLoader, init=seed_from_worker_id)
        if state is not None:
            loader.load_state_dict(state)
        with warns_once("Augmentation after this resume will differ") if state is not None else does_not_warn():
            seen += read_rows(loader, steps)
        state = loader.state_dict()
    assert len(noise_values(seen)) == 4 * 24


class SeededInPlace(DatasetWithRngs):
    def __init__(self):
        self.legacy, self.python = numpy.random.RandomState(42), random.Random(43)

    def __getitem__(self, index):
        return torch.tensor(
            [index, self.legacy.randint(2**40), self.python.randrange(2**40), self.pcg_rng.randint(2**40)]
        )


def reseed_like_constructor(number):
    dataset = torch.utils.data.get_worker_info().dataset
    dataset.legacy.seed(42 + 2 * number)
    dataset.python.seed(43 + 2 * number)
    dataset.pcg_rng = numpy.random.RandomState(numpy.random.PCG64(number))


# In the first run, worker 0's RNGs appear unseeded, because worker_init_fn reuses the constructor's seeds.
@pytest.mark.filterwarnings("ignore:.*its own random number generator")
def test_reseeding_rng_with_its_original_seed_is_detected():
    with pytest.warns(UserWarning, match="Augmentation after this resume will differ"):
        before, _, resumed = run_and_resume(
            lambda: make_loader(DataLoader, SeededInPlace(), reseed_like_constructor), 6
        )
    assert len(noise_values(before + resumed)) == 3 * 24


@pytest.mark.parametrize("make", [numpy.random.RandomState, random.Random])
def test_marking_rng_does_not_change_its_output(make):
    marked, plain = make(7), make(7)
    init_generators._add_marker(marked)
    assert [marked.random() for _ in range(700)] == [plain.random() for _ in range(700)]
