"""Record calls to the image decoders of torchvision and torchcodec.

Decoding a plain JPEG file returns a pending tensor whose source is the file.

decode_image and decode_jpeg check their arguments, may warn, and then call a torch operator. The handler passes
them the file's bytes as a Tensor subclass, whose __torch_function__ intercepts that operator. Everything else
therefore runs as usual, in every version of the libraries.
"""

import sys
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

import torch

from .._imaging.interception import thread
from . import jpeg, tensor_check, tensors
from .recording import Recording
from .specs import ImageOperation, ImageSpec, SourceImage, is_supported_size, tensor_to_image
from .tensor_arithmetic import is_plain

if TYPE_CHECKING:
    from PIL.Image import Image

_UNCHANGED, _GRAY, _RGB = 0, 1, 3  # values of ImageReadMode


class _EncodedFile(torch.Tensor):
    """A tensor of encoded image bytes that intercepts the torch operator that would decode them."""

    @classmethod
    def __torch_function__(
        cls, function: Callable[..., object], types: object, args: Sequence[Any] = (), kwargs: Any = None
    ) -> Any:
        with tensors.without_subclass_hooks():
            args = list(map(_unwrap_files, args))
        name = str(function)
        spec = None
        if name in ("image.decode_image", "image.decode_jpeg") and len(args) == 3 and not kwargs:
            spec = _spec_for_file(thread.recording, _by_torchvision, *args)
        elif name == "torchcodec_ns.decode_jpeg.default" and len(args) == 2 and not kwargs:
            spec = _spec_for_file(thread.recording, _by_torchcodec, args[0], args[1], applies_exif=True)
        return (
            function(*args, **kwargs or {})
            if spec is None
            else tensors.from_spec(thread.recording, spec, _to_decoder_layout)
        )


def _unwrap_files(argument: Any) -> Any:
    """Convert an _EncodedFile argument back to a plain tensor, and return other values unchanged.

    Lists are converted item by item, because the GPU decoder takes a list of files.
    """
    if type(argument) is list:
        return list(map(_unwrap_files, argument))
    return argument.as_subclass(torch.Tensor) if type(argument) is _EncodedFile else argument


def decode(recording: Recording, original: Callable[..., object], data: Any, *args: object, **kwargs: object) -> object:
    """Call original (decode_image or decode_jpeg) on data, deferring the decoding if possible.

    data is the encoded file, or a path if original accepts one. Return NotImplemented if the caller should run
    original normally instead.
    """
    if recording.cost.is_hopeless() or not tensors.can_defer_tensors():
        return NotImplemented
    if type(data) not in (list, tuple) and "_source_to_tensor" in original.__globals__:  # torchcodec also takes bytes
        data = original.__globals__["_source_to_tensor"](data)
    elif not isinstance(data, torch.Tensor) and "read_file" in original.__code__.co_names:
        data = sys.modules["torchvision.io.image"].read_file(str(data))
    if type(data) is not torch.Tensor or not is_plain(data):
        return NotImplemented
    is_byte_vector = data.dtype is torch.uint8 and data.stride() == (1,)
    if not is_byte_vector:
        return NotImplemented
    return original(data.as_subclass(_EncodedFile), *args, **kwargs)


def _spec_for_file(
    recording: Recording, decoder: Callable[[bytes], Image], data: torch.Tensor, mode: object, applies_exif: object
) -> ImageSpec | None:
    """Return an ImageSpec for the encoded file in data, or None if the library should decode it.

    A file is accepted only if Go is certain to produce the same pixels as decoder. mode is the requested
    ImageReadMode, and applies_exif is whether the library would apply the EXIF orientation.
    """
    file = data.numpy().tobytes() if data[:2].tolist() == list(jpeg.START) else b""
    frame = jpeg.parse_frame(file)
    if frame is None or not _is_supported_jpeg(file, frame):
        recording.refused = "a file passed to decode_image is not a plain JPEG file, so the original library decoded it"
        return None
    if type(applies_exif) is not bool or (applies_exif and not frame.is_upright):
        return None
    if mode not in (_UNCHANGED, _RGB) and (mode, frame.mode) != (_GRAY, "L"):
        return None
    if not recording.can_defer_file(frame.size) or not tensor_check.matches_decoder(recording.runner, decoder):
        return None
    recording.reserve_source_bytes(len(file))
    recording.cost.add_file(frame.size)
    spec = ImageSpec(SourceImage(file, frame.mode, frame.size, decoder), (), frame.mode, frame.size)
    return spec.then(ImageOperation("rgb"), mode="RGB") if (mode, frame.mode) == (_RGB, "L") else spec


def _is_supported_jpeg(file: bytes, frame: jpeg.Frame) -> bool:
    """Return whether a JPEG file has supported dimensions and is certain to decode without an error."""
    has_supported_size = is_supported_size(frame.size) and min(frame.size) >= 2
    return has_supported_size and jpeg.will_load(file, frame.mode, frame.size)


def _by_torchcodec(file: bytes) -> Image:
    return tensor_to_image(
        torch.ops.torchcodec_ns.decode_jpeg(torch.frombuffer(bytearray(file), dtype=torch.uint8), _UNCHANGED)
    )


def _by_torchvision(file: bytes) -> Image:
    return tensor_to_image(
        torch.ops.image.decode_jpeg(torch.frombuffer(bytearray(file), dtype=torch.uint8), _UNCHANGED, False)
    )


def _to_decoder_layout(image: Image) -> torch.Tensor:
    """Convert image to a CHW uint8 tensor with the same strides as the output of torch's JPEG decoders."""
    return (
        torch.frombuffer(bytearray(image.tobytes()), dtype=torch.uint8)
        .view(image.height, image.width, -1)
        .permute(2, 0, 1)
    )
