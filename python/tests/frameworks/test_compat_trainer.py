"""The `progress` in an old Trainer checkpoint still distinguishes an exact resume from a wrong one.

The fixtures contain only shardfeed's file. The installed transformers writes the rest of each checkpoint.

Earlier releases wrote the fixtures: see internal/compat/testdata/record.
If a test fails, change the code, not the fixtures.
"""

import json
import sys
import tempfile
from collections.abc import Iterator
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

import pytest

import shardfeed

torch = pytest.importorskip("torch")
accelerate = pytest.importorskip("accelerate")
transformers = pytest.importorskip("transformers")

sys.path.append(str(Path(__file__).parents[1] / "compat"))
from test_compat import all_since, record, released_case, since

EPOCHS, BATCHES = 3, 4
FILE = "shardfeed_loaders_0.json"
SAVED_STEPS = {"within-an-epoch": 5, "between-epochs": 8}
RECORDED = [*since("58873604"), "61f0fdf4e"]  # the latter added the data and the epoch to the progress
pytestmark = [pytest.mark.parametrize("release", RECORDED), pytest.mark.parametrize("name", SAVED_STEPS)]


class HiddenLoader(torch.utils.data.IterableDataset):
    """Hides a DataLoader from Trainer, so that checkpoints record the loader's progress but not its state."""

    def __init__(self, first_epoch: int) -> None:
        self.next_epoch = first_epoch
        self.loader = shardfeed.DataLoader(range(4 * BATCHES), 4, shuffle=True, generator=torch.Generator())

    def __len__(self) -> int:
        return BATCHES

    def __iter__(self) -> Iterator[dict[str, Any]]:
        self.loader.generator.manual_seed(self.next_epoch)
        self.next_epoch += 1
        for batch in self.loader:
            yield {"rows": batch}


def train(folder: Path, first_epoch: int = 0, checkpoint: str | None = None) -> list[list[int]]:
    """Run Trainer, and return the batches that the model received.

    Resume from `checkpoint` if it is given. Otherwise, train from the start and save after each step.
    """
    batches = []

    class Model(torch.nn.Linear):
        def forward(self, rows: Any) -> dict[str, Any]:
            batches.extend(rows.tolist())
            return {"loss": self.weight.sum()}

    arguments = transformers.TrainingArguments(
        str(folder),
        per_device_train_batch_size=1,
        num_train_epochs=EPOCHS,
        save_strategy="no" if checkpoint else "steps",
        save_steps=1,
        use_cpu=True,
        report_to="none",
        disable_tqdm=True,
    )
    try:
        transformers.Trainer(Model(1, 1), arguments, train_dataset=HiddenLoader(first_epoch)).train(checkpoint)
    finally:
        accelerate.state.AcceleratorState._reset_state(reset_partial_state=True)
    return batches


@pytest.fixture
def checkpoint(tmp_path: Path, release: str, name: str) -> str:
    train(tmp_path)
    folder = tmp_path / f"checkpoint-{SAVED_STEPS[name]}"
    (folder / FILE).unlink()
    (folder / FILE).write_text(json.dumps(released_case("trainer", release, name)["file"]))
    return str(folder)


@pytest.mark.filterwarnings("error::shardfeed.ResumeWarning")
def test_exact_resume_does_not_warn(tmp_path: Path, checkpoint: str, release: str, name: str) -> None:
    assert train(tmp_path, SAVED_STEPS[name] // BATCHES, checkpoint) == released_case("trainer", release, name)["rows"]


def test_resume_in_an_earlier_epoch_is_reported(tmp_path: Path, checkpoint: str, release: str, name: str) -> None:
    """The resume fails if the progress proves it wrong, which it can since v0.13.0. Otherwise it causes a warning."""
    report: AbstractContextManager[object]
    if release in all_since("61f0fdf4e") and name == "within-an-epoch":
        report = pytest.raises(ValueError, match="loader's position")
    else:
        report = pytest.warns(shardfeed.ResumeWarning, match="loader's position")
    with report:
        train(tmp_path, SAVED_STEPS[name] // BATCHES - 1, checkpoint)


def record_cases(folder: Path) -> Iterator[dict[str, Any]]:
    batches = train(folder)
    for name, step in SAVED_STEPS.items():
        content = json.loads((folder / f"checkpoint-{step}" / FILE).read_text())
        yield {"name": name, "file": content, "rows": batches[step:]}


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        record("trainer", sys.argv[1], record_cases(Path(temporary)))
