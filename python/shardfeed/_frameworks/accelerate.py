"""Support Loader in Accelerate's prepare, skip_first_batches and gather_for_metrics, which Trainer also uses."""

import sys
import zlib
from collections.abc import Iterator
from functools import partial
from typing import Any

import numpy

from .._base.call_stack import BatchRequest
from .._batches.step import Step, slots
from .._feed.calls import TableInfo
from .._options.request import Request
from . import accelerate_checkpoints
from .protocols import LoaderLike
from .resumes import Sampling
from .wrapping import Function, around, has_wrapper, is_loader

_MICRO_BATCH = "train_micro_batch_size_per_gpu"


@around
def on_prepare(original: Function, accelerator: Any, *objects: object, **kwargs: Any) -> object:
    """Wrap Accelerator.prepare so that it also prepares any shardfeed Loaders among `objects`."""
    placements = kwargs.get("device_placement") or [None] * len(objects)
    for each, placement in zip(objects, placements):
        if is_loader(each):
            _prepare(accelerator, each, placement)
    _set_deepspeed_batch_size(accelerator, objects)
    return original(accelerator, *objects, **kwargs)


@around
def on_prepare_data_loader(
    original: Function, accelerator: Any, data_loader: object, *args: Any, **kwargs: Any
) -> object:
    """Wrap Accelerator.prepare_data_loader so that a Loader is configured in place instead of being rebuilt."""
    if not is_loader(data_loader):
        return original(accelerator, data_loader, *args, **kwargs)
    _prepare(accelerator, data_loader, args[0] if args else kwargs.get("device_placement"))
    return data_loader


def _prepare(accelerator: Any, loader: LoaderLike, placement: bool | None) -> None:
    """Check a Loader against the accelerator's settings, register it for checkpointing, and set its device."""
    check_split_batches(accelerator, loader)
    steps = accelerator.gradient_accumulation_steps
    # If either value is 1, the training loop may be accumulating gradients manually, or the loader may be for
    # evaluation.
    if steps > 1 and loader._reader.accumulation() > 1:
        loader._compare_accumulation(steps, "the Accelerator's gradient_accumulation_steps")
    accelerate_checkpoints.register_loader(accelerator, loader)
    should_move = accelerator.device_placement if placement is None else placement
    loader._prepare(accelerator.device if should_move and accelerator.device.type != "cpu" else None)


def check_split_batches(accelerator: Any, loader: LoaderLike) -> None:
    """Raise ValueError if the accelerator is configured to divide each of the Loader's batches among several ranks."""
    if not accelerator.split_batches or accelerator.num_processes == 1:
        return
    world_size = loader._reader.ranks.find().world_size
    if world_size > 1:
        raise ValueError(
            "split_batches is not supported with a Loader, because its batch_size is per rank, so the global batch "
            f"would be {world_size} times too large. Disable split_batches and divide batch_size by the number of "
            "processes, or use shardfeed.DataLoader."
        )


def _set_deepspeed_batch_size(accelerator: Any, objects: tuple[object, ...]) -> None:
    """Resolve DeepSpeed's "auto" micro-batch size from the Loaders in `objects`.

    Accelerate resolves it only when it prepares a PyTorch DataLoader.
    """
    sizes = [each.batch_size for each in objects if is_loader(each) and each.batch_sampler is None and each.batch_size]
    if not sizes or accelerator.distributed_type != "DEEPSPEED":
        return
    plugin = accelerator.state.deepspeed_plugin
    if plugin.is_auto(_MICRO_BATCH) and not any(
        isinstance(each, sys.modules["torch"].utils.data.DataLoader) for each in objects
    ):
        plugin.deepspeed_config[_MICRO_BATCH] = min(sizes) if plugin.is_train_batch_min else max(sizes)


@around
def on_skip_first_batches(
    original: Function, dataloader: object, num_batches: int = 0, *args: object, **kwargs: object
) -> object:
    """Wrap Accelerate's skip_first_batches so that a Loader seeks to the batch instead of being rebuilt."""
    if is_loader(dataloader):
        return Rest(dataloader, num_batches)
    return original(dataloader, num_batches, *args, **kwargs)


class Rest:
    """A view of a Loader that skips the first `skip` batches of the next epoch without reading them."""

    def __init__(self, loader: LoaderLike, skip: int) -> None:
        self._loader, self._skip = loader, skip

    def __iter__(self) -> Iterator[object]:
        self._loader._skip_to(self._skip)
        yield from self._loader

    def __len__(self) -> int:
        return max(0, len(self._loader) - self._skip)

    def __bool__(self) -> bool:
        return self._loader._endless or len(self) > 0

    def __getattr__(self, name: str) -> Any:
        return getattr(object.__getattribute__(self, "_loader"), name)


@around
def on_gather(original: Function, *args: object, **kwargs: object) -> object:
    """Wrap Accelerate's gather functions so that gather_for_metrics removes a Loader's padding rows."""
    gathered = original(*args, **kwargs)
    if sys._getframe(2).f_code.co_name != "gather_for_metrics":  # frame 1 is wrap's forwarding function
        return gathered
    accelerate = sys.modules["accelerate"]
    current = getattr(_gradient_state(), "active_dataloader", None)
    if not isinstance(current, ActiveIteration) or current.world_size != accelerate.PartialState().num_processes:
        return gathered
    if original.__name__ == "gather_object":
        return current.remove_padding(gathered) if current.world_size > 1 else gathered
    return accelerate.utils.recursively_apply(current.remove_padding, gathered)


@around
def on_evaluation_loop(original: Function, trainer: Any, dataloader: object, *args: object, **kwargs: object) -> object:
    """Wrap Trainer.evaluation_loop so that eval_loss weighs each of a Loader's batches by its rows, without padding.

    Trainer itself counts every loss per_device_eval_batch_size times. The loss is the first value that it gathers after
    prediction_step. That method is replaced on the instance, because subclasses override it.
    """
    if not is_loader(dataloader) or _gradient_state() is None:
        return original(trainer, dataloader, *args, **kwargs)
    predict = trainer.prediction_step
    had_own_step = "prediction_step" in vars(trainer)

    def prediction_step(*args: object, **kwargs: object) -> object:
        outputs = predict(*args, **kwargs)
        if outputs[0] is not None:
            trainer.gather_function = partial(gather_loss, trainer.gather_function)
        return outputs

    def gather_loss(gather: Function, repeated_loss: Any) -> object:
        trainer.gather_function = gather
        current = _gradient_state().active_dataloader
        return current.gather_loss(repeated_loss) if isinstance(current, ActiveIteration) else gather(repeated_loss)

    trainer.prediction_step = prediction_step
    try:
        return original(trainer, dataloader, *args, **kwargs)
    finally:
        if had_own_step:
            trainer.prediction_step = predict
        else:
            del trainer.prediction_step


class ActiveIteration:
    """One iteration over a Loader. As a context manager, it registers itself as Accelerate's active dataloader.

    Accelerator.accumulate checks the active dataloader for the end of the epoch, and on_gather uses it to remove
    padding rows.
    """

    step: Step  # the step of the most recently yielded batch
    end_of_dataloader = False  # true at the last batch, so that Accelerator.accumulate syncs the gradients
    remainder = 0  # the number of padding rows for Accelerate to drop; remove_padding has already dropped them
    _first_request: BatchRequest | None = None  # None unless the iteration is running

    def __init__(self, request: Request, table: TableInfo, world_size: int) -> None:
        """Initialize from the options sent to the reader process (`request`) and its response (`table`)."""
        rows, tail = table["rows"], request["Tail"]
        self.world_size = 0 if request["OwnSampler"] else world_size  # a custom sampler's padding is unknown
        self._slots, self._buckets = table["slots"], table["buckets"]
        self._global_batch = request["BatchSize"] * world_size
        self._rows = rows - rows % world_size if tail == "drop" else rows
        self._padding = -rows % world_size if tail == "pad" else 0
        self._state = _gradient_state()
        # The order includes the files' fingerprint, so fine-tuning on other files of the same length is not refused.
        self._data = None if request["OwnSampler"] else (table.get("order"), rows, table.get("batches"))

    def _is_in_loop(self) -> bool:
        return self._first_request is not None and not self._first_request.has_left_loop()

    def _describe_sampling(self) -> Sampling | None:
        if self._data is None:
            return None
        return Sampling(zlib.crc32(repr(self._data).encode()), is_standard=True, reshuffles=True)

    def __enter__(self) -> None:
        self._first_request = BatchRequest.current()
        if self._state is not None:
            self._state._add_dataloader(self)

    def __exit__(self, *error: object) -> None:
        self._first_request = None
        if self._state is not None and self._state.initialized:
            self._state._remove_dataloader(self)

    def gather_loss(self, loss: Any) -> Any:
        """Gather the mean of `loss` from all ranks, and repeat it for each of the rank's rows that is not padding."""
        loss = loss.float().mean()
        own = sys.modules["torch"].stack([loss, loss.new_tensor(len(self.step.samples) - self.step.padded)])
        losses, counts = sys.modules["accelerate"].utils.gather(own).reshape(-1, 2).T
        rows = [(position, rank) for rank, count in enumerate(counts.tolist()) for position in range(int(count))]
        ranks_take_turns = self.world_size == len(counts) and not (self._slots or self._buckets)
        if ranks_take_turns:  # match the order that remove_padding gives to the predictions
            rows.sort()
        return losses[[rank for _, rank in rows]]

    def remove_padding(self, gathered: Any) -> Any:
        """Remove the padding rows from a tensor or list gathered from all ranks, and restore the sampling order.

        Each rank pads its batch separately, so padding can also occur in the middle. A value that does not have
        one item per row is returned unchanged.
        """
        if self._buckets:
            return self._drop_repeated_buckets(gathered) if self._padding and self.step.last else gathered
        remaining = self._rows - self.step.number * self._global_batch
        # Trainer repeats the loss batch_size times, even for a short batch.
        lengths = min(remaining + self._padding, self._global_batch), self._global_batch
        if getattr(gathered, "ndim", 1) == 0 or len(gathered) not in lengths:
            return gathered
        if self.world_size == 1:
            return gathered[:remaining]
        world, size = self.world_size, len(gathered)
        if self._slots:
            order = [
                rank * size // world + k
                for rank in range(world)
                for k in range(len(slots(min(remaining, size), rank, world)))
            ]
        else:
            order = numpy.argsort(numpy.argsort(numpy.arange(size) % world, kind="stable"))[:remaining].tolist()
        return _select_rows(gathered, order)

    def _drop_repeated_buckets(self, gathered: Any) -> Any:
        rows = len(self.step.samples)  # each rank knows only its local batch size
        is_real_row = sys.modules["accelerate"].utils.gather_object([k < rows - self.step.padded for k in range(rows)])
        if getattr(gathered, "ndim", 1) == 0 or len(gathered) != len(is_real_row):
            return gathered
        return _select_rows(gathered, numpy.flatnonzero(is_real_row).tolist())


def _select_rows(rows: Any, order: list[int]) -> Any:
    return [rows[i] for i in order] if isinstance(rows, list) else rows[order]


def _gradient_state() -> Any:
    """Return Accelerate's GradientState, or None if Accelerate is not imported or could not be patched."""
    if not has_wrapper(getattr(sys.modules.get("accelerate.accelerator"), "gather_object", None), on_gather):
        return None
    return sys.modules["accelerate.state"].GradientState()
