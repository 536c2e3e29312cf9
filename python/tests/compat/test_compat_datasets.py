"""Dataset states and indexes from earlier releases still produce the same rows.

The fixtures were written by earlier releases: see internal/compat/testdata/record.
If a test fails, change the code, not the fixtures.
"""

import contextlib
import hashlib
import itertools
import json
import os
import pathlib
import random
import sys
import tempfile
import warnings

import numpy
import pytest
from test_compat import RELEASES, record, released, released_case, released_cases, since

import shardfeed
from shardfeed import Dataset, Images, Loader, concat, mix

each_release = pytest.mark.parametrize("release", since("462510b"))
pytestmark = pytest.mark.filterwarnings("ignore")  # newer releases may add warnings


def write_data(folder):
    """Write three JSONL datasets and an image folder. The recorded states depend on this exact data."""
    for name, files, rows in ("web", 9, 17), ("code", 7, 11), ("books", 5, 8):
        (folder / name).mkdir()
        for file in range(files):
            ids = range(file * rows, (file + 1) * rows)
            lines = [
                {"label": "abcdefg"[i * i % 7], "input_ids": [len(name) * 1000 + i] * (1 + i * i % 13)} for i in ids
            ]
            (folder / name / f"{file}.jsonl").write_text("".join(json.dumps(line) + "\n" for line in lines))
    (folder / "photos").mkdir()
    for i in range(24):
        y, x = numpy.mgrid[: 30 + i % 4 * 7, : 40 + i % 3 * 9]
        pytest.importorskip("PIL.Image").fromarray(numpy.uint8(numpy.dstack([4 * x, 4 * y, 0 * x + i]))).save(
            folder / f"photos/{i:02}.png"
        )


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    folder = tmp_path_factory.mktemp("compat")
    write_data(folder)
    return folder


class Draws:
    """A map-style Dataset whose samples contain their seed and random numbers generated from it."""

    def __len__(self):
        return 50

    def __getitem__(self, i):
        return {"i": i, "seed": shardfeed.sample_seed(), "random": random.random(), "numpy": numpy.random.random()}


class ByEpoch:
    """A custom sampler whose order depends only on the epoch."""

    epoch = 0

    def set_epoch(self, epoch):
        self.epoch = epoch

    def __len__(self):
        return 50

    def __iter__(self):
        return ((7 * i + self.epoch) % 50 for i in range(50))


def add_draw(row):
    return {**row, "draw": random.random()}


def sources(folder):
    return [Dataset(folder / name) for name in ("web", "code", "books")]


def weighted(data):
    return data.weighted([i % 5 for i in range(len(data))], 60)


PAD = {"pad": {"input_ids": 0}}
CROPS = {"images": Images((8, 6), crop="random", flip=True)}
# Each function returns the data and the options for a Loader.
CASES = {
    "default": lambda f: (f / "web", PAD),
    "streaming": lambda f: (f / "web", {"order": "streaming", **PAD}),
    "streaming-transform": lambda f: (f / "web", {"order": "streaming", "transform": add_draw, **PAD}),
    "streaming-mixture": lambda f: (mix(sources(f), [0.5, 0.3, 0.2]), {"order": "streaming", **PAD}),
    "mixture-transform": lambda f: (mix(sources(f), [0.5, 0.3, 0.2], 100), {"transform": add_draw, **PAD}),
    "concat-weighted": lambda f: (concat([Dataset(f / "books"), weighted(Dataset(f / "web"))]), PAD),
    "select": lambda f: (Dataset(f / "web").select(range(150, 0, -3)), PAD),
    "stratified": lambda f: (Dataset(f / "web").split(0.7, 3, stratify="label")[1], PAD),
    "stratified-ties": lambda f: (Dataset(f / "web").split(0.5, 3, stratify=[-(i % 51) for i in range(153)])[0], PAD),
    "packed-mixture": lambda f: (mix([each.pack(16) for each in sources(f)], [0.5, 0.3, 0.2]), {"order": "streaming"}),
    "packed-concat": lambda f: (concat(sources(f)).pack(16, strategy="concat", pad=1), {}),
    "buckets": lambda f: (Dataset(f / "web").bucket(24), {}),
    "crops": lambda f: (f / "photos", CROPS),
    "crops-shorthand": lambda f: (f / "photos", {"image_size": 8, "image_crop": "random", "image_flip": True}),
    "crops-transform": lambda f: (f / "photos", {"transform": {"image": numpy.asarray}, **CROPS}),
    "crops-weighted": lambda f: (weighted(Dataset(f / "photos")), CROPS),
    "crops-weighted-transform": lambda f: (
        weighted(Dataset(f / "photos")),
        {"transform": {"image": numpy.asarray}, **CROPS},
    ),
    "map-style": lambda f: (Draws(), {}),
    "own-sampler": lambda f: (f / "web", {"sampler": ByEpoch(), **PAD}),
    "own-sampler-map-style": lambda f: (Draws(), {"sampler": ByEpoch()}),
}
# Each entry is (case, steps before the checkpoint). With a custom sampler, the state has an "indices" key only after
# the first step.
CHECKPOINTS = [("streaming-mixture", 2), ("own-sampler", 2), ("own-sampler", 0)]


def loader_of(name, folder):
    data, options = CASES[name](folder)
    return Loader(data, 4, seed=5, rank=1, world_size=2, as_="numpy", num_workers=0, **options)


def plain(value):
    """Convert value recursively to JSON-serializable dicts, lists and strings."""
    if isinstance(value, dict):
        return {str(key): plain(each) for key, each in value.items()}
    if isinstance(value, (list, tuple)):
        return [plain(each) for each in value]
    if isinstance(value, numpy.ndarray) or hasattr(value, "getpixel"):
        return [str(numpy.asarray(value).dtype), plain(numpy.asarray(value).tolist())]
    return repr(value)


def digest(value):
    return hashlib.sha256(json.dumps(plain(value)).encode()).hexdigest()[:8]


def next_rows(loader):
    """Return each batch's sample indices and hash, for the rest of epoch 1 and two batches of epoch 2."""
    rows = []
    for epoch, steps in (1, None), (2, 2):
        loader.set_epoch(epoch)
        rows += [[loader.samples, digest(dict(batch))] for batch in itertools.islice(loader, steps)]
    return rows


def after(steps, loader):
    """Advance loader by the given number of steps in epoch 1, and return it."""
    loader.set_epoch(1)
    list(itertools.islice(loader, steps))
    return loader


def keys_of_states(loader):
    """Return the state_dict keys before an epoch, at its first and last batch, and after it ends."""
    states = [loader.state_dict()]
    during = [loader.state_dict() for _ in loader]
    return [sorted(state) for state in [*states, during[0], during[-1], loader.state_dict()]]


@pytest.mark.parametrize("name", CASES)
def test_old_state_resumes_with_same_batches(name, folder):
    for case in released_cases("states", "462510b", name):
        loader = loader_of(name, folder)
        # torch.distributed.checkpoint fails if a key is missing from the checkpoint, so no key may be added.
        assert keys_of_states(loader) == case["keys"]
        loader.load_state_dict(case["state"])
        assert next_rows(loader) == case["rows"]


def checkpoint_of(name, steps):
    return f"distributed/{name}-{steps}"


@each_release
@pytest.mark.parametrize("name, steps", CHECKPOINTS)
def test_old_distributed_checkpoint_resumes(name, steps, release, folder):
    dcp = pytest.importorskip("torch.distributed.checkpoint")
    case = released_case("checkpoints", release, checkpoint_of(name, steps))
    loader = loader_of(name, folder)
    dcp.load({"loader": loader}, checkpoint_id=RELEASES[release] / case["name"], no_dist=True)
    assert next_rows(loader) == case["rows"]


def rows_of_index(name, release):
    data = Dataset(RELEASES[release] / "indexes" / name)
    return {
        "name": name,
        "columns": data.columns,
        "rows": len(data),
        "sha256": digest(data.__getitems__(range(len(data)))),
    }


@each_release
def test_old_indexes_return_same_rows(release, tmp_path, monkeypatch):
    """Dataset reads the same rows from index files written by earlier releases.

    An index contains a second table for the rows in Python, which the Go tests do not read.
    """
    monkeypatch.setenv("SHARDFEED_CACHE", str(tmp_path))
    pytest.importorskip("PIL")
    for case in released("indexes", release):
        assert rows_of_index(case["name"], release) == case


def record_states(folder):
    for name in CASES:
        state = after(2, loader_of(name, folder)).state_dict()
        loader = loader_of(name, folder)
        keys = keys_of_states(loader)
        loader.load_state_dict(state)
        yield {"name": name, "state": state, "keys": keys, "rows": next_rows(loader)}


def record_checkpoints(folder, release):
    import torch.distributed.checkpoint as dcp

    for name, steps in CHECKPOINTS:
        saved = after(steps, loader_of(name, folder))
        with contextlib.chdir(RELEASES[release]):  # a checkpoint stores its path
            dcp.save({"loader": saved}, checkpoint_id=checkpoint_of(name, steps), no_dist=True)
        loader = loader_of(name, folder)
        loader.load_state_dict(saved.state_dict())
        yield {"name": checkpoint_of(name, steps), "state": saved.state_dict(), "rows": next_rows(loader)}


if __name__ == "__main__":
    release = sys.argv[1]
    warnings.simplefilter("ignore")
    with tempfile.TemporaryDirectory() as temporary:
        write_data(pathlib.Path(temporary))
        record("states", release, list(record_states(pathlib.Path(temporary))))
        record("checkpoints", release, list(record_checkpoints(pathlib.Path(temporary), release)))
    record(
        "indexes", release, [rows_of_index(name, release) for name in sorted(os.listdir(RELEASES[release] / "indexes"))]
    )
