"""Generate random nested Arrow types, and random values for them."""

import io
from collections.abc import Callable
from datetime import date, timedelta
from decimal import Decimal
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
from PIL import Image


class Kind(NamedTuple):
    """An Arrow column type, with a function that generates random values for it."""

    type: Any
    draw: Callable  # takes a random.Random, and returns a value that pyarrow.array accepts
    feature: Any = None  # the Hugging Face feature, if it cannot be inferred from the type


def integer_kind(kind):
    """Return a Kind that generates values of the given Arrow integer type, including its extremes."""
    info = np.iinfo(kind.to_pandas_dtype())
    return Kind(
        kind, lambda r: r.choice([0, 1, 7, int(info.min), int(info.max), r.randint(int(info.min), int(info.max))])
    )


def float_kind(kind):
    """Return a Kind that generates values of the given Arrow float type, including NaN and infinity."""
    as_stored = kind.to_pandas_dtype()
    return Kind(kind, lambda r: as_stored(r.choice([0.1, 1, -0.0, r.uniform(-100, 100), float("inf"), float("nan")])))


def decimal_kind(kind):
    """Return a Kind that generates values of the given Arrow decimal type."""
    most = 10 ** min(kind.precision, 18) - 1
    return Kind(kind, lambda r: Decimal(r.choice([0, 5, most, r.randint(-most, most)])).scaleb(-kind.scale))


def temporal_kind(kind, most):
    """Return a Kind that generates values of the given Arrow time type, as tick counts below `most`."""
    return Kind(kind, lambda r: r.randrange(most))


def random_image(r):
    file = io.BytesIO()
    mode, kind = r.choice([("RGB", "JPEG"), ("L", "PNG"), ("RGBA", "PNG")])
    Image.new(mode, (r.randint(1, 5), 3), r.randrange(200)).save(file, kind)
    return {"bytes": file.getvalue(), "path": r.choice([None, f"{r.randrange(99)}.{kind}"])}


def random_text(r):
    return r.choice(["", "a", 'é"\n\\', "long " * r.randrange(20)])


FILE = pa.struct([("bytes", pa.binary()), ("path", pa.string())])
JSON_SCALARS = [
    Kind(pa.int64(), lambda r: r.choice([0, 1, r.randrange(-(2**62), 2**62)])),
    Kind(pa.float64(), lambda r: r.choice([0.5, 1.0, 1e-7, r.uniform(-1e9, 1e9)])),
    Kind(pa.bool_(), lambda r: r.random() < 0.5),
    Kind(pa.string(), random_text),
]
SCALARS = [
    *JSON_SCALARS,
    *(integer_kind(getattr(pa, f"{sign}int{bits}")()) for sign in ("", "u") for bits in (8, 16, 32, 64)),
    *map(float_kind, [pa.float16(), pa.float32(), pa.float64()]),
    *map(decimal_kind, [pa.decimal128(5, 2), pa.decimal128(38, 0), pa.decimal128(18, 9), pa.decimal256(50, 3)]),
    temporal_kind(pa.timestamp("s"), 2**31),
    temporal_kind(pa.timestamp("ms", "UTC"), 2**41),
    temporal_kind(pa.timestamp("us", "Europe/Berlin"), 2**50),
    temporal_kind(pa.timestamp("ns", "+05:30"), 2**60),
    temporal_kind(pa.duration("s"), 10**6),
    temporal_kind(pa.duration("ns"), 10**15),
    temporal_kind(pa.time32("ms"), 86_400_000),
    temporal_kind(pa.time64("ns"), 86_400 * 10**9),
    Kind(pa.date32(), lambda r: date(1960, 1, 1) + timedelta(r.randrange(30_000))),
    Kind(pa.date64(), lambda r: date(1960, 1, 1) + timedelta(r.randrange(30_000))),
    Kind(pa.large_string(), random_text),
    Kind(pa.binary(), lambda r: r.randbytes(r.randrange(40))),
    Kind(pa.binary(3), lambda r: r.randbytes(3)),
    Kind(pa.null(), lambda r: None),
    Kind(pa.int64(), lambda r: r.randrange(3), {"_type": "ClassLabel", "names": ["a", "b", "c"]}),
    Kind(FILE, random_image, {"_type": "Image"}),
    Kind(
        FILE,
        lambda r: {"bytes": r.randbytes(50), "path": "a.wav"},
        {"_type": "Audio", "sampling_rate": 8000, "decode": False},
    ),
]
DICTIONARY = Kind(pa.dictionary(pa.int8(), pa.string()), lambda r: r.choice("pqr"))


def with_nulls(kind):
    """Return a copy of `kind` that generates None for about 20% of its values."""
    return kind._replace(draw=lambda r: None if r.random() < 0.2 else kind.draw(r))


def feature_of(kind):
    """Return the Hugging Face feature for a column type, or None if there is no equivalent."""
    import datasets

    try:
        return kind.feature or datasets.Features.from_arrow_schema(pa.schema({"x": kind.type})).to_dict()["x"]
    except ValueError, NotImplementedError:
        return None


def draw_kind(r, is_json, depth=0, in_fixed=False):
    """Return a random column type with its value generator. If `is_json`, use only types that JSON supports.

    Fixed-size lists never contain nulls, because Parquet cannot store them.
    """
    shape = (
        r.choice(["scalar"] * (1 + 2 * depth) + ["list", "struct"] + ["fixed", "map"] * (not is_json))
        if depth < 3
        else "scalar"
    )
    in_fixed = in_fixed or shape == "fixed"

    def draw_child_kind():
        return draw_kind(r, is_json, depth + 1, in_fixed)

    if shape == "scalar":
        kind = r.choice(JSON_SCALARS if is_json else SCALARS + [DICTIONARY] * (depth == 0))
    elif shape == "list":
        item = draw_child_kind()
        of = r.choice([pa.list_, pa.list_, pa.large_list]) if item.feature is None and not is_json else pa.list_
        kind = Kind(
            of(item.type), lambda r: [item.draw(r) for _ in range(r.randrange(4))], item.feature and [item.feature]
        )
    elif shape == "fixed":
        item = r.choice([kind for kind in SCALARS if kind.feature is None and kind.type != pa.null()])
        kind = Kind(pa.list_(item.type, 2), lambda r: [item.draw(r), item.draw(r)])
    elif shape == "map":
        item = r.choice([kind for kind in SCALARS if kind.feature is None])
        kind = Kind(pa.map_(pa.string(), item.type), lambda r: [(key, item.draw(r)) for key in "xyz"[: r.randrange(4)]])
    else:
        fields = {name: draw_child_kind() for name in r.sample("abcd", r.randint(1, 3))}
        features = (
            {name: feature_of(field) for name, field in fields.items()}
            if any(field.feature for field in fields.values())
            else None
        )
        if features is not None and None in features.values():
            return draw_kind(r, is_json, depth, in_fixed)
        kind = Kind(
            pa.struct({name: field.type for name, field in fields.items()}),
            lambda r: {name: field.draw(r) for name, field in fields.items()},
            features,
        )
    has_fixed = "fixed_size_list" in str(kind.type)
    return with_nulls(kind) if r.random() < 0.3 and not has_fixed else kind
