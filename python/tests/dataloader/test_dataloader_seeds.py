"""Tests for how DataLoader seeds the RNGs that datasets and collate functions use."""

import hashlib
import random
import struct
import zlib

import numpy
import pytest

torch = pytest.importorskip("torch")

from noisy import Noisy, Repeating, draw_from_global_rngs, generators, batches_to_lists, noise_of, rows_of, seed_all
from test_dataloader_resume import as_rank
from torch.utils.data import BatchSampler, ConcatDataset, DistributedSampler, Subset
from warned import warns_once

import shardfeed
from shardfeed import DataLoader
from shardfeed._random import twisters
from shardfeed._random.states import get_states, restore_states, save_states, set_states


def run_epochs(first=0, seed=0, rank=0, sampler=DistributedSampler, data=None, **options):
    seed_all(seed)
    sampler = sampler(range(22), 2, rank)
    loader = DataLoader(data or Noisy(), batch_sampler=BatchSampler(sampler, 4, False), **options)
    result = []
    for epoch in range(first, 3):
        sampler.set_epoch(epoch)
        result.append(batches_to_lists(loader))
        draw_from_global_rngs()
    return result


class HiddenEpochSampler:
    """A sampler that has set_epoch, but no epoch attribute."""

    def __init__(self, *arguments):
        inner = DistributedSampler(*arguments)
        self.set_epoch, self.rows = inner.set_epoch, inner.__iter__

    def __iter__(self):
        return self.rows()


def is_noise_unique(*runs):
    noise = [number for batches in runs for number in noise_of(batches)]
    return len(set(noise)) == len(noise) > 0


@pytest.mark.parametrize("sampler", [DistributedSampler, HiddenEpochSampler])
def test_augmentation_depends_on_epoch_but_not_on_workers(sampler):
    whole = run_epochs(sampler=sampler)
    assert run_epochs(1, sampler=sampler, num_workers=2, persistent_workers=True) == whole[1:]
    assert run_epochs(2, sampler=sampler, num_workers=1) == run_epochs(2, sampler=sampler) == whole[2:]
    assert is_noise_unique(*whole, *run_epochs(seed=1, sampler=sampler), *run_epochs(rank=1, sampler=sampler))


def test_generator_argument_overrides_global_seed():
    def run(seed, own):
        return run_epochs(seed=seed, generator=torch.Generator().manual_seed(own))

    assert run(0, 5) == run(1, 5)
    assert is_noise_unique(*run(0, 5), *run(0, 6))


@pytest.mark.parametrize("options", [{}, {"num_workers": 1, "persistent_workers": True}])
@pytest.mark.parametrize("sampler", [[3, 3, 3, 3], DistributedSampler(range(4), 1, 0, shuffle=False)])
def test_repeated_rows_and_epochs_get_different_seeds(sampler, options):
    loader = DataLoader(Noisy(), 2, sampler=sampler, **options)
    assert is_noise_unique(
        batches_to_lists(loader), batches_to_lists(loader), batches_to_lists(DataLoader(Noisy(), 2, sampler=sampler))
    )


def test_subclass_with_infinite_sampler_gets_same_seeds():
    class Endless(DataLoader):
        def __init__(self, sampler):
            super().__init__(Noisy(), batch_sampler=Repeating(BatchSampler(sampler, 4, False)))
            self.batches = super().__iter__()

        def __len__(self):
            return 3

        def __iter__(self):
            return (next(self.batches) for _ in range(3))

    def run(first):
        seed_all(0)
        sampler = DistributedSampler(range(22), 2, 0)
        loader = Endless(sampler)
        return [(sampler.set_epoch(epoch), batches_to_lists(loader))[1] for epoch in range(first, 3)]

    assert run(0) == run_epochs()
    assert run(2) == run_epochs(2)


def test_ranks_share_seeds_only_if_they_share_rows():
    def run(rank, data, **options):
        seed_all(0)
        with as_rank(rank):
            return batches_to_lists(DataLoader(data, 4, **options))

    assert run(0, Noisy()) == run(1, Noisy())  # required for tensor parallelism
    assert is_noise_unique(run(0, Subset(Noisy(), range(0, 22, 2))), run(1, Subset(Noisy(), range(1, 22, 2))))
    assert is_noise_unique(run(0, Noisy(), sampler=range(8)), run(1, Noisy(), sampler=range(8, 16)))
    assert is_noise_unique(*(run(rank, Noisy(), num_workers=1, worker_init_fn=int) for rank in (0, 1)))
    same_rows = [DistributedSampler([0], 2, rank) for rank in (0, 1)]
    assert is_noise_unique(*(run(0, Noisy(), sampler=sampler) for sampler in same_rows))


@pytest.mark.parametrize("normals", [0, 1])
def test_training_loop_rng_matches_pytorch_with_workers(normals):
    def run(kind, workers):
        seed_all(3)
        numpy.random.standard_normal(normals)
        loader = kind(Noisy(), 8, shuffle=True, num_workers=workers)
        return [(rows_of([batch]), draw_from_global_rngs()) for _ in range(2) for batch in loader]

    assert run(DataLoader, 0) == run(torch.utils.data.DataLoader, 1)


@pytest.mark.parametrize("before", [0, 1])
@pytest.mark.parametrize("between", [0, 1, 2, 701])
def test_restore_states_restores_cached_gaussian_values(before, between):
    def normals(count):
        return [(random.gauss(0, 1), numpy.random.standard_normal(), torch.randn(()).item()) for _ in range(count)]

    seed_all(3)
    wanted = normals(before + 3)[before:]
    seed_all(3)
    normals(before)
    saved = save_states()
    normals(between)
    restore_states(saved)
    assert normals(3) == wanted


@pytest.mark.parametrize("normals", [0, 1, 2])
@pytest.mark.parametrize("is_layout_known", [True, False])
def test_cached_normal_matches_numpy(monkeypatch, normals, is_layout_known):
    assert twisters.memory_of_numpy_normal() is not None
    if not is_layout_known:
        monkeypatch.setattr(twisters, "memory_of_numpy_normal", lambda: None)
        monkeypatch.setattr(twisters, "memory_of_both", twisters.memory_of_both.__wrapped__)
    seed_all(3)
    numpy.random.standard_normal(normals)
    expected = numpy.random.get_state()
    *_, has_normal, normal = expected
    assert get_states().numpy[1] == (normal if has_normal else None)
    for save, restore in (get_states, set_states), (save_states, restore_states):
        saved = save()
        numpy.random.standard_normal(3)
        restore(saved)
        numpy.testing.assert_equal(numpy.random.get_state(), expected)


def test_state_dict_keeps_order_if_sampler_shuffles_in_len():
    class Buckets:
        def __iter__(self):
            return iter(numpy.random.permutation(20).reshape(5, 4).tolist())

        def __len__(self):
            return len(list(iter(self)))

    def run(kind, each):
        seed_all(0)
        loader = kind(range(20), batch_sampler=Buckets())
        return [(batch.tolist(), each(loader))[0] for _ in range(2) for batch in loader]

    assert run(DataLoader, DataLoader.state_dict) == run(torch.utils.data.DataLoader, id)


@pytest.mark.parametrize("bits", [numpy.random.MT19937, numpy.random.PCG64])
def test_rng_states_round_trip_for_numpy_bit_generators(bits):
    before = numpy.random.get_bit_generator()
    numpy.random.set_bit_generator(bits(1))
    try:
        for count in 0, 1, 1, 2, 311, 1, 700:
            numpy.random.standard_normal(count)
            slow = numpy.random.get_state(legacy=False)
            states = get_states()
            assert repr(numpy.random.get_state(legacy=False)) == repr(slow)
            want = draw_from_global_rngs() + draw_from_global_rngs()
            seed_all(9)
            set_states(states)
            assert get_states() == states
            assert draw_from_global_rngs() + draw_from_global_rngs() == want
    finally:
        numpy.random.set_bit_generator(before)


def expected_random_numbers(key):
    """Return the first Python, NumPy and torch random numbers expected for a seed key.

    The seeds are derived as documented in _dataloader/seeding/batch_seeds.py.
    """
    python_seed, torch_seed, numpy_seed, _ = struct.unpack(
        "<QQII", hashlib.blake2b(key.encode(), digest_size=24).digest()
    )
    generator = torch.Generator().manual_seed(torch_seed % 2**63)
    return [
        random.Random(python_seed).random(),
        numpy.random.RandomState(numpy_seed).standard_normal(),
        torch.rand((), generator=generator).item(),
    ]


def test_batch_seed_matches_documented_derivation():
    seed_all(7)
    sampler = DistributedSampler(range(22), 2, 1, shuffle=False)
    sampler.set_epoch(4)
    checksum = zlib.crc32(struct.pack("<2q", 5, 7))
    assert batches_to_lists(DataLoader(Noisy(), 2, sampler=sampler))[1][0] == [
        5,
        *expected_random_numbers(f"7 4 0 1 1 batch {checksum}"),
    ]


@pytest.mark.parametrize("workers", [0, 1])
@pytest.mark.parametrize("wrap", ["", "concat", "subset"])
def test_per_image_seed_matches_documented_derivation(wrap, workers, tmp_path):
    folder = pytest.importorskip("torchvision.datasets").ImageFolder
    (tmp_path / "a").mkdir()
    for n in range(4):
        (tmp_path / f"a/{n}.jpg").touch()
    data, shard = folder(tmp_path, lambda _: numpy.array(draw_from_global_rngs()), loader=str), "0"
    if wrap:
        data = ConcatDataset([data])
    if wrap == "subset":
        data, shard = Subset(data, [3, 2, 1, 0]), f"0/{zlib.crc32(struct.pack('<4q', 3, 2, 1, 0))}"
    seed_all(7)
    loader = DataLoader(data, 2, sampler=DistributedSampler(data, 1, 0, shuffle=False), num_workers=workers)
    got = [sample for images, _ in loader for sample in images.tolist()]
    assert got == [expected_random_numbers(f"7 0 0 {shard} {row // 2} {row % 2} {row}") for row in range(4)]


def test_collate_fn_and_getitems_are_seeded():
    class BatchedDataset(Noisy):
        def __getitems__(self, rows):
            return [[row, *draw_from_global_rngs()] for row in rows]

    def collate(samples):
        return torch.tensor([*samples, [0, *draw_from_global_rngs()]], dtype=torch.float64)

    data = Subset(BatchedDataset(), range(22))
    assert run_epochs(1, data=data, collate_fn=collate, num_workers=2) == run_epochs(data=data, collate_fn=collate)[1:]
    assert is_noise_unique(*run_epochs(data=data, collate_fn=collate))


def test_collate_fn_is_seeded_for_tensor_dataset():
    data = torch.utils.data.TensorDataset(torch.arange(22))
    assert run_epochs(data=data, collate_fn=lambda _: torch.rand(2))[2:] == run_epochs(
        2, data=data, collate_fn=lambda _: torch.rand(2), num_workers=1
    )


def test_seeds_visible_to_dataset_differ_between_batches():
    class Seeds(Noisy):
        def __getitem__(self, row):
            return torch.initial_seed(), shardfeed.sample_seed()

    before = generators()
    assert len({(int(first), int(second)) for first, second in DataLoader(Seeds(), generator=torch.Generator())}) == 22
    assert repr(generators()) == repr(before)
    with pytest.raises(RuntimeError, match="no sample"):
        shardfeed.sample_seed()


class DatasetWithRng(Noisy):
    def __init__(self):
        super().__init__()
        self.generator = numpy.random.default_rng(0)

    def __getitem__(self, row):
        return self.generator.random()


@pytest.mark.parametrize("workers", [0, 2])
def test_warns_once_if_dataset_has_private_rng(workers):
    with warns_once("its own random number generator"):
        loader = DataLoader(DatasetWithRng(), 2, num_workers=workers)
        batches_to_lists(loader)
        batches_to_lists(loader)


@pytest.mark.filterwarnings("error", "ignore:.*use of fork")
def test_albumentations_transforms_are_seeded():
    library = pytest.importorskip("albumentations")

    class Flipped(Noisy):
        flips = library.Compose([library.HorizontalFlip(), library.OneOf([library.VerticalFlip()])])

        def __getitem__(self, row):
            return self.flips(image=numpy.arange(4, dtype="uint8").reshape(2, 2, 1))["image"][0, 0, 0]

    whole = run_epochs(data=Flipped())
    assert run_epochs(1, data=Flipped(), num_workers=2) == whole[1:]
    assert whole[0] != whole[1]
    # All four corners occur only if the two flips are independent.
    assert {corner for batches in whole for batch in batches for corner in batch} == {0, 1, 2, 3}

    class RebuildsTransform(Flipped):
        flips = property(
            lambda self: library.Compose([library.HorizontalFlip(), library.OneOf([library.VerticalFlip()])])
        )

    many = ConcatDataset([Flipped(0) for _ in range(100)] + [RebuildsTransform()])
    assert run_epochs(data=many) == whole

    class Paired(Flipped):
        def __getitem__(self, row):
            corners = []
            for _ in range(2):
                if row % 2:
                    self.flips.set_random_seed(row)
                else:
                    self.flips.set_random_state(numpy.random.default_rng(row), random.Random(row))
                corners.append(super().__getitem__(row))
            return corners

    assert all(torch.equal(*pair) for pair in DataLoader(Paired(), 1))
    # The original RNG is used while no sample is being loaded.
    assert Flipped.flips.py_random is vars(Flipped.flips)["py_random"]

    class FlippedIterable(torch.utils.data.IterableDataset):
        rows = Flipped()

        def __iter__(self):
            return (self.rows[row] for row in range(22))

    def stream(rank):
        seed_all(0)
        with as_rank(rank):
            loader = DataLoader(FlippedIterable(), 11)
            return [tuple(batch) for _ in range(2) for batch in batches_to_lists(loader)]

    assert stream(0) == stream(0)
    assert len({*stream(0), *stream(1)}) == 8
