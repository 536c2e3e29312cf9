"""Data preparation recipes, which read rows, filter or split them, and write the result.

Each turn begins with an empty cache, and ends with Arrow files on disk. The source has several hard links to each file,
so that starting the processes is a small part of a turn.
"""

import json
import os
import shutil
import tempfile
import threading
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from .meter import Meter, memory
from .photos import CLASSES, photos
from .recipe import CORES, Figure, Job, Recipe, System, Turn, shardfeed_system, require
from .store import cached_on_disk
from .texts import MIN_SCORE, document, vocabulary

FILES = 8
COPIES = 3  # copies of each file, so that a turn lasts several seconds and process startup is negligible
DROPPED_CLASS = 3
PIECE_LENGTH = 1000  # documents are split into pieces of this many characters
MEMORY_FILES = 2
GROWTH = 10  # factor by which the memory recipe multiplies the number of rows

Row = dict[str, Any]


@cached_on_disk
def photo_parquet(job: Job, folder: Path) -> None:
    """Write the images and their class names as Parquet files, in the format that Hugging Face datasets uploads."""
    import pyarrow as pa
    import pyarrow.parquet as pq

    features = {
        "image": {"_type": "Image"},
        "label": {"names": [f"class {k}" for k in range(CLASSES)], "_type": "ClassLabel"},
    }
    files = sorted(photos(job).glob("*/*"), key=lambda file: file.name)
    for i in range(FILES):
        share = files[i * len(files) // FILES : (i + 1) * len(files) // FILES]
        table = pa.table(
            {
                "image": [{"bytes": file.read_bytes(), "path": file.name} for file in share],
                "label": [int(file.parent.name) for file in share],
            }
        )
        pq.write_table(
            table.replace_schema_metadata({"huggingface": json.dumps({"info": {"features": features}})}),
            folder / f"{i}.parquet",
            100,
        )


@cached_on_disk
def web_text(job: Job, folder: Path) -> None:
    """Write documents as JSON lines, each with a nested metadata object."""
    rng, words, rows_per_file = np.random.default_rng(0), vocabulary(), job.size(12_000, 200)
    for i in range(FILES):
        with open(folder / f"{i}.jsonl", "w") as file:
            for number in range(i * rows_per_file, (i + 1) * rows_per_file):
                row = document(rng, words, number)
                row["metadata"] = {
                    "url": f"https://example.org/{number}",
                    "language": "en",
                    "score": row.pop("score"),
                    "tags": ["web", words[number % 999]],
                }
                print(json.dumps(row), file=file)


def link_copies(files: Sequence[Path], folder: Path, copies: int, link: Callable[[Path, Path], None]) -> None:
    """Create folder and fill it with the given number of links to each file. link is os.link or os.symlink."""
    folder.mkdir()
    for copy in range(copies):
        for file in files:
            link(file, folder / f"{copy}-{file.name}")


def link_source(job: Job, files: Path) -> None:
    """Create the benchmark's input directory, with COPIES hard links to each file in the directory files."""
    link_copies(list(files.iterdir()), job.scratch / "source", COPIES, os.link)


def prepare_text(job: Job) -> None:
    piece_count(job)
    link_source(job, web_text(job))


def filter_by_label(row: Row) -> Row | None:
    return None if row["label"] == DROPPED_CLASS else row


def split_document(row: Row) -> list[Row]:
    if row["metadata"]["score"] < MIN_SCORE:
        return []
    text = row["text"]
    return [{**row, "text": text[at : at + PIECE_LENGTH]} for at in range(0, len(text), PIECE_LENGTH)]


def split_rows(rows: list[Row]) -> list[Row]:
    return [piece for row in rows for piece in split_document(row)]


def split_columns(batch: dict[str, list[Any]]) -> dict[str, list[Any]]:
    """Like split_document, but for a batch of columns, which is the fastest form for Hugging Face datasets."""
    ids, texts, metadata = [], [], []
    for number, text, row_metadata in zip(batch["id"], batch["text"], batch["metadata"]):
        if row_metadata["score"] >= MIN_SCORE:
            for at in range(0, len(text), PIECE_LENGTH):
                ids.append(number)
                texts.append(text[at : at + PIECE_LENGTH])
                metadata.append(row_metadata)
    return {"id": ids, "text": texts, "metadata": metadata}


def photos_shardfeed(job: Job, folder: Path, workers: int) -> int:
    import shardfeed

    return shardfeed.write(folder / "out", job.scratch / "source", transform=filter_by_label, num_workers=workers)


def photos_datasets(job: Job, folder: Path, workers: int) -> int:
    data = load_hf_dataset("parquet", job.scratch / "source", folder, workers)
    data = data.filter(lambda labels: [label != DROPPED_CLASS for label in labels], input_columns="label", batched=True)
    data.save_to_disk(folder / "out", num_proc=workers or None)
    return len(data)


def text_shardfeed(job: Job, folder: Path, workers: int, batched: bool = True) -> int:
    import shardfeed

    stream = shardfeed.Stream(job.scratch / "source", split_rows if batched else split_document, batched=batched)
    return shardfeed.write(folder / "out", stream, num_workers=workers)


def text_datasets(job: Job, folder: Path, workers: int) -> int:
    """Filter and split the documents with Hugging Face datasets, and return the number of output rows.

    There is no separate save step: the output stays in the cache files that map writes.
    """
    return len(
        load_hf_dataset("json", job.scratch / "source", folder, workers).map(
            split_columns, batched=True, num_proc=workers or None
        )
    )


def load_hf_dataset(kind: str, source: Path, folder: Path, workers: int) -> Any:
    import datasets

    datasets.disable_progress_bars()
    files = sorted(map(str, source.iterdir()))
    return datasets.load_dataset(
        kind, data_files=files, split="train", cache_dir=str(folder / "cache"), num_proc=workers or None
    )


def total_size(files: Iterator[Path]) -> int:
    return sum(file.stat().st_size for file in files)


def measure_image_write(write: Callable[..., int], job: Job, workers: int) -> Iterator[Turn]:
    files = COPIES * list(photos(job).glob("*/*"))
    wanted = [file for file in files if int(file.parent.name) != DROPPED_CLASS]
    with tempfile.TemporaryDirectory(dir=job.scratch) as folder:
        meter = Meter()
        rows = write(job, Path(folder), workers)
        speed = meter.rate(len(files), "images")
        require(rows == len(wanted), "the photos are not filtered")
        growth = total_size(Path(folder, "out").iterdir()) / total_size(iter(wanted))
    yield {"": speed, "output over the kept bytes": Figure(100 * growth, "%")}


def measure_text_write(write: Callable[..., int], job: Job, workers: int) -> Iterator[Turn]:
    with tempfile.TemporaryDirectory(dir=job.scratch) as folder:
        meter = Meter()
        rows = write(job, Path(folder), workers)
        speed = meter.rate(COPIES * FILES * job.size(12_000, 200), "documents")
    require(
        rows == COPIES * int(piece_count(job).joinpath("count").read_text()), "the documents are not filtered and split"
    )
    yield {"": speed}


@cached_on_disk
def piece_count(job: Job, folder: Path) -> None:
    lines = (line for file in web_text(job).iterdir() for line in file.read_text().splitlines())
    (folder / "count").write_text(str(sum(len(split_document(json.loads(line))) for line in lines)))


def peak_memory(source: Path, copies: int, transform: Callable[[Row], Any], job: Job) -> Figure:
    """Return the peak memory use of shardfeed.write.

    The input consists of the first MEMORY_FILES files in source, each repeated copies times.
    """
    import shardfeed

    folder = Path(tempfile.mkdtemp(dir=job.scratch))
    link_copies(sorted(source.iterdir())[:MEMORY_FILES], folder / "in", copies, os.symlink)
    samples, done = [memory()], threading.Event()

    def watch() -> None:
        while not done.wait(0.1):
            samples.append(memory())

    watcher = threading.Thread(target=watch)
    watcher.start()
    try:
        shardfeed.write(folder / "out", shardfeed.Stream(folder / "in"), transform=transform, num_workers=CORES)
    finally:
        done.set()
        watcher.join()
        shutil.rmtree(folder)
    return max(samples, key=lambda figure: figure.value)


def measure_write_memory(job: Job) -> Iterator[Turn]:
    works = {"photos": (photo_parquet(job), filter_by_label), "text": (web_text(job), split_document)}
    yield {
        f"{name} ×{copies}": peak_memory(source, copies, transform, job)
        for name, (source, transform) in works.items()
        for copies in (1, GROWTH)
    }


def system(
    name: str, turns: Callable[..., Iterator[Turn]], write: Callable[..., int], workers: Sequence[int] = (0, CORES)
) -> System:
    package = name.split()[0]
    return System(name, package, partial(turns, write), [{"workers": count} for count in workers], package)


PHOTOS = [
    system("shardfeed", measure_image_write, photos_shardfeed),
    system("datasets", measure_image_write, photos_datasets),
]
TEXT = [
    system("shardfeed", measure_text_write, text_shardfeed, [CORES]),
    system("shardfeed by rows", measure_text_write, partial(text_shardfeed, batched=False), [CORES]),
    system("datasets on all cores", measure_text_write, text_datasets, [CORES]),
    system("datasets in one process", measure_text_write, text_datasets, [0]),
]
RECIPES = [
    Recipe(
        "write-photos",
        "filter Parquet with photos by label",
        PHOTOS,
        lambda job: link_source(job, photo_parquet(job)),
        cold=True,
    ),
    Recipe("write-text", "filter and split JSON lines with metadata", TEXT, prepare_text, cold=True),
    Recipe(
        "write-memory",
        "memory of write",
        [shardfeed_system(measure_write_memory)],
        lambda job: (photo_parquet(job), web_text(job)),
        cold=True,
        spawn=True,
    ),
]
