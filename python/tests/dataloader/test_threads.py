"""Tests for iterating over a loader in a background thread, and for forking while that thread runs."""

import functools
import itertools
import multiprocessing
import random
import subprocess
import sys
import threading
import warnings
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import numpy
import pytest

torch = pytest.importorskip("torch")

from noisy import (
    Noisy,
    Stream,
    draw_from_global_rngs,
    generators,
    batches_to_lists,
    noise_of,
    rows_of,
    seed_all,
    set_generators,
)
from torch.utils.data import DistributedSampler, TensorDataset

import shardfeed
from shardfeed import DataLoader, Loader
from shardfeed._feed import launch
from shardfeed._random.states import get_states

pytestmark = pytest.mark.filterwarnings("error::UserWarning", "ignore:This DataLoader will create")


def run_in_thread(function):
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(function).result()


class InterleavedLoop:
    """Simulates a training loop: the main thread uses the global RNGs whenever the background thread calls pause()."""

    def __init__(self):
        self.drawn = []
        self._turn = threading.Barrier(2, timeout=60)
        self._is_over = False

    def pause(self):
        if threading.current_thread() is not threading.main_thread():
            self._turn.wait()
            self._turn.wait()

    def run(self, read):
        def reading():
            try:
                return read()
            finally:
                self._is_over = True
                self._turn.wait()

        with ThreadPoolExecutor(1) as thread:
            result = thread.submit(reading)
            while self._turn.wait() is not None and not self._is_over:
                self.drawn += draw_from_global_rngs()
                self._turn.wait()
            self.drawn += draw_from_global_rngs()
            return result.result()

    def has_repeats(self, *others):
        numbers = [*self.drawn, *others]
        assert len(self.drawn) > 3
        return len(set(numbers)) < len(numbers)


class PausingDataset(Noisy):
    def __init__(self, loop):
        super().__init__(8)
        self.loop = loop

    def __getitem__(self, row):
        self.loop.pause()
        return super().__getitem__(row)


@pytest.mark.parametrize("kind", [DataLoader, functools.partial(Loader, num_workers=0)], ids=["DataLoader", "Loader"])
def test_background_loader_does_not_reseed_global_rngs(kind):
    seed_all(5)
    loop = InterleavedLoop()
    loader = kind(PausingDataset(loop), 2)
    with pytest.warns(UserWarning, match="thread.*not reproducible") as caught:
        batches = loop.run(lambda: batches_to_lists(loader) + batches_to_lists(loader))
    assert len(caught) == 1
    assert not loop.has_repeats(*noise_of(batches))
    assert torch.initial_seed() == 5


def test_background_stream_does_not_reseed_global_rngs(tmp_path):
    (tmp_path / "rows.jsonl").write_text('{"n": 1}\n' * 40)
    loop = InterleavedLoop()
    pauses = []

    def transform(row):
        if pauses:
            loop.pause()
        return {"noise": random.random()}

    with Loader(shardfeed.Stream(tmp_path / "rows.jsonl", transform, window=8), 4, num_workers=0) as loader:
        pauses.append(True)
        with pytest.warns(UserWarning, match="thread.*not reproducible") as caught:
            warnings.filterwarnings("ignore", ".*is stateful")  # the transform counts its pauses
            loop.run(lambda: list(itertools.islice(loader, 12)))
    assert len(caught) == 1
    assert not loop.has_repeats()


def test_random_numbers_in_background_thread_match_pytorch():
    def run(kind):
        seed_all(1)
        loader = kind(Noisy(), 4, shuffle=True)
        return batches_to_lists(loader) + batches_to_lists(loader), draw_from_global_rngs()

    with pytest.warns(UserWarning, match="thread"):
        assert run_in_thread(lambda: run(DataLoader)) == run(torch.utils.data.DataLoader)


@pytest.mark.parametrize("data, workers", [(Noisy(), 1), (range(8), 0), (TensorDataset(torch.arange(8)), 0)])
def test_no_warning_in_thread_if_batches_stay_reproducible(data, workers):
    def run():
        seed_all(1)
        return repr(list(DataLoader(data, 4, shuffle=True, num_workers=workers)))

    assert run_in_thread(run) == run()


def test_sample_seed_is_unaffected_by_loader_in_other_thread():
    class Seeds(Noisy):
        def __getitem__(self, row):
            before = shardfeed.sample_seed()
            if row == 0 and self.length == 4:  # iterate over a second loader while this sample is loading
                assert run_in_thread(lambda: read(6)) == others
                assert run_in_thread(shardfeed.sample_seed) == before  # needed by threads that a Dataset starts
            return before - shardfeed.sample_seed() or before

    def read(rows):
        return batches_to_lists(DataLoader(Seeds(rows), 1, generator=torch.Generator().manual_seed(rows)))

    others = read(6)
    assert len({seed for (seed,) in read(4) + others}) == 10


def test_get_states_does_not_modify_rngs_in_background_thread():
    for normals in 0, 1, 1:
        numpy.random.standard_normal(normals)
        read_only = mock.Mock(wraps=numpy.random.mtrand._rand, spec=["get_state"])
        read_only._bit_generator = numpy.random.mtrand._rand._bit_generator
        expected = get_states()  # also locates the real generator's memory
        with mock.patch("shardfeed._random.twisters.NUMPY", read_only):
            states = run_in_thread(get_states)
        assert states == expected == get_states()


class PausingSampler:
    """A shuffling sampler that lets the main thread use the global RNGs before each row."""

    def __init__(self, permutation, loop=None):
        self.permutation, self.loop = permutation, loop

    def __len__(self):
        return 22

    def __iter__(self):
        for row in self.permutation(22).tolist():
            if self.loop:
                self.loop.pause()
            yield row


def run_with_checkpoint(sampler):
    seed_all(2)
    loader = DataLoader(range(22), 4, sampler=sampler)
    batches = iter(loader)
    batches_to_lists(batches, 2)
    return loader.state_dict(), generators(), batches_to_lists(batches) + batches_to_lists(loader)


@pytest.mark.parametrize("restores", [False, True])
def test_resume_in_thread_does_not_rewind_global_rngs(restores):
    state, saved, want = run_with_checkpoint(PausingSampler(torch.randperm))
    seed_all(2)
    if restores:
        set_generators(saved)
    loop = InterleavedLoop()
    loader = DataLoader(range(22), 4, sampler=PausingSampler(torch.randperm, loop))
    loader.load_state_dict(state)
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", ".*is being iterated outside the main thread")
        assert loop.run(lambda: batches_to_lists(loader)) == want[:4]
    assert not loop.has_repeats()


def test_resume_in_a_thread_does_not_repeat_the_first_shuffle():
    state, _, want = run_with_checkpoint(PausingSampler(torch.randperm))

    def resume_and_read():
        seed_all(2)
        loader = DataLoader(range(22), 4, sampler=PausingSampler(torch.randperm))
        loader.load_state_dict(state)
        return batches_to_lists(loader) + batches_to_lists(loader)

    assert run_in_thread(resume_and_read) == want


def test_resume_in_thread_warns_if_sampler_uses_numpy_rng():
    state, saved, want = run_with_checkpoint(PausingSampler(numpy.random.permutation))
    set_generators(saved)
    loader = DataLoader(range(22), 4, sampler=PausingSampler(numpy.random.permutation))
    loader.load_state_dict(state)
    with pytest.warns(UserWarning, match="its own generator"):
        assert run_in_thread(lambda: batches_to_lists(loader) + batches_to_lists(loader)) == want


def test_numpy_sampler_resumes_in_thread_from_other_rank_state(monkeypatch):
    settings = "shardfeed._running.ranks.rank_and_world_size"
    monkeypatch.setattr(settings, lambda: (0, 2))
    state, saved, want = run_with_checkpoint(PausingSampler(numpy.random.permutation))
    monkeypatch.setattr(settings, lambda: (1, 2))
    seed_all(2)
    loader = DataLoader(range(22), 4, sampler=PausingSampler(numpy.random.permutation))
    set_generators(saved)
    loader.load_state_dict(state)
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", ".*its own generator")
        assert run_in_thread(lambda: batches_to_lists(loader) + batches_to_lists(loader)) == want


def test_random_iterable_dataset_resumes_in_thread_with_warning():
    seed_all(2)
    loader = DataLoader(Stream(), 2)
    batches = iter(loader)
    batches_to_lists(batches, 2)
    state, saved, want = loader.state_dict(), generators(), batches_to_lists(batches)
    set_generators(saved)
    loader = DataLoader(Stream(), 2)
    loader.load_state_dict(state)
    with pytest.warns(UserWarning, match="give the IterableDataset its own generator"):
        assert run_in_thread(lambda: batches_to_lists(loader)) == want


def test_subclass_len_in_thread_does_not_rewind_global_rngs():
    loop = InterleavedLoop()

    class Sized(DataLoader):
        def __len__(self):
            loop.pause()
            loop.pause()
            return 6

    loader = Sized(Noisy(), 4, sampler=DistributedSampler(range(22), 1, 0), num_workers=1)
    assert sorted(rows_of(loop.run(lambda: batches_to_lists(iter(loader))))) == list(range(22))
    assert not loop.has_repeats()


def test_write_is_reproducible_in_background_thread(tmp_path):
    def write_and_read_noise(name, workers=0):
        shardfeed.write(
            tmp_path / name, [{"n": 1}] * 5, transform=lambda row: {"noise": random.random()}, num_workers=workers
        )
        return [row["noise"] for row in shardfeed.Dataset(tmp_path / name)]

    with pytest.warns(UserWarning, match=r"write\(\) .* reseeds the global") as caught:
        rows = run_in_thread(lambda: write_and_read_noise("thread"))
    assert len(caught) == 1
    assert rows == write_and_read_noise("main") == run_in_thread(lambda: write_and_read_noise("worker", workers=1))


@pytest.fixture
def photos(tmp_path):
    torchvision = pytest.importorskip("torchvision")
    from image_folders import training_transform, write_folder

    return torchvision.datasets.ImageFolder(write_folder(tmp_path), training_transform())


def test_native_transforms_are_reproducible_in_thread(photos):
    def run():
        seed_all(3)
        loader = DataLoader(photos, 4)
        images = torch.cat([images for images, _ in loader])
        assert loader.stats()["native"]["samples"] == len(photos)
        return images.numpy().tobytes(), draw_from_global_rngs()

    assert run_in_thread(run) == run()


def test_native_self_check_tolerates_rng_use_in_other_threads(photos, monkeypatch):
    from shardfeed._native import check

    drawn, skip_draws = [], check.skip_draws
    monkeypatch.setattr(
        check, "skip_draws", lambda words: (drawn.extend(run_in_thread(draw_from_global_rngs)), skip_draws(words))
    )
    loader = DataLoader(photos, 4)
    with ThreadPoolExecutor(1) as other:
        other.submit(int)  # start the thread before the comparison, as a real program would
        list(loader)
    assert loader.stats()["native"]["samples"] == len(photos)
    assert len(set(drawn)) == len(drawn) > 3


def test_fork_while_thread_copies_batch_does_not_deadlock(photos):
    inside, forked = threading.Event(), threading.Event()

    def wait_in_clone(frame, event, function):
        if event == "c_call" and frame.f_code.co_name == "stacked" and function.__name__ == "clone":
            inside.set()
            forked.wait(60)

    def read():
        sys.setprofile(wait_in_clone)
        return len(list(DataLoader(photos, 4)))

    with ThreadPoolExecutor(1) as thread, warnings.catch_warnings():
        warnings.filterwarnings("ignore", ".*is being iterated outside the main thread")
        reading = thread.submit(read)
        assert inside.wait(60)
        try:
            assert len(list(DataLoader(photos, 4, num_workers=1, timeout=30))) == 3
        finally:
            forked.set()
        assert reading.result() == 3


def test_fork_blocks_while_reader_process_is_starting():
    events, popen = [], subprocess.Popen

    def fork():
        process = multiprocessing.get_context("fork").Process(target=int)
        process.start()
        events.append("forked")
        process.join()

    def start(*arguments, **options):
        forking.start()
        forking.join(0.3)  # must time out, because the fork is blocked
        events.append("started")
        return popen(*arguments, **options)

    launch.program()
    forking = threading.Thread(target=fork)
    with mock.patch.object(subprocess, "Popen", start):
        process, messages = launch.launch("/")
    forking.join()
    messages.close()
    process.kill()
    process.wait()
    assert events == ["started", "forked"]
