"""Cross-architecture tests of the arm64 and x86-64 executables. .ci/arm64 runs them in an arm64 Python.

SHARDFEED_COMMAND is the path of the arm64 executable, and SHARDFEED_OTHER_COMMAND is the path of the x86-64 one.
"""

import json
import os
import platform
import subprocess
import sys

import pytest

if "SHARDFEED_OTHER_COMMAND" not in os.environ:
    pytest.skip("it needs an emulator: run .ci/arm64", allow_module_level=True)

from image_folders import ROWS, no_warnings, same_as_python  # noqa: F401
from test_rounding import CALLS, AllOperationsDataset, computed, root  # noqa: F401
from torchvision import io
from torchvision import transforms as v1
from torchvision.datasets import ImageFolder
from torchvision.transforms import v2

from shardfeed._deferred import rounding
from shardfeed._imaging import engine

COMMANDS = {"arm64": os.environ["SHARDFEED_COMMAND"], "amd64": os.environ["SHARDFEED_OTHER_COMMAND"]}
# Pillow's arm64 and x86-64 wheels round these operations differently, because of fused multiply-add.
FUSED = {"affine", "color", "contrast", "resize", "sharpness"}


def run_and_capture(*arguments, **variables):
    return subprocess.run(
        arguments, env={**os.environ, **variables}, check=True, stdout=subprocess.PIPE, text=True
    ).stdout


def test_python_and_executables_have_expected_architectures(command):
    assert platform.machine() == "aarch64"
    assert "linux/arm64" in run_and_capture(command, "--version")
    assert "linux/amd64" in run_and_capture(COMMANDS["amd64"], "--version")


@pytest.mark.filterwarnings("ignore:The image decoding:DeprecationWarning")
@pytest.mark.parametrize("mode", [v1.InterpolationMode.BILINEAR, v1.InterpolationMode.BICUBIC])
def test_native_decode_and_resize_match_arm64_torchvision(root, mode):  # noqa: F811
    folder = ImageFolder(root, v2.RandomResizedCrop(40, interpolation=mode), loader=io.read_image)
    assert same_as_python(folder)["transforms"] == ["RandomResizedCrop"]


@pytest.fixture
def other_command(monkeypatch):
    """Switch to the x86-64 executable, which rounds differently from the installed arm64 Pillow.

    Idle Go processes from earlier tests are not reused.
    """
    monkeypatch.setenv("SHARDFEED_COMMAND", COMMANDS["amd64"])
    monkeypatch.setattr(engine, "_idle", type(engine._idle)())


def test_architecture_dependent_ops_fall_back_to_pillow(root, computed, other_command):  # noqa: F811
    same_as_python(AllOperationsDataset(root))
    assert computed == {*CALLS, rounding.DECODING} - FUSED


def test_native_pipeline_stops_at_architecture_dependent_op(root, other_command):  # noqa: F811
    steps = [
        v1.RandomCrop(100),
        v1.ColorJitter(brightness=0.4, hue=0.1),
        v1.ColorJitter(saturation=(1.7, 1.7)),
        v1.ToTensor(),
    ]
    stats = same_as_python(ImageFolder(root, v1.Compose(steps)))
    assert (stats["samples"], stats["transforms"]) == (ROWS, ["RandomCrop", "ColorJitter"])


# This script prints the first epoch of each source, both unpacked and packed.
READ = """
import json, numpy, sys, warnings
from shardfeed import Dataset, Loader
warnings.simplefilter("error")
rows = []
for source in sys.argv[1:]:
    packed = Dataset(source, columns=["input_ids"]).pack(32)
    for data, options in (Dataset(source), {"pad": {"input_ids": 0}}), (packed, {}):
        loader = Loader(data, 7, seed=3, as_="numpy", num_workers=0, **options)
        rows.append([{name: numpy.asarray(column).tolist() for name, column in batch.items()} for batch in loader])
print(json.dumps(rows))
"""


def write_documents(folder):
    folder.mkdir()
    for file in range(3):
        rows = [
            {"id": i, "score": i / 7, "input_ids": [i] * (1 + i * i % 13)} for i in range(40 * file, 40 * file + 40)
        ]
        (folder / f"{file}.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    return folder


def snapshot_files(folder):
    """Return the inode and content of each file under folder, so that rewritten files can be detected."""
    files = [
        path for path in folder.rglob("*") if path.is_file() and path.name != ".shardfeed-budget"
    ]  # every reader updates the budget file
    return {path.relative_to(folder): (path.stat().st_ino, path.read_bytes()) for path in files}


@pytest.mark.parametrize("writer, reader", [("arm64", "amd64"), ("amd64", "arm64")])
def test_written_files_are_portable_across_architectures(tmp_path, writer, reader):
    documents, shards, index, cache = (
        write_documents(tmp_path / "documents"),
        tmp_path / "shards",
        tmp_path / "data.index",
        tmp_path / "cache",
    )

    def read(processor):
        variables = {"SHARDFEED_COMMAND": COMMANDS[processor], "SHARDFEED_CACHE": str(cache)}
        return json.loads(run_and_capture(sys.executable, "-c", READ, documents, shards, index, **variables))

    run_and_capture(COMMANDS[writer], "convert", documents, "--out", shards, "--rows", "50")
    run_and_capture(COMMANDS[writer], "index", documents, "--out", index, "--lengths", "input_ids")
    rows = read(writer)
    cached = snapshot_files(cache)
    assert (shards / ".lengths").exists()
    assert any(content for _, content in cached.values())
    assert [sorted(i for batch in epoch for i in batch["id"]) for epoch in rows[::2]] == [list(range(120))] * 3

    assert read(reader) == rows
    assert snapshot_files(cache) == cached
    run_and_capture(COMMANDS[reader], "verify", shards)


def test_arm64_and_amd64_write_identical_shards(tmp_path):
    documents = write_documents(tmp_path / "documents")
    written = []
    for processor, command in COMMANDS.items():
        run_and_capture(
            command,
            "convert",
            documents,
            "--out",
            tmp_path / processor,
            "--rows",
            "50",
            "--shuffle",
            "--split",
            "test=0.15",
        )
        written.append({path: content for path, (_, content) in snapshot_files(tmp_path / processor).items()})
    assert written[0] and written[0] == written[1]
