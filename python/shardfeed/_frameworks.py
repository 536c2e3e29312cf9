"""What Lightning, Accelerate, the Trainer of transformers and JAX need from a Loader.

They can't be told how another loader skips batches, stops shuffling or deals rows to ranks. So
install wraps the functions that assume a DataLoader. For other loaders, the wrappers
change nothing. No framework is imported unless the program uses it.
"""

from __future__ import annotations

import functools
import sys
import warnings
from collections.abc import Callable, Iterator
from types import FunctionType
from typing import Any

import numpy

from ._batch import apply
from ._reader import Reader
from ._steps import Step, slots


def install() -> None:
    """Wrap the functions of the frameworks that are imported, each once."""
    _wrap_in_place(sys.modules.get("accelerate.data_loader"), "skip_first_batches", _skipping)
    for package in "lightning.pytorch", "pytorch_lightning":
        _wrap(sys.modules.get(package + ".trainer.connectors.data_connector"), "_update_dataloader", _overfitting)
        for loop in "fit_loop", "evaluation_loop":
            _wrap(sys.modules.get(f"{package}.loops.{loop}"), "_set_sampler_epoch", _setting_epoch)
    accelerator = sys.modules.get("accelerate.accelerator")
    _wrap(getattr(accelerator, "Accelerator", None), "gather", _gathering)
    _wrap(accelerator, "gather_object", _gathering)


def _wrap(owner: Any, name: str, wrapper: Callable[[Any], Any]) -> None:
    original = getattr(owner, name, None)
    if original is not None and not hasattr(original, "_shardfeed"):
        wrapped: Any = functools.wraps(original)(wrapper(original))
        wrapped._shardfeed = True
        setattr(owner, name, wrapped)


def _wrap_in_place(owner: Any, name: str, wrapper: Callable[[Any], Any]) -> None:
    """Change the function itself, since programs and libraries have imported it by name."""

    def forward(*args: Any, _to: Any, **kwargs: Any) -> Any:
        return _to(*args, **kwargs)

    function: Any = getattr(owner, name, None)
    if function is None or hasattr(function, "_shardfeed"):
        return
    if getattr(function, "__closure__", True):  # another library has wrapped it
        _wrap(owner, name, wrapper)
        return
    original = FunctionType(function.__code__, function.__globals__, name, function.__defaults__)
    original.__kwdefaults__ = function.__kwdefaults__
    function.__code__, function.__defaults__, function.__kwdefaults__ = forward.__code__, None, {"_to": wrapper(original)}
    function.__wrapped__, function._shardfeed = original, True


def _is_loader(loader: Any) -> bool:
    return hasattr(type(loader), "_skip_to")


def _overfitting(original: Any) -> Any:
    # For anything but a DataLoader, Lightning calls this only for overfit_batches.
    def update(dataloader: Any, *args: Any, **kwargs: Any) -> Any:
        return dataloader._in_fixed_order() if _is_loader(dataloader) else original(dataloader, *args, **kwargs)

    return update


def _setting_epoch(original: Any) -> Any:
    # Lightning tells only the user's sampler. A state from the end of an epoch would then give an empty pass.
    def set_sampler_epoch(dataloader: Any, epoch: int) -> None:
        original(dataloader, epoch)
        if _is_loader(dataloader):
            dataloader._position.set_epoch(epoch)

    return set_sampler_epoch


def _skipping(original: Any) -> Any:
    # The original builds a DataLoader, which would lose the order, the rank and the options.
    def skip_first_batches(dataloader: Any, num_batches: int = 0, *args: Any, **kwargs: Any) -> Any:
        if _is_loader(dataloader):
            return Rest(dataloader, num_batches)
        return original(dataloader, num_batches, *args, **kwargs)

    return skip_first_batches


class Rest:
    """A Loader without the first batches of its next epoch, which aren't read."""

    def __init__(self, loader: Any, skip: int) -> None:
        self._loader, self._skip = loader, skip

    def __iter__(self) -> Iterator[Any]:
        self._loader._skip_to(self._skip)
        yield from self._loader

    def __len__(self) -> int:
        return max(0, len(self._loader) - self._skip)

    def __getattr__(self, name: str) -> Any:
        return getattr(object.__getattribute__(self, "_loader"), name)


def _gathering(original: Any) -> Any:
    # gather_for_metrics itself can't be wrapped: a Trainer binds it before it asks for a Loader.
    def gather(*args: Any, **kwargs: Any) -> Any:
        gathered = original(*args, **kwargs)
        if sys._getframe(1).f_code.co_name != "gather_for_metrics":
            return gathered
        accelerate = sys.modules["accelerate"]
        current = getattr(_gradient_state(), "active_dataloader", None)
        if not isinstance(current, Pass) or current.world_size != accelerate.PartialState().num_processes:
            return gathered
        if original.__name__ == "gather_object":
            return current.true_rows(gathered) if current.world_size > 1 else gathered
        return accelerate.utils.recursively_apply(current.true_rows, gathered)

    return gather


class Pass:
    """A pass over a Loader. Within a with statement, it is Accelerate's active dataloader."""

    step: Step  # of the batch that the loop has
    end_of_dataloader = False  # Accelerator.accumulate steps after the last batch
    remainder = 0  # true_rows leaves nothing for Accelerate to cut off

    def __init__(self, reader: Reader) -> None:
        rows, world_size, tail = reader.table["rows"], reader.place.world_size, reader.request["Tail"]
        self.world_size = 0 if reader.request["OwnSampler"] else world_size  # its padding is unknown
        self._slots, self._buckets = reader.table["slots"], reader.table["buckets"]
        self._global_batch = reader.request["BatchSize"] * world_size
        self._rows = rows - rows % world_size if tail == "drop" else rows
        self._padding = -rows % world_size if tail == "pad" else 0
        self._state = _gradient_state()

    def __enter__(self) -> None:
        if self._state is not None:
            self._state._add_dataloader(self)

    def __exit__(self, *error: object) -> None:
        if self._state is not None and self._state.initialized:
            self._state._remove_dataloader(self)

    def true_rows(self, gathered: Any) -> Any:
        """Put a tensor or list with the rows of all ranks into the epoch's order, without padding.

        Each rank pads its own rows, so padding isn't only at the end. Values that don't
        have an item for each row are returned unchanged.
        """
        if self._buckets:
            return self._without_repeated_buckets(gathered) if self._padding and self.step.last else gathered
        left = self._rows - self.step.number * self._global_batch
        # Trainer repeats the loss batch_size times, even for a short batch.
        lengths = min(left + self._padding, self._global_batch), self._global_batch
        if getattr(gathered, "ndim", 1) == 0 or len(gathered) not in lengths:
            return gathered
        if self.world_size == 1:
            return gathered[:left]
        world, size = self.world_size, len(gathered)
        if self._slots:
            order = [rank * size // world + k for rank in range(world) for k in range(len(slots(min(left, size), rank, world)))]
        else:
            order = numpy.argsort(numpy.argsort(numpy.arange(size) % world, kind="stable"))[:left].tolist()
        return _take(gathered, order)

    def _without_repeated_buckets(self, gathered: Any) -> Any:
        rows = len(self.step.samples)  # only this rank knows
        true = sys.modules["accelerate"].utils.gather_object([k < rows - self.step.padded for k in range(rows)])
        if getattr(gathered, "ndim", 1) == 0 or len(gathered) != len(true):
            return gathered
        return _take(gathered, numpy.flatnonzero(true).tolist())


def _take(rows: Any, order: list[int]) -> Any:
    return [rows[i] for i in order] if isinstance(rows, list) else rows[order]


def _gradient_state() -> Any:
    """Return the GradientState of Accelerate, or None if Accelerate isn't imported."""
    state: Any = getattr(sys.modules.get("accelerate.state"), "GradientState", None)
    return state() if hasattr(state, "_add_dataloader") else None


def to_jax(batch: Any) -> Any:
    """Replace the numpy arrays of a batch by arrays of JAX."""
    if not isinstance(batch, dict):
        return apply(functools.partial(_jax_array, "the batch"), batch, "__array__")
    for name, value in batch.items():
        batch[name] = apply(functools.partial(_jax_array, f"column {name!r}"), value, "__array__")
    return batch


def _jax_array(name: str, array: Any) -> Any:
    import jax

    array = numpy.asarray(array)
    narrow = jax.dtypes.canonicalize_dtype(array.dtype)
    copy = array.astype(narrow)  # JAX may use the memory that it gets for ever
    if array.dtype.kind in "iu" and narrow != array.dtype and (copy != array).any():
        warnings.warn(
            f"{name} has {array.dtype} values that JAX truncates to {narrow}: "
            'call jax.config.update("jax_enable_x64", True), or use as_="numpy"',
            stacklevel=1,
        )
    return jax.numpy.asarray(copy)
