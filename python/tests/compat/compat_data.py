"""Datasets for test_compat.py. Each function writes files to a folder and returns the data for a Loader.

Shard boundaries depend on file sizes, so don't change what these functions write.
"""

import io
import os
import tarfile

import pytest

UNEVEN = [30, 7, 1, 52, 19]  # the number of rows in each file
MANY = [1 + i * i % 3 for i in range(2600)]


def ranges(sizes):
    """Yield a file name and a range of consecutive row IDs for each row count in sizes."""
    first = 0
    for i, size in enumerate(sizes):
        yield f"{i:05}", range(first, first + size)
        first += size


def parquet(folder, sizes, group, width=4):
    pa, pq = pytest.importorskip("pyarrow"), pytest.importorskip("pyarrow.parquet")
    plain = {"compression": "none", "use_dictionary": False, "write_statistics": False}  # so that sizes are predictable
    for name, ids in ranges(sizes):
        table = pa.table({"id": ids, "text": ["x" * width] * len(ids)})
        pq.write_table(table, folder / f"{name}.parquet", row_group_size=group, **plain)
    return folder


def jsonl(folder, sizes, width=4):
    for name, ids in ranges(sizes):
        with open(folder / f"{name}.jsonl", "w") as file:
            file.writelines(f'{{"id": {i}, "text": "{"x" * (width + i % 7)}"}}\n' for i in ids)
    return folder


def csv(folder, sizes):
    for name, ids in ranges(sizes):
        (folder / f"{name}.csv").write_text("id,half\n" + "".join(f"{i},{i / 2}\n" for i in ids))
    return folder


def tar(folder, sizes, width=4, gzip=False):
    suffix, options = (".tar.gz", {"mode": "w:gz", "compresslevel": 0}) if gzip else (".tar", {"mode": "w"})
    for name, ids in ranges(sizes):
        with tarfile.open(folder / (name + suffix), format=tarfile.USTAR_FORMAT, **options) as archive:
            for i in ids:
                for column, content in ("cls", b"%d" % i), ("bin", bytes(width + i % 7)):
                    member = tarfile.TarInfo(f"{i:06}.{column}")
                    member.size = len(content)
                    archive.addfile(member, io.BytesIO(content))
    return folder


def images(folder, count, size):
    """Write count 1x1 PNG images whose color encodes their index, each zero-padded to about size bytes."""
    image = pytest.importorskip("PIL.Image")
    classes = [folder / name for name in ("oak", "Elm", "ash")]
    for place in classes:
        place.mkdir()
    for i in range(count):
        name = classes[i % 3] / f"{i}.png"
        image.new("RGB", (1, 1), (i % 256, i // 256, 0)).save(name)
        os.truncate(name, size + i % 7)
    return folder


def selected(folder, rows, first_text=1):
    """Save a 100-row Hugging Face dataset as four files, reload it, and select the given rows.

    The datasets library starts a shard every 500 MB, and estimates sizes from the mean row size. A long first row
    therefore splits even a small selection into several shards.
    """
    datasets = pytest.importorskip("datasets")
    whole = datasets.Dataset.from_dict({"id": list(range(100)), "text": ["x" * first_text] + ["y"] * 99})
    whole.save_to_disk(str(folder), num_shards=4)
    return datasets.load_from_disk(str(folder)).select(rows)


# The "large" datasets exceed 128 MiB, the size above which a file is split if its format allows that.
# Small files, except tar files, are grouped into shards of up to a thousandth of the dataset.
DATA = {
    "parquet": lambda folder: parquet(folder, UNEVEN, group=16),
    "parquet-joined": lambda folder: parquet(folder, [1, 2, 1] * 20 + [4600], group=4600, width=4096),
    "parquet-large": lambda folder: parquet(folder, [2200, 5], group=2200, width=1 << 16),
    "jsonl": lambda folder: jsonl(folder, UNEVEN),
    "jsonl-joined": lambda folder: jsonl(folder, MANY),
    "jsonl-large": lambda folder: jsonl(folder, [2200, 5], width=1 << 16),
    "csv": lambda folder: csv(folder, UNEVEN),
    "tar": lambda folder: tar(folder, UNEVEN),
    "tar-small": lambda folder: tar(folder, [1] * 20 + [2600], width=7000),
    "tar-large": lambda folder: tar(folder, [550, 5], width=1 << 18),
    "tar-gzip-large": lambda folder: tar(folder, [550, 5], width=1 << 18, gzip=True),
    "images": lambda folder: images(folder, 2500, size=100),
    "images-large": lambda folder: images(folder, 2200, size=1 << 17),
    "select": lambda folder: selected(folder, range(99, 0, -2)),
    "select-range": lambda folder: selected(folder, range(10, 90)),
    "select-large": lambda folder: selected(folder, [1 + i * 7 % 99 for i in range(3001)], first_text=40_000_000),
}
