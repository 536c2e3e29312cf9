"""Copy batches to a GPU in two stages: an upload in the background, and a hand-over to the training loop's stream."""

from collections.abc import Hashable
from functools import cache, partial
from typing import TYPE_CHECKING, Any, NamedTuple

from .attributes import find_tensors
from .image_bytes import with_float_images
from .memory import Gathered, is_plain, size_class
from .moving import BatchMove, MoveHistory, moves_itself
from .pinning import copying_thread, pin_leaf

if TYPE_CHECKING:
    from concurrent.futures import ThreadPoolExecutor

    import torch

# The number of batches by which the training loop may run ahead of the GPU. PyTorch keeps a batch's memory reserved
# until the GPU has caught up, so a loop that never reads a result would otherwise fill the GPU.
_MAX_QUEUED_STEPS = 3


def is_gpu(device: Any) -> bool:
    """Report whether a loader's device argument, which may be None, names a GPU. This does not initialize CUDA."""
    if device is None:
        return False
    import torch

    return torch.device(device).type == "cuda"


class _Upload(NamedTuple):
    """A batch whose plain tensors are on their way to the GPU."""

    batch: Any
    regions: list[torch.Tensor]  # the GPU memory of those tensors
    done: torch.cuda.Event
    may_use_pinned_input: bool  # whether other tensors may be in memory that the program has pinned itself


class GpuCopier:
    """Copies batches to a GPU on a separate CUDA stream. A device without an index means the current GPU."""

    def __init__(self, device: torch.device, history: MoveHistory) -> None:
        import torch

        if not torch.cuda.is_available():
            raise RuntimeError(
                f'Cannot move batches to device="{device}", because torch.cuda.is_available() is False. '
                'Check your GPU driver and PyTorch build, or pass device="cpu".'
            )
        self._gpu = torch.device("cuda", torch.cuda.current_device() if device.index is None else device.index)
        self._copies = _copy_stream(self._gpu.index)
        self._history = history

    def new_thread(self) -> ThreadPoolExecutor:
        """Return a background thread on which to call start."""
        import torch

        return copying_thread(partial(torch.cuda.set_device, self._gpu))

    def start(self, batch: Any) -> _Upload:
        """Start uploading a batch's plain tensors from a pinned copy, and pin the rest. Any thread may call this."""
        import torch

        with torch.cuda.device(self._gpu):  # pinning would otherwise create a context on the thread's current GPU
            gathered = Gathered(batch, moves_itself, _allocation_key)
            may_use_pinned_input = any(map(self._may_be_pinned, filter(moves_itself, gathered.outside)))
            with torch.cuda.stream(self._copies):
                for block in gathered.blocks.values():
                    block.move(self._gpu)
                # A container may read the tensors that it is given, which is safe only on this stream.
                batch = gathered.batch(pin_leaf)
            regions = [region for block in gathered.blocks.values() for region in block.regions]
            return _Upload(batch, regions, self._copies.record_event(), may_use_pinned_input)

    def finish(self, upload: _Upload) -> Any:
        """Make the calling thread's CUDA stream wait for an upload, and return the whole batch on the GPU.

        The program may overwrite the batch's original memory once this method has returned.
        """
        import torch

        stream = torch.cuda.current_stream(self._gpu)
        self._limit_queued_steps(stream)
        stream.wait_event(upload.done)
        for region in upload.regions:
            region.record_stream(stream)  # or a later batch could overwrite it before the loop's work on it is done
        # On the loop's stream, the floats need no record_stream, and the batch that is copied ahead stays small.
        batch = with_float_images(upload.batch)
        # Other objects hide their memory from record_stream, so they move on the loop's stream.
        move = BatchMove(self._gpu, self._history, partial(_call_to, gpu=self._gpu))
        batch = move.run(batch)
        if upload.may_use_pinned_input or any(map(_is_pinned, move.attribute_tensors)):
            stream.synchronize()  # the GPU reads pinned memory later, by which time the program may have refilled it
        return batch

    def _may_be_pinned(self, leaf: object) -> bool:
        """Report whether an object has a pinned tensor. One that is too large to search is assumed to have one."""
        if type(leaf) in self._history.uninspected_types:
            return True
        found = find_tensors(leaf)
        if not found.is_complete:
            self._history.uninspected_types.add(type(leaf))
        return not found.is_complete or any(map(_is_pinned, found.tensors))

    def _limit_queued_steps(self, stream: torch.cuda.Stream) -> None:
        """Mark the end of the work that the loop has queued so far, and wait if the GPU is too far behind."""
        import torch

        steps = self._history.step_events
        # Waiting for a blocking event puts the thread to sleep. With the default kind, it would keep a core busy.
        steps.append(stream.record_event(torch.cuda.Event(blocking=True)))  # type: ignore[no-untyped-call]
        while len(steps) > _MAX_QUEUED_STEPS:
            oldest = steps.popleft()
            if not oldest.query():
                oldest.synchronize()


@cache
def _copy_stream(gpu: int) -> Any:
    """Return the one stream for copies to a GPU. PyTorch caches memory by stream, so more would reserve more."""
    import torch

    return torch.cuda.Stream(gpu)  # type: ignore[no-untyped-call]


def _allocation_key(leaf: Any) -> Hashable:
    return size_class(leaf) if is_plain(leaf) else None


def _is_pinned(tensor: torch.Tensor) -> bool:
    return tensor.is_cpu and tensor.is_pinned()


def _call_to(leaf: Any, gpu: torch.device) -> Any:
    import torch

    if hasattr(leaf, "record_stream") or isinstance(leaf, torch.nn.utils.rnn.PackedSequence):
        return leaf.to(gpu, non_blocking=True)
    return leaf.to(gpu)  # the user's method may have no other parameter
