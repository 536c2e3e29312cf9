"""Test an installed package on Windows. Run this in an empty directory, with the Python that it is installed in.

It needs PyTorch and torchvision. On Linux, .ci/wine/python runs it under Wine.
"""

import os
import random
import re
import subprocess
import sys
import sysconfig
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

import numpy
import torch

import shardfeed

README = Path(__file__).parents[3] / "README.md"
COMMAND = Path(sysconfig.get_path("scripts"), "shardfeed.exe")


def run(*command: str | Path, status: int = 0, **variables: str) -> str:
    """Run a command with additional environment variables, check its exit status, and return its standard output."""
    done = subprocess.run(command, env={**os.environ, **variables}, capture_output=True, encoding="utf-8", timeout=600)
    assert done.returncode == status, done
    return done.stdout


def check_command() -> None:
    assert Path(sys.prefix) in Path(shardfeed.__file__).parents, f"{shardfeed.__file__} isn't the installed package"
    assert run(COMMAND, "--version").startswith(f"shardfeed v{shardfeed.__version__} ")
    assert run(COMMAND, "--version", SHARDFEED_COMMAND=str(COMMAND)).startswith("shardfeed v")
    Path("my rows ü.csv").write_text("n\n1\n2\n3\n")
    run(COMMAND, "convert", "my rows ü.csv", "--out", "my shards")
    assert "3 rows" in run(COMMAND, "inspect", "my shards")
    run(COMMAND, "verify", "missing", status=1)
    run(COMMAND, "--unknown-flag", status=2)


def check_readme_example() -> None:
    found = re.search(r"```python\n(.*?)```\s*```text\n(.*?)```", README.read_text(encoding="utf-8"), re.S)
    assert found
    printed = run(sys.executable, "-c", found[1])
    print(printed, end="")
    assert printed == found[2]


def check_launcher() -> None:
    Path("unchanged.py").write_text(
        "import sys, torch\n"
        "print(type(iter(torch.utils.data.DataLoader(range(4)))).__module__)\n"
        "sys.exit(int(sys.argv[1]))\n"
    )
    assert run(sys.executable, "-m", "shardfeed", "unchanged.py", "7", status=7).startswith("shardfeed.")
    run(sys.executable, "-m", "shardfeed", "-c", "import os; os._exit(-1073741510)", status=0xC000013A)


class NoisyRows(torch.utils.data.Dataset):
    """Each row has its index, and numbers from all three global generators. Row 5 is unreadable if is_broken."""

    def __init__(self, is_broken: bool = False) -> None:
        self.numbers = shardfeed.shared(list(range(24)))
        self.is_broken = is_broken

    def __len__(self) -> int:
        return len(self.numbers)

    @shardfeed.read_ahead
    def read(self, index: int) -> int:
        return self.numbers[index]

    def __getitem__(self, index: int) -> torch.Tensor:
        if self.is_broken and index == 5:
            raise OSError("The row is unreadable.")
        noise = [random.randrange(1000), numpy.random.randint(1000), int(torch.randint(1000, ()))]
        return torch.tensor([self.read(index), *noise])


class CountingRows(torch.utils.data.IterableDataset):
    def __iter__(self) -> Iterator[int]:
        worker = torch.utils.data.get_worker_info()
        return iter(range(worker.id, 24, worker.num_workers))


def to_lists(batches: Iterable[torch.Tensor]) -> list[Any]:
    return [batch.tolist() for batch in batches]


def check_resuming(new_loader: Callable[[], shardfeed.DataLoader]) -> list[Any]:
    """Check that a state from the middle of an epoch resumes with the remaining batches, and return all batches."""
    loader = new_loader()
    batches = []
    for batch in loader:
        batches.append(batch.tolist())
        if len(batches) == 2:
            torch.save(loader.state_dict(), "state.pt")
    assert loader.stats()
    resumed = new_loader()
    resumed.load_state_dict(torch.load("state.pt", weights_only=True))
    assert len(batches) == 6 and to_lists(resumed) == batches[2:]
    return batches


def check_map_style_dataset() -> None:
    batches = check_resuming(lambda: shardfeed.DataLoader(NoisyRows(), 4, shuffle=True, num_workers=2))
    assert sorted(row[0] for batch in batches for row in batch) == list(range(24))


def check_iterable_dataset() -> None:
    batches = check_resuming(lambda: shardfeed.StatefulDataLoader(CountingRows(), 4, num_workers=2))
    assert sorted(row for batch in batches for row in batch) == list(range(24))


def check_skip_bad() -> None:
    loader = shardfeed.DataLoader(NoisyRows(is_broken=True), 4, num_workers=1, skip_bad=1)
    rows = [row[0] for batch in to_lists(loader) for row in batch]
    assert len(rows) == 24 and set(rows) == set(range(24)) - {5}


def check_image_folder() -> None:
    from PIL import Image
    from torchvision import datasets, transforms

    for number in range(24):
        folder = Path("images", ["cat", "dog"][number % 2])
        folder.mkdir(parents=True, exist_ok=True)
        pixels = numpy.random.default_rng(number).integers(0, 256, (40, 50, 3), "uint8")
        Image.fromarray(pixels).save(folder / f"{number}.jpg")
    steps = [transforms.Resize(20), transforms.CenterCrop(16), transforms.ToTensor()]
    images = datasets.ImageFolder("images", transforms.Compose(steps))
    want = [to_lists(batch) for batch in torch.utils.data.DataLoader(images, 4)]
    for workers in 0, 2:
        assert [to_lists(batch) for batch in shardfeed.DataLoader(images, 4, num_workers=workers)] == want


def check_write() -> None:
    shardfeed.write("from-list", [{"n": n} for n in range(10)])
    shardfeed.write("from-dataset", NoisyRows(), num_workers=1)
    for name, rows in ("from-list", 10), ("from-dataset", 24):
        run(COMMAND, "verify", name)
        assert f"{rows} rows" in run(COMMAND, "inspect", name)


def check_unavailable_features() -> None:
    uses = [
        lambda: shardfeed.Loader(range(4), 2),
        lambda: shardfeed.Dataset("from-list"),
        lambda: shardfeed.Stream("from-list"),
        lambda: shardfeed.concat(["from-list", "from-list"]),
        lambda: shardfeed.mix(["from-list", "from-list"], [1, 1]),
        lambda: shardfeed.write("copy", "from-list"),
        lambda: shardfeed.write("copy", [{"n": 1}], transform=dict),
        lambda: shardfeed.DataLoader(range(4), num_workers="auto"),
        lambda: shardfeed.DataLoader(range(4), num_workers=1, restart_workers=True),
        lambda: shardfeed.DataLoader(range(4), num_workers=1, executor="tcp://127.0.0.1:0"),
    ]
    for number, use in enumerate(uses):
        try:
            use()
        except (NotImplementedError, ValueError) as error:
            assert "requires Linux, macOS or WSL" in str(error), error
        else:
            raise AssertionError(f"Use {number} raised no error.")
    assert not list(Path().glob("*copy*"))


if __name__ == "__main__":
    os.environ["SHARDFEED_CACHE"] = os.path.abspath("cache")
    for check in (
        check_command,
        check_readme_example,
        check_launcher,
        check_map_style_dataset,
        check_iterable_dataset,
        check_skip_bad,
        check_image_folder,
        check_write,
        check_unavailable_features,
    ):
        check()
        print("passed:", check.__name__, flush=True)
