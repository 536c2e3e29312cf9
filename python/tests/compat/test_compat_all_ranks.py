"""States that AllRanks saved on two ranks, as JSON or as a distributed checkpoint, resume with the same rows.

The fixtures were written by earlier releases: see internal/compat/testdata/record.
If a test fails, change the code, not the fixtures.
"""

import itertools
import json
import os
import pathlib
import platform
import sys
import tempfile
import warnings
from collections.abc import Callable
from typing import Any

import pytest
from test_compat import RELEASES, record, released_case, since
from test_compat_dataloader import Counting, LongRows, Stateless, seed_all
from test_compat_datasets import PAD, digest, folder, write_data  # noqa: F401
from test_compat_runs import web

from shardfeed import AllRanks, DataLoader, Loader

torch = pytest.importorskip("torch")
dcp = pytest.importorskip("torch.distributed.checkpoint")

pytestmark = pytest.mark.filterwarnings("ignore")  # newer releases may add warnings

# ruff: noqa: F811


def load(data: object, batch_size: int = 2, **options: Any) -> Loader:
    return Loader(data, batch_size, seed=5, as_="numpy", num_workers=0, **options)


def share() -> Any:
    return torch.utils.data.DistributedSampler(range(28), seed=4)


# Each function creates the loader for the current rank.
CASES: dict[str, Callable[[pathlib.Path], Any]] = {
    "dataset": lambda f: load(f / "web", **PAD),
    "stream": lambda f: load(web(f).pack(32)),
    "own-sampler": lambda f: load(f / "web", sampler=share(), **PAD),
    "dataloader": lambda f: DataLoader(LongRows(), 2, sampler=share(), collate_fn=list),
    "iterable": lambda f: DataLoader(Stateless(), 2, collate_fn=list),
    "iterable-state": lambda f: DataLoader(Counting(), 2, collate_fn=list),
}


def take(loader: Any, steps: int) -> list[str]:
    return [digest(batch) for batch in itertools.islice(loader, steps)]


def new_loader(name: str, folder: pathlib.Path) -> Any:
    seed_all(torch.distributed.get_rank())
    return CASES[name](folder)


def on_one_rank(state: dict[str, Any], folder: pathlib.Path) -> list[str]:
    """Resume a two-rank Stream on one rank with a new packing length, and return six batch hashes.

    Changing the Stream requires the bookmarks of both ranks.
    """
    with load(web(folder).pack(48), 4, rank=0, world_size=1, allow_changes=True) as loader:
        AllRanks(loader).load_state_dict(state)
        return take(loader, 6)


def save(release: str, folder: pathlib.Path) -> None:
    cases = []
    for name in CASES:
        loader = new_loader(name, folder)
        batches = iter(loader)
        take(batches, 3)
        state = json.loads(json.dumps(AllRanks(loader).state_dict()))
        dcp.save({"loader": AllRanks(loader)}, checkpoint_id=RELEASES[release] / "all-ranks" / name)
        rows = [None, None]
        torch.distributed.all_gather_object(rows, take(batches, 4))
        loader.close()
        cases.append({"name": name, "state": state, "rows": rows})
        if name == "stream":
            cases[-1]["changed"] = on_one_rank(state, folder)
    if torch.distributed.get_rank() == 0:
        record("all-ranks", release, cases)


def resume(release: str, folder: pathlib.Path) -> None:
    for name, way in itertools.product(CASES, ["json", "checkpoint"]):
        case = released_case("all-ranks", release, name)
        loader = new_loader(name, folder)
        if way == "json":
            AllRanks(loader).load_state_dict(case["state"])
        else:
            dcp.load({"loader": AllRanks(loader)}, checkpoint_id=RELEASES[release] / "all-ranks" / name)
        assert sorted(AllRanks(loader).state_dict()) == sorted(case["state"]), "the state_dict keys changed"
        assert take(loader, 4) == case["rows"][torch.distributed.get_rank()], (name, way)
        loader.close()


Work = Callable[[str, pathlib.Path], None]


def run_rank(rank: int, store: str, work: Work, release: str, folder: pathlib.Path) -> None:
    warnings.simplefilter("ignore")
    os.environ["GLOO_SOCKET_IFNAME"] = "lo0" if sys.platform == "darwin" else "lo"
    torch.distributed.init_process_group("gloo", f"file://{store}", rank=rank, world_size=2)
    work(release, folder)
    torch.distributed.barrier()
    torch.distributed.destroy_process_group()


def on_two_ranks(work: Work, release: str, folder: pathlib.Path) -> None:
    # Forking avoids importing PyTorch again. However, it is unsafe on macOS, and forked processes cannot start
    # threads in the arm64 emulator.
    method = "fork" if (sys.platform, platform.machine()) == ("linux", "x86_64") else "spawn"
    with tempfile.TemporaryDirectory() as temporary:
        torch.multiprocessing.start_processes(
            run_rank, (f"{temporary}/store", work, release, folder), nprocs=2, start_method=method
        )


@pytest.mark.parametrize("release", since("0c057455"))
def test_old_state_resumes_with_same_world_size(release: str, folder: pathlib.Path) -> None:
    on_two_ranks(resume, release, folder)


@pytest.mark.parametrize("release", since("0c057455"))
def test_old_state_resumes_changed_stream_on_one_rank(release: str, folder: pathlib.Path) -> None:
    case = released_case("all-ranks", release, "stream")
    assert on_one_rank(case["state"], folder) == case["changed"]


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        write_data(pathlib.Path(temporary))
        on_two_ranks(save, sys.argv[1], pathlib.Path(temporary))
