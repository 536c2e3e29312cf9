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


def tokens_of(data, **options):
    with Loader(data, 1, shuffle=False, as_="numpy", **options) as loader:
        return [token for batch in loader for token in batch["tokens"][0].tolist()]


def verify(command, path, *flags):
    done = subprocess.run([command, "verify", path, *flags], capture_output=True, text=True)
    return done.returncode, " ".join((done.stdout + done.stderr).split())


def megatron(folder):
    sizes = np.array([100, 20, 40], "int32")
    header = b"MMIDIDX\0\0" + struct.pack("<QBQQ", 1, 8, 3, 4)
    (folder / "web.idx").write_bytes(
        header + sizes.tobytes() + np.array([0, 200, 240]).tobytes() + np.arange(4).tobytes()
    )
    np.arange(160, dtype="uint16").tofile(folder / "web.bin")
    return folder / "web.bin", "web.idx"


def datatrove(folder):
    np.array([100, 160], "uint64").tofile(folder / "web.ds.index")
    np.arange(160, dtype="uint16").tofile(folder / "web.ds")
    return folder / "web.ds", "web.ds.index"


def saved(folder):
    np.save(folder / "web.npy", np.arange(160, dtype="uint16"))
    return folder / "web.npy", "its header"


@pytest.mark.parametrize(
    ("make", "change", "kept"), [(megatron, -64, 128), (megatron, 2, 160), (datatrove, -64, 128), (saved, 64, 160)]
)
def test_tokens_of_another_size(tmp_path, command, make, change, kept):
    file, describer = make(tmp_path)
    flags = "--tokens=16", "--token-type=uint16"
    with warnings.catch_warnings():
        warnings.simplefilter("error", UserWarning)
        assert tokens_of(file, tokens=16, token_type="uint16") == list(range(160))
    assert verify(command, file, *flags)[0] == 0
    os.truncate(file, file.stat().st_size + change)
    subprocess.run([command, "index", file, *flags, "--out", tmp_path / "all.index"], check=True, capture_output=True)
    for path in file, file, tmp_path / "all.index":
        with pytest.warns(UserWarning, match=f"{file.name}: it doesn't agree with .*{describer}"):
            assert tokens_of(path, tokens=16, token_type="uint16") == list(range(kept))
        status, said = verify(command, path, *flags)
        assert status == 1 and file.name in said and describer in said


@pytest.mark.parametrize("make", [megatron, datatrove])
def test_a_truncated_index(tmp_path, make):
    file, index = make(tmp_path)
    tokens_of(file, tokens=16, token_type="uint16")
    os.truncate(tmp_path / index, (tmp_path / index).stat().st_size - 3)
    with pytest.warns(UserWarning, match=f"{index}: the index file is truncated"):
        assert tokens_of(file, tokens=16, token_type="uint16") == list(range(160))


@pytest.mark.filterwarnings("ignore")
def test_a_wrong_type_is_named(tmp_path):
    with pytest.warns(UserWarning, match="check token_type"):
        tokens_of(datatrove(tmp_path)[0], tokens=16, token_type="uint32")


def wids(folder, more):
    with tarfile.open(folder / "0.tar", "w") as archive:
        member = tarfile.TarInfo("a.cls")
        member.size = 1
        archive.addfile(member, io.BytesIO(b"7"))
    (folder / "list.json").write_text(
        json.dumps({"shardlist": [{"url": "0.tar", "nsamples": 1, "filesize": 10240 + more}]})
    )
    return "0.tar", "list.json"


def mds(folder, more):
    (folder / "0.mds").write_bytes(struct.pack("<IIIq", 1, 12, 20, 7) + bytes(more))
    shard = {"column_encodings": ["int"], "column_names": ["cls"], "column_sizes": [8], "samples": 1}
    (folder / "index.json").write_text(
        json.dumps({"shards": [{**shard, "raw_data": {"basename": "0.mds", "bytes": 20}}]})
    )
    return "0.mds", "index.json"


def delta(folder, more):
    pytest.importorskip("pandas").DataFrame({"cls": [7]}).to_parquet(folder / "0.parquet")
    (folder / "_delta_log").mkdir(exist_ok=True)
    added = {"path": "0.parquet", "size": (folder / "0.parquet").stat().st_size + more}
    (folder / f"_delta_log/{0:020}.json").write_text(json.dumps({"add": added}))
    return "0.parquet", "_delta_log"


@pytest.mark.parametrize("make", [wids, mds, delta])
def test_listed_files_of_another_size(tmp_path, command, make):
    make(tmp_path, 0)
    assert verify(command, tmp_path)[0] == 0
    file, describer = make(tmp_path, 512)
    for _ in "cold", "warm":
        with pytest.warns(UserWarning, match=f"{file}: it doesn't agree with .*{describer}"):
            assert [batch["cls"].tolist() for batch in Loader(tmp_path, 1, as_="numpy")] == [[7]]
    status, said = verify(command, tmp_path)
    assert status == 1 and file in said and describer in said


@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize("ending", ["ds", "npy"])
@pytest.mark.parametrize("sizes", [[32, 32, 5], [0, 32, 0, 32], [3, 3, 3, 3, 3, 64]])
def test_short_files_are_left_out(tmp_path, command, sizes, ending):
    (folder := tmp_path / "data").mkdir()
    right = []
    for number, size in enumerate(sizes):
        tokens = np.arange(size, dtype="uint16") + 100 * number
        np.save(folder / f"web_{number}.npy", tokens) if ending == "npy" else tokens.tofile(folder / f"{number}.ds")
        right += tokens[: size // 16 * 16].tolist()
    options = {"tokens": 16, "token_type": "uint16"}
    subprocess.run(
        [command, "index", folder, "--tokens=16", "--token-type=uint16", "--out", tmp_path / "all.index"], check=True
    )
    for path, copies in (folder, False), (folder, True), (tmp_path / "all.index", False):
        with pytest.warns(UserWarning, match="skipping files that have too few tokens to fill one row"):
            assert tokens_of(path, copy_files=copies, **options) == right
    with Loader(Stream(folder, **options), 64, as_="numpy") as loader:
        assert sorted(set(next(iter(loader))["tokens"].ravel().tolist())) == right
    with pytest.raises(ValueError, match="reduce tokens"):
        tokens_of(folder, tokens=128, token_type="uint16")


def test_the_header_of_litgpt(tmp_path):
    (tmp_path / "web.bin").write_bytes(
        b"LITPKDS" + struct.pack("<QBQ", 1, 8, 20) + np.arange(20, dtype="uint16").tobytes()
    )
    with pytest.warns(UserWarning, match="24-byte LitGPT header"):
        assert tokens_of(tmp_path, tokens=16, token_type="uint16")[12:] == list(range(20))
