"""Tests of Loader features that ported programs need: sampler epochs, state rewinding and distributed checkpoints."""

import itertools
import json
import pickle
from types import SimpleNamespace

import numpy
import pytest

from launcher import scenarios_of
from shardfeed import Loader, write
from warned import does_not_warn, warns_once

torch = pytest.importorskip("torch")
data_utils = torch.utils.data


def add_noise(row):
    """Add a random fraction to the row number, to simulate data augmentation."""
    return row + torch.rand(()).item() / 2


def make_loader(size=4, **options):
    return Loader(range(12), size, transform=add_noise, collate_fn=list, num_workers=0, **options)


class BatchSamplerWrapper:
    """Wraps another batch sampler, as Accelerate's batch sampler does."""

    def __init__(self, batch_sampler):
        self.batch_sampler = batch_sampler

    def __iter__(self):
        return iter(self.batch_sampler)


class LazyEpochSampler(list):
    """A sampler that has no `epoch` attribute until set_epoch is called."""

    def set_epoch(self, epoch):
        self.epoch = numpy.int64(epoch)


def make_loader_and_sampler(kind="shuffled"):
    """Return a Loader with three batches per epoch, and the sampler on which to call set_epoch."""
    sampler = (
        LazyEpochSampler(range(12))
        if kind == "late"
        else data_utils.DistributedSampler(range(12), 1, 0, shuffle=kind != "sequential")
    )
    if kind == "nested":
        return make_loader(1, batch_sampler=BatchSamplerWrapper(data_utils.BatchSampler(sampler, 4, False))), sampler
    return make_loader(sampler=sampler), sampler


def train(loader, sampler, epochs):
    """Iterate over the given epochs, and return the batches and the checkpoints.

    Each checkpoint is (index in `epochs` to resume at, number of batches read, loader state).
    """
    batches, states = [], []
    for i, epoch in enumerate(epochs):
        sampler.set_epoch(epoch)
        for batch in loader:
            batches.append(batch)
            states.append((i, len(batches), loader.state_dict()))
        states.append((i + 1, len(batches), states[-1][2]))  # saved at the last batch, with the epoch counted as done
        states.append((i + 1, len(batches), loader.state_dict()))
    return batches, states


@pytest.mark.parametrize("kind", ["shuffled", "sequential", "nested", "late"])
def test_set_epoch_on_sampler_or_loader_reproduces_the_epoch(kind):
    whole, _ = train(*make_loader_and_sampler(kind), range(3))
    assert train(*make_loader_and_sampler(kind), [2])[0] == whole[6:]
    loader, _ = make_loader_and_sampler(kind)
    loader.set_epoch(2)
    assert list(loader) == whole[6:]


def test_augmentation_varies_without_set_epoch():
    loader, _ = make_loader_and_sampler("sequential")
    passes = [list(loader) for _ in range(3)]
    assert passes[0] == list(loader.epoch(0))
    assert len(set(numpy.ravel(passes))) == 36
    assert loader.state_dict()["epoch"] == 3


@pytest.mark.parametrize("kind", ["sequential", "nested"])
def test_repeating_a_sampler_epoch_uses_new_seeds(kind):
    def run(epochs):
        loader, sampler = make_loader_and_sampler(kind)
        batches, states = [next(iter(loader))], []
        for epoch in epochs:
            sampler.set_epoch(epoch)
            for _ in range(2):
                for batch in loader:
                    batches.append(batch)
                    states.append((epoch, len(batches), loader.state_dict()))
        return batches, states

    whole, states = run(range(3))
    assert len(set(numpy.ravel(whole))) == 19 * 4
    assert run([1, 2])[0][1:] == whole[7:]
    for epoch, done, state in states[::3]:  # the states after the first batch of each iteration
        loader, sampler = make_loader_and_sampler(kind)
        loader.load_state_dict(state)
        sampler.set_epoch(epoch)
        assert list(loader) == whole[done : done + 2], state


def test_repeating_a_sampler_epoch_keeps_the_row_order(table):
    sampler = torch.utils.data.DistributedSampler(range(100), 1, 0)
    loader = Loader(table(100), 50, sampler=sampler)
    first, second = list(loader), list(loader)
    assert [batch.epoch for batch in first + second] == [0, 0, 1, 1]
    assert [row for batch in second for row in batch.samples.tolist()] == list(sampler)


def test_repeating_a_sampler_epoch_uses_new_crops(tmp_path):
    image = pytest.importorskip("PIL.Image").fromarray(numpy.arange(256, dtype="uint8").reshape(16, 16))
    write(tmp_path / "images", [{"image": image}] * 8, num_workers=0)

    def start():
        sampler = data_utils.DistributedSampler(range(8), 1, 0, shuffle=False)
        return Loader(tmp_path / "images", 8, sampler=sampler, image_size=8, image_crop="random")

    def crops(loader):
        return [batch["image"].tolist() for batch in loader]

    loader, plain = start(), start()
    first, extra = crops(loader), crops(loader)
    loader.sampler.set_epoch(1)
    plain.sampler.set_epoch(1)
    second = crops(loader)
    assert second == crops(plain)
    assert extra != first and extra != second


def test_legacy_state_keeps_its_seeds_when_an_epoch_repeats():
    loader, sampler = make_loader_and_sampler("sequential")
    loader.load_state_dict({"epoch": 0, "batch": 1, "order": "sampler", "seed": 0, "rank": 0, "world_size": 1})
    got = [*loader, *loader]
    sampler.set_epoch(1)
    assert [*got, *loader] == [*loader.epoch(0, 1), *loader.epoch(1), *loader.epoch(2)]


@pytest.mark.parametrize("kind", ["sequential", "nested"])
@pytest.mark.parametrize("epochs", [(0, 1), (1, 2), (100, 7000)])
def test_resume_with_arbitrary_epoch_numbers(kind, epochs):
    whole, states = train(*make_loader_and_sampler(kind), epochs)
    loader, sampler = make_loader_and_sampler(kind)
    for first, done, state in states:
        loader.load_state_dict(json.loads(json.dumps(state)))
        rest = []
        for epoch in epochs[first:]:
            sampler.set_epoch(epoch)
            rest += loader
        assert rest == whole[done:], state


def test_resume_when_set_epoch_is_called_only_once():
    loader, sampler = make_loader_and_sampler("sequential")
    sampler.set_epoch(5)
    list(loader)
    resumed, sampler = make_loader_and_sampler("sequential")
    resumed.load_state_dict(loader.state_dict())
    sampler.set_epoch(5)
    second = list(resumed)
    assert second == list(pickle.loads(pickle.dumps(loader))) == list(loader)
    assert second not in (list(loader.epoch(5)), list(loader.epoch(6)))


@pytest.mark.parametrize("batch", [0, 1, 3])
def test_legacy_state_keeps_its_epoch_numbering(batch):
    """After loading a state from release 462510b, the Loader counts epochs independently of the sampler.

    In that release, the Loader could be in epoch 1 while the sampler was in epoch 2.
    """
    loader, sampler = make_loader_and_sampler("sequential")
    loader.load_state_dict({"epoch": 1, "batch": batch, "order": "sampler", "seed": 0, "rank": 0, "world_size": 1})
    got = []
    for epoch in 2, 3:
        sampler.set_epoch(epoch)
        got += loader
        loader.load_state_dict(loader.state_dict())
    assert got == [*loader.epoch(1, batch), *loader.epoch(2)]


def test_rewound_state_compensates_for_timm_prefetcher():
    prefetcher = pytest.importorskip("timm.data.loader").PrefetchLoader
    loader = Loader([(torch.zeros(3, 1, 1), i) for i in range(4)], 1, shuffle=False, num_workers=0)
    assert loader.state_dict(back=1) == loader.state_dict()
    plain = [loader.state_dict() for _ in loader]
    loader.set_epoch(0)
    assert [loader.state_dict(back=1) for _ in prefetcher(loader, device=torch.device("cpu"))] == plain


@pytest.mark.parametrize("own", [False, True])
def test_state_can_be_rewound_across_epoch_boundaries(own):
    loader, resumed = (make_loader_and_sampler()[0] if own else make_loader() for _ in range(2))
    batches = itertools.chain.from_iterable(itertools.repeat(loader))
    whole, states = zip(*[(next(batches), loader.state_dict(back=1)) for _ in range(7)])
    for ahead, state in zip(whole, states):
        resumed.load_state_dict(state)
        assert next(iter(resumed)) == ahead


def test_rewinding_state_too_far_raises(table):
    loader = Loader(table(100), 1)
    batches = iter(loader)
    states = []
    for _ in range(20):
        next(batches)
        states.append(loader.state_dict())
    assert [loader.state_dict(back=back) for back in range(17)] == states[:-18:-1]
    with pytest.raises(ValueError, match="back=17 is out of range: .* rewind at most 16"):
        loader.state_dict(back=17)
    with pytest.raises(ValueError, match="back"):
        loader.state_dict(back=-1)
    loader.load_state_dict(states[3])
    assert loader.state_dict(back=1) == states[3]
    next(iter(loader))
    assert loader.state_dict(back=1) == states[3]
    with pytest.raises(ValueError, match="rewind at most 1 "):
        loader.state_dict(back=2)


@pytest.mark.filterwarnings("ignore:torch.distributed is")
def test_distributed_checkpoint_detects_changed_sampler(tmp_path):
    checkpoint = pytest.importorskip("torch.distributed.checkpoint")
    first, same, other = (
        make_loader(sampler=data_utils.RandomSampler(range(12), generator=torch.Generator().manual_seed(n)))
        for n in (1, 1, 2)
    )
    batches = iter(first)
    next(batches)
    checkpoint.save({"loader": first}, checkpoint_id=tmp_path)
    for loader in same, other:
        checkpoint.load({"loader": loader}, checkpoint_id=tmp_path)
    assert list(same) == list(batches)
    with pytest.raises(ValueError, match="differ from the saved run"):
        list(other)


def test_manually_rewound_state_is_accepted():
    """A state whose batch number was decremented by hand can be loaded.

    Programs with a prefetcher had to do this before state_dict(back=...) existed.
    """
    loader, _ = make_loader_and_sampler()
    first, second = itertools.islice(loader, 2)
    state = loader.state_dict()
    del state["indices"]
    loader.load_state_dict({**state, "batch": 1})
    assert next(iter(loader)) == second


def test_skip_first_batches_after_the_last_batch():
    skip = pytest.importorskip("accelerate").skip_first_batches
    for loader in make_loader(), make_loader(sampler=range(12)):
        *_, state = (loader.state_dict() for _ in loader)
        following = list(loader)
        for batches, want in (0, following), (1, following[1:]), (3, []):
            loader.load_state_dict(state)
            assert list(skip(loader, batches)) == want
        loader.load_state_dict(state)
        loader.set_epoch(0)
        assert list(skip(loader, 0)) == []


def test_lightning_deepspeed_strategy_detects_batch_size():
    strategy = pytest.importorskip("lightning.pytorch.strategies").DeepSpeedStrategy
    source = SimpleNamespace(is_defined=lambda: True, dataloader=lambda: make_loader(3))
    module = SimpleNamespace(trainer=SimpleNamespace(fit_loop=SimpleNamespace(_data_source=source)))
    assert strategy._auto_select_batch_size(SimpleNamespace(lightning_module=module)) == 3
    assert make_loader(3).batch_sampler is None


def test_order_option_warns_if_shuffle_is_false(table):
    with warns_once('order="torch" has no effect with shuffle=False'):
        assert sum(
            (batch.samples.tolist() for batch in Loader(table(100), 50, shuffle=False, order="torch")), []
        ) == list(range(100))
    with does_not_warn():
        Loader(table(100), shuffle=False)
        Loader(table(100), order="torch")


@pytest.mark.parametrize("scenario", scenarios_of("on_ports.py"))
def test_loader_replaces_dataloader_in_frameworks(launch, tmp_path, scenario):
    launch.check_scenario(tmp_path, scenario, "on_ports.py", "torch", "accelerate", "transformers", "lightning")
