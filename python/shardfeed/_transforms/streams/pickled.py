"""Pickle the output rows of a Stream's transform, so that the Go reader process can buffer and shuffle them.

Each row also gets a checksum, its digest, with which a resumed run verifies that the transform returns the same rows.
Saved states contain digests, so the algorithm must not change. _writing/fingerprint.py lists the other such hashes.
"""

import struct
import sys
from collections.abc import Mapping, Sequence
from itertools import accumulate
from zlib import crc32

import numpy

from ..._base.hints import Array, Sample
from ..._batches.late import LateName, UnreadableValue
from ..._batches.memory import is_dense
from ..._feed.jobs import Column
from ..._workers.memory.tensor_pickling import dumps
from ..._workers.outputs.errors import Failure

_MAX_DEPTH = 16  # the maximum nesting of containers that a digest covers
_INTEGERS = (int, numpy.integer, numpy.bool_)


class PickledRows:
    """Accumulates a transform's output rows as pickles, with a checksum for each row."""

    def __init__(self) -> None:
        self._pickles: list[bytes] = []
        self._digests: list[int] = []

    def add(self, row: Sample) -> None:
        """Append the pickle and checksum of `row`. Raise TypeError if it cannot be pickled."""
        try:
            self._pickles.append(dumps(row, in_band=None))
        except Failure as failure:  # means that the installed torch and NumPy are incompatible, so don't blame the row
            raise failure.error from None
        except Exception as error:
            raise TypeError(
                f"The transform returned a row that cannot be pickled: {error}. "
                "Return picklable values such as dicts, lists, numbers, strings or arrays."
            ) from error
        self._digests.append(digest(row))

    def add_all(self, rows: list[Sample]) -> None:
        """Append the pickle and checksum of each row in `rows`."""
        for row in rows:
            self.add(row)

    def columns(self) -> list[Column]:
        """Return two binary columns: "row" with the pickled rows, and "digest" with their checksums."""
        offsets = numpy.array([0, *accumulate(map(len, self._pickles))])
        if offsets[-1] >= 2**31:
            raise ValueError(
                f"The transform's output is too large: it returned {offsets[-1]} bytes for one batch of input rows, "
                "but the limit is 2 GiB. Return fewer or smaller rows."
            )
        digests = numpy.array(self._digests, "<u4")
        digest_offsets = numpy.arange(0, digests.nbytes + 1, 4, dtype="int32")
        return [
            Column("row", "uint8", offsets.astype("int32"), b"".join(self._pickles)),
            Column("digest", "uint8", digest_offsets, digests),
        ]


def digest(value: Sample, depth: int = _MAX_DEPTH) -> int:
    """Return a checksum of a value that is the same in every process and on every machine.

    Strings, bytes and integers are hashed by value. Floats and images may be rounded differently on other machines, so
    only their shape is hashed. For other objects, only the type is hashed. Here and in the helpers, the constants
    1 to 6 are arbitrary tags that distinguish the types.
    """
    if isinstance(value, str):
        return crc32(value.encode(errors="surrogatepass"), 1)
    if isinstance(value, (bytes, bytearray)):
        return crc32(value, 2)
    if isinstance(value, _INTEGERS):
        return crc32(b"%x" % int(value), 3)
    if isinstance(value, (float, numpy.floating)):
        return 4
    if isinstance(value, (list, tuple)):
        return _hash_list(value, depth)
    if isinstance(value, numpy.ndarray):
        return _hash_array(value)
    if isinstance(value, Mapping):
        if not depth:
            return 0
        total = 0  # a sum doesn't depend on the order of the keys
        for key, item in value.items():
            if type(key) is LateName:  # v0.13.0 omitted such columns, and its states must still match
                continue
            item_digest = digest(item, depth - 1).to_bytes(4, "little")
            total += crc32(item_digest, digest(key, depth - 1))
        return total & 0xFFFFFFFF
    if is_dense(value):  # a torch tensor
        is_integer = not (value.is_floating_point() or value.is_complex())
        return _hash_array(value.numpy(force=True)) if is_integer else _hash_shape(value.shape)
    pillow = sys.modules.get("PIL.Image")
    if pillow is not None and isinstance(value, pillow.Image):
        return _hash_shape(value.size)
    if isinstance(value, UnreadableValue):  # the transform has selected it for its result
        value.fail()
    return crc32(type(value).__name__.encode())


def _hash_list(items: Sequence[Sample], depth: int) -> int:
    """Return a checksum of `items`, recursing at most `depth` levels. An integer list hashes like the equal array."""
    if items and isinstance(items[0], _INTEGERS):
        try:
            return crc32(struct.pack(f"<{len(items)}q", *items), _hash_shape([len(items)]))
        except struct.error, TypeError:  # not all items are 64-bit integers
            pass
    if not depth or set(map(type, items)) == {float}:  # nested too deeply, or all floats
        return _hash_shape([len(items)])
    return crc32(struct.pack(f"<{len(items)}I", *[digest(item, depth - 1) for item in items]), 5)


def _hash_array(values: Array) -> int:
    """Return a checksum of an array. For images and floats, which may vary between machines, hash only the shape."""
    is_image = values.ndim > 1 and values.dtype.kind == "u" and values.itemsize <= 2  # uint8 or uint16
    has_integers = values.dtype.kind in "biu"  # boolean, signed or unsigned
    if is_image or not has_integers:
        return _hash_shape(values.shape)
    return crc32(numpy.ascontiguousarray(values, "<i8").tobytes(), _hash_shape(values.shape))


def _hash_shape(shape: Sequence[int]) -> int:
    return crc32(struct.pack(f"<{len(shape)}q", *shape), 6)
