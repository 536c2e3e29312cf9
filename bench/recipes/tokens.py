"""Recipes that mix and pack tokenized documents.

Each document consists of consecutive token IDs, and each source uses a separate ID range. The document boundaries
and the mixing ratio can therefore be recovered from a batch.

Zephon reads from memory, and datasets reads rows that were packed beforehand.
"""

import itertools
import os
from collections.abc import Iterable, Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from .contest import log_progress
from .meter import Meter, epochs, memory, measure_throughput
from .pinning import should_pin
from .recipe import CORES, Figure, Job, Recipe, System, Turn, shardfeed_system, require
from .runner import Runner
from .store import cached_on_disk

BATCH, LENGTH, RANGE = 8, 4096, 25000
WEIGHTS = {"web": 0.7, "code": 0.3}


def documents(rng: np.random.Generator, count: int, median: int, source: int, dtype: str) -> Any:
    import pyarrow as pa

    lengths = np.rint(rng.lognormal(np.log(median), 1, count)).clip(1, LENGTH).astype("int32")
    offsets = np.concatenate([[0], lengths.cumsum()])
    firsts = source * RANGE + rng.integers(1, RANGE - LENGTH, count)
    ids = np.arange(offsets[-1]) + np.repeat(firsts - offsets[:-1], lengths)
    return pa.table({"input_ids": pa.ListArray.from_arrays(offsets.astype("int32"), ids.astype(dtype))})


def write_arrow(file: Path, table: Any) -> None:
    import pyarrow as pa

    file.parent.mkdir(exist_ok=True)
    with pa.ipc.new_file(file, table.schema) as writer:
        writer.write_table(table)


@cached_on_disk
def corpus(job: Job, folder: Path) -> None:
    rng = np.random.default_rng(0)
    for source, name in enumerate(WEIGHTS):
        for i in range(8):
            write_arrow(folder / name / f"{i}.arrow", documents(rng, job.size(25_000, 1000), 150, source, "int32"))


class Source:
    """A map-style dataset that returns documents as views into a directory's memory-mapped Arrow files."""

    def __init__(self, folder: Path) -> None:
        import pyarrow as pa

        lists = [pa.ipc.open_file(pa.memory_map(str(file))).get_batch(0)[0] for file in sorted(folder.iterdir())]
        self.folder, self.rows_per_file = folder, len(lists[0])
        self.shards = [(one.offsets.to_pylist(), np.frombuffer(one.values.buffers()[1], "int32")) for one in lists]

    def __reduce__(self) -> tuple[Any, ...]:
        return Source, (self.folder,)

    def __len__(self) -> int:
        return self.rows_per_file * len(self.shards)

    def __getitem__(self, i: int) -> dict[str, Any]:
        (offsets, ids), row = self.shards[i // self.rows_per_file], i % self.rows_per_file
        return {"input_ids": ids[offsets[row] : offsets[row + 1]]}


def build_batch(ids: Any, positions: Any) -> dict[str, Any]:
    """Build the batch that transformers expects from packed tokens and positions, adding labels and lengths."""
    ids, positions = np.asarray(ids, "int64"), np.asarray(positions, "int64")
    padding, starts = ids == 0, positions == 0
    labels = np.where(padding | starts, -100, ids)
    starts[:, 1:] &= ~padding[:, :-1]
    bounds = np.append(np.flatnonzero(starts), ids.size).astype("int32")
    lengths = {
        f"{key}_{side}": v
        for key, v in (("cu_seq_lens", bounds), ("max_length", int(np.diff(bounds).max())))
        for side in "qk"
    }
    return {"input_ids": ids, "position_ids": positions, "labels": labels, **lengths}


def check_layout(batch: Any) -> Any:
    """Check that the arrays in a packed batch are consistent with each other, and return its input_ids."""
    ids, positions, labels = arrays = [np.asarray(batch[key]) for key in ("input_ids", "position_ids", "labels")]
    require(
        all(a.shape == (BATCH, LENGTH) and a.dtype == "int64" for a in arrays),
        f"expected an int64 batch of shape {BATCH}×{LENGTH}",
    )
    inside = (ids != 0) & (positions != 0)
    require(inside.mean() > 0.1 and (np.diff(positions)[inside[:, 1:]] == 1).all(), "documents are corrupt")
    require(np.array_equal(labels, np.where(inside, ids, -100)), "the labels are wrong")
    require(
        np.array_equal(batch["cu_seq_lens_q"], build_batch(ids, positions)["cu_seq_lens_q"]), "cu_seq_lens_q is wrong"
    )
    return ids


def check(batches: Iterable[Any], share: float) -> float:
    """Validate packed batches, and return the fraction of positions that are padding.

    share is the fraction of tokens that are expected to come from the first source.
    """
    slots = tokens = first = 0
    for batch in batches:
        ids = check_layout(batch)
        inside = (ids != 0) & (np.asarray(batch["position_ids"]) != 0)
        require((np.diff(ids)[inside[:, 1:]] == 1).all(), "documents are corrupt")
        slots, tokens, first = (
            slots + ids.size,
            tokens + int((ids != 0).sum()),
            first + int(((ids != 0) & (ids < RANGE)).sum()),
        )
    require(abs(first / tokens - share) < 0.05, f"the first source has {first / tokens:.0%} of the tokens")
    return 1 - tokens / slots


def measure_packing(job: Job, batches: Iterator[Any]) -> Iterator[Turn]:
    padding = check(itertools.islice(batches, job.size(128, 32)), WEIGHTS["web"])
    for turn in measure_throughput(job, batches, BATCH * LENGTH * (1 - padding), "tokens"):
        yield {**turn, "padding": Figure(100 * padding, "%")}


def pack_shardfeed(job: Job) -> Iterator[Turn]:
    import shardfeed

    mixture = shardfeed.mix(
        [shardfeed.Dataset(corpus(job) / name).pack(LENGTH) for name in WEIGHTS], list(WEIGHTS.values())
    )
    return measure_packing(job, epochs(shardfeed.Loader(mixture, BATCH, drop_last=True, pin_memory=should_pin())))


def pack_grain(job: Job, packer: str, workers: int) -> Iterator[Turn]:
    import grain
    from absl import flags

    flags.FLAGS.mark_as_parsed()
    sources = [grain.MapDataset.source(Source(corpus(job) / name)).shuffle(0).repeat() for name in WEIGHTS]
    mixture = grain.MapDataset.mix(sources, list(WEIGHTS.values())).to_iter_dataset(grain.ReadOptions(0, 0))
    rows = getattr(grain.experimental, f"{packer}PackIterDataset")(
        mixture, length_struct={"input_ids": LENGTH}, num_packing_bins=64
    )
    batches = rows.batch(BATCH).map(lambda batch: build_batch(batch["input_ids"], batch["input_ids_positions"]))
    return measure_packing(job, iter(batches.mp_prefetch(grain.MultiprocessingOptions(workers, 8))))


@cached_on_disk
def prepacked(job: Job, folder: Path) -> None:
    """Mix the documents, pack them into fixed-length rows, and save the rows as a Hugging Face dataset."""
    import datasets
    import pyarrow as pa

    parts = []
    for name, weight in WEIGHTS.items():
        source = Source(corpus(job) / name)
        parts += [source[i]["input_ids"] for i in range(int(weight * len(source)))]
    parts = [parts[i] for i in np.random.default_rng(0).permutation(len(parts))]
    size = sum(map(len, parts)) // LENGTH * LENGTH
    counting = np.arange(LENGTH, dtype="int32")
    positions = np.concatenate([counting[: len(part)] for part in parts])[:size].reshape(-1, LENGTH)
    columns = {"input_ids": np.concatenate(parts)[:size], "position_ids": np.minimum(positions, counting).ravel()}
    table = pa.table({name: pa.FixedSizeListArray.from_arrays(column, LENGTH) for name, column in columns.items()})
    datasets.Dataset(table, fingerprint="prepacked").save_to_disk(str(folder))


def pack_datasets(job: Job, reads: str, workers: int) -> Iterator[Turn]:
    import datasets
    from torch.utils.data import BatchSampler, DataLoader, RandomSampler, default_collate

    def collate(batch: Any) -> Any:
        batch = default_collate(batch) if reads == "rows" else batch
        return build_batch(batch["input_ids"], batch["position_ids"])

    data = datasets.load_from_disk(str(prepacked(job))).with_format("torch" if reads == "rows" else "numpy")
    order = BatchSampler(RandomSampler(data), BATCH, drop_last=True)
    options: dict[str, Any] = {"batch_sampler": order} if reads == "rows" else {"sampler": order, "batch_size": None}
    return measure_packing(
        job,
        epochs(
            DataLoader(
                data,
                collate_fn=collate,
                num_workers=workers,
                persistent_workers=workers > 0,
                pin_memory=should_pin(),
                **options,
            )
        ),
    )


def pack_zephon(job: Job, runner: str) -> Iterator[Turn]:
    import zephon

    sets = []
    for name in WEIGHTS:
        source = Source(corpus(job) / name)
        sets.append(zephon.Dataset.from_dict(name, {0: zephon.InMemoryShard([source[i] for i in range(len(source))])}))
    work = zephon.StaticMixtureWorkSource(
        sets, WEIGHTS, chunk_size=1024, shuffle_within_shard=True, exhausted_policy="repeat"
    )
    rows = zephon.Pipeline(work).pack_flat(
        LENGTH, num_bins=16, algorithm="best_fit", tokens_field="input_ids", pad_token_id=0
    )
    batches = (batch.to_training(dtype=np.int64) for batch in rows.batch(BATCH).options(runner=runner))
    return measure_packing(job, (build_batch(batch["input_ids"], batch["positions"]) for batch in batches))


@cached_on_disk
def short_documents(job: Job, folder: Path) -> None:
    """Write two datasets of 5 and 50 million documents. The median length is only 6 tokens, to save disk space."""
    rng = np.random.default_rng(0)
    for millions in 5, 50:
        for i in range(2 * millions):
            write_arrow(
                folder / str(millions) / f"{i:03}.arrow", documents(rng, job.size(500_000, 2000), 6, 0, "uint16")
            )


def start_packed(millions: int, job: Job) -> Iterator[Turn]:
    import shardfeed

    os.environ["SHARDFEED_CACHE"] = str(job.scratch / "plan")  # this cache outlives the process
    meter = Meter()
    data = shardfeed.Dataset(short_documents(job) / str(millions)).pack(LENGTH)
    batches = epochs(shardfeed.Loader(data, BATCH, drop_last=True, as_="numpy"))
    next(batches)
    seconds = meter.seconds()
    check(itertools.islice(batches, 100), 1)
    yield {"first batch": Figure(seconds, "s"), "memory": memory()}


def prepare_packing_plan(millions: int, job: Job) -> None:
    """Write the documents and cache their packing plan."""
    short_documents(job)
    with closing(Runner(partial(start_packed, millions), job, {}, spawn=True)) as runner:
        log_progress(f"  without a plan, the first batch takes {runner.turn()['first batch'].value:.1f} s")


GRAIN = [{"packer": packer, "workers": n} for packer, n in (("FirstFit", 0), ("FirstFit", CORES), ("BestFit", CORES))]
DATASETS = [{"reads": reads, "workers": n} for reads, n in (("rows", 0), ("batches", 0), ("batches", CORES))]
RECIPES = [
    Recipe(
        "pack",
        "mix and pack documents",
        [
            shardfeed_system(pack_shardfeed),
            System("Grain", "grain", pack_grain, GRAIN),
            System("prepacked datasets", "datasets", pack_datasets, DATASETS, "datasets"),
            System("Zephon", "zephon", pack_zephon, [{"runner": "inline"}, {"runner": "threads"}]),
        ],
        corpus,
    ),
    *(
        Recipe(
            f"pack{n}m",
            f"{n} million documents",
            [shardfeed_system(partial(start_packed, n))],
            partial(prepare_packing_plan, n),
            cold=True,
            spawn=True,
        )
        for n in (5, 50)
    ),
]
