"""Measure DataLoader(executor=...) on a Dask cluster on loopback. Run it on idle cores.

    python3 bench/executor.py [--smoke] [cpu] [wait] [throughput] [kill] [memory]

Sleeps stand for the remote work and for the training step. --smoke runs a few batches, only to check this script.
"""

import argparse
import functools
import gc
import os
import runpy
import signal
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import dask
import distributed.utils
import psutil
import torch

import shardfeed

HELPERS = runpy.run_path(str(Path(__file__).parents[1] / "python/tests/remote/dask_cluster.py"))
Cluster = HELPERS["Cluster"]


class Batches(torch.utils.data.Dataset[torch.Tensor]):
    def __init__(self, megabytes: float = 0.064, seconds: float = 0) -> None:
        self.size, self.seconds = int(megabytes * 1e6), seconds

    def __len__(self) -> int:
        return 1_000_000

    def __getitem__(self, index: int) -> torch.Tensor:
        time.sleep(self.seconds)
        return torch.full((self.size,), index % 256, dtype=torch.uint8)


@contextmanager
def warmed_up_iterator(dataset: Batches, executor: str | None, workers: int, step: float = 0) -> Iterator[Any]:
    """Yield a DataLoader iterator after reading enough batches for all of its workers to have started."""
    with shardfeed.DataLoader(dataset, None, num_workers=workers, executor=executor) as loader:
        batches = iter(loader)
        time_batches(batches, 6 * workers, step)
        yield batches


def time_batches(batches: Iterator[object], count: int, step: float = 0) -> list[float]:
    """Return the wait in seconds for each of the next count batches, sleeping step seconds after each one."""
    seconds = []
    for _ in range(count):
        began = time.perf_counter()
        next(batches)
        seconds.append(time.perf_counter() - began)
        time.sleep(step)
    return seconds


def cpu_seconds(batches: Any) -> tuple[float, float]:
    """Return the CPU time of this process and of the iterator's first worker.

    If the loader has an executor, that worker is the process that relays batches from the cluster.
    """
    worker = psutil.Process(batches._workers[0].pid).cpu_times()
    return time.process_time(), worker.user + worker.system


def cpu(scale: float) -> None:
    count = int(100 * scale)
    with Cluster(2) as cluster:
        for megabytes in 0.064, 10, 40:
            used = []
            for executor in None, cluster.address:
                with warmed_up_iterator(Batches(megabytes), executor, 2, 0.1) as batches:
                    before = cpu_seconds(batches)
                    time_batches(batches, count, 0.1)
                    used.append([1000 * (end - start) / count for start, end in zip(before, cpu_seconds(batches))])
            (local, _), (remote, relay) = used
            print(f"cpu, {megabytes} MB: {remote:.2f} ms per batch, {remote / local:.2f} times that with local workers")
            print(f"relay's cpu, {megabytes} MB: {relay:.1f} ms per batch")


def wait(scale: float) -> None:
    with Cluster(2, 2) as cluster, warmed_up_iterator(Batches(10, 0.2), cluster.address, 4, 0.1) as batches:
        began = time.perf_counter()
        waited = sum(time_batches(batches, int(200 * scale), 0.1))
        print(f"wait, 10 MB every 100 ms: {waited / (time.perf_counter() - began):.2%}")


def throughput(scale: float) -> None:
    rounds, seconds = max(2, int(50 * scale)), 0.4
    with Cluster(4, 4, 4, 4) as cluster, warmed_up_iterator(Batches(seconds=seconds), cluster.address, 16) as batches:
        began = time.perf_counter()
        time_batches(batches, 16 * rounds)
        print(f"throughput of 16 threads: {rounds * seconds / (time.perf_counter() - began):.0%} of the ideal")


def kill(scale: float) -> None:
    with Cluster(2, 2) as cluster, warmed_up_iterator(Batches(10, 0.05), cluster.address, 4) as batches:
        os.kill(cluster.workers[0], signal.SIGKILL)
        print(f"longest pause after a kill: {max(time_batches(batches, max(16, int(100 * scale)))):.2f} s")


def shrink_task_name_cache() -> None:
    """Limit Dask's task name cache to 100 entries instead of 100,000. Dask has no setting for this."""
    original = dask.utils.key_split
    shortened = functools.lru_cache(100)(original.__wrapped__)
    for name, module in list(sys.modules.items()):
        if name.startswith(("dask", "distributed")) and vars(module).get("key_split") is original:
            vars(module)["key_split"] = shortened


def memory(scale: float) -> None:
    # Shorten Dask's bounded logs, so that they are full before the first measurement.
    logs = [
        "admin.low-level-log-length",
        "admin.system-monitor.log-length",
        "scheduler.dashboard.tasks.task-stream-length",
    ]
    shrink_task_name_cache()
    count = int(2000 * scale)
    with (
        dask.config.set({f"distributed.{name}": 100 for name in logs}),
        Cluster(2, 2) as cluster,
        warmed_up_iterator(Batches(), cluster.address, 4) as batches,
    ):
        for period in range(1, 11):
            time_batches(batches, count)
            workers = [psutil.Process(pid) for pid in cluster.workers]
            groups = {
                "relay": [psutil.Process(batches._workers[0].pid)],
                "scheduler": [psutil.Process(cluster.scheduler)],
                "workers": workers,
                "children": [child for worker in workers for child in worker.children()],
            }
            sizes = [f"{name} {sum(p.memory_info().rss for p in group) / 1e6:.1f}" for name, group in groups.items()]
            print(f"resident MB after {period * count} batches: {', '.join(sizes)}", flush=True)


def main() -> None:
    measures = {each.__name__: each for each in (cpu, wait, throughput, kill, memory)}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("measures", nargs="*", default=list(measures))
    parser.add_argument("--smoke", action="store_true")
    arguments = parser.parse_args()
    if unknown := set(arguments.measures) - set(measures):
        parser.error(f"unknown measures {sorted(unknown)}; choose from {list(measures)}")
    distributed.utils._get_ip = HELPERS["own_address"]
    # Keep the forked scheduler's garbage collector from scanning PyTorch's objects, which a real scheduler would not
    # have.
    gc.freeze()
    for name in arguments.measures:
        measures[name](0.02 if arguments.smoke else 1)


if __name__ == "__main__":
    main()
