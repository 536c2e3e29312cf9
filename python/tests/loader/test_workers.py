"""Tests of custom Datasets, transforms and collate functions in a Loader, compared with PyTorch's DataLoader."""

import collections
import dataclasses
import itertools
import json
import multiprocessing
import os
import pickle
import random
import subprocess
import sys
import threading

import numpy
import pytest

import shardfeed
from shardfeed import Loader

torch = pytest.importorskip("torch")
data_utils = torch.utils.data
Pair = collections.namedtuple("Pair", "left right")


class Samples:
    """A Dataset whose sample i is make(i)."""

    def __init__(self, n, make):
        self.n, self.make = n, make

    def __len__(self):
        return self.n

    def __getitem__(self, i):
        return self.make(i)


def random_sample(i):
    """Return the index, one random number each from Python, NumPy and PyTorch, and the sample's seed."""
    return i, random.random(), numpy.random.rand(), torch.rand((), dtype=torch.float64).item(), shardfeed.sample_seed()


def assert_same(got, want):
    """Assert that two nested structures have exactly the same types and values."""
    assert type(got) is type(want)
    if isinstance(want, torch.Tensor):
        torch.testing.assert_close(got, want, rtol=0, atol=0)
    elif isinstance(want, numpy.ndarray):
        numpy.testing.assert_array_equal(got, want, strict=True)
    elif isinstance(want, dict):
        assert_same(list(got.items()), list(want.items()))
    elif isinstance(want, (list, tuple)):
        assert len(got) == len(want)
        for pair in zip(got, want):
            assert_same(*pair)
    else:
        assert got == want


def make_nested_sample(i):
    large = torch.arange(20000.0).reshape(100, 200) + i
    return {
        "large": (large, large.t(), large.bfloat16(), large.numpy(), large.double() if i % 3 == 1 else large),
        "small": Pair(torch.tensor(i), numpy.full(3, i, "uint8")),
        "numbers": [i, i / 2, i > 3, numpy.float32(i)],
        "text": (str(i), b"x" * i),
        "empty": torch.zeros(0, 4),
    }


@pytest.mark.parametrize("workers", [0, 2])
@pytest.mark.parametrize(
    "options", [{}, {"collate_fn": list}, {"collate_fn": data_utils.default_collate}, {"batch_size": None}]
)
def test_batches_match_torch_dataloader(workers, options):
    data, options = Samples(23, make_nested_sample), {"batch_size": 4, **options}
    sampler = data_utils.DistributedSampler(data, 2, 1, seed=5)
    loader = Loader(data, order="torch", seed=5, rank=1, world_size=2, num_workers=workers, **options)
    for epoch in range(2):
        sampler.set_epoch(epoch)
        assert_same(list(loader), list(data_utils.DataLoader(data, sampler=sampler, **options)))
        assert (loader.samples[-1], loader.padded) == (list(sampler)[-1], 1)
    assert loader.dataset is data


def test_unusual_values_survive_transfer_from_workers():
    tv = pytest.importorskip("torchvision.tv_tensors")

    def make(i):
        boxes = tv.BoundingBoxes(torch.ones(i, 4), format="XYXY", canvas_size=(9, 9))
        image = torch.arange(30000.0).reshape(1, 3, 100, 100).contiguous(memory_format=torch.channels_last)
        return (
            boxes,
            image,
            torch.eye(3).to_sparse(),
            "long" * 100000,
            numpy.array(["a", None]),
            torch.ones(1).expand(9000),
        )

    for i, [got] in enumerate(Loader(Samples(3, make), shuffle=False, collate_fn=list, num_workers=2)):
        assert_same(got, make(i))
        assert got[0].canvas_size == (9, 9) and got[1].is_contiguous(memory_format=torch.channels_last)


def test_samples_are_independent_of_world_size_and_workers():
    def run(world, size, workers, state=None):
        rows = []
        for rank in range(world):
            loader = Loader(
                Samples(48, random_sample), size, rank=rank, world_size=world, num_workers=workers, collate_fn=list
            )
            loader.load_state_dict(state or {"epoch": 1, "batch": 0})
            rows += sum(loader, [])
        return rows

    whole = run(1, 6, 0)
    assert sorted(run(2, 3, 1)) == sorted(whole)
    assert sorted(run(3, 4, 2, {"epoch": 1, "batch": 2, "global_batch": 6})) == sorted(whole[12:])
    numbers = [x for row in whole + run(1, 6, 0, {"epoch": 2, "batch": 0}) for x in row[1:]]
    assert len(set(numbers)) == len(numbers)


def test_sample_seeds_are_stable_across_releases():
    """Per-sample seeds must not change between releases, so that resumed runs get the same augmentations."""
    want = (0, 0.41683352276030294, 0.27224668726832313, 0.8627168030045167, 3763714829)
    assert next(iter(Loader(Samples(1, random_sample), seed=7, num_workers=0, collate_fn=list))) == [want]


def test_loading_does_not_change_global_rng_state():
    def state():
        return (
            random.getstate(),
            numpy.random.get_state()[1].tolist(),
            torch.get_rng_state().tolist(),
            torch.get_num_threads(),
        )

    before = state()
    assert all(state() == before for _ in Loader(Samples(9, random_sample), 2, num_workers=0))


def test_subset_and_hf_dataset_are_seeded_per_sample():
    datasets = pytest.importorskip("datasets")
    noisy = datasets.Dataset.from_dict({"i": range(12)}).with_transform(
        lambda b: {"i": [i + random.random() for i in b["i"]]}
    )
    for data in noisy, data_utils.Subset(Samples(20, random_sample), range(3, 15)):
        assert sum(Loader(data, 3, collate_fn=list, num_workers=2), []) == sum(
            Loader(data, 4, collate_fn=list, num_workers=0), []
        )


def test_random_getitems_and_collate_fn_are_reproducible():
    class BatchedSamples(Samples):
        def __getitems__(self, rows):
            return {"rows": rows, "noise": random.random()}

    def run(workers):
        return list(
            Loader(BatchedSamples(8, None), 2, num_workers=workers, collate_fn=lambda b: (b["noise"], random.random()))
        )

    assert run(0) == run(2) and len(set(sum(run(0), ()))) == 8


@pytest.mark.parametrize("persistent, processes", [(True, 2), (False, 6)])
def test_worker_info_and_persistence_work_as_in_torch(persistent, processes):
    def init(number):
        data_utils.get_worker_info().dataset.make = lambda i: (os.getpid(), number, data_utils.get_worker_info().id)

    loader = Loader(
        Samples(40, None), None, num_workers=2, worker_init_fn=init, persistent_workers=persistent, collate_fn=tuple
    )
    seen = {*itertools.islice(loader, 3), *loader, *loader}
    assert len(seen) == processes and {row[1:] for row in seen} == {(0, 0), (1, 1)}


def test_each_worker_starts_with_its_own_seeds():
    def init(number):
        info = data_utils.get_worker_info()
        seeds = info.seed, random.random(), numpy.random.rand(), torch.rand(()).item()
        info.dataset.make = lambda i: seeds

    def run():
        return list(Loader(Samples(2, None), None, shuffle=False, num_workers=2, worker_init_fn=init, collate_fn=tuple))

    first, second = run()
    assert all(one != other for one, other in zip(first, second))
    assert run() == [first, second]


def test_default_collate_does_not_use_torch_shared_memory():
    assert list(
        Loader(
            [torch.ones(9)] * 2, 2, collate_fn=lambda rows: data_utils.default_collate(rows).is_shared(), num_workers=1
        )
    ) == [False]


def test_retained_tensors_stay_valid_while_memory_is_reused():
    loader = Loader(
        Samples(200, lambda i: torch.full((9000 + i // 2,), i)), 2, shuffle=False, num_workers=2, prefetch_factor=2
    )
    kept = [batch[1, 5:] for batch in loader]
    assert len({batch.data_ptr() for _ in range(3) for batch in loader}) < 20
    del loader
    assert [tensor.unique().item() for tensor in kept] == list(range(1, 200, 2))


def test_batch_stays_valid_in_forked_child():
    batches = iter(Loader(Samples(40, lambda i: numpy.full(9000, i)), shuffle=False, as_="numpy", num_workers=2))
    batch, (read, write) = next(batches), os.pipe()
    pid = os.fork()
    if pid == 0:
        os.read(read, 1)
        os._exit(int(batch.any()))
    del batch
    assert sum(1 for _ in batches) == 39
    os.write(write, b"1")
    os.close(read), os.close(write)
    assert os.waitpid(pid, 0)[1] == 0, "the batch was overwritten in the forked child"


def test_concurrent_iterators_with_huge_batches():
    class BatchedSamples(Samples):
        def __getitems__(self, rows):
            return rows

    loader = Loader(BatchedSamples(400000, None), 100000, shuffle=False, num_workers=1, collate_fn=sum)
    assert list(zip(loader, loader.epoch(0))) == [(sum(range(at, at + 100000)),) * 2 for at in range(0, 400000, 100000)]


def test_appended_rows_appear_in_next_epoch():
    data = list(range(4))
    loader = Loader(data, 4, shuffle=False, collate_fn=list, num_workers=2)
    assert list(loader) == [[0, 1, 2, 3]]
    data.append(9)
    assert (
        list(pickle.loads(pickle.dumps(Loader(data, 4, shuffle=False, collate_fn=list, num_workers=2))))
        == list(loader)
        == [[0, 1, 2, 3], [9]]
    )


WITHOUT_TORCH = """
import sys
sys.modules["torch"] = None
vars(sys.modules["os"]).pop("memfd_create", None)  # as in conda's Python
import numpy, shardfeed

def noisy(row):
    return {"x": numpy.random.rand(9000), "label": row["label"]}

if __name__ == "__main__":
    for data in sys.argv[1], [{"label": i} for i in range(10)]:
        for method in "fork", "spawn", "forkserver":
            loader = shardfeed.Loader(
                data, 4, as_="numpy", transform=noisy, multiprocessing_context=method, num_workers=1
            )
            print([(batch["x"].sum(), batch["label"].tolist()) for batch in loader])
"""


def test_all_start_methods_agree_without_torch(table, tmp_path):
    (tmp_path / "main.py").write_text(WITHOUT_TORCH)
    lines = subprocess.check_output([sys.executable, tmp_path / "main.py", table(10)], text=True).splitlines()
    assert len(lines) == 6 and len(set(lines)) == 1


def test_transformed_rows_are_collated_and_padded(tmp_path):
    (tmp_path / "a.jsonl").write_text("".join(json.dumps({"text": "ab" * i, "n": i or None}) + "\n" for i in range(3)))

    def transform(row):
        ids = list(row["text"].encode())
        return {
            **row,
            "ids": ids,
            "flat": ids,
            "ragged": ids,
            "pair": [1.5, 2],
            "big": 2**63 + 1 if ids else 1,
            "array": numpy.ones(2, "f"),
        }

    [batch] = Loader(
        tmp_path / "a.jsonl", 3, shuffle=False, transform=transform, pad={"ids": -1, "flat": None}, max_length=3
    )
    assert (batch.samples.tolist(), batch.epoch, batch.index, batch.padded) == ([0, 1, 2], 0, 0, 0)
    want = {
        "text": ["", "ab", "abab"],
        "n": [None, 1, 2],
        "ids": torch.tensor([[-1, -1, -1], [97, 98, -1], [97, 98, 97]]),
        "flat": torch.tensor([97, 98, 97, 98, 97]),
        "flat_offsets": torch.tensor([0, 0, 2, 5], dtype=torch.int32),
        "ragged": [[], [97, 98], [97, 98, 97]],
        "pair": torch.tensor([[1.5, 2]] * 3, dtype=torch.float64),
        "big": torch.tensor([1, 2**63 + 1, 2**63 + 1], dtype=torch.uint64),
        "array": torch.ones(3, 2),
    }
    assert_same(dict(batch), want)


def test_column_transform_leaves_other_columns_unchanged(table):
    changed = Loader(
        table(10), 4, transform={"label": lambda label: label + 1000}, collate_fn=lambda batch: (batch, os.getpid())
    )
    for (got, pid), want in zip(changed, Loader(table(10), 4)):
        assert_same([got["image"], got["label"], pid], [want["image"], want["label"].long() + 1000, os.getpid()])


@pytest.mark.parametrize("workers", [0, 1])
def test_autocast_in_training_loop_does_not_affect_samples(workers):
    with torch.autocast("cpu"):
        for batch in Loader(Samples(2, lambda i: torch.eye(2) @ torch.eye(2)), num_workers=workers):
            assert (batch.dtype, (batch @ batch).dtype) == (torch.float32, torch.bfloat16)


def test_loader_exposes_dataloader_attributes():
    loader = Loader(range(4), 2, shuffle=False, num_workers=1, collate_fn=sum)
    assert (list(loader), loader.num_workers, loader.pin_memory) == ([1, 5], 1, False)
    loader.collate_fn = max
    assert list(loader) == [1, 3]


@pytest.mark.parametrize("options", [{"num_workers": 1}, {"persistent_workers": True}])
def test_only_workers_need_picklable_code(monkeypatch, options):
    monkeypatch.setattr(multiprocessing, "get_start_method", lambda allow_none=False: "spawn")
    loader = Loader(range(4), 2, shuffle=False, collate_fn=lambda rows: rows[1])
    assert [*loader, *loader] == [1, 3, 1, 3]
    with pytest.raises(TypeError, match="requires picklable code"):
        list(Loader(range(4), collate_fn=loader.collate_fn, **options))


def get_caller_and_loading_pids():
    return os.getpid(), *Loader(Samples(1, lambda i: os.getpid()), collate_fn=sum)


def test_daemon_process_loads_without_workers():
    with multiprocessing.get_context("fork").Pool(1) as pool:
        loop, reader = pool.apply(get_caller_and_loading_pids)
    assert loop == reader


@dataclasses.dataclass(frozen=True)
class Inputs:
    rows: list


def test_device_moves_dataclasses():
    [inputs] = Loader([torch.ones(2)], collate_fn=Inputs, device="meta")
    assert inputs.rows[0].is_meta


def test_nested_batches_move_to_device_or_convert_to_jax():
    [[x, more]] = Loader([(torch.ones(2), {"pair": Pair(1, "a")})], device="meta")
    assert x.is_meta and more["pair"].left.is_meta
    jax = pytest.importorskip("jax")
    [[x, y]] = Loader([(numpy.ones(2), 3)], as_="jax", num_workers=0)
    assert isinstance(x, jax.Array) and y.tolist() == [3]


class Pinnable(list):
    def pin_memory(self):
        return self[0], threading.current_thread()


def test_pinning_runs_in_a_background_thread(monkeypatch):
    monkeypatch.setattr(torch.cuda, "is_available", lambda: True)
    loader = Loader(range(5), shuffle=False, pin_memory=True, collate_fn=Pinnable)
    got = [
        (row, thread is threading.current_thread(), loader.samples, loader.state_dict()["batch"])
        for row, thread in loader
    ]
    assert got == [(i, False, [i], i + 1) for i in range(5)]
