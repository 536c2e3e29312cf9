"""Tests of the dataset operations select, split, weighted, concat, mix, pack and bucket."""

import json
import pickle

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import shardfeed
from shardfeed import Dataset, Loader, concat, mix


@pytest.fixture(scope="module")
def data(tmp_path_factory):
    """Return a Parquet Dataset, a JSON Lines Dataset, and a list of their combined rows.

    The first token of each document is its ID plus one.
    """
    folder, random = tmp_path_factory.mktemp("operations"), np.random.default_rng(0)
    rows = []
    for i in range(200):
        ids = [i + 1, *random.integers(1, 256, random.integers(2, 30)).tolist()]
        rows.append({"id": i, "kind": "abbb"[i % 4], "input_ids": ids, "labels": [-100, -100, *ids[2:]]})
    pq.write_table(pa.Table.from_pylist(rows[:100]), folder / "web.parquet", row_group_size=25)
    (folder / "code.jsonl").write_text("\n".join(json.dumps(dict(reversed(row.items()))) for row in rows[100:]))
    return Dataset(folder / "web.parquet"), Dataset(folder / "code.jsonl"), rows


def ids(dataset, **options):
    """Return the values of the "id" column for one epoch, in the order that a Loader yields them."""
    return [i for batch in Loader(dataset, 7, columns=["id"], as_="numpy", **options) for i in batch["id"].tolist()]


def same(row):
    """Return the input unchanged."""
    return row


def test_select_concat_and_split(data):
    """select and concat yield the requested rows in order, and a stratified split keeps the class ratio."""
    web, code, rows = data
    both = concat([code.select([5, 3, 3]), web.select(web.column("id") < 2)])
    assert list(pickle.loads(pickle.dumps(both))) == [rows[i] for i in (105, 103, 103, 0, 1)]
    assert ids(both, shuffle=False) == both.column("id").tolist() == [105, 103, 103, 0, 1]
    for options in {}, {"transform": same, "num_workers": 0}, {"transform": same, "sampler": range(5)}:
        [batch] = Loader(both, 5, shuffle=False, pad={"input_ids": 0, "labels": -1}, as_="numpy", **options)
        assert batch.sources.tolist() == [0, 0, 0, 1, 1] and batch["kind"] == list("bbbab")
        assert [row[row != -1].tolist() for row in batch["labels"]] == [row["labels"] for row in both]
    train, test = web.split(0.8, seed=1, stratify="kind")
    assert sorted(ids(train) + ids(test)) == list(range(100)) and sorted(test.column("kind")) == ["a"] * 5 + ["b"] * 15
    assert sorted(ids(web.split(0.8, seed=2, stratify="kind")[1])) != sorted(ids(test))


def test_select_handles_a_large_index_array(tmp_path):
    rows = np.random.default_rng(0).permutation(150_000)  # large enough to be sent in three pieces
    shardfeed.write(tmp_path / "numbers", {"id": np.arange(len(rows))})
    assert np.array_equal(Dataset(tmp_path / "numbers").select(rows).column("id"), rows)


def test_weighted_matches_torch_weighted_random_sampler(data):
    torch = pytest.importorskip("torch")
    weights = torch.arange(100.0)
    assert ids(data[0].weighted(weights, 30), seed=4) == list(
        torch.utils.data.WeightedRandomSampler(weights, 30, generator=torch.Generator().manual_seed(4))
    )


def test_mix_follows_weights_and_reshuffles_repeated_source(data):
    web, code, _ = data
    mixed = mix([web, code.select(range(10))], [0.7, 0.3], 100)
    got = np.array(ids(mixed))
    assert abs(np.cumsum(got >= 100) - 0.3 * np.arange(1, 101)).max() < 1 and len(set(got[got < 100])) == 70
    passes = got[got >= 100].reshape(3, 10)
    assert (np.sort(passes) == range(100, 110)).all() and len(set(map(tuple, passes))) == 3
    assert [row["id"] for row in mixed] == ids(mixed, shuffle=False)


@pytest.mark.parametrize("options", [{}, {"columns": ["input_ids"]}, {"transform": same, "num_workers": 1}])
def test_packed_batches_match_transformers_collator(data, options):
    torch, transformers = pytest.importorskip("torch"), pytest.importorskip("transformers")
    web, code, rows = data
    collate = transformers.DataCollatorWithFlattening(return_flash_attn_kwargs=True)
    seen = []
    for batch in Loader(concat([web, code]).pack(64), 3, **options):
        flat, ends = batch["input_ids"].flatten().tolist(), batch["cu_seq_lens_q"].tolist()
        found = [
            rows[flat[a] - 1] if flat[a] else {"input_ids": [0] * (b - a), "labels": [-100] * (b - a)}
            for a, b in zip(ends, ends[1:])
        ]
        found = [{**row, "labels": row["input_ids"]} if "columns" in options and "id" in row else row for row in found]
        want = collate(found)
        assert batch.keys() == want.keys() and batch["labels"].shape[1] == 64
        for key, value in want.items():
            if isinstance(value, int):
                assert type(batch[key]) is int and batch[key] == value
            else:
                torch.testing.assert_close(batch[key].flatten(), value.flatten())
        seen += [row["id"] for row in found if "id" in row]
    assert sorted(seen) == list(range(200))
    torch.manual_seed(0)
    config = transformers.LlamaConfig(
        vocab_size=256,
        hidden_size=16,
        intermediate_size=16,
        num_hidden_layers=1,
        num_attention_heads=2,
        initializer_range=0.5,
    )
    model, found = transformers.LlamaForCausalLM(config), [row for row in found if "id" in row]
    losses = [
        model(input_ids=torch.tensor([row["input_ids"]]), labels=torch.tensor([row["labels"]])).loss.item()
        for row in found
    ]
    alone = np.average(losses, weights=[sum(label != -100 for label in row["labels"][1:]) for row in found])
    assert model(**batch, use_cache=False).loss.item() == pytest.approx(alone, rel=1e-5)
    assert model(**batch, use_cache=True).loss.item() == pytest.approx(alone, rel=1e-5)


@pytest.mark.parametrize("options", [{}, {"transform": same, "num_workers": 1}])
def test_flattened_packed_batches_match_transformers_collator(data, options):
    torch, transformers = pytest.importorskip("torch"), pytest.importorskip("transformers")
    collate = transformers.DataCollatorWithFlattening(return_flash_attn_kwargs=True, return_seq_idx=True)
    plain, flat = (
        Loader(mix([part.pack(64, flatten=flatten) for part in data[:2]], [1, 2]), 3, **options)
        for flatten in (False, True)
    )
    assert plain.state_dict() == flat.state_dict()
    for rows, batch in zip(plain, pickle.loads(pickle.dumps(flat))):
        lengths = rows["cu_seq_lens_q"].diff().tolist()
        columns = (rows[name].flatten().split(lengths) for name in ("input_ids", "labels"))
        want = collate([{"input_ids": ids.tolist(), "labels": labels.tolist()} for ids, labels in zip(*columns)])
        torch.testing.assert_close(dict(batch), want)


def test_flattened_packing_handles_extra_per_token_columns(tmp_path):
    shardfeed.write(
        tmp_path / "a", [{"input_ids": [7] * n, "seq_idx": [9] * n, "xy": np.ones((n, 2), "float32")} for n in (3, 4)]
    )
    data = Dataset(tmp_path / "a")
    for options in {}, {"transform": same, "num_workers": 0}:
        [batch] = Loader(data.pack(4, flatten=True), 2, as_="numpy", shuffle=False, **options)
        assert batch["xy"].shape == (1, 8, 2)
        assert batch["seq_idx"].tolist() == [[0, 0, 0, 0, 1, 1, 1, 2]]
    with pytest.raises(ValueError, match="flatten=True requires position_ids"):
        list(Loader(data.pack(4, flatten=True), transform=lambda row: {"input_ids": row["input_ids"]}, num_workers=0))
    with pytest.raises(ValueError, match="flattened packed rows.*use the same packing"):
        concat([data.pack(4), data.pack(4, flatten=True)])


def test_pack_builds_labels_positions_and_per_token_columns(tmp_path):
    tokens = pa.array([[1, 2, 3, 4, 65535], [], [6, 7]], pa.list_(pa.uint16()))
    columns = {
        "tokens": tokens,
        "weight": [[0.5] * 5, [], [2.0] * 2],
        "tags": [[1], None, [1]],
        "text": ["a", None, "c"],
    }
    pq.write_table(pa.table(columns), tmp_path / "a.parquet")
    packed = Dataset(tmp_path).pack(4, strategy="concat", pad=-1)
    [batch] = Loader(packed, 2, shuffle=False, as_="numpy")
    assert {key: np.ravel(value).tolist() for key, value in batch.items() if not key.endswith("_k")} == {
        "input_ids": [1, 2, 3, 4, 65535, 6, 7, -1],
        "labels": [-100, 2, 3, 4, -100, -100, 7, -100],
        "position_ids": [0, 1, 2, 3, 0, 0, 1, 0],
        "weight": [0.5] * 5 + [2, 2, 0],
        "cu_seq_lens_q": [0, 4, 5, 7, 8],
        "max_length_q": [4],
    }
    assert packed[1]["input_ids"].tolist() == [65535, 6, 7, -1]
    assert next(iter(Loader(packed, 2, shuffle=False, pad={"input_ids": 9}, as_="numpy")))["input_ids"][1, 3] == 9


@pytest.mark.parametrize("options", [{}, {"transform": same, "num_workers": 0}])
def test_bucket_limits_batch_tokens_and_yields_each_row_once(data, options):
    web, code, rows = data
    buckets, seen = concat([web, code]).bucket(100), []
    assert [len(row["input_ids"]) for row in buckets[0]] == [30] * 3
    assert max(batch["input_ids"].size for batch in Loader(buckets, as_="numpy", **options)) == 100
    for rank in range(3):
        batches = list(Loader(buckets, 2, rank=rank, world_size=3, as_="numpy", **options))
        assert len(batches) == -(-len(buckets) // 6)
        for batch in batches:
            mask = batch["attention_mask"] == 1
            assert [row[real].tolist() for row, real in zip(batch["input_ids"], mask)] == [
                rows[i]["input_ids"] for i in batch.samples
            ]
            assert (batch["labels"][~mask] == -100).all() and (batch.sources == batch["id"] // 100).all()
            assert mask.size <= 260
            seen += batch["id"][: len(mask) - batch.padded].tolist()
    assert sorted(seen) == list(range(200))


def test_streaming_sample_seeds_are_independent_of_world_size(data):
    def run(world):
        options = {
            "order": "streaming",
            "columns": ["id", "kind"],
            "transform": {"kind": lambda _: shardfeed.sample_seed()},
            "num_workers": 0,
        }
        batches = [
            batch
            for rank in range(world)
            for batch in Loader(data[0], 12 // world, rank=rank, world_size=world, as_="numpy", **options)
        ]
        return sorted((b.index, b["id"][k], b["kind"][k]) for b in batches for k in range(len(b["id"]) - b.padded))

    assert run(1) == run(3) and len(run(6)) == 100


@pytest.mark.parametrize("shape", [(3,), (2, 3)])
def test_parquet_fixed_size_lists_stay_float32(tmp_path, shape):
    values = np.random.default_rng(0).random((4, *shape), "float32")
    lists = pa.array(values.ravel())
    for size in reversed(shape):
        lists = pa.FixedSizeListArray.from_arrays(lists, size)
    path = tmp_path / "a.parquet"
    pq.write_table(pa.table({"id": range(4), "v": lists}), path)
    [batch] = Loader(path, 4, shuffle=False, transform={"id": int}, as_="numpy", num_workers=1)
    np.testing.assert_array_equal(batch["v"], values, strict=True)
    for name, transform in ("plain", None), ("transformed", {"id": int}):
        shardfeed.write(tmp_path / name, path, transform=transform, num_workers=0)
        [batch] = Loader(tmp_path / name, 4, shuffle=False, as_="numpy")
        np.testing.assert_array_equal(batch["v"], values, strict=True)
        np.testing.assert_array_equal(Dataset(tmp_path / name).column("v"), values, strict=True)
    [batch] = Loader(path, 4, transform={"v": lambda v: type(v) is list}, as_="numpy", num_workers=0)
    assert batch["v"].all() and type(Dataset(path)[0]["v"]) is list
    for both in concat([path, path, tmp_path / "plain"]), concat([tmp_path / "plain", path, path]):
        for options in {}, {"transform": same, "num_workers": 0}:
            [batch] = Loader(both, 12, shuffle=False, as_="numpy", **options)
            np.testing.assert_array_equal(batch["v"], np.concatenate([values] * 3), strict=True)
    shardfeed.write(tmp_path / "shorter", {"id": np.arange(4), "v": values[..., :2]})
    with pytest.raises(ValueError, match="columns of the sources differ"):
        concat([path, tmp_path / "shorter"])
    if len(shape) == 1:
        both = concat([Dataset(path, matrices={"v": ["v"]}), tmp_path / "plain"])
        np.testing.assert_array_equal(both.column("v"), np.concatenate([values, values]), strict=True)


def test_concat_promotes_integers_of_different_widths(tmp_path):
    shardfeed.write(tmp_path / "narrow", {"id": np.int8([-1]), "input_ids": np.uint16([[1, 65535]])})
    (tmp_path / "wide.jsonl").write_text('{"id": 300, "input_ids": [100000]}')
    both = concat([tmp_path / "narrow", tmp_path / "wide.jsonl"])
    pq.write_table(pa.table({"id": np.int8([-1]), "input_ids": [np.uint16([1, 65535])]}), tmp_path / "lists.parquet")
    shardfeed.write(tmp_path / "copy", concat([tmp_path / "lists.parquet", tmp_path / "wide.jsonl"]), num_workers=0)
    for dataset in both, both.bucket(4), tmp_path / "copy":
        for options in {}, {"transform": same, "num_workers": 0}:
            [batch] = Loader(dataset, 2, shuffle=False, pad={"input_ids": 0}, as_="numpy", **options)
            assert batch["id"].tolist() == [-1, 300] and batch["input_ids"].tolist() == [[1, 65535], [100000, 0]]
    for name, values in {"float64": np.ones(1), "uint64": np.uint64([2**63])}.items():
        shardfeed.write(tmp_path / name, {"id": values})
        with pytest.raises(ValueError, match=f"source 2.*has id {name}"):
            concat([Dataset(both, columns=["id"]), tmp_path / name])


def test_pack_keeps_mask_columns_or_raises(tmp_path):
    rows = [{"input_ids": [5, 6], "completion_mask": [False, True]}, {"input_ids": [7], "completion_mask": [True]}]
    shardfeed.write(tmp_path / "written", rows, num_workers=0)
    pq.write_table(pa.Table.from_pylist(rows), tmp_path / "rows.parquet")
    written = Dataset(tmp_path / "written").pack(4)
    for packed in written, concat([written, Dataset(tmp_path / "rows.parquet").pack(4)]):
        [batch] = Loader(packed, 2, as_="numpy")
        assert (
            batch["completion_mask"].tolist()
            == [row["completion_mask"].tolist() for row in packed]
            == [[0, 1, 1, 0]] * len(packed)
        )
    (tmp_path / "rows.jsonl").write_text("\n".join(json.dumps({**row, "labels": [1, 2, 3]}) for row in rows))
    with pytest.raises(ValueError, match='cannot pack column "labels"'):
        Dataset(tmp_path / "rows.jsonl").pack(4)
    from_json = Dataset(tmp_path / "rows.jsonl", columns=list(rows[0])).pack(4, loss_mask="completion_mask")
    assert from_json[0]["completion_mask"].tolist() == [0, 1, 1, 0]


def test_pack_preserves_document_boundaries_in_token_files(tmp_path):
    np.uint16([5] * 1499 + [9, 6, 9]).tofile(tmp_path / "train.bin")
    documents = Dataset(tmp_path / "train.bin", documents=True, end_of_text=9)
    [batch] = Loader(documents.pack(2048), as_="numpy")
    assert batch["cu_seq_lens_q"].tolist() == [0, 1500, 1502, 2048]
    with pytest.warns(UserWarning, match="set tokens to 2048"):
        documents.select([0, 1]).pack(2048)
    shardfeed.write(tmp_path / "small", [{"input_ids": np.ones(n, "uint8")} for n in (1, 2)], num_workers=0)
    [batch] = Loader(Dataset(tmp_path / "small").pack(4), as_="numpy")
    assert batch["input_ids"].tolist() == [[1, 1, 1, 0]]
    shardfeed.write(tmp_path / "bytes", [{"input_ids": b"a" * n} for n in (1, 2)], num_workers=0)
    with pytest.raises(ValueError, match="uint16 or wider"):
        Dataset(tmp_path / "bytes").pack(4)


def test_repeated_rows_get_different_random_crops(tmp_path):
    image = pytest.importorskip("PIL.Image")
    mask = np.arange(256, dtype="uint8").reshape(16, 16)
    shardfeed.write(
        tmp_path / "d", [{"image": image.fromarray(mask), "mask": mask, "flat": mask.ravel()}], num_workers=0
    )
    images = {
        "image": shardfeed.Images(8, crop="random", interpolation="nearest", layout="chw"),
        "mask": shardfeed.Images(mode="labels"),
    }
    repeated, crops = Dataset(tmp_path / "d").weighted([1], 4), []
    for size, options in (2, {}), (1, {"rank": 1, "world_size": 2}), (2, {"transform": same, "num_workers": 0}):
        batches = list(Loader(repeated, size, images=images, as_="numpy", **options))
        assert all((batch["image"][:, 0] == batch["mask"]).all() and batch.epoch == 0 for batch in batches)
        crops.append([batch["mask"][-1].tolist() for batch in batches])
    assert crops[0][0] != crops[0][1] and crops[0] == crops[1] == crops[2]
    with pytest.raises(ValueError, match="flat.*nested lists"):
        Loader(repeated, images={"flat": images["mask"]}, as_="numpy")


def test_dataset_operations_reject_invalid_arguments(data):
    web, code, _ = data
    for make, words in [
        (lambda: web.select([]), "web.parquet.*empty"),
        (lambda: web.select([3, 100]), "web.parquet.*index 100"),
        (lambda: web.select([True]), "1 values.*web.parquet.*100 rows"),
        (lambda: web.split(1.5), "web.parquet.*1.5"),
        (lambda: web.weighted([1] * 99 + [np.nan]), "web.parquet.*99.*NaN"),
        (lambda: mix([web, code], [1, -2]), "source 1.*code.jsonl.*-2"),
        (lambda: mix([web, code], [1]), "2 sources and 1 weights"),
        (lambda: mix([web.pack(64), code], [1, 1]), "code.jsonl.*rows.*packed rows of 64"),
        (lambda: concat([web, Dataset(code, columns=["id"])]), 'source 1.*code.jsonl.*no column "kind"'),
        (lambda: web.pack(8, "kind"), 'web.parquet has no token list column named "kind"'),
        (lambda: web.bucket(8), r"web.parquet: row 0 has \d+ tokens.*max_length"),
    ]:
        with pytest.raises(ValueError, match=words):
            make()
    with pytest.warns(UserWarning, match="weighted does not preserve shard locality"):
        ids(web.weighted([1] * 100), order="streaming")


def test_loading_state_from_a_different_dataset_raises(data):
    web, code, _ = data
    for then, now, words in [
        (mix([web, code], [7, 3]), mix([web, code], [1, 1]), r"weights changed from \[0.7 0.3\] to \[0.5 0.5\]"),
        (mix([web, code], [7, 3]), mix([code, web], [7, 3]), "order: code.jsonl, web.parquet"),
        (web.select([1, 2]), web.select([1, 3]), "a selection of 2"),
        (web, web.select(range(99, -1, -1)), "all rows.*a selection of 100"),
        (web.pack(32), web.pack(64), "length 32.*length 64"),
    ]:
        then, now = (Loader(d, columns=["input_ids"], pad={"input_ids": 0}, as_="numpy") for d in (then, now))
        with pytest.raises(ValueError, match="the saved state is from a different dataset.*" + words):
            now.load_state_dict(then.state_dict())


def test_hugging_face_subsets_are_read_without_copying(tmp_path, monkeypatch):
    datasets = pytest.importorskip("datasets")
    monkeypatch.setenv("SHARDFEED_CACHE", str(tmp_path / "cache"))
    datasets.Dataset.from_dict({"id": range(60), "x": [None, 1] * 30}).save_to_disk(tmp_path / "d", num_shards=4)
    whole = datasets.load_from_disk(tmp_path / "d")
    odd, middle = whole.filter(lambda row: row["x"] == 1), whole.select(range(20, 40))
    for some in (
        odd,
        middle,
        middle.select(range(3, 7)),
        middle.shuffle(0).remove_columns("x"),
        whole.select(range(30)),
        whole.train_test_split(0.2)["test"],
    ):
        assert ids(some, shuffle=False) == list(some["id"])
    assert not list(tmp_path.glob("cache/datasets-*"))
    assert next(iter(Loader(odd, 30, as_="numpy")))["x"].tolist() == [1] * 30  # only the unselected rows have nulls


@pytest.mark.parametrize(
    "value, pad",
    [(["a", "b"], None), ([{"role": "user"}], None), ([0.5], {"history": None}), ([[1, 2]], {"history": None})],
)
def test_concat_accepts_source_whose_lists_are_all_empty(tmp_path, value, pad):
    def write_source(name, values):
        (tmp_path / name).write_text("".join(json.dumps({"history": each}) + "\n" for each in values))
        return Dataset(tmp_path / name)

    empty, full = write_source("empty.jsonl", [[]] * 3), write_source("full.jsonl", [value] * 2)
    for sets in [empty, full], [full, empty], [empty, empty, full]:
        want = [each for data in sets for each in ([[]] * 3 if data is empty else [value] * 2)]
        assert [list(np.array(row["history"], object).tolist()) for row in concat(sets)] == want
        [batch] = Loader(concat(sets), 8, shuffle=False, pad=pad, as_="numpy")
        if pad:
            assert [each.tolist() for each in np.split(batch["history"], batch["history_offsets"][1:-1])] == want
        else:
            assert batch["history"] == want
    assert len(mix([empty, full], [1, 1])) == 5


def test_list_type_mismatch_is_detected_after_empty_lists(tmp_path):
    (tmp_path / "late.jsonl").write_text('{"history": []}\n' * 2000 + '{"history": [7]}\n')
    (tmp_path / "text.jsonl").write_text('{"history": ["a"]}\n')
    with pytest.raises(OSError, match='row 2000.*list type of column "history" differs'):
        list(Loader(concat([tmp_path / "late.jsonl", tmp_path / "text.jsonl"]), 500, as_="numpy"))
    (tmp_path / "early.jsonl").write_text('{"history": []}\n{"history": [7]}\n')
    with pytest.raises(ValueError, match="columns of the sources differ"):
        concat([tmp_path / "early.jsonl", tmp_path / "text.jsonl"])
