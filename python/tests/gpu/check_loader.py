"""Tests of the Loader options device and pin_memory."""

import copy
import io
import multiprocessing
import os
import pickle
import random
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import numpy
import pytest
import torch

from shardfeed import Batch, Loader
from shardfeed._batches import memory

from .common import (
    KINDS,
    PATIENCE,
    RUNTIME,
    FailsAtThree,
    LockstepDataset,
    Numbers,
    describe,
    make_tensor,
    pin_threads,
    count_corrupt_batches,
)

MOVES = pytest.mark.parametrize("move", [{"device": "cuda"}, {"pin_memory": True}], ids=["device", "pin_memory"])


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    """Return the path of an .npz file that contains the same rows as the Numbers dataset."""
    path = tmp_path_factory.mktemp("numbers") / "numbers.npz"
    numpy.savez(path, x=numpy.arange(64, dtype="float32").repeat(5000).reshape(64, -1), y=numpy.arange(64))
    return path


def make_loader(source, files, **options):
    if source == "files":
        return Loader(files, 4, collate_fn=lambda batch: (batch["x"], batch["y"]), **options)
    return Loader(Numbers(), 4, num_workers=2 if source == "workers" else 0, **options)


def batches_with_indices(loader, epochs=2):
    return ((batch, loader.samples) for _ in range(epochs) for batch in loader)


def load_single_batch(make, **options):
    [batch] = Loader(range(1), collate_rows=lambda rows: make(), num_workers=0, **options)
    return batch


@MOVES
@pytest.mark.parametrize("source", ["files", "workers", "here"])
def test_batches_reach_the_gpu_intact(files, schedule, source, move):
    before = RUNTIME.pageable_uploads
    assert count_corrupt_batches(batches_with_indices(make_loader(source, files, **move))) == 0
    assert RUNTIME.pageable_uploads == before


def test_batches_are_correct_on_a_non_default_cuda_stream(files, schedule):
    with torch.cuda.stream(torch.cuda.Stream()):
        assert count_corrupt_batches(batches_with_indices(make_loader("files", files, device="cuda"))) == 0


@pytest.mark.parametrize(
    "schedule, owner, method",
    [("late", torch.cuda.Stream, "wait_event"), ("eager", torch.Tensor, "record_stream")],
    indirect=["schedule"],
)
def test_fake_runtime_exposes_missing_synchronization(files, monkeypatch, schedule, owner, method):
    monkeypatch.setattr(owner, method, lambda *arguments: None)
    assert count_corrupt_batches(batches_with_indices(make_loader("files", files, device="cuda"))) > 16


@MOVES
def test_retained_batches_stay_valid(files, move):
    loader, kept = Loader(files, 4, **move), []
    for _ in range(2):
        for batch in loader:
            assert loader.state_dict()["batch"] == batch.index + 1
            assert isinstance(batch, Batch) and (batch["x"].is_cuda if "device" in move else batch["x"].is_pinned())
            kept.append(batch)
    assert count_corrupt_batches(((batch["x"], batch["y"]), batch.samples.tolist()) for batch in kept) == 0


@pytest.mark.parametrize("kind", KINDS)
def test_each_batch_type_is_moved_to_the_gpu(kind):
    want = dict(KINDS[kind]()) if kind == "read_only" else KINDS[kind]()
    assert describe(load_single_batch(KINDS[kind], device="cuda"), lambda tensor: tensor.is_cuda) == describe(
        want, lambda tensor: True
    )


@pytest.mark.parametrize("kind", KINDS)
def test_each_batch_type_is_pinned(kind):
    def is_ready(tensor):
        return tensor.is_pinned() or tensor.is_cuda or tensor.numel() == 0 or kind in ("only_moves", "graph_expanded")

    want = dict(KINDS[kind]()) if kind == "read_only" else KINDS[kind]()
    assert describe(load_single_batch(KINDS[kind], pin_memory=True), is_ready) == describe(want, lambda tensor: True)


def test_each_batch_needs_one_upload_and_one_stream_wait(tmp_path):
    columns = {
        f"c{number}": numpy.arange(number, number + 35).astype(["u1", "f4", "i8"][number % 3]) for number in range(100)
    }
    numpy.savez(tmp_path / "wide.npz", **columns)
    before = RUNTIME.uploads, RUNTIME.stream_waits, RUNTIME.host_waits
    batches = list(Loader(tmp_path / "wide.npz", 7, device="cuda"))
    assert (RUNTIME.uploads, RUNTIME.stream_waits) == (before[0] + 5, before[1] + 5)
    assert RUNTIME.host_waits <= before[2] + 2  # only once the loop is three batches ahead of the GPU
    for batch in batches:
        assert all(batch[name].tolist() == column[batch.samples].tolist() for name, column in columns.items())
    pinned = next(iter(Loader(tmp_path / "wide.npz", 7, pin_memory=True)))
    assert len({column.untyped_storage().data_ptr() for column in pinned.values()}) == 3  # one per dtype


def test_loop_sleeps_while_it_waits_for_the_gpu(files):
    before = RUNTIME.host_waits, RUNTIME.spinning_event_waits
    assert len(list(Loader(files, 4, device="cuda"))) == 16
    assert RUNTIME.host_waits > before[0] and RUNTIME.spinning_event_waits == before[1]


@MOVES
def test_large_labels_do_not_share_storage_with_images(move):
    batch = load_single_batch(lambda: Batch(image=make_tensor(200_000), scores=make_tensor(50_000)), **move)
    assert batch["scores"].untyped_storage().nbytes() < 1.1 * batch["scores"].nbytes


@MOVES
def test_columns_are_independent(move):
    def make():
        tokens = make_tensor(3)
        return Batch(image=make_tensor(100_000), tokens=tokens, labels=tokens, mask=make_tensor(3, dtype=torch.bool))

    batch = load_single_batch(make, **move)
    version = batch["tokens"]._version
    batch["labels"].copy_(torch.zeros(3))
    assert batch["tokens"].tolist() == [1, 2, 3] and batch["tokens"]._version == version
    assert batch["labels"].untyped_storage().nbytes() < 1000  # retaining the labels doesn't keep the image alive
    assert copy.copy(batch)["mask"] is batch["mask"]

    file = io.BytesIO()
    torch.save((batch, batch["tokens"], batch["mask"]), file)
    file.seek(0)
    loaded, *_ = torch.load(file, weights_only=False)
    assert describe(loaded, lambda tensor: tensor.device) == describe(batch, lambda tensor: tensor.device)
    assert loaded.index == 0


def test_gpu_memory_does_not_grow_with_epochs_or_copies(tmp_path):
    numpy.savez(tmp_path / "large.npz", x=numpy.ones((4, 2 << 20), "uint8"))
    loader = Loader(tmp_path / "large.npz", device="cuda")
    torch.cuda.empty_cache()
    before = torch.cuda.memory_reserved()
    for epoch in range(6):
        for _ in loader:
            torch.cuda.synchronize()
        if epoch == 2:
            loader = pickle.loads(pickle.dumps(loader))
    assert (
        torch.cuda.memory_reserved() - before == 20 << 20
    )  # one segment of PyTorch's allocator, which holds ten batches


@MOVES
def test_torch_thread_limit_applies_only_to_pinning_thread(move):
    class ThreadCountProbe:
        def pin_memory(self):
            return torch.get_num_threads()

    before = torch.get_num_threads()
    torch.set_num_threads(3)
    try:
        assert load_single_batch(ThreadCountProbe, **move) == 1
        with ThreadPoolExecutor(1) as later:
            assert (torch.get_num_threads(), later.submit(torch.get_num_threads).result()) == (3, 3)
    finally:
        torch.set_num_threads(before)


@MOVES
@pytest.mark.parametrize("workers", [0, 2])
def test_batch_is_yielded_before_next_batch_is_ready(move, workers):
    dataset = LockstepDataset()
    assert dataset.read(Loader(dataset, shuffle=False, num_workers=workers, **move)) == [0, 1, 2, 3]


@MOVES
@pytest.mark.parametrize("failing", ["row", "pin"])
@pytest.mark.parametrize("workers", [0, 2])
def test_error_is_raised_after_earlier_batches_are_yielded(move, failing, workers):
    got, before = [], set(multiprocessing.active_children())
    with pytest.raises(ZeroDivisionError):
        for batch in Loader(range(8), shuffle=False, collate_rows=FailsAtThree(failing), num_workers=workers, **move):
            got.append(batch)
    assert got == [0, 1, 2]
    assert not pin_threads() and set(multiprocessing.active_children()) <= before


@MOVES
@pytest.mark.parametrize("source", ["files", "workers"])
def test_break_releases_pinning_thread_and_gpu_memory(files, source, move):
    loader = make_loader(source, files, **move)
    before = torch.cuda.memory_allocated()
    for _ in loader:
        assert pin_threads()
        break
    del _
    assert not pin_threads() and torch.cuda.memory_allocated() == before
    assert count_corrupt_batches(batches_with_indices(loader, 1)) == 0


@MOVES
def test_ctrl_c_while_pinning(move):
    class InterruptingBatch:
        def pin_memory(self):
            signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)

    with pytest.raises(KeyboardInterrupt):
        load_single_batch(InterruptingBatch, **move)
    for thread in pin_threads():  # the signal may have arrived while the thread was starting
        thread.join(PATIENCE)
    assert not pin_threads()


@pytest.mark.parametrize("source", ["files", "workers"])
def test_exactly_one_batch_is_prefetched_to_the_gpu(files, monkeypatch, source):
    loader, moved, move = make_loader(source, files, device="cuda"), threading.Semaphore(0), memory.Allocation.move

    def count(block, device):
        move(block, device)
        if block.tensors[0].dtype == torch.int64:
            moved.release()

    monkeypatch.setattr(loader._runner or loader._reader, "has_batch", lambda: True)
    monkeypatch.setattr(memory.Allocation, "move", count)
    batches = iter(loader)
    next(batches)
    assert moved.acquire(timeout=PATIENCE) and moved.acquire(timeout=PATIENCE)
    next(batches)
    assert moved.acquire(timeout=PATIENCE) and not moved.acquire(blocking=False)


@pytest.mark.parametrize("source", ["files", "workers"])
def test_has_batch_is_true_once_a_batch_is_prefetched(files, source):
    loader, deadline = make_loader(source, files), time.monotonic() + PATIENCE
    while not any((loader._runner or loader._reader).has_batch() for _ in loader):
        assert time.monotonic() < deadline, "has_batch() never returned True"


def test_file_batch_is_yielded_before_next_batch_is_ready(files, monkeypatch):
    loader, taken = Loader(files, 4, device="cuda"), []
    take = loader._feed.take
    monkeypatch.setattr(loader._feed, "has_batch", lambda: False)
    monkeypatch.setattr(loader._feed, "take", lambda stream: taken.append(stream) or take(stream))
    assert [len(taken) for _ in loader] == list(range(1, 17))


def test_has_batch_becomes_false_when_reader_is_suspended(files):
    loader = Loader(files, 1, num_workers=1, prefetch_factor=2, timeout=PATIENCE)
    batches, feed = iter(loader), loader._feed
    next(batches)
    os.kill(feed.process.pid, signal.SIGSTOP)
    os.waitid(os.P_PID, feed.process.pid, os.WSTOPPED)
    while feed.has_batch():  # drain the batches that the process sent before it was stopped
        next(batches)
    assert loader.state_dict()["batch"] < len(loader)
    feed.close()


def test_prefetch_timing_does_not_affect_random_sampler(files, monkeypatch):
    class GlobalRandomSampler:
        def __iter__(self):
            return (random.randrange(64) for _ in range(64))

    def run(has_batch):
        random.seed(0)
        loader = Loader(files, 2, sampler=GlobalRandomSampler(), num_workers=1, prefetch_factor=1, device="cuda")
        monkeypatch.setattr(loader._reader, "has_batch", lambda: has_batch)
        return [(batch["y"].tolist(), random.random()) for batch in loader]

    assert run(True) == run(False)
