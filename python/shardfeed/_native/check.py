"""A self-check that runs a plan in both Go and Python before the plan is used.

The test images and seeds are fixed, so that all workers, ranks and resumed runs reach the same decision. The
transforms use a private random number generator, so the check and other threads don't affect each other.
"""

import functools
import io
import sys
import threading
from typing import TYPE_CHECKING

import numpy

from .._base.hints import Array, Sample
from .._imaging.engine import Engine, FileRequest, FileResult, ImageRows
from .._imaging.interception import recording_into
from .._imaging.report import Verdict
from .._random.states import get_states, set_states, torch_state
from .._random.threads import private_torch_generator
from .loaders import TensorLoader
from .plan import Plan, walk_ops, skip_draws

if TYPE_CHECKING:
    import torch

_SEEDS = (11, 2**32 + 12, 2**63 - 13, 14, 15, 16)
_NUM_TEST_ARRAYS = 16  # the number of test images for in-memory datasets
_SIDE = 283  # the shorter side of the test images, which typical output sizes scale down
_MAX_MEAN_DIFFERENCE = 0.5  # the largest mean pixel difference that rounding can explain, on a 0-255 scale
_RNG_MISMATCH = "the native and Python transforms consume different random numbers"
_VALUE_MISMATCH = Verdict(
    "the native and Python transforms produce different values on this machine", is_compared=False
)


def compare(plan: Plan, engine: Engine) -> Verdict:
    """Run plan's transforms on test images in both Go and Python, and compare the results.

    The global random number generators are left unchanged.
    """
    if plan.input_shape is not None:
        return _compare_arrays(plan, engine)
    # The test images must be large enough for these crops.
    crops = [max(op["Height"], op["Width"]) + 8 for op in walk_ops(plan.ops) if op["Op"] == "RandomCrop"]
    files = _make_test_files(max([_SIDE, *crops]))
    if plan.loader is not None:
        files = files[:1]
    requests = [
        FileRequest(plan.spec, plan.shape.Form, files[k % len(files)], seed, k) for k, seed in enumerate(_SEEDS)
    ]
    results = engine.run(requests)
    successes = [(request, result) for request, result in zip(requests, results) if not result.error]
    if not successes:
        return Verdict(f"the native transforms failed on every test image: {results[0].error}", is_compared=False)
    before = get_states() if threading.active_count() == 1 else None  # other threads could change the states
    with private_torch_generator() as generator:
        verdicts = [_compare_sample(plan, request, result, generator) for request, result in successes]
    if before is not None and get_states() != before:
        set_states(before)
        return Verdict(_RNG_MISMATCH)
    if different := [each for each in verdicts if each.difference]:
        return max(different, key=lambda each: each.is_compared)  # prefer a mismatch that causes a warning
    return Verdict("", all(each.interleaves for each in verdicts))


def try_loader(loader: TensorLoader) -> str:
    """Call an image loader on a small file, and describe its error or return "".

    The call also triggers the loader's warnings, which a filter may turn into errors.
    """
    try:
        with recording_into(None):
            loader.load(small_file())
    except Exception as error:
        return f"the image loader raised {type(error).__name__}: {error}"
    return ""


@functools.cache
def small_file() -> bytes:
    """Return the bytes of a small JPEG test image."""
    return _make_test_files(48)[0]


def _compare_arrays(plan: Plan, engine: Engine) -> Verdict:
    """Compare Go with Python for a plan whose inputs are in-memory arrays rather than files.

    The pixel values must be bit-identical, but a mismatch in them does not cause a warning.
    """
    from PIL import Image

    assert plan.input_shape is not None
    if not plan.shape.Height:
        return Verdict("the output image size is random", is_compared=False)
    pixels = numpy.random.RandomState(0).randint(20, 236, (_NUM_TEST_ARRAYS, *plan.input_shape.dimensions()), "uint8")
    verdict = Verdict("the transforms failed on every test image", is_compared=False)
    with private_torch_generator() as generator:
        generator.manual_seed(_SEEDS[0])
        for k, picture in enumerate(pixels):
            series = engine.series(
                [(plan.spec["Ops"], ImageRows(pixels, "yxc", numpy.array([k])))], [0], plan.shape, plan.is_random
            )
            drawn, _ = engine.run_series(series, 0, generator)
            if not drawn:
                skip_draws(1)
                continue
            before = generator.get_state()
            skip_draws(drawn[0])
            after_go = torch_state(generator)
            generator.set_state(before)
            expected: Sample = Image.fromarray(picture[..., 0] if plan.input_shape.Channels == 1 else picture)
            try:
                for transform in plan.native:
                    expected = transform(expected)
            except Exception as error:
                return Verdict(
                    f"the Python transforms raised {type(error).__name__}, but the native ones did not: {error}",
                    is_compared=False,
                )
            if torch_state(generator) != after_go:
                return Verdict(_RNG_MISMATCH)
            actual = plan.value(series.rows.array[0], None)
            if (
                _describe(actual) != _describe(expected)
                or numpy.asarray(actual).tobytes() != numpy.asarray(expected).tobytes()
            ):
                return _VALUE_MISMATCH
            verdict = Verdict("", plan.shape.Form != "picture" and expected.stride(0) == 1)
    return verdict


def _make_test_files(side: int) -> list[bytes]:
    """Return two encoded test images, a landscape JPEG and a portrait PNG, with the given shorter side.

    They contain enough detail to reveal a one-pixel shift.
    """
    from PIL import Image

    colors = numpy.random.RandomState(0).randint(20, 236, (side // 6, side // 6, 3), "uint8")
    files = []
    for size, options in (
        ((side * 4 // 3, side), {"format": "JPEG"}),
        ((side, side * 8 // 7), {"format": "PNG", "compress_level": 0}),
    ):
        file = io.BytesIO()
        Image.fromarray(colors).resize(size, Image.Resampling.BILINEAR).save(file, **options)
        files.append(file.getvalue())
    return files


def _compare_sample(plan: Plan, request: FileRequest, result: FileResult, generator: torch.Generator) -> Verdict:
    from PIL import Image

    generator.manual_seed(request.seed)
    skip_draws(result.drawn)
    after_go = torch_state(generator)
    generator.manual_seed(request.seed)
    assert isinstance(request.file, bytes)
    try:
        expected: Sample = (
            Image.open(io.BytesIO(request.file)).convert("RGB")
            if plan.loader is None
            else plan.loader.load(request.file)
        )
        for transform in plan.native:
            expected = transform(expected)
    except Exception as error:
        return Verdict(f"the Python transforms raised {type(error).__name__}, but the native ones did not: {error}")
    if torch_state(generator) != after_go:
        return Verdict(_RNG_MISMATCH)
    assert result.array is not None  # no batch array was passed to engine.run
    actual = plan.value(result.array, request.file)
    if _describe(actual) != _describe(expected):
        return Verdict(f"the native transforms returned {_describe(actual)}, but Python returned {_describe(expected)}")
    mean = (abs(numpy.asarray(actual).astype("float32") - numpy.asarray(expected)) / _output_scale(plan)).mean()
    if not mean <= _MAX_MEAN_DIFFERENCE:
        return Verdict(f"the native and Python pixel values differ by {mean:.1f}/255 on average")
    # Only a blur may differ, because PyTorch does not sum in a fixed order.
    if mean and not any(op["Op"] == "GaussianBlur" for op in walk_ops(plan.ops)):
        return _VALUE_MISMATCH
    return Verdict("", plan.shape.Form != "picture" and expected.stride(0) == 1)


def _describe(value: Sample) -> str:
    """Describe the type and format of a tensor or Pillow image, excluding its pixel values."""
    name = f"{type(value).__module__}.{type(value).__name__}"
    if isinstance(value, sys.modules["torch"].Tensor):
        return f"a {name} of {value.dtype} and shape {tuple(value.shape)} on {value.device}"
    return f"a {name} of mode {getattr(value, 'mode', None)} and size {getattr(value, 'size', None)}"


def _output_scale(plan: Plan) -> float | Array:
    """Return how much plan's output changes, per channel, when an 8-bit pixel value changes by 1."""
    level: float | Array = 1 / 255 if plan.shape.Form == "floats" else 1.0
    for op in walk_ops(plan.ops):
        if op["Op"] == "Normalize":
            level = level / abs(numpy.array(op["Std"], "float32").reshape(-1, 1, 1))
    return level
