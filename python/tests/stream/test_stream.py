"""Tests for loading a Stream: rows, transforms, packing, mixtures, epochs and ranks."""

import io
import os
import pickle
import random
import tarfile
from collections import Counter
from itertools import islice

import numpy
import pytest

import shardfeed
from shardfeed import Dataset, Images, Stream, mix
from shardfeed._transforms.streams.pickled import digest
from stream_data import (
    FEW_LANES,
    SIZES,
    flat,
    load,
    make_rank_loaders,
    take,
    text_of,
    take_global_batches,
    tokenize,
    tokens_of,
    write_files,
)

ROWS = sum(SIZES)


@pytest.fixture(scope="module")
def web(tmp_path_factory):
    folder = tmp_path_factory.mktemp("web")
    write_files(folder)
    return folder


@pytest.fixture(scope="module")
def code(tmp_path_factory):
    folder = tmp_path_factory.mktemp("code")
    write_files(folder, 5000)
    return folder


def test_each_pass_yields_all_rows_in_new_order(web):
    batches = list(islice(load(Stream(web, lanes=1, window=16), 50), 2 * ROWS // 50))
    ids = flat(batch["id"].tolist() for batch in batches)
    first, second = ids[:ROWS], ids[ROWS:]
    assert sorted(first) == sorted(second) == list(range(ROWS))
    assert sorted(first) != first != second
    assert flat(batch["text"] for batch in batches) == [text_of(number) for number in ids]
    assert [(batch.epoch, batch.index, batch.padded) for batch in batches] == [(0, k, 0) for k in range(len(batches))]
    assert take(load(Stream(web, lanes=1, window=16), 50, seed=1), 1) != [ids[:50]]


def test_unshuffled_rows_are_in_file_order(web):
    assert flat(take(load(Stream(web), 100, shuffle=False), 4)) == [*range(ROWS), *range(100)]


def copies(row):
    """Transform `row` into zero, one or two output rows, depending on its ID."""
    number = row["id"]
    return [None, {"id": number, "copy": 0}, [{"id": number, "copy": 0}, {"id": number, "copy": 1}]][number % 3]


def copies_of_all(rows):
    return [{"id": row["id"], "copy": copy} for row in rows for copy in range(row["id"] % 3)]


@pytest.mark.parametrize("transform, batched", [(copies, False), (copies_of_all, True)])
def test_transform_can_drop_and_add_rows(web, transform, batched):
    want = [(number, copy) for number in range(ROWS) for copy in range(number % 3)]
    batch = next(iter(load(Stream(web, transform, batched=batched, lanes=1), len(want))))
    assert sorted(zip(batch["id"].tolist(), batch["copy"].tolist(), strict=True)) == want


def draw(row):
    return {"id": row["id"], "drawn": [random.random(), numpy.random.random()], "pid": os.getpid()}


@FEW_LANES
def test_loader_transform_seeds_do_not_depend_on_world_size(web):
    def drawn(world):
        found = {}
        for rank in range(world):
            loader = load(Stream(web, length=10, lanes=2), 6 // world, rank=rank, world_size=world, transform=draw)
            for batch in [*loader, *loader]:
                rows = len(batch["id"]) - batch.padded
                found.update(zip(batch["id"].tolist()[:rows], batch["drawn"][:rows, 0].tolist(), strict=True))
        return found

    want = drawn(1)
    assert drawn(3) == want
    assert len(set(want.values())) == 20
    assert sum(want.values()) == pytest.approx(8.102855759567346)  # resuming requires stable random numbers


def test_row_digest_is_stable():
    """The hash of a row must not change between releases, because saved checkpoints depend on it."""
    row = {"text": "é", "bytes": b"x", "ids": numpy.arange(3), "pair": (1, None), "score": 0.5}
    assert digest(row) == 1395167126


def test_the_transform_is_seeded_by_source_pass_and_row(web):
    stream = Stream(web, draw, lanes=1)
    state = random.getstate()
    batch = next(iter(load(mix([stream, stream], [1, 1]), 4 * ROWS)))
    assert random.getstate() == state
    assert len(set(batch["drawn"].ravel())) == 8 * ROWS


def test_the_transform_runs_in_the_workers(web):
    assert os.getpid() not in flat(take(load(Stream(web, draw), num_workers=1), 2, "pid"))


def never(row):
    raise AssertionError("the transform has run")


def test_constructors_do_not_run_transform(web):
    packed = Stream(web, never, length=12).pack(16)
    loader = load(mix([packed, packed], [1, 1]))
    loader.load_state_dict(loader.state_dict())
    assert len(loader) == 4


def noisy(row):
    return (
        None
        if row["id"] % 5 == 0
        else {"input_ids": [1000 + row["id"], random.randrange(1000), numpy.random.randint(1000)]}
    )


@pytest.mark.parametrize("packed", [False, True])
@FEW_LANES
def test_batches_do_not_depend_on_world_size_or_workers(web, code, packed):
    streams = [Stream(folder, noisy, window=20) for folder in (web, code)]
    data = mix([stream.pack(7) for stream in streams] if packed else streams, [2, 1])
    want = take(load(data), 30, "input_ids")
    for world, workers in (1, 2), (2, 1), (3, 0):
        assert take_global_batches(make_rank_loaders(data, world, num_workers=workers), 30, "input_ids") == want


def unpack_documents(batch):
    """Split a packed batch into its documents, and check that position_ids and labels match them."""
    found = []
    for tokens, positions, labels in zip(
        *(batch[name].tolist() for name in ("input_ids", "position_ids", "labels")), strict=True
    ):
        used = [token for token in tokens if token != -1]
        starts = [at for at, token in enumerate(used) if token >= 1000]
        row = [used[start:end] for start, end in zip(starts, [*starts[1:], None], strict=True)]
        assert flat(row) == tokens[: len(used)]
        assert positions[: len(used)] == flat(range(len(document)) for document in row)
        assert labels == flat([-100, *document[1:]] for document in row) + [-100] * (len(tokens) - len(used))
        found += row
    return found


def test_packed_rows_contain_each_document_once(web, tmp_path):
    want = [tokens_of(number) for number in range(ROWS) if number % 5]
    batches = list(islice(load(Stream(web, tokenize, lanes=1, window=64).pack(32, pad=-1), 1), 80))
    assert sorted(flat(map(unpack_documents, batches))[: len(want)]) == want
    shardfeed.write(tmp_path / "tokens", [{"input_ids": tokens} for tokens in want])
    for flatten in False, True:
        ours, theirs = (
            next(iter(load(data.pack(32, flatten=flatten))))
            for data in (Stream(web, tokenize), Dataset(tmp_path / "tokens"))
        )
        assert {name: type(value) for name, value in ours.items()} == {
            name: type(value) for name, value in theirs.items()
        }
        assert (ours["input_ids"].shape, ours["labels"].dtype) == (theirs["input_ids"].shape, theirs["labels"].dtype)


def with_mask(row):
    tokens = numpy.array(tokens_of(row["id"]), "uint16")
    return {"tokens": tokens, "mask": tokens % 2, "text": row["text"]}


def test_pack_accepts_token_column_and_loss_mask(web):
    batch = next(iter(load(Stream(web, with_mask).pack(32, "tokens", loss_mask="mask"))))
    tokens = batch["input_ids"].astype("int64")
    assert (batch["labels"] == numpy.where((tokens % 2 == 1) & (tokens < 1000), tokens, -100)).all()


def test_loader_transform_and_collate_fn_receive_packed_rows(web):
    packed = Stream(web, tokenize).pack(32)
    want = take(load(packed), 3, "input_ids")
    assert take(load(packed, transform=lambda row: {**row, "same": row["input_ids"]}, num_workers=1), 3, "same") == want
    assert take(load(packed, collate_fn=lambda batch: {"same": batch["input_ids"]}), 3, "same") == want


def test_pad_applies_after_the_transform(web):
    options = {"pad": {"input_ids": -1}, "max_length": 5}
    for loader in load(Stream(web, tokenize, **options), 24), load(Stream(web, tokenize), 24, **options):
        for row in take(loader, 1, "input_ids")[0]:
            assert row == (tokens_of(row[0] - 1000) + [-1] * 5)[:5]


def test_columns_can_be_set_on_stream_or_loader(web):
    assert list(next(iter(load(Stream(web, columns=["id"]))))) == ["id"]
    assert list(next(iter(load(Stream(web, columns=["id"]), columns=["text"])))) == ["text"]
    assert list(next(iter(load(Stream(web, dict), columns=["text"])))) == ["text"]


@pytest.mark.parametrize("transform", [None, dict])
def test_loader_callbacks_run_after_stream_transform(web, transform):
    stream = Stream(web, transform)
    (want,) = take(load(stream), 1)
    assert next(iter(load(stream, collate_rows=list))) == [{"id": number, "text": text_of(number)} for number in want]
    assert take(load(stream, transform={"id": lambda number: -number}), 1) == [[-number for number in want]]
    assert next(iter(load(stream, collate_fn=lambda batch: batch["id"].tolist()))) == want


def test_batches_are_tensors_on_the_device(web):
    torch = pytest.importorskip("torch")
    for data, column in (Stream(web), "id"), (Stream(web, dict), "id"), (Stream(web, tokenize).pack(16), "input_ids"):
        tensor = next(iter(load(data, as_="torch", device="meta")))[column]
        assert (tensor.is_meta, tensor.dtype, len(tensor)) == (True, torch.int64, 6)


def test_webdataset_images_are_decoded(tmp_path):
    image = pytest.importorskip("PIL.Image")
    for shard in range(3):
        with tarfile.open(tmp_path / f"shard-{shard}.tar", "w") as tar:
            for number in range(8 * shard, 8 * shard + 8):
                file = io.BytesIO()
                image.new("RGB", (12 + number, 10), (number, 2 * number, 255)).save(file, "PNG")
                for ending, data in ("png", file.getvalue()), ("cls", b"%d" % number):
                    member = tarfile.TarInfo(f"{number:03}.{ending}")
                    member.size = len(data)
                    tar.addfile(member, io.BytesIO(data))

    def pixels(row):
        assert row["png"].size == (12 + row["cls"], 10)
        return {"cls": row["cls"], "png": numpy.asarray(row["png"].resize((4, 4)))}

    for loader in (
        load(Stream(tmp_path, lanes=1, image_size=4), 24),
        load(Stream(tmp_path, lanes=1), 24, images=Images(4, crop="random", flip=True)),
        load(Stream(tmp_path, pixels, lanes=1), 24),
    ):
        batch = next(iter(loader))
        assert sorted(batch["cls"]) == list(range(24))
        assert batch["png"].tolist() == [[[[number, 2 * number, 255]] * 4] * 4 for number in batch["cls"].tolist()]


def test_endless_loader_continues_across_iterations(web):
    stream = Stream(web, dict, window=10)
    want = take(load(stream), 12)
    loader = load(stream)
    assert stream and loader and loader.dataset is stream
    with pytest.raises(TypeError, match="endless.*length="):
        len(loader)
    seen = []
    for epoch in range(3):
        loader.set_epoch(epoch)
        seen += [batch["id"].tolist() for batch in list(islice(loader, 3))]
    assert take(loader.epoch(0, 2), 2) == want[2:4]
    assert seen + take(loader, 3) == want
    with pytest.raises(ValueError, match="only epoch 0"):
        loader.epoch(1)


def test_epoch_starts_where_previous_epoch_ended(web):
    want = take(load(Stream(web, window=10)), 12)
    loader = load(Stream(web, length=24, window=10))
    assert len(loader) == 4
    assert [(batch.epoch, batch["id"].tolist()) for _ in range(3) for batch in loader] == [
        (k // 4, ids) for k, ids in enumerate(want)
    ]
    loader.set_epoch(1)
    assert take(loader, 4) == want[4:8]
    assert len(load(Stream(web, tokenize, 30).pack(16))) == 5


@pytest.mark.parametrize("transform", [None, dict])
@FEW_LANES
def test_all_ranks_take_same_number_of_steps(web, transform):
    stream = Stream(web, transform, length=20)
    want = take(load(stream), 8)
    assert list(map(len, want)) == [6, 6, 6, 2] * 2
    ranks = [[*loader, *loader] for loader in make_rank_loaders(stream, 3)]
    assert [
        flat(batch["id"][: len(batch["id"]) - batch.padded].tolist() for batch in step)
        for step in zip(*ranks, strict=True)
    ] == want


@pytest.mark.parametrize("transform", [None, dict])
def test_mix_accepts_streams_datasets_and_paths(web, code, tmp_path, transform):
    write_files(tmp_path, 9000, [20])
    data = mix({"web": Stream(web, transform), "code": Dataset(code), "few": tmp_path}, {"few": 1, "web": 3, "code": 2})
    assert isinstance(data, Stream)
    batches = list(islice(load(data), 60))
    ids = flat(batch["id"].tolist() for batch in batches)
    sources = flat(batch.sources.tolist() for batch in batches)
    assert sources == [(number >= 5000) + (number >= 9000) for number in ids]
    assert flat(batch["text"] for batch in batches) == [text_of(number) for number in ids]
    assert [Counter(sources)[source] for source in range(3)] == pytest.approx([180, 120, 60], abs=12)


def test_mixture_applies_transforms_per_stream(web, code):
    data = mix(
        [
            Stream(web, lambda row: {**row, "text": "first"}),
            Stream(web),
            Stream(code, lambda row: {**row, "text": "last"}),
        ],
        [1, 1, 1],
    )
    batch = next(iter(load(data, 24)))
    assert set(batch.sources) == {0, 1, 2}
    assert batch["text"] == [
        ("first", text_of(number), "last")[source] for number, source in zip(batch["id"], batch.sources, strict=True)
    ]


def test_mixture_length_defaults_to_sum_of_source_lengths(web, code):
    counted, endless = Stream(web, length=18), Stream(code)
    assert len(load(mix([counted, endless], [1, 1], 30))) == 5
    assert len(load(mix([counted, counted], [1, 1]))) == 6
    assert len(load(mix([counted, code], [1, 1]))) == (18 + ROWS) // 6
    with pytest.raises(TypeError, match="endless"):
        len(load(mix([counted, endless], [1, 1])))


@pytest.mark.filterwarnings("ignore:.*files that were added")
def test_stream_ignores_new_files_even_after_pickling(tmp_path):
    write_files(tmp_path, 0, [10, 10])
    stream = Stream(tmp_path, copies, lanes=1)
    write_files(tmp_path / "new", 100, [5])
    (tmp_path / "new" / "part-0.jsonl.gz").rename(tmp_path / "part-7.jsonl.gz")
    for data in stream, pickle.loads(pickle.dumps(stream)), mix([stream], [1]):
        assert max(take(load(data, 60), 1)[0]) == 19


def test_repr(web, code):
    packed = Stream(web, tokenize, 100).pack(16)
    assert repr(packed) == f"Stream('{web}', transform=tokenize, length=100).pack(16)"
    data = mix({"web": Stream(web, lanes=2), "code": Dataset(code).select([1])}, [3, 1], 40)
    assert (
        repr(data)
        == f"mix({{'web': Stream('{web}', lanes=2), 'code': Dataset('{code}').select(...)}}, [3.0, 1.0], length=40)"
    )
