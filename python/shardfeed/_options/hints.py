"""Type annotations for the options, used by editors and type checkers but never imported at run time.

tests/package/test_typing.py checks that the option names here match those accepted at run time.
"""

import os
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal, Protocol, SupportsFloat, SupportsIndex, TypedDict, TypeVar

import numpy
from numpy.typing import DTypeLike

from .images import Array, Crop, Images
from .reading import Series

_Row_co = TypeVar("_Row_co", covariant=True)


class HasRows(Protocol[_Row_co]):
    """A Dataset, generic in its row type because a subclass may return custom rows."""

    def __getitem__(self, index: int, /) -> _Row_co: ...


class HuggingFaceDataset(Protocol):
    """A structural type that matches Hugging Face's datasets.Dataset."""

    @property
    def column_names(self) -> Any: ...


class Names(Protocol):
    """A collection of column names. A plain str does not match, because its __contains__ accepts only str."""

    def __contains__(self, value: object, /) -> bool: ...
    def __iter__(self) -> Iterator[str]: ...
    def __len__(self) -> int: ...


class Categorical(Protocol):
    """A structural type that matches pandas.CategoricalDtype."""

    @property
    def categories(self) -> Any: ...


Path = str | bytes | os.PathLike[str] | os.PathLike[bytes]
Row = dict[str, Any] | Any  # Any lets a subclass return something else
Numbers = Sequence[SupportsFloat] | Iterator[SupportsFloat] | Array
Selection = Iterable[SupportsIndex | numpy.bool_] | slice | Array
Strategy = Literal["best_fit", "concat"]


# The TypedDicts below are also marked as dataclasses for Jedi, the completion engine. Jedi does not support Unpack, but
# it does complete a dataclass's fields when a function forwards its **options to that class.
@dataclass
class _SharedOptions(TypedDict, total=False):
    """The reading options that Loader accepts through **options instead of as named parameters."""

    split: str | Sequence[str] | None
    config: str | None
    format: Literal["text", "csv", "json"] | None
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
    """The options that Dataset and Stream accept: every key of reading.OPTIONS, plus timeout."""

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
