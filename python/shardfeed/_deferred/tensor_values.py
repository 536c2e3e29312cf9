"""The values of pending tensors: what Go must compute for one image or for a stack, and how the result becomes a tensor."""

from __future__ import annotations

import math
from collections.abc import Sequence
from contextlib import AbstractContextManager, nullcontext

import torch

from .._hints import Array
from .._imaging.engine import Buffer
from .._imaging.interception import thread
from .images import Pixels
from .recording import Deferred, Recording
from .request import Output
from .specs import ImageSpec
from .tables import LookupTable

CPU = torch.device("cpu")


class Values(Deferred):
    """The values of one or more pending tensors. Several share them if they would share memory, as after as_subclass."""

    device = CPU
    is_cpu = True
    is_cuda = False

    def __init__(self, recording: Recording, shape: tuple[int, ...], strides: tuple[int, ...], dtype: torch.dtype) -> None:
        super().__init__(recording)
        self.shape = torch.Size(shape)
        self.ndim = len(shape)
        self.strides = strides
        self.dtype = dtype
        self.is_inference = torch.is_inference_mode_enabled()

    def is_like(self, other: Deferred) -> bool:
        return type(other) is type(self)

    def nbytes(self) -> int:
        return math.prod(self.shape) * self.dtype.itemsize

    def tensor_in(self, memory: Array, copies: bool) -> torch.Tensor:
        """Return the ordinary tensor of some bytes."""
        with inference_mode(self.is_inference):
            if not copies:
                return torch.from_numpy(memory).view(self.dtype).view(self.shape).detach()
            tensor = torch.empty_strided(self.shape, self.strides, dtype=self.dtype, device="cpu")
            tensor.as_strided((tensor.numel(),), (1,)).view(torch.uint8).numpy()[:] = memory  # torch would wake its threads
            return tensor


def inference_mode(is_on: bool) -> AbstractContextManager[object]:
    """Return a context in which new tensors are for inference, or aren't."""
    return nullcontext() if torch.is_inference_mode_enabled() == is_on else torch.inference_mode(is_on)


class ImageValues(Values):
    """The values of one image."""

    def __init__(self, recording: Recording, spec: ImageSpec, table: LookupTable) -> None:
        width, height = spec.size
        super().__init__(recording, (len(spec.mode), height, width), table.strides(spec.size), table.dtype)
        self.spec = spec
        self.source = spec.source
        self.table = table

    def outputs(self) -> list[Output]:
        form = "interleaved" if self.table.is_interleaved else "planes"
        return [Output(self.spec, form, self.table.content, self.recording.buffer(self.nbytes()))]

    def value_of(self, outputs: list[Output]) -> torch.Tensor:
        return self.tensor_in(outputs[0].buffer.array, copies=True)

    def relief(self) -> Deferred | None:
        is_own_source = not self.spec.operations and isinstance(self.spec.source.data, Buffer)
        return None if is_own_source else _NewSource(self)


class _NewSource(Pixels):
    """The image of a pending tensor, which becomes its source. It is smaller than floats, and Go can still fill the stack."""

    def __init__(self, image: ImageValues) -> None:
        super().__init__(image.recording, image.spec)
        self._image = image

    def value_of(self, outputs: list[Output]) -> ImageSpec:
        spec = self._image.spec = self.recording.spec_of_result(outputs[0])
        self._image.source = spec.source
        return spec


class StackValues(Values):
    """The values of stacked images. Those that were computed already are in their rows of the buffer."""

    has_memory = True

    def __init__(self, recording: Recording, parts: Sequence[ImageValues | torch.Tensor]) -> None:
        channels, height, width = parts[0].shape
        strides = channels * height * width, height * width, width, 1
        super().__init__(recording, (len(parts), channels, height, width), strides, parts[0].dtype)
        self._buffer = recording.buffer(self.nbytes())
        # A worker's batch goes to the loop in this memory. Other tensors own theirs, since they may be kept or changed.
        self._is_batch = recording.is_collating and recording.runner.is_worker()
        self._outputs = []
        size = self.nbytes() // len(parts)
        for row, part in enumerate(parts):
            memory = self._buffer.slice(row * size, size)
            if isinstance(part, ImageValues):
                self._outputs.append(Output(part.spec, "planes", part.table.content, memory))
            else:
                memory.array[:] = part.contiguous().view(-1).view(torch.uint8).numpy()

    def outputs(self) -> list[Output]:
        if thread.recording is not self.recording:  # a fork mustn't write into its parent's memory, nor two threads into one
            return self._private_outputs()
        return self._outputs

    def _private_outputs(self) -> list[Output]:
        whole = Buffer(self._buffer.array.copy(), None)
        outputs = []
        for output in self._outputs:
            start = output.buffer.array.ctypes.data - self._buffer.array.ctypes.data
            outputs.append(Output(output.spec, output.form, output.table, whole.slice(start, output.buffer.array.nbytes)))
        return outputs

    def value_of(self, outputs: list[Output]) -> torch.Tensor:
        if outputs is self._outputs:
            return self.tensor_in(self._buffer.array, copies=not self._is_batch)
        whole = outputs[0].buffer.array.base  # the copy that _private_outputs has made
        assert whole is not None
        return self.tensor_in(whole, copies=True)
