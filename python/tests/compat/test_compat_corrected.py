"""A state of v0.12.0 stops only if that release read wrong rows from the dataset, and can then be continued."""

import itertools
import json
import sys
import tempfile
from pathlib import Path

import pytest
from test_compat import record, released_case
from torch.utils.data import SequentialSampler

import shardfeed

CAUSE = r"v0\.12\.0 or earlier, which read wrong rows or labels"


def write_data():
    """Write two datasets with the IDs 0 to 23 into the working directory. One also has a deleted file of 8 rows."""
    files = {f"{name}/{i}.jsonl": range(12 * i, 12 * i + 12) for name in ("clean", "binned") for i in (0, 1)}
    for name, ids in {**files, "binned/$RECYCLE.BIN/old.jsonl": range(100, 108)}.items():
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).write_text("".join(json.dumps({"id": i}) + "\n" for i in ids))


def make(kind, path, skip_bad=0, **options):
    data = shardfeed.Stream(path, skip_bad=skip_bad) if kind == "stream" else shardfeed.Dataset(path)
    if kind == "dataloader":
        return shardfeed.DataLoader(data, batch_size=4)
    if kind == "split":
        data = data.split(0.75)[0]
    elif kind == "mixture":
        data = shardfeed.mix([data, shardfeed.Dataset("clean")], [1, 1])
    elif kind == "sampler":
        options["sampler"] = SequentialSampler(data)
    return shardfeed.Loader(data, batch_size=4, **options)


COUNTED = ["dataset", "split", "sampler", "mixture"]
KINDS = [*COUNTED, "stream", "dataloader"]


@pytest.fixture(autouse=True)
def _data(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_data()


def saved(kind, path, when="middle"):
    return released_case("corrected", "6d3368fa", [kind, path])[when]


def read(loader, batches=20):
    return [int(i) for batch in itertools.islice(loader, batches) for i in batch["id"]]


def resume(loader, state, batches=20):
    loader.load_state_dict(state)
    return read(loader, batches)


@pytest.mark.parametrize("kind", KINDS)
def test_state_of_a_right_dataset_resumes(kind):
    assert resume(make(kind, "clean"), saved(kind, "clean"), 18) == read(make(kind, "clean"))[8:]


@pytest.mark.parametrize("when", ["middle", "end"])
@pytest.mark.parametrize("kind", COUNTED)
def test_loader_stops_and_continues_with_allow_changes(kind, when):
    state = saved(kind, "binned", when)
    with pytest.raises(ValueError, match=CAUSE + ".*allow_changes"):
        resume(make(kind, "binned"), state)
    loader = make(kind, "binned", allow_changes=True)
    with pytest.warns(shardfeed.ResumeWarning, match="corrected dataset"):
        rest = resume(loader, state)
    assert rest and set(rest) <= set(range(24))
    next_epoch = resume(make(kind, "binned"), loader.state_dict())
    assert sorted(next_epoch) == sorted(read(make(kind, "clean")))


@pytest.mark.filterwarnings("ignore:.*(old.jsonl|produces different rows)")
def test_stream_stops_and_can_be_continued():
    state = saved("stream", "binned")
    with pytest.raises(ValueError, match=CAUSE + ".*allow_changes"):
        resume(make("stream", "binned"), state)
    with pytest.raises(ValueError, match="skip_bad to 1"):
        resume(make("stream", "binned", allow_changes=True), state)
    with pytest.warns(shardfeed.ResumeWarning, match="corrected dataset"):
        rest = resume(make("stream", "binned", allow_changes=True, skip_bad=1), state)
    assert set(rest) == set(range(24))


def test_dataloader_stops_and_can_be_continued(monkeypatch):
    with pytest.raises(ValueError, match=CAUSE + ".*without loading the loader's state.$"):
        resume(make("dataloader", "binned"), saved("dataloader", "binned"))
    state = saved("dataloader", "binned", "end")
    with pytest.raises(ValueError, match=CAUSE + ".*SHARDFEED_STRICT_RESUME=accept"):
        resume(make("dataloader", "binned"), state)
    monkeypatch.setenv("SHARDFEED_STRICT_RESUME", "accept")
    with pytest.warns(shardfeed.ResumeWarning, match=CAUSE):
        assert resume(make("dataloader", "binned"), state) == list(range(24))


def record_case(kind, path):
    loader = make(kind, path)
    for step, _ in enumerate(itertools.islice(loader, 20)):
        if step == 1:
            middle = loader.state_dict()
    return {"name": [kind, path], "middle": middle, "end": loader.state_dict()}


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary, pytest.MonkeyPatch.context() as patch:
        patch.chdir(temporary)
        write_data()
        record("corrected", sys.argv[1], [record_case(kind, path) for kind in KINDS for path in ("clean", "binned")])
