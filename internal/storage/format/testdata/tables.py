"""Says which columns shardfeed must find in a table of pyarrow."""

import base64
import json
import math
from decimal import Decimal

import numpy as np
import pyarrow as pa
from pyarrow import types


def columns(table, column):
    """Describe the columns of a table with a function like make.py's column."""
    features = json.loads((table.schema.metadata or {}).get(b"huggingface", b"{}")).get("info", {}).get("features", {})
    found = []

    def add(name, array, null):
        if isinstance(array, pa.ExtensionArray):
            array = array.storage
        if types.is_dictionary(array.type):
            array = array.dictionary_decode()
        null = null | np.array(array.is_null())
        feature = features.get(name, {})
        files = feature.get("_type") in ("Image", "Audio")
        if types.is_struct(array.type) and array.type.num_fields:
            for i, field in enumerate(array.type):
                if files and i == 0:
                    add(name, array.field(0), null)
                elif not files:
                    add(f"{name}.{field.name}", array.field(i), null)
            return
        if fields := of_lists(array.type):  # lists of structs become lists of their fields
            for field in fields:
                add(f"{name}.{field.name}", pa.array([pick(row, field.name) for row in array.to_pylist()], field.type), null)
            return
        rows = [None if is_null else value for value, is_null in zip(numbers(array).to_pylist(), null)]
        kind, values = describe(array.type, rows)
        if files and feature["_type"] == "Image":
            kind = "image"
        if "shape" in feature:  # of a tensor, which Arrow stores as lists
            kind = f"{feature['dtype']}[{' '.join(map(str, feature['shape']))}]"
        found.append(column(name, kind, values, np.flatnonzero(null).tolist(), feature.get("names", ())))

    for name, chunks in zip(table.column_names, table.columns):
        add(name, pa.concat_arrays(chunks.chunks), np.zeros(len(chunks), bool))
    return found


def of_lists(t):
    """Return the fields of structs in lists, each in such lists."""
    if types.is_struct(t):
        return list(t)
    return [f.with_type(pa.list_(f.type)) for f in of_lists(t.value_type)] if is_list(t) else []


def pick(value, name):
    """Return a field of a struct, or of each struct in a list."""
    if isinstance(value, list):
        return [pick(v, name) for v in value]
    return value and value[name]


def is_list(t):
    return types.is_list(t) or types.is_large_list(t) or types.is_fixed_size_list(t)


def numbers(array):
    """Return dates, times and durations as integers."""
    t = array.type
    if types.is_date32(t) or types.is_time32(t):
        return array.view(pa.int32())
    return array.view(pa.int64()) if types.is_temporal(t) else array


def describe(t, rows):
    """Return the type and the values of rows as shardfeed has them."""
    if types.is_null(t):
        return "null", b""
    if types.is_boolean(t):
        return "bool", np.array([bool(v) for v in rows], np.uint8)
    if types.is_string(t) or types.is_large_string(t) or types.is_string_view(t):
        return "string", [v or "" for v in rows]
    if types.is_binary(t) or types.is_large_binary(t) or types.is_binary_view(t) or types.is_fixed_size_binary(t):
        return "binary", [v or b"" for v in rows]
    sizes, item = [], t
    while is_list(item):
        sizes.append(item.list_size if types.is_fixed_size_list(item) else -1)
        item = item.value_type
    number = dtype(item)
    if not number:
        return "json", ["" if v is None else json.dumps(plain(v, t), separators=(",", ":"), ensure_ascii=False) for v in rows]
    if not sizes:
        return str(number), np.array([v or 0 for v in rows], number)
    arrays = [np.array(v, number) for v in rows if v is not None]
    shape = [sizes[0], *arrays[0].shape[1:]]
    if sizes[0] > 0:
        arrays = [np.zeros(shape, number) if v is None else np.array(v, number) for v in rows]
    return f"{number}[{' '.join(map(str, shape))}]", arrays


def dtype(t):
    if types.is_decimal(t):
        return np.dtype("float64")
    if types.is_temporal(t):
        return np.dtype("int32" if types.is_date32(t) or types.is_time32(t) else "int64")
    return np.dtype(t.to_pandas_dtype()) if types.is_integer(t) or types.is_floating(t) else None


def plain(value, t):
    """Return a value as JSON has it."""
    if value is None or isinstance(value, float) and not math.isfinite(value):
        return None
    if types.is_map(t):
        return [{"key": plain(k, t.key_type), "value": plain(v, t.item_type)} for k, v in value]
    if is_list(t):
        return [plain(v, t.value_type) for v in value]
    if types.is_struct(t):
        return {field.name: plain(value[field.name], field.type) for field in t}
    if isinstance(value, bytes):
        return base64.b64encode(value).decode()
    return float(value) if isinstance(value, Decimal) else value
