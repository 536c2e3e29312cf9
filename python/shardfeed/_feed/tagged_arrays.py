"""Restore a column of arrays whose shapes differ between rows.

Batches from the Go reader process have no column type for such arrays, so each row is sent as tagged JSON, in which
keys that start with $$ mark special values (see _writing/tagged.py). A row is {"$$arrays": value}, and each array
inside the value is {"$$tensor": [dtype, {"$$bytes": [base64]}, *shape]}.
"""

import json
from base64 import b64decode
from collections.abc import Callable
from typing import Any

import numpy

from .._base.hints import Array

ARRAYS_TAG = b'{"$$arrays":'  # see Go's value.Meaning.AsArrays


def decode_array_column(texts: list[bytes], convert: Callable[[Array], Any]) -> Any:
    """Parse a column of tagged JSON, and pass each array in it through convert.

    If every row is one array, and all have the same shape and type, return them stacked. Otherwise return a list.
    An empty byte string represents null, and becomes None.
    """
    arrays: list[Array] = []  # the arrays of all rows, before conversion

    def restore(members: dict[str, Any]) -> object:
        """Convert a tagged JSON object back to the value it encodes. This is the object_hook for json.loads."""
        if "$$tensor" not in members:
            return members.get("$$arrays", members)  # unwraps a row, and leaves any other object as it is
        dtype, data, *shape = members["$$tensor"]
        raw = bytearray(b64decode(data["$$bytes"][0]))  # a bytearray makes the array writable
        arrays.append(numpy.frombuffer(raw, dtype).reshape(shape))
        return convert(arrays[-1])

    rows = [json.loads(text, object_hook=restore) if text else None for text in texts]
    # After the tag, a single array starts with "{", whereas a list of arrays starts with "[".
    one_array_per_row = all(text.startswith(ARRAYS_TAG + b"{") for text in texts)
    if one_array_per_row and len({(array.shape, array.dtype) for array in arrays}) == 1:
        return convert(numpy.stack(arrays))
    return rows
