"""Describe dataset operations, such as select, mix and pack, and validate their arguments.

Nothing is computed here. Operations form a tree whose leaves are Files objects. The tree is sent as a request to the
reader process (the Go child process), whose package pipeline executes it.
"""

import itertools
import math
import os
from collections.abc import Iterable, Iterator, Mapping, Sequence
from copy import copy
from numbers import Real
from typing import TYPE_CHECKING, Any, cast

import numpy

from .._options.checks import integer
from .._options.reading import config_of
from .._options.request import Request
from .files import Files
from .streamed import NO_TRANSFORM
from .summary import format_list

if TYPE_CHECKING:
    from numpy.typing import NDArray

_ENCODE_CHUNK_SIZE = 1 << 16


class Operation(Files):
    """An inner node of the tree: an operation whose inputs, `of`, are Files or other Operations.

    arguments are the fields of Go's feed.Operation.
    """

    def __init__(self, name: str, of: Sequence[Files], **arguments: Any) -> None:
        if not of:
            raise ValueError(f"{name}() requires at least one dataset, but got an empty list.")
        self._name = name
        self._of = list(of)
        self._arguments = arguments
        self.path = of[0].path
        self.folder = of[0].folder
        self.options = _merge_options(of)
        self.groups = name if name in ("pack", "bucket") else of[0].groups
        self.flatten = arguments.get("Flatten", of[0].flatten)
        self.is_end_to_end = arguments.get("Strategy") == "concat" or all(part.is_end_to_end for part in of)
        self.timeout = max(part.timeout for part in of)
        self.warned = of[0].warned
        self.warned.update(*(part.warned for part in of[1:]))

    def text(self) -> str:
        """Describe the operation for repr."""
        parts = [part.text() for part in self._of]
        length = self._arguments.get("Length")
        if self._name not in ("mix", "concat"):
            return f"{parts[0]}.{self._name}({length if self._name == 'pack' else '...'})"
        sources = f"[{format_list(parts)}]"
        if "Names" in self._arguments:
            sources = (
                "{" + format_list([f"{name!r}: {part}" for name, part in zip(self._arguments["Names"], parts)]) + "}"
            )
        if self._name == "concat":
            return f"concat({sources})"
        weights = format_list([str(weight) for weight in self._arguments["Floats"].tolist()])
        return f"mix({sources}, [{weights}]" + (f", length={length})" if length else ")")

    def leaves(self) -> list[Files]:
        """Return the leaf nodes under all of this operation's inputs, in order."""
        return [node for node in self.nodes() if not isinstance(node, Operation)]

    def nodes(self) -> list[Files]:
        """Return all nodes of this tree in order, with each operation before its inputs."""
        nodes = []
        pending: list[Files] = [self]
        while pending:  # Recursion would take quadratic time on the deep tree that concat in a loop builds.
            node = pending.pop()
            nodes.append(node)
            if isinstance(node, Operation):
                pending += reversed(node._of)
        return nodes

    def kept(self) -> list[str]:
        """Return the column names passed to pack(keep=...) in this operation or any of its inputs."""
        return [*self._arguments.get("Keep", ()), *(name for part in self._of for name in part.kept())]

    def has_draw(self) -> bool:
        """Report whether this operation or one of its inputs is weighted or mix."""
        return any(isinstance(node, Operation) and node._name in ("weighted", "mix") for node in self.nodes())

    def changed(self, **options: object) -> Files:
        """Return a copy with the given options overridden in every source dataset."""
        other = copy(self)
        other._of = [part.changed(**options) for part in self._of]
        other.options = _merge_options(other._of)
        return other

    def remember(self, snapshots: Iterator[str]) -> None:
        """Store the file listing snapshots from the reader process, consuming one for each leaf node."""
        for part in self._of:
            part.remember(snapshots)

    def request(self) -> Request:
        """Return the fields of Go's feed.Request that describe this operation."""
        return {**config_of(self.options), **self._subtree_request(self.folder, itertools.count())}

    def _subtree_request(self, folder: str, transforms: Iterator[int]) -> Request:
        """Build the request for this subtree.

        folder is the reader process's working directory. transforms yields a unique index for each Stream transform.
        """
        parts = []
        for part in self._of:
            request = part._subtree_request(folder, transforms) if isinstance(part, Operation) else part.request()
            if "Stream" in request and request["Stream"]["Transform"] != NO_TRANSFORM:
                request["Stream"]["Transform"] = next(transforms)
            is_local_path = "Path" in request and "://" not in part.path
            if is_local_path and part.folder != folder:
                request["Path"] = os.path.join(part.folder, part.path)
            parts.append(request)
        return {"Operation": {"Name": self._name, "Of": parts, **self._arguments}}


def _merge_options(sources: Sequence[Files]) -> dict[str, Any]:
    """Merge the options of an operation's sources. Options that apply to whole batches must agree."""
    common: dict[str, Any] = {}
    for name in dict.fromkeys(name for part in sources for name in part.options):
        values = [part.options.get(name) for part in sources]
        # Find the first source that disagrees with source 0, comparing the normalized values.
        first_config = config_of({name: values[0]})
        other = next((i for i, value in enumerate(values) if config_of({name: value}) != first_config), None)
        if other is None:
            common[name] = values[0]
        elif name == "skip_bad":
            common[name] = max(value or 0 for value in values)
        elif name == "pad":  # The reader process rejects conflicting values for the same column.
            common[name] = {column: x for value in values for column, x in (value or {}).items()}
        elif name.startswith("image") or name == "pad_multiple":
            raise ValueError(
                f"All sources must use the same value for {name}, but source 0 has {values[0]!r} and source {other} "
                f"has {values[other]!r}. Set this option on the Loader instead of on the sources."
            )
    return common


def to_vector(name: str, values: object) -> NDArray[Any]:
    """Convert a list, array, tensor or iterator to a 1-D array, which may share memory with the input.

    name identifies the argument in error messages.
    """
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


def to_float_array(name: str, values: object) -> NDArray[numpy.float32 | numpy.float64]:
    """Copy values into a new 1-D float array. name identifies the argument in error messages."""
    array = to_vector(name, values)
    if array.dtype.kind not in "biuf":
        raise TypeError(f"Expected {name} to contain numbers, but got values such as {array[:3].tolist()}.")
    return array.astype("float32" if array.dtype == "float32" else "float64")


def to_length_array(values: object) -> NDArray[numpy.float32 | numpy.float64]:
    """Copy row lengths into a new float array.

    None becomes NaN, so that the reader process can report which row has no length.
    """
    name = "the column of lengths"
    array = to_vector(name, values)
    if array.dtype == object and all(value is None or isinstance(value, Real) for value in array):
        return array.astype("float64")
    return to_float_array(name, array)


def pack_fields(
    length: int,
    column: str | None,
    strategy: str,
    pad: int,
    loss_mask: str | None,
    flatten: bool,
    keep: object,
    too_long: object,
) -> dict[str, Any]:
    """Validate the arguments of pack, and return them as fields of Go's feed.Operation."""
    if loss_mask is not None and not isinstance(loss_mask, str):
        raise TypeError(f'loss_mask must be a column name such as "completion_mask", but got {loss_mask!r}.')
    if keep is None:
        keep = ()
    is_collection = isinstance(keep, Iterable) and not isinstance(keep, (str, bytes))
    names = list(cast("Iterable[object]", keep)) if is_collection else []
    if not is_collection or not all(isinstance(name, str) for name in names):
        raise TypeError(f'keep must be a list of column names such as ["pixel_values"], but got {keep!r}.')
    if too_long is not None and too_long != "drop":
        raise ValueError(f'too_long must be "drop" or None, but got {too_long!r}.')
    length = integer("length", length, 1)
    pad = integer("pad", pad, -(2**53), 2**53)
    return {
        "Length": length,
        "Column": column,
        "Strategy": strategy,
        "Pad": pad,
        "LossMask": loss_mask,
        "Flatten": bool(flatten),
        "Keep": names,
        "TooLong": too_long,
    }


def bucket_size_field(size: object) -> dict[str, Any]:
    """Validate the tokens argument of Dataset.bucket, an int or a float, and return it as a request field."""
    if not isinstance(size, (float, numpy.floating)):
        return {"Length": integer("tokens", size, 1)}
    if not 0 < size < math.inf:
        raise ValueError(f"tokens must be a positive finite number, but got {size}.")
    return {"Size": float(size)}


def source_names(names: Iterable[object]) -> list[str]:
    """Validate the source names passed to mix(), and return them as a list."""
    for name in names:
        is_valid_unicode = isinstance(name, str) and name == name.encode(errors="replace").decode()
        if not is_valid_unicode or not name:
            raise TypeError(
                f"Source names passed to mix() must be non-empty, valid Unicode strings, but got {name!r}. For unnamed "
                "sources, pass a list of Datasets."
            )
    return [str(name) for name in names]


def source_weights(names: list[str], weights: object) -> NDArray[numpy.float32 | numpy.float64]:
    """Return the mixing weights as an array ordered like names. weights is a list, or a dict keyed by name."""
    if not isinstance(weights, Mapping):
        return to_float_array("weights", weights)
    if set(weights) != set(names):
        raise ValueError(
            f"The keys of weights, {list(weights)}, do not match the source names {names}. Specify one weight per "
            "source."
        )
    return to_float_array("weights", [weights[name] for name in names])


def to_row_indices(indices: object, length: int, source: str) -> NDArray[numpy.int32 | numpy.int64]:
    """Convert indices, a boolean mask or a slice to a new array of row indices.

    length is the dataset's row count, and source names the dataset in error messages.
    """
    array = to_vector("the selection", range(length)[indices] if isinstance(indices, slice) else indices)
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
    fits_int32 = array.size > 0 and array.min() >= 0 and array.max() < 2**31
    return array.astype("int32" if fits_int32 else "int64")


def encode_classes(values: object) -> Any:
    """Encode values as integers in order of first occurrence. For example, ["b", "a", "b"] becomes [0, 1, 0]."""
    array = to_vector("stratify", values)
    if array.dtype == object:
        array = array.astype(str)
    classes = numpy.unique(array)
    numbers = numpy.empty(len(array), numpy.min_scalar_type(len(classes)))
    number_of = numpy.full(len(classes), -1)  # The number of each class, or -1 until it is first seen.
    seen = 0
    # Work in chunks to keep the temporary arrays small.
    for start in range(0, len(array), _ENCODE_CHUNK_SIZE):
        chunk = slice(start, start + _ENCODE_CHUNK_SIZE)
        class_indices = numpy.searchsorted(classes, array[chunk])
        unnumbered = class_indices[number_of[class_indices] < 0]
        new_classes, first_positions = numpy.unique(unnumbered, return_index=True)
        in_order_seen = new_classes[numpy.argsort(first_positions)]
        number_of[in_order_seen] = numpy.arange(seen, seen + len(new_classes))
        seen += len(new_classes)
        numbers[chunk] = number_of[class_indices]
    return numbers


def describe(data: Any, options: Mapping[str, object], copy_selection: bool = False) -> Files:
    """Return the dataset description (a Files or an Operation) for a path or a Hugging Face dataset.

    Where possible, a filtered or shuffled Hugging Face dataset becomes a select operation on its original files.
    With copy_selection, its rows are copied to the cache instead.
    """
    if type(data).__module__ != "datasets.arrow_dataset" or copy_selection:
        return Files(data, options)
    from .huggingface_selection import resolve_selection  # imports pyarrow

    found = resolve_selection(data, options)
    if found is None:
        return Files(data, options)
    whole, rows = found
    parts = [Files(part.with_format(data._format_type), options) for part in whole]
    files = Operation("select", parts if len(parts) == 1 else [Operation("concat", parts)], Integers=rows)
    files.was_copied = True
    return files
