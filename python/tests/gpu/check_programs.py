"""Tests of programs whose default device, random number generators, indices or batches are on the GPU."""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import chain, islice, repeat
from pathlib import Path

import numpy
import pytest
import torch

from shardfeed import DataLoader, Loader, ResumeWarning

from .common import RUNTIME

pytestmark = pytest.mark.filterwarnings("error::shardfeed.ResumeWarning")
ROWS = torch.arange(12)


@pytest.fixture(autouse=True, scope="module")
def kernels():
    with fake_random_kernels():
        yield


@contextmanager
def fake_random_kernels():
    """Register fake CUDA kernels for random_ and randperm.

    Like the real kernels, they depend on the generator's seed and offset, and advance the offset.
    """

    def next_numpy_rng(generator):
        generator = generator or torch.cuda.default_generators[torch.cuda.current_device()]
        assert generator.device.type == "cuda"
        offset = generator.get_offset()
        generator.set_offset(offset + 4)
        return numpy.random.default_rng([generator.initial_seed(), offset])

    def fill(out, generator=None):
        return out.copy_(
            torch.from_numpy(numpy.asarray(next_numpy_rng(generator).integers(2**62, size=tuple(out.shape))))
        )

    def permute(count, generator, out):
        return out.resize_(count).copy_(torch.from_numpy(next_numpy_rng(generator).permutation(count)))

    library = torch.library.Library("aten", "IMPL")
    library.impl("random_", fill, "CUDA")
    library.impl("randperm.generator_out", permute, "CUDA")
    torch.cuda.init()
    yield
    library._destroy()


@pytest.fixture(params=["device", "tensor type"])
def cuda_by_default(request):
    if request.param == "device":
        with torch.device("cuda"):
            yield
    else:
        torch.set_default_tensor_type(torch.cuda.FloatTensor)
        yield
        torch.set_default_tensor_type(torch.FloatTensor)


def make_cuda_generator():
    return torch.Generator("cuda").manual_seed(1)


class Order:
    """A sampler that yields three batches of shuffled indices as CUDA tensors."""

    def __init__(self, generator=None):
        self.generator = generator

    def __len__(self):
        return 3

    def __iter__(self):
        yield from torch.randperm(12, device="cuda", generator=self.generator).split(4)


class StatefulOrder(Order):
    def __init__(self):
        self.order = ROWS.cuda()

    def __iter__(self):
        assert self.order.is_cuda
        self.order = self.order.cpu().roll(1).cuda()
        yield from self.order.split(4)

    def state_dict(self):
        return {"order": self.order}

    def load_state_dict(self, state):
        self.order = state["order"]


class EpochOrder(Order):
    def set_epoch(self, epoch):
        pass

    def __iter__(self):
        return (indices.tolist() for indices in super().__iter__())


class Batches(Order, torch.utils.data.IterableDataset):
    pass


class Augmented:
    def __getitem__(self, indices):
        return indices.cpu() + 100 * torch.randint(100, ())


def take(batches, count=None):
    return [batch.tolist() for batch in islice(batches, count)]


def run_uninterrupted(make, stop):
    """Return a new loader's state after `stop` batches, and the five batches that follow."""
    torch.manual_seed(0)
    loader = make()
    batches = chain.from_iterable(repeat(loader))
    take(batches, stop)
    return loader.state_dict(), take(batches, 5)


def run_resumed(make, state):
    """Load `state` into a new loader, and return its next five batches."""
    torch.manual_seed(0)
    loader = make()
    loader.load_state_dict(state)
    return take(chain.from_iterable(repeat(loader)), 5)


PROGRAMS = {
    "indices": lambda: DataLoader(Augmented(), None, sampler=Order(make_cuda_generator())),
    "state": lambda: DataLoader(Augmented(), None, sampler=StatefulOrder()),
    "batches": lambda: DataLoader(Batches(make_cuda_generator()), None),
}


@pytest.mark.parametrize("workers", [0, 1])
@pytest.mark.parametrize("pin", [False, True])
def test_loaders_work_with_cuda_as_default_device(cuda_by_default, workers, pin):
    options = dict(batch_size=4, shuffle=False, num_workers=workers, pin_memory=pin)
    data_loader, loader = DataLoader(ROWS, **options), Loader(list(ROWS), **options)
    for batches in data_loader, data_loader.batches(0, 3, seed=0), loader, loader.batches(0, 3):
        batches = list(batches)
        assert take(batches) == ROWS.view(3, 4).tolist()
        assert all(batch.is_pinned() == pin for batch in batches)


def test_workers_collate_scalars_with_cuda_as_default_device(cuda_by_default):
    (batch,) = Loader([(1.5, True, numpy.int64(2))], 1, num_workers=1)
    assert take(batch) == [[1.5], [True], [2]]


@pytest.mark.parametrize("workers", [0, 1])
def test_dataloader_with_cuda_generator_resumes_exactly(cuda_by_default, workers):
    def make():
        return DataLoader(ROWS, 4, shuffle=True, generator=make_cuda_generator(), num_workers=workers)

    for stop in 6, 7:
        state, wanted = run_uninterrupted(make, stop)
        assert run_resumed(make, state) == wanted
    numbered = take(make().batches(0, 8, seed=0))
    assert take(DataLoader(ROWS, 4, shuffle=True).batches(4, 8, seed=0)) == numbered[4:]


@pytest.mark.parametrize("name", PROGRAMS)
@pytest.mark.parametrize("stop", [1, 6, 7])
def test_resume_is_exact(name, stop):
    state, wanted = run_uninterrupted(PROGRAMS[name], stop)
    assert run_resumed(PROGRAMS[name], state) == wanted


@pytest.mark.parametrize("name", PROGRAMS)
def test_state_without_gpu_values_resumes(name):
    """A state saved before CUDA generators and tensors were recorded still resumes, with a warning.

    earlier_states.json contains the results of run_uninterrupted(make, 1) from that version.
    """
    state, wanted = json.loads(Path(__file__).with_name("earlier_states.json").read_text())[name]
    with pytest.warns(ResumeWarning, match="cannot be verified"):
        assert run_resumed(PROGRAMS[name], state) == wanted


@pytest.mark.parametrize(
    "make, error",
    [
        (lambda: DataLoader(Augmented(), None, sampler=Order()), ValueError),
        (lambda: DataLoader(Batches(), None), ResumeWarning),
    ],
)
def test_inexact_resume_with_global_cuda_rng_is_detected(make, error):
    state, _ = run_uninterrupted(make, 10)
    with pytest.raises(error, match="global CUDA generator is not saved"):
        run_resumed(make, state)


def test_changed_subset_indices_on_gpu_are_detected():
    def subset_loader_factory(indices):
        return lambda: DataLoader(torch.utils.data.Subset(range(12), indices.cuda()), 4)

    state, wanted = run_uninterrupted(subset_loader_factory(ROWS), 1)
    assert run_resumed(subset_loader_factory(ROWS), state) == wanted
    with pytest.raises(ValueError):
        run_resumed(subset_loader_factory(ROWS.flip(0)), state)


@pytest.mark.parametrize("generator", [make_cuda_generator, lambda: None])
@pytest.mark.parametrize("kind, options", [(DataLoader, {"seed": 0}), (Loader, {})])
def test_batches_method_seeds_cuda_generators(generator, kind, options):
    loader = kind(range(12), batch_sampler=EpochOrder(generator()), num_workers=0)
    before = torch.cuda.get_rng_state()
    whole = take(loader.batches(0, 9, **options))
    assert whole[:3] != whole[3:6]
    assert take(loader.batches(4, 9, **options)) == whole[4:]
    assert torch.equal(torch.cuda.get_rng_state(), before)


@pytest.mark.parametrize("kind", [DataLoader, Loader])
def test_ordinary_steps_do_not_wait_for_the_gpu(kind):
    loader = kind(range(12), 4, num_workers=0)
    before = RUNTIME.host_waits
    for _ in loader:
        loader.state_dict()
    assert "upper bound" in str(loader.stats())
    assert RUNTIME.host_waits == before


class DatasetWithCallback(torch.utils.data.IterableDataset):
    def __init__(self, function):
        self.function = function

    def __iter__(self):
        self.function()
        yield from range(12)


class SamplerWithCallback(torch.utils.data.DistributedSampler):
    def __init__(self, function):
        super().__init__(range(12), 1, 0)
        self.function = function

    def __iter__(self):
        self.function()
        yield from range(12)


def reseed():
    torch.manual_seed(1)


def simulate_dropout():
    return torch.randperm(12, device="cuda").tolist()


@pytest.mark.parametrize(
    "make",
    [
        lambda: DataLoader(range(12), 2, sampler=SamplerWithCallback(reseed)),
        lambda: Loader(range(12), 2, sampler=SamplerWithCallback(reseed), num_workers=0),
        lambda: DataLoader(DatasetWithCallback(reseed), 2),
    ],
)
def test_resuming_does_not_change_cuda_rng_state(make):
    loader, other = make(), make()
    draws = (simulate_dropout() for _ in loader)
    list(islice(draws, 3))
    state, cuda_state = loader.state_dict(), torch.cuda.get_rng_state()
    wanted = list(draws)
    torch.cuda.set_rng_state(cuda_state)
    other.load_state_dict(state)
    assert [simulate_dropout() for _ in other] == wanted


def test_dropout_in_another_thread_is_not_blamed_on_the_sampler():
    with ThreadPoolExecutor(2) as threads:
        sampler = SamplerWithCallback(lambda: threads.submit(simulate_dropout).result())
        batches = DataLoader(range(12), 6, sampler=sampler, num_workers=1).batches(0, 4, seed=0)
        assert threads.submit(take, batches).result() == ROWS.view(2, 6).tolist() * 2
