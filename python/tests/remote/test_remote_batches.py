"""Tests that a remote executor produces the same batches and saved states as local workers."""

import inspect
import os
import pickle
import random
import re
import signal
import subprocess
import sys
import threading
from pathlib import Path

import numpy as np
import pytest

torch = pytest.importorskip("torch")
pytest.importorskip("distributed")

import remote_helpers
from dask_cluster import FORK
from remote_helpers import Calls, Noisy, as_local, eventually, make, named, plain, read, readers

import shardfeed
from shardfeed._dataloader.remote.cluster import shares_of

cluster = remote_helpers.cluster
COUNTING = """
from tornado.iostream import IOStream
def counting(self, buffer, read=IOStream.read_from_fd):
    count = read(self, buffer)
    IOStream.received += count or 0
    return count
IOStream.read_from_fd, IOStream.received = counting, 0
"""


def megabytes_received(client):
    return list(client.run(lambda: sys.modules["tornado.iostream"].IOStream.received / 1e6).values())


def test_batches_and_states(cluster, tmp_path):
    def run(executor):
        loader = make(Noisy(log=tmp_path), executor)
        steps = []
        for epoch in range(2):
            loader.dataset.set_epoch(epoch)
            steps += [(plain(batch), loader.state_dict(), random.random()) for batch in loader]
        return steps

    cluster.add(1, named("a")), cluster.add(1, named("b"))
    assert run(cluster.client(direct_to_workers=True)) == run(None)
    assert readers(tmp_path, "a") and readers(tmp_path, "b")


@pytest.mark.parametrize("threads", [1, 2])
def test_warning_about_identical_views(cluster, threads):
    cluster.add(threads)
    rows = Noisy()
    first, second = (make(rows, cluster.address, sampler=torch.utils.data.DistributedSampler(rows, 1, 0)) for _ in "ab")
    with pytest.warns(UserWarning, match="two augmented views"):
        list(zip(first, second))


def test_references_to_the_global_generators(cluster):
    # A script holds bound methods of the global generators after, for example, "from random import uniform".
    draws = [random.random, random.uniform, np.random.rand, np.random.Generator(np.random.get_bit_generator()).random]
    generator = torch.default_generator

    def sample(row):
        return draws[0](), draws[1](0, 9), draws[2](), draws[3](), torch.rand(1, generator=generator)

    cluster.add(2)
    as_local(Calls(sample), cluster.address)


def test_warning_about_fixed_noise(cluster):
    cluster.add()
    loader = make(Noisy(), cluster.address, shuffle=False, worker_init_fn=random.seed)
    with pytest.warns(UserWarning, match="fixed noise"):
        read(loader, 2)


def test_new_child_of_persistent_workers_causes_no_seed_warning(cluster, tmp_path):
    cluster.add(1, named("a"))
    after_first_epoch = {8: lambda: os.kill(*readers(tmp_path), signal.SIGKILL)}
    options = dict(shuffle=False, persistent_workers=True, num_workers=1, prefetch_factor=1)
    as_local(Noisy(log=tmp_path), cluster.address, 2, after_first_epoch, **options)
    assert len(readers(tmp_path)) == 2


def test_the_guide(cluster, capsys):
    page = (Path(__file__).parents[3] / "docs/guides/remote-workers.md").read_text(encoding="utf-8")
    program, output = re.findall("```(?:python|text)\n(.*?)```", page, re.S)
    cluster.add(2)
    exec(program.replace("tcp://127.0.0.1:8786", cluster.address), {"__name__": "__main__"})
    assert capsys.readouterr().out == output


def test_numbered_batches_and_resuming(cluster):
    cluster.add(2)
    dataset = Calls(lambda row: (row, random.random()), 32)
    local, remote = make(dataset), make(dataset, cluster.address)
    assert plain(list(remote.batches(5, 20, seed=1))) == plain(list(local.batches(5, 20, seed=1)))
    assert remote.stats()["executor"]["bytes_received"] > 0 and local.stats()["executor"] is None
    batches = iter(local)
    next(batches), next(batches)
    remote.load_state_dict(local.state_dict())
    assert read(remote) == list(map(plain, batches))


@pytest.mark.parametrize("direct", [True, False])
def test_large_batches_of_persistent_workers(cluster, direct):
    cluster.add(2)
    dataset = Calls(lambda row: (torch.rand(100_000), "text" * 100_000))
    as_local(dataset, cluster.client(direct_to_workers=direct), epochs=2, persistent_workers=True).close()


def test_generators_of_worker_init_fn(cluster):
    def seed(number):
        info = torch.utils.data.get_worker_info()
        info.dataset.generator = np.random.default_rng(info.seed)

    cluster.add(2)
    dataset = Calls(lambda row: torch.utils.data.get_worker_info().dataset.generator.random())
    wanted = read(make(dataset, num_workers="auto", worker_init_fn=seed), 2)
    assert read(make(dataset, cluster.address, worker_init_fn=seed), 2) == wanted


def test_patches_of_worker_init_fn_do_not_accumulate(cluster):
    def patch(number):
        os.environ["PATCHES"] = os.environ.get("PATCHES", "") + "x"

    cluster.add()
    dataset = Calls(lambda row: os.environ["PATCHES"], 1)
    assert read(make(dataset, cluster.address, batch_size=None, worker_init_fn=patch), 3) == ["x"] * 3


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux reports replaced files")
def test_memory_map_of_a_replaced_file(cluster, tmp_path):
    np.save(tmp_path / "table.npy", np.zeros(4))
    np.save(tmp_path / "new.npy", np.ones(4))
    os.utime(tmp_path / "table.npy", (0, 0))
    table = np.load(tmp_path / "table.npy", mmap_mode="r")
    dataset = Calls(lambda row: float(table[row]), 4)
    begun = iter(make(dataset, cluster.address, batch_size=None))
    os.replace(tmp_path / "new.npy", tmp_path / "table.npy")
    cluster.add()
    with pytest.raises(RuntimeError, match="another modification time"):
        next(begun)
    assert read(make(dataset, cluster.address, batch_size=None)) == [0] * 4


def test_read_ahead(cluster):
    class Slow(Noisy):
        @shardfeed.read_ahead(threads=2)
        def fetch(self, row):
            return row

        def __getitem__(self, row):
            return self.fetch(row), random.random()

    cluster.add()
    assert as_local(Slow(), cluster.address, epochs=2).stats()["read_ahead"]["reads"] == 64


def test_native_images(cluster, tmp_path):
    vision = pytest.importorskip("torchvision")
    transforms = vision.transforms
    (tmp_path / "class").mkdir()
    for number in range(16):
        transforms.ToPILImage()(torch.rand(3, 30, 40)).resize((400, 300)).save(tmp_path / f"class/{number}.jpg")
    steps = transforms.Compose([transforms.RandomResizedCrop(64), transforms.ToTensor()])
    cluster.add()
    loader = as_local(vision.datasets.ImageFolder(tmp_path, steps), cluster.address, epochs=2)
    assert loader.stats()["native"]["samples"] == 32


def test_threads_build_at_the_same_time(cluster, tmp_path):
    def sample(row):
        if row >= 1:  # the first batch must not wait, because it is also built alone to compare the workers
            (tmp_path / str(os.getpid())).touch()
            eventually(lambda: len(os.listdir(tmp_path)) == 3)
        return row

    cluster.add(3)
    assert read(make(Calls(sample, 4), cluster.address, batch_size=None, shuffle=False)) == [0, 1, 2, 3]


def test_classes_of_the_main_module(cluster, monkeypatch):
    names = {"__name__": "__main__"}
    exec("import collections\nPair = collections.namedtuple('Pair', 'a b')\nclass Bad(Exception): pass", names)
    pair, bad = names["Pair"], names["Bad"]
    for each in pair, bad:
        monkeypatch.setattr(sys.modules["__main__"], each.__name__, each, raising=False)

    def sample(row):
        if row == 5:
            raise bad("clip five")
        return pair(row, row)

    cluster.add()
    batches = iter(make(Calls(sample), cluster.address, shuffle=False))
    assert type(next(batches)) is pair
    with pytest.raises(bad, match="clip five"):
        next(batches)
    assert torch.cat([batch.a for batch in batches]).tolist() == list(range(8, 16))


def test_dataset_is_sent_once(cluster):
    cluster.add(2, COUNTING), cluster.add(1, COUNTING)
    as_local(Noisy(megabytes=60), cluster.address, epochs=3)
    assert max(megabytes_received(cluster.client())) < 120


def test_memory_maps_are_sent_by_name(cluster, tmp_path, monkeypatch):
    cluster.add(1, COUNTING)
    monkeypatch.chdir(tmp_path)
    np.save("table.npy", np.arange(2_000_000).reshape(-1, 10))
    np.save("small.npy", np.arange(16))
    whole, changed = np.load("table.npy", mmap_mode="r"), np.load("small.npy", mmap_mode="c")
    changed += 1
    tables = whole, whole[7:, 3:], whole[::-2], np.asarray(whole)[5:], changed
    as_local(Calls(lambda row: [np.array(each[row]) for each in (*tables, np.load("small.npy"))]), cluster.address)
    assert max(megabytes_received(cluster.client())) < 2


def test_late_worker_gets_the_dataset_of_the_start(cluster, tmp_path):
    first = cluster.add()
    dataset = Noisy(96, tmp_path)
    at = {1: lambda: dataset.set_epoch(9), 2: lambda: cluster.add(1, named("late"))}
    at[3] = lambda: eventually(lambda: readers(tmp_path, "late"))
    at[4] = lambda: os.kill(first, signal.SIGKILL)
    as_local(dataset, cluster.address, at=at)


def test_ranks_share_the_threads(cluster, tmp_path):
    def run(rank):
        dataset = Noisy(128, tmp_path)
        as_local(dataset, cluster.address, epochs=2, sampler=torch.utils.data.DistributedSampler(dataset, 4, rank))

    cluster.add(3, named("a")), cluster.add(1, named("b"))
    ranks = [FORK.Process(target=run, args=(rank,)) for rank in range(4)]
    for process in ranks:
        process.start()
    for process in ranks:
        process.join()
    assert [process.exitcode for process in ranks] == [0] * 4
    assert len(readers(tmp_path)) == 4


def test_shares():
    assert [shares_of([4, 2], rank, 2) for rank in range(2)] == [[3, 0], [1, 2]]
    assert [shares_of([1, 1], rank, 3) for rank in range(3)] == [[1, 0], [1, 0], [0, 1]]
    assert shares_of([], 0, 1) == []


@pytest.mark.parametrize("kind", [shardfeed.DataLoader, shardfeed.StatefulDataLoader])
def test_pickled_loader(cluster, kind):
    loader = pickle.loads(pickle.dumps(kind(Noisy(), num_workers=2, executor=cluster.client())))
    assert loader.num_workers.executor.address == cluster.address
    assert vars(loader).keys() == vars(kind(Noisy())).keys()
    assert "executor" not in inspect.signature(kind.__init__).parameters


def test_environment_variable(cluster, monkeypatch):
    cluster.add()
    wanted = read(make(Noisy()))
    monkeypatch.setenv("SHARDFEED_EXECUTOR", cluster.address)
    loader = make(Noisy())
    assert read(loader) == wanted and "executor: 1 threads" in str(loader.stats())
    locked = Noisy()
    locked.lock = threading.Lock()
    for dataset, workers in (locked, 2), (Noisy(), "auto"):
        with pytest.warns(UserWarning, match="SHARDFEED_EXECUTOR is ignored"):
            assert read(make(dataset, num_workers=workers)) == wanted


def test_nothing_is_imported_without_an_executor():
    program = "import sys, shardfeed; list(shardfeed.DataLoader([1], num_workers=1)); print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    assert not {"dask", "distributed", "shardfeed._dataloader.remote"} & set(modules)


def test_accelerate(cluster, tmp_path):
    prepare = pytest.importorskip("accelerate").Accelerator(cpu=True).prepare
    cluster.add(2, named("a"))
    assert read(prepare(make(Noisy(log=tmp_path), cluster.client())), 2) == read(prepare(make(Noisy())), 2)
    assert readers(tmp_path)


def test_lightning(cluster, tmp_path):
    fabric = pytest.importorskip("lightning").Fabric(accelerator="cpu")
    cluster.add(2, named("a"))

    def run(executor):
        return read(fabric.setup_dataloaders(make(Noisy(log=tmp_path), executor)))

    fabric._requires_distributed_sampler = lambda loader: True  # makes Fabric rebuild the loader
    fabric._get_distributed_sampler = lambda loader, **_: torch.utils.data.DistributedSampler(loader.dataset, 2, 0)
    fabric.strategy.distributed_sampler_kwargs = {}
    got = run(cluster.client())
    assert got == run(None) and len(got) == 4 and readers(tmp_path)


def test_shared_items_of_a_class_that_the_cluster_cannot_import(cluster):
    class Caption(str):
        pass

    cluster.add(1)
    captions = [Caption(f"{row:01000}") for row in range(1500)]
    options = {"num_workers": 1, "executor": cluster.address, "collate_fn": lambda rows: list(map(int, rows))}
    assert list(shardfeed.DataLoader(shardfeed.shared(captions), 1500, **options)) == [list(range(1500))]
