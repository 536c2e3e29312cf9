"""Generate random tables with every column type, and write them in each format without shardfeed."""

import csv
import io
import json
import tarfile
import wave
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
from PIL import Image

CLASSES = ["owl", "ant", "emu"]
FILE = pa.struct({"bytes": pa.binary(), "path": pa.string()})
SHORTEST_FILE = 70  # in rows; the first 64 rows are converted together, and may all be null


@dataclass(frozen=True)
class Photo:
    """The bytes of an encoded image file."""

    content: bytes

    def open(self):
        return Image.open(io.BytesIO(self.content))


@dataclass
class Kind:
    """A column type, with a random value generator and its representation in each file format."""

    draw: Callable  # returns a value, given a random.Random
    arrow: Any
    feature: Any = None  # the Hugging Face feature
    formats: tuple = ()  # the text formats that support this type
    member: str = ""  # the extension in a tar file


def integer_generator(name):
    limits = np.iinfo(name)
    return lambda r: r.choice([limits.min, limits.max, r.randrange(4), r.randint(limits.min, limits.max)])


def float_generator(name):
    return lambda r: float(np.dtype(name).type(r.uniform(-1000, 1000)))


def random_text(r):
    return "t" + "".join(r.choices('ab ,"\\\né語🙂', k=r.randrange(9))) + "."


def list_generator(draw, min_length=0, max_length=4):
    return lambda r: [draw(r) for _ in range(r.randint(min_length, max_length))]


def dict_generator(**fields):
    return lambda r: {name: draw(r) for name, draw in fields.items()}


def or_none(draw):
    """Wrap the value generator `draw` so that it returns None 30% of the time."""
    return lambda r: None if r.random() < 0.3 else draw(r)


def random_bool(r):
    return r.random() < 0.5


def random_datetime(r):
    return datetime(1950, 1, 1) + timedelta(microseconds=r.randrange(4 * 10**15))


def decimal_generator(digits, scale):
    return lambda r: Decimal(f"{r.randint(1 - 10**digits, 10**digits - 1)}e-{scale}")


def image_generator(encoding, modes):
    def draw(r):
        mode, size, out = r.choice(modes), (r.randint(8, 20), r.randint(8, 20)), io.BytesIO()
        Image.frombytes(mode, size, r.randbytes(size[0] * size[1] * len(mode))).save(
            out, encoding, quality=r.randint(30, 95), compress_level=1
        )
        return Photo(out.getvalue())

    return draw


def random_wav(r):
    out = io.BytesIO()
    with wave.open(out, "wb") as file:
        file.setparams((1, 2, 8000, 0, "NONE", ""))
        file.writeframes(r.randbytes(2 * r.randint(1, 40)))
    return out.getvalue()


TEXTUAL = ("jsonl", "csv")
MESSAGE = pa.struct({"role": pa.string(), "content": pa.string()})
KINDS = {
    **{
        name: Kind(integer_generator(name), pa.type_for_alias(name))
        for name in ("int8", "int16", "int32", "uint8", "uint16", "uint32", "uint64")
    },
    **{name: Kind(float_generator(name), pa.type_for_alias(name)) for name in ("float16", "float32")},
    "int64": Kind(integer_generator("int64"), pa.int64(), formats=TEXTUAL),
    "float64": Kind(float_generator("float64"), pa.float64(), formats=TEXTUAL),
    "bool": Kind(random_bool, pa.bool_(), formats=TEXTUAL),
    "text": Kind(random_text, pa.string(), formats=TEXTUAL, member="txt"),
    "bytes": Kind(lambda r: r.randbytes(r.randrange(9)), pa.binary()),
    "timestamp": Kind(random_datetime, pa.timestamp("us")),
    "utc": Kind(lambda r: random_datetime(r).replace(microsecond=0, tzinfo=UTC), pa.timestamp("ms", "UTC")),
    "date": Kind(lambda r: date(1950, 1, 1) + timedelta(r.randrange(40000)), pa.date32()),
    "time": Kind(
        lambda r: time(r.randrange(24), r.randrange(60), r.randrange(60), r.randrange(10**6)), pa.time64("us")
    ),
    "duration": Kind(lambda r: timedelta(microseconds=r.randint(-(10**13), 10**13)), pa.duration("us")),
    "price": Kind(decimal_generator(7, 2), pa.decimal128(7, 2)),
    "long_decimal": Kind(decimal_generator(30, 9), pa.decimal128(30, 9)),
    "tokens": Kind(list_generator(integer_generator("int32")), pa.list_(pa.int32()), formats=("jsonl",)),
    "scores": Kind(list_generator(float_generator("float32")), pa.list_(pa.float32()), formats=("jsonl",)),
    "embedding": Kind(list_generator(float_generator("float32"), 3, 3), pa.list_(pa.float32(), 3)),
    "flags": Kind(list_generator(random_bool), pa.list_(pa.bool_()), formats=("jsonl",)),
    "gaps": Kind(list_generator(or_none(integer_generator("int16"))), pa.list_(pa.int16()), formats=("jsonl",)),
    "tags": Kind(list_generator(random_text), pa.list_(pa.string()), formats=("jsonl",)),
    "spans": Kind(
        list_generator(list_generator(integer_generator("int16"))), pa.list_(pa.list_(pa.int16())), formats=("jsonl",)
    ),
    "meta": Kind(
        dict_generator(
            url=random_text,
            score=or_none(float_generator("float64")),
            inner=dict_generator(ok=random_bool, tags=list_generator(random_text)),
        ),
        pa.struct(
            {
                "url": pa.string(),
                "score": pa.float64(),
                "inner": pa.struct({"ok": pa.bool_(), "tags": pa.list_(pa.string())}),
            }
        ),
        formats=("jsonl",),
        member="json",
    ),
    "messages": Kind(
        list_generator(dict_generator(role=random_text, content=or_none(random_text))),
        pa.list_(MESSAGE),
        formats=("jsonl",),
    ),
    "events": Kind(
        list_generator(dict_generator(at=random_datetime, cost=decimal_generator(7, 2), raw=lambda r: r.randbytes(3))),
        pa.list_(pa.struct({"at": pa.timestamp("us"), "cost": pa.decimal128(7, 2), "raw": pa.binary()})),
    ),
    "audio": Kind(
        dict_generator(bytes=random_wav, path=or_none(random_text)), FILE, {"_type": "Audio", "decode": False}
    ),
    "wav": Kind(random_wav, pa.binary(), member="wav"),
    "jpeg": Kind(image_generator("JPEG", ["RGB", "L"]), FILE, {"_type": "Image"}, member="jpg"),
    "png": Kind(image_generator("PNG", ["RGB", "RGBA", "L"]), FILE, {"_type": "Image"}, member="png"),
    "label": Kind(
        lambda r: r.randrange(len(CLASSES)), pa.int64(), {"_type": "ClassLabel", "names": CLASSES}, member="cls"
    ),
}
TYPED = ("parquet", "arrow", "datasets")  # the formats that store Arrow types and Hugging Face features
FORMATS = (*TYPED, "jsonl", "csv", "tar", "generator")


def supported_kinds(format):
    """Return the column types that `format` supports, keyed by column name."""
    if format == "tar":
        return {kind.member: kind for kind in KINDS.values() if kind.member}
    return {name: kind for name, kind in KINDS.items() if format in (*TYPED, "generator", *kind.formats)}


def draw_files(r, kinds, format):
    """Return the rows of two or three random files, as one list per file. The `id` column numbers the rows."""
    sizes = [r.randint(SHORTEST_FILE, 100) for _ in range(r.randint(2, 3))]
    rows = [{"id": n} if format != "tar" else {"__key__": f"{n:04}", "id": n} for n in range(sum(sizes))]
    patterns = [
        lambda n: False,
        lambda n: False,
        lambda n: n > 66 and r.random() < 0.2,
        lambda n: n < 66,
        lambda n: n == len(rows) - 2,
    ]
    for name in r.sample(list(kinds), len(kinds)):
        is_null = r.choice(patterns[:1] if format == "tar" else patterns)
        for n, row in enumerate(rows):
            row[name] = None if is_null(n) else kinds[name].draw(r)
    ends = np.cumsum([0, *sizes])
    return [rows[first:end] for first, end in zip(ends, ends[1:])]


def arrow_table(rows, kinds):
    columns = {}
    for name in rows[0]:
        kind = kinds[name].arrow if name in kinds else pa.int64()
        values = [
            {"bytes": row[name].content, "path": None} if isinstance(row[name], Photo) else row[name] for row in rows
        ]
        columns[name] = pa.array(values, pa.float32()).cast(kind) if kind == pa.float16() else pa.array(values, kind)
    features = {name: kind.feature for name, kind in kinds.items() if kind.feature}
    return pa.table(columns, metadata={"huggingface": json.dumps({"info": {"features": features}})})


def write_parquet(path, rows, kinds):
    pq.write_table(arrow_table(rows, kinds), path, row_group_size=50)


def write_arrow(path, rows, kinds):
    table = arrow_table(rows, kinds)
    with pa.ipc.new_file(path, table.schema) as writer:
        writer.write_table(table, max_chunksize=50)


def write_jsonl(path, rows, kinds):
    path.write_text("".join(json.dumps(row) + "\n" for row in rows))


def write_csv(path, rows, kinds):
    with open(path, "w", encoding="utf-8", newline="") as file:
        writer = csv.DictWriter(file, list(rows[0]))
        writer.writeheader()
        writer.writerows(rows)


def write_tar(path, rows, kinds):
    with tarfile.open(path, "w") as archive:
        for row in rows:
            for name in ["id", *kinds]:
                value = getattr(row[name], "content", row[name])
                content = (
                    value
                    if isinstance(value, bytes)
                    else (value if isinstance(value, str) else json.dumps(value)).encode()
                )
                member = tarfile.TarInfo(f"{row['__key__']}.{name}")
                member.size = len(content)
                archive.addfile(member, io.BytesIO(content))


WRITERS = {"parquet": write_parquet, "arrow": write_arrow, "jsonl": write_jsonl, "csv": write_csv, "tar": write_tar}
