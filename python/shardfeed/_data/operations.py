"""Describe a data set that is made of others. Go's package pipeline does the work."""

from __future__ import annotations

import itertools
import math
import os
from collections.abc import Iterable, Iterator, Mapping, Sequence
from copy import copy
from numbers import Real
from typing import TYPE_CHECKING, Any

import numpy

from .._options.checks import integer
from .._options.reading import config_of
from .files import Files
from .streamed import NO_TRANSFORM
from .summary import listed

if TYPE_CHECKING:
    from numpy.typing import NDArray

_VALUES_AT_ONCE = 1 << 16


class Operation(Files):
    """An operation on files or other operations. arguments are the fields of Go's feed.Operation."""

    def __init__(self, name: str, of: Sequence[Files], **arguments: Any) -> None:
        if not of:
            raise ValueError(f"{name}() requires at least one dataset, but got an empty list.")
        self._name, self._of, self._arguments = name, list(of), arguments
        self.path, self.folder, self.options = of[0].path, of[0].folder, _common(of)
        self.groups = name if name in ("pack", "bucket") else of[0].groups
        self.flatten = arguments.get("Flatten", of[0].flatten)
        self.timeout = max(part.timeout for part in of)
        self.warned = of[0].warned
        self.warned.update(*(part.warned for part in of[1:]))

    def text(self) -> str:
        """Describe the operation for repr."""
        parts = [part.text() for part in self._of]
        length = self._arguments.get("Length")
        if self._name not in ("mix", "concat"):
            return f"{parts[0]}.{self._name}({length if self._name == 'pack' else '...'})"
        sources = f"[{listed(parts)}]"
        if "Names" in self._arguments:
            sources = "{" + listed([f"{name!r}: {part}" for name, part in zip(self._arguments["Names"], parts)]) + "}"
        if self._name == "concat":
            return f"concat({sources})"
        weights = listed([str(weight) for weight in self._arguments["Floats"].tolist()])
        return f"mix({sources}, [{weights}]" + (f", length={length})" if length else ")")

    def leaves(self) -> list[Files]:
        """Return the Files of each path in all parts."""
        return [leaf for part in self._of for leaf in part.leaves()]

    def kept(self) -> list[str]:
        """Return the columns that pack keeps in any part."""
        return [*self._arguments.get("Keep", ()), *(name for part in self._of for name in part.kept())]

    def changed(self, **options: object) -> Files:
        """Return the same data with other options for all its files."""
        other = copy(self)
        other._of = [part.changed(**options) for part in self._of]
        other.options = _common(other._of)
        return other

    def remember(self, snapshots: Iterator[str]) -> None:
        """Keep a snapshot for each leaf, from a Go process's list."""
        for part in self._of:
            part.remember(snapshots)

    def request(self) -> dict[str, Any]:
        """Return the fields of Go's feed.Request that describe this operation."""
        return {**config_of(self.options), **self._nested(self.folder, itertools.count())}

    def _nested(self, folder: str, transforms: Iterator[int]) -> dict[str, Any]:
        parts = []
        for part in self._of:
            parts.append(part._nested(folder, transforms) if isinstance(part, Operation) else part.request())
            if "Stream" in parts[-1] and parts[-1]["Stream"]["Transform"] != NO_TRANSFORM:
                parts[-1]["Stream"]["Transform"] = next(transforms)
            if "Path" in parts[-1] and part.folder != folder and "://" not in part.path:
                parts[-1]["Path"] = os.path.join(part.folder, part.path)
        return {"Operation": {"Name": self._name, "Of": parts, **self._arguments}}


def _common(parts: Sequence[Files]) -> dict[str, Any]:
    """Return the options of an operation, from those of its sources. They apply to whole batches, so some must agree."""
    common: dict[str, Any] = {}
    for name in dict.fromkeys(name for part in parts for name in part.options):
        values = [part.options.get(name) for part in parts]
        other = next(
            (i for i, value in enumerate(values) if config_of({name: value}) != config_of({name: values[0]})), None
        )
        if other is None:
            common[name] = values[0]
        elif name == "skip_bad":
            common[name] = max(value or 0 for value in values)
        elif name == "pad":  # Go refuses two values for a column
            common[name] = {column: x for value in values for column, x in (value or {}).items()}
        elif name.startswith("image") or name == "pad_multiple":
            raise ValueError(
                f"All sources must use the same value for {name}, but source 0 has {values[0]!r} and source {other} "
                f"has {values[other]!r}. Set this option on the Loader instead."
            )
    return common


def vector(name: str, values: object) -> NDArray[Any]:
    """Return a list, an array, a tensor or an iterator as an array of one dimension. It may share their memory."""
    if isinstance(values, range):
        return numpy.arange(values.start, values.stop, values.step)
    if isinstance(values, (set, frozenset)):
        values = sorted(values)
    array = numpy.asarray(list(values) if isinstance(values, Iterator) else values)
    if array.ndim != 1 or isinstance(values, Mapping):
        raise TypeError(
            f"Expected {name} to be a list or a one-dimensional array, but got {type(values).__name__} with shape "
            f"{array.shape}."
        )
    return array


def floats(name: str, values: object) -> NDArray[numpy.float32 | numpy.float64]:
    """Return numbers as a new array of floats."""
    array = vector(name, values)
    if array.dtype.kind not in "biuf":
        raise TypeError(f"Expected {name} to contain numbers, but got values such as {array[:3].tolist()}.")
    return array.astype("float32" if array.dtype == "float32" else "float64")


def lengths(values: object) -> NDArray[numpy.float32 | numpy.float64]:
    """Return the lengths of rows as a new array of floats. None becomes NaN, for which Go names the row."""
    name = "the column of lengths"
    array = vector(name, values)
    if array.dtype == object and all(value is None or isinstance(value, Real) for value in array):
        return array.astype("float64")
    return floats(name, array)


def packing(
    length: int,
    column: str | None,
    strategy: str,
    pad: int,
    loss_mask: str | None,
    flatten: bool,
    keep: object,
    too_long: object,
) -> dict[str, Any]:
    """Return the arguments of the operation pack."""
    if loss_mask is not None and not isinstance(loss_mask, str):
        raise TypeError(f'loss_mask must be a column name such as "completion_mask", but got {loss_mask!r}.')
    names = (
        list(keep)
        if isinstance(keep, Iterable) and not isinstance(keep, (str, bytes))
        else []
        if keep is None
        else [None]
    )
    if not all(isinstance(name, str) for name in names):
        raise TypeError(f'keep must be a list of column names such as ["pixel_values"], but got {keep!r}.')
    if too_long is not None and too_long != "drop":
        raise ValueError(f'too_long must be "drop" or None, but got {too_long!r}.')
    length = integer("length", length, 1)
    pad = integer("pad", pad, -(2**53), 2**53)
    arguments = {
        "Length": length,
        "Column": column,
        "Strategy": strategy,
        "Pad": pad,
        "LossMask": loss_mask,
        "Flatten": bool(flatten),
    }
    return {**arguments, "Keep": names, "TooLong": too_long}


def bucket_size(size: object) -> dict[str, Any]:
    """Return the argument for the size of a bucket, which may be fractional."""
    if not isinstance(size, (float, numpy.floating)):
        return {"Length": integer("tokens", size, 1)}
    if not 0 < size < math.inf:
        raise ValueError(f"tokens must be a positive finite number, but got {size}.")
    return {"Size": float(size)}


def source_names(sets: Iterable[object]) -> list[str]:
    """Return the names of a mixture's sources."""
    for name in sets:
        if not isinstance(name, str) or not name or name != name.encode(errors="replace").decode():
            raise TypeError(
                f"Source names passed to mix() must be non-empty, valid Unicode strings, but got {name!r}. For unnamed "
                "sources, pass a list of Datasets."
            )
    return [str(name) for name in sets]


def weights_of(names: list[str], weights: object) -> NDArray[numpy.float32 | numpy.float64]:
    """Return the weights of some sources, from a list or from a dict by name."""
    if not isinstance(weights, Mapping):
        return floats("weights", weights)
    if set(weights) != set(names):
        raise ValueError(
            f"The keys of weights, {list(weights)}, do not match the source names {names}. Specify one weight per "
            "source."
        )
    return floats("weights", [weights[name] for name in names])


def selection(indices: object, length: int, source: str) -> NDArray[numpy.int32 | numpy.int64]:
    """Return indices, a mask or a slice as a new array of integers."""
    array = vector("the selection", range(length)[indices] if isinstance(indices, slice) else indices)
    if array.dtype == bool:
        if len(array) != length:
            raise ValueError(
                f"The mask has {len(array)} values, but dataset {source} has {length} rows. Pass one value per row."
            )
        array = numpy.flatnonzero(array)
    if array.size and (array.dtype.kind not in "iu" or array.max() >= 2**63):
        raise TypeError(
            f"Cannot select rows from {source}: expected integer indices or a boolean mask, but got values such as "
            f"{array[:3].tolist()}."
        )
    return array.astype("int32" if array.size and array.min() >= 0 and array.max() < 2**31 else "int64")


def class_numbers(values: object) -> Any:
    """Number the distinct values in the order of their first occurrence, and return the number of each value."""
    array = vector("stratify", values)
    if array.dtype == object:
        array = array.astype(str)
    classes = numpy.unique(array)
    numbers = numpy.empty(len(array), numpy.min_scalar_type(len(classes)))
    number_of = numpy.full(len(classes), -1)
    seen = 0
    for at in range(0, len(array), _VALUES_AT_ONCE):
        indices = numpy.searchsorted(classes, array[at : at + _VALUES_AT_ONCE])
        new, first = numpy.unique(indices[number_of[indices] < 0], return_index=True)
        number_of[new[numpy.argsort(first)]] = numpy.arange(seen, seen + len(new))
        seen += len(new)
        numbers[at : at + _VALUES_AT_ONCE] = number_of[indices]
    return numbers


def describe(data: object, options: Mapping[str, object], copy_selection: bool = False) -> Files:
    """Return the files of a path or a datasets.Dataset, with the selection that the latter has made."""
    if type(data).__module__ != "datasets.arrow_dataset" or copy_selection:
        return Files(data, options)
    from .huggingface_selection import selected  # imports pyarrow

    found = selected(data, options)
    if found is None:
        return Files(data, options)
    whole, rows = found
    parts = [Files(part, options) for part in whole]
    files = Operation("select", parts if len(parts) == 1 else [Operation("concat", parts)], Integers=rows)
    files.was_copied = True
    return files
