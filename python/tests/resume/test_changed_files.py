"""A Loader's state knows its files: it resumes on copies, and on other files only with allow_changes."""

import json
import shutil

import numpy as np
import pytest

import shardfeed
from shardfeed import Dataset, Loader


def add_day(directory, day, rows=16):
    directory.mkdir(exist_ok=True)
    lines = [json.dumps({"id": 100 * day + i}) for i in range(rows)]
    (directory / f"day-{day}.jsonl").write_text("\n".join(lines))


def ids_of(*days):
    return [100 * day + i for day in days for i in range(16)]


@pytest.fixture
def days(tmp_path):
    for day in 1, 2:
        add_day(tmp_path / "days", day)
    return tmp_path / "days"


def read(loader, batches=None):
    """Return the IDs of one iteration or of its first batches, and the state after them."""
    ids = []
    for count, batch in enumerate(loader, 1):
        ids += batch["id"].tolist()
        if count == batches:
            return ids, json.loads(json.dumps(loader.state_dict()))
    return ids, loader.state_dict()


def resumed(source, state, **options):
    loader = Loader(source, 4, **options)
    loader.load_state_dict(state)
    return loader


def noisy(row):
    return {"id": 1000 * row["id"] + np.random.randint(1000)}


@pytest.mark.parametrize("options", [{}, {"transform": noisy, "num_workers": 1}, {"accumulation": 2}])
def test_interrupted_epoch_finishes_on_the_old_files(days, options):
    whole, _ = read(Loader(days, 4, **options))
    done, state = read(Loader(days, 4, **options), 3)
    add_day(days, 3)
    with pytest.raises(ValueError, match="3 instead of 2.*allow_changes"):
        resumed(days, state, **options)
    with pytest.warns(UserWarning, match="epoch 0 finishes on the 32 old rows"):
        more, state = read(resumed(days, state, allow_changes=True, **options), 2)
        loader = resumed(days, state, allow_changes=True, **options)
    assert done + more + read(loader)[0] == whole
    fresh = Loader(days, 4, **options)
    fresh.set_epoch(1)
    start, state = read(loader, 2)
    assert start + read(resumed(days, state, **options))[0] == read(fresh)[0]


@pytest.mark.filterwarnings("ignore:files were added")
def test_old_files_survive_a_new_reader_process_and_a_skip(days):
    whole, _ = read(Loader(days, 4))
    _, state = read(Loader(days, 4), 3)
    add_day(days, 3)
    loader = resumed(days, state, allow_changes=True)
    loader._feed.process.kill()
    loader._feed.process.wait()
    loader.skip(1)
    assert read(loader)[0] == whole[16:]
    loader = resumed(days, state, allow_changes=True)
    loader.skip(5 + 2)
    assert (loader.state_dict()["epoch"], loader.state_dict()["batch"]) == (1, 2)


def test_rolled_files_end_the_saved_epoch(days):
    _, state = read(Loader(days, 4), 3)
    (days / "day-1.jsonl").unlink()
    add_day(days, 3)
    with pytest.raises(ValueError, match="have changed.*allow_changes"):
        resumed(days, state)
    with pytest.warns(shardfeed.ResumeWarning, match="the rest of epoch 0 is skipped"):
        loader = resumed(days, state, allow_changes=True)
    epochs = []
    for epoch in range(state["epoch"], 2):
        loader.set_epoch(epoch)
        epochs.append(sorted(read(loader)[0]))
    assert epochs == [[], ids_of(2, 3)]


def test_custom_sampler_knows_its_files(days, tmp_path):
    sampler = list(range(31, -1, -1))
    done, state = read(Loader(days, 4, sampler=sampler), 3)
    _, end_state = read(Loader(days, 4, sampler=sampler))
    copy = shutil.copytree(days, tmp_path / "copy")
    assert done + read(resumed(copy, state, sampler=sampler))[0] == ids_of(1, 2)[::-1]
    (days / "day-1.jsonl").unlink()
    add_day(days, 3)
    with pytest.raises(ValueError, match="start epoch 1 without the saved state"):
        resumed(days, state, sampler=sampler, allow_changes=True)
    with pytest.raises(ValueError, match="have changed.*allow_changes"):
        resumed(days, end_state, sampler=sampler)
    assert read(resumed(days, end_state, sampler=sampler, allow_changes=True))[0] == ids_of(2, 3)[::-1]


def test_new_class_directory_needs_the_names_listed(tmp_path):
    image = pytest.importorskip("PIL.Image").new("RGB", (2, 2))

    def add_class(name):
        (tmp_path / name).mkdir()
        image.save(tmp_path / name / "0.png")

    add_class("cat")
    add_class("dog")
    loader = Loader(tmp_path, 4)
    list(loader)
    add_class("ant")
    with pytest.raises(ValueError, match='column "label" now have different numbers.*types'):
        resumed(tmp_path, loader.state_dict(), allow_changes=True)
    names = {"label": ["cat", "dog", "ant"]}
    (batch,) = resumed(tmp_path, loader.state_dict(), allow_changes=True, types=names)
    assert dict(zip(batch.samples.tolist(), batch["label"].tolist())) == {0: 2, 1: 0, 2: 1}


@pytest.mark.parametrize("shuffles", [False, True])
def test_huggingface_dataset_that_is_mapped_again_resumes(tmp_path, shuffles):
    datasets = pytest.importorskip("datasets")

    def prepare(run, offset=0):
        data = datasets.Dataset.from_dict({"id": range(32)}).map(
            lambda row: {"id": row["id"] + offset}, new_fingerprint=run, cache_file_name=f"{tmp_path}/{run}.arrow"
        )
        return data.shuffle(seed=0) if shuffles else data

    whole, _ = read(Loader(prepare("aaaa"), 4))
    done, state = read(Loader(prepare("aaaa"), 4), 3)
    assert done + read(resumed(prepare("bbbb"), state))[0] == whole
    with pytest.raises(ValueError, match="have changed"):
        resumed(prepare("cccc", offset=1), state)


def test_only_the_saving_process_checks_files_that_are_its_own(days, tmp_path, monkeypatch):
    for day in 3, 4:
        add_day(tmp_path / "other", day)

    def as_process(rank):
        monkeypatch.setattr("shardfeed._loading.file_checks.torch_rank_and_size", lambda: (rank, 2))

    as_process(0)
    _, state = read(Loader(days, 4, rank=0, world_size=1), 3)
    with pytest.raises(ValueError, match="have changed"):
        resumed(tmp_path / "other", state, rank=0, world_size=1)
    as_process(1)
    whole, other_state = read(Loader(tmp_path / "other", 4, rank=0, world_size=1), 3)
    for saved in state, [state, other_state]:
        rest, _ = read(resumed(tmp_path / "other", saved, rank=0, world_size=1))
        assert sorted(whole + rest) == ids_of(3, 4)


def test_datasets_compare_their_files(days, tmp_path):
    saved = Dataset(days)._fingerprint()
    assert Dataset(shutil.copytree(days, tmp_path / "copy"))._fingerprint_mismatch(saved) == ""
    add_day(days, 3)
    assert Dataset(days)._fingerprint_mismatch(saved) == "the number of files is 3 instead of 2"
