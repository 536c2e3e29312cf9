"""Tests of missing, truncated and padded files, and of mistakes in paths and column names."""

import gzip
import io
import json
import re
import subprocess
import tarfile

import numpy
import pytest

from shardfeed import Dataset, Loader, Stream
from shardfeed._feed.launch import program

pa = pytest.importorskip("pyarrow")
Image = pytest.importorskip("PIL.Image")
ImageFile = pytest.importorskip("PIL.ImageFile")


def write_jsonl(path, rows):
    path.write_text("".join(json.dumps(row) + "\n" for row in rows))
    return path


def write_images(folder, count, ending="jpg"):
    folder.mkdir(parents=True, exist_ok=True)
    for i in range(count):
        Image.fromarray(numpy.random.default_rng(i).integers(0, 256, (128, 128, 3), numpy.uint8)).save(
            folder / f"{i}.{ending}"
        )


def make_tar_bytes(rows, size=1):
    file = io.BytesIO()
    with tarfile.open(fileobj=file, mode="w") as tar:
        for i in range(rows):
            for ending, content in ("cls", b"%d" % i), ("bin", bytes(size)):
                member = tarfile.TarInfo(f"{i}.{ending}")
                member.size = len(content)
                tar.addfile(member, io.BytesIO(content))
    return file.getvalue()


def read_rows(data, **options):
    with Loader(data, 1, shuffle=False, num_workers=0, collate_rows=list, **options) as loader:
        return [row for batch in loader for row in batch]


@pytest.mark.parametrize("alignment", [8, 16, 64])
def test_arrow_file_with_padded_magic_bytes(tmp_path, alignment):
    table = pa.table({"id": range(5), "name": pa.array(list("abcab")).dictionary_encode()})
    sink = pa.BufferOutputStream()
    sink.write(bytes(alignment - 8))  # shifts the offsets recorded in the footer
    with pa.ipc.new_file(sink, table.schema, options=pa.ipc.IpcWriteOptions(compression="lz4")) as writer:
        writer.write_table(table, max_chunksize=2)
    (tmp_path / "a.arrow").write_bytes(b"ARROW1".ljust(alignment, b"\0") + sink.getvalue().to_pybytes()[alignment:])
    assert list(Dataset(tmp_path)) == table.to_pylist()


@pytest.mark.parametrize("codec, ending", [("gzip", "gz"), ("zstd", "zst")])
def test_compressed_tar_allows_only_short_zero_padding(tmp_path, codec, ending):
    plain, path = make_tar_bytes(3), tmp_path / f"a.tar.{ending}"
    packed = b"".join(pa.compress(part, codec, asbytes=True) for part in (plain[:999], plain[999:]))
    path.write_bytes(packed.ljust(10240, b"\0"))
    assert [row["cls"] for row in Dataset(path)] == [0, 1, 2]
    for rest in bytes(20000), bytes(20) + b"x":
        path.write_bytes(packed + rest)
        with pytest.raises(OSError):
            Dataset(path)


@pytest.mark.parametrize("size", [4096, 4096 + 512])
def test_truncated_tar_error_lists_likely_causes(tmp_path, size):
    (tmp_path / "a.tar").write_bytes(make_tar_bytes(3)[:size])
    with pytest.raises(OSError, match="writer was not closed.*split into parts"):
        Dataset(tmp_path)


def test_truncated_stream_warning_reports_first_lost_row(tmp_path):
    (tmp_path / "a.tar.gz").write_bytes(gzip.compress(make_tar_bytes(20, 100_000)[:1_700_000]))
    with pytest.warns(Warning, match="from row") as caught:
        rows = read_rows(Stream(tmp_path, length=40, skip_bad=1))
    first = int(re.search(r"from row (\d+) on", " ".join(str(w.message) for w in caught))[1])
    assert {row["cls"] for row in rows} == set(range(first))


@pytest.mark.parametrize("has_metadata, has_links", [(True, False), (True, True), (False, True)])
def test_missing_image_files_count_as_bad_rows(tmp_path, has_metadata, has_links):
    write_images(tmp_path, 5)
    if has_metadata:
        write_jsonl(tmp_path / "metadata.jsonl", [{"file_name": f"{i}.jpg"} for i in range(5)])
    for name in "0.jpg", "3.jpg":
        (tmp_path / name).unlink()
        if has_links:
            (tmp_path / name).symlink_to("gone")
    options = {"columns": ["image", "file_name"], "skip_bad": 2}
    for make in Dataset, Dataset, lambda path, **options: Stream(path, length=3, **options):
        with pytest.warns(Warning, match="[03].jpg"):
            assert [row["file_name"] for row in read_rows(make(tmp_path, **options))] == ["1.jpg", "2.jpg", "4.jpg"]
    for limit in 0, 1:
        with pytest.raises((OSError, ValueError), match="[03].jpg"):
            Dataset(tmp_path, skip_bad=limit)


@pytest.mark.parametrize("link", ["cat", "cat/0.jpg"])
def test_broken_symlink_that_hides_a_whole_class_raises(tmp_path, link):
    write_images(tmp_path / "dog", 1)
    (tmp_path / link).parent.mkdir(exist_ok=True)
    (tmp_path / link).symlink_to("gone")
    with pytest.raises(OSError, match="broken symbolic link"):
        Dataset(tmp_path, skip_bad=9)


@pytest.mark.parametrize("ending", ["jpg", "png"])
def test_pillow_load_truncated_images_is_respected(tmp_path, monkeypatch, ending):
    write_images(tmp_path / "cat", 1, ending)
    path = tmp_path / "cat" / f"0.{ending}"
    path.write_bytes(path.read_bytes()[:4000])
    data = Dataset(tmp_path)
    with pytest.raises(OSError, match=path.name):
        data[0]
    monkeypatch.setattr(ImageFile, "LOAD_TRUNCATED_IMAGES", True)
    for row in data[0], *read_rows(tmp_path, transform=dict), *read_rows(Stream(tmp_path, dict, length=1)):
        assert numpy.array_equal(row["image"], Image.open(path))
    assert Dataset(tmp_path, image_size=8)[0]["image"].size == (8, 8)


@pytest.mark.parametrize(
    "names, missing",
    [
        ("00 01 03 04", "2"),
        ("8 9 10", None),
        ("0 10 20", None),
        ("2019 2020 2022", None),
        ("train/0 train/1 val/2 train/3", None),
    ],
)
def test_verify_warns_about_gaps_in_shard_numbering(tmp_path, names, missing):
    for name in names.split():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / f"{name}.tar").write_bytes(make_tar_bytes(1))
    report = subprocess.run([program(), "verify", tmp_path], capture_output=True, text=True, check=True)
    assert re.findall("these are missing: (.*);", report.stderr) == ([missing] if missing else [])


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize("make", [Dataset, lambda path, **options: Stream(path, dict, length=2, **options)])
def test_misspelled_nested_column_in_fill_option_warns(tmp_path, make):
    write_jsonl(tmp_path / "a.jsonl", [{"meta": {"score": 1}}, {"meta": {"score": None}}])
    assert read_rows(make(tmp_path, fill={"meta.score": 9}))[1] == {"meta": {"score": 9}}
    with pytest.warns(Warning, match="meta.scroe"):
        read_rows(make(tmp_path, fill={"meta.scroe": 9}))


def test_stream_accepts_a_list_of_paths_and_validates_it(tmp_path):
    files = [write_jsonl(tmp_path / f"{name}.jsonl", [{"n": n}]) for n, name in enumerate(["train", "test", "other"])]
    assert {row["n"] for row in read_rows(Stream(files[:2], length=8))} == {0, 1}
    assert {row["n"] for row in read_rows(Stream(files[2:], length=2))} == {2}
    for paths, message in (
        ([], "empty"),
        (files * 2, "more than once"),
        (["a,b", "c"], "comma"),
        (["a", "http://127.0.0.1/b"], "all be local"),
    ):
        with pytest.raises(ValueError, match=message):
            Stream(paths)
