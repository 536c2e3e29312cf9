"""Programs that test_portable.py runs. Each prints its result as JSON.

They are in an importable module, because spawned processes must be able to import them.
"""

import ctypes
import importlib
import json
import multiprocessing
import os
import resource
import subprocess
import sys
import threading
import warnings
from itertools import islice

if os.environ.get("SHARDFEED_PORTABLE") == "1" and sys.platform == "linux":
    importlib.import_module("like_macos")

import numpy

import shardfeed
from stream_data import load, make_rank_loaders, take, take_global_batches, tokenize

SEEN = set()
SETTINGS = {}


def drop_duplicates(row):
    """Drop any row whose id this process has already seen."""
    is_new = row["id"] not in SEEN
    SEEN.add(row["id"])
    return {"input_ids": [row["id"]] * 4} if is_new else None


def drop_duplicates_after_worker_init(row):
    return SETTINGS["is_ready"] and drop_duplicates(row)


def init_worker(_):
    SETTINGS["is_ready"] = True


def add_noise(row):
    return {"id": row["id"], "noise": numpy.random.random(3000)}


class SquaresDataset:
    def __len__(self):
        return 30

    def __getitem__(self, index):
        return {"x": numpy.full(5000, index * index), "how": multiprocessing.get_start_method()}


def everything(folder):
    """Exercise Stream, Loader, Dataset and write() on the files in `folder`, and return the results."""
    multiprocessing.Lock()  # creating a lock fixes the start method, as tqdm does
    packed = shardfeed.Stream(folder, tokenize, window=40).pack(16)
    with load(packed, num_workers=2) as loader:
        result = {"packed": take(loader, 20, "input_ids")}
        state = loader.state_dict()
    ranks = make_rank_loaders(packed, 2)
    for rank in ranks:
        rank.load_state_dict(state)
    result["resumed"] = take_global_batches(ranks, 10, "input_ids")
    result["files"] = take(load(folder, columns=["id"]), 60)
    result["row"] = shardfeed.Dataset(folder)[77]
    with load(SquaresDataset(), num_workers=2) as loader:
        batches = list(loader)
    result["own"] = [batch["x"].sum(1).tolist() for batch in batches]
    shardfeed.write(os.path.join(os.environ["SHARDFEED_CACHE"], "written"), folder, transform=add_noise, num_workers=2)
    result["written"] = [
        [row["id"], sum(row["noise"])]
        for row in shardfeed.Dataset(os.path.join(os.environ["SHARDFEED_CACHE"], "written"))
    ]
    return {**result, "how": batches[0]["how"][0]}


def photos(folder):
    """Compare the images that DataLoader computes natively (in Go) with those that torchvision returns."""
    import torch
    from torchvision import datasets, transforms

    steps = [transforms.Resize(56), transforms.CenterCrop(48), transforms.ToTensor()]
    dataset = datasets.ImageFolder(folder, transforms.Compose(steps))
    loader = shardfeed.DataLoader(dataset, 4, num_workers=1)
    got = torch.cat([images for images, _ in loader])
    want = torch.stack([image for image, _ in dataset])
    return {
        "equal": torch.equal(got, want),
        "native": loader.stats()["native"]["samples"],
        "how": multiprocessing.get_start_method(),
    }


def remembered(folder, how):
    """Read a Stream with a stateful deduplicating transform, and return the first row ids and the warnings."""
    lock = threading.Lock()  # a lock cannot be pickled
    transform = {
        "loop": drop_duplicates,
        "worker": drop_duplicates_after_worker_init,
        "lambda": lambda row: drop_duplicates(row),
        "lock": lambda row: lock and drop_duplicates(row),
    }[how]
    options = {"num_workers": 1, "worker_init_fn": init_worker} if how == "worker" else {}
    data = shardfeed.Stream(os.path.join(folder, "part-1.jsonl.gz"), transform, window=22).pack(4)
    with warnings.catch_warnings(record=True) as caught, load(data, 2, shuffle=False, **options) as loader:
        firsts = [first for batch in islice(loader, 11) for first in batch["input_ids"][:, 0].tolist()]
    return {"firsts": firsts, "warnings": " ".join(str(warning.message) for warning in caught)}


def hang(row):
    """Start a child process, and then sleep while holding the GIL."""
    subprocess.Popen([sys.executable, "-c", "import signal; signal.pause()"])
    os.write(os.open(os.environ["READY"], os.O_WRONLY), b"hanging")
    ctypes.PyDLL(None).sleep(600)


def hanging(folder, how):
    """Start a loader whose transform hangs, so that the test can kill this process."""
    kept = shardfeed.Dataset(folder), next(iter(load(folder, columns=["id"])))
    data = shardfeed.Stream(folder, hang)
    return kept, next(iter(load(data.pack(4)) if how == "trial" else load(data, num_workers=1)))


def large_batches(how):
    """Hold 4 MB of batches in memory at once, and return the number of batches."""
    path = os.path.join(os.environ["SHARDFEED_CACHE"], "rows")
    shardfeed.write(path, {"x": numpy.zeros((100, 5000), "int64")})
    return len(list(load(path) if how == "files" else load(path, transform=dict, num_workers=1)))


def many_loaders(folder):
    """Open enough loaders to exceed a low soft limit on open files, like the default on macOS."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (64, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
    loaders = [iter(load(folder, columns=["id"], shuffle=False)) for _ in range(30)]
    return [next(loader)["id"].tolist() for loader in loaders]


if __name__ == "__main__":
    if sys.argv[1] != "many_loaders":
        resource.setrlimit(resource.RLIMIT_NOFILE, (256, 256))
    print(json.dumps(globals()[sys.argv[1]](*sys.argv[2:])))
