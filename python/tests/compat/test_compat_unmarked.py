"""States of v0.12.0, the last release that stored no fingerprint of the data, resume with the same batches.

The fixtures were written by that release: see internal/compat/testdata/record.
If a test fails, change the code, not the fixtures.
"""

import itertools
import json
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from test_compat import record, released_case
from test_compat_dataloader import seed_all
from test_compat_datasets import digest

import shardfeed
from shardfeed import DataLoader, Dataset, Loader, Stream

torch = pytest.importorskip("torch")
pytestmark = pytest.mark.filterwarnings("error::shardfeed.ResumeWarning")

RELEASE = "6d3368fa"
HASHED: dict[str, Any] = {"columns": ["user"], "types": {"user": "hash:1000"}}
FLOATS: dict[str, Any] = {"columns": ["level"]}


def write_data(folder: Path) -> Path:
    """Write 12 files of 2 rows each. The recorded states depend on this exact data."""
    folder /= "readings"
    folder.mkdir()
    for file in range(12):
        rows = [{"level": i + 0.25, "user": f"u{i % 5}"} for i in (2 * file, 2 * file + 1)]
        (folder / f"{file:02}.jsonl").write_bytes("".join(json.dumps(row) + "\n" for row in rows).encode())
    return folder


class Files:
    """A custom Dataset with a list of paths."""

    def __init__(self, folder: Path) -> None:
        self.paths = sorted(map(str, folder.iterdir()))

    def __len__(self) -> int:
        return len(self.paths)

    def __getitem__(self, i: int) -> str:
        return Path(self.paths[i]).read_text()


def loader_of(data: Any) -> Any:
    return Loader(data, 3, seed=5, as_="numpy", num_workers=0)


def dataloader_of(data: Any, kind: Any = DataLoader) -> Any:
    return kind(data, 3, shuffle=True, collate_fn=repr, generator=torch.Generator().manual_seed(5))


def levels(folder: Path) -> Any:
    return Dataset(folder, **FLOATS)


LOADERS: dict[str, Callable[[Path], Any]] = {
    "hash-codes": lambda folder: loader_of(Dataset(folder, **HASHED)),
    "stream-of-hash-codes": lambda folder: loader_of(Stream(folder, **HASHED)),
    "stream-of-floats": lambda folder: loader_of(Stream(folder, **FLOATS)),
    "loader-of-paths": lambda folder: loader_of(Files(folder)),
    "dataloader-of-dataset": lambda folder: dataloader_of(levels(folder)),
    "dataloader-of-paths": lambda folder: dataloader_of(Files(folder)),
    "dataloader-of-subset": lambda folder: dataloader_of(torch.utils.data.Subset(levels(folder), range(23, 0, -2))),
    "stateful-dataloader": lambda folder: dataloader_of(levels(folder), shardfeed.StatefulDataLoader),
}
# Each entry is (loader, batches before the state is saved). None means after the first epoch.
CASES = [(name, steps) for name in LOADERS for steps in (2, None) if steps or "stream" not in name]


def resume(name: str, folder: Path, state: dict[str, Any]) -> list[list[str]]:
    """Return the hashes of the batches after the state: those of two iterations, or the first 9 of a Stream."""
    seed_all(9)
    with LOADERS[name](folder) as loader:
        loader.load_state_dict(state)
        assert sorted(loader.state_dict()) == sorted(state), "the state_dict keys changed"
        return [list(map(digest, itertools.islice(loader, 9))) for _ in range(1 if "stream" in name else 2)]


@pytest.mark.parametrize("name, steps", CASES)
def test_state_without_fingerprint_resumes(name: str, steps: int | None, tmp_path: Path) -> None:
    case = released_case("unmarked", RELEASE, [name, steps])
    assert resume(name, write_data(tmp_path), case["state"]) == case["batches"]


def record_case(name: str, steps: int | None, folder: Path) -> dict[str, Any]:
    seed_all(3)
    with LOADERS[name](folder) as loader:
        batches = iter(loader)
        list(itertools.islice(batches, steps))
        state = loader.state_dict()
    return {"name": [name, steps], "state": state, "batches": resume(name, folder, state)}


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        data = write_data(Path(temporary))
        record("unmarked", sys.argv[1], [record_case(name, steps, data) for name, steps in CASES])
