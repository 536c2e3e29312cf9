"""Declare what the wrappers use of Loader and DataLoader, including their private members.

The packages of those classes import this one, so it can't import them. python/check_protocols.py makes mypy verify that
the real classes satisfy these protocols. Their docstrings explain the members. A member that the wrappers only read is
a property here, since mypy then accepts a more specific type. Any stands for a value that the wrappers only hand back.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Protocol


class LoaderTimes(Protocol):
    """The Times of either loader, in _running/stats.py."""

    batches: int  # the number of batches that the loader has yielded in this process
    given_at: float  # the time of the last one


# Loader


class Place(Protocol):
    """The Place of _running/ranks.py."""

    @property
    def world_size(self) -> int: ...


class Ranks(Protocol):
    """The Ranks of _running/ranks.py."""

    of_strategy: tuple[int, int] | None

    def find(self) -> Place: ...


class Lifetime(Protocol):
    """The Lifetime of _running/lifetime.py."""

    closed: bool


class Reader(Protocol):
    """The Reader of _loading/reader.py."""

    request: dict[str, Any]
    table: dict[str, Any]

    @property
    def ranks(self) -> Ranks: ...
    @property
    def lifetime(self) -> Lifetime: ...
    def accumulation(self) -> int: ...


class LoaderPosition(Protocol):
    """The Position of _loading/position.py."""

    changed: bool
    has_skipped: bool
    _loaded: dict[str, Any]

    @property
    def owner(self) -> object: ...
    def is_loaded(self) -> bool: ...
    def epoch_and_batch(self) -> tuple[int, int]: ...
    def set_epoch(self, epoch: int) -> None: ...
    def start(self, reader: Any) -> tuple[int, int, str | None]: ...
    def move_to(self, epoch: int, batch: int, reader: Any) -> None: ...


class LoaderLike(Protocol):
    """A shardfeed.Loader. wrapping.is_loader recognizes one."""

    batch_size: int | None
    batch_sampler: Any
    _prepared: bool

    @property
    def _reader(self) -> Reader: ...
    @property
    def _position(self) -> LoaderPosition: ...
    @property
    def _own(self) -> object: ...
    @property
    def _endless(self) -> bool: ...
    @property
    def _needs_gathering(self) -> bool: ...
    def __iter__(self) -> Iterator[object]: ...
    def __len__(self) -> int: ...
    def state_dict(self) -> dict[str, Any]: ...
    def load_state_dict(self, state: Sequence[Mapping[str, Any]]) -> None: ...
    def _accumulates_as(self, state: Mapping[str, Any]) -> bool: ...
    def _compare_accumulation(self, theirs: int, setting: str) -> None: ...
    def _in_fixed_order(self) -> object: ...
    def _is_of_run(self, state: Mapping[str, Any]) -> bool: ...
    def _keeps_position(self) -> bool: ...
    def _of_all_ranks(self, gathered: Mapping[int, Mapping[str, Any]]) -> dict[str, Any]: ...
    def _offer(
        self, saved: dict[str, Any] | None, accumulation: int, file: str, others: Sequence[dict[str, Any]] = ()
    ) -> None: ...
    def _prepare(self, device: object) -> None: ...
    def _record(self, accumulation: int) -> dict[str, Any] | None: ...
    def _sampler_epoch(self) -> int | None: ...
    def _skip_to(self, batch: int) -> None: ...
    def _state_before(self, batches: int) -> dict[str, Any] | None: ...


# DataLoader


class Progress(Protocol):
    """The Progress of _dataloader/state/record.py."""

    def _replace(self, *, given: int, early: frozenset[int]) -> object: ...


class Share(Protocol):
    """The Share of _dataloader/state/record.py."""

    @property
    def kind(self) -> str: ...
    @property
    def global_batch(self) -> int: ...


class GeneratorStates(Protocol):
    """The States of _random/states.py."""

    @property
    def torch(self) -> bytes | None: ...


class Snapshot(Protocol):
    """The Snapshot of _dataloader/state/sampler_stack.py."""

    @property
    def states(self) -> GeneratorStates: ...


class Record(Protocol):
    """The Record of _dataloader/state/record.py, which is a dataclass."""

    world_size: int
    seeds: list[int]
    length: int | None
    framework_epoch: int | None

    @property
    def progress(self) -> Progress: ...
    @property
    def now(self) -> Snapshot | None: ...
    @property
    def share(self) -> Share | None: ...
    @property
    def sampler_states(self) -> object: ...
    @property
    def given(self) -> int: ...
    @property
    def epoch(self) -> int | None: ...
    @property
    def next_epoch(self) -> int | None: ...
    @property
    def over(self) -> bool: ...


class DataLoaderPosition(Protocol):
    """The Position of _dataloader/tracking/position.py."""

    ahead: int
    is_in_framework: bool
    pending: Any  # a Record, or a state of torchdata
    rebuilt: Any  # a DataLoaderLike or None. The real class declares it as PyTorch's DataLoader.

    @property
    def times(self) -> LoaderTimes: ...
    @times.setter
    def times(self, times: Any) -> None: ...
    @property
    def loaded(self) -> Record | None: ...
    @property
    def current(self) -> Record | None: ...
    def has_loaded(self) -> bool: ...
    def drop_loaded(self) -> None: ...
    def end_loaded(self) -> None: ...
    def forget_peek(self) -> None: ...
    def measure(self, loader: Any) -> None: ...


class DataLoaderLike(Protocol):
    """A loader with the iterator of shardfeed.DataLoader. wrapping.is_dataloader recognizes one.

    Under python -m shardfeed it may be of PyTorch's class, which lacks the methods of DataLoaderClass.
    """

    @property
    def dataset(self) -> object: ...
    def __iter__(self) -> Iterator[object]: ...
    def _get_iterator(self) -> object: ...
    def _position(self, shared: Any = None) -> DataLoaderPosition: ...


class DataLoaderClass(Protocol):
    """The class shardfeed.DataLoader itself. Its methods take any DataLoaderLike as self."""

    def state_dict(self, loader: Any, /, back: int = 0) -> dict[str, Any]: ...
    def load_state_dict(self, loader: Any, /, state_dict: Any) -> None: ...


class Adapter(Protocol):
    """An adapter of Accelerate around a DataLoaderLike. patches.py checks its other attributes at run time."""

    @property
    def base_dataloader(self) -> DataLoaderLike: ...
    def __len__(self) -> int: ...
    def __getattr__(self, name: str) -> Any: ...
    def __setattr__(self, name: str, value: Any) -> None: ...
