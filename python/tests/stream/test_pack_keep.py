"""Tests for the `keep` and `too_long` options of pack().

A document's text tokens equal its ID, so a test can recompute the document's other columns from a packed row.
"""

import json
import pickle
import warnings
from functools import partial
from itertools import groupby, islice

import numpy as np
import pytest
from stream_data import load

import shardfeed
from shardfeed import Dataset, Stream, concat, mix

IMAGE = 10**6  # the image placeholder token
KEEP = ["pixel_values", "image_grid_thw"]
LENGTH = 32

pytestmark = pytest.mark.filterwarnings("error:.*(omitted from packed batches|dropping .*documents|packing replaces)")


def make_text_document(number):
    return {"input_ids": [number] * (3 + number % 7)}


def make_document(number):
    """Return simulated image-text processor output for the document with ID `number`.

    A document contains 0 to 2 images of 4 patches each. Documents with IDs above 1,000 contain no images.
    """
    images = number % 3 if number <= 1000 else 0
    return {
        "input_ids": [IMAGE] * images + make_text_document(number)["input_ids"],
        "pixel_values": np.arange(4 * images * 6, dtype="float32").reshape(-1, 6) + number,
        "image_grid_thw": np.array([[number, 2, 2]] * images, "int64").reshape(-1, 3),
    }


def made(make, row):
    return make(row["id"])


def made_together(make, rows):
    return [make(row["id"]) for row in rows]


def make_stream(folder, make=make_document, numbers=range(1, 61), batched=False, **options):
    path = folder / f"{numbers[0]}.jsonl"
    if not path.exists():
        path.write_text("".join(json.dumps({"id": number}) + "\n" for number in numbers))
    return Stream(path, partial(made_together if batched else made, make), batched=batched, **options)


def write_dataset(folder, make=make_document, numbers=range(1, 61), kind=Dataset):
    path = folder / f"stored-{numbers[0]}"
    if not path.exists():
        shardfeed.write(path, [make(number) for number in numbers], num_workers=0)
    return kind(path)


SOURCES = {
    "stream": make_stream,
    "dataset": write_dataset,
    "stream without a transform": partial(write_dataset, kind=Stream),
}
each_source = pytest.mark.parametrize("source", SOURCES.values(), ids=SOURCES)


def read_batches(data, steps=6, size=2, **options):
    with load(data, size, **options) as loader:
        return list(islice(loader, steps))


def document_ids_in(batch):
    ids = np.asarray(batch["input_ids"]).ravel()
    return [int(token) for token, _ in groupby(ids) if 0 < token < IMAGE]


def check_kept_columns(batch, make=make_document, names=KEEP):
    for name in names:
        values = [
            np.atleast_1d(value)
            for number in document_ids_in(batch)
            if (value := make(number).get(name)) is not None and np.size(value)
        ]
        if values:
            np.testing.assert_array_equal(np.asarray(batch[name]), np.concatenate(values), strict=True)
        else:
            assert name not in batch


def collect_warnings(data, pattern, **options):
    """Read batches from the dataset that `data()` creates, and return the warnings that contain `pattern`."""
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        read_batches(data(), **options)
    return [str(each.message) for each in caught if pattern in str(each.message)]


@each_source
@pytest.mark.parametrize(("options", "flatten"), [({}, False), ({}, True), ({"transform": dict}, True)])
def test_batch_contains_images_of_its_documents(tmp_path, source, options, flatten):
    packed = pickle.loads(pickle.dumps(source(tmp_path).pack(LENGTH, keep=KEEP, flatten=flatten)))
    read = read_batches(packed, **options)
    assert len(read) == 6
    for batch in read:
        assert batch["input_ids"].shape == ((1, 2 * LENGTH) if flatten else (2, LENGTH))
        assert len(batch["pixel_values"]) == 4 * (batch["input_ids"] == IMAGE).sum()
        check_kept_columns(batch)


@pytest.mark.parametrize(
    ("nothing", "batched"), [("missing", False), ("missing", True), (None, True), (np.zeros((0, 9)), False)], ids=str
)
def test_the_first_documents_may_have_no_image(tmp_path, nothing, batched):
    def make(number):
        if number > 600:
            return make_document(number)
        return (
            make_text_document(number)
            if isinstance(nothing, str)
            else {**make_text_document(number), **dict.fromkeys(KEEP, nothing)}
        )

    read = read_batches(
        make_stream(tmp_path, make, range(1, 701), batched, window=100).pack(LENGTH, keep=KEEP),
        18,
        8,
        order="sequential",
    )
    assert "pixel_values" not in read[0] and "pixel_values" in read[-1]
    for batch in read:
        check_kept_columns(batch, make)


@pytest.mark.parametrize("options", [{}, {"transform": dict}], ids=["batches", "rows"])
def test_text_and_image_sources_can_be_combined(tmp_path, options):
    sources = [
        make_stream(tmp_path, make_text_document, range(2001, 2040)).pack(LENGTH),
        make_stream(tmp_path, make_text_document, range(3001, 3040)).pack(LENGTH, keep=KEEP),
        make_stream(tmp_path).pack(LENGTH, keep=KEEP),
        write_dataset(tmp_path, numbers=range(101, 140)).pack(LENGTH, keep=KEEP),
    ]
    counted = concat([write_dataset(tmp_path, make_text_document, range(4001, 4040)).pack(LENGTH), sources[3]])
    for data in mix(sources, [2, 2, 1, 1]), counted:
        read = read_batches(data, 12, **options)
        assert {"pixel_values" in batch for batch in read} == {False, True}
        for batch in read:
            check_kept_columns(batch)


def test_keep_supports_null_rows_and_nested_lists(tmp_path):
    pa, pq = pytest.importorskip("pyarrow"), pytest.importorskip("pyarrow.parquet")

    def make(number):
        return {
            **make_document(number),
            "size": np.array([number, 2], "int32") if number % 3 else None,
            "weight": np.float32(number),
        }

    def column(name, kind):
        values = [make(number)[name] for number in range(1, 61)]
        return pa.array(
            [None if value is None or not np.size(value) else np.asarray(value).tolist() for value in values], kind
        )

    kinds = {"pixel_values": pa.list_(pa.list_(pa.float32())), "size": pa.list_(pa.int32(), 2), "weight": pa.float32()}
    table = pa.table({name: column(name, kind) for name, kind in {"input_ids": pa.list_(pa.int32()), **kinds}.items()})
    with pa.ipc.new_file(tmp_path / "a.arrow", table.schema) as writer:
        writer.write(table)
    pq.write_table(table.drop(["size"]), tmp_path / "a.parquet")
    for file, names in ("a.arrow", list(kinds)), ("a.parquet", ["pixel_values", "weight"]):
        for kind in Dataset, Stream:
            for batch in read_batches(kind(tmp_path / file).pack(LENGTH, keep=names)):
                check_kept_columns(batch, make, names)


@pytest.mark.parametrize("kind", [Dataset, Stream])
def test_null_inside_kept_list_raises(tmp_path, kind):
    pa, pq = pytest.importorskip("pyarrow"), pytest.importorskip("pyarrow.parquet")
    pq.write_table(pa.table({"input_ids": [[1, 2, 3]], "size": [[7, None]]}), tmp_path / "a.parquet")
    with pytest.raises((ValueError, OSError), match='row 0 of .*column "size" contains a null'):
        read_batches(kind(tmp_path / "a.parquet").pack(LENGTH, keep=["size"]), 1, 1)


@pytest.mark.parametrize("kind", [Dataset, Stream])
def test_image_column_can_be_neither_omitted_nor_kept(tmp_path, kind):
    image = pytest.importorskip("PIL.Image").new("RGB", (2, 2))
    data = write_dataset(tmp_path, lambda number: {**make_text_document(number), "image": image}, range(1, 9), kind)
    with pytest.raises(ValueError, match='would omit the images in column "image".*exclude the column with columns'):
        read_batches(data.pack(LENGTH))
    [batch] = read_batches(kind(tmp_path / "stored-1", columns=["input_ids"]).pack(LENGTH), steps=1)
    assert document_ids_in(batch)
    with pytest.raises(ValueError, match="keep supports only numbers and arrays"):
        read_batches(data.pack(LENGTH, keep=["image"]))


@pytest.mark.parametrize("options", [{"num_workers": 2}, {"num_workers": 1, "transform": dict}], ids=str)
def test_kept_tensors_preserve_dtype(tmp_path, options):
    torch = pytest.importorskip("torch")
    types = {str(dtype): dtype for dtype in (torch.float32, torch.float16, torch.bfloat16, torch.uint8)}

    def make(number):
        images = torch.arange(number % 3 * 12).reshape(-1, 2, 3, 2).permute(0, 2, 3, 1) + number
        return {
            **make_text_document(number),
            "list": list(images),
            **{name: images.to(dtype) for name, dtype in types.items()},
        }

    for batch in read_batches(
        make_stream(tmp_path, make).pack(LENGTH, keep=["list", *types]), as_="torch", device="cpu", **options
    ):
        want = torch.cat([make(number)["torch.uint8"] for number in document_ids_in(batch)])
        for name, dtype in {"list": torch.int64, **types}.items():
            assert batch[name].dtype == dtype and torch.equal(batch[name], want.to(dtype))


@each_source
def test_kept_column_is_not_mistaken_for_token_column(tmp_path, source):
    def make(number):
        return {**make_text_document(number), "audio": np.full(3 + number % 7, number, "float32"), "weight": number / 2}

    for batch in read_batches(source(tmp_path, make).pack(LENGTH, keep=["audio", "weight"])):
        check_kept_columns(batch, make, ["audio", "weight"])


def test_packed_row_contains_its_images_or_none(tmp_path):
    rows = list(write_dataset(tmp_path).pack(12, keep=KEEP))
    assert {row["pixel_values"] is None for row in rows} == {False, True}
    for row in rows:
        check_kept_columns({name: value for name, value in row.items() if value is not None})


def make_position_ids(number, axes):
    tokens = np.arange(3 + number % 7)
    return np.stack([tokens // (axis + 1) + number for axis in range(axes)])


@pytest.mark.parametrize("options", [{}, {"transform": dict}], ids=["batches", "rows"])
@pytest.mark.parametrize(
    ("source", "axes", "form", "flatten"),
    [
        (make_stream, 3, lambda positions: positions, False),
        (make_stream, 4, lambda positions: positions[:, None], True),
        (write_dataset, 1, lambda positions: positions[0], True),
        (write_dataset, 3, lambda positions: positions.T.astype("int32"), False),
    ],
)
def test_kept_position_ids_stay_aligned_with_tokens(tmp_path, source, axes, form, flatten, options):
    def make(number):
        return {**make_text_document(number), "position_ids": form(make_position_ids(number, axes))}

    own = source(tmp_path, make).pack(LENGTH, keep=["position_ids"], flatten=flatten)
    plain = source(tmp_path, make_text_document, range(2001, 2040)).pack(LENGTH, flatten=flatten)
    for batch in read_batches(mix([plain, own], [2, 1]), **options):
        runs = [(number, len(list(run))) for row in batch["input_ids"].reshape(2, -1) for number, run in groupby(row)]
        parts = [
            make_position_ids(number, axes) if 0 < number < 1000 else np.tile(np.arange(n), (axes, 1))
            for number, n in runs
        ]
        shape = batch["input_ids"].shape if axes == 1 else (axes, *batch["input_ids"].shape)
        np.testing.assert_array_equal(batch["position_ids"], np.concatenate(parts, 1).reshape(shape), strict=True)
        assert np.diff(batch["cu_seq_lens_q"]).tolist() == [n for _, n in runs]
        assert ("seq_idx" in batch) == flatten


def make_long_or_short_document(number):
    """Return a document that exceeds the packed length if `number` is a multiple of 10.

    The long documents 30 and 60 contain no images.
    """
    row = make_document(number)
    ids = row["input_ids"] + [number] * LENGTH * (number % 10 == 0)
    return {**row, "input_ids": ids, "answer": [int(token != IMAGE) for token in ids]}


@each_source
def test_a_document_with_images_is_never_split(tmp_path, source):
    with pytest.raises(
        ValueError, match=r'row (9|19|39|49) of .* exceeds the packed length (of )?32.*too_long to "drop"'
    ):
        read_batches(source(tmp_path, make_long_or_short_document).pack(LENGTH, keep=KEEP))
    read = read_batches(source(tmp_path, make_long_or_short_document, range(21, 40)).pack(LENGTH, keep=KEEP), 1, 6)
    assert (read[0]["input_ids"] == 30).all(1).any()


@each_source
@pytest.mark.parametrize("keep", [KEEP, []])
def test_long_documents_are_dropped(tmp_path, source, keep):
    def make(number):
        return {name: value for name, value in make_long_or_short_document(number).items() if keep or name not in KEEP}

    with pytest.warns(UserWarning, match="dropping .*documents") as caught:
        read = read_batches(source(tmp_path, make).pack(LENGTH, keep=keep, loss_mask="answer", too_long="drop"), 8)
    [dropped] = [str(each.message) for each in caught if "exceed the packed length" in str(each.message)]
    assert source is not write_dataset or "6 of 60 documents" in dropped
    assert {number for batch in read for number in document_ids_in(batch)} == {
        number for number in range(1, 61) if number % 10
    }
    for batch in read:
        check_kept_columns(batch, names=keep)


@each_source
def test_pack_warns_once_about_each_lossy_change(tmp_path, source):
    def make(number):
        row = make_document(number)
        return {**row, "position_ids": np.ones(len(row["input_ids"]), "int64"), "name": "text", "score": 0.5}

    messages = collect_warnings(lambda: source(tmp_path, make).pack(LENGTH, keep=["pixel_values"]), " pack", steps=20)
    assert len(messages) == 2
    for part in 'column "image_grid_thw" is omitted', 'replaces column "position_ids"':
        assert sum(part in message for message in messages) == 1


def test_omitted_image_in_late_document_raises(tmp_path):
    def make(number):
        return {**make_text_document(number), "pixel_values": [np.ones((3, 2, 2))] if number == 600 else None}

    with pytest.raises(ValueError, match='would omit column "pixel_values".*remove the column from the result'):
        read_batches(make_stream(tmp_path, make, range(1, 701)).pack(LENGTH))


@pytest.mark.parametrize("source", [make_stream, write_dataset])
def test_resume_detects_changed_too_long_option(tmp_path, source):
    with load(source(tmp_path, make_text_document).pack(LENGTH), 2) as first:
        next(iter(first))
        state = first.state_dict()
    with (
        load(source(tmp_path, make_text_document).pack(LENGTH, too_long="drop"), 2) as second,
        pytest.raises(ValueError, match="too_long setting .* has changed|longer than a row"),
    ):
        second.load_state_dict(state)


def test_resume_allows_changed_pixel_values(tmp_path):
    def brighter(number):
        return {**make_document(number), "pixel_values": make_document(number)["pixel_values"].astype("uint8") + 1}

    with (
        load(make_stream(tmp_path).pack(LENGTH, keep=KEEP), 2) as first,
        load(make_stream(tmp_path, brighter).pack(LENGTH, keep=KEEP), 2) as second,
    ):
        loop = iter(first)
        next(loop)
        second.load_state_dict(first.state_dict())
        assert document_ids_in(next(iter(second))) == document_ids_in(next(loop))


@each_source
def test_unknown_column_in_keep_raises(tmp_path, source):
    with pytest.raises(ValueError, match='column "pixels" in keep was not found in any document.*"pixel_values"'):
        read_batches(source(tmp_path).pack(LENGTH, keep=[*KEEP, "pixels"]))


@pytest.mark.parametrize(
    # With window=1, each document is transformed in a separate call, so the reader process detects the mismatch.
    ("odd", "why", "window"),
    [
        ({"pixel_values": np.ones((4, 5), "float32")}, r"pixel_values. has trailing dimensions \[5\]", None),
        ({"pixel_values": np.ones((4, 5), "float32")}, r"pixel_values. has trailing dimensions \[5\]", 1),
        ({"pixel_values": np.ones((4, 6), "float16")}, "pixel_values. has d?type float16", None),
        ({"pixel_values": np.ones((4, 6), "float16")}, "pixel_values. has d?type float16", 1),
        ({"pixel_values": [np.ones((2, 6)), np.ones((3, 6))]}, "pixel_values.*elements have different shapes", None),
        ({"pixel_values": "cat.jpg"}, "must contain numbers.*pixel_values. contains 'cat.jpg'", None),
        ({"position_ids": [0, 1]}, "2 positions, but the document has 9 tokens", None),
        ({"position_ids": np.zeros((3, 9), "int64")}, "position_ids. has .* in other documents", 1),
    ],
)
def test_error_identifies_inconsistent_document(tmp_path, odd, why, window):
    def make(number):
        row = make_document(number)
        return {**row, "position_ids": np.arange(len(row["input_ids"])), **(odd if number == 19 else {})}

    with pytest.raises((ValueError, TypeError), match=why) as caught:
        data = make_stream(tmp_path, make, range(1, 21), window=window).pack(LENGTH, keep=[*KEEP, "position_ids"])
        read_batches(data, 12, order="sequential")
    assert "row 18 of" in str(caught.value) + "".join(getattr(caught.value, "__notes__", ()))


def test_mix_rejects_mismatched_trailing_dimensions(tmp_path):
    first = write_dataset(
        tmp_path, lambda number: {**make_text_document(number), "pixel_values": np.ones((1, 6), "float32")}
    )
    other = write_dataset(
        tmp_path,
        lambda number: {**make_text_document(number), "pixel_values": np.ones((1, 5), "float32")},
        range(101, 110),
    )
    with pytest.raises(
        ValueError, match=r"source 1 .*pixel_values.* has trailing dimensions \[5\] in this document, but \[6\]"
    ):
        mix([source.pack(LENGTH, keep=["pixel_values"]) for source in (first, other)], [1, 1])


@pytest.mark.parametrize(
    ("options", "why"),
    [
        ({"keep": "pixel_values"}, "must be a list"),
        ({"keep": ["labels"]}, 'invalid column "labels" in keep'),
        ({"keep": KEEP, "strategy": "concat"}, 'keep cannot be combined.*splits documents.*use strategy "best_fit"'),
        ({"too_long": "cut"}, 'must be "drop"'),
        ({"too_long": "drop", "keep": KEEP}, "increase the packed length"),
    ],
)
@pytest.mark.parametrize("source", [make_stream, write_dataset])
def test_bad_pack_options_raise(tmp_path, source, options, why):
    warnings.filterwarnings("ignore", ".*(omitted from packed batches|dropping .*documents)")
    with pytest.raises((ValueError, TypeError), match=why):
        read_batches(source(tmp_path).pack(2, **options))
