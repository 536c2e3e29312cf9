"""Tests for packing per-token columns that are missing from some documents or sources.

Every token in a document equals the document's ID.
"""

import json
import tempfile
import warnings
from itertools import islice, product
from pathlib import Path

import numpy
import pytest

from shardfeed import Dataset, Loader, Stream, concat, mix, write

pa = pytest.importorskip("pyarrow")
pq = pytest.importorskip("pyarrow.parquet")

pytestmark = pytest.mark.filterwarnings("error:.*(omitted from packed batches|dropping .*documents|is flattened)")

TYPES = "token_type_ids"
KINDS = ["transform", "written", "written stream", "json", "json stream", "parquet", "parquet stream"]


def make_documents(column=TYPES, has=lambda n: n % 3 == 0, first=1, count=120, images=False, step=1):
    rows = {}
    for n in range(first, first + count):
        length = 3 + n % 11
        rows[n] = {"input_ids": [n] * length}
        if has(n):
            rows[n][column] = [k % 3 * step for k in range(length)]
        if has(n) and images:
            rows[n]["pixel_values"] = [0.5] * (20 + n % 2)
    return rows


@pytest.fixture
def source(tmp_path):
    """Return a factory that writes documents to a temporary folder and opens them as a Dataset or Stream."""

    def make(kind, rows, **options):
        folder = Path(tempfile.mkdtemp(dir=tmp_path))
        if kind == "transform":
            (folder / "a.jsonl").write_text("".join(f'{{"n": {n}}}\n' for n in rows))
            return Stream(str(folder), lambda row: rows[row["n"]], lanes=1, **options)
        if "written" in kind:
            write(str(folder), list(rows.values()), num_workers=0)
        elif "json" in kind:
            (folder / "a.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows.values()))
        else:
            pq.write_table(pa.Table.from_struct_array(pa.array(list(rows.values()))), folder / "a.parquet")
        return Stream(str(folder), lanes=1, **options) if "stream" in kind else Dataset(str(folder), **options)

    return make


def read_batches(data, size=8, **options):
    with Loader(data, size, as_="numpy", **{"num_workers": 0, **options}) as loader:
        return [{key: numpy.array(value) for key, value in batch.items()} for batch in islice(loader, 12)]


def check_packed_column(data, rows, column=TYPES, fill=0, **options):
    """Check that the packed `column` matches the documents in `rows`, or equals `fill` where they lack it.

    The batches must include documents both with and without the column.
    """
    seen = set()
    for batch in read_batches(data, **options):
        assert batch[column].shape == batch["input_ids"].shape
        for n, position, value in zip(*(batch[key].ravel().tolist() for key in ("input_ids", "position_ids", column))):
            if n == 0:
                assert value == 0
                continue
            own = rows[n].get(column)
            has = own is not None and len(own) > 0
            assert value == (own[position] if has else fill)
            seen.add(has)
    assert seen == {False, True}


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("column, images, first", [(TYPES, False, 1), ("mm_token_type_ids", True, 3)])
def test_missing_token_types_default_to_zero(source, kind, column, images, first):
    rows = make_documents(column, images=images, first=first)
    check_packed_column(source(kind, rows).pack(32, keep=["pixel_values"] * images), rows, column)


@pytest.mark.parametrize("kind", KINDS)
def test_fixed_length_token_types_are_packed(source, kind):
    rows = make_documents(has=lambda n: n % 11 == 2)
    check_packed_column(source(kind, rows).pack(32), rows)


@pytest.mark.parametrize("kind", ["transform", "written", "written stream"])
@pytest.mark.parametrize(
    "nothing, dtype, every", [(None, "int64", 11), ([], "int32", 3), (None, "uint8", 3), (None, "bool", 3)]
)
def test_none_or_empty_token_types_default_to_zero(source, kind, nothing, dtype, every):
    rows = make_documents(has=lambda n: n % every == 0)
    for row in rows.values():
        row.update(
            input_ids=numpy.array(row["input_ids"]),
            token_type_ids=numpy.array(row[TYPES], dtype) if TYPES in row else nothing,
        )
    check_packed_column(source(kind, rows).pack(32), rows, num_workers=2 * (kind == "transform"))


@pytest.mark.parametrize("kind", KINDS)
def test_token_types_of_late_image_documents_are_packed(source, kind):
    rows = make_documents(has=lambda n: n > 1100, count=1400, images=True)
    check_packed_column(source(kind, rows).pack(32, keep=["pixel_values"]), rows, size=64)


def test_token_types_absent_from_first_rows_require_fill(source):
    rows = make_documents(has=lambda n: n > 60)
    with pytest.raises(ValueError, match=f"would omit column .{TYPES}.*set a fill value for it with the fill option"):
        read_batches(source("transform", rows).pack(32))
    check_packed_column(source("transform", rows, fill={TYPES: 0}).pack(32), rows)


def test_run_resumes_with_fill_for_late_token_types(source):
    rows = make_documents(has=lambda n: False)
    with Loader(source("transform", rows).pack(32), 2, as_="numpy", num_workers=0) as loader:
        steps = [(batch["input_ids"].tolist(), loader.state_dict()) for batch in islice(loader, 9)]
    data = source("transform", make_documents(has=lambda n: n > 60), fill={TYPES: 0}).pack(32)
    with Loader(data, 2, as_="numpy", num_workers=0) as loader:
        loader.load_state_dict(steps[2][1])
        resumed = [batch["input_ids"].tolist() for batch in islice(loader, 6) if TYPES in batch]
    assert resumed == [ids for ids, _ in steps[3:]]


@pytest.mark.parametrize("kind", ["transform", "json stream", "parquet stream"])
def test_token_types_of_wrong_length_are_omitted_only_if_zero(source, kind):
    def with_short_types(value):
        return {n: {**row, TYPES: [value] * (len(row["input_ids"]) - 1)} for n, row in make_documents().items()}

    with pytest.warns(UserWarning, match="is omitted"):
        assert TYPES not in read_batches(source(kind, with_short_types(0)).pack(32))[0]
    with pytest.raises(ValueError, match=f"would omit column .{TYPES}"):
        read_batches(source(kind, with_short_types(1)).pack(32))


@pytest.mark.parametrize("column", [TYPES, "labels", "completion_mask", "pixel_values"])
def test_needed_column_of_later_file_is_not_ignored(tmp_path, column):
    pq.write_table(pa.table({"input_ids": [[1, 2]] * 50}), tmp_path / "a.parquet")
    pq.write_table(pa.table({"input_ids": [[3, 4]] * 50, column: [[0, 1]] * 50}), tmp_path / "b.parquet")

    def tokens(**options):
        batches = read_batches(Stream(str(tmp_path), lanes=1, **options).pack(32))
        return {token for batch in batches for token in batch["input_ids"].ravel().tolist()} - {0}

    with pytest.raises(ValueError, match=f"cannot stream column .{column}.*separate streams"):
        tokens()
    assert tokens(columns=["input_ids"]) == {1, 2, 3, 4}


@pytest.mark.parametrize("suffix", ["parquet", "jsonl"])
def test_token_types_of_later_file_are_ignored_if_zero(tmp_path, suffix):
    for name, row in ("a", {"input_ids": [1, 2]}), ("b", {"input_ids": [3, 4], TYPES: [0, 0]}):
        if suffix == "parquet":
            pq.write_table(pa.Table.from_pylist([row] * 50), tmp_path / f"{name}.parquet")
        else:
            (tmp_path / f"{name}.jsonl").write_text((json.dumps(row) + "\n") * 50)
    with pytest.warns(UserWarning, match="is ignored"):
        batches = read_batches(Stream(str(tmp_path), lanes=1).pack(32))
    assert {token for batch in batches for token in batch["input_ids"].ravel().tolist()} - {0} == {1, 2, 3, 4}


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("options", [{}, {"fill": 1}])
def test_custom_token_column_requires_per_column_fill(source, kind, options):
    rows = make_documents("weights", has=lambda n: n % 4, step=0.5)
    with pytest.raises(Exception, match=r"(in|set) fill |with the fill option|Stream's `fill`"):
        read_batches(source(kind, rows, **options).pack(32))
    check_packed_column(source(kind, rows, fill={"weights": 2.5}).pack(32), rows, "weights", 2.5)


@pytest.mark.parametrize("kind", ["transform", "written", "parquet stream"])
def test_fill_packs_column_absent_from_first_rows(source, kind):
    rows = make_documents("weights", has=lambda n: n > 1100, count=1400, step=0.5)
    if kind == "written":
        with pytest.warns(
            UserWarning, match="column .weights. is omitted.*set a fill value for it with the fill option"
        ):
            read_batches(source(kind, rows).pack(32))
    check_packed_column(source(kind, rows, fill={"weights": 2}).pack(32), rows, "weights", 2, size=64)


@pytest.mark.parametrize("kind", ["transform", "json", "json stream"])
def test_unknown_column_or_bad_value_in_fill_raises(source, kind):
    with pytest.raises(ValueError, match="fill.*wieghts|wieghts. in fill"):
        read_batches(source(kind, make_documents(), fill={"wieghts": 1}).pack(32))
    if kind != "json stream":
        with pytest.raises(ValueError, match=r"0\.5( cannot be represented|: the value is not valid)"):
            read_batches(source(kind, make_documents(), fill={TYPES: 0.5}).pack(32))


@pytest.mark.parametrize("kind", ["written", "json stream"])
def test_fill_does_not_pack_unrelated_list_column(source, kind):
    rows = make_documents(has=lambda n: False)
    rows[50]["tags"], rows[70]["tags"] = [1], [1, 2]
    with pytest.warns(UserWarning, match="column .tags. is omitted"):
        assert "tags" not in read_batches(source(kind, rows, fill={"tags": 0}).pack(32))[0]


@pytest.mark.parametrize("kind", ["transform", "written"])
def test_token_type_length_mismatch_raises(source, kind):
    rows = make_documents()
    rows[60][TYPES] = [1]
    with pytest.raises(Exception, match="has 1 values( for|, but the document has) 8 tokens"):
        read_batches(source(kind, rows).pack(32))


def test_column_type_mismatch_between_files_raises(tmp_path):
    for name, types in {"a": [1, 1], "b": ["x", "y"]}.items():
        pq.write_table(pa.table({"input_ids": [[1, 2]] * 5000, TYPES: [types] * 5000}), tmp_path / f"{name}.parquet")
    with pytest.raises(Exception, match=TYPES):
        read_batches(Stream(str(tmp_path), lanes=2).pack(32))


@pytest.mark.parametrize("kind", ["transform", "written"])
def test_keep_warns_when_flattening_token_column(source, kind):
    rows = make_documents(images=True)
    with pytest.warns(UserWarning, match=f"column .{TYPES}. is flattened by keep.*remove it from keep"):
        read_batches(source(kind, rows).pack(32, keep=["pixel_values", TYPES]))
    check_packed_column(source(kind, rows).pack(32, keep=["pixel_values"]), rows)


@pytest.mark.parametrize("kinds", list(product(["transform", "written", "json stream"], repeat=2)), ids=str)
def test_mixture_fills_token_types_of_text_only_source(source, kinds):
    chats, text = make_documents(has=lambda n: True, images=True), make_documents(has=lambda n: False, first=1000)
    sources = [source(kinds[0], chats).pack(32, keep=["pixel_values"]), source(kinds[1], text).pack(32)]
    check_packed_column(mix(sources, [1, 1]), {**chats, **text})
    check_packed_column(mix(sources[::-1], [1, 1]), {**chats, **text})


def test_concat_of_differing_columns_requires_packing_first(source):
    chats, text = make_documents(), make_documents(has=lambda n: False, first=1000)
    sources = [source("json", text), source("written", chats)]
    with pytest.raises(ValueError, match="pack each one before combining"):
        concat(sources)
    data = concat([one.pack(32) for one in sources])
    check_packed_column(data, {**chats, **text})
    check_packed_column(data, {**chats, **text}, transform=dict)


def test_mixture_keeps_token_types_absent_from_first_rows(source):
    early, late = make_documents(), make_documents(has=lambda n: n > 1040, first=1000)
    check_packed_column(mix([source("transform", rows).pack(32) for rows in (late, early)], [1, 1]), {**early, **late})


@pytest.mark.parametrize("kind, filled", [("transform", 0), ("transform", 1), ("written", 0)])
def test_mixture_requires_fill_for_custom_token_column(source, kind, filled):
    both = make_documents("weights", has=lambda n: True, step=0.5), make_documents(has=lambda n: False, first=1000)
    with pytest.raises(ValueError, match="sources differ.*set a fill value for it with the fill option"):
        read_batches(mix([source(kind, rows).pack(32) for rows in both], [1, 1]))
    sources = [source(kind, rows, fill={"weights": 3} if i == filled else None).pack(32) for i, rows in enumerate(both)]
    check_packed_column(mix(sources, [1, 1]), {**both[0], **both[1]}, "weights", 3)


@pytest.mark.parametrize("kind", ["transform", "written"])
@pytest.mark.parametrize("fill", [0, 1])
def test_filled_loss_mask_is_applied_to_labels(source, kind, fill):
    both = make_documents("answer", has=lambda n: n > 40), make_documents(has=lambda n: False, first=1000)
    data = mix(
        [
            source(one, rows, fill={"answer": fill}).pack(32, loss_mask="answer")
            for one, rows in zip([kind, "transform"], both)
        ],
        [1, 1],
    )
    check_packed_column(data, {**both[0], **both[1]}, "answer", fill)
    for batch in read_batches(data):
        counts = (batch["answer"] > 0) & (batch["position_ids"] > 0)
        assert (batch["labels"] == numpy.where(counts, batch["input_ids"], -100)).all()


def test_resume_works_after_adding_token_types(source):
    rows = make_documents(images=True)
    types = {n: row.pop(TYPES, []) for n, row in rows.items()}
    data = source("transform", rows).pack(32, keep=["pixel_values"])
    with Loader(data, 2, as_="numpy", num_workers=0) as loader:
        steps = [(batch["input_ids"].tolist(), loader.state_dict()) for batch in islice(loader, 9)]
    for n, row in rows.items():
        row[TYPES] = types[n]
    with Loader(data, 2, as_="numpy", num_workers=0) as loader:
        loader.load_state_dict(steps[2][1])
        assert [batch["input_ids"].tolist() for batch in islice(loader, 6) if TYPES in batch] == [
            ids for ids, _ in steps[3:]
        ]


@pytest.mark.parametrize("column", ["input_ids", "labels", TYPES, "weights"])
def test_column_with_batch_axis_is_not_silently_dropped(column, tmp_path):
    rows = [{"input_ids": numpy.full(n, n), column: numpy.full((1, n), 7)} for n in (3, 4)]
    write(tmp_path / "wrong", rows)
    with pytest.raises((UserWarning, ValueError), match=rf'column "{column}".* with \[0\]'):
        next(iter(Loader(Dataset(tmp_path / "wrong").pack(7), as_="numpy")))
    write(tmp_path / "right", [{**row, column: row[column][0]} for row in rows])
    assert next(iter(Loader(Dataset(tmp_path / "right").pack(7), as_="numpy")))[column][0, -1] == 7


@pytest.mark.parametrize(
    "kind, form",
    [
        *product(["json", "json stream"], ["booleans", "null", "scalar", "short"]),
        *product(["written", "written stream"], ["batch axis", "short"]),
    ],
)
def test_mixture_rejects_malformed_token_types(source, kind, form):
    warnings.filterwarnings("ignore", ".*omitted from packed batches")
    good, odd = make_documents(), make_documents(has=lambda n: False, first=1000)
    stored = {}
    for n, row in odd.items():
        ones = [1] * len(row["input_ids"])
        forms = {
            "booleans": [True] * len(ones),
            "null": [*ones[1:], None],
            "batch axis": numpy.array([ones]),
            "scalar": 1,
            "short": ones[1:],
        }
        stored[n] = {**row, TYPES: forms[form]}
    other = source(kind, good).pack(32)
    with pytest.raises(Exception, match=f"{TYPES}.*(one number per token|values( for|, but) .* tokens)"):
        read_batches(mix([source(kind, stored).pack(32), other], [1, 1]))
    check_packed_column(mix([source(kind, stored, columns=["input_ids"]).pack(32), other], [1, 1]), {**good, **odd})


@pytest.mark.parametrize("suffix", ["jsonl", "parquet"])
@pytest.mark.parametrize("transform", [None, dict])
def test_column_missing_from_first_file_is_reported(source, tmp_path, suffix, transform):
    text, chats = make_documents(has=lambda n: False), make_documents(has=lambda n: True, first=1000)
    paths = [tmp_path / f"{name}.{suffix}" for name in "ab"]
    for path, rows in zip(paths, [text, chats]):
        if suffix == "jsonl":
            path.write_text("".join(json.dumps(row) + "\n" for row in rows.values()))
        else:
            pq.write_table(pa.Table.from_pylist(list(rows.values())), path)
    both = str(tmp_path / f"*.{suffix}")
    mixture = mix([Stream(both, transform, lanes=1).pack(32), source("json stream", chats).pack(32)], [1, 1])
    if transform is None:
        with pytest.raises(Exception, match=f"{TYPES}.*separate streams, and mix the streams"):
            read_batches(mixture)
    else:  # a transform receives the column
        check_packed_column(mixture, {**text, **chats})
    check_packed_column(
        mix([Stream(str(path), transform, lanes=1).pack(32) for path in paths], [1, 1]), {**text, **chats}
    )
    if transform is None:
        with pytest.raises(ValueError, match=f"{TYPES}.*separate streams, and mix the streams"):
            read_batches(Stream(both, lanes=1).pack(32))
        # It is not an error if the first file contains the column and a later file lacks it.
        paths[0].rename(tmp_path / f"c.{suffix}")
        check_packed_column(Stream(both, lanes=1).pack(32), {**text, **chats})


@pytest.mark.parametrize("kind", ["parquet", "parquet stream"])
@pytest.mark.parametrize("images, every", [(False, 3), (False, 11), (True, 3)])
def test_token_types_containing_null_require_fill(source, kind, images, every):
    rows = make_documents(has=lambda n: n % every == 0, images=images)
    rows[33][TYPES][1] = None
    keep = ["pixel_values"] * images
    with pytest.raises(Exception, match=f"{TYPES}.*null.*fill"):
        read_batches(source(kind, rows).pack(32, keep=keep))
    filled = source(kind, rows, fill=5).pack(32, keep=keep)
    rows[33][TYPES][1] = 5
    check_packed_column(filled, rows)


@pytest.mark.parametrize("kind", ["json", "json stream"])
def test_source_inherits_fill_only_if_other_sources_agree(source, kind):
    weighted, text = make_documents("weights", has=lambda n: True), make_documents(has=lambda n: False, first=1000)

    def mixture(*fills):
        return mix(
            [source(kind, text).pack(32), *(source(kind, weighted, fill={"weights": fill}).pack(32) for fill in fills)],
            [1, 1, 1],
        )

    with pytest.raises(ValueError, match="sources differ.*only in the sources that have the column"):
        read_batches(mixture(3, 4))
    check_packed_column(mixture(3, 3), {**weighted, **text}, "weights", 3)


def test_added_column_does_not_move_window_boundary(source):
    # With kept columns, a shuffle window is limited to 32 MiB. These token types alone would reach that limit if
    # they counted toward it, which would change the row order.
    length = 1 << 17
    rows = {n: {"input_ids": numpy.full(length, n, "int32"), "pixel_values": [0.5]} for n in range(1, 71)}
    data = source("transform", rows).pack(length, keep=["pixel_values"])
    before = [batch["input_ids"][0, 0] for batch in read_batches(data, 1)]
    for n in range(2, 71):
        rows[n][TYPES] = numpy.ones(length)
    assert [batch["input_ids"][0, 0] for batch in read_batches(data, 1) if TYPES in batch] == before
