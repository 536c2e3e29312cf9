"""Measures the loaders of other systems.

LOADERS has a function and the settings to try for each loader. The function
yields batches of the given rows forever, as lists of columns.

Streaming reads its own file format. All others read samples from memory, which
is their fastest way.
"""

import itertools
import os
import time
import warnings
from importlib.metadata import version

import numpy as np

from recipes import adapters, meter
from recipes.recipe import CORES
from samples import Samples, digest, join
from settings import best, count


def start(args, answer):
    samples = Samples(args.data)
    return tune(args, answer, LOADERS, samples, lambda order, batches: digest(samples, batches))


def tune(args, answer, loaders, samples, digest):
    """Finds the best setting of one of the loaders, and reports it."""
    package, batches_of, settings = loaders[args.peer]
    order = np.fromfile(args.order, np.int64)
    order = order[: len(order) // args.batch * args.batch].reshape(-1, args.batch)

    def begin(**setting):
        batches = batches_of(samples, order, **setting)
        next(batches)
        return timed(batches, setting), batches.close

    setting, name, each = best(begin, settings)
    batches = batches_of(samples, order, **setting)
    found = digest(order, itertools.islice(batches, args.check))
    answer(peer=args.peer, version=version(package), setting=name, seconds=each, digest=found)
    return timed(batches, setting)


def timed(batches, setting):
    # Loaders have at most 8 batches ready, or none if they have no workers.
    ahead = 0 if 0 in (setting.get("workers"), setting.get("threads")) else 8

    def run(n):
        meter.timed(batches.__next__, ahead)  # don't count batches that were ready before
        took = meter.timed(batches.__next__, n)
        time.sleep(ahead * took / n)  # let the workers fill their queues and become idle
        return took

    return run


def numpy_take(samples, order):
    """Copies rows in one thread, without a loader, and reuses the memory of a batch."""
    if samples.ragged:
        yield from map(samples.take, itertools.cycle(order))
    out = [np.empty((order.shape[1], *c.shape[1:]), c.dtype) for c in samples.columns]
    for rows in itertools.cycle(order):
        for column, to in zip(samples.columns, out):
            np.take(column, rows, axis=0, out=to, mode="clip")  # mode="raise" would copy twice
        yield out


def torch_(samples, order, workers, batched):
    import torch

    def join(rows):
        return [torch.cat(rows), torch.tensor([len(row) for row in rows])]

    columns = [list(map(torch.from_numpy, c)) if samples.ragged else torch.from_numpy(c) for c in samples.columns]
    batches, collate = order.tolist(), None
    if not batched:
        read = lambda row: [c[row] for c in columns]
        if samples.ragged:
            collate = lambda batch: join([row for row, in batch])
    elif samples.ragged:
        read = lambda rows: join([columns[0][row] for row in rows])
    else:
        batches = list(map(torch.from_numpy, order))
        read = lambda rows: [torch.index_select(c, 0, rows) for c in columns]
    return adapters.torch_batches(itertools.cycle(batches), read, workers, batched, collate)


def spdl(samples, order, threads):
    return adapters.spdl_batches(itertools.cycle(order), samples.take, threads, output_order="input")


def grain(samples, order, threads, batched):
    if batched:
        data = adapters.grain_elements(order, samples.take, threads)
    else:
        data = adapters.grain_elements(order.reshape(-1), lambda row: tuple(c[row] for c in samples.columns), threads)
        data = data.batch(order.shape[1], batch_fn=(lambda batch: join([row for row, in batch])) if samples.ragged else None)
    yield from data


def streaming(samples, order, workers):
    warnings.filterwarnings("ignore", "The given NumPy array is not writable")
    import streaming
    import streaming.base.shuffle

    def encoding(column):
        if samples.ragged:
            return f"ndarray:{column[0].dtype}"
        return f"ndarray:{column.dtype}:{','.join(map(str, column.shape[1:]))}" if column.ndim > 1 else str(column.dtype)

    directory = f"{samples.directory}/.mds"
    if not os.path.exists(f"{directory}/index.json"):
        columns = {name: encoding(c) for name, c in zip(samples.names, samples.columns)}
        with streaming.MDSWriter(out=directory, columns=columns, exist_ok=True) as out:
            for row in zip(*samples.columns):
                out.write(dict(zip(samples.names, row)))
    # A shuffle algorithm of Streaming is a function that returns all samples in
    # order.
    given = np.concatenate([order.reshape(-1), np.setdiff1d(np.arange(len(samples)), order)])
    streaming.base.shuffle.algos["given"] = lambda *_: given
    data = streaming.StreamingDataset(
        local=directory, shuffle=True, shuffle_algo="given", num_canonical_nodes=1, batch_size=order.shape[1]
    )
    loader = streaming.StreamingDataLoader(
        data,
        batch_size=order.shape[1],
        num_workers=workers,
        drop_last=True,
        persistent_workers=workers > 0,
        collate_fn=(lambda batch: join([row[samples.names[0]] for row in batch])) if samples.ragged else None,
    )
    while True:
        for batch in loader:
            yield batch if samples.ragged else [batch[name] for name in samples.names]


def dali(samples, order, copies):
    def source():
        for rows in itertools.cycle(order):
            if copies == "of rows" or samples.ragged:
                yield [[c[row] for row in rows] for c in samples.columns]
            else:
                yield [np.take(c, rows, axis=0) for c in samples.columns]

    outputs = lambda fn: fn.external_source(source=source(), num_outputs=len(samples.columns), no_copy=copies == "none")
    return adapters.dali_batches(order.shape[1], outputs)


workers = {count(w, "worker"): {"workers": w} for w in range(CORES + 1)}
threads = {count(t, "thread"): {"threads": t} for t in range(1, CORES + 1)}


def with_(settings, **more):
    return {name: setting | more for name, setting in settings.items()}


LOADERS = {
    "np.take": ("numpy", numpy_take, {"1 thread": {}}),
    "torch": ("torch", torch_, with_(workers, batched=False)),
    "torch batched": ("torch", torch_, with_(workers, batched=True)),
    "spdl": ("spdl-core", spdl, threads),
    "grain": ("grain", grain, {"0 threads": {"threads": 0, "batched": False}}),  # threads make it far slower
    "grain batched": ("grain", grain, with_({"0 threads": {"threads": 0}} | threads, batched=True)),
    "streaming": ("mosaicml-streaming", streaming, workers),
    "dali": ("nvidia-dali-cuda130", dali, {f"copies {c}": {"copies": c} for c in ("none", "of batches", "of rows")}),
}
