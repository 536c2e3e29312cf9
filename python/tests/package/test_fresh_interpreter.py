"""Each entry point works in an interpreter that has imported nothing else.

Other tests cannot check this, since they share their imports.
"""

import datetime
import io
import json
import os
import pickle
import subprocess
import sys
import tarfile
import wave
from decimal import Decimal
from pathlib import Path

import numpy
import pytest

import fresh_programs
import shardfeed
from launcher import RUNNER

Image = pytest.importorskip("PIL.Image")
pyarrow = pytest.importorskip("pyarrow")
parquet = pytest.importorskip("pyarrow.parquet")
pytest.importorskip("torch")

PROGRAMS = {name: function for name, function in vars(fresh_programs).items() if name.startswith("check_")}
ROWS = fresh_programs.ROWS

IMPORTS_LATER = """
import sys, shardfeed
list(shardfeed.Loader([1], transform=abs, as_="numpy", num_workers=0))
sys.path.insert(0, sys.argv[1])
import torch
assert not hasattr(torch, "default_generator")
"""

LAUNCHED = """
import torch
batches = iter(torch.utils.data.DataLoader(range(4), 2, num_workers=1))
assert type(batches).__module__.startswith("shardfeed.")
assert [batch.tolist() for batch in batches] == [[0, 1], [2, 3]]
"""


def encode_image(number, format):
    file = io.BytesIO()
    Image.new("RGB", (32, 24), (30 * number, 0, 0)).save(file, format)
    return file.getvalue()


def encode_silent_wav():
    file = io.BytesIO()
    with wave.open(file, "wb") as sound:
        sound.setparams((1, 2, 8000, 0, "NONE", ""))
        sound.writeframes(bytes(160))
    return file.getvalue()


def write_parquet(path, rows, features):
    metadata = {"huggingface": json.dumps({"info": {"features": features}})}
    parquet.write_table(pyarrow.Table.from_pylist(rows).replace_schema_metadata(metadata), path)


def write_data(folder):
    with tarfile.open(folder / "shard.tar", "w") as archive:
        for k in ROWS:
            photo = folder / "photos" / str(k // 4) / f"{k}.jpg"
            photo.parent.mkdir(parents=True, exist_ok=True)
            photo.write_bytes(encode_image(k, "JPEG"))
            for name, content in (f"{k}.png", encode_image(k, "PNG")), (f"{k}.cls", b"%d" % k):
                member = tarfile.TarInfo(name)
                member.size = len(content)
                archive.addfile(member, io.BytesIO(content))

    images = [[{"bytes": encode_image(k, format), "path": "image"} for format in ("JPEG", "PNG", "BMP")] for k in ROWS]
    rows = [{"image": image, "views": views, "label": k} for k, (image, *views) in enumerate(images)]
    write_parquet(folder / "images.parquet", rows, {"image": {"_type": "Image"}, "views": [{"_type": "Image"}]})

    audio = {"bytes": encode_silent_wav(), "path": "sound.wav"}
    rows = [{"time": datetime.datetime(2020, 1, k + 1), "price": Decimal(k) / 4, "audio": audio} for k in ROWS]
    write_parquet(folder / "values.parquet", rows, {"audio": {"_type": "Audio"}})

    (folder / "rows.jsonl").write_text(
        "".join(json.dumps({"label": k, "input_ids": [k] * (k + 1)}) + "\n" for k in ROWS)
    )
    numpy.save(folder / "tokens.npy", numpy.arange(64, dtype="uint16").reshape(8, 8))


def write_saved_objects(folder):
    photos = shardfeed.Dataset(folder / "photos")
    stream = shardfeed.Stream(folder / "photos", fresh_programs.image_to_row_number, length=8)
    with shardfeed.Loader(
        shardfeed.concat([photos, photos]),
        2,
        shuffle=False,
        transform=fresh_programs.image_to_row_number,
        num_workers=0,
    ) as loader:
        next(iter(loader))
        (folder / "state.json").write_text(json.dumps(loader.state_dict()))
        for name, value in ("dataset", photos), ("stream", stream), ("loader", loader):
            (folder / f"{name}.pickle").write_bytes(pickle.dumps(value))


@pytest.fixture(scope="module")
def run(tmp_path_factory, command):
    """Return a function that runs a new Python interpreter in the test data directory and asserts success."""
    folder = tmp_path_factory.mktemp("fresh")
    write_data(folder)
    write_saved_objects(folder)
    path = os.pathsep.join([str(Path(shardfeed.__file__).parents[1]), os.environ.get("PYTHONPATH", "")])
    variables = dict(os.environ, PYTHONPATH=path, SHARDFEED_COMMAND=str(command))

    def run(*arguments, **more_variables):
        done = subprocess.run(
            [sys.executable, *arguments],
            cwd=folder,
            env=variables | more_variables,
            capture_output=True,
            text=True,
            timeout=600,
        )
        assert done.returncode == 0, done.stderr

    return run


@pytest.mark.parametrize("name", PROGRAMS)
def test_program_runs_in_fresh_interpreter(run, name, tmp_path):
    try:
        run(fresh_programs.__file__, name, tmp_path / "out")
    except AssertionError:
        # Repeat the program to show the values. In the first run, pytest's imports could hide a missing import.
        run(RUNNER, name, tmp_path / "repeated", SHARDFEED_TEST_PROGRAM=fresh_programs.__file__)
        raise


def test_torch_imported_after_iteration_is_not_seeded(run, tmp_path):
    (tmp_path / "torch.py").touch()  # a stub that imports quickly; seeding it would raise AttributeError
    run("-c", IMPORTS_LATER, tmp_path)


def test_python_m_shardfeed_replaces_dataloader_iterator(run):
    run("-m", "shardfeed", "-c", LAUNCHED)


@pytest.mark.parametrize("name", [*shardfeed.__all__, "DataLoader"])
def test_every_public_name_is_checked_in_fresh_interpreter(name):
    """Every public name must have a check_* program named after it in fresh_programs.py.

    Using the name later in another program is not enough, because earlier calls could hide a missing import.
    """
    assert any(
        f"_{name.lower()}_" in f"{program}_" and name in function.__code__.co_names
        for program, function in PROGRAMS.items()
    )
