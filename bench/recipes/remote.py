"""The training recipe for images on S3. Each system reads its preferred format and starts with an empty cache.

The server runs on the same cores, and adds 30 ms to each request. The time includes the start.
"""

import io
import itertools
import os
import shutil
import subprocess
import tarfile
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

from . import s3
from .images import training_loader, training_transform
from .meter import Meter
from .photos import BATCH, check_training, list_images, photos
from .pinning import pin, should_pin
from .recipe import CORES, Figure, Job, Recipe, System, Turn, shardfeed_system, require
from .store import cached_on_disk


def shards(job: Job) -> list[list[tuple[Path, int]]]:
    files, shard_size = list_images(job)[:2048], job.size(128, 64)
    return [files[i : i + shard_size] for i in range(0, len(files), shard_size)]


@cached_on_disk
def tars(job: Job, folder: Path) -> None:
    for i, shard in enumerate(shards(job)):
        with tarfile.open(folder / f"{i:03}.tar", "w") as archive:
            for file, label in shard:
                for ending, content in ("jpg", file.read_bytes()), ("cls", b"%d" % label):
                    member = tarfile.TarInfo(f"{file.stem}.{ending}")
                    member.size = len(content)
                    archive.addfile(member, io.BytesIO(content))


@cached_on_disk
def chunks(job: Job, folder: Path) -> None:
    from litdata.streaming import Cache

    parts = shards(job)
    writer = Cache(str(folder), chunk_size=len(parts[0]))
    for i, (file, label) in enumerate(sample for part in parts for sample in part):
        writer[i] = {"jpg": file.read_bytes(), "cls": label}
    writer.done()
    writer.merge()


@cached_on_disk
def mds(job: Job, folder: Path) -> None:
    from streaming import MDSWriter

    parts = shards(job)
    limit = max(sum(file.stat().st_size + 64 for file, _ in part) for part in parts)
    with MDSWriter(out=str(folder), columns={"jpg": "bytes", "cls": "int"}, size_limit=limit) as writer:
        for file, label in (sample for part in parts for sample in part):
            writer.write({"jpg": file.read_bytes(), "cls": label})


def create_bucket(job: Job, folder: Path) -> str:
    """Hard-link the files in folder into a bucket on the local S3 server, and return their s3:// URL prefix."""
    if not (job.scratch / folder.name).exists():
        shutil.copytree(folder, job.scratch / folder.name / "train", copy_function=os.link)
    return f"s3://{folder.name}/train"


def measure_two_epochs(job: Job, start: Callable[[], Iterable[Any]]) -> Iterator[Turn]:
    """Create a loader by calling start, and measure two epochs. The first epoch includes the startup time."""
    want = Counter(label for shard in shards(job) for _, label in shard)
    turn: Turn = {}
    if should_pin():
        pin(range(1))  # the first pinned allocation initializes the GPU, which should not count against the loader
    before, meter = s3.sent.value, Meter()
    loader = start()
    for epoch in "first epoch", "second epoch":
        labels: list[int] = []
        for batch in loader:
            turn.setdefault("first batch", Figure(meter.seconds(), "s"))
            labels += batch["cls"].tolist()
        turn[epoch] = meter.rate(len(labels), "images")
        require(
            Counter(labels) == want,
            f"the labels of the {epoch} do not match the dataset: got {len(labels)} labels for {sum(want.values())} "
            "images",
        )
        meter = Meter()
    turn["fetched in both epochs"] = Figure((s3.sent.value - before) / 1e6, "MB")
    check_training((batch["jpg"], batch["cls"]) for batch in itertools.islice(loader, 4))
    yield turn


def decoder() -> Callable[[Any], Any]:
    transform = training_transform()
    return lambda sample: {"jpg": transform(sample["jpg"]), "cls": int(sample["cls"])}


def measure_shardfeed(job: Job) -> Iterator[Turn]:
    url, index = create_bucket(job, tars(job)), job.scratch / "tars" / "train.index"
    if not index.exists():
        env = {**os.environ, "SHARDFEED_CACHE": str(job.scratch / "indexing")}
        subprocess.run([os.environ["SHARDFEED_COMMAND"], "index", f"{url}/", "--out", index], env=env, check=True)
    return measure_two_epochs(job, lambda: training_loader(f"{url}.index", order="streaming", columns=["jpg", "cls"]))


def measure_webdataset(job: Job, workers: int, cache: bool) -> Iterator[Turn]:
    import boto3
    import webdataset
    from botocore.config import Config
    from torch.utils.data import DataLoader

    create_bucket(job, tars(job))
    sign = boto3.client(
        "s3", config=Config(signature_version="s3v4")
    ).generate_presigned_url  # presigned URLs allow curl to fetch the objects
    urls = [sign("get_object", {"Bucket": "tars", "Key": f"train/{file.name}"}) for file in sorted(tars(job).iterdir())]

    def start() -> Any:
        folder = os.environ["SHARDFEED_CACHE"] if cache else None
        data = (
            webdataset.WebDataset(urls, shardshuffle=len(urls), cache_dir=folder, empty_check=False)
            .shuffle(256)
            .map(decoder())
        )
        return DataLoader(data, BATCH, num_workers=workers, persistent_workers=True, pin_memory=should_pin())

    return measure_two_epochs(job, start)


def measure_litdata(job: Job, workers: int) -> Iterator[Turn]:
    import litdata

    url = create_bucket(job, chunks(job))
    options = {"endpoint_url": os.environ["AWS_ENDPOINT_URL"]}

    def start() -> Any:
        data = litdata.StreamingDataset(
            url, os.environ["SHARDFEED_CACHE"], shuffle=True, storage_options=options, transform=decoder()
        )
        return litdata.StreamingDataLoader(
            data, batch_size=BATCH, num_workers=workers, persistent_workers=True, pin_memory=should_pin()
        )

    return measure_two_epochs(job, start)


def measure_streaming(job: Job, workers: int) -> Iterator[Turn]:
    from streaming import StreamingDataset
    from torch.utils.data import DataLoader, default_collate

    url, decode = create_bucket(job, mds(job)), decoder()
    # If this process fetched the index, the forked workers would share its connection and mix up their shards.
    shutil.copy(mds(job) / "index.json", os.environ["SHARDFEED_CACHE"])

    def collate(samples: list[Any]) -> Any:
        return default_collate([decode(sample) for sample in samples])

    def start() -> Any:
        data = StreamingDataset(
            remote=url, local=os.environ["SHARDFEED_CACHE"], shuffle=True, shuffle_block_size=512, batch_size=BATCH
        )
        return DataLoader(
            data, BATCH, num_workers=workers, collate_fn=collate, persistent_workers=True, pin_memory=should_pin()
        )

    return measure_two_epochs(job, start)


WORKERS = [{"workers": CORES}, {"workers": 2 * CORES}]
WEBDATASET = [{"workers": n, "cache": cache} for n, cache in ((CORES, True), (CORES, False), (2 * CORES, True))]
RECIPES = [
    Recipe(
        "s3",
        "photos from S3",
        [
            shardfeed_system(measure_shardfeed),
            System("webdataset", "webdataset", measure_webdataset, WEBDATASET, "webdataset"),
            System("LitData", "litdata", measure_litdata, WORKERS, "litdata"),
            System("Streaming", "mosaicml-streaming", measure_streaming, WORKERS, "streaming"),
        ],
        photos,
        lambda job: s3.serve(job.scratch),
        cold=True,
    )
]
