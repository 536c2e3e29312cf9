import pickle

import numpy
import pytest

from shardfeed import Batch, Loader
from test_loader import numbers

torch = pytest.importorskip("torch")


def test_tensors(table):
    loader = Loader(table(100), 10)
    for batch in loader:
        assert batch["image"].dtype == torch.uint8 and batch["image"].shape == (10, 2, 2)
        assert batch.samples.dtype == torch.int64
        assert numbers(batch) == batch.samples.tolist()
        assert torch.equal(batch["label"], batch.samples.to(torch.uint8))


def test_tensors_stay(table):
    loader = Loader(table(1000), 10)
    kept = []
    for _ in range(3):
        for batch in loader:
            image = batch["image"]
            keep = [
                image,
                image[3:5],
                image.view(-1)[::2],
                image.numpy(),
                numpy.from_dlpack(image),
                torch.from_dlpack(image),
                next(iter(image.split(3))),
            ][batch.index % 7]
            kept.append((keep, numpy.asarray(keep).copy()))
    del loader, batch, image
    assert all((numpy.asarray(keep) == copy).all() for keep, copy in kept)


def test_columns_are_independent(tmp_path):
    """Changing a column in place doesn't disturb the gradients of others."""
    (tmp_path / "table.csv").write_text("a,b,c\n" + "1.5,2.5,3.5\n" * 10)
    batch = next(iter(Loader(tmp_path / "table.csv", 10)))
    weight = torch.ones(10, dtype=torch.float64, requires_grad=True)
    loss = (weight * batch["a"]).sum()
    batch["b"].add_(1)
    batch["c"].add_(weight)
    loss.backward()
    assert weight.grad.tolist() == [1.5] * 10
    assert len(pickle.dumps(batch["a"])) < 1000


def test_to(table):
    batch = next(iter(Loader(table(100), 10)))
    moved = batch.to("meta", non_blocking=True)
    assert isinstance(moved, Batch) and list(moved) == ["image", "label"]
    assert moved["image"].device.type == "meta"
    assert torch.equal(moved.samples, batch.samples) and batch.samples is batch.samples
    assert (moved.epoch, moved.index, moved.padded) == (0, 0, 0)
    assert isinstance(batch.copy(), Batch) and torch.equal(batch.copy().samples, batch.samples)


@pytest.mark.parametrize("non_blocking", [False, True])
def test_to_passes_non_blocking_only_to_methods_that_accept_it(non_blocking):
    class DeviceOnly:
        def to(self, device):
            return device

    class Forwarding:
        def to(self, *args, **kwargs):
            return DeviceOnly().to(*args, **kwargs)

    class Both:
        def to(self, device, non_blocking):
            return device, non_blocking

    moved = Batch(one=[DeviceOnly(), Forwarding()], both=Both()).to("meta", non_blocking)
    assert moved == {"one": ["meta", "meta"], "both": ("meta", non_blocking)}


def test_to_does_not_retry_a_method_that_raises_type_error():
    calls = []

    class Failing:
        def to(self, device, **options):
            calls.append(options)
            raise TypeError("a bug in the method")

    with pytest.raises(TypeError, match="a bug in the method"):
        Batch(value=Failing()).to("meta")
    assert calls == [{"non_blocking": False}]


def test_batch_is_a_dict():
    assert Batch({"a": 1}, b=2) == Batch([("a", 1), ("b", 2)]) == {"a": 1, "b": 2}
    assert Batch().samples is None


def test_pickle(table):
    batch = next(iter(Loader(table(100), 10)))
    again = pickle.loads(pickle.dumps(batch))
    assert torch.equal(again["image"], batch["image"]) and torch.equal(again.samples, batch.samples)


@pytest.mark.filterwarnings("ignore:.*shuffle=False")
@pytest.mark.parametrize("world", [1, 2, 3])
@pytest.mark.parametrize("drop", [False, True])
@pytest.mark.parametrize("shuffle", [False, True])
def test_order_of_distributed_sampler(table, world, drop, shuffle):
    for rank in range(world):
        sampler = torch.utils.data.DistributedSampler(range(1000), world, rank, shuffle, seed=5, drop_last=drop)
        batches = torch.utils.data.DataLoader(range(1000), 16, sampler=sampler)
        options = dict(rank=rank, world_size=world, order="torch", shuffle=shuffle, seed=5, tail="drop" if drop else "pad")
        loader = Loader(table(1000), 16, **options)
        assert len(loader) == len(batches)
        for epoch in range(3):
            sampler.set_epoch(epoch)
            assert [b.samples.tolist() for b in loader] == [b.tolist() for b in batches]


def test_rank_of_torch_distributed(table, tmp_path, monkeypatch):
    monkeypatch.setenv("RANK", "3")
    monkeypatch.setenv("WORLD_SIZE", "4")
    torch.distributed.init_process_group("gloo", f"file://{tmp_path}/store", rank=0, world_size=1)
    try:
        assert len(Loader(table(100), 10)) == 10
    finally:
        torch.distributed.destroy_process_group()


def test_data_loader(table):
    with pytest.raises(TypeError, match="instead of wrapping it in a DataLoader"):
        next(iter(torch.utils.data.DataLoader(Loader(table(100), 10))))


def test_device(table):
    loader = Loader(table(100), 10, device="meta", collate_fn=lambda b: (b["image"].device.type, b.index))
    assert list(loader) == [("meta", i) for i in range(10)]


@pytest.mark.skipif(torch.cuda.is_available(), reason="there is a GPU")
def test_pin_memory_without_gpu(table):
    loader = Loader(table(100), 10, pin_memory=True)
    with pytest.warns(UserWarning, match="no GPU") as caught:
        assert len(list(loader)) == 10
    assert [warning.filename for warning in caught] == [__file__]


def test_jax(table):
    jax = pytest.importorskip("jax")
    kept = list(Loader(table(100), 10, as_="jax"))
    for batch in kept:
        assert isinstance(batch["image"], jax.Array)
        assert numbers(batch) == batch.samples.tolist()
