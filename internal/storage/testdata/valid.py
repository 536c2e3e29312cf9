"""Writes Arrow files with columns of every layout to valid/. Written by pyarrow 26.0.1."""

import decimal
import pathlib
from typing import Any

import pyarrow as pa

FOLDER = pathlib.Path(__file__).parent / "valid"
ROWS = list(range(11))
WORDS = ["shärd" * (i * i % 5) for i in ROWS]
LISTS = [[10 * i + k for k in range(i % 4)] for i in ROWS]


def table(**columns: tuple[list[Any], pa.DataType]) -> pa.Table:
    """Return each column twice: complete, and with nulls."""
    arrays = {}
    for name, (values, kind) in columns.items():
        arrays[name] = pa.array(values, kind)
        arrays[name + "_nulls"] = pa.array([None if i % 3 == 1 else v for i, v in enumerate(values)], kind)
    return pa.table(arrays)


def write(name: str, data: pa.Table, sizes: tuple[int, ...] = (2, 9), **options: object) -> None:
    """Write record batches of the given sizes."""
    # A reader finds the last column only if it counts the buffers of all others correctly.
    (rest,) = data.append_column("last", pa.array(ROWS, pa.int16())).to_batches()
    with pa.ipc.new_file(FOLDER / f"{name}.arrow", rest.schema, options=pa.ipc.IpcWriteOptions(**options)) as out:
        for size in sizes:
            out.write_batch(rest.slice(0, size))
            rest = rest.slice(size)


integers = [f"{sign}int{bits}" for sign in ("", "u") for bits in (8, 16, 32, 64)]
write("integers", table(**{name: ([11 * i for i in ROWS], pa.type_for_alias(name)) for name in integers}))
write("floats", table(**{f"f{n}": ([i / 4 - 1 for i in ROWS], pa.type_for_alias(f"float{n}")) for n in (16, 32, 64)}))
write(
    "text",
    table(**{name: (WORDS, pa.type_for_alias(name)) for name in ("utf8", "binary", "large_utf8", "large_binary")}),
)
write("fixed_binary", table(key=([b"%03d" % i for i in ROWS], pa.binary(3))))
write("null", table(nothing=([None] * len(ROWS), pa.null())))

plain = table(n=(ROWS, pa.int32()), even=([i % 2 == 0 for i in ROWS], pa.bool_()), word=(WORDS, pa.utf8()))
write("no_batches", plain, ())
write("no_rows", plain, (0, 0))
write("holes_zstd", table(holes=([[*row, None] for row in LISTS], pa.list_(pa.int32()))), compression="zstd")
write("lz4", plain, compression="lz4")
write("zstd", plain, compression="zstd")
write("legacy", plain, use_legacy_format=True, metadata_version=pa.ipc.MetadataVersion.V4)
write("metadata", plain.cast(pa.schema([f.with_metadata({"unit": "m", "": ""}) for f in plain.schema], {"a": "{"})))
write("same_names", plain.select([0, 2, 4]).rename_columns(["a", "a", "b"]))

times = ["date32", "date64", "time32[s]", "time32[ms]", "time64[us]", "time64[ns]", "timestamp[s]", "duration[ms]"]
days = [86_400_000 * i for i in ROWS]
write("times", table(**{name: (days if name == "date64" else ROWS, pa.type_for_alias(name)) for name in times}))
write("intervals", table(span=([(i, 2, 3) for i in ROWS], pa.month_day_nano_interval())))
prices = [decimal.Decimal(i) / 4 for i in ROWS]
write("decimals", table(d128=(prices, pa.decimal128(7, 2)), d256=(prices, pa.decimal256(50, 2))))
write("small_decimals", table(d32=(prices, pa.decimal32(7, 2)), d64=(prices, pa.decimal64(12, 2))))

point = pa.struct([("x", pa.int32()), ("name", pa.utf8())])
points = list(zip(ROWS, WORDS))
write(
    "lists",
    table(
        small=(LISTS, pa.list_(pa.int32())),
        large=(LISTS, pa.large_list(pa.int64())),
        pair=([[i, -i] for i in ROWS], pa.list_(pa.int8(), 2)),
        holes=([[*row, None] for row in LISTS], pa.list_(pa.int32())),
        pair_holes=([[i, None] for i in ROWS], pa.list_(pa.int32(), 2)),
    ),
)
write("structs", table(point=(points, point)))
write("structs_zstd", table(point=(points, point)), compression="zstd")
write(
    "deep",
    table(
        lists=([LISTS[i : i + 2] for i in ROWS], pa.large_list(pa.list_(pa.int16()))),
        points=([points[i : i + i % 3] for i in ROWS], pa.list_(point)),
        holes=([[[None, p]] for p in points], pa.list_(pa.list_(point))),
        files=([[None, [word]] for word in WORDS], pa.list_(pa.list_(pa.binary()))),
        ratios=([[(i / 4,)] for i in ROWS], pa.list_(pa.struct([("of", pa.float32())]))),
    ),
)
write("maps", table(counts=([{str(v): v for v in row} for row in LISTS], pa.map_(pa.utf8(), pa.int32()))))
write("deep_maps", table(ends=([{"from": p, "to": None} for p in points], pa.map_(pa.utf8(), point))))
write("text_views", table(text=(WORDS, pa.string_view()), data=(WORDS, pa.binary_view())))
write("list_views", table(small=(LISTS, pa.list_view(pa.int32())), large=(LISTS, pa.large_list_view(pa.int32()))))
write("runs", table(run=([i // 4 for i in ROWS], pa.run_end_encoded(pa.int16(), pa.int64()))))
write("extension", table(id=([bytes([i] * 16) for i in ROWS], pa.uuid())))

coded = pa.dictionary(pa.int8(), pa.utf8())
write("dictionaries", table(word=(WORDS, coded), n=(ROWS, pa.dictionary(pa.int32(), pa.int64()))))
write("dictionaries_no_batches", table(word=(WORDS, coded)), ())
phrases = pa.array([WORDS[i : i + 2] for i in ROWS], pa.list_(coded))
write("deep_dictionaries", pa.table({"phrase": pa.DictionaryArray.from_arrays(ROWS[::-1], phrases)}))

choices = pa.array([i % 2 for i in ROWS], pa.int8())
members = [pa.array([i / 2 or None for i in ROWS], pa.float32()), pa.array(WORDS, pa.binary())]
dense = pa.UnionArray.from_dense(choices, pa.array(ROWS, pa.int32()), members)
write("unions", pa.table({"sparse": pa.UnionArray.from_sparse(choices, members), "dense": dense}))
