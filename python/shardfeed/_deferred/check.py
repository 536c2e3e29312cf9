"""A self-check that compares each kind of operation in Go and Pillow before any image is deferred."""

import io
import sys
from collections.abc import Callable
from typing import Any

import numpy

from .._base.hints import Sample
from .._imaging.interception import recording_into
from .._imaging.runner import NativeRunner
from .recording import Recording
from .specs import ENHANCERS, has_torchvision, pillow

ImageCall = Callable[[Any], Sample]  # takes a Pillow image

SIZE = 67, 53  # width and height of the test images


def difference(runner: NativeRunner, mismatched_ops: frozenset[str], calls: dict[str, ImageCall] | None = None) -> str:
    """Run test calls with and without deferral, and describe the first mismatch, or return "".

    The library functions must already be intercepted (see interception.diverting). calls defaults to a set of
    Pillow and torchvision calls. mismatched_ops names the operations that are known to differ in Go, and must run
    in Pillow.
    """
    calls = calls or {**_pillow_calls(), **(_torchvision_calls() if has_torchvision() else {})}
    with recording_into(None):
        pictures = files()
        usual = _run_calls(calls, pictures)
    recording = Recording(runner, lambda: "")
    recording.mismatched_ops = mismatched_ops
    recording.cost.force_recording()  # otherwise the later calls would compare Pillow with itself
    with recording_into(recording):
        try:
            deferred = _run_calls(calls, pictures)
            recording.convert_untracked = (
                None  # the cleanup would mistake the user's pending tensors for untracked ones
            )
            recording.finish()
        except Exception as error:
            return f"the native implementation raised {type(error).__name__}, but Pillow did not: {error}"
    with recording_into(None):
        return next(
            (
                name
                for (name, ours), (_, theirs) in zip(deferred, usual)
                if _comparison_key(ours) != _comparison_key(theirs)
            ),
            "",
        )


def files() -> list[bytes]:
    """Return two JPEG test files with metadata, one RGB and one grayscale."""
    colors = numpy.random.RandomState(0).randint(10, 240, (13, 17, 3), "uint8")
    picture = pillow().fromarray(colors).resize(SIZE)
    files = []
    for image in picture, picture.convert("L"):
        file = io.BytesIO()
        image.save(file, "JPEG", dpi=(100, 100))
        files.append(file.getvalue())
    return files


def _run_calls(calls: dict[str, ImageCall], files: list[bytes]) -> list[tuple[str, Sample]]:
    pictures = [pillow().open(io.BytesIO(file)).copy() for file in files]
    results = [
        (f"{name} in mode {picture.mode}", call(picture)) for picture in pictures for name, call in calls.items()
    ]
    for picture in pictures:  # test the round trip from a spec to pixels and back
        ordinary = pillow().frombytes(picture.mode, picture.size, picture.copy().tobytes())
        results.append((f"tobytes and frombytes in mode {picture.mode}", ordinary.resize((90, 90))))
    return results


def _comparison_key(value: Sample) -> tuple[object, ...]:
    """Return a tuple of the metadata and bytes of an image, array or tensor, for exact comparison."""
    if isinstance(value, pillow().Image):
        return type(value), value.mode, value.size, value.info, value.tobytes()
    if isinstance(value, numpy.ndarray):
        return type(value), value.dtype, value.shape, value.strides, value.tobytes()
    return type(value), value.dtype, value.shape, value.stride(), value.numpy().tobytes()


def _pillow_calls() -> dict[str, ImageCall]:
    ops = pillow("ImageOps")

    def resize(size: tuple[int, int], resample: int) -> ImageCall:
        return lambda image: image.resize(size, resample)

    def rotate(resample: int) -> ImageCall:
        return lambda image: image.rotate(17, resample, expand=True, fillcolor=(1, 2, 3) if image.mode == "RGB" else 4)

    def enhance(name: str, factor: float) -> ImageCall:
        return lambda image: getattr(pillow("ImageEnhance"), name)(image).enhance(factor)

    def paste(image: Any) -> Sample:
        canvas = pillow().new(image.mode, (60, 110), "teal")
        canvas.paste(image, (-3, 20))
        return canvas

    return {
        **{
            f"resize to {size} with filter {resample}": resize(size, resample)
            for size in ((81, 60), (60, 19))
            for resample in range(6)
        },
        **{f"rotate with filter {resample}": rotate(resample) for resample in (0, 2, 3)},
        **{f"{name} by {factor}": enhance(name, factor) for name in ENHANCERS.values() for factor in (0.3, 1.7)},
        "convert": lambda image: image.convert("L").convert("RGB"),
        "crop": lambda image: image.crop((-2, 3, 40, 60)),
        "transpose": lambda image: ops.mirror(image.rotate(90, expand=True)),
        "GaussianBlur": lambda image: image.filter(pillow("ImageFilter").GaussianBlur(1.3)),
        "fit": lambda image: ops.fit(image, (30, 30)),
        "expand": lambda image: ops.expand(image, 2),
        "paste": paste,
        "autocontrast": ops.autocontrast,
        "equalize": ops.equalize,
        "solarize": ops.solarize,
    }


def _torchvision_calls() -> dict[str, ImageCall]:
    functions = sys.modules["torchvision.transforms.functional"]
    stack = sys.modules["torch"].stack
    return {
        "adjust_hue": lambda image: functions.adjust_hue(image, 0.2),
        "rgb_to_grayscale": lambda image: functions.rgb_to_grayscale(image, 3),
        "normalize": lambda image: functions.normalize(functions.to_tensor(image), [0.4], [0.3]),
        "convert_image_dtype": lambda image: functions.convert_image_dtype(functions.pil_to_tensor(image)),
        "stack": lambda image: stack([functions.pil_to_tensor(image), functions.pil_to_tensor(image.transpose(0))]),
    }
