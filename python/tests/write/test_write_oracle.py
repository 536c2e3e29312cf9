"""Hugging Face datasets reads the same values from written shards as from their source.

Set SHARDFEED_TEST_WRITES=FIRST:END to run other seeds.
"""

import json
import random
import subprocess

import numpy as np
import pytest
from random_seeds import seeds

import shardfeed

datasets = pytest.importorskip("datasets")
pd = pytest.importorskip("pandas")
pl = pytest.importorskip("polars")

from random_tables import WRITERS, Kind, arrow_table, draw_files, supported_kinds, list_generator, random_text
from test_write_properties import split_rows_batched, to_comparable, identity, expected_rows, drop_every_third

SEEDS = seeds("SHARDFEED_TEST_WRITES", "0:1")


def random_chat_message(r):
    if r.random() < 0.6:
        return {"role": "user", "content": r.choice([None, random_text(r)])}
    names = r.sample(["city", "days", "units"], r.randrange(4))
    arguments = {name: r.choice([random_text(r), r.randrange(9), 0.5, None, True, [1, 2]]) for name in names}
    return {"role": "assistant", "tool_calls": [{"name": random_text(r), "arguments": arguments}]}


def load_hf_dataset(format, pattern, tmp_path, **options):
    return datasets.load_dataset(
        format, data_files=str(pattern), split="train", cache_dir=tmp_path / "datasets", **options
    )


def make_source(format, r, tmp_path):
    """Return random data to pass to write(), and the equivalent Hugging Face dataset."""
    if format in WRITERS:
        kinds = supported_kinds(format)
        kinds.pop("scores", None)  # datasets rounds floats to 10 digits in a file that has a Json feature
        kinds.pop("meta", None)
        kinds.pop("gaps", None)  # pyarrow misreads JSON lists that begin with nulls
        kinds["float64"] = Kind(lambda r: r.randrange(99) + 0.25, None)
        if format == "jsonl":
            kinds.update(chat=Kind(list_generator(random_chat_message), None), nothing=Kind(lambda r: None, None))
        path = tmp_path / f"source.{format}"
        WRITERS[format](path, sum(draw_files(r, kinds, format), []), kinds)
        if format == "csv":  # by default, pandas reads an integer column with nulls as floats
            return path, datasets.Dataset.from_pandas(pd.read_csv(path, engine="pyarrow", dtype_backend="pyarrow"))
        return path, load_hf_dataset("json", path, tmp_path)
    kinds = {name: kind for name, kind in supported_kinds("datasets").items() if format == "stream" or not kind.feature}
    table = arrow_table(sum(draw_files(r, kinds, format), []), kinds)
    if format == "stream":
        return datasets.Dataset(table).to_iterable_dataset(), datasets.Dataset(table)
    if format == "pandas":
        frame = table.to_pandas(types_mapper=pd.ArrowDtype)
        return frame, datasets.Dataset.from_pandas(frame)
    frame = pl.from_arrow(table)
    return frame.with_columns(pl.col("text").cast(pl.Categorical)), datasets.Dataset(frame.to_arrow())


@pytest.mark.parametrize("format", ["jsonl", "csv", "pandas", "polars", "stream"])
@pytest.mark.parametrize("seed", SEEDS)
def test_hf_datasets_reads_same_rows_from_shards_and_source(seed, format, tmp_path, command):
    data, source = make_source(format, random.Random(f"{seed} {format}"), tmp_path)
    rows, copies = list(source), {}
    for number, transform in enumerate([None, drop_every_third, split_rows_batched]):
        out = tmp_path / f"out-{number}"
        shardfeed.write(
            out,
            data,
            transform=transform,
            batched=transform is split_rows_batched,
            num_workers=2 * (number == 1),
            rows_per_shard=60,
        )
        copies[out] = expected_rows(transform, rows)
    if format in WRITERS:
        subprocess.run([command, "convert", data, "--out", tmp_path / "converted", "--rows", "60"], check=True)
        copies[tmp_path / "converted"] = rows
    for out, expected in copies.items():
        copy = load_hf_dataset("arrow", out / "*.arrow", tmp_path)
        assert sorted(copy.column_names) == sorted(expected[0]), out
        assert to_comparable(list(copy)) == to_comparable(expected), out
        if format == "stream":
            assert {name: copy.features[name] for name in source.features} == source.features, out


def write_copies(path, tmp_path, command):
    """Copy the file at `path` with `convert` and with four kinds of write(), and return the output paths."""
    subprocess.run([command, "convert", path, "--out", tmp_path / "converted"], check=True)
    shardfeed.write(tmp_path / "written", path)
    shardfeed.write(tmp_path / "transformed", path, transform=identity, num_workers=0)
    shardfeed.write(tmp_path / "streamed", shardfeed.Stream(path), num_workers=0)
    shardfeed.write(tmp_path / "twice", tmp_path / "written")
    return [tmp_path / name for name in ("converted", "written", "transformed", "streamed", "twice")]


def first_batch(path, **options):
    with shardfeed.Loader(path, 8, shuffle=False, as_="numpy", **options) as loader:
        return {name: to_comparable(column) for name, column in next(iter(loader)).items()}


IRREGULAR = {
    "always null": [{"a": 1, "context": None, "b": "x"}, {"a": 2, "context": None, "b": "y"}],
    "always empty": [{"a": 1, "extra": {}}, {"a": 2, "extra": {}}],
    "tool calls": [{"calls": [{"arguments": {"city": "Oslo"}}]}, {"calls": [{"arguments": {"a": 1, "b": None}}]}],
    "order of keys": [{"chat": [{"role": "a", "content": "b"}]}, {"chat": [{"content": "c", "role": "d"}]}],
    "chat in an object": [{"body": {"n": 1, "chat": [{"role": "a"}, {"role": "b", "name": "c"}]}}],
}


@pytest.mark.filterwarnings("ignore:.*an empty object")
@pytest.mark.parametrize("name", IRREGULAR)
def test_irregular_json_survives_write_and_convert(name, tmp_path, command):
    rows, path = IRREGULAR[name], tmp_path / "source.jsonl"
    WRITERS["jsonl"](path, rows, {})
    for out in write_copies(path, tmp_path, command):
        assert json.dumps(list(shardfeed.Dataset(out))) == json.dumps(rows), out
        assert list(load_hf_dataset("arrow", out / "*.arrow", tmp_path)) == rows, out
        assert first_batch(out) == first_batch(path), out


def test_dicts_with_different_keys_are_stored_as_struct(tmp_path):
    rows = [{"meta": {"a": 1}}, {"meta": {"b": 2}}]
    shardfeed.write(tmp_path / "out", rows)
    assert list(shardfeed.Dataset(tmp_path / "out")) == rows
    assert list(first_batch(tmp_path / "out", fill=0)) == ["meta.a", "meta.b"]
    assert load_hf_dataset("arrow", tmp_path / "out/*.arrow", tmp_path)[0] == {"meta": {"a": 1, "b": None}}


def test_hf_datasets_decodes_images_nested_in_irregular_json(tmp_path):
    image = pytest.importorskip("PIL.Image").new("RGB", (3, 2))
    shardfeed.write(tmp_path / "out", [{"parts": [{"image": image, "options": {"a": 1}}, {"options": {"b": 2}}]}])
    first, second = load_hf_dataset("arrow", tmp_path / "out/*.arrow", tmp_path)[0]["parts"]
    assert (first["image"].size, first["options"], second) == ((3, 2), {"a": 1}, {"image": None, "options": {"b": 2}})


@pytest.mark.parametrize("format", ["csv", "parquet", "feather"])
def test_pandas_index_is_excluded_from_feature_matrix(format, tmp_path, command):
    frame = pd.DataFrame(
        {"rooms": [1, 2], "floor": [3, 4]}, index=pd.Index([70, 50], name=None if format == "csv" else "house")
    )
    path = tmp_path / f"source.{format}"
    getattr(frame, f"to_{format}")(path)
    for out in write_copies(path, tmp_path, command):
        assert first_batch(out, matrices={"x": None})["x"] == to_comparable([[1, 3], [2, 4]]), out


def test_copy_of_pandas_index_is_included_in_feature_matrix(tmp_path):
    pd.DataFrame({"sales": [1, 2]}, index=pd.Index([2020, 2021], name="year")).to_parquet(tmp_path / "t.parquet")
    shardfeed.write(
        tmp_path / "out", tmp_path / "t.parquet", transform=lambda row: {**row, "time": row["year"]}, num_workers=0
    )
    assert first_batch(tmp_path / "out", matrices={"x": None})["x"] == to_comparable([[1, 2020], [2, 2021]])


def make_hf_iterable_dataset(features, **columns):
    return datasets.Dataset.from_dict(columns, datasets.Features(features)).to_iterable_dataset()


def test_hf_stream_preserves_json_and_array_features(tmp_path):
    features = {
        "tools": datasets.Json(),
        "points": datasets.Array2D((None, 2), "int16"),
        "label": datasets.ClassLabel(names=["a", "b"]),
    }
    stream = make_hf_iterable_dataset(
        features, tools=['{"a": 0.123456789012345}', '{"b": "1"}'], points=[[[1, 2]], [[3, 4], [5, 6]]], label=[1, 0]
    )
    shardfeed.write(tmp_path / "out", stream)
    assert load_hf_dataset("arrow", tmp_path / "out/*.arrow", tmp_path).features == features
    assert to_comparable(list(shardfeed.Dataset(tmp_path / "out"))) == to_comparable(list(stream))


def test_modified_columns_do_not_inherit_hf_feature_types(tmp_path):
    def change(row):
        before = list(row["x"])
        row["x"][0] = 0.1
        return {**row, "before": before, "label": 1 - row["label"]}

    stream = make_hf_iterable_dataset(
        {"x": datasets.List(datasets.Value("float32")), "label": datasets.ClassLabel(names=["a", "b"])},
        x=[[0.5, 2]],
        label=[1],
    )
    shardfeed.write(tmp_path / "out", stream, transform=change, num_workers=0)
    copy = shardfeed.Dataset(tmp_path / "out")
    assert to_comparable(copy[0]) == to_comparable({"x": [0.1, 2.0], "label": 0, "before": np.float32([0.5, 2])})
    assert not copy.categories


@pytest.mark.parametrize("name", ["tool calls", "order of keys", "chat in an object"])
def test_chats_written_from_hf_stream_match_source_file(name, tmp_path):
    path = tmp_path / "source.jsonl"
    WRITERS["jsonl"](path, IRREGULAR[name], {})
    source = load_hf_dataset("json", path, tmp_path)
    shardfeed.write(tmp_path / "out", source.to_iterable_dataset())
    assert first_batch(tmp_path / "out") == first_batch(path)
    assert load_hf_dataset("arrow", tmp_path / "out/*.arrow", tmp_path).features == source.features


@pytest.mark.parametrize("transform", [None, identity])
@pytest.mark.parametrize("change", [{"a": 1.5}, {"a": 300}, {"s": {"x": 1, "new": 2}}, {"tags": [1]}])
def test_values_that_violate_hf_features_are_preserved(change, transform, tmp_path):
    features = {
        "a": datasets.Value("int8"),
        "s": {"x": datasets.Value("int8")},
        "tags": datasets.List(datasets.Value("string")),
    }
    stream = make_hf_iterable_dataset(features, a=[0, 1, 2], s=[{"x": 1}] * 3, tags=[["t"]] * 3)
    stream = stream.map(lambda row: change if row["a"] == 1 else {}, features=stream.features)
    shardfeed.write(tmp_path / "out", stream, transform=transform, num_workers=0)
    rows = list(shardfeed.Dataset(tmp_path / "out"))
    assert rows == list(stream) and rows[1] == {**rows[1], **change}
