"""Hash a sample of the source data, to identify it in a write's plan.

This is one of four value hashers. All of their results are persisted, so they can be neither changed nor merged.
Reuse one rather than adding a fifth. The other three are _writing/digest.py (complete data, and code),
_dataloader/state/fingerprint.py (batches and indices) and _transforms/streams/pickled.py (a Stream's rows).
"""

from collections.abc import Iterable
from contextlib import suppress
from hashlib import blake2b
from itertools import islice
from typing import Any

from .._base.stand_ins import is_instance, plain_type

_SAMPLE_SIZE = 4096  # approximate number of items to hash from a long list or array
_MAX_VALUES = 200_000  # maximum total number of values to visit


def hash_data(value: object) -> str:
    """Return a hash of `value` that is stable across processes. Large arrays and containers are sampled."""
    return _SamplingHasher().hash(value)


def spaced_indices(length: int, max_count: int = _SAMPLE_SIZE) -> list[int]:
    """Return up to `max_count` evenly spaced indices in range(length), including the first and last.

    For example, spaced_indices(10, 4) returns [0, 3, 6, 9].
    """
    return (
        list(range(length)) if length <= max_count else [k * (length - 1) // (max_count - 1) for k in range(max_count)]
    )


class _SamplingHasher:
    """Hashes a nested data structure, sampling large arrays and containers."""

    def __init__(self) -> None:
        self._hasher = blake2b(digest_size=8)

    def hash(self, root: object) -> str:
        queue = [root]
        for value in queue:  # breadth-first, so that one large value can't use up the whole budget
            # Skip the contents of a value that can't be read, such as a tensor that can't be converted to NumPy.
            with suppress(Exception):
                queue += islice(self._visit(value), _MAX_VALUES - len(queue))
        return self._hasher.hexdigest()

    def _add(self, *values: object) -> None:
        self._hasher.update(ascii(values).encode())

    def _visit(self, value: Any) -> Iterable[object]:
        """Hash `value` itself, and return the nested values that remain to be hashed."""
        # Copying an image loses its class, so copy_row records the class in copy_of.
        kind = getattr(value, "copy_of", type(value)) if type(value).__module__ == "PIL.Image" else plain_type(value)
        self._add(kind.__qualname__)
        if isinstance(value, (str, bytes)):
            self._add(len(value), value[:_SAMPLE_SIZE])
        elif value is None or isinstance(value, (int, float)):
            self._add(value)
        elif is_instance(value, (list, tuple, range)):
            self._add(len(value))
            return (value[k] for k in spaced_indices(len(value)))
        elif is_instance(value, dict):
            return (part for item in islice(value.items(), _SAMPLE_SIZE) for part in item)
        elif isinstance(value, (set, frozenset)):
            return [sorted(value)]
        elif hasattr(type(value), "dtype") and hasattr(type(value), "shape"):
            return self._visit_array(value)
        return ()

    def _visit_array(self, value: Any) -> Iterable[object]:
        """Hash an array's dtype, shape and an evenly spaced sample of its elements.

        For object and variable-length string arrays, return the sampled elements for the caller to hash.
        """
        self._add(str(value.dtype), tuple(value.shape))
        if hasattr(value, "detach"):
            value = value.detach().numpy()
        elif hasattr(value, "to_numpy"):
            value = value.to_numpy()
        sample = value.flat[:: value.size // _SAMPLE_SIZE + 1]
        if sample.dtype.kind in "OT":
            return list(sample)
        self._hasher.update(sample.tobytes())
        return ()
