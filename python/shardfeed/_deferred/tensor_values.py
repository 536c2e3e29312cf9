"""The values of pending tensors: what Go must compute for them, and how the result becomes a tensor.

As in torch, a tensor is a View of a Storage, and all views of a storage see each other's changes. Both have pieces
(pieces.py). A storage's pieces describe how to fill its memory. A view's pieces describe how to fill a copy of it, so
that a storage which is only copied is never computed.
"""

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
from .pieces import Digit, Digits, Piece, Shape, whole_piece, with_strides
from .recording import Deferred, Recording
from .request import PIXEL_STRIDE, Axis, Output
from .specs import ImageOperation, ImageSpec, Size, SourceImage
from .tables import LookupTable

CPU = torch.device("cpu")

_HUGE_PAGE_THRESHOLD = 4 << 20  # tensors of at least this many bytes use huge pages
_CHANNEL, _Y, _X = range(3)  # the axes of an ImagePart
_FLIPS = {_X: ImageOperation("transpose", (0,)), _Y: ImageOperation("transpose", (1,))}


@dataclass(eq=False)
class ImagePart:
    """A deferred image that supplies channels × height × width values to a tensor, via a lookup table.

    It belongs to exactly one Storage, and is shared by that storage's views.
    """

    spec: ImageSpec
    table: LookupTable


def image_piece(spec: ImageSpec, table: LookupTable) -> Piece:
    """Return a Piece (tensor region) that covers the whole image described by spec, mapped through table."""
    return Piece(ImagePart(spec, table), (0, 0, 0), (0, 0, 0), _image_digits(spec.mode, spec.size))


@functools.lru_cache(256)
def _image_digits(mode: str, size: Size) -> tuple[Digits, ...]:
    return whole_piece(None, (len(mode), size[1], size[0])).digits


def is_whole_image(piece: Piece) -> bool:
    """Return whether piece is exactly one whole image, laid out as CHW in the last three dimensions."""
    part = piece.part
    return (
        type(part) is ImagePart
        and piece.digits[-3:] == _image_digits(part.spec.mode, part.spec.size)
        and not any(piece.digits[:-3])
    )


def copy_piece(piece: Piece) -> Piece:
    """Return a copy of the tensor region piece for use in a different Storage.

    Its image is cropped to the pixels that the region uses, and flipped if the region reads them backwards.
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


def inference_mode(enabled: bool) -> AbstractContextManager[object]:
    """Return a context manager that turns torch's inference mode on or off, unless it is already so."""
    return nullcontext() if torch.is_inference_mode_enabled() == enabled else torch.inference_mode(enabled)


class _Outputs(list[Output]):
    """The Outputs for the images in one tensor. memory is the whole buffer that they are written into."""

    memory: Array


class Storage(Deferred):
    """The lazily computed memory of a dense tensor. Its computed value is a one-dimensional tensor."""

    def __init__(
        self, recording: Recording, shape: Shape, strides: Shape, dtype: torch.dtype, pieces: Sequence[Piece]
    ) -> None:
        self.recording = recording
        self.strides = strides
        self.size = math.prod(shape)
        self.dtype = dtype
        self.pieces = pieces
        self.is_inference = torch.is_inference_mode_enabled()
        # A worker's batch is sent to the training loop in the shared memory that Go wrote to. Other tensors are
        # copied out of it, since user code may keep or modify them.
        self.keeps_buffer = recording.is_collating and recording.runner.is_worker()

    @property
    def source(self) -> SourceImage | None:  # type: ignore[override]
        """The source image if this storage contains exactly one image, or else None."""
        parts = self.image_parts()
        return parts[0].spec.source if len(parts) == 1 else None

    def image_parts(self) -> list[ImagePart]:
        """Return the deferred images in this storage, skipping regions that come from regular tensors."""
        return [piece.part for piece in self.pieces if type(piece.part) is ImagePart]

    def is_similar_to(self, other: Deferred) -> bool:
        return type(other) is Storage and other.dtype is self.dtype and len(other.strides) == len(self.strides)

    def compaction_job(self) -> Deferred | None:
        parts = [
            part for part in self.image_parts() if part.spec.operations or not isinstance(part.spec.source.data, Buffer)
        ]
        return _CompactionJob(self.recording, parts) if parts else None

    def outputs(self) -> list[Output]:
        item_size = self.dtype.itemsize
        buffer = self.recording.buffer(self.size * item_size)
        outputs = _Outputs()
        outputs.memory = buffer.array
        for piece in self.pieces:
            part = piece.part
            first = sum([start * stride for start, stride in zip(piece.starts, self.strides)])
            if type(part) is not ImagePart:
                self._copy_tensor_piece(buffer.array, first, piece)
                continue
            form, axes, span = _output_layout(piece.digits, self.strides, part.spec.mode, part.spec.size)
            channel, y, x = piece.origin
            origin = channel + PIXEL_STRIDE * (x + y * part.spec.size[0])
            outputs.append(
                Output(
                    part.spec, form, part.table.content, buffer.slice(first * item_size, span * item_size), origin, axes
                )
            )
        return outputs

    def _copy_tensor_piece(self, memory: Array, first: int, piece: Piece) -> None:
        """Copy piece, a region that comes from a regular tensor, into memory at element offset first.

        This uses numpy, because torch would wake up its thread pool.
        """
        kind = f"u{self.dtype.itemsize}"
        strides = piece.part.stride()
        origin = sum([index * stride for index, stride in zip(piece.origin, strides)])
        axes = [
            Axis(digit.length, digit.step * strides[digit.axis], stride)
            for digit, stride in with_strides(piece.digits, self.strides)
        ]
        Axis.copy(memory.view(kind)[first:], piece.part.view(-1).view(torch.uint8).numpy().view(kind), origin, axes)

    def build_value(self, outputs: list[Output]) -> torch.Tensor:
        assert isinstance(outputs, _Outputs)
        with inference_mode(self.is_inference):
            if self.keeps_buffer and outputs[0].buffer.location is not None:
                return torch.from_numpy(outputs.memory).view(self.dtype)
            tensor = torch.empty(self.size, dtype=self.dtype, device="cpu")
            size = outputs.memory.nbytes
            if size >= _HUGE_PAGE_THRESHOLD:
                _advise_huge_pages(tensor.data_ptr(), size)
            # Copying with torch would wake up its thread pool, and going through numpy would make resize_ fail.
            ctypes.memmove(tensor.data_ptr(), outputs.memory.ctypes.data, size)
            return tensor


def _advise_huge_pages(address: int, size: int) -> None:
    """Ask Linux to back the memory range with huge pages, as numpy does for large arrays.

    Otherwise, the page faults take longer than copying data into the memory.
    """
    if is_linux() and hasattr(mmap, "MADV_HUGEPAGE"):
        skipped = -address % mmap.PAGESIZE
        whole_pages = (size - skipped) // mmap.PAGESIZE * mmap.PAGESIZE
        ctypes.CDLL(None).madvise(ctypes.c_void_p(address + skipped), ctypes.c_size_t(whole_pages), mmap.MADV_HUGEPAGE)


@functools.lru_cache(256)
def _output_layout(
    digits: tuple[Digits, ...], strides: Shape, mode: str, size: Size
) -> tuple[str, tuple[Axis, ...], int]:
    """Work out how Go should write an image region into a tensor with the given strides.

    digits are the region's index loops, and mode and size describe the image. Return the output format ("planes",
    "interleaved" or "strided"), the copy loops for the strided format, and the number of tensor elements spanned.
    """
    steps = 1, PIXEL_STRIDE * size[0], PIXEL_STRIDE
    axes: list[Axis] = []
    for digit, stride in sorted(with_strides(digits, strides), key=lambda entry: entry[1]):
        axis = Axis(digit.length, digit.step * steps[digit.axis], stride)
        if axes and (axis.source, axis.target) == (axes[0].length * axes[0].source, axes[0].length * axes[0].target):
            axes[0] = axes[0]._replace(length=axes[0].length * axis.length)
        else:
            axes.insert(0, axis)
    span = 1 + sum((axis.length - 1) * axis.target for axis in axes)
    pixels = size[0] * size[1]
    if axes == ([(pixels, PIXEL_STRIDE, 1)] if mode == "L" else [(3, 1, pixels), (pixels, PIXEL_STRIDE, 1)]):
        return "planes", (), span
    if mode == "RGB" and axes == [(pixels, PIXEL_STRIDE, 3), (3, 1, 1)]:
        return "interleaved", (), span
    return "strided", tuple(axes), span


class _CompactionJob(Deferred):
    """A job that computes a lazy tensor's images early, so that their original sources can be freed.

    The 8-bit results become the new sources, and the tensor stays lazy. They take less memory than floats, and Go
    can still write them directly into the stacked batch.
    """

    def __init__(self, recording: Recording, parts: list[ImagePart]) -> None:
        super().__init__(recording)
        self._parts = parts

    def outputs(self) -> list[Output]:
        return [Output.from_spec(part.spec, self.recording.buffer) for part in self._parts]

    def build_value(self, outputs: list[Output]) -> bool:
        for part, output in zip(self._parts, outputs):
            part.spec = self.recording.spec_from_output(output)
        return True


class View:
    """A strided view of a lazily computed Storage. It describes the contents of a pending tensor.

    pieces maps regions of the view to their source images. If it is None, the mapping is unknown, and copying the
    view requires computing the storage.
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
    def with_new_storage(
        cls, recording: Recording, shape: Shape, strides: Shape, dtype: torch.dtype, pieces: Sequence[Piece]
    ) -> View:
        """Create a dense Storage from pieces, and return a View of all of it.

        The images in pieces must not belong to any other Storage.
        """
        return cls(Storage(recording, shape, strides, dtype, pieces), shape, strides, 0, pieces)

    def miniature(self) -> Miniature | None:
        """Return a scaled-down version of this view's layout for predicting strides, or None if unsupported."""
        return miniature_of(self.shape, self.strides, self.dtype)

    def get(self, call: str) -> torch.Tensor:
        """Return the view as a regular tensor, computing its storage first if necessary.

        call names the function that needs the values, for statistics.
        """
        if self._value is None:
            memory = self.storage.get(call)
            with inference_mode(self.storage.is_inference):
                self._value = memory.as_strided(self.shape, self.strides, self.offset).detach()
        return self._value
