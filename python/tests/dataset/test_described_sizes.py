"""Tests of files whose size disagrees with their header or index, and token files shorter than one row."""

import io
import json
import os
import struct
import subprocess
import tarfile
import warnings

import numpy as np
import pytest

from shardfeed import Loader, Stream


def read_tokens(data, **options):
    with Loader(data, 1, shuffle=False, as_="numpy", **options) as loader:
        return [token for batch in loader for token in batch["tokens"][0].tolist()]


def run_verify(command, path, *flags):
    done = subprocess.run([command, "verify", path, *flags], capture_output=True, text=True)
    return done.returncode, " ".join((done.stdout + done.stderr).split())


def write_megatron_tokens(folder):
    sizes = np.array([100, 20, 40], "int32")
    header = b"MMIDIDX\0\0" + struct.pack("<QBQQ", 1, 8, 3, 4)
    (folder / "web.idx").write_bytes(
        header + sizes.tobytes() + np.array([0, 200, 240]).tobytes() + np.arange(4).tobytes()
    )
    np.arange(160, dtype="uint16").tofile(folder / "web.bin")
    return folder / "web.bin", "web.idx"


def write_datatrove_tokens(folder):
    np.array([100, 160], "uint64").tofile(folder / "web.ds.index")
    np.arange(160, dtype="uint16").tofile(folder / "web.ds")
    return folder / "web.ds", "web.ds.index"


def write_npy_tokens(folder):
    np.save(folder / "web.npy", np.arange(160, dtype="uint16"))
    return folder / "web.npy", "its header"


@pytest.mark.parametrize(
    ("make", "change"),
    [(write_megatron_tokens, -64), (write_megatron_tokens, 2), (write_datatrove_tokens, -64), (write_npy_tokens, 64)],
)
def test_raises_if_token_file_size_disagrees_with_metadata(tmp_path, command, make, change):
    file, describer = make(tmp_path)
    flags = "--tokens=16", "--token-type=uint16"
    with warnings.catch_warnings():
        warnings.simplefilter("error", UserWarning)
        assert read_tokens(file, tokens=16, token_type="uint16") == list(range(160))
    assert run_verify(command, file, *flags)[0] == 0
    os.truncate(file, file.stat().st_size + change)
    with pytest.raises(ValueError, match=f"{file.name}: the file .*{describer}"):
        read_tokens(file, tokens=16, token_type="uint16")
    status, output = run_verify(command, file, *flags)
    assert status == 1 and file.name in output and describer in output


def write_wids_dataset(folder, size_mismatch):
    with tarfile.open(folder / "0.tar", "w") as archive:
        member = tarfile.TarInfo("a.cls")
        member.size = 1
        archive.addfile(member, io.BytesIO(b"7"))
    (folder / "list.json").write_text(
        json.dumps({"shardlist": [{"url": "0.tar", "nsamples": 1, "filesize": 10240 + size_mismatch}]})
    )
    return "0.tar", "list.json"


def write_mds_dataset(folder, size_mismatch):
    (folder / "0.mds").write_bytes(struct.pack("<IIIq", 1, 12, 20, 7) + bytes(size_mismatch))
    shard = {"column_encodings": ["int"], "column_names": ["cls"], "column_sizes": [8], "samples": 1}
    (folder / "index.json").write_text(
        json.dumps({"shards": [{**shard, "raw_data": {"basename": "0.mds", "bytes": 20}}]})
    )
    return "0.mds", "index.json"


def write_delta_table(folder, size_mismatch):
    pytest.importorskip("pandas").DataFrame({"cls": [7]}).to_parquet(folder / "0.parquet")
    (folder / "_delta_log").mkdir(exist_ok=True)
    added = {"path": "0.parquet", "size": (folder / "0.parquet").stat().st_size + size_mismatch}
    (folder / f"_delta_log/{0:020}.json").write_text(json.dumps({"add": added}))
    return "0.parquet", "_delta_log"


@pytest.mark.parametrize("make", [write_wids_dataset, write_mds_dataset, write_delta_table])
def test_warns_if_file_size_disagrees_with_manifest(tmp_path, command, make):
    make(tmp_path, 0)
    assert run_verify(command, tmp_path)[0] == 0
    file, describer = make(tmp_path, 512)
    for _ in "cold", "warm":
        with pytest.warns(UserWarning, match=f"{file}: it doesn't agree with .*{describer}"):
            assert [batch["cls"].tolist() for batch in Loader(tmp_path, 1, as_="numpy")] == [[7]]
    status, output = run_verify(command, tmp_path)
    assert status == 1 and file in output and describer in output


@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize("ending", ["ds", "npy"])
@pytest.mark.parametrize("sizes", [[32, 32, 5], [0, 32, 0, 32], [3, 3, 3, 3, 3, 64]])
def test_token_files_shorter_than_one_row_are_skipped(tmp_path, command, sizes, ending):
    (folder := tmp_path / "data").mkdir()
    expected = []
    for number, size in enumerate(sizes):
        tokens = np.arange(size, dtype="uint16") + 100 * number
        np.save(folder / f"web_{number}.npy", tokens) if ending == "npy" else tokens.tofile(folder / f"{number}.ds")
        expected += tokens[: size // 16 * 16].tolist()
    options = {"tokens": 16, "token_type": "uint16"}
    subprocess.run(
        [command, "index", folder, "--tokens=16", "--token-type=uint16", "--out", tmp_path / "all.index"], check=True
    )
    for path, copies in (folder, False), (folder, True), (tmp_path / "all.index", False):
        with pytest.warns(UserWarning, match="skipping files that have too few tokens to fill one row"):
            assert read_tokens(path, copy_files=copies, **options) == expected
    with Loader(Stream(folder, **options), 64, as_="numpy") as loader:
        assert sorted(set(next(iter(loader))["tokens"].ravel().tolist())) == expected
    with pytest.raises(ValueError, match="reduce tokens"):
        read_tokens(folder, tokens=128, token_type="uint16")
