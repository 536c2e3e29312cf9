"""Recipes that read compressed JSON lines, and filter, shuffle, tokenize and pack them on the fly.

All systems call the same tokenizer: GPT-2's, or a free one that views each 4 bytes as a token. Zephon's indexing and
decompression aren't timed. Grain has no reader for JSON lines, so pyarrow reads its files. datasets has no packer, so
its map concatenates and splits the documents with numpy.

Work that is done ahead would distort a short run, so a turn counts tokens as they leave the tokenizer. It lasts until
the training loop has received all tokens that were ahead at its start.
"""

import itertools
import multiprocessing
import os
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from .meter import Meter, epochs
from .pinning import ensure_pinned, should_pin
from .recipe import CORES, Figure, Job, Recipe, Setting, System, Turn, shardfeed_system, require
from .texts import GPT2, MIN_SCORE, CountingTokenizer, TrivialTokenizer, check, files, raw_text, read
from .tokens import BATCH, LENGTH, build_batch

CHUNK = 256  # documents per tokenizer call
# The maximum number of tokens in flight between the tokenizer and the training loop. A system that exceeds it is
# assumed to be losing tokens.
MOST_AHEAD = 40_000_000

Tokenize = Callable[[list[str]], list[Any]]


def measure_tokens(
    start: Callable[..., Iterator[Any]], tokenizer: TrivialTokenizer | GPT2, job: Job, **setting: Any
) -> Iterator[Turn]:
    """Yield the token throughput of the infinite batch iterator that start returns.

    Loaders prefetch in bursts of up to millions of tokens, so counting batches for a few seconds is unreliable.
    Each turn therefore counts tokens as they leave the tokenizer, and lasts until the training loop has consumed
    all previously prefetched tokens.
    """
    counted = CountingTokenizer(tokenizer, Path(os.environ["SHARDFEED_CACHE"]) / "tokens")
    batches = ensure_pinned(start(job, counted, **setting))
    count = job.size(192 if isinstance(tokenizer, TrivialTokenizer) else 32, 8)
    packing = check(tokenizer, itertools.islice(batches, count))
    taken = packing.tokens
    while True:
        meter = Meter()
        before = counted.total()
        while taken < before or meter.seconds() < 2 * job.seconds or counted.total() == before:
            taken += int(np.count_nonzero(np.asarray(next(batches)["input_ids"])))
            count += 1
        after = counted.total()
        rate = meter.rate(after - before, "tokens")
        require(
            0 <= after - taken <= MOST_AHEAD,
            f"the tokenizer produced {after} tokens, but the training loop received {taken}",
        )
        padding = 1 - taken / (count * BATCH * LENGTH)
        yield {"": rate, "padding": Figure(100 * padding, "%"), "split documents": Figure(100 * packing.split, "%")}


def allow_threads(allowed: bool) -> None:
    """Set whether the tokenizer in each process may use all cores."""
    os.environ["TOKENIZERS_PARALLELISM"] = str(allowed).lower()


def tokenize_rows(tokenize: Tokenize, rows: list[Any]) -> list[Any]:
    return [{"input_ids": ids} for ids in tokenize([row["text"] for row in rows if row["score"] >= MIN_SCORE])]


def tokenize_with_inputs(tokenize: Tokenize, rows: list[Any]) -> list[Any]:
    """Like tokenize_rows, but also record the index of each document's input row under "__input__"."""
    good = [i for i, row in enumerate(rows) if row["score"] >= MIN_SCORE]
    return [{"input_ids": ids, "__input__": i} for i, ids in zip(good, tokenize([rows[i]["text"] for i in good]))]


def packed_stream(
    path: str | Path, tokenize: Tokenize, transform: Callable[..., list[Any]] = tokenize_rows, **options: Any
) -> Any:
    import shardfeed

    stream = shardfeed.Stream(path, partial(transform, tokenize), batched=True, columns=["score", "text"])
    # For a Stream, "auto" starts one worker for each of the rank's cores.
    return shardfeed.Loader(stream.pack(LENGTH), BATCH, num_workers="auto", persistent_workers=True, **options)


def shardfeed_batches(job: Job, tokenize: Tokenize) -> Iterator[Any]:
    return epochs(packed_stream(raw_text(job), tokenize, pin_memory=should_pin()))


def batches_with_origins(transform: Callable[..., list[Any]], job: Job, tokenize: Tokenize) -> Iterator[Any]:
    """Return batches with origin tracking enabled, after checking the first batch's source files.

    This mimics a training run, which records origins for every batch but inspects only a few.
    """
    batches = epochs(packed_stream(raw_text(job), tokenize, transform, origins=True, pin_memory=should_pin()))
    first = next(batches)
    found = {origin.file for row in first.origins for origin in row}
    require(found and found <= set(map(os.path.abspath, files(job))), "the batch origins do not match the input files")
    return itertools.chain([first], batches)


def tokenize_records(tokenize: Tokenize, records: list[Any]) -> list[Any]:
    """Tokenize Zephon records. Tombstones left by Zephon's filter must be passed through unchanged."""
    documents = iter(tokenize([record.payload["text"] for record in records if not record.meta.tombstone]))
    return [
        record if record.meta.tombstone else replace(record, payload={"input_ids": next(documents)})
        for record in records
    ]


def load_in_workers(read_partition: Callable[[int, int], Iterator[Any]], workers: int) -> Iterator[Any]:
    """Yield batches built from the (tokens, positions) pairs that read_partition(index, count) yields.

    read_partition runs in each DataLoader worker, or in this process if workers is 0.
    """
    import torch

    class Rows(torch.utils.data.IterableDataset[Any]):
        def __iter__(self) -> Iterator[Any]:
            worker = torch.utils.data.get_worker_info()
            return read_partition(worker.id if worker else 0, workers)

    allow_threads(not workers)
    # collate_fn=tuple keeps the arrays from being converted to tensors, which are slower to send between processes.
    for ids, positions in (
        torch.utils.data.DataLoader(Rows(), None, num_workers=workers, collate_fn=tuple)
        if workers
        else read_partition(0, 1)
    ):
        for i in range(0, len(ids), BATCH):
            yield build_batch(ids[i : i + BATCH], positions[i : i + BATCH])


def zephon_batches(job: Job, tokenize: Tokenize, workers: int) -> Iterator[Any]:
    import zephon
    from zephon.build_index import build_index
    from zephon.ops import CountingAccumulator

    cache = Path(os.environ["SHARDFEED_CACHE"])
    os.environ["ZEPHON_CATALOG_DIR"] = str(cache / "catalog")

    def read_partition(index: int, count: int) -> Iterator[Any]:
        folder = cache / f"text{index}"  # Zephon writes decompressed copies next to the input files
        folder.mkdir()
        for file in files(job)[index::count]:
            os.link(file, folder / Path(file).name)
        build_index("jsonl", folder, progress=False)
        data = zephon.Dataset.from_path("text", str(folder))
        work = zephon.StaticMixtureWorkSource([data], {"text": 1}, shuffle_within_shard=True, exhausted_policy="repeat")
        rows = zephon.Pipeline(work).fetch(max_batch=4096)  # each fetch scans its file
        rows = rows.map_transform(lambda row: row if row["score"] >= MIN_SCORE else None)
        rows = rows.add_op(
            "tokenize",
            process_many=partial(tokenize_records, tokenize),
            accumulator=lambda: CountingAccumulator(max_batch=CHUNK),
            preserves_cursor_order=True,
        )
        # first_fit and best_fit drop long documents.
        rows = rows.pack_flat(LENGTH, algorithm="wrap", tokens_field="input_ids")
        # The "threads" and "process" runners are slower. Automatic validation would call the tokenizer on extra
        # texts.
        for batch in rows.batch(BATCH).options(runner="inline", auto_validation="off"):
            arrays = batch.to_training(dtype=np.int32)
            yield arrays["input_ids"], arrays["positions"]

    return load_in_workers(read_partition, workers)


def filter_and_shuffle(table: Any, rng: np.random.Generator) -> list[str]:
    """Return the texts in an Arrow table that score at least MIN_SCORE, in random order."""
    good = np.flatnonzero(table["score"].to_numpy() >= MIN_SCORE)
    return list(table["text"].take(rng.permutation(good)).to_pylist())


def grain_batches(job: Job, tokenize: Tokenize, packer: str, workers: int) -> Iterator[Any]:
    import grain
    from absl import flags

    def flat_map(data: Any, function: Callable[[Any], list[Any]]) -> Any:
        transform = type("FlatMap", (grain.experimental.FlatMapTransform,), {"flat_map": staticmethod(function)})
        return grain.experimental.FlatMapIterDataset(data, transform())

    def split(texts: list[str]) -> list[Any]:  # FirstFit rejects documents that are longer than a row
        return [{"input_ids": ids[i : i + LENGTH]} for ids in tokenize(texts) for i in range(0, len(ids), LENGTH)]

    flags.FLAGS.mark_as_parsed()
    allow_threads(not workers)
    # Grain has no reader for JSON lines.
    tables = grain.MapDataset.source(files(job)).seed(0).shuffle().repeat().map(read)
    texts = tables.random_map(filter_and_shuffle).to_iter_dataset(grain.ReadOptions(0, 0))
    documents = flat_map(
        flat_map(texts, lambda texts: [texts[i : i + CHUNK] for i in range(0, len(texts), CHUNK)]), split
    )
    if packer == "ConcatThenSplit":
        rows = grain.experimental.ConcatThenSplitIterDataset(documents, length_struct={"input_ids": LENGTH})
    else:
        rows = grain.experimental.FirstFitPackIterDataset(
            documents, length_struct={"input_ids": LENGTH}, num_packing_bins=64
        )
    batches = rows.batch(BATCH).map(lambda batch: build_batch(batch["input_ids"], batch["input_ids_positions"]))
    yield from batches.mp_prefetch(grain.MultiprocessingOptions(workers, 8))


def concatenate(tokenize: Tokenize, texts: list[str]) -> dict[str, Any]:
    """Tokenize texts and concatenate them into rows of LENGTH tokens, padding the last row.

    This is needed for Hugging Face datasets, which has no built-in packing.
    """
    documents = [ids for i in range(0, len(texts), CHUNK) for ids in tokenize(texts[i : i + CHUNK])]
    lengths = np.array([len(ids) for ids in documents], np.int32)
    ids = np.concatenate([*documents, np.zeros(-lengths.sum() % LENGTH, np.int32)])
    positions = np.arange(len(ids), dtype=np.int32)
    positions[: lengths.sum()] -= np.repeat(lengths.cumsum(dtype=np.int32) - lengths, lengths)
    positions[lengths.sum() :] -= lengths.sum()
    by_row = np.minimum(positions.reshape(-1, LENGTH), np.arange(LENGTH, dtype=np.int32))
    return {"input_ids": ids.reshape(-1, LENGTH), "position_ids": by_row}


def pack_from_rows(data: Any, tokenize: Tokenize) -> Iterator[Any]:
    """Yield packed tokens and positions, using the shuffle, filter and map methods of a Hugging Face dataset."""
    good = data.shuffle(0).filter(
        lambda scores: [score >= MIN_SCORE for score in scores], input_columns="score", batched=True
    )
    rows = good.map(
        partial(concatenate, tokenize), input_columns="text", batched=True, remove_columns=data.column_names
    )
    for batch in rows.iter(4 * BATCH, drop_last_batch=True):
        yield np.stack(batch["input_ids"]), np.stack(batch["position_ids"])


def pack_from_tables(data: Any, tokenize: Tokenize) -> Iterator[Any]:
    """Read a Hugging Face dataset as Arrow tables, and filter, shuffle, tokenize and pack them in a single map."""
    import pyarrow as pa

    def pack(table: Any) -> Any:
        columns = concatenate(tokenize, filter_and_shuffle(table, np.random.default_rng(0)))
        return pa.table(
            {name: pa.FixedSizeListArray.from_arrays(column.ravel(), LENGTH) for name, column in columns.items()}
        )

    rows = data.with_format("arrow").map(pack, batched=True, batch_size=4096, remove_columns=data.column_names)
    for table in rows.iter(4 * BATCH, drop_last_batch=True):
        yield [column.combine_chunks().flatten().to_numpy().reshape(-1, LENGTH) for column in table.columns]


def datasets_batches(
    pack_rows: Callable[[Any, Tokenize], Iterator[Any]], job: Job, tokenize: Tokenize, workers: int
) -> Iterator[Any]:
    import datasets

    def read_partition(index: int, count: int) -> Iterator[Any]:
        names = np.random.default_rng(0).permutation(files(job))[index::count].tolist()
        data = datasets.load_dataset(
            "json", data_files=names, split="train", streaming=True, cache_dir=os.environ["SHARDFEED_CACHE"]
        )
        while True:
            yield from pack_rows(data, tokenize)

    return load_in_workers(read_partition, workers)


def tokenize_forever(tokenize: Tokenize, texts: list[str], chunk: int) -> None:
    for i in itertools.cycle(range(0, len(texts), chunk)):
        tokenize(texts[i : i + chunk])


def measure_tokenizer(tokenizer: GPT2, job: Job, processes: int, chunk: int) -> Iterator[Turn]:
    """Yield the tokenizer's throughput on in-memory texts. If processes is 1, the tokenizer is multithreaded."""
    allow_threads(processes == 1)
    counted = CountingTokenizer(tokenizer, Path(os.environ["SHARDFEED_CACHE"]) / "tokens")
    for file in files(job)[:processes]:
        texts = filter_and_shuffle(read(file), np.random.default_rng(0))
        multiprocessing.Process(target=tokenize_forever, args=(counted, texts, chunk), daemon=True).start()

    def wait(seconds: float) -> int:
        before = counted.total()
        while counted.total() == before:
            time.sleep(seconds)
        return counted.total() - before

    wait(job.seconds)
    while True:
        meter = Meter()
        yield {"": meter.rate(wait(2 * job.seconds), "tokens")}


def recipe(name: str, title: str, tokenizer: TrivialTokenizer | GPT2, *others: System) -> Recipe:
    systems = [
        shardfeed_system(partial(measure_tokens, shardfeed_batches, tokenizer)),
        System("Zephon", "zephon", partial(measure_tokens, zephon_batches, tokenizer), WORKERS),
        System("Grain", "grain", partial(measure_tokens, grain_batches, tokenizer), GRAIN),
        System(
            "datasets on tables",
            "datasets",
            partial(measure_tokens, partial(datasets_batches, pack_from_tables), tokenizer),
            WORKERS,
            "datasets",
        ),
        *others,
    ]
    return Recipe(name, title, systems, lambda job: (tokenizer.prepare(), raw_text(job)))


WORKERS: list[Setting] = [{"workers": 0}, {"workers": CORES}]
GRAIN: list[Setting] = [{"packer": packer, "workers": CORES} for packer in ("FirstFit", "ConcatThenSplit")]
TOKENIZER_SETTINGS: list[Setting] = [{"processes": 1, "chunk": 4 * CHUNK}, {"processes": CORES, "chunk": CHUNK}]
gpt2 = GPT2()
RECIPES = [
    recipe(
        "text",
        "raw text with GPT-2's tokenizer",
        gpt2,
        System("the tokenizer alone", "tokenizers", partial(measure_tokenizer, gpt2), TOKENIZER_SETTINGS),
    ),
    recipe(
        "text-free",
        "raw text with a free tokenizer",
        TrivialTokenizer(),
        System(
            "datasets on rows",
            "datasets",
            partial(measure_tokens, partial(datasets_batches, pack_from_rows), TrivialTokenizer()),
            WORKERS,
            "datasets",
        ),
        System(
            "shardfeed with origins",
            "shardfeed",
            partial(measure_tokens, partial(batches_with_origins, tokenize_with_inputs), TrivialTokenizer()),
            module="shardfeed",
        ),
        System(
            "shardfeed with candidates",
            "shardfeed",
            partial(measure_tokens, partial(batches_with_origins, tokenize_rows), TrivialTokenizer()),
            module="shardfeed",
        ),
    ),
]
