"""The types of the options, for editors and type checkers. Nothing imports this module at run time.

tests/package/test_typing.py compares the names here with those that the run time accepts.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal, Protocol, SupportsFloat, SupportsIndex, TypedDict, TypeVar, Union

import numpy
from numpy.typing import DTypeLike

from .images import Array, Crop, Images
from .reading import Series

_Row_co = TypeVar("_Row_co", covariant=True)


class HasRows(Protocol[_Row_co]):
    """A Dataset. A subclass may have rows of its own type."""

    def __getitem__(self, index: int, /) -> _Row_co: ...


class HuggingFaceDataset(Protocol):
    """A datasets.Dataset."""

    @property
    def column_names(self) -> Any: ...


class Names(Protocol):
    """A collection of column names. A plain str does not match, because its __contains__ accepts only str."""

    def __contains__(self, value: object, /) -> bool: ...
    def __iter__(self) -> Iterator[str]: ...
    def __len__(self) -> int: ...


class Categorical(Protocol):
    """A pandas.CategoricalDtype."""

    @property
    def categories(self) -> Any: ...


Path = Union[str, bytes, os.PathLike[str], os.PathLike[bytes]]
Row = Union[dict[str, Any], Any]  # Any lets a subclass return something else
Numbers = Union[Sequence[SupportsFloat], Iterator[SupportsFloat], Array]
Selection = Union[Iterable[Union[SupportsIndex, numpy.bool_]], slice, Array]
Strategy = Literal["best_fit", "concat"]


# The TypedDicts below are also marked as dataclasses for Jedi, the completion engine. Jedi does not support Unpack, but
# it does complete a dataclass's fields when a function forwards its **options to that class.
@dataclass
class _SharedOptions(TypedDict, total=False):
    """The reading options that Loader accepts through **options instead of as named parameters."""

    split: str | Sequence[str] | None
    config: str | None
    copy_files: bool | None
    pad_multiple: int | None
    csv: Mapping[str, object] | None
    field: str | None
    orient: Literal["records", "columns", "index", "split", "table", "values", "row"] | None
    marker: Literal["first", "last"] | None


@dataclass
class LoaderOptions(_SharedOptions, total=False):
    """Loader's **options. The three below exist for PyTorch compatibility, and only accept values with no effect."""

    in_order: bool
    generator: None
    pin_memory_device: Literal[""]


@dataclass
class Options(_SharedOptions, total=False):
    """The options of Dataset and Stream: those of reading.OPTIONS, and timeout."""

    columns: Names | None
    matrices: Mapping[str, Sequence[str] | None] | None
    fill: Series | float | str | numpy.generic | None
    pad: Mapping[str, float | None] | None
    max_length: int | None
    images: Images | Mapping[str, Images] | None
    image_size: int | Sequence[int] | None
    image_crop: Crop | None
    image_flip: bool | None
    skip_bad: int | None
    types: Mapping[str, str | Sequence[object] | numpy.dtype[Any] | Categorical] | None
    tokens: int | None
    token_type: DTypeLike | None
    documents: bool | None
    end_of_text: int | None
    timeout: float | None
