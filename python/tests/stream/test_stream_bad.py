"""Tests that bad arguments or data make a Stream raise an actionable error, and never hang or yield wrong rows."""

import gzip

import pytest

import shardfeed
from shardfeed import Dataset, Loader, Stream, concat, mix
from stream_data import flat, load, make_rank_loaders, take, take_global_batches, tokenize, write_files


@pytest.fixture(scope="module")
def web(tmp_path_factory):
    folder = tmp_path_factory.mktemp("web")
    write_files(folder)
    return folder


@pytest.fixture(scope="module")
def stream(web):
    return Stream(web)


@pytest.mark.parametrize(
    "arguments, error, text",
    [
        ({"colums": ["id"]}, TypeError, "colums"),
        ({"columns": ["age"]}, ValueError, "age"),
        ({"transform": {"id": int}}, TypeError, "must be a function"),
        ({"batched": True}, ValueError, "requires a transform"),
        ({"batched": 1000, "transform": list}, TypeError, "True or False"),
        ({"length": 0}, ValueError, "length must be .*, but got 0"),
        ({"length": 1e6}, TypeError, "must be an integer"),
        ({"lanes": 0}, ValueError, "lanes must be .*, but got 0"),
        ({"window": -1}, ValueError, "window must be .*, but got -1"),
    ],
)
def test_constructor_rejects_invalid_arguments(web, arguments, error, text):
    with pytest.raises(error, match=text):
        Stream(web, **arguments)


def test_invalid_sources_raise_before_iteration(web, stream):
    for missing in web / "missing", web / "*.csv":
        with pytest.raises(FileNotFoundError):
            Stream(missing, tokenize)
    with pytest.raises(TypeError, match="Stream expects .*, but got int"):
        Stream([web, 1])
    with pytest.raises(ValueError, match="worst_fit"):
        Stream(web, tokenize).pack(16, strategy="worst_fit")
    with pytest.raises(ValueError, match="weight"):
        mix([stream, stream], [1])
    with pytest.raises(ValueError, match="pack"):
        mix([Stream(web, tokenize).pack(16), stream], [1, 1])


@pytest.mark.parametrize(
    "use, text",
    [
        (len, "length=n"),
        (list, "shardfeed.Loader"),
        (lambda stream: stream[0], "shardfeed.Loader"),
        (lambda stream: stream.select([0]), "Return None"),
        (lambda stream: stream.split(0.1), "shardfeed.Dataset"),
        (lambda stream: stream.weighted([1], length=2), "shardfeed.mix"),
        (lambda stream: stream.bucket(100), "Use pack"),
        (lambda stream: stream.column("id"), "shardfeed.Dataset"),
        (lambda stream: concat([stream, stream]), "shardfeed.mix"),
        (lambda stream: mix(stream, [1]), "a list"),
        (Dataset, "shardfeed.Loader"),
        (lambda stream: shardfeed.write("nowhere", mix([stream, stream], [1, 1])), "Write a plain Stream"),
        (lambda stream: load(stream, sampler=[0]), "shards the data itself"),
        (lambda stream: load(stream, 1, batch_sampler=[[0]]), "shards the data itself"),
        (lambda stream: load(stream, None), "batch_size=1"),
        (lambda stream: load(stream, native=True, transform={"id": int}), "shardfeed.Dataset"),
    ],
)
def test_unsupported_operation_suggests_alternative(stream, use, text, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with pytest.raises((TypeError, ValueError), match=text):
        use(stream)


def test_max_length_is_never_ignored(web):
    with pytest.raises(ValueError, match="truncate in the transform"):
        load(Stream(web, tokenize).pack(16), max_length=4)
    with pytest.raises(ValueError, match="must use the same max_length"):
        load(mix([Stream(web, tokenize, max_length=4), Stream(web, tokenize)], [1, 1]))


def test_wrong_loader_class_suggests_alternative(stream):
    data = pytest.importorskip("torch.utils.data")
    for kind in data.DataLoader, shardfeed.DataLoader:
        for shuffle in False, True:
            with pytest.raises(TypeError, match="shardfeed.Loader instead of a DataLoader"):
                next(iter(kind(stream, shuffle=shuffle)))
    with pytest.raises(TypeError, match="shardfeed.Stream"):
        Loader(data.ChainDataset([]))


@pytest.mark.parametrize("transform", [None, dict])
def test_error_names_file_with_different_columns(tmp_path, transform):
    write_files(tmp_path, 0, [10, 10])
    (tmp_path / "part-2.jsonl.gz").write_bytes(gzip.compress(b'{"number": 1, "body": "a"}\n' * 10))
    with pytest.raises((ValueError, OSError), match="part-2.jsonl.gz"):
        take(load(Stream(tmp_path, transform)), 30)


@pytest.mark.parametrize("packed", [False, True])
def test_resume_detects_changed_transform_output(web, packed):
    def loader(token):
        def encode(row):
            return {"input_ids": [row["id"], token]}

        stream = Stream(web, encode, window=16)
        return load(stream.pack(4) if packed else stream)

    first, second = loader(1), loader(2)
    take(first, 3, "input_ids")
    second.load_state_dict(first.state_dict())
    with pytest.raises((ValueError, OSError), match="encode"):
        take(second, 1, "input_ids")


def drop_all(row):
    return None


@pytest.mark.parametrize("packed", [False, True])
def test_filter_that_drops_every_row_raises(web, packed):
    stream = Stream(web, drop_all)
    with pytest.raises((ValueError, OSError), match="drop_all"):
        next(iter(load(stream.pack(8) if packed else stream)))


def test_transform_exception_propagates_without_losing_rows(web):
    failing = {17}

    def fragile(row):
        return {"id": row["id"], "share": 1 // (row["id"] not in failing)}

    loader, seen = load(Stream(web, fragile, window=8)), []
    with pytest.raises(ZeroDivisionError, match="part-0.jsonl.gz"):
        for batch in loader:
            seen.append(batch["id"].tolist())
    failing.clear()
    seen += take(loader, 3)
    assert seen == take(load(loader.dataset), len(seen))


@pytest.mark.filterwarnings("ignore:.*files that were added")
def test_added_or_resized_file_is_detected(tmp_path):
    write_files(tmp_path, 0, [10, 10, 10])
    stream = Stream(tmp_path)
    loader = load(stream)
    take(loader, 2)
    write_files(tmp_path, 0, [10, 10, 10, 10])
    with pytest.raises(ValueError, match="files"):
        load(Stream(tmp_path)).load_state_dict(loader.state_dict())
    write_files(tmp_path, 0, [10, 25, 10])
    with pytest.raises((ValueError, OSError), match="part-[0-2].jsonl.gz"):
        take(load(stream), 10)


@pytest.mark.parametrize("transform", [None, dict])
def test_skip_bad_skips_corrupt_rows(tmp_path, transform, capfd):
    write_files(tmp_path, 0, [10, 10])
    (tmp_path / "part-2.jsonl.gz").write_bytes(
        gzip.compress(b'{"id": 20, "text": "a"}\n{"id": 21, "te\n{"id": 22, "text": "a"}\n')
    )
    with pytest.raises((ValueError, OSError), match="part-2.jsonl.gz"):
        take(load(Stream(tmp_path, transform)), 20)
    capfd.readouterr()
    ids = flat(take(load(Stream(tmp_path, transform, lanes=1), 22, skip_bad=1), 3))
    assert capfd.readouterr().err.count("part-2.jsonl.gz: row 1") == 1
    assert sorted(ids) == sorted([*range(21), 22] * 3)


def test_skip_bad_skips_missing_file(tmp_path):
    write_files(tmp_path, 0, [10, 10, 10])
    strict, lenient = (load(Stream(tmp_path, lanes=1, skip_bad=limit), 20) for limit in (0, 100))
    (tmp_path / "part-1.jsonl.gz").unlink()
    with pytest.raises(OSError, match="part-1.jsonl.gz"):
        take(strict, 2)
    with pytest.warns(UserWarning, match="part-1.jsonl.gz"):
        assert sorted(flat(take(lenient, 2))) == sorted([*range(10), *range(20, 30)] * 2)


@pytest.mark.parametrize("workers", [0, 2])
def test_missing_file_warns_once_with_collate_rows(tmp_path, workers):
    write_files(tmp_path, 0, [10, 10, 10])
    loader = load(Stream(tmp_path, lanes=1, skip_bad=1), 20, num_workers=workers, collate_rows=list)
    (tmp_path / "part-1.jsonl.gz").unlink()
    with pytest.warns(UserWarning, match="part-1.jsonl.gz") as warned:
        rows = next(iter(loader))
    assert sorted(row["id"] for row in rows) == [*range(10), *range(20, 30)]
    assert sum("part-1" in str(warning.message) for warning in warned) == 1


def test_fewer_files_than_ranks_warns_but_yields_all_rows(tmp_path):
    write_files(tmp_path, 0, [60])
    stream = Stream(tmp_path, dict)
    with pytest.warns(UserWarning, match="3 ranks share"):
        seen = take_global_batches(make_rank_loaders(stream, 3), 10)
    assert sorted(flat(seen)) == list(range(60))
    assert seen == take(load(stream), 10)
