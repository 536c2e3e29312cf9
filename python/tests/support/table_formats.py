"""Write one table in each format, without shardfeed. The table is a list of files, each a list of rows."""

import csv
import gzip
import io
import json
import struct
import tarfile
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

import numpy
import pyarrow
import pyarrow.parquet

SCHEMA = pyarrow.schema(
    {
        "id": pyarrow.int64(),
        "small": pyarrow.int16(),
        "score": pyarrow.float64(),
        "text": pyarrow.string(),
        "point": pyarrow.list_(pyarrow.float32(), 3),
        "tokens": pyarrow.list_(pyarrow.int32()),
    }
)
SCALARS = ("id", "small", "score", "text")
ARRAYS = ("id", "small", "score", "point")


def array(rows, column):
    """Return one column of `rows` as a NumPy array."""
    if column == "point":
        return numpy.array([row[column] for row in rows], "float32").reshape(-1, 3)
    return numpy.array([row[column] for row in rows], SCHEMA.field(column).type.to_pandas_dtype())


def encode_npy(values):
    out = io.BytesIO()
    numpy.save(out, values)
    return out.getvalue()


def encode_arrow(rows, new=pyarrow.ipc.new_file, compression=None):
    out = io.BytesIO()
    with new(out, SCHEMA, options=pyarrow.ipc.IpcWriteOptions(compression=compression)) as writer:
        writer.write_table(pyarrow.Table.from_pylist(rows, SCHEMA), max_chunksize=17)
    return out.getvalue()


def parquet(rows, **options):
    """Encode `rows` as a Parquet file and return its bytes."""
    out = io.BytesIO()
    pyarrow.parquet.write_table(pyarrow.Table.from_pylist(rows, SCHEMA), out, **options)
    return out.getvalue()


def encode_csv(rows, **dialect):
    out = io.StringIO()
    writer = csv.DictWriter(out, SCALARS, extrasaction="ignore", **dialect)
    writer.writeheader()
    writer.writerows(rows)
    return out.getvalue().encode()


def encode_json_lines(rows):
    return "".join(json.dumps(row, ensure_ascii=False) + "\n" for row in rows).encode()


def encode_json_array(rows):
    return json.dumps(rows, indent=1).encode()


def encode_npz(rows, save=numpy.savez):
    out = io.BytesIO()
    save(out, **{column: array(rows, column) for column in ARRAYS})
    return out.getvalue()


MEMBERS = {
    "id": "json.id",
    "score": "json.score",
    "small": "cls",
    "text": "txt",
    "point": "point.npy",
    "tokens": "tokens.npy",
}


def encode_tar(rows):
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w", format=tarfile.USTAR_FORMAT) as archive:
        for row in rows:
            members = {
                "json": json.dumps({"id": row["id"], "score": row["score"]}).encode(),
                "cls": str(row["small"]).encode(),
                "txt": row["text"].encode(),
                "point.npy": encode_npy(numpy.array(row["point"], "float32")),
                "tokens.npy": encode_npy(numpy.array(row["tokens"], "int32")),
            }
            for extension, content in members.items():
                member = tarfile.TarInfo(f"{row['id']}.{extension}")
                member.size = len(content)
                archive.addfile(member, io.BytesIO(content))
    return out.getvalue()


def encode_varint(n):
    n %= 2**64
    return bytes([n]) if n < 128 else bytes([n % 128 + 128]) + encode_varint(n // 128)


def proto_field(number, content):
    """Encode a length-delimited protobuf field with the given field number."""
    return encode_varint(8 * number + 2) + encode_varint(len(content)) + content


def crc32c_of_byte(crc):
    for _ in range(8):
        crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return crc


CRC32C = [crc32c_of_byte(byte) for byte in range(256)]


def append_masked_crc(content):
    crc = 0xFFFFFFFF
    for byte in content:
        crc = CRC32C[(crc ^ byte) & 255] ^ crc >> 8
    crc ^= 0xFFFFFFFF
    return content + struct.pack("<I", ((crc >> 15 | crc << 17) + 0xA282EAD8) % 2**32)


def encode_tfrecord(rows):
    def encode_int64_list(values):
        return proto_field(3, proto_field(1, b"".join(map(encode_varint, values))))

    out = b""
    for row in rows:
        features = {
            "id": encode_int64_list([row["id"]]),
            "small": encode_int64_list([row["small"]]),
            "text": proto_field(1, proto_field(1, row["text"].encode())),
            "point": proto_field(2, proto_field(1, struct.pack("<3f", *row["point"]))),
            "tokens": encode_int64_list(row["tokens"]),
        }
        example = proto_field(
            1,
            b"".join(
                proto_field(1, proto_field(1, name.encode()) + proto_field(2, value))
                for name, value in features.items()
            ),
        )
        out += append_masked_crc(struct.pack("<Q", len(example))) + append_masked_crc(example)
    return out


def write_mds(folder, files):
    columns = {
        "column_names": ["id", "point", "score", "small", "text", "tokens"],
        "column_encodings": ["int", "ndarray:float32:3", "float64", "int16", "str", "json"],
        "column_sizes": [8, 12, 8, 2, None, None],
    }
    shards = []
    for number, rows in enumerate(files):
        samples = []
        for row in rows:
            text = row["text"].encode()
            tokens = json.dumps(row["tokens"]).encode()
            fixed = struct.pack(
                "<IIq3fdh", len(text), len(tokens), row["id"], *row["point"], row["score"], row["small"]
            )
            samples.append(fixed + text + tokens)
        offsets = numpy.cumsum([4 * len(rows) + 8, *map(len, samples)])
        content = numpy.array([len(rows), *offsets], "<u4").tobytes() + b"".join(samples)
        name = f"shard.{number:05}.mds"
        (folder / name).write_bytes(content)
        raw = {"basename": name, "bytes": len(content), "hashes": {}}
        shards.append(
            {**columns, "format": "mds", "version": 2, "samples": len(rows), "compression": None, "raw_data": raw}
        )
    (folder / "index.json").write_text(json.dumps({"version": 2, "shards": shards}))
    return "index.json"


def write_npy(folder, files):
    for number, rows in enumerate(files):
        for column in ARRAYS:
            (folder / f"{column}_{number:02}.npy").write_bytes(encode_npy(array(rows, column)))
    return f"{{{','.join(ARRAYS)}}}_{{00..{len(files) - 1:02}}}.npy"


def make_file_writer(extension, encode):
    """Return a function that writes each list of rows to a separate file, using `encode`."""

    def write(folder, files):
        for number, rows in enumerate(files):
            content = encode(rows)
            if extension.endswith(".gz"):
                content = gzip.compress(content, 1)
            elif extension.endswith(".zst"):
                content = pyarrow.compress(content, "zstd", asbytes=True)
            (folder / f"{number:02}.{extension}").write_bytes(content)
        return f"{{00..{len(files) - 1:02}}}.{extension}"

    return write


@dataclass
class Format:
    """A file format: how to write the test table in it, and which columns it supports."""

    write: Callable  # writes the files to a directory, and returns the name or pattern that opens them over HTTP
    columns: tuple = tuple(SCHEMA.names)  # the columns that the format supports
    names: dict = field(default_factory=dict)  # the format's names for the columns that it renames
    ragged: tuple = ("tokens",)  # the columns that the format stores as variable-length lists


ALL_LISTS = ("point", "tokens")
TFRECORD_COLUMNS = ("id", "small", "text", "point", "tokens")
FORMATS = {
    "arrow": Format(make_file_writer("arrow", encode_arrow)),
    "arrow stream": Format(make_file_writer("arrow", partial(encode_arrow, new=pyarrow.ipc.new_stream))),
    "feather with lz4": Format(make_file_writer("feather", partial(encode_arrow, compression="lz4"))),
    "parquet": Format(make_file_writer("parquet", parquet)),
    "parquet in row groups": Format(
        make_file_writer("parquet", partial(parquet, row_group_size=23, compression="zstd", data_page_version="2.0"))
    ),
    "csv": Format(make_file_writer("csv", encode_csv), SCALARS),
    "tsv.gz": Format(make_file_writer("tsv.gz", partial(encode_csv, delimiter="\t")), SCALARS),
    "jsonl": Format(make_file_writer("jsonl", encode_json_lines), ragged=ALL_LISTS),
    "jsonl.zst": Format(make_file_writer("jsonl.zst", encode_json_lines), ragged=ALL_LISTS),
    "json": Format(make_file_writer("json", encode_json_array), ragged=ALL_LISTS),
    "tar": Format(make_file_writer("tar", encode_tar), names=MEMBERS),
    "tar.gz": Format(make_file_writer("tar.gz", encode_tar), names=MEMBERS),
    "npy": Format(write_npy, ARRAYS),
    "npz": Format(make_file_writer("npz", encode_npz), ARRAYS),
    "compressed npz": Format(make_file_writer("npz", partial(encode_npz, save=numpy.savez_compressed)), ARRAYS),
    "tfrecord": Format(make_file_writer("tfrecord", encode_tfrecord), TFRECORD_COLUMNS, ragged=ALL_LISTS),
    "tfrecord.gz": Format(make_file_writer("tfrecord.gz", encode_tfrecord), TFRECORD_COLUMNS, ragged=ALL_LISTS),
    "mds": Format(write_mds),
}
