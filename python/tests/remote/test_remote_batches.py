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
from remote_helpers import (
    FunctionDataset,
    RandomDataset,
    assert_matches_local,
    wait_until,
    make_loader,
    machine_name_setup,
    snapshot,
    read_batches,
    reader_pids,
)

import shardfeed
from shardfeed._dataloader.remote.cluster import divide_threads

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


def test_batches_and_states_match_local_workers(cluster, tmp_path):
    def run(executor):
        loader = make_loader(RandomDataset(log=tmp_path), executor)
        steps = []
        for epoch in range(2):
            loader.dataset.set_epoch(epoch)
            steps += [(snapshot(batch), loader.state_dict(), random.random()) for batch in loader]
        return steps

    cluster.add(1, machine_name_setup("a")), cluster.add(1, machine_name_setup("b"))
    assert run(cluster.client(direct_to_workers=True)) == run(None)
    assert reader_pids(tmp_path, "a") and reader_pids(tmp_path, "b")


@pytest.mark.parametrize("threads", [1, 2])
def test_two_loaders_give_different_views(cluster, threads):
    cluster.add(threads)
    rows = RandomDataset()
    first, second = (
        make_loader(rows, cluster.address, sampler=torch.utils.data.DistributedSampler(rows, 1, 0)) for _ in "ab"
    )
    assert all(snapshot(one) != snapshot(other) for one, other in zip(first, second))


def test_references_to_global_rngs_are_seeded(cluster):
    # A script holds bound methods of the global generators after, for example, "from random import uniform".
    draws = [random.random, random.uniform, np.random.rand, np.random.Generator(np.random.get_bit_generator()).random]
    generator = torch.default_generator

    def sample(row):
        return draws[0](), draws[1](0, 9), draws[2](), draws[3](), torch.rand(1, generator=generator)

    cluster.add(2)
    assert_matches_local(FunctionDataset(sample), cluster.address)


def test_constant_worker_seed_fixes_noise(cluster):
    cluster.add()
    loader = make_loader(RandomDataset(), cluster.address, shuffle=False, worker_init_fn=random.seed)
    first, second = ([from_random.tolist() for _, _, _, from_random, _, _ in loader] for _ in range(2))
    assert first == second


def test_restarted_persistent_worker_does_not_repeat_noise(cluster, tmp_path):
    cluster.add(1, machine_name_setup("a"))
    after_first_epoch = {8: lambda: os.kill(*reader_pids(tmp_path), signal.SIGKILL)}
    options = dict(shuffle=False, persistent_workers=True, num_workers=1, prefetch_factor=1)
    assert_matches_local(RandomDataset(log=tmp_path), cluster.address, 2, after_first_epoch, **options)
    assert len(reader_pids(tmp_path)) == 2


def test_guide_example_prints_documented_output(cluster, capsys):
    page = (Path(__file__).parents[3] / "docs/guides/remote-workers.md").read_text(encoding="utf-8")
    program, output = re.findall("```(?:python|text)\n(.*?)```", page, re.S)
    cluster.add(2)
    exec(program.replace("tcp://127.0.0.1:8786", cluster.address), {"__name__": "__main__"})
    assert capsys.readouterr().out == output


def test_batch_range_and_resume_match_local_workers(cluster):
    cluster.add(2)
    dataset = FunctionDataset(lambda row: (row, random.random()), 32)
    local, remote = make_loader(dataset), make_loader(dataset, cluster.address)
    assert snapshot(list(remote.batches(5, 20, seed=1))) == snapshot(list(local.batches(5, 20, seed=1)))
    assert remote.stats()["executor"]["bytes_received"] > 0 and local.stats()["executor"] is None
    batches = iter(local)
    next(batches), next(batches)
    remote.load_state_dict(local.state_dict())
    assert read_batches(remote) == list(map(snapshot, batches))


@pytest.mark.parametrize("direct", [True, False])
def test_large_batches_match_local_persistent_workers(cluster, direct):
    cluster.add(2)
    dataset = FunctionDataset(lambda row: (torch.rand(100_000), "text" * 100_000))
    assert_matches_local(dataset, cluster.client(direct_to_workers=direct), epochs=2, persistent_workers=True).close()


def test_rng_created_in_worker_init_fn_matches_local_workers(cluster):
    def seed(number):
        info = torch.utils.data.get_worker_info()
        info.dataset.generator = np.random.default_rng(info.seed)

    cluster.add(2)
    dataset = FunctionDataset(lambda row: torch.utils.data.get_worker_info().dataset.generator.random())
    wanted = read_batches(make_loader(dataset, num_workers="auto", worker_init_fn=seed), 2)
    assert read_batches(make_loader(dataset, cluster.address, worker_init_fn=seed), 2) == wanted


def test_worker_init_fn_side_effects_do_not_accumulate(cluster):
    def patch(number):
        os.environ["PATCHES"] = os.environ.get("PATCHES", "") + "x"

    cluster.add()
    dataset = FunctionDataset(lambda row: os.environ["PATCHES"], 1)
    assert read_batches(make_loader(dataset, cluster.address, batch_size=None, worker_init_fn=patch), 3) == ["x"] * 3


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux reports replaced files")
def test_replaced_memory_mapped_file_is_detected(cluster, tmp_path):
    np.save(tmp_path / "table.npy", np.zeros(4))
    np.save(tmp_path / "new.npy", np.ones(4))
    os.utime(tmp_path / "table.npy", (0, 0))
    table = np.load(tmp_path / "table.npy", mmap_mode="r")
    dataset = FunctionDataset(lambda row: float(table[row]), 4)
    begun = iter(make_loader(dataset, cluster.address, batch_size=None))
    os.replace(tmp_path / "new.npy", tmp_path / "table.npy")
    cluster.add()
    with pytest.raises(RuntimeError, match="another modification time"):
        next(begun)
    assert read_batches(make_loader(dataset, cluster.address, batch_size=None)) == [0] * 4


def test_read_ahead_works_on_remote_workers(cluster):
    class Slow(RandomDataset):
        @shardfeed.read_ahead(threads=2)
        def fetch(self, row):
            return row

        def __getitem__(self, row):
            return self.fetch(row), random.random()

    cluster.add()
    assert assert_matches_local(Slow(), cluster.address, epochs=2).stats()["read_ahead"]["reads"] == 64


def test_remote_workers_process_images_natively(cluster, tmp_path):
    vision = pytest.importorskip("torchvision")
    transforms = vision.transforms
    (tmp_path / "class").mkdir()
    for number in range(16):
        transforms.ToPILImage()(torch.rand(3, 30, 40)).resize((400, 300)).save(tmp_path / f"class/{number}.jpg")
    steps = transforms.Compose([transforms.RandomResizedCrop(64), transforms.ToTensor()])
    cluster.add()
    loader = assert_matches_local(vision.datasets.ImageFolder(tmp_path, steps), cluster.address, epochs=2)
    assert loader.stats()["native"]["samples"] == 32


def test_worker_threads_build_batches_concurrently(cluster, tmp_path):
    def sample(row):
        if row >= 1:  # the first batch must not wait, because it is also built alone to compare the workers
            (tmp_path / str(os.getpid())).touch()
            wait_until(lambda: len(os.listdir(tmp_path)) == 3)
        return row

    cluster.add(3)
    assert read_batches(make_loader(FunctionDataset(sample, 4), cluster.address, batch_size=None, shuffle=False)) == [
        0,
        1,
        2,
        3,
    ]


def test_classes_defined_in_main_keep_their_identity(cluster, monkeypatch):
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
    batches = iter(make_loader(FunctionDataset(sample), cluster.address, shuffle=False))
    assert type(next(batches)) is pair
    with pytest.raises(bad, match="clip five"):
        next(batches)
    assert torch.cat([batch.a for batch in batches]).tolist() == list(range(8, 16))


def test_dataset_is_sent_once(cluster):
    cluster.add(2, COUNTING), cluster.add(1, COUNTING)
    assert_matches_local(RandomDataset(megabytes=60), cluster.address, epochs=3)
    assert max(megabytes_received(cluster.client())) < 120


def test_memory_maps_are_sent_by_name(cluster, tmp_path, monkeypatch):
    cluster.add(1, COUNTING)
    monkeypatch.chdir(tmp_path)
    np.save("table.npy", np.arange(2_000_000).reshape(-1, 10))
    np.save("small.npy", np.arange(16))
    whole, changed = np.load("table.npy", mmap_mode="r"), np.load("small.npy", mmap_mode="c")
    changed += 1
    tables = whole, whole[7:, 3:], whole[::-2], np.asarray(whole)[5:], changed
    assert_matches_local(
        FunctionDataset(lambda row: [np.array(each[row]) for each in (*tables, np.load("small.npy"))]), cluster.address
    )
    assert max(megabytes_received(cluster.client())) < 2


def test_late_worker_receives_dataset_as_of_epoch_start(cluster, tmp_path):
    first = cluster.add()
    dataset = RandomDataset(96, tmp_path)
    at = {1: lambda: dataset.set_epoch(9), 2: lambda: cluster.add(1, machine_name_setup("late"))}
    at[3] = lambda: wait_until(lambda: reader_pids(tmp_path, "late"))
    at[4] = lambda: os.kill(first, signal.SIGKILL)
    assert_matches_local(dataset, cluster.address, at=at)


def test_cluster_threads_are_divided_among_ranks(cluster, tmp_path):
    def run(rank):
        dataset = RandomDataset(128, tmp_path)
        assert_matches_local(
            dataset, cluster.address, epochs=2, sampler=torch.utils.data.DistributedSampler(dataset, 4, rank)
        )

    cluster.add(3, machine_name_setup("a")), cluster.add(1, machine_name_setup("b"))
    ranks = [FORK.Process(target=run, args=(rank,)) for rank in range(4)]
    for process in ranks:
        process.start()
    for process in ranks:
        process.join()
    assert [process.exitcode for process in ranks] == [0] * 4
    assert len(reader_pids(tmp_path)) == 4


def test_divide_threads_assigns_threads_to_every_rank():
    assert [divide_threads([4, 2], rank, 2) for rank in range(2)] == [[3, 0], [1, 2]]
    assert [divide_threads([1, 1], rank, 3) for rank in range(3)] == [[1, 0], [1, 0], [0, 1]]
    assert divide_threads([], 0, 1) == []


@pytest.mark.parametrize("kind", [shardfeed.DataLoader, shardfeed.StatefulDataLoader])
def test_pickled_loader_keeps_executor_address(cluster, kind):
    loader = pickle.loads(pickle.dumps(kind(RandomDataset(), num_workers=2, executor=cluster.client())))
    assert loader.num_workers.executor.address == cluster.address
    assert vars(loader).keys() == vars(kind(RandomDataset())).keys()
    assert "executor" not in inspect.signature(kind.__init__).parameters


def test_environment_variable_selects_executor(cluster, monkeypatch):
    cluster.add()
    wanted = read_batches(make_loader(RandomDataset()))
    monkeypatch.setenv("SHARDFEED_EXECUTOR", cluster.address)
    loader = make_loader(RandomDataset())
    assert read_batches(loader) == wanted and "executor: 1 threads" in str(loader.stats())
    locked = RandomDataset()
    locked.lock = threading.Lock()
    for dataset, workers in (locked, 2), (RandomDataset(), "auto"):
        with pytest.warns(UserWarning, match="SHARDFEED_EXECUTOR is ignored"):
            assert read_batches(make_loader(dataset, num_workers=workers)) == wanted


def test_dask_is_not_imported_without_executor():
    program = "import sys, shardfeed; list(shardfeed.DataLoader([1], num_workers=1)); print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    assert not {"dask", "distributed", "shardfeed._dataloader.remote"} & set(modules)


def test_accelerate_prepare_keeps_executor(cluster, tmp_path):
    prepare = pytest.importorskip("accelerate").Accelerator(cpu=True).prepare
    cluster.add(2, machine_name_setup("a"))
    assert read_batches(prepare(make_loader(RandomDataset(log=tmp_path), cluster.client())), 2) == read_batches(
        prepare(make_loader(RandomDataset())), 2
    )
    assert reader_pids(tmp_path)


def test_lightning_fabric_keeps_executor(cluster, tmp_path):
    fabric = pytest.importorskip("lightning").Fabric(accelerator="cpu")
    cluster.add(2, machine_name_setup("a"))

    def run(executor):
        return read_batches(fabric.setup_dataloaders(make_loader(RandomDataset(log=tmp_path), executor)))

    fabric._requires_distributed_sampler = lambda loader: True  # makes Fabric rebuild the loader
    fabric._get_distributed_sampler = lambda loader, **_: torch.utils.data.DistributedSampler(loader.dataset, 2, 0)
    fabric.strategy.distributed_sampler_kwargs = {}
    got = run(cluster.client())
    assert got == run(None) and len(got) == 4 and reader_pids(tmp_path)


def test_shared_list_supports_locally_defined_class(cluster):
    class Caption(str):
        pass

    cluster.add(1)
    captions = [Caption(f"{row:01000}") for row in range(1500)]
    options = {"num_workers": 1, "executor": cluster.address, "collate_fn": lambda rows: list(map(int, rows))}
    assert list(shardfeed.DataLoader(shardfeed.shared(captions), 1500, **options)) == [list(range(1500))]
