"""The values of pending tensors: what Go must compute for them, and how the result becomes a tensor.

As in torch, a tensor is a View of a Storage, and all views of a storage see each other's changes. Both have pieces
(pieces.py). A storage's pieces describe how to fill its memory. A view's pieces describe how to fill a copy of it, so
that a storage which is only copied is never computed.
"""

from __future__ import annotations

import ctypes
import functools
import math
import mmap
from collections.abc import Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass

import torch

from .._base.hints import Array
from .._base.system import is_linux
from .._imaging.engine import Buffer
from .miniatures import Miniature, miniature_of
from .pieces import Digit, Digits, Piece, Shape, whole, with_strides
from .recording import Deferred, Recording
from .request import PIXEL, Axis, Output
from .specs import ImageOperation, ImageSpec, Size, SourceImage
from .tables import LookupTable

CPU = torch.device("cpu")

_HUGE = 4 << 20  # bytes from which a tensor gets huge pages
_CHANNEL, _Y, _X = range(3)  # the axes of an ImagePart
_FLIPS = {_X: ImageOperation("transpose", (0,)), _Y: ImageOperation("transpose", (1,))}


@dataclass(eq=False)
class ImagePart:
    """An image as channels × height × width values.

    One storage owns the image, and its views share it. All other parts are ordinary tensors.
    """

    spec: ImageSpec
    table: LookupTable


def image_piece(spec: ImageSpec, table: LookupTable) -> Piece:
    """Return the piece of a whole image."""
    return Piece(ImagePart(spec, table), (0, 0, 0), (0, 0, 0), _image_digits(spec.mode, spec.size))


@functools.lru_cache(256)
def _image_digits(mode: str, size: Size) -> tuple[Digits, ...]:
    return whole(None, (len(mode), size[1], size[0])).digits


def is_whole_image(piece: Piece) -> bool:
    """Report whether a piece is all of one image, in its last three dimensions."""
    part = piece.part
    return (
        type(part) is ImagePart
        and piece.digits[-3:] == _image_digits(part.spec.mode, part.spec.size)
        and not any(piece.digits[:-3])
    )


def copied(piece: Piece) -> Piece:
    """Return a piece for use in a different storage.

    The image is cropped to the pixels that the piece uses, and flipped if the piece reads them backwards.
    """
    part = piece.part
    if type(part) is not ImagePart:
        return piece
    spec = part.spec
    if is_whole_image(piece):
        return Piece(ImagePart(spec, part.table), piece.origin, piece.starts, piece.digits)
    low = list(piece.origin)
    high = list(piece.origin)
    for digits in piece.digits:
        for length, axis, step in digits:
            (high if step > 0 else low)[axis] += (length - 1) * step
    size = high[_X] + 1 - low[_X], high[_Y] + 1 - low[_Y]
    if size != spec.size:
        spec = spec.then(ImageOperation("crop", (low[_X], low[_Y], high[_X] + 1, high[_Y] + 1)), size)
    origin = list(piece.origin)
    signs = [1, 1, 1]
    for axis, flip in _FLIPS.items():
        if origin[axis] == high[axis] != low[axis]:
            spec = spec.then(flip)
            signs[axis] = -1
            origin[axis] = 0
        else:
            origin[axis] -= low[axis]
    forwards = tuple(
        [tuple([Digit(length, axis, step * signs[axis]) for length, axis, step in digits]) for digits in piece.digits]
    )
    return Piece(ImagePart(spec, part.table), tuple(origin), piece.starts, forwards)


def inference_mode(is_on: bool) -> AbstractContextManager[object]:
    """Return a context in which new tensors are for inference, or aren't."""
    return nullcontext() if torch.is_inference_mode_enabled() == is_on else torch.inference_mode(is_on)


class _Outputs(list[Output]):
    """The images of a storage, and all of its memory."""

    memory: Array


class Storage(Deferred):
    """The memory of a dense tensor. Its value is a tensor of one dimension."""

    def __init__(
        self, recording: Recording, shape: Shape, strides: Shape, dtype: torch.dtype, pieces: Sequence[Piece]
    ) -> None:
        self.recording = recording
        self.strides = strides
        self.size = math.prod(shape)
        self.dtype = dtype
        self.pieces = pieces
        self.is_inference = torch.is_inference_mode_enabled()
        # A worker's batch goes to the loop in Go's memory. Other tensors own theirs, since they may be kept or changed.
        self.has_memory = recording.is_collating and recording.runner.is_worker()

    @property
    def source(self) -> SourceImage | None:  # type: ignore[override]
        """The source, if the storage has a single image."""
        parts = self.image_parts()
        return parts[0].spec.source if len(parts) == 1 else None

    def image_parts(self) -> list[ImagePart]:
        """Return the parts that Go computes."""
        return [piece.part for piece in self.pieces if type(piece.part) is ImagePart]

    def is_like(self, other: Deferred) -> bool:
        return type(other) is Storage and other.dtype is self.dtype and len(other.strides) == len(self.strides)

    def relief(self) -> Deferred | None:
        parts = [
            part for part in self.image_parts() if part.spec.operations or not isinstance(part.spec.source.data, Buffer)
        ]
        return _NewSources(self.recording, parts) if parts else None

    def outputs(self) -> list[Output]:
        width = self.dtype.itemsize
        buffer = self.recording.buffer(self.size * width)
        outputs = _Outputs()
        outputs.memory = buffer.array
        for piece in self.pieces:
            part = piece.part
            first = sum([start * stride for start, stride in zip(piece.starts, self.strides)])
            if type(part) is not ImagePart:
                self._fill(buffer.array, first, piece)
                continue
            form, axes, span = _layout(piece.digits, self.strides, part.spec.mode, part.spec.size)
            channel, y, x = piece.origin
            origin = channel + PIXEL * (x + y * part.spec.size[0])
            outputs.append(
                Output(part.spec, form, part.table.content, buffer.slice(first * width, span * width), origin, axes)
            )
        return outputs

    def _fill(self, memory: Array, first: int, piece: Piece) -> None:
        """Copy the piece of an ordinary tensor. numpy does it, since torch would wake its threads."""
        kind = f"u{self.dtype.itemsize}"
        strides = piece.part.stride()
        origin = sum([index * stride for index, stride in zip(piece.origin, strides)])
        axes = [
            Axis(digit.length, digit.step * strides[digit.axis], stride)
            for digit, stride in with_strides(piece.digits, self.strides)
        ]
        Axis.copy(memory.view(kind)[first:], piece.part.view(-1).view(torch.uint8).numpy().view(kind), origin, axes)

    def value_of(self, outputs: list[Output]) -> torch.Tensor:
        assert isinstance(outputs, _Outputs)
        with inference_mode(self.is_inference):
            if self.has_memory and outputs[0].buffer.location is not None:
                return torch.from_numpy(outputs.memory).view(self.dtype)
            tensor = torch.empty(self.size, dtype=self.dtype, device="cpu")
            size = outputs.memory.nbytes
            if size >= _HUGE:
                _ask_for_huge_pages(tensor.data_ptr(), size)
            # torch would wake its threads, and a copy through numpy would forbid resize_.
            ctypes.memmove(tensor.data_ptr(), outputs.memory.ctypes.data, size)
            return tensor


def _ask_for_huge_pages(address: int, size: int) -> None:
    """Treat the memory as numpy treats its large arrays. Otherwise, page faults take longer than the copy itself."""
    if is_linux() and hasattr(mmap, "MADV_HUGEPAGE"):
        skipped = -address % mmap.PAGESIZE
        whole_pages = (size - skipped) // mmap.PAGESIZE * mmap.PAGESIZE
        ctypes.CDLL(None).madvise(ctypes.c_void_p(address + skipped), ctypes.c_size_t(whole_pages), mmap.MADV_HUGEPAGE)


@functools.lru_cache(256)
def _layout(digits: tuple[Digits, ...], strides: Shape, mode: str, size: Size) -> tuple[str, tuple[Axis, ...], int]:
    """Return the form and the axes of the Output for a piece, and how many values it spans."""
    steps = 1, PIXEL * size[0], PIXEL
    axes: list[Axis] = []
    for digit, stride in sorted(with_strides(digits, strides), key=lambda entry: entry[1]):
        axis = Axis(digit.length, digit.step * steps[digit.axis], stride)
        if axes and (axis.source, axis.target) == (axes[0].length * axes[0].source, axes[0].length * axes[0].target):
            axes[0] = axes[0]._replace(length=axes[0].length * axis.length)
        else:
            axes.insert(0, axis)
    span = 1 + sum((axis.length - 1) * axis.target for axis in axes)
    pixels = size[0] * size[1]
    if axes == ([(pixels, PIXEL, 1)] if mode == "L" else [(3, 1, pixels), (pixels, PIXEL, 1)]):
        return "planes", (), span
    if mode == "RGB" and axes == [(pixels, PIXEL, 3), (3, 1, 1)]:
        return "interleaved", (), span
    return "strided", tuple(axes), span


class _NewSources(Deferred):
    """The images of a storage, which become their sources.

    They are smaller than floats, and Go can still fill the stacked tensor.
    """

    def __init__(self, recording: Recording, parts: list[ImagePart]) -> None:
        super().__init__(recording)
        self._parts = parts

    def outputs(self) -> list[Output]:
        return [Output.of_image(part.spec, self.recording.buffer) for part in self._parts]

    def value_of(self, outputs: list[Output]) -> bool:
        for part, output in zip(self._parts, outputs):
            part.spec = self.recording.spec_of_result(output)
        return True


class View:
    """The values of a pending tensor.

    pieces is None if their origin is unknown. In that case, making a copy computes the storage.
    """

    __slots__ = ("_value", "dtype", "ndim", "offset", "pieces", "shape", "storage", "strides")

    device = CPU
    is_cpu = True
    is_cuda = False

    def __init__(
        self, storage: Storage, shape: Shape, strides: Shape, offset: int, pieces: Sequence[Piece] | None
    ) -> None:
        self.storage = storage
        self.shape = torch.Size(shape)
        self.ndim = len(shape)
        self.strides = strides
        self.offset = offset
        self.dtype = storage.dtype
        self.pieces = pieces
        self._value: torch.Tensor | None = None

    @classmethod
    def of_new_storage(
        cls, recording: Recording, shape: Shape, strides: Shape, dtype: torch.dtype, pieces: Sequence[Piece]
    ) -> View:
        """Return a dense tensor. No other storage may have the images of its pieces."""
        return cls(Storage(recording, shape, strides, dtype, pieces), shape, strides, 0, pieces)

    def miniature(self) -> Miniature | None:
        """Return a small tensor for which torch chooses strides as for this one."""
        return miniature_of(self.shape, self.strides, self.dtype)

    def get(self, call: str) -> torch.Tensor:
        """Return the ordinary tensor. call is as in Deferred.get."""
        if self._value is None:
            memory = self.storage.get(call)
            with inference_mode(self.storage.is_inference):
                self._value = memory.as_strided(self.shape, self.strides, self.offset).detach()
        return self._value
