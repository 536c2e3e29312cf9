"""Find the first operation in a plan that the installed libraries round differently than Go.

Rounding depends on the CPU, and on how a library was built. A difference is not an error, so there is no warning.
That operation and all later ones run in Python, where their calls may still be deferred to Go.
"""

import functools
import io
import sys
from collections.abc import Callable, Iterator

import numpy

from .._base.hints import Json, Sample
from .._deferred import rounding as pillow_rounding
from .._imaging.engine import Engine, FileRequest
from .._imaging.report import Verdict
from .._imaging.runner import NativeRunner
from .check import small_file
from .loaders import TensorLoader
from .plan import walk_ops

_JITTERS = {"Brightness": "brightness", "Contrast": "contrast", "Saturation": "color", "Hue": "hue"}
_POLICIES = ("RandAugment", "TrivialAugmentWide")
_POLICY_OPS = ("brightness", "color", "contrast", "sharpness", "autocontrast", "equalize")
_RESIZES = ("Resize", "RandomResizedCrop")
_UNIFORM_OPS = ("ColorJitter", "RandomErasing", "RandomResizedCrop")  # these operations call Tensor.uniform_
_DRAWS = 64  # the number of random values to compare


def count_matching_ops(
    runner: NativeRunner, ops: list[Json], is_file: bool, loader: TensorLoader | None
) -> tuple[int, str]:
    """Count the leading operations in ops for which Go matches Pillow and torch bit for bit.

    Return the count, and the reason why the next operation differs, or "". Errors from the Go process propagate.
    """
    if is_file and (why := _decoding_difference(runner, loader)):
        return 0, why
    is_tensor = loader is not None
    for count, outer in enumerate(ops):
        for op in walk_ops([outer]):
            is_tensor = is_tensor or op["Op"] == "ToBytes"
            if why := next(_differences(runner, op, is_tensor), ""):
                return count, why
    return len(ops), ""


def _decoding_difference(runner: NativeRunner, loader: TensorLoader | None) -> str:
    if loader is None:
        return (
            pillow_rounding.reason(pillow_rounding.DECODING)
            if pillow_rounding.DECODING in pillow_rounding.mismatched_ops(runner)
            else ""
        )
    if _run_test_once(
        runner, f"decoding by {loader.name}", lambda: _go_output_equals(runner.engine, [], loader.load(small_file()))
    ):
        return ""
    return "this torchvision build and the native JPEG decoder produce different pixels"


def _differences(runner: NativeRunner, op: Json, is_tensor: bool) -> Iterator[str]:
    """Yield a message for each way in which Go would round op differently than the installed libraries."""
    kind = op["Op"]
    if kind in _UNIFORM_OPS and not _run_test_once(runner, "uniform_", _is_uniform_fused):
        yield ("PyTorch and the native implementation round random numbers differently on this CPU")
    if kind in _POLICIES and not _run_test_once(runner, "linspace", _is_linspace_fused):
        yield ("PyTorch and the native implementation round augmentation magnitudes differently on this CPU")
    if not is_tensor:
        yield from (
            pillow_rounding.reason(name)
            for name in _pillow_op_names(op)
            if name in pillow_rounding.mismatched_ops(runner)
        )
    elif kind in _RESIZES and (mode := op["Interpolation"]) != "nearest":
        if not _run_test_once(
            runner, f"{mode} resize of tensors", functools.partial(_resize_matches, runner.engine, mode)
        ):
            yield ("PyTorch and the native implementation round differently when resizing tensors on this CPU")


def _pillow_op_names(op: Json) -> list[str]:
    """Return the names of the Pillow operations that the transform op may apply to a Pillow image."""
    kind = op["Op"]
    if kind in _RESIZES:
        return ["nearest resize" if op["Interpolation"] == "nearest" else "resize"]
    if kind in _POLICIES:
        return ["nearest affine" if op["Interpolation"] == "nearest" else "affine", *_POLICY_OPS]
    if kind == "ColorJitter":
        return [name for field, name in _JITTERS.items() if op[field] is not None]
    return ["gray"] if kind in ("Grayscale", "RandomGrayscale") else []


def _run_test_once(runner: NativeRunner, name: str, test: Callable[[], bool]) -> bool:
    """Return the result of test(), which is cached under name so that the test runs only once."""
    return not runner.verdict(
        f"the rounding of {name}", lambda: Verdict("" if test() else name, is_compared=False)
    ).difference


def _go_output_equals(engine: Engine, ops: list[Json], expected: Sample) -> bool:
    """Return whether Go produces the uint8 tensor expected when it applies ops to the small test JPEG."""
    (result,) = engine.run([FileRequest({"Ops": [{"Op": "ToBytes"}, *ops]}, "bytes", small_file(), 0, 0)])
    return result.array is not None and numpy.array_equal(result.array, expected.numpy())


def _resize_matches(engine: Engine, mode: str) -> bool:
    functions = sys.modules["torchvision.transforms.v2.functional"]
    interpolation = sys.modules["torchvision.transforms"].InterpolationMode(mode)
    tensor = functions.pil_to_tensor(sys.modules["PIL.Image"].open(io.BytesIO(small_file())))
    op = {"Op": "Resize", "Height": 37, "Width": 75, "Interpolation": mode, "V2": True}
    return _go_output_equals(engine, [op], functions.resize(tensor, [37, 75], interpolation, antialias=True))


def _fused_multiply_add(x: Sample, y: Sample, z: Sample) -> list[float]:
    """Return x*y+z in float32 without rounding the product first, as the Go package torchrand does."""
    values: list[float] = (numpy.asarray(x, "float64") * numpy.float64(y) + numpy.float64(z)).astype("float32").tolist()
    return values


def _is_uniform_fused() -> bool:
    torch = sys.modules["torch"]
    low, high = numpy.float32(0.08), numpy.float32(1.3)
    generator = torch.Generator().manual_seed(0)
    fractions = torch.rand(_DRAWS, generator=generator, dtype=torch.float32, device="cpu").tolist()
    generator.manual_seed(0)
    one = torch.empty(1, dtype=torch.float32, device="cpu")
    drawn = [one.uniform_(float(low), float(high), generator=generator).item() for _ in range(_DRAWS)]
    return drawn == _fused_multiply_add(fractions, high - low, low)


def _is_linspace_fused() -> bool:
    """Return whether torch.linspace uses fused multiply-add on this CPU, as Go assumes.

    This checks the second half of the values, which PyTorch computes backwards from the end point.
    """
    torch = sys.modules["torch"]
    end = numpy.float32(0.9)
    magnitudes = torch.linspace(0, float(end), 31, dtype=torch.float32, device="cpu").tolist()
    return bool(magnitudes[15:] == _fused_multiply_add(range(-15, 1), end / numpy.float32(30), end))
