"""Recipes that measure how long a training loop waits for data. A sleep simulates the model's computation.

To add a recipe, add a call to scenario to RECIPES.

Most images are tiny, so that reading dominates, and padding gives them the bytes of ImageNet's images. Grain's worker
processes aren't tried. The HTTP and S3 recipes list their files on the local disk, so they don't measure the listing of
a bucket.
"""

import importlib
import shutil
import time
import urllib.request
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import psutil

from . import mount, s3
from . import wait_data as data
from .meter import epochs, process_tree, memory, timed
from .photos import SIZE
from .recipe import Figure, Job, Recipe, Setting, System, Turn
from .user_code import use_one_thread

WORKERS = 4
STEPS, PAUSE = 64, 0.05
BEST, THREAD_POOL = "DataLoader at its best", "DataLoader with a thread pool"
# The candidate settings for the peers. For Parquet, the setting that matters is the number of processes that decode
# the files to local disk.
MOUNT_SETTINGS = {
    BEST: [{"workers": count} for count in (8, 16, 32)],
    "Grain": [{"threads": count} for count in (8, 16, 32, 64)],
}
PARQUET_SETTINGS = {
    name: [{key: 2, "num_proc": count} for count in (0, 2, 4, 8)]
    for name, key in ((BEST, "workers"), ("Grain", "threads"))
}
PROGRAMS = {"sshfs": ("sshfs",), "rclone": ("rclone", "versitygw")}  # the programs that each mount client requires
# Maps the first word of a system's name to its package.
PACKAGES = {"shardfeed": "shardfeed", "DataLoader": "torch", "Grain": "grain"}

Factory = Callable[..., Any]  # takes a folder and a setting, and returns a loader or a Dataset
# A Work runs one turn. It takes the Job, a folder, a function that counts the bytes read from the folder, and a
# setting.
Work = Callable[..., Turn]


def train(
    make: Factory,
    check: Callable[[Any], None],
    steps: int,
    pause: float,
    job: Job,
    folder: Path,
    bytes_read: Callable[[], int],
    **setting: int,
) -> Turn:
    """Time the first batch and the data stalls of the following steps.

    The total time lost is reported first, so that the search for the best setting minimizes it.
    """
    parent = psutil.Process().parent()  # included because it shares the memory pages of imported modules
    server_processes = process_tree()[1:]
    before = memory([parent, psutil.Process()]).value
    psutil.cpu_percent()
    began = time.perf_counter()
    batches = epochs(make(folder, **setting))
    batch = next(batches)
    start = time.perf_counter() - began
    turn = {"first batch": Figure(start, "s")}
    if size := bytes_read():
        turn["read before it"] = Figure(size / 1e6, "MB")
    turn["wait"] = measure_stalls(batch, batches, check, job.size(steps, 2), pause)
    lost = start + (time.perf_counter() - began - start) * turn["wait"].value / 100
    turn["busy cores"] = Figure(psutil.cpu_percent(), "%")
    turn["memory"] = Figure(
        memory([parent, *(each for each in process_tree() if each not in server_processes)]).value - before, "MB"
    )
    return {"lost": Figure(lost, "s"), **turn}


def measure_stalls(
    batch: Any, batches: Iterator[Any], check: Callable[[Any], None], steps: int, pause: float
) -> Figure:
    """Simulate training steps starting with batch, and return the percentage of time spent waiting for data."""
    waited = 0.0
    began = time.perf_counter()
    for _ in range(steps):
        time.sleep(max(0, pause - timed(partial(check, batch), 1)))
        asked = time.perf_counter()
        batch = next(batches)
        waited += time.perf_counter() - asked
    return Figure(100 * waited / (time.perf_counter() - began), "%")


def index(job: Job, folder: Path, bytes_read: Callable[[], int]) -> Turn:
    file = job.scratch / "photos.index"
    seconds = timed(partial(data.command, "index", folder, "--out", file), 1)
    file.unlink()
    return {"": Figure(seconds, "s")}


def loader(size: int, folder: Path, pattern: str = "", **options: Any) -> Any:
    import shardfeed

    return shardfeed.Loader(folder / pattern, size, **options)


def dataloader(
    module: str, dataset: Factory, size: int, folder: Path, workers: int | str = WORKERS, **options: int
) -> Any:
    return importlib.import_module(module).DataLoader(
        dataset(folder, **options), size, shuffle=True, num_workers=workers
    )


def grain_loader(dataset: Factory, size: int, folder: Path, threads: int, **options: int) -> Any:
    import grain

    batches = (
        grain.MapDataset.source(dataset(folder, **options))
        .shuffle(0)
        .to_iter_dataset(grain.ReadOptions(threads))
        .batch(size)
    )
    # Without prefetching, the training loop would stack the rows itself.
    return grain.experimental.ThreadPrefetchIterDataset(batches, prefetch_buffer_size=4)


def peers(dataset: Factory, size: int) -> dict[str, Factory]:
    pytorch = partial(dataloader, "torch.utils.data", dataset, size)
    return {"DataLoader": pytorch, BEST: pytorch, "Grain": partial(grain_loader, dataset, size)}


def loops(
    dataset: Factory, size: int, check: Callable[[Any], None], options: dict[str, Any] | None = None, **setting: Any
) -> dict[str, Work]:
    """Return a training loop over dataset for each system, keyed by system name.

    If options is set, shardfeed reads the files directly, using a Loader with those options. Otherwise it uses its
    DataLoader, configured by setting.
    """
    loaders: dict[str, Factory] = {
        "shardfeed": partial(dataloader, "shardfeed", dataset, size, **setting)
        if options is None
        else partial(loader, size, **options),
        **peers(dataset, size),
    }
    return {name: partial(train, make, check, STEPS, PAUSE) for name, make in loaders.items()}


def read_ahead_loops(dataset: type[data.FileImages], full_size: bool = False, pause: float = PAUSE) -> dict[str, Work]:
    """Return a training loop over dataset for each system. Only shardfeed's uses the read_ahead decorator."""
    plain, size = partial(dataset, full_size=full_size), data.IMAGE_BATCH
    marked = partial(data.with_read_ahead, dataset, full_size=full_size)
    pooled = partial(data.ThreadPoolImages, plain)
    loaders: dict[str, Factory] = {
        "shardfeed": partial(dataloader, "shardfeed", marked, size, workers=2),
        **peers(plain, size),
        THREAD_POOL: partial(dataloader, "torch.utils.data", pooled, size, workers=2, threads=16),
    }
    check = partial(data.check_images, side=SIZE if full_size else data.SIDE)
    return {name: partial(train, make, check, STEPS, pause) for name, make in loaders.items()}


def scenario(
    name: str,
    title: str,
    write: Callable[[Job, Path], None],
    works: dict[str, Work],
    settings: dict[str, list[Setting]] = MOUNT_SETTINGS,
    mounted: bool = True,
    client: str = "",
) -> Recipe:
    """Return a recipe that generates a directory with write, and runs each system in works on it.

    If mounted is true, the directory is accessed through a slow mount. client selects a real file system client
    ("sshfs" or "rclone") instead of the simulated one.
    """
    flags = mount.FLAGS
    if client:
        name += f"-{client}"
        flags += f" -client {client}"

    def prepare(job: Job) -> None:
        for program in PROGRAMS.get(client, ()):
            if not shutil.which(program, path=mount.PATH):
                # ImportError skips the recipe, as for a missing package.
                raise ImportError(f"required program {program} is not installed", name=program)
        if mounted:
            mount.build(job)
        (job.scratch / "data").mkdir()
        write(job, job.scratch / "data")

    def run(work: Work, job: Job, **setting: int) -> Iterator[Turn]:
        from shardfeed import DataLoader  # noqa: F401  (it is imported at its first use, and imports aren't timed)

        use_one_thread()
        if mounted:
            with mount.mounted(job, job.scratch / "data", flags) as (view, bytes_read):
                yield work(job, view, bytes_read, **setting)
        else:
            yield work(job, job.scratch / "data", lambda: 0, **setting)

    if data.SCALE != 1:
        title += f", times {data.SCALE}"
    if mounted:
        title += f" on a mount ({flags})"
    systems = []
    for system, work in works.items():
        package = PACKAGES[system.split()[0]]
        systems.append(System(system, package, partial(run, work), settings.get(system, [{}]), module=package))
    return Recipe(f"wait-{name}", title, systems, prepare, cold=True, needs=("datasets",), trials=1)


def download_scenario(
    name: str, title: str, write: Callable[[Job, Path], None], works: dict[str, Work], boto3: bool = False
) -> Recipe:
    """Return a recipe that generates a directory with write, and serves it from a local HTTP server."""

    def run(work: Work, job: Job, folder: Path, bytes_read: Callable[[], int], **setting: int) -> Turn:
        with s3.serve_minimal(folder):
            # Do the client libraries' one-time setup now, so that it is excluded from the timing, like imports.
            urllib.request.install_opener(urllib.request.build_opener())
            if boto3:
                importlib.import_module("boto3").client("s3")
            return work(job, folder, bytes_read, **setting)

    served: dict[str, Work] = {system: partial(run, work) for system, work in works.items()}
    recipe = scenario(name, f"{title} ({1000 * s3.DELAY:.0f} ms per request)", write, served, mounted=False)
    return replace(recipe, needs=(*recipe.needs, "boto3")) if boto3 else recipe


photos = partial(loops, data.image_folder, data.IMAGE_BATCH, data.check_images)
rows = partial(loops, size=data.ROW_BATCH, check=data.check_rows, options={"pad": {"input_ids": 0}})
FLAT = {"pattern": "*.bin", "token_type": "uint16"}
PHOTOS = partial(data.write_images, 4096, padding=110_000)
PARQUET = rows(data.cached_parquet)
INTERLEAVED = {
    "shardfeed interleaved": rows(data.cached_parquet, options={"pad": {"input_ids": 0}, "order": "interleaved"})[
        "shardfeed"
    ]
}
ON_ALL_MOUNTS = [
    partial(scenario, "imagefolder", "ImageFolder", PHOTOS, photos()),
    partial(
        scenario,
        "own",
        "a Dataset that opens photos",
        PHOTOS,
        loops(data.CustomImages, data.IMAGE_BATCH, data.check_images, workers="auto"),
    ),
    partial(
        scenario,
        "arrow",
        "0.5 GB of Arrow",
        partial(data.write_tables, "arrow"),
        rows(partial(data.mapped_arrow, "open_stream")),
    ),
    partial(scenario, "tokens", "1 GiB of tokens", data.write_tokens, rows(data.mapped_tokens, options=FLAT)),
    partial(scenario, "parquet", "Parquet", partial(data.write_tables, "parquet"), PARQUET, PARQUET_SETTINGS),
]
local = partial(scenario, settings=PARQUET_SETTINGS, mounted=False)
READ_AHEAD = [
    scenario("ahead", "read_ahead", PHOTOS, read_ahead_loops(data.FileImages), client="sshfs"),
    download_scenario("ahead-http", "read_ahead with urllib", PHOTOS, read_ahead_loops(data.HTTPImages)),
    scenario(
        "ahead-photos",
        "read_ahead for full-size photos",
        data.write_full_size_images,
        read_ahead_loops(data.FileImages, full_size=True, pause=0.1),
        client="sshfs",
    ),
    download_scenario(
        "ahead-photos-s3",
        "read_ahead for full-size photos with boto3",
        data.write_full_size_images,
        read_ahead_loops(data.S3Images, full_size=True, pause=0.15),
        boto3=True,
    ),
]
RECIPES = [
    *(make(client=client) for client in ("", "sshfs", "rclone") for make in ON_ALL_MOUNTS),
    *READ_AHEAD,
    scenario("shards", "0.5 GB of shards", data.write_shards, rows(partial(data.mapped_arrow, "open_file"))),
    local("parquet-local", "local Parquet", partial(data.write_tables, "parquet"), PARQUET),
    local(
        "parquet-large",
        "3 GB of local Parquet",
        partial(data.write_tables, "parquet", files=192),
        {**PARQUET, **INTERLEAVED},
    ),
    scenario("listing", "13,000 photos", partial(data.write_images, 13_000), photos({"image_size": data.SIDE})),
    scenario("index", "indexing 13,000 photos", partial(data.write_images, 13_000), {"shardfeed": index}),
]
