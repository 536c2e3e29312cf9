"""Find the operations for which the installed Pillow build produces different pixels than Go.

A C compiler may emit fused multiply-add instructions, which change the last bit of a result, and occasionally a
pixel. Go matches Pillow's Linux wheels, which use them on arm64 but not on x86-64. Another build may differ, or
use a different JPEG library. That is not an error, so there is no warning: Pillow runs the affected operations,
and Go runs the rest. Both _deferred and _native use this module.

Most arguments produce the same pixels regardless of rounding. The arguments below put many values exactly on a
rounding boundary, so that even one differently fused multiplication is detected.
tests/images/test_other_processor.py verifies this, with Go and Pillow on different CPU architectures.
"""

import importlib
import io
from collections.abc import Iterator
from typing import TYPE_CHECKING

import numpy

from .._imaging.report import Verdict
from .._imaging.runner import NativeRunner
from .request import Output, Request
from .specs import (
    BYTES_PER_PIXEL,
    ENHANCERS,
    ImageOperation,
    ImageSpec,
    Size,
    SourceImage,
    copy_from_core,
    pillow,
    replay,
)

if TYPE_CHECKING:
    from PIL.Image import Image

DECODING = "the decoding of JPEG files"

_SIZE = 67, 53  # width and height of the test images
_NEAREST = 0
_BILINEAR = 2
_BICUBIC = 3
_BOX = 4


def mismatched_ops(runner: NativeRunner) -> frozenset[str]:
    """Return the names of the operations for which Go and the installed Pillow produce different pixels.

    Errors from the Go process propagate to the caller.
    """
    names = runner.verdict("the rounding of Pillow", lambda: _compare(runner)).difference
    return frozenset(names.split(", ") if names else ())


def name_of(operation: ImageOperation) -> str:
    """Return the name that identifies operation when Go's results are compared with Pillow's.

    Nearest-neighbor sampling has a separate name, since it shares no arithmetic with the other filters.
    """
    op, args, _ = operation
    is_nearest = (op == "resize" and args[2] == _NEAREST) or (op == "affine" and args[8] == _NEAREST)
    return f"nearest {op}" if is_nearest else op


def reason(name: str) -> str:
    """Return the message explaining that the named operation runs in Pillow because Go's pixels differ."""
    return f"this Pillow build and the native implementation produce different pixels for {name}"


def _compare(runner: NativeRunner) -> Verdict:
    for module in "Image", "ImageEnhance", "ImageFilter", "ImageOps":
        importlib.import_module(f"PIL.{module}")
    specs = list(_test_specs(runner))
    sizes = [BYTES_PER_PIXEL[spec.mode] * spec.size[0] * spec.size[1] for spec in specs]
    buffers = runner.engine.pack([bytes(size) for size in sizes])
    by_source: dict[SourceImage, list[Output]] = {}
    for spec, buffer in zip(specs, buffers):
        by_source.setdefault(spec.source, []).append(Output(spec, "image", b"", buffer))
    request = Request(runner, by_source)
    refused = {
        (refusal["Source"], refusal["Result"]) for refusal in runner.engine.compute(request.fields, request.buffers)
    }

    names = set()
    for i, (source, outputs) in enumerate(by_source.items()):
        images = replay(source, [output.spec.operations for output in outputs])
        for k, (output, expected) in enumerate(zip(outputs, images)):
            if (i, k) not in refused and expected._new(output.core()).tobytes() != expected.tobytes():
                names.add(name_of(output.spec.operations[0]) if output.spec.operations else DECODING)
    return Verdict(", ".join(sorted(names)), is_compared=False)


def _test_specs(runner: NativeRunner) -> Iterator[ImageSpec]:
    """Yield the test cases: one that only decodes a JPEG file, and one per operation on a noise image."""
    width, height = _SIZE
    noise = numpy.random.RandomState(0).randint(10, 240, (height, width, 3), "uint8")
    noise[..., 1] = noise[..., 1] // 60 * 60  # with few levels, more interpolated values are whole numbers
    picture = pillow().fromarray(noise)

    file = io.BytesIO()
    picture.save(file, "JPEG")
    yield ImageSpec(SourceImage(file.getvalue(), "RGB", _SIZE), (), "RGB", _SIZE)

    spec = _spec_of(runner, picture)
    yield spec.then(ImageOperation("gray"), mode="L")
    for operation, size in _test_operations():
        yield spec.then(operation, size)
    # Stretching this range of levels gives different pixels in floating-point and in integer arithmetic.
    yield _spec_of(runner, pillow().fromarray(noise.clip(118, 237))).then(ImageOperation("autocontrast"))


def _spec_of(runner: NativeRunner, picture: Image) -> ImageSpec:
    pixels = runner.engine.buffer(BYTES_PER_PIXEL["RGB"] * picture.width * picture.height)
    copy_from_core(picture.im, pixels.array)
    return ImageSpec(SourceImage(pixels, "RGB", picture.size), (), "RGB", picture.size)


def _test_operations() -> Iterator[tuple[ImageOperation, Size]]:
    """Yield the image operations to test, each with the size of its output."""
    for op in ENHANCERS:
        for factor in 0.3, 1.7:
            yield ImageOperation(op, (factor,)), _SIZE
    yield ImageOperation("autocontrast"), _SIZE
    yield ImageOperation("equalize"), _SIZE
    yield ImageOperation("hue", (51,)), _SIZE
    yield ImageOperation("gaussian_blur", (1.82925, 1.82925)), _SIZE
    for resample in range(6):
        yield ImageOperation("resize", (81, 19, resample)), (81, 19)
    # These arguments put pixel centers exactly on the edges of the box filter.
    yield (ImageOperation("resize", (10, 57, _BOX, 9, 6, 40, 53)), (10, 57))
    for matrix in (0.6, -0.2, 0.3, 0.2, 0.6, 0.1), (1 / 3, 0, 0, 0, 1 / 3, 0):
        for resample in _NEAREST, _BILINEAR, _BICUBIC:
            yield ImageOperation("affine", (*_SIZE, *matrix, resample, 0, 0, 0)), _SIZE
