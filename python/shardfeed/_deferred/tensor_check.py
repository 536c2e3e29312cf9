"""Compare Go with torch and torchvision, where their results depend on the machine or on how they were built.

torch rounds differently when resizing uint8 tensors without AVX2, and a decoder may use a different libjpeg than
Pillow. Neither is an error, so there is no warning: the library then runs that one call. Each comparison runs when a
reader first needs it.
"""

from collections.abc import Callable, Iterable

from .._imaging.interception import recording_into
from .._imaging.report import Verdict
from .._imaging.runner import NativeRunner
from . import check
from .images import DeferredBytes
from .recording import Recording
from .specs import TENSOR_FILTERS, ImageOperation, ImageSpec, SourceImage, replay

_SIZES = (224, 224), (81, 60), (60, 19), (13, 53), (67, 90), (5, 3)


def resize_matches_torch(runner: NativeRunner, mode: str) -> bool:
    """Return whether Go's resize exactly matches torch's interpolate with the given interpolation mode."""

    def specs() -> Iterable[ImageSpec]:
        for spec in _test_images(None):
            yield from (
                spec.then(ImageOperation("tensor_resize", (*size, TENSOR_FILTERS[mode])), size) for size in _SIZES
            )

    return _results_match(runner, f"interpolate in mode {mode}", specs)


def matches_decoder(runner: NativeRunner, decoder: Callable[..., object]) -> bool:
    """Return whether Go decodes the JPEG test files to exactly the same pixels as decoder."""
    return _results_match(runner, f"decoding {decoder.__name__}", lambda: _test_images(decoder))


def _test_images(decoder: Callable[..., object] | None) -> Iterable[ImageSpec]:
    for file, mode in zip(check.files(), ("RGB", "L")):
        yield ImageSpec(SourceImage(file, mode, check.SIZE, decoder), (), mode, check.SIZE)  # type: ignore[arg-type]


def _results_match(runner: NativeRunner, name: str, specs: Callable[[], Iterable[ImageSpec]]) -> bool:
    """Return whether Go and Python compute identical images for specs(). The result is cached by name."""

    def compare() -> Verdict:
        recording = Recording(runner, lambda: "")
        values = {DeferredBytes(recording, spec): spec for spec in specs()}
        try:
            expected = [next(replay(spec.source, [spec.operations])).tobytes() for spec in values.values()]
        except Exception as error:  # for example, this torch version does not support the mode
            return Verdict(str(error) or name, is_compared=False)
        with recording_into(recording):
            recording.compute(values)
        actual = [value.value for value in values]
        is_same = actual == expected and not runner.known_obstacle()  # if Go failed, the library computed both results
        return Verdict("" if is_same else name, is_compared=False)

    return not runner.verdict(f"deferred {name}", compare).difference
