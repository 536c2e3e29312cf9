"""Loader takes a datasets.Dataset."""

import os
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor

import pytest

import shardfeed
from shardfeed import Loader
from test_loader import make
from warned import does_not_warn, warns_once

datasets = pytest.importorskip("datasets")


@pytest.fixture(autouse=True)
def copies(tmp_path, monkeypatch):
    """Return a function that lists the copies in the cache."""
    monkeypatch.setenv("SHARDFEED_CACHE", str(tmp_path / "cache"))
    datasets.disable_progress_bars()
    return lambda: list((tmp_path / "cache").glob("[!.]*-*"))


@pytest.fixture(params=[1, 3])
def saved(tmp_path, request):
    """Return a data set in one or more files."""
    folder = tmp_path / "saved {a,b} [1]*"
    datasets.Dataset.from_dict({"x": range(100), "y": range(100)}).save_to_disk(folder, num_shards=request.param)
    return datasets.load_from_disk(folder)


def rows(data, **options):
    return sum((batch["x"].tolist() for batch in make(data, 7, shuffle=False, **options)), [])


def test_in_place(saved, copies):
    for data in [saved, saved.with_format("torch"), saved.remove_columns("y"), saved.with_format("torch", columns=["x"])]:
        assert rows(data) == list(range(100))
        assert list(next(iter(make(data)))) == list(data[0])
        assert not copies()


@pytest.mark.parametrize("size", ["1KB", "1GB"])
def test_load_dataset(tmp_path, copies, size):
    for name in "train", "test":
        datasets.Dataset.from_dict({"x": range(3000)}).to_parquet(tmp_path / f"{name}.parquet", batch_size=1000)
    files = {name: str(tmp_path / f"{name}.parquet") for name in ("train", "test")}
    builder = datasets.load_dataset_builder("parquet", data_files=files, cache_dir=tmp_path / "huggingface")
    builder.download_and_prepare(max_shard_size=size)
    data = builder.as_dataset("train")
    assert len(data.cache_files) == (3 if size == "1KB" else 1)
    assert rows(data) == list(range(3000))
    assert not copies()
    assert rows(builder.as_dataset("train[10:20]")) == list(range(10, 20))


def test_changed(saved, copies):
    for changed in [
        saved.select(range(10, 50)),
        saved.select([5, 3, 9]),
        saved.shuffle(seed=1),
        saved.filter(lambda row: row["x"] % 3 == 0),
        saved.map(lambda row: {"x": -row["x"]}),
        saved.remove_columns("x").rename_column("y", "x"),
        saved.remove_columns("x").add_column("x", list(range(100, 200))),
        datasets.concatenate_datasets([saved, saved]),
        datasets.Dataset.from_dict({"x": [3, 1, 2]}),
    ]:
        for _ in range(2):
            assert rows(changed) == list(changed["x"])
    assert len(copies()) == 3  # of the renamed and added columns, and of the rows in memory


def test_columns(saved):
    record = saved.map(lambda row: {"z": {"a": row["x"], "b": 0}})
    for data in [saved, record]:
        for part in [data.remove_columns("y"), data.with_format(None, columns=["x"])]:
            batch = next(iter(make(part, matrices={"all": None})))
            assert "y" not in batch and batch["all"].shape == (1, 3 if "z" in part[0] else 1)
    assert list(next(iter(make(record.remove_columns("y"))))) == ["x", "z.a", "z.b"]


def test_files_change(tmp_path):
    """Images may lie in files of their own."""
    image = pytest.importorskip("PIL.Image")
    for red in 10, 200:
        file = tmp_path / "a.png"
        image.new("RGB", (8, 8), (red, 0, 0)).save(file)
        data = datasets.Dataset.from_dict({"one": [str(file)], "list": [[str(file)]]})
        data = data.cast_column("one", datasets.Image()).cast_column("list", datasets.Sequence(datasets.Image()))
        assert next(iter(make(data)))["one"][0, 0, 0].tolist() == [red, 0, 0]
        assert next(iter(make(data.remove_columns("one"))))["list"] == [[b64encode(file.read_bytes()).decode()]]


@pytest.mark.parametrize("options", [dict(type="custom", transform=lambda rows: {"x": [0]}), dict(type="numpy", dtype="float32")])
def test_format_that_changes_values(tmp_path, saved, options):
    data = saved.with_format(**options)
    assert next(iter(make(data, shuffle=False)))["x"].tolist() == [data[0]["x"]]
    shardfeed.write(tmp_path / "written", data)  # reads each row
    assert next(iter(make(tmp_path / "written", shuffle=False)))["x"].tolist() == [data[0]["x"]]


def renamed(saved, indices):
    """Return rows that have to be copied."""
    return saved.select(indices).rename_column("y", "z")


def test_ranks_share_a_copy(saved, copies, monkeypatch):
    calls = []
    save = datasets.Dataset.save_to_disk
    monkeypatch.setattr(datasets.Dataset, "save_to_disk", lambda *args: (calls.append(args), save(*args)))
    data = renamed(saved, [5, 3, 9])
    with ThreadPoolExecutor(4) as pool:
        assert list(pool.map(rows, [data] * 4)) == [[5, 3, 9]] * 4
    assert len(calls) == len(copies()) == 1


def size_of(folder):
    return sum(file.stat().st_size for file in folder.rglob("*") if file.is_file())


def test_copies_make_room(tmp_path, saved, copies, monkeypatch):
    rows(renamed(saved, [1]))
    (old,) = copies()
    os.utime(old / "about.json", (0, 0))
    rows(renamed(saved, [2]))
    assert old in copies() and len(copies()) == 2
    monkeypatch.setenv("SHARDFEED_CACHE_SIZE", str(size_of(old) * 3 // 2))
    rows(renamed(saved, [3]))
    assert old not in copies() and len(copies()) == 2


def test_copies_make_room_for_others(tmp_path, saved, copies, monkeypatch):
    rows(renamed(saved, [1]))
    (old,) = copies()
    os.utime(old / "about.json", (0, 0))
    rows(renamed(saved, [2]))
    size = size_of(old)
    (tmp_path / "new.jsonl").write_text('{"x": 3}\n' + "\n" * 5000)
    monkeypatch.setenv("SHARDFEED_CACHE_SIZE", str(5009 + size * 3 // 2))
    assert rows(tmp_path / "new.jsonl") == [3]
    assert old not in copies() and len(copies()) == 2


def test_copy_in_use_stays(saved, copies, monkeypatch):
    loader = make(renamed(saved, [4]))
    (used,) = copies()
    monkeypatch.setenv("SHARDFEED_CACHE_SIZE", "1B")
    with pytest.warns(UserWarning, match="space available in cache .* is 1 B"):
        assert rows(renamed(saved, [2])) == [2]
    assert used in copies()
    assert next(iter(loader))["x"].tolist() == [4]


def test_failed_and_damaged_copies(saved, copies, monkeypatch):
    data = renamed(saved, [5, 3])
    with monkeypatch.context() as patch, pytest.raises(ZeroDivisionError):
        patch.setattr(datasets.Dataset, "save_to_disk", lambda *_: 1 / 0)
        rows(data)
    (entry,) = copies()
    assert not list(entry.glob("*data*"))
    for _ in range(2):
        assert rows(data) == [5, 3]
        os.truncate(next(entry.rglob("*.arrow")), 10)
    monkeypatch.setenv("SHARDFEED_CACHE", "/dev/null/cache")
    with pytest.raises(OSError, match="set SHARDFEED_CACHE"):
        rows(data)


def test_wrong_data(tmp_path):
    data = datasets.Dataset.from_dict({"x": [1]})
    splits = datasets.DatasetDict(train=data, test=data)
    for refuse in Loader, lambda data: shardfeed.write(tmp_path / "written", data):
        with pytest.raises(TypeError, match=r"splits \['train', 'test'\].*data\['train'\]"):
            refuse(splits)
    with pytest.raises(TypeError, match="IterableDataset.*shardfeed.write"):
        Loader(data.to_iterable_dataset())


def test_collate_fn_for_lists_names_collate_rows():
    data = datasets.Dataset.from_dict({"ids": [[1, 2], [3, 4]]})
    with pytest.raises(ValueError, match="pass it as collate_rows"):
        Loader(data, 2, collate_fn=list)
    assert list(Loader(data, 2, shuffle=False, collate_rows=list, num_workers=0)) == [list(data)]


def test_collate_rows_gets_a_format():
    torch = pytest.importorskip("torch")
    data = datasets.Dataset.from_dict({"ids": [[1, 2]]}).with_format("torch")
    with does_not_warn():
        [[direct]] = Loader(data, collate_rows=list, num_workers=0)
        [[row]] = Loader(torch.utils.data.Subset(data, range(len(data))), collate_rows=list, num_workers=0)
        Loader(data.with_format(None), collate_rows=list)
        Loader(data, pad={"ids": 0})
    assert torch.equal(row["ids"], data[0]["ids"]) and torch.equal(direct["ids"], data[0]["ids"])


@pytest.mark.parametrize("in_list", [False, True])
def test_collate_rows_warns_of_audio(in_list):
    def with_audio(**options):
        file, feature = {"bytes": b"RIFF", "path": "a.wav"}, datasets.Audio(16000, **options)
        data = datasets.Dataset.from_dict({"id": [0], "sound": [[file] if in_list else file]})
        return datasets.Dataset(data.data, datasets.DatasetInfo(features=datasets.Features(id=data.features["id"], sound=[feature] if in_list else feature)))

    with warns_once("'sound'", "Audio(decode=False)", "shardfeed.DataLoader"):
        Loader(with_audio(), collate_rows=list)
    with does_not_warn():
        Loader(with_audio(decode=False), collate_rows=list)
        Loader(with_audio(), collate_rows=list, columns=["id"])


def test_warning_of_a_copy_points_at_the_caller(saved, monkeypatch):
    monkeypatch.setenv("SHARDFEED_CACHE_SIZE", "1B")
    for i, opened in enumerate([Loader, shardfeed.Dataset, lambda data: shardfeed.concat([data])]):
        with pytest.warns(UserWarning, match="space available in cache .* is 1 B") as caught:
            opened(renamed(saved, [i]))
        assert {each.filename for each in caught if issubclass(each.category, UserWarning)} == {__file__}
