"""Data sets as Python's datasets saves them. Run: python make.py OUT

Needs datasets, pyarrow, pillow and numpy. expected.json has the SHA-256 of the
values of each column, row by row, as datasets reads them: numbers little-endian,
text and bytes as they are, booleans as bytes, images as RGB pixels."""
import datasets, hashlib, io, json, pathlib, sys
import numpy as np
from PIL import Image

out = pathlib.Path(sys.argv[1])
rng = np.random.default_rng(14)
F, V, L, D = datasets.Features, datasets.Value, datasets.List, datasets.Dataset
datasets.disable_progress_bars()
n = 40


def picture(mode, kind="PNG"):
    w, h = rng.integers(1, 9, 2)
    pixels = rng.integers(0, 256, (h, w, 4), dtype=np.uint8)
    b = io.BytesIO()
    Image.fromarray(pixels, "RGBA").convert(mode).save(b, kind)
    return {"bytes": b.getvalue(), "path": None}


def photo(orientation):
    """A gray photo of whole blocks, which all decoders decode alike, turned by EXIF."""
    blocks = rng.integers(0, 256, (2, 3), dtype=np.uint8)
    b, exif = io.BytesIO(), Image.Exif()
    exif[0x112] = orientation
    Image.fromarray(np.kron(blocks, np.ones((8, 8), np.uint8))).save(b, "JPEG", quality=100, exif=exif)
    return {"bytes": b.getvalue(), "path": None}


def digest(values, dtype):
    h = hashlib.sha256()
    for v in values:
        if isinstance(v, Image.Image): v = np.asarray(v.convert("RGB")).tobytes()
        elif isinstance(v, str): v = v.encode()
        elif not isinstance(v, bytes): v = np.asarray(v, dtype=dtype).tobytes()
        h.update(v)
    return h.hexdigest()


sets = {
    "images": (
        F({"image": datasets.Image(), "label": datasets.ClassLabel(names=["cat", "dog", "owl"])}),
        {"image": [picture(m) for m in ["RGB", "RGBA", "L", "LA", "P", "1"] for _ in range(4)], "label": [i % 3 for i in range(24)]},
        {}),
    "photos": (F({"image": datasets.Image()}), {"image": [photo(i) for i in range(1, 9)]}, {}),
    "tensors": (
        F({"a2": datasets.Array2D((5, 3), "uint8"), "a3": datasets.Array3D((2, 3, 4), "float32"), "a4": datasets.Array4D((1, 2, 1, 2), "int64"),
           "a5": datasets.Array5D((1, 1, 2, 1, 2), "float64"), "rows": datasets.Array2D((None, 3), "int16"),
           "pair": L(V("int32"), length=2), "pairs": L(L(V("float32"), length=2)), "half": V("float16"), "lists": L(L(L(V("uint8")))), "bits": datasets.Array2D((2, 5), "bool")}),
        {"a2": rng.integers(0, 256, (n, 5, 3), dtype=np.uint8), "a3": rng.standard_normal((n, 2, 3, 4)).astype(np.float32),
         "a4": rng.integers(-9, 9, (n, 1, 2, 1, 2)), "a5": rng.standard_normal((n, 1, 1, 2, 1, 2)),
         "rows": [rng.integers(0, 99, (i % 4 + 1, 3)).astype(np.int16) for i in range(n)],
         "pair": [[i, -i] for i in range(n)], "pairs": [[[i, k] for k in range(i % 3)] for i in range(n)], "half": [i / 4 for i in range(n)],
         "lists": [rng.integers(0, 256, (i % 3, 2, 5)) for i in range(n)],
         "bits": rng.integers(0, 2, (n, 2, 5)).astype(bool)},
        {"a2": "uint8", "a3": "float32", "a4": "int64", "a5": "float64", "rows": "int16", "pair": "int32", "pairs": "float32", "half": "float16", "lists": "uint8", "bits": "uint8"}),
    "mixed": (
        F({"ok": V("bool"), "flags": L(V("bool")), "three": L(V("bool"), length=3), "text": V("string"), "long": V("large_string"),
           "raw": V("binary"), "raws": V("large_binary"), "tags": L(datasets.ClassLabel(names=["a", "b"])), "big": datasets.LargeList(V("int16")),
           "pos": {"x": V("int32"), "deep": {"y": V("bool"), "name": V("string")}}}),
        {"ok": [i % 3 == 0 for i in range(n)], "flags": [[k % 2 == 0 for k in range(i % 11)] for i in range(n)],
         "three": [[i % 2 == 0, False, True] for i in range(n)], "text": ["é" * (i % 9) for i in range(n)], "long": [f"row {i}" for i in range(n)],
         "raw": [bytes(range(i)) for i in range(n)], "raws": [bytes([i]) for i in range(n)], "tags": [[i % 2] * (i % 3) for i in range(n)],
         "big": [list(range(i)) for i in range(n)], "pos": [{"x": i, "deep": {"y": i % 2 == 0, "name": str(i)}} for i in range(n)]},
        {"ok": "uint8", "flags": "uint8", "three": "uint8", "tags": "int64", "big": "int16", "pos.x": "int32", "pos.deep.y": "uint8"}),
    "nulls": (
        F({"n": V("int32"), "ok": V("bool"), "text": V("string"), "list": L(V("float32")), "pair": L(V("int16"), length=2), "image": datasets.Image()}),
        {"n": [i if i % 7 else None for i in range(n)], "ok": [i % 2 == 0 if i % 5 else None for i in range(n)],
         "text": [str(i) if i % 3 else None for i in range(n)], "list": [[1.5, None, i] if i % 4 else None for i in range(n)],
         "pair": [[i, None] if i % 6 else None for i in range(n)], "image": [picture("RGB") if i != 9 else None for i in range(n)]},
        None),
}
expected = {}
for name, (features, data, types) in sets.items():
    D.from_dict(data, features=features).save_to_disk(out / name, num_shards=2)
    ds = datasets.load_from_disk(out / name)
    if name == "mixed": # leftovers, which aren't part of the data set
        ds.map(lambda r: {"other": 1})
    columns = {}
    for c in ds.column_names if types is not None else []:
        values = [row[c] for row in ds]
        if isinstance(values[0], dict) and c == "pos":
            columns["pos.x"] = digest([v["x"] for v in values], "int32")
            columns["pos.deep.y"] = digest([v["deep"]["y"] for v in values], "uint8")
            columns["pos.deep.name"] = digest([v["deep"]["name"] for v in values], None)
        else:
            columns[c] = digest(values, types.get(c, "int64"))
    expected[name] = {"rows": len(ds), "columns": columns}
datasets.DatasetDict({"train": D.from_dict({"x": list(range(5))}), "test": D.from_dict({"x": [5, 6]})}).save_to_disk(out / "splits")
(out / "expected.json").write_text(json.dumps(expected, indent=1) + "\n")
