"""Memory usage stays bounded in a training loop that retains labels, forks, or stops early."""

import gc
import itertools
import mmap
import multiprocessing
import os
from contextlib import contextmanager
from pathlib import Path

import numpy
import pytest

import shardfeed
from shardfeed import Loader
from shardfeed._workers.memory.shared_memory import LocalAllocator
from test_loader_bad import left

pytest.importorskip("torch")

ROWS, BATCH = 128, 4
IMAGE_BATCH_BYTES = BATCH << 16  # size in bytes of the images in one batch
MAX_SHARED_BATCHES = 16  # upper bound on the batches in shared memory, well below the 96 batches of three epochs


def row(number):
    return {
        "image": numpy.full((256, 256), number, "uint8"),
        "mask": numpy.full((128, 256), number, "uint8"),
        "scores": numpy.full(1500, number, "float32"),
        "boxes": numpy.full((1 + number % 3, 4), number, "float32"),
        "label": number,
        "name": str(number),
    }


class Rows:
    def __len__(self):
        return ROWS

    def __getitem__(self, number):
        return {name: value for name, value in row(number).items() if name != "boxes"}


@pytest.fixture(scope="module")
def files(tmp_path_factory):
    path = tmp_path_factory.mktemp("memory") / "data"
    shardfeed.write(path, map(row, range(ROWS)))
    return path


def make_loader(data, **options):
    if not isinstance(data, Rows):
        options = {"pad": {"boxes": None}, **options}
    return Loader(data, BATCH, **{"as_": "numpy", "num_workers": 1, "prefetch_factor": 2, **options})


def shared_memory_file_sizes():
    """Return the size in bytes of each shared memory file that this process has open, keyed by inode."""
    sizes = {}
    for link in Path("/proc/self/fd").iterdir():
        if link.exists() and "memfd:shardfeed" in os.readlink(link):
            sizes[link.stat().st_ino] = 512 * link.stat().st_blocks
    return sizes


@pytest.fixture
def shared():
    """Return a function that measures the test's shared memory usage, in units of one image batch."""
    gc.collect()
    before = shared_memory_file_sizes()
    return lambda: (
        sum(size for inode, size in shared_memory_file_sizes().items() if inode not in before) / IMAGE_BATCH_BYTES
    )


def stack(rows):
    return {name: numpy.stack([row[name] for row in rows]) for name in ("image", "scores", "label")}


LOADERS = {
    "numpy": make_loader,
    "torch": lambda files: make_loader(files, as_="torch", pad={"boxes": -1}),
    "mix": lambda files: make_loader(shardfeed.mix([files, files], [1, 1], ROWS)),
    "transform": lambda files: make_loader(files, transform=dict),
    "collate_rows": lambda files: make_loader(files, pad=None, collate_rows=stack, persistent_workers=False),
    "map-style": lambda files: make_loader(Rows(), as_="torch"),
    "DataLoader": lambda files: shardfeed.DataLoader(Rows(), BATCH, num_workers=1),
}


@pytest.mark.parametrize("kind", LOADERS)
def test_retaining_labels_does_not_keep_images_alive(files, shared, kind):
    loader, kept = LOADERS[kind](files), []
    for _ in range(3):
        for batch in loader:
            kept.append({name: value for name, value in batch.items() if name not in ("image", "mask")})
            kept[-1]["sources"] = getattr(batch, "sources", None)
        assert shared() < MAX_SHARED_BATCHES
    del loader, batch
    gc.collect()
    assert shared() == 0
    assert len(kept) == 96
    assert all(labels["scores"][:, -1].tolist() == labels["label"].tolist() for labels in kept)


@pytest.mark.parametrize("options", [{}, {"transform": dict, "persistent_workers": False}])
def test_retaining_masks_keeps_few_images_alive(files, shared, options):
    loader = make_loader(files, **options)
    kept = [(batch["mask"], batch["label"]) for _ in range(3) for batch in loader]
    # Masks produced by workers stay in shared memory, so subtract their size.
    own = sum(mask.nbytes for mask, _ in kept) / IMAGE_BATCH_BYTES if options else 0
    assert shared() - own < 1.5 * MAX_SHARED_BATCHES
    del loader
    assert shared() - own < 8
    assert all((mask.T == label).all() for mask, label in kept)


def test_large_columns_are_not_copied(files):
    for batch in make_loader(files):
        assert not batch["image"].flags.owndata and not batch["mask"].flags.owndata and batch["scores"].flags.owndata
    # without large columns, the labels aren't copied either
    for batch in make_loader(files, columns=["scores", "label"], pad=None):
        assert not batch["label"].flags.owndata


@pytest.mark.parametrize("options", [{}, {"transform": dict}])
def test_retaining_a_batch_does_not_keep_other_batches_alive(files, shared, options):
    [batch] = itertools.islice(make_loader(files, prefetch_factor=8, **options), 9, 10)
    assert 1 <= shared() < 2
    assert images_match_labels(batch)


def images_match_labels(batch):
    return bool((batch["image"].T == batch["label"]).all())


@contextmanager
def check_in_forked_child(check):
    """Fork a child process, and assert that check() returns true in the child when the with block exits."""
    read, write = os.pipe()
    pid = os.fork()
    if pid == 0:
        try:
            os.read(read, 1)
            os._exit(0 if check() else 1)
        finally:
            os._exit(2)
    try:
        yield
    finally:
        os.write(write, b"1")
        os.close(read)
        os.close(write)
        assert os.waitpid(pid, 0)[1] == 0, "the check failed in the forked child"


@pytest.mark.parametrize("options", [{}, {"transform": dict}])
def test_forking_does_not_leak(files, shared, options):
    """Forking at every step does not leak shared memory or file descriptors.

    Each child lives until the next one has started, as can happen when checkpoints are saved in the background.
    """
    before = left()
    loader, children, held = make_loader(files, **options), [], []
    for batch in loader:
        held[:] = [batch]
        children.append(check_in_forked_child(lambda: images_match_labels(held[0])))
        children[-1].__enter__()
        if len(children) > 1:
            children.pop(0).__exit__(None, None, None)
    children.pop().__exit__(None, None, None)
    assert shared() < MAX_SHARED_BATCHES
    assert left()[1] < before[1] + 20
    held.clear()
    del loader, batch
    assert left() == before


@pytest.mark.parametrize("options", [{}, {"transform": dict}])
def test_batch_in_forked_child_outlives_the_loader(files, options):
    batches = iter(make_loader(files, **options))
    held = [next(batches)]
    with check_in_forked_child(lambda: images_match_labels(held[0])):
        held.clear()
        assert sum(1 for _ in batches) == 31
        del batches


@pytest.mark.parametrize("options", [{}, {"transform": dict}])
def test_batch_inherited_by_forked_workers_stays_valid(files, options):
    batches = iter(make_loader(files, **options))
    held = [next(batches)]
    get_held = held.__getitem__  # if the collator referred to the list itself, clearing it would restart the worker
    other = Loader(
        [0],
        collate_fn=lambda _: images_match_labels(get_held(0)),
        num_workers=1,
        multiprocessing_context="fork",
        persistent_workers=True,
    )
    assert list(other) == [True]
    held.clear()
    assert sum(1 for _ in batches) == 31
    assert list(other) == [True]


def test_repeated_worker_startup_does_not_grow_memory(files, shared):
    validation = make_loader(Rows(), sampler=[0], persistent_workers=False)
    loader = make_loader(files, columns=["image"], pad=None)
    for _ in itertools.islice(loader, 24):
        assert sum(1 for _ in validation) == 1
    assert shared() < MAX_SHARED_BATCHES


def test_abandoned_iterations_do_not_grow_memory(files, shared):
    loader = make_loader(files, columns=["image"], pad=None, prefetch_factor=8)
    for _ in range(100):
        next(iter(loader))
    assert shared() < 3 * MAX_SHARED_BATCHES  # abandoned iterations may still be prefetching


def test_loader_works_without_madvise(monkeypatch):
    """Loading still works if madvise fails, as MADV_REMOVE does under gVisor.

    A worker calls madvise to release a block that only the short last batch has used.
    """
    refused = multiprocessing.Value("i", 0)

    class MmapWithoutMadvise(mmap.mmap):
        def madvise(self, *arguments):
            refused.value += 1
            raise OSError(38, "Function not implemented")

    monkeypatch.setattr(mmap, "mmap", MmapWithoutMadvise)
    loader = Loader([numpy.ones(4096, "float32")] * 203, 8, as_="numpy", num_workers=1, multiprocessing_context="fork")
    assert [sum(batch.sum() for batch in loader) for _ in range(3)] == [203 * 4096] * 3
    in_worker = refused.value
    del loader
    assert 0 < in_worker < refused.value


def test_freeing_a_segment_does_not_affect_other_files():
    """Freeing a segment must not erase the segment at the same offset in another shared memory file.

    Two batches of 20 MiB fill a worker's first file, so the first and the third batch both have offset 0.
    """
    outbox = LocalAllocator()
    batches = [outbox.allocate(20 << 20) for _ in range(3)]
    assert [(place.file, place.offset) for place in map(outbox.locate, batches[::2])] == [(0, 0), (1, 0)]
    for number in range(3):
        batches[number][:] = number + 1
    outbox.end_batch()
    del batches[0]
    outbox.trim()
    assert [(batch.min(), batch.max()) for batch in batches] == [(2, 2), (3, 3)]
    assert not outbox.allocate(20 << 20).any()  # the first batch's pages were released
