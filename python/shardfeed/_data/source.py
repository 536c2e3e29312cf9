"""Decide who reads the data of a Loader, Go or the user's Dataset, and how rows become a batch."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable, Mapping, Sequence
from copy import copy
from functools import partial
from typing import Any

from .._base.hints import Collator
from .._batches import buckets, collate
from .._options import images as image_options
from .._options.checks import one_split
from .._options.reading import config_of, without_defaults
from .dataset import Dataset, is_plain
from .files import Files
from .operations import describe
from .stream import Stream
from .streamed import StreamTransform, check_max_length, transforms_of


class Source:
    """The data of a Loader, and the user's code.

    If Go reads the rows, files describes them. Otherwise, data is the user's map-style Dataset. has_code says that Python
    has to run for each batch. The user's collator then joins the rows, or else join does.
    """

    _of_path = False
    native_columns: Sequence[str] = ()  # whose transforms may run in Go
    has_images = False  # whether a column of the files has images

    def __init__(
        self,
        data: Any,
        given: dict[str, object],
        transform: Any,
        collate_rows: Collator | None,
        collate_fn: Collator | None,
        batched: bool,
        tensors: bool,
        order: str,
    ) -> None:
        for function in [
            *(transform.values() if isinstance(transform, Mapping) else [transform]),
            collate_rows,
            collate_fn,
        ]:
            if function is not None and not callable(function):
                raise TypeError(
                    f"{function!r} is not callable. collate_fn and collate_rows must be functions, and transform must "
                    "be a function or a dict that maps column names to functions."
                )
        options = without_defaults(given)
        config_of({**dict.fromkeys(given), **options})
        self.dataset: Any = None if isinstance(data, (str, bytes, os.PathLike)) else data
        self._of_path = self.dataset is None
        self.files: Files | None = None
        self.data: Any = None
        self.transform, self.collator = transform, collate_rows
        self._collate_fn: Collator | None = None  # for files, the loop calls it: workers need no copy
        self._collate_rows, self._batched, self._tensors = collate_rows, batched, tensors
        self.join: Any = collate.like_torch if tensors else collate.like_torch_in_numpy
        if isinstance(data, Stream):
            if not batched:
                raise ValueError(
                    "batch_size=None is not supported for a Stream. Use batch_size=1 to read one row at a time."
                )
            self.files = data._files.changed(**given)
            check_max_length(self.files)
        elif self.dataset is not None and _is_map_style(data):
            self._of_dataset(data, options, collate_fn)
        elif not batched:
            raise ValueError(
                "batch_size=None is not supported when reading files. To read one row at a time, iterate over "
                "shardfeed.Dataset(path), or use batch_size=1."
            )
        else:
            # Saved positions of the order "interleaved" depend on the shards of the copy.
            self.files = (
                data._files.changed(**given)
                if is_plain(data)
                else describe(data, options, order in ("interleaved", "lanes"))
            )
            if type(data).__module__ == "datasets.arrow_dataset" and collate_rows is not None and transform is None:
                from .huggingface import warn_of_other_rows  # imports pyarrow

                warn_of_other_rows(data, options.get("columns"))
        if self.collator is not None and options.get("pad"):
            raise ValueError(
                "The pad option cannot be combined with a custom collate function. Pad inside that function, or remove "
                "the function."
            )
        options = self.files.options if self.files else options
        self.skip_bad = int(options.get("skip_bad", 0))
        self.has_code = self.files is None or transform is not None or self.collator is not None or self.makes_rows
        multiple = options.get("pad_multiple")
        if self.files and self.files.groups:
            self.join = collate.Columns(
                options.get("pad", {}) if self.files.groups == "bucket" else {}, None, {}, tensors, multiple
            )
        elif multiple and self.collator is not None:
            raise ValueError(
                "pad_multiple cannot be combined with a custom collate function. Pad inside that function, or remove "
                "the function."
            )
        elif multiple and all(value is None for value in options.get("pad", {}).values()):
            raise ValueError(
                "pad_multiple requires at least one padded column. Specify a padding value, as in "
                'pad={"input_ids": 0}.'
            )
        elif self.has_code and self.collator is None and (self.files or "pad" in options):
            self.join = collate.Columns(options.get("pad", {}), options.get("max_length"), {}, tensors, multiple)
            self.files = self.files and self.files.changed(
                pad=None, pad_multiple=None, max_length=None
            )  # they apply after the transform

    @property
    def asks_feed(self) -> bool:
        """Whether the rows come from the Go process."""
        return self.files is not None or hasattr(self.data, "_is_held")

    @property
    def is_stream(self) -> bool:
        """Whether the data is a Stream."""
        return isinstance(self.dataset, Stream)

    @property
    def transforms(self) -> list[StreamTransform]:
        """The transforms of the Streams, in the order of their numbers in the request."""
        return transforms_of(self.files)

    @property
    def makes_rows(self) -> bool:
        """Whether the transform of a Stream makes rows that aren't packed. Go doesn't know their columns."""
        return self.files is not None and self.files.groups != "pack" and bool(self.transforms)

    def _of_dataset(self, data: object, options: dict[str, object], collate_fn: Collator | None) -> None:
        for name in (
            options.keys() - {"skip_bad", "pad_multiple"} - ({"pad", "max_length"} if "pad" in options else set())
        ):
            if _is_list_of_paths(data):
                raise ValueError(
                    f"The {name} option only applies to files, but Loader treats a {type(data).__name__} of paths as a "
                    'list of samples. To read several files, pass a glob pattern such as "data/*.parquet", or use '
                    "shardfeed.concat(paths)."
                )
            raise ValueError(
                f"The {name} option only applies to files, but the dataset has type {type(data).__name__}. Implement "
                "this step in the dataset's __getitem__ or in a transform instead."
            )
        self.data, self._collate_fn, self.collator = data, collate_fn, self._collator(collate_fn)

    def _collator(self, collate_fn: Collator | None) -> Collator | None:
        if collate_fn is not None and self._collate_rows is not None:
            raise ValueError(
                "collate_fn and collate_rows are equivalent for a map-style Dataset. Pass only one of them."
            )
        collator = self._collate_rows if collate_fn is None else collate_fn
        return collator if self._batched else partial(_single, collator, self._tensors)

    def with_collate_fn(self, collate_fn: Collator | None) -> Source:
        """Return this source, or a new one if the program has assigned another collator to loader.collate_fn."""
        if self.files or collate_fn is self._collate_fn:
            return self
        other = copy(self)
        other._collate_fn, other.collator = collate_fn, self._collator(collate_fn)
        return other

    def for_copy(self) -> Source:
        """Return the source for a copy of the Loader. If the data is a path, the copy lists the files again, and its state checks them."""
        if self.files is None or not self._of_path:
            return self
        other = copy(self)
        other.files = Files(self.files.path, self.files.options, self.files.folder)
        return other

    def request(self) -> dict[str, object]:
        """Return the fields of Go's feed.Request that describe the data."""
        if self.files is None:
            return {"Length": len(self.data)}
        request = {**self.files.request(), "AsRows": self.has_code}
        if self.collator is not None:
            request["Keep"] = getattr(self.collator, "_keeps", "")  # see Go's rows.Keep
        elif self.files.groups != "pack" or not self.transforms:
            request["Keep"] = "floats"
        return request

    def opened(self, table: dict[str, Any]) -> None:
        """Check the user's code against the columns that Go has found."""
        if self.files is None:
            return
        if self.dataset is None:
            self.dataset = Dataset._of(self.files, table)
        self.has_images = any(column["kind"] == "image" for column in table["stored"] or ()) or isinstance(
            self.files.options.get("images"), Mapping
        )
        first = self.transforms[0].function if self.makes_rows else self.transform
        image_options.check_code(self.files.options, table["stored"] or (), first, self.has_code, self._tensors)
        if isinstance(self.transform, Mapping) and not self.transforms:
            for name in self.transform.keys() - set(table["names"]):
                raise ValueError(
                    f"A transform was specified for column {name!r}, which does not exist. Available columns: "
                    f"{table['names']}."
                )
            if self.collator is None:
                self.join.types = {
                    c["name"]: c["type"]
                    for c in table["stored"]
                    if c["kind"] == "number" and c["name"] not in self.transform
                }
        if table["buckets"] == buckets.GIVEN_LENGTHS:
            self.join = partial(buckets.padded, self.join)
        elif table["buckets"]:
            self.join = partial(collate.bucket, self.join, table["buckets"])
        elif self.files.groups:
            self.join = partial(
                collate.flattened if self.files.flatten else collate.packed, self.join, kept=self.files.kept()
            )

    def use_native(self, table: dict[str, Any]) -> None:
        """Find the columns for native=True, in the order of the transforms. Refuse the option if it can't have an effect."""
        if self.files is None:
            raise ValueError(
                f"native=True only applies to files, but the dataset has type {type(self.data).__name__}. Pass the "
                f'Loader a path and transform={{"image": Compose(...)}}, or use shardfeed.DataLoader, which '
                "accelerates an ImageFolder."
            )
        if self.is_stream:
            raise ValueError(
                "native=True is not supported for a Stream. Use shardfeed.Dataset(path), or remove native=True and use "
                "the images option to crop, flip and normalize images."
            )
        if not isinstance(self.transform, Mapping):
            raise ValueError(
                "native=True requires transform to be a dict that maps column names to transforms, such as "
                'transform={"image": Compose(...)}.'
            )
        options = self.files.options
        named = options["images"] if isinstance(options.get("images"), Mapping) else ()
        images = [column["name"] for column in table["stored"] if column["kind"] == "image" or column["name"] in named]
        transformed = [name for name in self.transform if name in images]
        if not transformed:
            raise ValueError(
                "native=True requires a transform for an image column, but the transformed columns are "
                f"{list(self.transform)} and the image columns are {images}. Remove native=True, or declare the image "
                "column with the images option."
            )
        self.native_columns = [
            name for name in transformed if image_options.allows_rgb_image(image_options.of(options, name))
        ]
        if not self.native_columns:
            raise ValueError(
                "native=True requires RGB images, but the images option sets a different mode, layout or dtype for "
                f"column {transformed[0]!r}. Convert the images in the transform instead, or remove native=True."
            )


def _single(collate_fn: Collator | None, tensors: bool, samples: Sequence[object]) -> object:
    """Return the only sample, as DataLoader does with batch_size=None."""
    if collate_fn is None and tensors:
        collate_fn = sys.modules["torch"].utils.data.default_convert
    return samples[0] if collate_fn is None else collate_fn(samples[0])


def _is_list_of_paths(data: Any) -> bool:
    """Report whether the data may be a list of files. Other sequences aren't indexed, as that runs the user's code."""
    is_list = type(data) in (list, tuple) or type(data).__name__ == "ListConfig"
    return is_list and len(data) > 0 and isinstance(data[0], (str, os.PathLike))


def _is_map_style(data: Any) -> bool:
    """Report whether Python has to read the samples. Refuse data that has no samples by number."""
    one_split(data)
    kind = type(data)
    if kind.__module__ == "datasets.arrow_dataset":
        return bool(data._format_kwargs)  # which hold a transform
    streams = tuple(
        getattr(sys.modules.get(module), "IterableDataset", ()) for module in ("torch.utils.data", "datasets")
    )
    indexed = hasattr(kind, "__len__") and hasattr(kind, "__getitem__")
    if isinstance(data, streams) or (isinstance(data, Iterable) and not indexed):
        raise TypeError(
            f"Loader does not support an IterableDataset or other iterable (got {kind.__name__}), because it cannot be "
            "shuffled and resumed exactly. Use shardfeed.Stream(path, transform) or a Dataset with __len__ and "
            "__getitem__, or save the rows with shardfeed.write first."
        )
    if (kind is dict and 0 not in data) or (
        kind.__name__ in ("DataFrame", "Table", "RecordBatch") and hasattr(data, "columns")
    ):
        raise TypeError(
            f"Loader does not support data of type {kind.__name__}, which is indexed by column instead of by row. Save "
            "the data with shardfeed.write first."
        )
    return indexed and not is_plain(data)
