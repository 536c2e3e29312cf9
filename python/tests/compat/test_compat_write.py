"""A write job that an earlier release left unfinished, in a folder or a bucket, resumes with the same rows.

A job of the format versions 1 to 3 is recomputed instead, unless it is finished.

The fixtures were written by earlier releases: see internal/compat/testdata/record.
If a test fails, change the code, not the fixtures.
"""

import copy
import json
import os
import pathlib
import random
import shutil
import subprocess
import sys
import tempfile
import warnings
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future
from datetime import date
from decimal import Decimal
from functools import partial
from typing import Any

import pytest
from stores import KEY, SECRET, S3Bucket, s3, versitygw  # noqa: F401
from test_compat import RELEASES, distinct, record, released_case
from test_compat_datasets import digest

import shardfeed
from shardfeed import _command

pytestmark = pytest.mark.filterwarnings("ignore")  # bytecode differs between Python versions, which causes a warning

# ruff: noqa: F811

ROWS = 900
SEED = 7
# A job that reads files can resume only with the same source URL and working directory, so both must be fixed.
SOURCE, WORKING_DIRECTORY = "s3://source/rows", "/"


def transform(n):
    if os.environ.get("FAIL_AT") == str(n):
        raise OSError("the disk went away")
    return {"n": n, "tokens": [random.randrange(100)] * (n % 3)} if n % 50 == 0 else None


def objects(n: int) -> Iterator[dict[str, object]]:
    """Yield zero or two rows with decimals and dates. The last input forces the column types to be widened."""
    row = transform(n)
    if row and n % 150 == 0 or n == ROWS - 1:
        meta = {"day": date(2020, 1, 1 + n % 28), "draw": random.randrange(100)}
        yield {"n": n, "price": Decimal(n) / 8, "meta": meta}
        yield {"n": n + 0.5 if n == ROWS - 1 else n, "price": None, "meta": {"late": (n,)} if n == ROWS - 1 else meta}


def batched(numbers: list[int]) -> list[object]:
    return [{**row, "call": len(numbers)} for row in map(transform, numbers) if row]


def of_line(row: dict[str, int]) -> object:
    return transform(row["n"])


class InPlace:
    """An executor that runs each task synchronously in the calling thread."""

    def submit(self, function: Callable[[Any], object], argument: object) -> Future[object]:
        future: Future[object] = Future()
        try:
            future.set_result(function(argument))
        except OSError as error:
            future.set_exception(error)
        return future


def chat(n: int) -> dict[str, object]:
    """Return a chat that calls one of two tools, which have different argument schemas."""
    call = (
        {"name": "add", "arguments": {"a": n, "b": 2}} if n % 3 else {"name": "weather", "arguments": {"city": "Oslo"}}
    )
    return {
        "n": n,
        "messages": [{"role": "user", "content": "?"}, {"role": "assistant", "tool_calls": [{"function": call}]}],
    }


# Each function returns the contents of a file with the given rows. The first CSV column is an unnamed index, as
# pandas writes it.
TEXTS: dict[str, Callable[[range], str]] = {
    "chats.jsonl": lambda rows: "".join(json.dumps(chat(n)) + "\n" for n in rows),
    "frame.csv": lambda rows: ",n,half\n" + "".join(f"{n},{n},{n / 2}\n" for n in rows),
    "nulls.json": lambda rows: json.dumps([{"n": n, "never": None} for n in rows]),
}


def unchanged(row: dict[str, Any]) -> dict[str, Any]:
    """Return row unchanged, or raise OSError if the environment variable FAIL_AT equals its number."""
    transform(row["n"])
    return row


def labeled() -> Iterator[dict[str, object]]:
    for n in range(ROWS):
        yield unchanged({"n": n, "score": n / 8, "flag": n % 2 == 0, "label": n % 3})


def put_source(beside: S3Bucket) -> None:
    """Upload the input files to a new bucket named "source", on the same server as the given bucket."""
    bucket = copy.copy(beside)
    bucket.name = "source"
    bucket.put("", b"")  # creates the bucket
    for number, rows in enumerate((range(ROWS // 2), range(ROWS // 2, ROWS))):
        bucket.put(f"rows/{number}.jsonl", "".join(json.dumps({"n": n}) + "\n" for n in rows).encode())
        for name, text_of in TEXTS.items():
            folder, extension = name.split(".")
            bucket.put(f"{folder}/{number}.{extension}", text_of(rows).encode())


def write(path: str, data: object, rows_per_shard: int = 4, **options: Any) -> None:
    shardfeed.write(path, data, rows_per_shard=rows_per_shard, num_workers=0, seed=SEED, resume=True, **options)


def write_parts(path: str, first: int) -> None:
    for part in range(first, 2):
        write(path, list(range(ROWS)), transform=transform, part=(part, 2))


def parts_from(first: int) -> Iterator[int]:
    for part in range(first, 2):
        if part == 1:
            transform(ROWS - 1)  # raises OSError if FAIL_AT is set, as in the other jobs
        yield part


def convert(path: str, first: int, source: str = SOURCE) -> None:
    for part in parts_from(first):
        subprocess.run(
            [_command.path(), "convert", source, "--out", path, "--rows=450", f"--part={part}/2"], check=True
        )


def write_copy(path: str, first: int, source: str) -> None:
    for part in parts_from(first):
        write(path, source, 450, part=(part, 2))


def write_unchanged(path: str, first: int, source: str) -> None:
    write(path, source, 400, transform=unchanged)


def write_iterable(path: str, first: int) -> None:
    datasets = pytest.importorskip("datasets")
    numbers = {"n": datasets.Value("int32"), "score": datasets.Value("float32"), "flag": datasets.Value("bool")}
    features = datasets.Features({**numbers, "label": datasets.ClassLabel(names=["ash", "elm", "oak"])})
    write(path, datasets.IterableDataset.from_generator(labeled, features), 400)


# Each job writes to path, starting at part number first. If FAIL_AT is set, it fails near the end of the last part.
JOBS: dict[str, Callable[[str, int], None]] = {
    "whole": write_parts,
    "objects": lambda path, first: write(path, range(ROWS), transform=objects),
    "batched": lambda path, first: write(path, range(ROWS), transform=batched, batched=True),
    "stream": lambda path, first: write(path, shardfeed.Stream(SOURCE, of_line)),
    "executor": lambda path, first: write(path, SOURCE, transform=of_line, executor=InPlace(), tasks=2),
    "convert": convert,
}
# A new job may choose different column types for these sources, but a resumed job must keep its original types.
TYPED_JOBS: dict[str, Callable[[str, int], None]] = {
    f"{folder}-{way}": partial(job, source=f"s3://source/{folder}")
    for folder in ("chats", "frame", "nulls")
    for way, job in {"convert": convert, "copy": write_copy, "transform": write_unchanged}.items()
}
TYPED_JOBS["iterable"] = write_iterable
JOBS.update(TYPED_JOBS)


# For each of the format versions 1 to 3, a release and its one stored write job, which is also stored finished.
RECOMPUTED = {"39bebf54": "whole", "0c057455": "executor", "71d2427d": "stream"}
# The jobs that continue after their stored rows.
RESUMED = {
    "39bebf54": ["convert"],
    "71d2427d": [name for name in JOBS if name.endswith("convert")],
    "4b2b8afc": list(JOBS),
    "6d25c446": ["frame-convert"],  # the first release whose shards record the format of their source
}

each_job = pytest.mark.parametrize(
    "release, name", [(release, name) for release in RESUMED for name in RESUMED[release]]
)
each_recomputed_job = pytest.mark.parametrize("release, name", list(RECOMPUTED.items()))


def jobs_of(release: str) -> list[str]:
    return RESUMED.get(release, []) + ([RECOMPUTED[release]] if release in RECOMPUTED else [])


def fixture_of(release: str, name: str, place: str) -> pathlib.Path:
    return RELEASES[release] / "writes" / ("" if name == "whole" else name) / place


def rows_of(path):
    data = shardfeed.Dataset(path)
    return {"rows": len(data), "sha256": digest(data.__getitems__(range(len(data))))}


def types_of(shards: Iterable[bytes]) -> list[list[str]]:
    """Return the distinct Arrow schemas in shards, each as a list of fields followed by the metadata."""
    ipc = pytest.importorskip("pyarrow.ipc")
    schemas = [ipc.open_file(shard).schema for shard in shards]
    return distinct(
        [[*(f"{field.name}: {field.type}" for field in schema), str(schema.metadata)] for schema in schemas]
    )


def types_in(folder: pathlib.Path) -> list[list[str]]:
    return types_of(path.read_bytes() for path in folder.rglob("*.arrow"))


def files_in(folder: pathlib.Path) -> dict[str, bytes]:
    files = [path for path in folder.rglob("*") if path.is_file() and path.name != ".lock"]
    return {path.relative_to(folder).as_posix(): path.read_bytes() for path in files}


def restore(fixture: pathlib.Path, to: pathlib.Path | S3Bucket) -> tuple[str, Callable[[], dict[str, bytes]]]:
    """Copy fixture to a new folder or a bucket. Return the output's path, and a function that reads all files."""
    if isinstance(to, pathlib.Path):
        shutil.copytree(fixture, to)
        return f"{to}/out", partial(files_in, to)
    for key, content in files_in(fixture).items():
        to.put(key, content)
    return f"{to.url}/out", to.objects


def check_kept(name: str, stored: set[Any], now: set[Any]) -> None:
    """Check that a resumed write job reused its existing shard files.

    The "objects" job is exempt, because it must rewrite them to widen its columns.
    """
    assert stored
    assert stored <= now or name == "objects"


@each_job
def test_unfinished_write_resumes_in_folder(release, name, s3, tmp_path, monkeypatch):
    put_source(s3)
    monkeypatch.chdir(WORKING_DIRECTORY)
    folder = shutil.copytree(fixture_of(release, name, "folder"), tmp_path / "folder")
    links = shutil.copytree(folder, tmp_path / "links", copy_function=os.link)
    JOBS[name](f"{folder}/out", 1)
    assert rows_of(folder / "out") == released_case("writes", release, name)["table"]
    assert os.listdir(folder) == ["out"]
    stored, now = ({path.stat().st_ino for path in top.rglob("*.arrow")} for top in (links, folder))
    check_kept(name, stored, now)
    if name in TYPED_JOBS:
        assert types_in(folder) == released_case("writes", release, name)["types"]


@each_job
def test_unfinished_write_resumes_in_bucket(release, name, s3, monkeypatch):
    put_source(s3)
    monkeypatch.chdir(WORKING_DIRECTORY)
    restore(fixture_of(release, name, "bucket"), s3)
    shards = {key for key in s3.objects() if key.endswith(".arrow")}
    JOBS[name](f"{s3.url}/out", 1)
    assert rows_of(f"{s3.url}/out") == released_case("writes", release, name)["table"]
    check_kept(name, shards, set(s3.objects()))
    assert not s3.objects("out/.upload/")
    if name in TYPED_JOBS:
        types = types_of(content for key, content in s3.objects().items() if key.endswith(".arrow"))
        assert types == released_case("writes", release, name)["types"]


def check_other_seed_is_rejected(name: str, out: str) -> None:
    with pytest.MonkeyPatch.context() as patch, pytest.raises(ValueError, match="settings: seed changed from 7 to 8;"):
        patch.setitem(globals(), "SEED", 8)
        JOBS[name](out, 1)


@pytest.mark.parametrize("place", ["folder", "bucket"])
@each_recomputed_job
def test_unfinished_write_of_earlier_version_is_recomputed(release, name, place, s3, tmp_path, monkeypatch):
    put_source(s3)
    monkeypatch.chdir(WORKING_DIRECTORY)
    out, read_files = restore(fixture_of(release, name, place), s3 if place == "bucket" else tmp_path / "folder")
    stored = read_files()
    check_other_seed_is_rejected(name, out)
    assert read_files() == stored

    with monkeypatch.context() as patch, pytest.raises(OSError, match="the disk went away"):
        patch.setenv("FAIL_AT", "300")  # in part 0, which was done if the job has two parts
        with pytest.warns(UserWarning, match="recomputes those rows"):
            JOBS[name](out, 1)
    JOBS[name](out, 1)  # this runs only part 1 of "whole"
    assert rows_of(out) == released_case("writes", release, name)["table"]
    files = read_files()
    assert {part["version"] for part in json.loads(files["out/.written"])} == {4}
    shards = {"out/" + shard["name"] for shard in json.loads(files["out/index.json"])["shards"]}
    assert set(files) == {"out/.written", "out/.lengths", "out/index.json", *shards}
    assert not shards & set(stored)


@each_recomputed_job
def test_finished_write_of_earlier_version_is_kept(release, name, s3, tmp_path, monkeypatch):
    put_source(s3)
    monkeypatch.chdir(WORKING_DIRECTORY)
    out, read_files = restore(fixture_of(release, name, "finished"), tmp_path / "folder")
    stored = read_files()
    check_other_seed_is_rejected(name, out)
    with warnings.catch_warnings():
        warnings.simplefilter("error", UserWarning)
        JOBS[name](out, 0)
    assert read_files() == stored
    assert rows_of(out) == released_case("writes", release, name)["table"]


def leave_unfinished(name: str, path: str) -> None:
    with pytest.MonkeyPatch.context() as patch, pytest.raises(OSError, match="the disk went away"):
        patch.setenv("FAIL_AT", str(ROWS - 1))
        JOBS[name](path, 0)


def record_job(release: str, name: str, bucket: S3Bucket) -> dict[str, object]:
    folder = fixture_of(release, name, "folder")
    folder.mkdir(parents=True)
    leave_unfinished(name, f"{folder}/out")
    leave_unfinished(name, f"{bucket.url}/out")
    for key, content in bucket.objects().items():
        file = fixture_of(release, name, "bucket") / key
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(content)
    with tempfile.TemporaryDirectory() as temporary:
        JOBS[name](f"{temporary}/whole", 0)
        if RECOMPUTED.get(release) == name:
            shutil.copytree(f"{temporary}/whole", fixture_of(release, name, "finished") / "out")
        return {"name": name, "table": rows_of(f"{temporary}/whole"), "types": types_in(pathlib.Path(temporary))}


if __name__ == "__main__":
    release = sys.argv[1]
    os.chdir(WORKING_DIRECTORY)
    with tempfile.TemporaryDirectory() as root, versitygw(pathlib.Path(root)) as address:
        os.environ.update(AWS_ENDPOINT_URL=f"http://{address}", AWS_ACCESS_KEY_ID=KEY, AWS_SECRET_ACCESS_KEY=SECRET)
        os.environ.update(
            AWS_CONFIG_FILE=os.devnull, AWS_SHARED_CREDENTIALS_FILE=os.devnull, AWS_EC2_METADATA_DISABLED="true"
        )
        put_source(S3Bucket(address, pathlib.Path(root)))
        record(
            "writes",
            release,
            [record_job(release, name, S3Bucket(address, pathlib.Path(root))) for name in jobs_of(release)],
        )
