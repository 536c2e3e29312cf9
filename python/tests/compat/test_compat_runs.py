"""Old states with accumulation, skipped batches or a changed Stream resume with the same rows and counts.

The fixtures were written by earlier releases: see internal/compat/testdata/record.
If a test fails, change the code, not the fixtures.
"""

import itertools
import json
import pathlib
import shutil
import sys
import tempfile
import warnings
from collections.abc import Callable
from typing import Any, NamedTuple

import numpy
import pytest
from test_compat import record, released, released_cases, since
from test_compat_datasets import PAD, Draws, digest, folder, write_data  # noqa: F401
from test_compat_streams import add_draws, datasets, streams, tokenize, tokenize_all

from shardfeed import Dataset, Loader, Stream, consumed, mix, write

pytestmark = pytest.mark.filterwarnings("ignore")  # newer releases may add warnings

# ruff: noqa: F811

States = list[dict[str, Any]]  # one state per rank


class Stage(NamedTuple):
    """The settings for one stage of a training run. Every rank saves its state at the end of the stage."""

    data: object
    options: dict[str, Any] = {}
    ranks: int = 2
    batch_size: int = 2
    accumulation: int = 2
    batches: int = 6  # the number of batches that each rank reads
    skipped: int = 0  # the number of batches that each rank then skips


def tokenize_fewer(row: dict[str, Any]) -> object:
    return None if row["label"] == "b" else tokenize(row)


def web(f: pathlib.Path, transform: Callable[[Any], object] | None = tokenize, **options: Any) -> Stream:
    return Stream(f / "web", transform, lanes=2, window=12, **options)


def repaired(f: pathlib.Path) -> pathlib.Path:
    """Copy the "web" dataset, edit every row, append a row to each file, and return the copy's parent folder."""
    shutil.copytree(f / "web", f / "repaired/web", dirs_exist_ok=True)
    for file in (f / "repaired/web").iterdir():
        file.write_text(file.read_text().replace("[", "[7, ") + '{"label": "a", "input_ids": [9]}\n')
    return f / "repaired"


def illustrate(row: dict[str, Any]) -> dict[str, object]:
    """Return the row's tokens with 0 to 2 fake image patches, and two position IDs per token."""
    tokens = [int(token) for token in row["input_ids"]]
    patches = numpy.full((tokens[0] % 3, 2), tokens[0], "float32")
    return {"input_ids": tokens, "pixel_values": patches, "position_ids": numpy.arange(2 * len(tokens)).reshape(-1, 2)}


def illustrated(f: pathlib.Path) -> Dataset:
    if not (f / "illustrated").exists():
        write(f / "illustrated", [illustrate(row) for row in Dataset(f / "web")], num_workers=0)
    return Dataset(f / "illustrated")


def keeping(data: Any, length: int = 16, **options: Any) -> Any:
    return data.pack(length, keep=["pixel_values"], **options)


DRAWS = {"transform": add_draws, **PAD}
# Each function returns the stages of a run.
CASES = {
    "dataset": lambda f: [Stage(f / "web", DRAWS)],
    "dataset-within-a-step": lambda f: [Stage(f / "books", {"order": "streaming", **PAD}, accumulation=3, batches=8)],
    "map-style": lambda f: [Stage(Draws())],
    "other-weights": lambda f: [
        Stage(datasets(f, 80, web=7, code=3), DRAWS),
        Stage(datasets(f, 120, web=1, books=1), DRAWS),
    ],
    "stream-within-a-step": lambda f: [Stage(web(f).pack(32), accumulation=3, batches=4)],
    "stream-epochs": lambda f: [Stage(web(f, None, length=36), DRAWS)],
    "other-transform": lambda f: [Stage(web(f), PAD), Stage(web(f, tokenize_fewer), PAD)],
    "other-batched-transform": lambda f: [Stage(web(f).pack(32)), Stage(web(f, tokenize_all, batched=True).pack(32))],
    "other-packed-length": lambda f: [Stage(web(f).pack(32)), Stage(web(f).pack(48))],
    "other-global-batch": lambda f: [
        Stage(web(f).pack(32)),
        Stage(web(f).pack(32), batch_size=5, accumulation=1, batches=3),
    ],
    "repaired-file": lambda f: [Stage(web(f).pack(32)), Stage(web(repaired(f)).pack(32))],
    "skip": lambda f: [Stage(streams(f, web=5, books=2), skipped=10)],
    "change-after-skip": lambda f: [Stage(web(f).pack(32), skipped=10), Stage(web(f, tokenize_fewer).pack(32))],
}
# These cases require release 0c057455 or later.
LATER_CASES = {
    "kept": lambda f: [Stage(keeping(illustrated(f), 11, too_long="drop"))],
    "kept-positions": lambda f: [Stage(illustrated(f).pack(16, keep=["pixel_values", "position_ids"], flatten=True))],
    "kept-stream": lambda f: [
        Stage(keeping(web(f, illustrate), 11, too_long="drop")),
        Stage(keeping(web(f, illustrate))),
    ],
    "kept-mixture": lambda f: [Stage(mix({"a": keeping(web(f, illustrate)), "b": keeping(illustrated(f))}, [2, 1]))],
    "other-lanes": lambda f: [Stage(web(f).pack(32)), Stage(Stream(f / "web", tokenize, lanes=4, window=12).pack(32))],
}
CASES.update(LATER_CASES)


def oldest_with(name: str) -> str:
    return "0c057455" if name in LATER_CASES else "39bebf54"


def run(stage: Stage, states: States | None, allow_changes: bool, workers: int = 0) -> tuple[States, list[list[str]]]:
    """Run one training stage, resuming from states if given. Return each rank's final state and batch hashes."""
    options = {
        "accumulation": stage.accumulation,
        "allow_changes": allow_changes,
        "num_workers": workers,
        **stage.options,
    }
    after, rows = [], []
    for rank in range(stage.ranks):
        with Loader(
            stage.data, stage.batch_size, seed=5, rank=rank, world_size=stage.ranks, as_="numpy", **options
        ) as loader:
            keys = [sorted(loader.state_dict())]
            if states:
                loader.load_state_dict(states if "bookmarks" in states[0] else states[0])
                keys += [sorted(states[0]), sorted(loader.state_dict())]
            batches = itertools.chain.from_iterable(itertools.repeat(loader))
            rows.append([digest(dict(batch)) for batch in itertools.islice(batches, stage.batches)])
            if stage.skipped:
                loader.skip(stage.skipped)
            after.append(json.loads(json.dumps(loader.state_dict())))
        assert all(each == sorted(after[-1]) for each in keys), "the state_dict keys changed"
    return after, rows


def counts(states: States) -> dict[str, object]:
    return {str(source): each for source, each in consumed(states).items()}


def what_follows(stages: list[Stage], saved: list[States], workers: int = 0) -> dict[str, object]:
    """Resume from the saved states in several configurations, and return the batch hashes and consumed() counts."""
    last = stages[-1]._replace(batches=12, skipped=0)
    one_rank = last._replace(ranks=1, accumulation=last.ranks * last.accumulation)
    ways = {"same shape": (last, saved[-1], False)}
    if saved[-1][0]["batch"] % last.accumulation == 0:  # the world size cannot change within an optimizer step
        ways["one rank"] = one_rank, saved[-1], False
    if len(stages) > 1:
        ways["changed now"] = one_rank, saved[-2], True
    found: dict[str, object] = {"consumed": counts(saved[-1])}
    for way, start in ways.items():
        states, rows = run(*start, workers)
        found[way] = {
            "rows": rows,
            "epoch": states[0]["epoch"],
            "batch": states[0]["batch"],
            "consumed": counts(states),
        }
    return found


@pytest.mark.parametrize("name, workers", [*((name, 0) for name in CASES), ("change-after-skip", 2)])
def test_old_states_resume_with_same_rows_and_counts(name: str, workers: int, folder: pathlib.Path) -> None:
    for case in released_cases("runs", oldest_with(name), name):
        assert what_follows(CASES[name](folder), case["states"], workers) == case["follows"]


def test_fixtures_cover_stream_state_version_3() -> None:
    assert "stream/3 " in json.dumps(released("runs", "0c057455"))


def record_run(name: str, folder: pathlib.Path) -> dict[str, object]:
    stages = CASES[name](folder)
    saved: list[States] = []
    for stage in stages:
        states, _ = run(stage, saved[-1] if saved else None, allow_changes=bool(saved))
        saved.append(states)
    return {"name": name, "states": saved, "follows": what_follows(stages, saved)}


if __name__ == "__main__":
    warnings.simplefilter("ignore")
    with tempfile.TemporaryDirectory() as temporary:
        write_data(pathlib.Path(temporary))
        names = [name for name in CASES if sys.argv[1] in since(oldest_with(name))]
        record("runs", sys.argv[1], [record_run(name, pathlib.Path(temporary)) for name in names])
