"""Recipes in which a single rank of a large job streams raw text from thousands of large files on S3."""

import itertools
import json
import os
import statistics
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from . import s3
from .meter import Meter, consume, epochs, memory
from .recipe import Figure, Job, Recipe, Turn, shardfeed_system
from .store import cached_on_disk
from .streams import packed_stream
from .texts import TrivialTokenizer, check, files
from .tokens import BATCH, LENGTH

RANK, RANKS = 17, 64
CACHE_SIZE_LIMIT = "256MB"  # equal to one compressed file, or a third of its decompressed text


@cached_on_disk
def large_text(job: Job, folder: Path) -> None:
    """Write a 256 MB file by repeatedly concatenating the raw_text files."""
    with open(folder / "text.jsonl.zst", "wb") as large:
        for file in itertools.cycle(files(job)):
            large.write(Path(file).read_bytes())
            if large.tell() >= job.size(256_000_000, 1_000_000):
                return


@contextmanager
def serve_corpus(job: Job) -> Iterator[None]:
    """Run a local S3 server whose bucket contains many hard links to the large_text file."""
    folder, file = job.scratch / "corpus" / "web", large_text(job) / "text.jsonl.zst"
    folder.mkdir(parents=True)
    for i in range(job.size(10_000, 4 * RANKS)):
        os.link(file, folder / f"{i:05}.jsonl.zst")
    with s3.serve(job.scratch):
        yield


def open_rank() -> Any:
    os.environ["SHARDFEED_CACHE_SIZE"] = CACHE_SIZE_LIMIT
    return packed_stream("s3://corpus/web/*.jsonl.zst", TrivialTokenizer().encode, rank=RANK, world_size=RANKS)


def measure_startup(job: Job) -> Iterator[Turn]:
    before, meter = s3.sent.value, Meter()
    loader = open_rank()
    batches = epochs(loader)
    first = next(batches)
    seconds, fetched = meter.seconds(), (s3.sent.value - before) / 1e6
    lanes = len(loader.state_dict()["bookmarks"].split())
    check(TrivialTokenizer(), [first, *itertools.islice(batches, 3)], distinct=False)
    yield {
        "first batch": Figure(seconds, "s"),
        "fetched for each lane": Figure(fetched / lanes, "MB"),
        "lanes": Figure(lanes, ""),
    }


def cache_size() -> float:
    """Return the cache's disk usage in MB."""
    size = 0
    for folder, _, names in os.walk(os.environ["SHARDFEED_CACHE"]):
        for name in names:
            with suppress(FileNotFoundError):
                size += 512 * os.stat(os.path.join(folder, name)).st_blocks
    return size / 1e6


def measure_long_run(job: Job) -> Iterator[Turn]:
    """Yield a rank's saved state size, memory use and cache size, both early in the run and after each round.

    The same loader keeps running through all rounds.
    """
    loader = open_rank()
    batches = epochs(loader)
    taken = 0

    def sizes(when: str) -> Turn:
        nonlocal taken
        memories, caches, states = [], [], []
        for _ in range(job.size(20, 1)):
            taken += consume(batches, job.seconds / 4)
            memories.append(memory().value)
            caches.append(cache_size())
            states.append(len(json.dumps(loader.state_dict())) / 1e3)
        return {
            f"state, {when}": Figure(max(states), "KB"),
            f"memory, {when}": Figure(statistics.median(memories), "MB"),
            f"cache, {when}": Figure(max(caches), "MB"),
        }

    taken += consume(batches, 2 * job.seconds)
    early = sizes("early")
    while True:
        taken += consume(batches, 12 * job.seconds)
        late = sizes("late")
        check(TrivialTokenizer(), itertools.islice(batches, 4), distinct=False)
        yield {**early, **late, "tokens so far": Figure(taken * BATCH * LENGTH, "tokens")}


RECIPES = [
    Recipe(
        "text-s3",
        "10,000 text files of 256 MB on S3",
        [shardfeed_system(measure_startup)],
        large_text,
        serve_corpus,
        cold=True,
    ),
    Recipe(
        "text-long",
        "a long run on these files",
        [shardfeed_system(measure_long_run)],
        large_text,
        serve_corpus,
        spawn=True,
    ),
]
