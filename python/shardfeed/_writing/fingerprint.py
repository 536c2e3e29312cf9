"""Hash a sample of the source's data, for the plan of a write.

This is one of four hashers of values. The results of each are stored, so none may change, and they can't be merged. Use
one of them before you write a fifth: _writing/digest.py (whole data, and code), _dataloader/state/fingerprint.py
(batches and indices), digest in _transforms/pickled.py (a Stream's rows).
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from hashlib import blake2b
from itertools import islice
from typing import Any

from .._base.stand_ins import is_instance, plain_type

_SAMPLE = 4096  # about this many items of a long list or array are hashed
_BUDGET = 200_000  # the most values to visit in all


def of_data(value: object) -> str:
    """Hash numbers, text, arrays and their containers. Equal data has the same hash in every process."""
    return _Walk().hash(value)


def spread(length: int, most: int = _SAMPLE) -> list[int]:
    """Return up to most evenly spaced indices, including the first and the last: spread(10, 4) is [0, 3, 6, 9]."""
    return list(range(length)) if length <= most else [k * (length - 1) // (most - 1) for k in range(most)]


class _Walk:
    """Computes one hash by visiting a value and the values nested in it."""

    def __init__(self) -> None:
        self._sum = blake2b(digest_size=8)

    def hash(self, root: object) -> str:
        queue = [root]
        for value in queue:  # breadth first, so that one large value doesn't hide the others
            # Skip the contents of a value that can't be read, such as a tensor that numpy can't hold.
            with suppress(Exception):
                queue += islice(self._visit(value), _BUDGET - len(queue))
        return self._sum.hexdigest()

    def _add(self, *values: object) -> None:
        self._sum.update(ascii(values).encode())

    def _visit(self, value: Any) -> Iterable[object]:
        """Hash a value without its children, and return the children to visit."""
        # See copy_row.
        kind = getattr(value, "copy_of", type(value)) if type(value).__module__ == "PIL.Image" else plain_type(value)
        self._add(kind.__qualname__)
        if isinstance(value, (str, bytes)):
            self._add(len(value), value[:_SAMPLE])
        elif value is None or isinstance(value, (int, float)):
            self._add(value)
        elif is_instance(value, (list, tuple, range)):
            self._add(len(value))
            return (value[k] for k in spread(len(value)))
        elif is_instance(value, dict):
            return (part for item in islice(value.items(), _SAMPLE) for part in item)
        elif isinstance(value, (set, frozenset)):
            return [sorted(value)]
        elif hasattr(type(value), "dtype") and hasattr(type(value), "shape"):
            return self._array(value)
        return ()

    def _array(self, value: Any) -> Iterable[object]:
        """Hash an array's type, shape and evenly spaced items.

        If the items are objects (O) or strings (T), return them for the caller to visit.
        """
        self._add(str(value.dtype), tuple(value.shape))
        if hasattr(value, "detach"):
            value = value.detach().numpy()
        elif hasattr(value, "to_numpy"):
            value = value.to_numpy()
        sample = value.flat[:: value.size // _SAMPLE + 1]
        if sample.dtype.kind in "OT":
            return list(sample)
        self._sum.update(sample.tobytes())
        return ()
