"""With the default seeding, two batches get equal random numbers where a program that is right in PyTorch needs them.

Each program is a function of the loader's class, and returns the batches of several iterations. PyTorch's DataLoader
says which of those must be equal.
"""

import json
import multiprocessing
import random
import time
from functools import partial

import numpy
import pytest

torch = pytest.importorskip("torch")

from noisy import Noisy, batches_to_lists, generators, seed_all, set_generators
from torch.utils import data

import shardfeed
from shardfeed import DataLoader
from shardfeed._dataloader.seeding import corrections, rank_variants

pytestmark = pytest.mark.filterwarnings("error::UserWarning", "ignore:This DataLoader will create")

ROWS = 12


def start_program():
    """Forget all earlier loaders, and seed the generators, as a new process would."""
    corrections._seen.clear()
    seed_all(100)


@pytest.fixture(autouse=True)
def new_program(monkeypatch):
    monkeypatch.setattr(data._utils, "MP_STATUS_CHECK_INTERVAL", 0.05)
    start_program()


def run(program, kind=DataLoader, **options):
    start_program()
    return program(partial(kind, **options))


def equalities(iterations):
    """Return, for each generator's number in each sample of each iteration, the first iteration that has it too."""
    numbers = numpy.array([numpy.concatenate(batches)[:, 1:] for batches in iterations])
    return [(numbers == each).argmax(axis=0).tolist() for each in numbers]


def sharded(kind, dataset=None, **options):
    dataset = dataset or Noisy(ROWS)
    return kind(dataset, 2, sampler=data.DistributedSampler(dataset, 1, 0, shuffle=False), **options)


def set_epoch(epoch, *loaders):
    for loader in loaders:
        getattr(loader.sampler, "set_epoch", int)(epoch)


def read_together(*loaders):
    iterations = []
    for epoch in range(3):
        set_epoch(epoch, *loaders)
        iterations += map(batches_to_lists, zip(*zip(*loaders)))
    return iterations


def fix_numpy(worker):
    numpy.random.seed(12 + worker)


def vary_numpy(worker):
    numpy.random.seed(torch.initial_seed() % 2**32)


def three_views_together(kind):
    return read_together(sharded(kind), sharded(kind), sharded(kind))


def views_in_turn(kind):
    loaders = sharded(kind), sharded(kind)
    iterations = []
    for epoch in range(3):
        set_epoch(epoch, *loaders)
        iterations += map(batches_to_lists, loaders)
    return iterations


def views_in_turn_after_peek(kind):
    first, second = sharded(kind), sharded(kind)
    next(iter(first))
    iterations = []
    for epoch in range(3):
        set_epoch(epoch, first, second)
        iterations += map(batches_to_lists, (first, second))
    return iterations


def views_with_equal_generators(kind):
    return read_together(
        *(kind(Noisy(ROWS), 2, shuffle=True, generator=torch.Generator().manual_seed(1)) for _ in "ab")
    )


def views_with_equal_generators_in_turn(kind):
    loaders = [kind(Noisy(ROWS), 2, shuffle=True, generator=torch.Generator().manual_seed(1)) for _ in "abc"]
    iterations = []
    for loader in loaders * 2:
        iterations.append(batches_to_lists(loader))
        random.random(), numpy.random.random(), torch.rand(1)  # as a training step does
    return iterations


def views_that_share_numpy(kind):
    return read_together(*(sharded(kind, worker_init_fn=fix_numpy) for _ in "ab"))


def new_loader_for_each_view(kind, count=3):
    dataset = Noisy(ROWS)
    return [batches_to_lists(sharded(kind, dataset)) for _ in range(count)]


def evaluate_with_seeds(kind, seeds=(4, 4, 4), sets_epoch=False):
    loader = sharded(kind)
    iterations = []
    for epoch, seed in enumerate(seeds):
        set_epoch(epoch if sets_epoch else 0, loader)
        if seed is not None:
            seed_all(seed)
        iterations.append(batches_to_lists(loader))
    return iterations


def fixed_views(kind):
    loaders = sharded(kind), sharded(kind)
    iterations = []
    for epoch in range(3):
        set_epoch(epoch, *loaders)
        seed_all(4)
        iterations += map(batches_to_lists, loaders)
    return iterations


def new_loader_with_same_sampler(kind):
    dataset = Noisy(ROWS)
    sampler = data.DistributedSampler(dataset, 1, 0)
    return [(seed_all(4), batches_to_lists(kind(dataset, 2, sampler=sampler)))[1] for _ in range(3)]


def fixed_workers(kind):
    loader = kind(Noisy(ROWS), 2, worker_init_fn=fix_numpy)
    return [batches_to_lists(loader) for _ in range(3)]


def fixed_workers_of_new_loaders(kind):
    return [batches_to_lists(kind(Noisy(ROWS), 2, worker_init_fn=fix_numpy)) for _ in range(3)]


def rerun_views(kind):
    dataset = Noisy(ROWS)
    iterations = []
    for _ in range(2):
        seed_all(4)
        iterations += [batches_to_lists(sharded(kind, dataset)) for _ in range(3)]
    return iterations


PROGRAMS = {
    "three views together": three_views_together,
    "views in turn": views_in_turn,
    "views in turn after a peek": views_in_turn_after_peek,
    "views with equal generators": views_with_equal_generators,
    "views with equal generators in turn": views_with_equal_generators_in_turn,
    "views that share numpy": views_that_share_numpy,
    "a new loader for each view": new_loader_for_each_view,
    "fixed noise": evaluate_with_seeds,
    "fixed noise with set_epoch": partial(evaluate_with_seeds, sets_epoch=True),
    "two fixed seeds": partial(evaluate_with_seeds, seeds=(4, 5, 4, 5)),
    "fixed noise that ends": partial(evaluate_with_seeds, seeds=(4, 4, None, None, 4)),
    "fixed views": fixed_views,
    "a new loader with the same sampler": new_loader_with_same_sampler,
    "fixed workers": fixed_workers,
    "fixed workers of new loaders": fixed_workers_of_new_loaders,
    "views that are run again": rerun_views,
}


@pytest.mark.parametrize("workers", [0, 2])
@pytest.mark.parametrize("name", PROGRAMS)
def test_equal_noise_matches_pytorch(name, workers):
    expected = equalities(run(PROGRAMS[name], data.DataLoader, num_workers=workers))
    assert equalities(run(PROGRAMS[name], num_workers=workers)) == expected


@pytest.mark.parametrize("program", [views_in_turn, fixed_workers])
def test_persistent_workers_match_pytorch(program):
    options = {"num_workers": 1, "persistent_workers": True}
    assert equalities(run(program, **options)) == equalities(run(program, data.DataLoader, **options))


@pytest.mark.parametrize("program", [views_in_turn, fixed_views])
def test_corrected_noise_does_not_depend_on_workers(program):
    assert run(program) == run(program, num_workers=2) == run(program, num_workers="auto")


class LateNoise(Noisy):
    def __getitem__(self, row):
        return super().__getitem__(row) if row >= 2 else numpy.array([row, 0.0, 0.0, 0.0])


def test_views_differ_if_first_batch_has_no_noise():
    def program(kind):
        return read_together(*(sharded(kind, LateNoise(ROWS)) for _ in "ab"))

    iterations = run(program)
    assert equalities(iterations) == equalities(run(program, data.DataLoader))
    assert iterations == run(program, num_workers=3) == run(program, num_workers="auto")


def test_rerun_with_other_workers_is_not_a_second_view():
    def read(workers):
        seed_all(4)
        return batches_to_lists(DataLoader(dataset, 2, num_workers=workers, worker_init_fn=vary_numpy))

    dataset = Noisy(ROWS)
    assert read("auto") == read(2) == read("auto") == read(0)


def test_views_stay_different_beyond_remembered_loaders():
    iterations = run(partial(new_loader_for_each_view, count=corrections._MAX_SEEN + 4))
    assert len(set(map(repr, iterations))) == len(iterations)


def test_first_view_and_first_evaluation_keep_their_seeds():
    alone = run(lambda kind: read_together(sharded(kind)))
    assert run(three_views_together)[::3] == alone
    assert run(evaluate_with_seeds)[-1] == run(partial(evaluate_with_seeds, seeds=[4]))[0]


@pytest.mark.parametrize("workers", [0, 1])
def test_image_folder_has_different_views_and_fixed_noise(workers, tmp_path):
    pytest.importorskip("torchvision")
    from image_folders import training_transform, write_folder
    from torchvision.datasets import ImageFolder

    photos = write_folder(tmp_path, suffix="jpg")
    loaders = [sharded(DataLoader, ImageFolder(photos, training_transform()), num_workers=workers) for _ in "ab"]

    def read_views():
        seed_all(4)
        return [torch.cat([images for images, _ in loader]) for loader in loaders]

    first, second = read_views()
    assert not any(map(torch.equal, first, second))
    assert all(map(torch.equal, read_views(), (first, second)))
    assert loaders[1].stats()["native"]["samples"] == 2 * len(second)


def test_rows_are_read_again_only_for_first_correction():
    loaders = sharded(DataLoader), sharded(DataLoader)
    read_together(*loaders)
    assert [loader.dataset.read for loader in loaders] == [3 * [*range(ROWS)], [0, 1] + 3 * [*range(ROWS)]]


class SampleSeeds(Noisy):
    def __getitem__(self, row):
        return shardfeed.sample_seed()


def test_loaders_that_use_no_global_generator_keep_their_seeds():
    first, second, *_ = read_together(*(sharded(DataLoader, SampleSeeds(ROWS)) for _ in "ab"))
    assert first == second


@pytest.mark.parametrize("reseeds", [False, True])
@pytest.mark.parametrize("workers", [0, 1])
def test_restart_at_later_epoch_keeps_seeds_of_that_epoch(workers, reseeds):
    whole, rest = (sharded(DataLoader, num_workers=workers, worker_init_fn=vary_numpy) for _ in "ab")
    expected = read_together(whole)[-1]
    if reseeds:
        seed_all(100)
    set_epoch(2, rest)
    assert batches_to_lists(rest) == expected


@pytest.mark.parametrize("program", [fixed_workers, fixed_workers_of_new_loaders, views_that_share_numpy])
def test_automatic_workers_keep_noise_that_worker_init_fn_fixes(program):
    iterations = run(program, num_workers="auto")
    assert equalities(iterations) == equalities(run(program, data.DataLoader, num_workers=2))
    assert iterations == run(program, num_workers=2)


def test_fixed_noise_does_not_depend_on_which_automatic_worker_builds_first_batch():
    def read(kind, slow_workers):
        def init(worker):
            if worker == slow_worker:
                has_batch.wait(10)  # lets the other worker take the first batch, unless there is only one
            fix_numpy(worker)

        def collate(samples):
            has_batch.set()
            return data.default_collate(samples)

        loader = kind(Noisy(ROWS), 2, collate_fn=collate, worker_init_fn=init, multiprocessing_context="fork")
        iterations = []
        for slow_worker in slow_workers:  # noqa: B007
            has_batch = multiprocessing.get_context("fork").Event()
            iterations.append(batches_to_lists(loader))
        return iterations

    expected = run(partial(read, slow_workers=[None] * 3), num_workers=2)
    assert run(partial(read, slow_workers=[0, 1, 0]), num_workers="auto") == expected


def train(loaders, is_together, reseeds, checkpoint=None, save_at=None):
    """Read two loaders for three epochs. Return the batches, and a checkpoint from after step `save_at`."""
    groups = [loaders] if is_together else [[loader] for loader in loaders]
    schedule = [(epoch, group) for epoch in range(3) for group in groups]
    steps, saved, first = [], None, 0
    if checkpoint is not None:
        first, states, rng_states = checkpoint
        for loader, state in zip(loaders, states):
            loader.load_state_dict(state)
        set_generators(rng_states)
    for number, (epoch, group) in list(enumerate(schedule))[first:]:
        set_epoch(epoch, *group)
        is_resuming = checkpoint is not None and number == first
        if reseeds and not is_resuming:
            seed_all(4 + loaders.index(group[0]))
        for batches in zip(*group):
            steps.append(batches_to_lists(batches))
            if len(steps) == save_at:
                saved = number, json.loads(json.dumps([loader.state_dict() for loader in loaders])), generators()
    return steps, saved


@pytest.mark.parametrize("save_at", [2, 9, 15])
@pytest.mark.parametrize(
    "is_together, reseeds, options",
    [
        (True, False, {}),
        (False, False, {}),
        (True, True, {}),
        (False, True, {}),
        (False, False, {"num_workers": 1, "worker_init_fn": fix_numpy}),
        (True, False, {"num_workers": 1, "persistent_workers": True, "worker_init_fn": fix_numpy}),
    ],
)
def test_resume_keeps_corrected_noise(is_together, reseeds, options, save_at):
    def run_from(checkpoint):
        start_program()
        loaders = [sharded(DataLoader, **options) for _ in "ab"]
        return train(loaders, is_together, reseeds, checkpoint, save_at if checkpoint is None else None)

    whole, checkpoint = run_from(None)
    rest, _ = run_from(checkpoint)
    assert rest == whole[save_at:]


def test_loader_that_continues_another_is_not_a_second_view():
    original, resumed = sharded(DataLoader), sharded(DataLoader)
    list(original)
    resumed.load_state_dict(original.state_dict())
    for epoch in 1, 2:
        set_epoch(epoch, original, resumed)
        assert batches_to_lists(original) == batches_to_lists(resumed)


def on_ranks(program, count, directory):
    """Return the results of program(rank) in `count` processes that form a group."""

    def run_rank(rank):
        store = f"file://{directory}/store"
        torch.distributed.init_process_group("gloo", init_method=store, rank=rank, world_size=count)
        (directory / f"rank-{rank}").write_text(json.dumps(program(rank)))
        torch.distributed.barrier()

    directory.mkdir()
    torch.multiprocessing.start_processes(run_rank, nprocs=count, start_method="fork")
    return [json.loads((directory / f"rank-{rank}").read_text()) for rank in range(count)]


def seed_numpy_by_pair(rank):
    numpy.random.seed(rank // 2)
    return {}


def seed_torch_by_rank(rank):
    torch.manual_seed(rank)
    return {"shuffle": True, "generator": torch.Generator().manual_seed(1)}


def leave_random_unseeded(rank):
    random.seed()
    return {}


def read_two_epochs(kind, prepare, rank):
    start_program()
    loader = kind(Noisy(ROWS), 2, **prepare(rank))
    return batches_to_lists(loader) + batches_to_lists(loader)


@pytest.mark.parametrize("prepare", [seed_numpy_by_pair, seed_torch_by_rank, leave_random_unseeded, lambda rank: {}])
def test_equal_noise_on_ranks_matches_pytorch(prepare, tmp_path):
    def program(rank):
        return [read_two_epochs(kind, prepare, rank) for kind in (DataLoader, data.DataLoader)]

    ours, expected = zip(*on_ranks(program, 4, tmp_path / "run"))
    assert equalities(ours) == equalities(expected)
    assert ours[0] == read_two_epochs(DataLoader, prepare, 0)


def test_noise_does_not_depend_on_which_rank_is_faster(tmp_path):
    def program(slow_rank, rank):
        if rank == slow_rank:
            time.sleep(0.2)  # simulates slow work
        return read_two_epochs(DataLoader, leave_random_unseeded, rank)

    first, second = (on_ranks(partial(program, slow), 2, tmp_path / str(slow)) for slow in range(2))
    assert first == second


def test_ranks_differ_even_if_they_cannot_take_turns(tmp_path, monkeypatch):
    def program(rank):
        if rank == 0:
            torch.distributed.barrier()
        batches = read_two_epochs(DataLoader, leave_random_unseeded, rank)
        if rank == 1:
            torch.distributed.barrier()
        return batches

    monkeypatch.setattr(rank_variants, "_MAX_WAIT_SECONDS", 0.01)
    _, first_equal_rank = equalities(on_ranks(program, 2, tmp_path / "run"))
    assert {tuple(sample) for sample in first_equal_rank} == {(1, 0, 0)}


@pytest.mark.parametrize("uses_own_state", [True, False])
def test_resume_keeps_noise_of_each_rank(uses_own_state, tmp_path):
    def new_loader(rank):
        start_program()
        numpy.random.seed(rank)
        return DataLoader(Noisy(ROWS), 2, shuffle=True)

    def save(rank):
        loader = new_loader(rank)
        batches = iter(loader)
        batches_to_lists(batches, 2)
        return loader.state_dict(), batches_to_lists(batches) + batches_to_lists(loader)

    def resume(rank):
        loader = new_loader(rank)
        loader.load_state_dict(states[rank if uses_own_state else 0])
        return batches_to_lists(loader) + batches_to_lists(loader)

    states, expected = zip(*on_ranks(save, 2, tmp_path / "saved"))
    assert expected[0] != expected[1]
    assert on_ranks(resume, 2, tmp_path / "resumed") == list(expected)
