"""Decide how a Loader reads its data and how it collates the rows into batches.

Files are read by the reader process, a child process written in Go. A custom map-style Dataset is read in Python. In
this module, "table" is the metadata that the reader process returns when it opens the files.
"""

import os
import re
import sys
from collections.abc import Iterable, Mapping, Sequence
from copy import copy
from functools import partial
from typing import Any

from .._base.hints import Collator
from .._base.stand_ins import plain_type
from .._base.warning import warn
from .._batches import buckets, collate
from .._feed.calls import TableInfo
from .._options import images as image_options
from .._options.checks import one_split
from .._options.reading import config_of, without_defaults
from .._options.request import Request
from .dataset import Dataset, is_plain
from .files import Files
from .operations import describe
from .stream import Stream
from .streamed import StreamTransform, check_max_length, stream_transforms

_DATA_FILE_SUFFIX = re.compile(
    r"\.(parquet|pq|arrow|feather|[ct]sv|jsonl?|ndjson|txt|tar|tfrecords?|np[yz])(\.gz|\.zst)?$"
)
_PATHS_ARE_SAMPLES = (
    "Loader treats each path as a sample and does not open it. To read the files, pass a glob pattern such as "
    '"data/*.parquet", or use shardfeed.concat(paths).'
)


class Source:
    """A Loader's data, together with the user's transform and collate function.

    Attributes:
        files: The description of the files for the reader process, or None for a custom Dataset.
        data: The custom Dataset, or None for files.
        dataset: The object that the user passed. For a path, this becomes a Dataset once the files are open.
        has_code: Whether Python code must run for each batch. If not, the reader process builds whole batches.
        collator: The user's function that combines rows into a batch, or None.
        join: The default collate function, which is used if collator is None.
    """

    _of_path = False  # Whether the user passed a path instead of a dataset object.
    native_columns: Sequence[str] = ()  # The image columns whose transforms may run in Go, with native=True.
    is_formatted = False  # Whether data is a Hugging Face dataset that is read by index only to keep its format.
    has_images = False  # Whether the files have an image column.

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
        """Validate the Loader's arguments, and choose how to read and collate the data.

        given contains the reading options that were passed to the Loader. batched is False for batch_size=None.
        """
        transforms = transform.values() if isinstance(transform, Mapping) else [transform]
        for function in [*transforms, collate_rows, collate_fn]:
            if function is not None and not callable(function):
                raise TypeError(
                    f"Expected a function for transform, collate_fn or collate_rows, but got {function!r}, which is "
                    "not callable."
                )
        options = without_defaults(given)
        config_of({**dict.fromkeys(given), **options})  # Validate all option names, and the non-default values.
        self.dataset: Any = None if isinstance(data, (str, bytes, os.PathLike)) else data
        self._of_path = self.dataset is None
        self.files: Files | None = None
        self.data: Any = None
        self.transform = transform
        self.collator = collate_rows
        # This stays None for files, where collate_fn runs in the main process and need not be sent to workers.
        self._collate_fn: Collator | None = None
        self._collate_rows = collate_rows
        self._batched = batched
        self._tensors = tensors
        self.join: Any = collate.like_torch if tensors else collate.like_torch_in_numpy
        has_user_function = transform is not None or collate_rows is not None
        if isinstance(data, Stream):
            if not batched:
                raise ValueError(
                    "batch_size=None is not supported for a Stream. Use batch_size=1 to read one row at a time."
                )
            self.files = data._files.changed(**given)
            check_max_length(self.files)
        elif self.dataset is not None and _is_map_style(data):
            self._use_custom_dataset(data, options, collate_fn)
        elif not batched:
            raise ValueError(
                "batch_size=None is not supported when reading files. To read one row at a time, iterate over "
                "shardfeed.Dataset(path), or use batch_size=1."
            )
        elif has_user_function and _can_read_formatted_rows(data, options, order):
            self.data, self.is_formatted = data, True
        elif is_plain(data):
            self.files = data._files.changed(**given)
        else:
            # With these sampling orders, a selection from a Hugging Face dataset must be copied, because saved states
            # refer to the shards of the copy.
            self.files = describe(data, options, copy_selection=order in ("interleaved", "lanes"))
            collates_raw_rows = collate_rows is not None and transform is None
            if type(data).__module__ == "datasets.arrow_dataset" and collates_raw_rows:
                from .huggingface import warn_of_other_rows  # imports pyarrow

                warn_of_other_rows(data, options.get("columns"))
        if self.collator is not None and options.get("pad"):
            raise ValueError(
                "The pad option cannot be combined with a custom collate function. Pad inside that function, or remove "
                "the function."
            )
        options = self.files.options if self.files else options
        self.skip_bad = int(options.get("skip_bad", 0))
        self.has_code = self.files is None or has_user_function or self.has_transformed_rows
        leaves = self.files.leaves() if self.files and self.files.groups != "pack" else []
        if has_user_function and any(leaf.has_format for leaf in leaves):
            raise ValueError(
                "Your transform or collate_rows function would receive plain Python values, because with_format does "
                "not apply when a Hugging Face dataset is read from its files. Call with_format(None) to accept that. "
                "To keep the format, pass the dataset directly to the Loader, without options for files."
            )
        self._configure_padding(options, tensors)

    def _configure_padding(self, options: Mapping[str, Any], tensors: bool) -> None:
        """Validate the padding options, and select the column-wise collate function if it is needed."""
        multiple = options.get("pad_multiple")
        uses_default_collate = self.has_code and self.collator is None
        if self.files and self.files.groups:  # The rows are packed or bucketed.
            pad = options.get("pad", {}) if self.files.groups == "bucket" else {}
            self.join = collate.Columns(pad, None, {}, tensors, multiple)
        elif multiple and self.collator is not None:
            raise ValueError(
                "pad_multiple cannot be combined with a custom collate function. Pad inside that function, or remove "
                "the function."
            )
        elif multiple and all(value is None for value in options.get("pad", {}).values()):
            raise ValueError(
                'pad_multiple requires at least one padded column. Specify a padding value, as in pad={"input_ids": 0}.'
            )
        elif uses_default_collate and (self.collates_batches or "pad" in options):
            self.join = collate.Columns(options.get("pad", {}), options.get("max_length"), {}, tensors, multiple)
            if self.files:
                # join pads and truncates after the transform, so the reader process must not do it before.
                self.files = self.files.changed(pad=None, pad_multiple=None, max_length=None)

    @property
    def uses_reader_process(self) -> bool:
        """Whether the rows come from the reader process."""
        return self.files is not None or hasattr(self.data, "_is_held")

    @property
    def collates_batches(self) -> bool:
        """Whether collate_fn receives a finished batch instead of a list of rows."""
        return self.files is not None or self.is_formatted

    @property
    def is_stream(self) -> bool:
        """Whether the data is a Stream."""
        return isinstance(self.dataset, Stream)

    @property
    def transforms(self) -> list[StreamTransform]:
        """The transforms of all Streams in the data, indexed by the IDs that the reader process uses."""
        return stream_transforms(self.files)

    @property
    def has_transformed_rows(self) -> bool:
        """Whether the rows come from a Stream's transform and are not packed afterwards.

        In that case, the reader process does not know their columns.
        """
        return self.files is not None and self.files.groups != "pack" and bool(self.transforms)

    def _use_custom_dataset(self, data: object, options: dict[str, object], collate_fn: Collator | None) -> None:
        """Use a custom map-style Dataset, and reject the options that only apply to files."""
        supported = {"skip_bad", "pad_multiple"}
        if "pad" in options:
            supported |= {"pad", "max_length"}
        for name in options.keys() - supported:
            if _is_list_of_paths(data):
                raise ValueError(
                    f"The {name} option cannot be used with a {type(data).__name__} of paths, because "
                    + _PATHS_ARE_SAMPLES
                )
            if name == "max_length":
                raise ValueError(
                    f"The max_length option requires the pad option when the dataset has type {type(data).__name__}. "
                    'Specify the columns to pad, as in pad={"input_ids": 0}, or truncate in __getitem__ instead.'
                )
            raise ValueError(
                f"The {name} option only applies to files, but the dataset has type {type(data).__name__}. Implement "
                "this step in the dataset's __getitem__ or in a transform instead."
            )
        self.data = data
        self._collate_fn = collate_fn
        self.collator = self._collator(collate_fn)
        has_user_function = self.transform is not None or self.collator is not None
        if not has_user_function and _is_list_of_data_files(data):
            warn(f"The batches will contain file names, because {_PATHS_ARE_SAMPLES}")

    def _collator(self, collate_fn: Collator | None) -> Collator | None:
        if collate_fn is not None and self._collate_rows is not None:
            raise ValueError(
                "collate_fn and collate_rows cannot be combined for a map-style Dataset. Pass only one of them."
            )
        collator = self._collate_rows if collate_fn is None else collate_fn
        return collator if self._batched else partial(_single, collator, self._tensors)

    def with_collate_fn(self, collate_fn: Collator | None) -> Source:
        """Return a Source that uses collate_fn, which the user may have assigned to loader.collate_fn.

        Return self if the function is unchanged, or if the data is read from files.
        """
        if self.collates_batches or collate_fn is self._collate_fn:
            return self
        other = copy(self)
        other._collate_fn = collate_fn
        other.collator = self._collator(collate_fn)
        return other

    def for_copy(self) -> Source:
        """Return the Source for a copy of the Loader.

        If the data is a path, the copy lists the files again. Its saved state detects whether they have changed.
        """
        if self.files is None or not self._of_path:
            return self
        other = copy(self)
        other.files = Files(self.files.path, self.files.options, self.files.folder)
        return other

    def request(self) -> Request:
        """Return the fields of Go's feed.Request that describe the data."""
        if self.files is None:
            return {"Length": len(self.data)}
        request: Request = {**self.files.request(), "AsRows": self.has_code}
        # Keep selects which details of the stored values the rows preserve: see Go's rows.Keep.
        if self.collator is not None:
            request["Keep"] = getattr(self.collator, "_keeps", "")
        elif self.files.groups != "pack" or not self.transforms:
            request["Keep"] = "floats"
        return request

    def opened(self, table: TableInfo) -> None:
        """Finish the setup after the files are opened: validate the transform and choose the collate function.

        table is the dataset metadata from the reader process.
        """
        if self.files is None:
            return
        if self.dataset is None:
            self.dataset = Dataset._of(self.files, table)
        stored = table["stored"] or ()
        declares_images = isinstance(self.files.options.get("images"), Mapping)
        self.has_images = declares_images or any(column["kind"] == "image" for column in stored)
        first_transform = self.transforms[0].function if self.has_transformed_rows else self.transform
        image_options.check_compatibility(self.files.options, stored, first_transform, self.has_code, self._tensors)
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

    def use_native(self, table: TableInfo) -> None:
        """Select the image columns whose transforms may run in Go, as requested by native=True.

        The result is stored in native_columns. Raise ValueError if no column qualifies.
        """
        if self.files is None:
            raise ValueError(
                f"native=True requires a dataset that shardfeed reads from files, but got {type(self.data).__name__}. "
                "Pass a file path to the Loader, or remove native=True. To speed up a torchvision ImageFolder, use "
                "shardfeed.DataLoader."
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
                f"native=True has no effect because none of the transformed columns {list(self.transform)} is an "
                f"image column (the image columns are {images}). Use the images option to mark a transformed column "
                "as images, or remove native=True."
            )
        self.native_columns = [
            name for name in transformed if image_options.allows_rgb_image(image_options.column_fields(options, name))
        ]
        if not self.native_columns:
            raise ValueError(
                "native=True requires uint8 RGB images in HWC layout, but the images option sets a different mode, "
                f"layout or dtype for column {transformed[0]!r}. Convert the images in the transform instead, or "
                "remove native=True."
            )


def _single(collate_fn: Collator | None, tensors: bool, samples: Sequence[object]) -> object:
    """Convert a single sample without batching it, as DataLoader does with batch_size=None."""
    if collate_fn is None and tensors:
        collate_fn = sys.modules["torch"].utils.data.default_convert
    return samples[0] if collate_fn is None else collate_fn(samples[0])


def _is_list_of_paths(data: Any) -> bool:
    """Report whether data is a list or tuple whose first item could be a file path.

    Arbitrary sequences are not inspected, because indexing them would run user code.
    """
    is_list = plain_type(data) in (list, tuple) or type(data).__name__ == "ListConfig"
    return is_list and len(data) > 0 and isinstance(data[0], (str, os.PathLike))


def _is_list_of_data_files(data: Any) -> bool:
    """Report whether data is a list whose first item is the path of an existing data file, such as a CSV."""
    return _is_list_of_paths(data) and bool(_DATA_FILE_SUFFIX.search(str(data[0]).lower())) and os.path.isfile(data[0])


def _can_read_formatted_rows(data: Any, options: Mapping[str, object], order: str) -> bool:
    """Report whether data is a Hugging Face dataset with a format, and no option needs its files."""
    has_format = type(data).__module__ == "datasets.arrow_dataset" and data._format_type is not None
    has_file_options = bool(options.keys() - {"skip_bad", "pad", "pad_multiple", "max_length"})
    return has_format and not has_file_options and order in ("", "shuffled", "torch")


def _is_map_style(data: Any) -> bool:
    """Report whether data is a map-style Dataset that must be read in Python. Raise TypeError if it is unsupported."""
    one_split(data)
    kind = type(data)
    if kind.__module__ == "datasets.arrow_dataset":
        return bool(data._format_kwargs)  # These hold the transform from with_transform, which only Python can run.
    iterable_types = tuple(
        getattr(sys.modules.get(module), "IterableDataset", ()) for module in ("torch.utils.data", "datasets")
    )
    is_indexable = hasattr(kind, "__len__") and hasattr(kind, "__getitem__")
    if isinstance(data, iterable_types) or (isinstance(data, Iterable) and not is_indexable):
        raise TypeError(
            f"Loader does not support an IterableDataset or other iterable (got {kind.__name__}), because it cannot be "
            "shuffled and resumed exactly. Use shardfeed.Stream(path, transform) or a Dataset with __len__ and "
            "__getitem__, or save the rows with shardfeed.write first."
        )
    is_dict_of_columns = plain_type(data) is dict and 0 not in data
    is_data_frame = kind.__name__ in ("DataFrame", "Table", "RecordBatch") and hasattr(data, "columns")
    if is_dict_of_columns or is_data_frame:
        raise TypeError(
            f"Loader does not support data of type {kind.__name__}, which is indexed by column instead of by row. Save "
            "the data with shardfeed.write first."
        )
    return is_indexable and not is_plain(data)
