"""Tests that operations on pending tensors match PyTorch's values, strides, errors and memory aliasing.

The expected results come from running the same code without deferring.

Set SHARDFEED_TEST_TENSOR_PROGRAMS=20000 to run more random programs.
"""

import functools
import io
import os
import random
import warnings

import numpy
import pytest

torch = pytest.importorskip("torch")
torchvision = pytest.importorskip("torchvision")

from chain_files import encode, picture
from chains import always_recording, format_error, summarize, pixels  # noqa: F401
from PIL import Image
from test_guarantees import ROWS, Rows, compare_loaders, compare_rows
from torchvision.transforms import v2

from shardfeed import DataLoader
from shardfeed._deferred import is_pending, request, specs
from shardfeed._imaging.runner import NativeRunner

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")

PROGRAMS = int(os.environ.get("SHARDFEED_TEST_TENSOR_PROGRAMS", 400))
MAX_ELEMENTS = 40_000
MEAN, STD = [0.5, 0.4, 0.3], [0.2, 0.3, 0.4]


@functools.cache
def make_jpeg_bytes(seed, size, mode="RGB"):
    return encode(picture(seed, size, mode), "JPEG")


def decode_test_image(row, size=(120, 84), mode="RGB"):
    data = torch.frombuffer(bytearray(make_jpeg_bytes(row, size, mode)), dtype=torch.uint8)
    return torchvision.io.decode_image(data, torchvision.io.ImageReadMode.RGB)


def make_input_tensor(seed, size, mode, way):
    file = make_jpeg_bytes(seed, size, mode)
    if way == "decode":
        return torchvision.io.decode_jpeg(torch.frombuffer(bytearray(file), dtype=torch.uint8))
    return getattr(torchvision.transforms.functional, way)(Image.open(io.BytesIO(file)))


def random_reshape(rng, shape):
    """Return `shape` with a random dimension split in two, or with adjacent dimensions merged."""
    at = rng.randrange(len(shape))
    if rng.random() < 0.4:
        return (*shape[:at], -1, *shape[at + rng.randint(2, 3) :])
    factor = rng.choice([each for each in range(1, shape[at] + 1) if shape[at] % each == 0])
    return (*shape[:at], factor, shape[at] // factor, *shape[at + 1 :])


def index(rng, size):
    start = rng.randrange(size)
    return rng.choice(
        [
            ":",
            ":",
            ":",
            f"{start}",
            f"{start}:",
            f"{start}:{start + 1}",
            f":{start + 1}",
            f"{start}::{rng.randint(1, 3)}",
            "None",
        ]
    )


def generate_random_call(rng, x, other, shape):
    """Return Python source for a random operation on the tensor variable named `x`."""
    ndim = len(shape)
    dim = rng.randrange(-ndim, ndim)
    size = shape[dim]
    order = rng.sample(range(ndim), ndim)
    per_channel = f"torch.tensor([2, 3, 5]).view(3{', 1' * (ndim - 1 - (shape.index(3) if 3 in shape else 0))})"
    operand = rng.choice(["3", "0.5", "torch.tensor(1.5)", per_channel, per_channel])
    margins = [rng.choice([0, 0, 1, 4]) for _ in range(2 * rng.randint(1, min(ndim, 3)))]
    sides = [rng.choice([2, 6, 12, 17, 24, 30]) for _ in range(2)]
    resizes = (
        3 if min(shape[-2:]) > 1 else 0
    )  # PyTorch reads uninitialized memory when it resizes a single non-contiguous column
    return rng.choice([
        *3 * [f"{x}[{', '.join(index(rng, each) for each in shape[: rng.randint(1, ndim)])}]"],
        f"{x}[..., {rng.randrange(3)}:, {rng.randrange(3)}:]",
        *2 * [f"{x}.permute({order})"],
        f"{x}.transpose({dim}, -1)",
        f"torch.movedim({x}, {dim}, 0)",
        f"{x}.unsqueeze({dim})",
        f"{x}[None]",
        f"{x}.squeeze()",
        f"{x}.narrow({dim}, {size // 3}, {size // 2})",
        f"{x}.expand({[2 if each == 1 else -1 for each in shape]})",
        f"{x}.split({rng.randint(1, size)}, {dim})[-1]",
        f"{x}.chunk(2, dim={dim})[0]",
        f"list({x})[-1]",
        f"{x}.unfold({dim}, {rng.choice([2, 3, 6])}, {rng.choice([2, 3, 6])})",
        f"{x}.unfold({dim}, {rng.choice(['6, 6', 'size=6, step=6', 'step=3, size=6', '6, stride=6'])})",
        *4 * [f"{x}.reshape({random_reshape(rng, shape)})"],
        f"{x}.view({random_reshape(rng, shape)})",
        f"{x}.flatten({dim})",
        *2 * [f"{x}.flip({order[: rng.randint(1, 2)]})"],
        f"{x}.repeat({[rng.choice([1, 1, 2]) for _ in range(ndim + rng.randrange(2))]})",
        f"torch.cat([{x}, {x}.flip({dim}), {other}][:{rng.randint(1, 3)}], dim={dim})",
        f"torch.cat([{x}[None], {x}[None].repeat(2{', 1' * ndim}), {x}[None].flip(-1), {x}[None]])",
        f"torch.cat([{x}, torch.ones_like({x})], {dim})",
        f"torch.stack([{x}, {x} + 1, {x}, torch.full_like({x}, 7)][:{rng.randint(1, 4)}], {rng.choice([0, 0, dim])})",
        f"torch.nn.functional.pad({x}, {margins}, value={rng.choice([None, 9, 200.0, -1.5])})",
        *resizes * [f"v2.functional.resize({x}, {sides}, {rng.choice([2, 3])}, antialias=True)"],
        f"{x}.contiguous()",
        f"{x}.contiguous(memory_format=torch.channels_last)",
        f"{x}.clone()",
        f"{x}.to(torch.{rng.choice(['float32', 'float16', 'float64', 'uint8'])})",
        f"{x}.{rng.choice(['mul', 'add', 'mul_', 'add_'])}({operand})",
        f"{x}.{rng.choice(['mul_', 'add_'])}({operand})",
        f"torchvision.tv_tensors.Image({x})",
    ])  # fmt: skip


def run_random_program(seed):
    """Run a random sequence of tensor operations. Return a log of the calls and a subset of the resulting tensors."""
    rng = random.Random(seed)
    scope = {"torch": torch, "torchvision": torchvision, "v2": v2}
    size = rng.choice([(24, 12), (12, 12), (18, 6), (13, 7), (3, 3)])
    ways = ["decode", "pil_to_tensor", "to_tensor"]
    tensors = {f"x{k}": make_input_tensor(k, size, rng.choice(["RGB", "RGB", "L"]), rng.choice(ways)) for k in range(2)}
    trace = []
    for number in range(2, rng.randint(4, 14)):
        names = list(tensors)
        x = names[-1] if rng.random() < 0.8 else rng.choice(names)
        call = generate_random_call(rng, x, rng.choice(names), tuple(tensors[x].shape))
        try:
            result = eval(call, scope, tensors)
        except Exception as error:
            trace.append((call, format_error(error)))
            continue
        trace.append(
            (
                f"x{number} = {call}",
                summarize(result),
                result.storage_offset(),
                [name for name in names if tensors[name] is result],
            )
        )
        if result.ndim and 0 < result.numel() < MAX_ELEMENTS:
            tensors[f"x{number}"] = result
    kept = [tensor for name, tensor in tensors.items() if name == list(tensors)[-1] or rng.random() < 0.3]
    return trace, kept


def snapshot_with_aliasing(batch):
    """Snapshot each sample's tensors before and after modifying the first one, to reveal which share memory."""
    descriptions = []
    for trace, kept in batch:
        before = [(summarize(tensor), pixels(tensor)) for tensor in kept]
        kept[0][(0,) * kept[0].ndim] = 77
        descriptions.append((trace, before, list(map(pixels, kept))))
    return descriptions


@pytest.mark.parametrize("uses_go", [True, False])
def test_random_programs_match_pytorch(uses_go, monkeypatch):
    """Random tensor operations match eager PyTorch, whether they are computed in Go or by the Python fallback."""
    forms = set()
    describe = request.Request._result

    def record_form(self, output):
        forms.add(output.form)
        return describe(self, output)

    monkeypatch.setattr(request.Request, "_result", record_form)
    monkeypatch.setattr("shardfeed._deferred.trials.Trials.should_record", lambda self: True)
    if not uses_go:
        monkeypatch.setattr(NativeRunner, "compute", lambda *args: None)
    count = PROGRAMS if uses_go else PROGRAMS // 4
    first = 0 if uses_go else PROGRAMS
    expected = snapshot_with_aliasing(map(run_random_program, range(first, first + count)))

    class Programs(torch.utils.data.Dataset):
        def __getitem__(self, seed):
            return run_random_program(seed)

    with DataLoader(Programs(), batch_size=20, sampler=range(first, first + count), collate_fn=list) as loader:
        results = [each for batch in loader for each in snapshot_with_aliasing(batch)]
    assert len(results) == count
    for ours, theirs in zip(results, expected):
        assert ours[0] == theirs[0]
        assert ours == theirs, theirs[0]
    assert forms >= {"planes", "interleaved", "strided"}


def patches(image):
    grid = v2.functional.normalize(image[None].float(), MEAN, STD, inplace=True).reshape(1, 3, 7, 2, 6, 10, 2, 6)
    return grid.permute(0, 2, 5, 3, 6, 1, 4, 7).unsqueeze(6).expand(-1, -1, -1, -1, -1, -1, 2, -1, -1).reshape(280, 216)


def patches_with_cat(image):
    frames = image[None, None].float()
    frames = torch.cat([frames, frames[:, -1:].repeat(1, 1, 1, 1, 1)], dim=1)
    return frames.view(1, 1, 2, 3, 7, 2, 6, 10, 2, 6).permute(0, 1, 4, 7, 5, 8, 3, 2, 6, 9).reshape(280, 216)


RECIPES = {
    "manual": v2.Compose(
        [
            v2.RandomResizedCrop(48),
            v2.RandomHorizontalFlip(),
            v2.ToDtype(torch.float32, scale=True),
            v2.Normalize(MEAN, STD),
        ]
    ),
    "image": v2.Compose(
        [v2.ToImage(), v2.Resize(60), v2.CenterCrop(64), v2.RandomVerticalFlip(), v2.ToDtype(torch.float16, scale=True)]
    ),
    "letterbox": v2.Compose([v2.Pad([0, 18], 114), v2.Resize(40, v2.InterpolationMode.BICUBIC)]),
    "padded floats": lambda image: torch.nn.functional.pad(image * 0.5, (0, 8, 0, 4), value=-1.0),
    "no padding": lambda image: torch.nn.functional.pad(image.float(), (0, 0, 0, 0)),
    "integers of numpy": lambda image: v2.functional.resize(image, [30, numpy.int64(40)], antialias=True),
    "channels last": lambda image: image.flip(0).permute(1, 2, 0).contiguous(),
    "tiles": lambda image: (
        image.unfold(1, step=42, size=42).unfold(2, 40, 40).permute(1, 2, 0, 3, 4).reshape(6, 3, 42, 40)
    ),
    "patches": patches,
    "patches with cat": patches_with_cat,
}


def run_seeded_recipe(recipe, row):
    torch.manual_seed(row)
    return recipe(decode_test_image(row))


@pytest.mark.parametrize("workers", [0, 1])
@pytest.mark.parametrize("name", RECIPES)
def test_common_pipelines_keep_tensors_pending(name, workers):
    stats = compare_rows(functools.partial(run_seeded_recipe, RECIPES[name]), workers)
    assert (stats["samples"], stats["reason"]) == (ROWS, "")


def test_a_large_tensor_owns_its_memory():
    def read(row):
        image = v2.functional.resize(decode_test_image(row), [700, 600]).float().contiguous()
        image.resize_(4, 700, 600)[3] = 0
        return image[:, ::7, ::7].clone()

    compare_loaders(lambda: Rows(read, 2), workers=1)


def test_stats_name_collate_fn_call_that_forced_computation():
    def collate(rows):
        return [decode_test_image(row).sum() for row in rows]

    assert "torch.Tensor.sum" in compare_rows(int, collate_fn=collate)["reason"]


def test_views_preserve_base_and_autograd_state():
    def read(row):
        image = decode_test_image(row).float()
        first, second = image[0], image.permute(1, 2, 0)[5:]
        weight = torch.full((1,), 2.0, requires_grad=True)
        first.mul_(weight)
        second.sum().backward()
        return (
            weight.grad,
            image.requires_grad,
            image._base is None,
            first._base is image,
            second._base is image,
            second._version,
        )

    assert compare_rows(read)["samples"]


def test_cat_is_unaffected_by_later_change_to_input():
    def read(row):
        ones = torch.ones(3, 84, 120, dtype=torch.uint8)
        both = torch.cat([decode_test_image(row), ones])
        ones.zero_()
        return both

    assert compare_rows(read)["samples"] == ROWS


def test_resize_falls_back_to_pytorch_if_rounding_differs(monkeypatch):
    """If PyTorch rounds differently from the native resize, as it does without AVX2, PyTorch does the resizing.

    All other operations are still deferred, and there is no warning.
    """
    resize = specs._IN_PILLOW["tensor_resize"]
    monkeypatch.setitem(specs._IN_PILLOW, "tensor_resize", lambda *args: resize(*args).point(lambda level: level ^ 1))
    pending = []

    def read(row):
        image = decode_test_image(row)
        pending.append(is_pending(image))
        image = v2.functional.resize(image, [30, 40])
        assert not is_pending(image)
        return image

    with warnings.catch_warnings():
        warnings.simplefilter("error", UserWarning)
        assert "interpolate" in compare_rows(read)["reason"]
    assert any(pending)
