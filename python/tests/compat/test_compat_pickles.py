"""Objects pickled by earlier releases still load, and produce the same rows.

The fixtures were written by earlier releases: see internal/compat/testdata/record.
If a test fails, change the code, not the fixtures.
"""

import functools
import importlib
import io
import itertools
import os
import pathlib
import pickle
import re
import shutil
import struct
import subprocess
import sys
import tempfile

import pytest
from compat_faulty import FaultyRows
from test_compat import RELEASES, all_since, since

import shardfeed
from shardfeed import Dataset, Images, Loader

MEDIA = RELEASES["462510b"] / "data/images"
PLACEHOLDER_ADDRESS = "tcp://127.0.0.1:0"
# The names of the pickled objects, keyed by the first release that recorded them.
NAMES = {
    "462510b": (
        "dataset images started transform sampler packed buckets list single skipped batch with-jax others"
    ).split(),
    "332288a": "stream stream-mixture named-mixture dataloader".split(),
    "39bebf54": "accumulating after-skip changed-stream origins with-consumed resumed-dataloader".split(),
    "0c057455": "kept kept-stream with-all-ranks".split(),
    "6d25c446": "auto auto-dataloader stateful resumed-stateful drop-bad dropped with-read-ahead".split(),
    "930686b6": "shared-list shared-slice shared-dict shared-dataloader recovering recovering-stateful".split(),
    "61f0fdf4e": "marked moved".split(),
}
WITHOUT_PICKLES = ["02f6dc86", "500c0aa8", "6d3368fa"]  # these releases added no class that users pickle
# The library that each pickle needs, if any.
LIBRARIES = {
    **dict.fromkeys("list dataloader resumed-dataloader auto-dataloader stateful resumed-stateful".split(), "torch"),
    **dict.fromkeys("shared-dataloader recovering recovering-stateful moved".split(), "torch"),
    "with-jax": "jax",
}


def put_data(folder):
    (folder / "rows.jsonl").write_text("".join(f'{{"id": {i}, "tokens": {[i] * (1 + i % 3)}}}\n' for i in range(12)))
    shutil.copytree(MEDIA, folder / "images")
    for path in folder.rglob("*"):
        os.utime(path, (10**9, 10**9))  # unpickled objects reject files whose modification time has changed


def started(loader):
    next(iter(loader))
    return loader


def make():
    """Return objects to pickle, which together cover every class and function that a pickle may refer to."""
    import accelerate

    rows = Dataset("rows.jsonl")
    padded = functools.partial(Loader, batch_size=4, seed=3, pad={"tokens": 0}, as_="numpy")
    images = Images(size=2, crop="random", flip=True)
    return {
        "dataset": shardfeed.concat([rows.select([5, 1]), rows.split(0.5)[0]]),
        "images": Loader("images", 2, images=images, as_="numpy"),
        "started": started(padded("rows.jsonl")),
        "transform": started(padded(rows, transform=dict, num_workers=0)),
        "sampler": started(padded("rows.jsonl", sampler=[7, 3, 9, 0, 2, 5])),
        "packed": Loader(rows.pack(4, "tokens"), 2, transform=dict, as_="numpy", num_workers=0),
        "buckets": padded(rows.bucket(6, "tokens"), batch_size=1, transform=dict, num_workers=0),
        "list": started(Loader(list(range(9)), 2, num_workers=0, device="cpu")),
        "single": Loader([1, 2, 3], None, as_="numpy", num_workers=0),
        "skipped": accelerate.skip_first_batches(padded("rows.jsonl"), 1),
        "batch": [next(iter(padded("rows.jsonl")))],
        "with-jax": padded("rows.jsonl", as_="jax"),
        "others": [images, padded("rows.jsonl").stats(), shardfeed.write, shardfeed.mix, shardfeed.sample_seed],
    }


def make_later():
    """Return objects to pickle that cover Stream, named mixtures and DataLoader."""
    rows = Dataset("rows.jsonl")
    stream = shardfeed.Stream("rows.jsonl", dict).pack(4, "tokens")
    load = functools.partial(Loader, batch_size=2, seed=3, as_="numpy", num_workers=0)
    return {
        "stream": started(load(shardfeed.Stream("rows.jsonl", length=10), pad={"tokens": 0})),
        "stream-mixture": started(load(shardfeed.mix({"a": stream, "b": stream}, [2, 1], 10))),
        "named-mixture": started(
            load(shardfeed.mix({"a": rows, "b": rows}, [2, 1], 10), pad={"tokens": 0}, order="streaming:auto")
        ),
        "dataloader": started(shardfeed.DataLoader(range(9), 2, sampler=[7, 3, 8, 0, 2, 5])),
    }


def make_long_runs():
    """Return objects to pickle that cover accumulation, skip(), changed Streams, origins and a resumed DataLoader."""
    load = functools.partial(Loader, batch_size=2, seed=3, as_="numpy", num_workers=0)
    stream = shardfeed.Stream("rows.jsonl", dict, length=10, window=4)
    skipping = started(load(stream.pack(4, "tokens")))
    skipping.skip(2)
    changed = load(stream.pack(6, "tokens"), allow_changes=True)
    changed.load_state_dict(started(load(stream.pack(4, "tokens"))).state_dict())
    dataloader = functools.partial(shardfeed.DataLoader, range(9), 2, sampler=[7, 3, 8, 0, 2, 5])
    resumed = dataloader()
    resumed.load_state_dict(started(dataloader()).state_dict())
    return {
        "accumulating": started(load("rows.jsonl", accumulation=2, pad={"tokens": 0})),
        "after-skip": skipping,
        "changed-stream": started(changed),
        "origins": started(load("rows.jsonl", origins=True, transform=dict, pad={"tokens": 0})),
        "with-consumed": [shardfeed.consumed],
        "resumed-dataloader": resumed,
    }


def make_kept():
    """Return objects to pickle that cover pack(keep=...) and AllRanks."""
    load = functools.partial(Loader, batch_size=2, seed=3, as_="numpy", num_workers=0)
    stream = shardfeed.Stream("rows.jsonl", dict, length=10)
    return {
        "kept": started(load(Dataset("rows.jsonl").pack(4, "tokens", keep=["id"], flatten=True), transform=dict)),
        "kept-stream": started(load(stream.pack(2, "tokens", keep=["id"], too_long="drop"))),
        "with-all-ranks": [shardfeed.AllRanks],
    }


def make_auto_and_stateful():
    """Return objects to pickle that cover num_workers="auto", StatefulDataLoader, drop_bad and read_ahead."""
    import torch

    torch.manual_seed(3)
    stateful = functools.partial(shardfeed.StatefulDataLoader, range(9), 2, shuffle=True)
    interrupted, resumed = stateful(), stateful()
    for _ in itertools.islice(interrupted, 2):
        state = interrupted.state_dict()
    resumed.load_state_dict(state)
    load = functools.partial(Loader, batch_size=2, seed=3, as_="numpy")
    rows = [{"id": 0}, "not a dict", {"id": 2}, {"id": 3}]
    dropping = functools.partial(load, rows, transform=dict, shuffle=False, skip_bad=1, drop_bad=True, num_workers=0)
    return {
        "auto": started(load(range(9), num_workers="auto")),
        "auto-dataloader": started(shardfeed.DataLoader(range(9), 2, sampler=[7, 3, 8, 0, 2, 5], num_workers="auto")),
        "stateful": stateful(),
        "resumed-stateful": resumed,
        "drop-bad": dropping(),
        "dropped": started(dropping()).dropped,
        "with-read-ahead": [shardfeed.read_ahead],
    }


def make_shared_and_recovering():
    """Return objects to pickle that cover shared(), restart_workers and skip_bad."""
    rows = shardfeed.shared([{"id": i, "name": f"row {i}"} for i in range(6)])
    recovery = {"num_workers": 1, "restart_workers": True, "skip_bad": 2}
    return {
        "shared-list": rows,
        "shared-slice": rows[4:0:-2],
        "shared-dict": shardfeed.shared({"b": [1, 2], 7: "seven", ("a", b"c"): None}).items(),
        "shared-dataloader": shardfeed.DataLoader(rows, 2, sampler=[5, 3, 0, 2]),
        "recovering": shardfeed.DataLoader(FaultyRows(), 2, **recovery),
        "recovering-stateful": shardfeed.StatefulDataLoader(FaultyRows(), 2, **recovery),
    }


def make_marked_and_moved():
    """Return Loaders to pickle that cover the marks of a training loop, and the history of moves to a device."""
    return {
        "marked": started(Loader("rows.jsonl", 4, seed=3, pad={"tokens": 0}, as_="numpy")),
        "moved": started(Loader(list(range(9)), 2, num_workers=0, device="cpu")),
    }


def summary(value):
    """Convert a row, batch or other object to built-in types for comparison."""
    if isinstance(value, dict):
        return [
            type(value).__name__,
            getattr(value, "index", None),
            {name: summary(each) for name, each in value.items()},
        ]
    if hasattr(value, "tolist"):
        return value.tolist()
    return value if isinstance(value, (int, float, str, list)) else getattr(value, "__name__", repr(value))


def as_pickled(text):
    """Encode text as a length-prefixed string in pickle protocol 2, which torch.save uses."""
    return struct.pack("<I", len(os.fsencode(text))) + os.fsencode(text)


def stored_names(pickled):
    """Return (module, name) for each shardfeed class or function that a protocol 2 pickle refers to."""
    return re.findall(r"c(shardfeed[\w.]*)\n(\w+)\n", pickled.decode("latin-1"))


@pytest.fixture(scope="module")
def released(tmp_path_factory):
    """Return {release: {name: (pickled bytes, expected items)}}, with data paths set to a temporary folder."""
    folder = tmp_path_factory.mktemp("pickled")
    put_data(folder)

    def cases_of(release):
        cases = pickle.loads((RELEASES[release] / "python.pickle").read_bytes())
        return {
            name: (pickled.replace(as_pickled("FOLDER"), as_pickled(folder)), want)
            for name, (pickled, want) in cases.items()
        }

    return {release: cases_of(release) for release in all_since("462510b") if release not in WITHOUT_PICKLES}


@pytest.mark.filterwarnings("ignore::UserWarning")  # newer releases may add warnings
@pytest.mark.parametrize(
    "release, name", [case for oldest, names in NAMES.items() for case in itertools.product(since(oldest), names)]
)
def test_old_pickle_yields_same_items(released, release, name):
    if library := LIBRARIES.get(name):
        pytest.importorskip(library)
    pickled, want = released[release][name]
    assert [summary(item) for item in pickle.loads(pickled)] == want


@pytest.mark.parametrize("release", since("462510b"))
def test_old_pickle_loads_in_fresh_interpreter(released, release):
    program = "import pickle, sys; print(len(pickle.load(sys.stdin.buffer)))"
    assert (
        subprocess.check_output([sys.executable, "-c", program], input=released[release]["transform"][0]).strip()
        == b"3"
    )


@pytest.mark.parametrize("release", since("462510b"))
def test_old_checkpoint_loads_with_weights_only(released, release):
    """An Images object saved by an earlier release loads with torch.load(weights_only=True).

    This fails if the class moves, because PyTorch compares the stored name with the allowed class's current name.
    """
    torch = pytest.importorskip("torch")
    with torch.serialization.safe_globals([Images]):
        assert torch.load(io.BytesIO(released[release]["torch"][0]), weights_only=True) == {"images": Images(size=2)}


@pytest.mark.parametrize(
    "name, module, stored_class",
    [
        ("auto-dataloader", "shardfeed._dataloader.pacing", "AutoWorkers"),
        ("stateful", "shardfeed._dataloader.stateful", "EagerRandomSampler"),
        ("stateful", "shardfeed._dataloader.stateful", "EagerBatchSampler"),
        ("dropped", "shardfeed._batches.dropped", "DroppedRow"),
    ],
)
def test_fixtures_cover_private_classes(released, name, module, stored_class):
    """The stored pickles refer to these private classes, so moving one of them fails the unpickling tests."""
    assert (module, stored_class) in stored_names(released["6d25c446"][name][0])


def test_pickled_module_names_are_unchanged(released):
    """Classes and functions keep the __module__ that recent releases pickled, as weights_only=True requires."""
    recent = [release for release in all_since("4b2b8afc") if release not in WITHOUT_PICKLES]
    pickles = b"".join(pickled for release in recent for pickled, _ in released[release].values())
    names = stored_names(pickles)
    assert ("shardfeed._workers.seeds", "sample_seed") in names
    pytest.importorskip("torch")
    for module, name in names:
        assert getattr(importlib.import_module(module), name).__module__ == module, name


if __name__ == "__main__":
    import torch

    release = sys.argv[1]
    with tempfile.TemporaryDirectory() as folder:
        os.chdir(folder)
        put_data(pathlib.Path(folder))
        cases = {}
        objects = make() if release in since("462510b") else {}
        if release in since("332288a"):
            objects |= make_later()
        if release in since("39bebf54"):
            objects |= make_long_runs()
        if release in since("0c057455"):
            objects |= make_kept()
        if release in since("6d25c446"):
            objects |= make_auto_and_stateful()
        if release in since("930686b6"):
            objects |= make_shared_and_recovering()
        if release in since("61f0fdf4e"):
            objects |= make_marked_and_moved()
        for name, value in objects.items():
            pickled = pickle.dumps(value, 2)
            cases[name] = (
                pickled.replace(as_pickled(os.getcwd()), as_pickled("FOLDER")),
                [summary(item) for item in pickle.loads(pickled)],
            )
    if release in since("58873604"):  # remote/test_compat_executor.py loads this pickle, because it needs a cluster
        make_loader = functools.partial(shardfeed.DataLoader, range(9), 2, sampler=[7, 3, 8, 0, 2, 5], num_workers=2)
        cases["executor"] = pickle.dumps(make_loader(executor=PLACEHOLDER_ADDRESS), 2), [*map(summary, make_loader())]
    if release in since("462510b"):
        saved = io.BytesIO()
        torch.save({"images": Images(size=2)}, saved)
        cases["torch"] = saved.getvalue(), None
    (RELEASES[release] / "python.pickle").write_bytes(pickle.dumps(cases, 2))
