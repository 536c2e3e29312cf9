"""Recipes in the "waits" group that test how a loader adapts its prefetch depth, worker count and memory use.

Most recipes also show shardfeed without the feature. Use an idle machine: "auto" needs free cores, and the shared
memory of other programs counts. Without an accelerator, wait-pinned uses the tests' stand-in for CUDA, which omits the
cost of a real driver.
"""

import multiprocessing
import os
import pkgutil
import runpy
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import psutil

from . import wait_data as data
from .meter import Meter, consume, epochs, measure_throughput
from .recipe import CORES, Figure, Job, Turn, require
from .runner import Failure
from .user_code import use_one_thread
from .waits import WORKERS, Factory, Work, local, scenario, measure_stalls

SOURCE = Path(__file__).resolve().parents[2]
LOADER, SHARDFEED, TORCH = "shardfeed:Loader", "shardfeed:DataLoader", "torch.utils.data:DataLoader"
EPOCH_STEPS = 24  # number of steps in a short epoch
FIXED_COUNTS = sorted({max(1, CORES // 2), CORES, 2 * CORES})


def shuffled(
    loader_name: str, dataset: Any, size: int = data.NUMBER_BATCH, workers: int | str = WORKERS, **options: Any
) -> Any:
    return pkgutil.resolve_name(loader_name)(
        dataset, size, shuffle=True, drop_last=True, num_workers=workers, **options
    )


def warm_up(job: Job, loader: Any, seconds: int, step: Callable[[Any], object]) -> Iterator[Any]:
    """Call step on the first batch and then for the given number of seconds. Return the remaining batches."""
    batches = epochs(loader)
    step(next(batches))
    consume(map(step, batches), job.size(seconds, 0))
    return batches


def loop(
    dataset: Factory,
    loader_name: str,
    steps: int,
    warm: int = 1,
    pause: float = 0.05,
    check: Callable[[Any], None] = data.check_numbers,
    by_number: bool = False,
    **options: Any,
) -> Work:
    """Return a function that runs a simulated training loop and measures its data stalls.

    warm is the length of the untimed warm-up in seconds. If by_number is true, the loop uses DataLoader.batches.
    """

    def work(job: Job, folder: Path, *_: object) -> Turn:
        loader = shuffled(loader_name, dataset(folder), **options)
        batches = warm_up(job, loader.batches(seed=0) if by_number else loader, warm, lambda batch: time.sleep(pause))
        return {"wait": measure_stalls(next(batches), batches, check, job.size(steps, 2), pause)}

    return work


def io_bound_loops(dataset: Factory, **options: Any) -> dict[str, Work]:
    """Return a training loop over an I/O-bound Dataset for each system, keyed by system name.

    Loaders with a fixed worker count need no time to adapt, so their loops are shorter.
    """
    return {
        "shardfeed": loop(dataset, SHARDFEED, 80, warm=10, workers="auto", **options),
        f"shardfeed with {WORKERS} workers": loop(dataset, SHARDFEED, 20, **options),
        "DataLoader": loop(dataset, TORCH, 20, **options),
    }


def build_go(job: Job, folder: Path, program: str = "slowsamples") -> None:
    try:
        subprocess.run(["go", "build", "-o", folder.resolve(), f"./bench/{program}"], cwd=SOURCE, check=True)
    except (OSError, subprocess.CalledProcessError) as error:
        raise Failure(f"failed to build bench/{program}: {error}") from error


def go_loops(ranks: int) -> dict[str, Work]:
    def work(flags: list[str], job: Job, folder: Path, *_: object) -> Turn:
        short = ["-warm=1", "-steps=2"] if job.tiny else []
        output = subprocess.check_output([folder / "slowsamples", f"-ranks={ranks}", *flags, *short])
        return {"wait": Figure(float(output), "%")}

    return {"shardfeed": partial(work, []), "shardfeed with Prefetch 32": partial(work, ["-prefetch=32", "-warm=32"])}


def best_speed(loader_name: str, counts: list[Any], warm: int, job: Job, *_: object) -> Turn:
    """Measure a CPU-bound Dataset with each worker count in counts, and return the highest throughput."""

    def speed(workers: int | str) -> Figure:
        batches = warm_up(
            job, shuffled(loader_name, data.Numbers(data.compute), workers=workers), warm, data.check_numbers
        )
        meter = Meter()
        count = consume(map(data.check_numbers, batches), job.size(2, 0), 2 * CORES)
        return meter.rate(count * data.NUMBER_BATCH, "rows")

    return {"": max(map(speed, counts), key=lambda figure: figure.value)}


def idle_memory(loader_name: str, job: Job, folder: Path, *_: object) -> Turn:
    """Measure the shared memory that a loader holds while its persistent workers are idle.

    This uses the system-wide total, because per-process statistics omit pages that are not mapped.
    """
    before = psutil.virtual_memory().shared
    loader = shuffled(loader_name, data.image_folder(folder, 224), 16, job.size(16, 2), persistent_workers=True)
    for batch in loader:
        data.check_images(batch, 16, 224)
    time.sleep(job.size(2, 0))
    return {"": Figure((psutil.virtual_memory().shared - before) / 1e6, "MB")}


def measure_annotations(loader_name: str, workers: int | str, job: Job, *_: object) -> Turn:
    """Measure data stalls and peak worker memory for a Dataset backed by a list of dicts.

    With workers="auto", the workers' memory is limited to 200 MiB.
    """
    os.environ["SHARDFEED_WORKER_BYTES"] = str(200 << 20)
    notes: list[dict[str, Any]] = [
        {"file": f"{row}.jpg", "box": [row + 0.5, row + 1.5]} for row in range(job.size(160_000, 1600))
    ]

    def read(number: int) -> None:
        require(len(notes[number]["file"]) + notes[number]["box"][0] > 0, "an annotation is wrong")
        time.sleep(0.002)

    batches = warm_up(
        job,
        shuffled(loader_name, data.Numbers(read, len(notes) // data.NUMBER_BATCH), workers=workers),
        10,
        lambda batch: time.sleep(0.015),
    )
    waits, sizes = [], []
    for _stretch in range(job.size(10, 1)):
        waits.append(measure_stalls(next(batches), batches, data.check_numbers, job.size(60, 2), 0.015).value)
        children = psutil.Process().children(recursive=True)
        sizes.append(sum(map(private_bytes, children)))
    return {"wait": Figure(sum(waits) / len(waits), "%"), "workers' memory": Figure(max(sizes) / 1e6, "MB")}


def private_bytes(process: psutil.Process) -> int:
    with suppress(psutil.Error):  # the worker may have just been replaced
        return int(process.memory_full_info().uss)
    return 0


def pinned_speed(loader_name: str, job: Job) -> Figure:
    import torch

    use_one_thread()
    rows = torch.from_numpy(data.token_rows(job.size(19_200, 512), 784, "int32"))
    loader = shuffled(
        loader_name,
        torch.utils.data.TensorDataset(rows.float(), torch.arange(len(rows))),
        data.ROW_BATCH,
        0,
        pin_memory=True,
    )
    for values, labels in loader:
        require(values.is_pinned() and labels.is_pinned(), "the batches are not pinned")
        require(torch.equal(values.int(), rows[labels]), "the rows do not match their labels")
        data.check_rows({"values": values.int()})
    return next(measure_throughput(job, epochs(loader), data.ROW_BATCH, "rows"))[""]


def measure_pinning(loader_name: str, job: Job, folder: Path, *_: object) -> Turn:
    import torch

    if torch.accelerator.is_available():
        return {"on an accelerator": pinned_speed(loader_name, job)}
    if not (torch.version.cuda or "").startswith("13."):
        raise Failure("no accelerator is available, and the simulated accelerator requires PyTorch built for CUDA 13")
    try:
        library = runpy.run_path(str(SOURCE / "python/tests/gpu/standin.py"))["build"](folder)
    except (OSError, subprocess.CalledProcessError) as error:
        raise Failure(
            f"no accelerator is available, and g++ failed to build the simulated accelerator: {error}"
        ) from error
    os.environ["LD_PRELOAD"] = str(library)  # takes effect only in a newly started interpreter
    os.environ.pop("CUDA_VISIBLE_DEVICES", None)
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        return {"on a stand-in for CUDA": pool.submit(pinned_speed, loader_name, job).result()}


def for_both_loaders(work: Callable[..., Turn]) -> dict[str, Work]:
    return {"shardfeed": partial(work, SHARDFEED), "DataLoader": partial(work, TORCH)}


def no_files(job: Job, folder: Path) -> None:
    """Do nothing. Used as the setup step for Datasets that generate their rows in memory."""


# In these two loops, 4 workers are busy for 80 % of the time.
slow_samples = partial(loop, lambda folder: data.Numbers(data.sleep_unevenly), steps=160, pause=0.04)
short_epochs = partial(loop, lambda folder: data.Numbers(data.sleep_for(0.005), EPOCH_STEPS), steps=3 * EPOCH_STEPS)
SLOW_SAMPLES = {
    "shardfeed": slow_samples(LOADER, warm=4, persistent_workers=True),
    'shardfeed DataLoader with "auto"': slow_samples(SHARDFEED, warm=4, workers="auto"),
    f"shardfeed DataLoader with {WORKERS} workers": slow_samples(SHARDFEED),
    "DataLoader": slow_samples(TORCH),
}
SLEEPING = io_bound_loops(lambda folder: data.Numbers(data.sleep_for(0.015)))
OPENING = io_bound_loops(data.CustomImages, size=data.IMAGE_BATCH, check=data.check_images)
SHORT_EPOCHS = {
    "shardfeed": short_epochs(LOADER, overlap_epochs=True),
    "shardfeed without overlap_epochs": short_epochs(LOADER, persistent_workers=True),
    "shardfeed DataLoader with batches()": short_epochs(SHARDFEED, by_number=True, persistent_workers=True),
    "shardfeed DataLoader without batches()": short_epochs(SHARDFEED, persistent_workers=True),
    "DataLoader": short_epochs(TORCH, persistent_workers=True),
}
COMPUTING: dict[str, Work] = {
    "shardfeed": partial(best_speed, SHARDFEED, ["auto"], 5),
    "shardfeed with the best fixed count": partial(best_speed, SHARDFEED, FIXED_COUNTS, 1),
    "DataLoader": partial(best_speed, TORCH, FIXED_COUNTS, 1),
}
ANNOTATIONS: dict[str, Work] = {
    "shardfeed": partial(measure_annotations, SHARDFEED, "auto"),
    "DataLoader": partial(measure_annotations, TORCH, 6),
}
RECIPES = [
    local("go-1", "slow samples in Go, 1 rank", build_go, go_loops(1)),
    local("go-8", "slow samples in Go, 8 ranks", build_go, go_loops(8)),
    local("slow-samples", "slow samples, with Loader", no_files, SLOW_SAMPLES),
    local("sleeping", '"auto" for a Dataset that sleeps', no_files, SLEEPING),
    scenario("opening", '"auto" for a Dataset that opens files', partial(data.write_images, 13_000), OPENING),
    local("epochs", "short epochs, with overlap_epochs", no_files, SHORT_EPOCHS),
    local("computing", '"auto" for a Dataset that computes', no_files, COMPUTING),
    local("annotations", '"auto" for a list of annotations', no_files, ANNOTATIONS),
    local(
        "idle-memory",
        "shared memory of 16 idle workers",
        partial(data.write_images, 2048),
        for_both_loaders(idle_memory),
    ),
    local("pinned", "a pinned TensorDataset", no_files, for_both_loaders(measure_pinning)),
]
