"""Writes the data sets beside it, and expected.json with what other programs read from them.

    pip install numpy==2.4.6 pyarrow==26.0.1 datasets==5.2.0 pillow==13.0.0 webdataset==1.0.2 tfrecord==1.14.6
    pip install xxhash zstd brotli python-snappy tqdm && pip install --no-deps mosaicml-streaming==0.13.0
    python make.py
"""

import csv as python_csv
import functools
import gzip
import hashlib
import io
import json
import shutil
import struct
import sys
import tempfile
import types
from decimal import Decimal
from importlib.util import find_spec
from pathlib import Path
from unittest.mock import MagicMock

import datasets
import numpy as np
import pyarrow as pa
import pyarrow.feather as feather
import pyarrow.csv
import pyarrow.json
import pyarrow.parquet as pq
import tables
import webdataset as wds
import zstd as zstandard
from PIL import Image
from tfrecord.reader import tfrecord_loader
from tfrecord.writer import TFRecordWriter

here = Path(__file__).parent
expected = {}


def column(name, kind, values, nulls=(), classes=()):
    """Describe a column. values is an array, or a list of text, bytes or arrays."""
    data = values.tobytes() if isinstance(values, np.ndarray) else b"".join(
        v.encode() if isinstance(v, str) else v.tobytes() if isinstance(v, np.ndarray) else bytes(v) for v in values
    )
    c = {"name": name, "type": kind, "sha256": hashlib.sha256(data).hexdigest()}
    if len(nulls):
        c["nulls"] = list(nulls)
    if len(classes):
        c["classes"] = list(classes)
    return c


def expect(path, format, rows, columns, **options):
    expected[path] = {"format": format, "rows": rows, "columns": columns}
    if options:
        expected[path]["options"] = options


def idx():
    """The format of MNIST, written as its page describes it."""

    def write(name, array, kind):
        text = struct.pack(f">BBBB{array.ndim}I", 0, 0, kind, array.ndim, *array.shape) + array.astype(array.dtype.newbyteorder(">")).tobytes()
        file = here / name
        file.parent.mkdir(exist_ok=True)
        file.write_bytes(gzip.compress(text, mtime=0) if name.endswith(".gz") else text)

    rng = np.random.default_rng(1)
    images, labels = rng.integers(0, 256, (7, 5, 4), np.uint8), rng.integers(0, 10, 7, np.uint8)
    write("idx/train-images-idx3-ubyte.gz", images, 8)
    write("idx/train-labels-idx1-ubyte", labels, 8)
    expect("idx", "idx", 7, [column("image", "uint8[5 4]", images), column("label", "uint8", labels)])
    values = rng.normal(size=(3, 2)).astype(np.float32)
    write("values.idx", values, 13)
    expect("values.idx", "idx", 3, [column("value", "float32[2]", values)])


def images():
    """Folders of images, read by datasets' imagefolder, whose columns are the same."""
    rng = np.random.default_rng(2)
    for name, suffix in [("cat/b", "png"), ("cat/a", "jpg"), ("dog/old/c", "PNG"), ("dog/d", "png"), ("dog/e", "gif")]:
        file = here / f"images/{name}.{suffix}"
        file.parent.mkdir(parents=True, exist_ok=True)
        Image.fromarray(rng.integers(0, 256, (4, 5, 3), np.uint8)).save(file)
    # datasets takes the class from the last directory, so it reads each class by itself.
    files = [row["image"] for c in ("cat", "dog") for row in imagefolder(f"images/{c}")]
    files.sort(key=lambda f: (str(Path(f["path"]).parent), f["path"]))
    expect("images", "images", 5, [column("image", "image", [Path(f["path"]).read_bytes() for f in files]),
                                   column("label", "int64", np.array([0, 0, 1, 1, 1]), classes=["cat", "dog"])])
    expect("images/cat", "images", 2, [column("image", "image", [Path(f["path"]).read_bytes() for f in files[:2]])])
    for name, text in [("metadata.csv", "id,file_name,text\n7,sub/b.png,\n8,a.png,two words\n"), ("metadata.jsonl", '{"file_name":"sub/b.png","boxes":[[1,2]]}\n{"file_name":"a.png","boxes":[]}\n')]:
        folder = here / "described" / name.split(".")[1]
        for to, of in [("a.png", "dog/d.png"), ("sub/b.png", "cat/b.png"), ("unused.png", "cat/b.png")]:
            (folder / to).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(here / "images" / of, folder / to)
        (folder / name).write_text(text)
        rows = imagefolder(folder.relative_to(here), drop_labels=None)
        image = column("image", "image", [Path(row["image"]["path"]).read_bytes() for row in rows])
        if name == "metadata.csv":
            columns = [column("id", "int64", np.array([row["id"] for row in rows])), image, column("text", "string", [row["text"] or "" for row in rows], nulls=[0])]
        else:
            columns = [image, column("boxes", "int64[-1 2]", [np.array(row["boxes"], np.int64) for row in rows])]
        expect(str(folder.relative_to(here)), "images", 2, columns)


def imagefolder(path, drop_labels=True):
    with tempfile.TemporaryDirectory() as cache:
        data = datasets.load_dataset("imagefolder", data_dir=str(here / path), split="train", drop_labels=drop_labels, cache_dir=cache)
        return list(data.cast_column("image", datasets.Image(decode=False)))


def of_table(table):
    """Describe a table of pyarrow. Lists of text, and lists with nulls, are JSON."""
    while any(pa.types.is_struct(f.type) for f in table.schema):
        table = table.flatten()
    columns = []
    for name, values in zip(table.column_names, table.columns):
        nulls = [i for i, v in enumerate(values) if not v.is_valid]
        rows, kind, item = values.to_pylist(), str(values.type), values.type
        if pa.types.is_list(item):
            item, items = item.value_type, [item for row in rows for item in row or []]
            lengths = {len(i) for i in items if isinstance(i, list)}
            if pa.types.is_list(item):
                item = item.value_type
            fits = pa.types.is_primitive(item) and None not in items and len(lengths) < 2
            kind = f"{item}{[-1, *lengths]}".replace(",", "") if fits else "json"
        if kind == "json":
            data = [json.dumps(row, ensure_ascii=False, separators=(",", ":")) if row is not None else "" for row in rows]
        elif pa.types.is_list(values.type):
            data = [np.array(row or [], item.to_pandas_dtype()) for row in rows]
        elif kind in ("string", "null"):
            data = [row or "" for row in rows]
        else:
            data = np.array([row or 0 for row in rows], values.type.to_pandas_dtype())
        columns.append(column(name, kind.replace("double", "float64"), data, nulls))
    return columns


def jsonl():
    """JSON lines, and a list, written by Python and read by pyarrow."""
    rows = [
        {"id": 1, "text": 'a "quoted"\n\tline\\', "score": 1, "ok": True, "meta": {"url": "x/y", "more": {"n": 2**53 + 1}}, "tokens": [1, 2, 3],
         "boxes": [], "tags": ["a", "ä\n"], "gaps": [1, None], "points": [[1, 2], [3]], "huge": 5},
        {"id": -(2**63), "text": "äöü € 😀 <&>", "score": 0.1, "ok": None, "meta": None, "tokens": [], "boxes": [[1, 2.5], [3, 4]], "gaps": [3, 4], "huge": 2**64},
        {"text": "", "id": 2**63 - 1, "score": -1.5e-300, "ok": False, "meta": {"more": {"n": 0}, "url": "\x00"}, "tokens": None, "boxes": [[5, 6]], "tags": [], "points": [[7, 8]]},
    ]
    (here / "jsonl").mkdir(exist_ok=True)
    with open(here / "jsonl/lines.jsonl", "w") as f:
        f.write("\n\n".join(json.dumps(row, ensure_ascii=i == 1) for i, row in enumerate(rows)))
    columns = of_table(pyarrow.json.read_json(here / "jsonl/lines.jsonl"))
    expect("jsonl/lines.jsonl", "jsonl", 3, columns)
    (here / "jsonl/list.json.gz").write_bytes(gzip.compress(json.dumps(rows, indent=1).encode(), mtime=0))
    expect("jsonl/list.json.gz", "jsonl", 3, columns)


def nested():
    """Tables written by pyarrow and datasets, and read by pyarrow."""
    rng = np.random.default_rng(3)
    n = 100
    some = rng.random(n) < 0.2

    def maybe(values, kind=None):
        return pa.array(values, kind, mask=some)

    integers = rng.integers(0, 100, n).tolist()
    words = ["", "a", "über", "three words long"]
    texts = [words[i % 4] for i in integers]
    lists = [rng.integers(-9, 9, i % 7).tolist() for i in integers]
    table = pa.table(
        {f"{t}": pa.array(integers, t) for t in (pa.int8(), pa.uint16(), pa.int32(), pa.uint64(), pa.float16(), pa.float32())}
        | {f"maybe {t}": maybe(integers, t) for t in (pa.uint8(), pa.int32(), pa.float64(), pa.date32(), pa.time32("ms"), pa.time64("us"), pa.timestamp("ns"))}
        | {
            "bool": pa.array([i > 50 for i in integers]),
            "maybe bool": maybe([i > 50 for i in integers]),
            "text": texts,
            "maybe text": maybe(texts),
            "dictionary": maybe(texts).dictionary_encode(),
            "bytes": [t.encode() for t in texts],
            "fixed bytes": pa.array([b"%04d" % i for i in integers], pa.binary(4)),
            "decimal": maybe([Decimal(int(i)) / 8 for i in integers], pa.decimal128(12, 3)),
            "null": pa.nulls(n),
            "list": maybe(lists, pa.list_(pa.int16())),
            "tensor": maybe([[[i, 1], [2, 3], [4, 5]] for i in integers], pa.list_(pa.list_(pa.float32(), 2), 3)),
            "matrix": pa.array([[[i, 1, 2]] * (i % 3) for i in integers], pa.list_(pa.list_(pa.int64()))),
            "words": maybe([[t, None, "\"<x>\""][: i % 4] for t, i in zip(texts, integers)], pa.list_(pa.string())),
            "map": maybe([[(t, i)] for t, i in zip(texts, integers)], pa.map_(pa.string(), pa.int64())),
            "struct": maybe([{"a": i, "b": {"c": t, "d": [{"e": v} for v in l]}} for t, i, l in zip(texts, integers, lists)]),
        }
    )
    feather.write_feather(table, here / "table.feather", chunksize=60)  # compressed with lz4
    expect("table.feather", "arrow", n, tables.columns(table, column))
    views = table.select(["text", "maybe text", "bytes", "maybe int32", "list"]).cast(pa.schema({"text": pa.string_view(), "maybe text": pa.string_view(), "bytes": pa.binary_view(), "maybe int32": pa.int32(), "list": pa.large_list(pa.int16())}))
    with pa.ipc.new_stream(here / "views.arrow", views.schema, options=pa.ipc.IpcWriteOptions(compression="zstd")) as out:
        out.write_table(views, 30)
    expect("views.arrow", "arrow", n, tables.columns(views, column))
    write = functools.partial(pq.write_table, table, write_page_checksum=True)
    write(here / "table.parquet", row_group_size=60)
    expect("table.parquet", "parquet", n, tables.columns(table, column))
    encodings = {"int32": "DELTA_BINARY_PACKED", "float32": "BYTE_STREAM_SPLIT", "text": "DELTA_BYTE_ARRAY", "bytes": "DELTA_LENGTH_BYTE_ARRAY", "maybe bool": "RLE"}
    write(here / "pages.parquet", data_page_version="2.0", compression="zstd", use_dictionary=False, column_encoding=encodings, data_page_size=50, write_batch_size=7, store_schema=False)
    # Without Arrow's schema, the lengths of lists are unknown.
    expect("pages.parquet", "parquet", n, tables.columns(pq.read_table(here / "pages.parquet"), column))
    features = datasets.Features({"image": datasets.Image(), "label": datasets.ClassLabel(names=["cat", "dog"]), "tensor": datasets.Array2D((2, 3), "uint8")})
    files = [{"bytes": f.read_bytes(), "path": f.name} for f in sorted((here / "images/cat").iterdir())]
    rows = datasets.Dataset.from_dict({"image": files, "label": [1, 0], "tensor": rng.integers(0, 256, (2, 2, 3))}, features)
    rows.to_parquet(here / "datasets.parquet")
    expect("datasets.parquet", "parquet", 2, tables.columns(rows.data.table, column))


def arrays():
    """Arrays as numpy saves them."""
    rng = np.random.default_rng(4)
    x, y, z = rng.normal(size=(9, 3, 2)), rng.integers(0, 9, 9, np.int16), rng.integers(0, 2, 9) > 0
    (here / "npy").mkdir(exist_ok=True)
    for i, rows in enumerate((slice(0, 5), slice(5, 9))):
        np.save(here / f"npy/x_{i}.npy", np.asfortranarray(x[rows]))
        np.save(here / f"npy/y_{i}.npy", y[rows].astype(">i2"))
    expect("npy", "npy", 9, [column("x", "float64[3 2]", x), column("y", "int16", y)])
    np.save(here / "x.npy", x)
    expect("x.npy", "npy", 9, [column("x", "float64[3 2]", x)])
    np.savez_compressed(here / "arrays.npz", x=x.astype(np.float16), day=y.astype("M8[D]"), ok=z)
    expect("arrays.npz", "npz", 9, [column("x", "float16[3 2]", x.astype(np.float16)), column("day", "int64", y.astype(np.int64)), column("ok", "bool", z)])


def tokens():
    """Flat tokens, written as nanoGPT, llm.c and Megatron do."""
    (here / "tokens").mkdir(exist_ok=True)
    text = np.random.default_rng(5).integers(0, 50000, 47)
    text[[9, 10, 30]] = 50256
    small, large = text.astype(np.uint16), text.astype(np.int32)
    small.tofile(here / "tokens/train.bin")
    expect("tokens/train.bin", "tokens", 5, [column("tokens", "uint16[9]", small[:45])], tokens=9)
    small.tofile(here / "tokens/val.bin")
    expect("tokens/val.bin", "tokens", 8, [column("tokens", "uint16[-1]", small)], tokens=9, documents=True, end_of_text=50256)
    header = np.zeros(256, np.int32)
    for name, magic, version, array in [("gpt2", 20240520, 1, small), ("llama3", 20240801, 7, text.astype(np.uint32))]:
        header[:3] = magic, version, len(text)
        (here / f"tokens/{name}.bin").write_bytes(header.tobytes() + array.tobytes())
        expect(f"tokens/{name}.bin", "tokens", 2, [column("tokens", f"{array.dtype}[20]", array[:40])], tokens=20)
    large.tofile(here / "tokens/megatron.bin")
    sizes = np.array([12, 3, 0, 32], np.int32)  # the first document has 2 sequences
    index = b"MMIDIDX\0\0" + struct.pack("<QBQQ", 1, 4, 4, 4) + sizes.tobytes() + np.cumsum([0, *sizes[:-1]]).astype(np.int64).tobytes() + np.array([0, 2, 3, 4]).tobytes()
    (here / "tokens/megatron.idx").write_bytes(index)
    expect("tokens/megatron.bin", "tokens", 5, [column("tokens", "int32[-1]", large)], tokens=12, documents=True)
def csv():
    """Tables written by Python and read by pyarrow."""
    rows = [
        ["id", "zip", "score", "ok", "text", "none"],
        [1, "007", " 1.5", "true", 'a "quoted", text\r\nof two lines', ""],
        ["NA", "12", "-inf", "FALSE", "", ""],
        [2**62, "", 3, "", "NA ä", ""],
    ]
    (here / "csv").mkdir(exist_ok=True)
    for name, separator, end in [("a.csv", ",", "\n"), ("b.tsv.gz", "\t", "\r\n")]:
        text = io.StringIO()
        python_csv.writer(text, delimiter=separator, lineterminator=end).writerows(rows)
        text = text.getvalue().encode()
        (here / "csv" / name).write_bytes(gzip.compress(text, mtime=0) if name.endswith("gz") else text)
        table = pyarrow.csv.read_csv(io.BytesIO(text), parse_options=pyarrow.csv.ParseOptions(delimiter=separator, newlines_in_values=True),
                                     convert_options=pyarrow.csv.ConvertOptions(null_values=["", "NA"], strings_can_be_null=True,
                                                                                column_types={"zip": "string"}))
        expect(f"csv/{name}", "csv", len(rows) - 1, of_table(table))


def webdataset():
    """Written and read by Python's webdataset. The last sample has no text."""
    rng = np.random.default_rng(3)
    (here / "webdataset").mkdir(exist_ok=True)
    for name, count in [("train-0.tar", 2), ("train-1.tar.gz", 1)]:
        with wds.TarWriter(str(here / "webdataset" / name), mtime=0) as to:
            for i in range(count):
                sample = {"__key__": f"dir/{name[6]}_{i}", "jpg": rng.integers(0, 256, (4, 5, 3), np.uint8), "cls": i, "json": {"a": {"b": i}, "c": ["x"]},
                          "left.NPY": rng.normal(size=(2, 3)).astype(np.float32), "txt.gz": "ä\n", "raw": bytes([i])}
                if count == 1:
                    del sample["txt.gz"]
                to.write({k: v if k != "left.NPY" else npy(v) for k, v in sample.items()})
    files = sorted(str(f) for f in (here / "webdataset").iterdir())
    for path, urls in [("webdataset", files), ("webdataset/train-0.tar", files[:1])]:
        raw, samples = list(wds.WebDataset(urls, shardshuffle=False)), list(wds.WebDataset(urls, shardshuffle=False).decode())
        expect(path, "webdataset", len(raw), samples_columns(raw, samples))


def samples_columns(raw, samples):
    kinds = {"__key__": "string", "cls": "int64", "jpg": "image", "json": None, "left.npy": "float32[2 3]", "raw": "binary", "txt.gz": "string"}
    columns = []
    for name in [k for k in raw[0] if k in kinds]:
        of, values = raw if kinds[name] in ("image", "binary") else samples, None
        values = [s.get(name, "") for s in of]
        if name == "json":
            columns += [column("json.a.b", "int64", np.array([v["a"]["b"] for v in values])), column("json.c", "json", [json.dumps(v["c"]) for v in values])]
        elif name == "cls":
            columns.append(column(name, "int64", np.array(values)))
        else:
            columns.append(column(name, kinds[name], values, [i for i, s in enumerate(of) if name not in s]))
    return columns


def npy(array):
    file = io.BytesIO()
    np.save(file, array)
    return file.getvalue()


def tfrecord():
    """Written and read by the package tfrecord. The order of features is that of their names."""
    picture = (here / "images/dog/d.png").read_bytes()
    (here / "tfrecord").mkdir(exist_ok=True)
    to = TFRecordWriter(here / "tfrecord/train.tfrecord-00000-of-00001")
    for i in range(3):
        row = {"id": (-i, "int"), "list": ([2**40] * i, "int"), "score": (i / 3, "float"), "text": ("ä".encode(), "byte"), "texts": ([b"a", b"b"], "byte"),
               "image": (picture, "byte"), "raw": (b"\xff", "byte"), "sparse": (([] if i else [5]), "int")}
        to.write(row)
    to.close()
    rows = list(tfrecord_loader(str(here / "tfrecord/train.tfrecord-00000-of-00001"), None))
    column_of = lambda name, kind, **more: column(name, kind, [np.atleast_1d(r[name]) if not isinstance(r[name], bytes) else r[name] for r in rows], **more)
    expect("tfrecord", "tfrecord", 3, [
        column_of("id", "int64"), column_of("image", "image"), column_of("list", "int64[-1]"), column_of("raw", "binary"), column_of("score", "float32"),
        column("sparse", "int64", np.array([5, 0, 0]), nulls=[1, 2]), column_of("text", "string"),
        column("texts", "json", [json.dumps([t.decode() for t in r["texts"]], separators=(",", ":")) for r in rows]),
    ])
    to = TFRecordWriter(here / "tfrecord_sequence")
    for i in range(3):
        to.write({"id": (i, "int")}, {"boxes": ([[1.5, i]] * i, "float"), "words": ([b"x", b"y"][:i], "byte"), "steps": ([[7], [i]], "int")})
    to.close()
    rows = list(tfrecord_loader(str(here / "tfrecord_sequence"), None, sequence_description={}))
    expect("tfrecord_sequence", "tfrecord", 3, [
        column("boxes", "float32[-1 2]", [v for _, s in rows for v in s["boxes"]]), column("id", "int64", np.array([int(c["id"][0]) for c, _ in rows])),
        column("steps", "int64[-1]", [v for _, s in rows for v in s["steps"]]),
        column("words", "json", [json.dumps([w.decode() for w in s["words"]], separators=(",", ":")) for _, s in rows]),
    ])


def mds():
    """Written and read by MosaicML's Streaming."""
    # Writing needs neither torch nor the clients of all clouds, which the package imports.
    sys.modules.update({name: MagicMock() for name in ("torch", "torch.distributed", "torch.utils", "torch.utils.data")})
    for name in ("streaming", "streaming.base"):
        module = types.ModuleType(name)
        module.__path__ = [str(Path(find_spec(name).submodule_search_locations[0]))]
        sys.modules[name] = module
    from streaming.base.format.mds.reader import MDSReader
    from streaming.base.format.mds.writer import MDSWriter

    kinds = {
        "array": ("ndarray", "int16[-1]"), "bytes": ("bytes", "binary"), "f16": ("float16", "float16"), "f32": ("float32", "float32"), "fixed": ("ndarray:uint8:2,3", "uint8[2 3]"),
        "int": ("int", "int64"), "jpeg": ("jpeg", "image"), "json": ("json", None), "pil": ("pil", "uint8[4 5 3]"), "raw": ("bytes", "image"),
        "str": ("str", "string"), "str_float": ("str_float", "float64"), "str_int": ("str_int", "int64"), "u16": ("uint16", "uint16"), "wide": ("ndarray:float32", "float32[2 300]"),
    }
    rng = np.random.default_rng(4)
    picture = Image.fromarray(rng.integers(0, 256, (4, 5, 3), np.uint8))
    png = (here / "images/dog/d.png").read_bytes()
    for path, skip, more in [("mds/zstd", (), {"compression": "zstd:3"}), ("mds/plain", ("array", "json", "pil", "wide"), {})]:
        columns = {name: encoding for name, (encoding, _) in kinds.items() if name not in skip}
        shutil.rmtree(here / path, ignore_errors=True)
        with MDSWriter(out=str(here / path), columns=columns, hashes=["sha1", "xxh64"], size_limit=9000, **more) as to:
            for i in range(4):
                row = {"array": np.arange(i + 1, dtype=np.int16), "bytes": bytes([i, 255]), "f16": i / 2, "f32": i / 3, "fixed": rng.integers(0, 256, (2, 3), np.uint8),
                       "int": -i, "jpeg": picture, "json": {"a": i, "b": ["x"]}, "pil": picture, "raw": png, "str": "ä" * i, "str_float": i / 7, "str_int": i, "u16": i,
                       "wide": rng.normal(size=(2, 300)).astype(np.float32)}
                to.write({name: row[name] for name in columns})
        index, rows = json.loads((here / path / "index.json").read_text()), []
        for shard in index["shards"]:
            if shard["zip_data"]:
                file = here / path / shard["zip_data"]["basename"]
                (here / path / shard["raw_data"]["basename"]).write_bytes(zstandard.decompress(file.read_bytes()))
            reader = MDSReader.from_json(str(here / path), None, shard)
            rows += [reader[i] for i in range(shard["samples"])]
            if shard["zip_data"]:
                (here / path / shard["raw_data"]["basename"]).unlink()
        all = []
        for name in columns:
            encoding, kind = kinds[name]
            values = [row[name] for row in rows]
            if name == "json":
                all += [column("json.a", "int64", np.array([v["a"] for v in values])), column("json.b", "json", [json.dumps(v["b"]) for v in values])]
            elif encoding == "jpeg":
                all.append(column(name, kind, [v.fp.getvalue() for v in values]))
            elif encoding.startswith("str_") or encoding == "int":
                all.append(column(name, kind, np.array(values)))
            else:
                all.append(column(name, kind, [v if isinstance(v, (str, bytes)) else np.asarray(v) for v in values]))
        expect(path, "mds", 4, all)


idx()
tokens()
arrays()
images()
tfrecord()
webdataset()
jsonl()
nested()
csv()
mds()  # the last one, since it replaces torch
(here / "expected.json").write_text(json.dumps(expected, indent=1) + "\n")
