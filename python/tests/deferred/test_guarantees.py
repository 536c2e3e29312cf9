"""Tests that deferring image operations does not change a program's behavior.

The expected results come from PyTorch's DataLoader. The tests also check that images really were deferred.
"""

import dataclasses
import functools
import gc
import io
import multiprocessing
import os
import pickle
import random
import re
import signal
import weakref
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

import numpy
import pytest

torch = pytest.importorskip("torch")
pytest.importorskip("torchvision")

from chain_files import encode, picture
from chains import (  # noqa: F401
    add_axis,
    always_recording,
    format_error,
    in_thread,
    summarize,
    overwrite,
    pixels,
    read_memory,
    repickle,
    scripted,
)
from PIL import Image, ImageDraw, ImageFilter, ImageOps
from image_folders import engine_pids, no_warnings  # noqa: F401
from torch.utils import data
from torch.utils.dlpack import to_dlpack
from torchvision import datasets, transforms, tv_tensors
from torchvision.transforms import functional, v2

from shardfeed import DataLoader
from shardfeed._deferred import check, images, is_pending, specs, recording
from shardfeed._imaging.interception import thread
from shardfeed._imaging.runner import NativeRunner

ROWS, BATCH = 12, 4
SIZE = 64, 56
with_and_without_workers = pytest.mark.parametrize("workers", [0, 1])


@functools.cache
def make_jpeg_bytes(row):
    return encode(picture(row, (200 + row, 160)), "JPEG")


def open_image(row):
    return Image.open(io.BytesIO(make_jpeg_bytes(row))).convert("RGB")


def thumbnail(row):
    return open_image(row).resize(SIZE)


def tensor(row):
    return functional.normalize(functional.to_tensor(thumbnail(row)), [0.5, 0.4, 0.3], [0.2, 0.3, 0.4])


def is_deferred(value):
    return is_pending(value) or images.pixels_of(value) is not None


class Rows(data.Dataset):
    """A Dataset whose item k is read(k)."""

    def __init__(self, read, count=ROWS):
        self.read, self.count = read, count

    def __len__(self):
        return self.count

    def __getitem__(self, row):
        return self.read(row)


def snapshot(value):
    """Return a snapshot of a batch that compares equal only if the types, attributes and data are identical."""
    if isinstance(value, torch.Tensor):
        return id(type(value)), value.dtype, value.shape, value.is_inference(), sorted(vars(value)), pixels(value)
    if isinstance(value, Image.Image):
        return type(value), summarize(value), sorted(vars(value)), pixels(value)
    if isinstance(value, (list, tuple)):
        return type(value), [snapshot(item) for item in value]
    if isinstance(value, dict) or dataclasses.is_dataclass(value):
        return type(value), snapshot(list((value if isinstance(value, dict) else vars(value)).items()))
    return summarize(value) if isinstance(value, numpy.ndarray) else value


def compare_loaders(make_dataset, workers=0, passes=1, loop=snapshot, **options):
    """Check that PyTorch's and shardfeed's DataLoader yield the same batches, and return stats()["native"].

    Each loader gets a new Dataset from make_dataset(). `loop` converts each batch to the value that is compared.
    """
    seen = []
    for kind in data.DataLoader, DataLoader:
        loader = kind(make_dataset(), **{"batch_size": BATCH, "num_workers": workers, **options})
        seen.append([loop(batch) for _ in range(passes) for batch in loader])
    with loader:
        assert seen[1] == seen[0]
        return loader.stats()["native"]


def compare_rows(read, workers=0, **options):
    return compare_loaders(lambda: Rows(read), workers, **options)


@pytest.fixture
def requests(monkeypatch):
    """Return a list that records the source images of each request to the Go process, except for self-checks."""
    calls, compute = [], NativeRunner.compute
    width_of_check = Image.open(io.BytesIO(check.files()[0])).width

    def record_request(self, fields, buffers):
        if fields["Sources"][0]["Width"] != width_of_check:
            calls.append(fields["Sources"])
        return compute(self, fields, buffers)

    monkeypatch.setattr(NativeRunner, "compute", record_request)
    return calls


# Datasets that cache images and tensors


def snapshot_and_zero(batch):
    seen = snapshot(batch)
    batch.zero_()
    return seen


def make_image_caching_dataset():
    cached = functools.cache(thumbnail)
    return Rows(lambda row: functional.to_tensor(cached(row)))


def make_tensor_caching_dataset():
    return Rows(functools.cache(tensor))


@pytest.mark.parametrize("make_dataset", [make_image_caching_dataset, make_tensor_caching_dataset])
@pytest.mark.parametrize("options", [{}, {"workers": 1}, {"workers": 1, "persistent_workers": True}])
def test_mutating_batches_does_not_corrupt_dataset_cache(make_dataset, options):
    assert compare_loaders(make_dataset, passes=3, loop=snapshot_and_zero, **options)["samples"] >= ROWS


@pytest.mark.parametrize("make_dataset", [make_image_caching_dataset, make_tensor_caching_dataset])
def test_cached_files_are_decoded_in_the_first_epoch_only(make_dataset, requests, monkeypatch):
    monkeypatch.setattr("shardfeed._deferred.recording.replay", None)  # fail if Pillow replays any operation
    monkeypatch.setattr("shardfeed._deferred.cost.CostEstimate.has_lost", lambda _: False)
    with DataLoader(make_dataset(), BATCH) as loader:
        list(loader)
        assert loader.stats()["native"]["samples"] == ROWS
        requests.clear()
        list(loader)
    assert all(source["Depth"] for sources in requests for source in sources)  # only decoded pixels have a depth


@with_and_without_workers
def test_edits_to_cached_image_persist_across_epochs(workers):
    def make_dataset():
        cached = functools.cache(thumbnail)

        def read(row):
            image = cached(row)
            before = functional.to_tensor(image)
            image.paste(image.rotate(90).crop((0, 0, 30, 30)), (row, 5))
            return before, functional.to_tensor(image)

        return Rows(read)

    assert compare_loaders(make_dataset, workers, passes=3, persistent_workers=workers > 0)["samples"] >= ROWS


@with_and_without_workers
def test_collate_fn_can_reuse_previous_batch(workers):
    last = {}

    def mix(samples):
        stack = torch.stack([sample for _, sample in samples])
        mixed = stack + (last["stack"] if samples[0][0] else 0)
        last["stack"] = stack
        return mixed

    assert (
        compare_rows(lambda row: (row, tensor(row)), workers, collate_fn=mix, loop=snapshot_and_zero)["samples"] == ROWS
    )


@with_and_without_workers
def test_retained_batches_stay_valid(workers):
    with DataLoader(Rows(tensor), 2, num_workers=workers, persistent_workers=workers > 0) as loader:
        kept = [batch for _ in range(3) for batch in loader]
        assert loader.stats()["native"]["samples"] == 3 * ROWS
    assert snapshot(kept) == snapshot(3 * list(data.DataLoader(Rows(tensor), 2)))


class ShuffleBufferDataset(data.IterableDataset):
    """An IterableDataset that buffers the results of `read`, shuffles them, and applies `finish` to each."""

    def __init__(self, read, finish):
        self.read, self.finish = read, finish

    def __iter__(self):
        rng, buffer = random.Random(0), []
        for row in range(ROWS + 2):
            buffer.append(self.read(row))
            if len(buffer) > 5:
                yield self.finish(buffer.pop(rng.randrange(5)))
        yield from map(self.finish, buffer)


@with_and_without_workers
@pytest.mark.parametrize("read, finish", [(thumbnail, functional.to_tensor), (tensor, torch.Tensor.neg_)])
def test_dataset_with_shuffle_buffer_matches_pytorch(read, finish, workers):
    assert (
        compare_loaders(lambda: ShuffleBufferDataset(read, finish), workers, passes=2, loop=snapshot_and_zero)[
            "samples"
        ]
        >= ROWS
    )


@pytest.mark.parametrize("error", [ValueError, KeyboardInterrupt])
def test_retained_images_stay_valid_after_exception(error):
    kept = []

    def read(row):
        kept.extend([thumbnail(row), tensor(row)])
        assert is_deferred(kept[0])
        raise error

    with DataLoader(Rows(read), BATCH) as loader, pytest.raises(error):
        list(loader)
    assert list(map(pixels, kept)) == [pixels(thumbnail(0)), pixels(tensor(0))]
    assert not is_deferred(open_image(0))


# Batch contents


def make_three_crops(row):
    image = open_image(row)
    return [functional.to_tensor(image.crop((k, 2 * k, 150, 140)).resize(SIZE)) for k in range(3)]


@with_and_without_workers
def test_multiple_crops_match_pytorch(workers):
    assert compare_rows(make_three_crops, workers)["samples"] == ROWS


def test_crops_of_one_image_share_one_source(requests):
    compare_rows(make_three_crops)
    assert [[len(source["Results"]) for source in sources] for sources in requests] == [[3] * BATCH] * (ROWS // BATCH)


@dataclasses.dataclass
class Sample:
    image: Any
    tensor: Any


class Pair(NamedTuple):
    first: Any
    second: Any


def make_nested_sample(row):
    shared = tensor(row)
    return {"pair": Pair(shared, shared), "list": [functional.pil_to_tensor(thumbnail(row).convert("L"))], "row": row}


def make_dataclass_sample(row):
    return Sample(thumbnail(row), v2.ToImage()(thumbnail(row)))


def stack_in_dataclass(samples):
    return Sample([sample.image for sample in samples], torch.stack([sample.tensor for sample in samples]))


@with_and_without_workers
@pytest.mark.parametrize(
    "read, options",
    [
        (make_nested_sample, {}),
        (make_nested_sample, {"batch_size": None}),
        (make_nested_sample, {"collate_fn": list}),
        (make_dataclass_sample, {"batch_size": None}),
        (make_dataclass_sample, {"collate_fn": list}),
        (make_dataclass_sample, {"collate_fn": stack_in_dataclass}),
        (tensor, {"collate_fn": torch.cat}),
        (tensor, {"collate_fn": numpy.stack}),
        (tensor, {"collate_fn": functools.partial(torch.stack, dim=1)}),
        (tensor, {"collate_fn": functools.partial(torch.stack, axis=0)}),
    ],
)
def test_batches_have_ordinary_types(read, options, workers):
    assert compare_rows(read, workers, **options)["samples"] == ROWS


def test_default_collate_errors_match_pytorch():
    for read in thumbnail, lambda row: functional.to_tensor(open_image(row)):
        errors = []
        for kind in data.DataLoader, DataLoader:
            loader = kind(Rows(read), BATCH)
            with pytest.raises((TypeError, RuntimeError)) as caught:
                list(loader)
            errors.append(format_error(caught.value))
        assert errors[1].startswith(errors[0])
        assert loader.stats()["native"]["samples"]


# Operations that cannot be deferred


def check_operation(make, use):
    """Check that `use` has the same result and side effects on a deferred image or tensor as on an ordinary one."""
    deferred = []

    def read(row):
        value = make(row)
        deferred.append(is_deferred(value))
        return use(value), value

    compare_loaders(lambda: Rows(read, 2), collate_fn=list)
    assert deferred == [False, False, True, True], "only shardfeed's loader, which runs second, should defer its rows"


IMAGE_USES = {
    "asarray": numpy.asarray,
    "draw": lambda image: ImageDraw.Draw(image).line((0, 0, 40, 30), "red"),
    "paste": lambda image: image.paste(ImageOps.mirror(image), (9, 9)),
    "save": lambda image: encode(image, "PNG"),
    "compare": lambda image: (image == image.copy(), image == ImageOps.flip(image)),
    "change after a copy": lambda image: (image.copy(), image.putpixel((1, 1), (1, 2, 3))),
    "pixel access": lambda image: (image.copy(), image.load().__setitem__((1, 1), (1, 2, 3)), image.copy()),
    "thumbnail": lambda image: image.thumbnail((20, 20)),
    "pickle": repickle,
    "fourth byte": lambda image: [each.tobytes("raw", "RGBX") for each in (image.rotate(10), image)],
    "thread": lambda image: in_thread(lambda: image.rotate(10)),
}


@pytest.mark.parametrize("use", IMAGE_USES)
def test_non_deferrable_image_operations_match_pillow(use):
    check_operation(thumbnail, IMAGE_USES[use])


def save_and_load(value):
    file = io.BytesIO()
    torch.save(value, file)
    assert b"shardfeed" not in file.getvalue()
    return torch.load(io.BytesIO(file.getvalue()), weights_only=True)


TENSOR_USES = {
    "pickle": repickle,
    "pickle of a stack": lambda value: repickle(torch.stack([value, value])),
    "torch.save": save_and_load,
    "data_ptr": read_memory,
    "from_dlpack": lambda value: torch.from_dlpack(value).add_(1),
    "numpy": lambda value: value.numpy().fill(3),
    "TorchScript": scripted,
    "TorchScript that changes the shape": lambda value: scripted(value, add_axis),
    "Parameter": torch.nn.Parameter,
    "assignment of the class": lambda value: setattr(value, "__class__", tv_tensors.Mask),
    "pickle of the class": lambda value: pickle.loads(pickle.dumps(type(value))) is torch.Tensor,
    "stray": lambda value: torch.ones(2).as_subclass(type(value)),
    "stray with a gradient": lambda value: (
        torch.ones(2, requires_grad=True).as_subclass(type(value)).sum().requires_grad
    ),
    "as_tensor": lambda value: torch.as_tensor(value).add_(1),
    "as_tensor with a dtype": lambda value: torch.as_tensor(value, dtype=torch.float64).add_(1),
    "torch.Tensor": lambda value: torch.Tensor(value).add_(1),
    "change after a stack": lambda value: (torch.stack([value, value]), value.mul_(2)),
    "change of a view": lambda value: value[1].zero_(),
    "change of a tv_tensor": lambda value: tv_tensors.Image(value).add_(1),
    "thread": lambda value: in_thread(lambda: value.add_(1)),
}


@pytest.mark.parametrize("use", TENSOR_USES)
def test_non_deferrable_tensor_operations_match_pytorch(use):
    check_operation(tensor, TENSOR_USES[use])


@with_and_without_workers
def test_operands_with_same_repr_are_not_confused(workers):
    def read(row):
        operand = torch.tensor([0.5, 0.4, 0.3]) + row * 1e-6
        return tensor(row) * operand.view(3, 1, 1), functional.normalize(tensor(row), operand, [0.2])

    assert compare_rows(read, workers)["samples"] == ROWS


def test_stack_honors_tv_tensors_return_type():
    def stack(image):
        with tv_tensors.set_return_type("TVTensor"):
            return torch.stack([image, image])

    check_operation(lambda row: v2.ToImage()(thumbnail(row)), stack)


def test_torch_compile_in_dataset_stops_deferring():
    """Calling a torch.compile function in the Dataset returns correct results, and stops further deferring.

    Compilation runs in a worker, because compiling in this process would break autograd in later tests' forks.
    """
    compiled = torch.compile(lambda value: value.sin() * 2, backend="eager")
    stats = compare_rows(lambda row: compiled(tensor(row)), 1)
    assert stats["samples"] == 1
    assert "torch.compile" in stats["reason"]


def test_custom_tensor_subclass_matches_pytorch():
    def run():
        class Own(torch.Tensor):
            pass

        return compare_rows(lambda row: Own(tensor(row)), collate_fn=list)

    assert run()["samples"] > 0
    gc.collect()  # otherwise, the subclass would still exist in later tests


@pytest.mark.skipif(torch.__version__ < "2.15", reason="older versions may ask for the memory before the device")
def test_to_dlpack_exports_computed_values():
    check_operation(tensor, lambda value: torch.from_dlpack(to_dlpack(value)).add_(1))


def test_assigning_pending_tensor_to_data_raises_with_advice():
    def read(row):
        other = torch.zeros(1)
        other.data = tensor(row)
        return other + 1

    with DataLoader(Rows(read), BATCH) as loader, pytest.raises(RuntimeError, match="SHARDFEED_NATIVE=0"):
        list(loader)


@with_and_without_workers
@pytest.mark.parametrize(
    "transform",
    [
        v2.Pad(4, fill={tv_tensors.Image: 127, tv_tensors.Mask: 255}),
        v2.ToDtype({tv_tensors.Image: torch.float32, tv_tensors.Mask: torch.int64, "others": None}, scale=True),
        lambda image, mask: (tv_tensors.wrap(mask + 1, like=image), mask),
    ],
)
def test_v2_transforms_dispatch_on_image_class(transform, workers):
    def read(row):
        return transform(v2.ToImage()(thumbnail(row)), tv_tensors.Mask(torch.ones(SIZE[::-1], dtype=torch.uint8)))

    assert (
        compare_loaders(lambda: Rows(lambda row: (read(row), tensor(row)), BATCH), workers, collate_fn=list)["samples"]
        == BATCH
    )


def test_stray_pending_subclass_is_found_after_gc():
    def read(row):
        stray = torch.ones(2).as_subclass(type(tensor(row)))
        gc.collect()  # moves the tensor to the garbage collector's oldest generation
        return stray, tensor(row)

    # Only the first sample is processed natively, because deferring then pauses.
    assert compare_loaders(lambda: Rows(read, 2), batch_size=1, collate_fn=list)["samples"] == 1


@with_and_without_workers
def test_default_collate_dispatches_on_image_class(workers, monkeypatch):
    monkeypatch.setitem(
        data._utils.collate.default_collate_fn_map, tv_tensors.Image, lambda batch, collate_fn_map: list(batch)
    )
    assert compare_rows(lambda row: v2.ToImage()(thumbnail(row)), workers)["samples"] == ROWS


def test_a_tv_image_stays_pending():
    steps = v2.Compose([v2.ToImage(), v2.ToDtype(torch.float32, scale=True), v2.Normalize([0.5], [0.2])])
    assert compare_rows(lambda row: steps(thumbnail(row)))["reason"] == ""


def test_rotated_webp_image_info_matches_pillow():
    file = encode(picture(0, (200, 160)), "WEBP")
    assert compare_rows(lambda row: Image.open(io.BytesIO(file)).rotate(10), collate_fn=list)["samples"] == ROWS


@with_and_without_workers
@pytest.mark.parametrize(
    "rest",
    [
        [],
        [v2.ToDtype(torch.float32, scale=True), v2.Normalize([0.5], [0.2])],
        [v2.RandomHorizontalFlip(1), v2.Resize(30, antialias=True), v2.ToDtype(torch.float16, scale=True)],
        [v2.ToDtype(torch.float32), v2.Normalize([0.5], [0.2], inplace=True), v2.ToPureTensor()],
        [v2.Grayscale(), v2.ToPILImage()],
        # adjust_gamma forces only a derived tensor to be computed, not its input.
        [functools.partial(v2.functional.adjust_gamma, gamma=0.7)],
        [
            v2.ToDtype(torch.float32, scale=True),
            functools.partial(v2.functional.adjust_brightness, brightness_factor=1.2),
            v2.RandomInvert(1),
        ],
    ],
)
def test_v2_transforms_after_to_image_match_pytorch(rest, workers):
    transform = v2.Compose([v2.ToImage(), *rest])
    assert compare_rows(lambda row: transform(thumbnail(row)), workers, collate_fn=list)["samples"] == ROWS


@pytest.mark.parametrize("place", ["loop", "dataset", "collator"])
@pytest.mark.parametrize("collate", [data.default_collate, list])
def test_inference_mode_matches_pytorch(place, collate):
    read = torch.inference_mode()(tensor) if place == "dataset" else tensor
    join = torch.inference_mode()(lambda samples: collate(samples)) if place == "collator" else collate
    with torch.inference_mode(place == "loop"):
        assert compare_rows(read, collate_fn=join)["samples"] == ROWS


# Modified and corrupt input files


@pytest.mark.parametrize("change", [overwrite, os.remove])
def test_changing_source_file_does_not_affect_deferred_image(change, tmp_path):
    def read(row):
        path = tmp_path / "photo.jpg"
        path.write_bytes(make_jpeg_bytes(row))
        with Image.open(path) as image:
            result = image.resize(SIZE)
        change(path)
        return functional.to_tensor(result)

    assert compare_rows(read)["samples"] == ROWS


def test_changing_source_buffer_does_not_affect_deferred_image():
    def read(row):
        file = io.BytesIO(make_jpeg_bytes(row))
        array = numpy.array(picture(row, (300, 200), "L"))
        results = [
            image.resize((150, 150)) for image in (Image.open(file), Image.fromarray(array))
        ]  # Image.fromarray shares memory with a grayscale array
        deferred.append(all(map(is_deferred, results)))
        file.getbuffer()[:] = bytes(len(make_jpeg_bytes(row)))
        file.close()
        array[:] = 0
        return results

    deferred = []
    compare_rows(read, collate_fn=list)
    assert deferred == [False] * ROWS + [True] * ROWS, "only shardfeed's loader, which runs second, should defer"


def test_file_offset_after_loading_matches_pillow():
    def read(row):
        file = io.BytesIO(make_jpeg_bytes(row) + bytes(row % 2 * 200_000))
        return functional.to_tensor(Image.open(file).resize(SIZE)), file.tell()

    assert compare_rows(read)["samples"] == ROWS


@with_and_without_workers
def test_dataset_can_catch_errors_from_corrupt_files(workers):
    whole = make_jpeg_bytes(0)
    scan = whole.index(b"\xff\xda")
    damaged = [
        b"",
        whole[:100],
        whole[:-900],
        whole[:-900] + b"\xff\xc0" + whole[-900:],
        whole[: scan + 5] + b"\x09" + whole[scan + 6 :],
        whole[:-2],
    ]

    def read(row):
        stage = "open"
        try:
            image = Image.open(io.BytesIO(make_jpeg_bytes(row) if row % 2 else damaged[row // 2]))
            stage = "convert"
            image = image.convert("RGB")
        except OSError as error:
            return tensor(0), f"{stage}: {format_error(error)}"
        return functional.to_tensor(image.resize(SIZE)), ""

    assert [read(row)[1].partition(":")[0] for row in range(0, 10, 2)] == [
        "open",
        "open",
        "convert",
        "convert",
        "convert",
    ]
    assert compare_rows(read, workers)["samples"] == ROWS


# Threads and processes


@with_and_without_workers
def test_dataset_with_thread_pool_matches_pytorch(workers, monkeypatch):
    monkeypatch.setattr("shardfeed._deferred.cost.CostEstimate.has_lost", lambda _: False)

    def read(row):
        image = open_image(row)
        with ThreadPoolExecutor(3) as pool:
            views = list(pool.map(lambda side: functional.to_tensor(image.resize((side, side))), [50, 60, 70]))
            return views, functional.to_tensor(pool.submit(open_image, row).result().resize(SIZE)), tensor(row)

    assert compare_rows(read, workers)["samples"] == ROWS


@pytest.mark.parametrize("convert", [lambda tile: tile, functional.to_tensor])
def test_threads_decode_and_resize_shared_image_once(convert, monkeypatch):
    calls = []
    decode, resize = specs.decode, specs._IN_PILLOW["resize"]

    def read(row):
        image = open_image(row).resize((180, 180))
        tiles = [convert(image.crop((left, 0, left + 20, 20))) for left in range(24)]
        del image
        with monkeypatch.context() as patch, ThreadPoolExecutor(3) as pool:
            patch.setattr(specs, "decode", lambda source: calls.append("decode") or decode(source))
            patch.setitem(specs._IN_PILLOW, "resize", lambda *args: calls.append("resize") or resize(*args))
            return list(pool.map(numpy.asarray, tiles))

    stats = compare_loaders(lambda: Rows(read, 1), batch_size=1, collate_fn=list)
    assert calls == ["decode", "resize"]
    assert "in another thread (1 times)" in stats["reason"]


def test_replayed_copies_share_no_pixels():
    def read(row):
        first = thumbnail(row)
        second = first.copy()
        in_thread(lambda: first.putpixel((0, 0), (1, 2, 3)))
        return first, second

    compare_rows(read, collate_fn=list)


def test_replay_keeps_intermediates_only_at_branch_points(monkeypatch):
    made, alive = [], []

    def transpose(image, method):
        alive.append(sum(each() is not None for each in made))
        made.append(weakref.ref(result := image.transpose(method)))
        return result

    monkeypatch.setitem(specs._IN_PILLOW, "transpose", transpose)
    chains = [[0, 1, 2, 3, 4], [0, 1, 5], [0, 1], [6], [0, 1, 5]]
    operations = [tuple(specs.ImageOperation("transpose", (method,)) for method in chain) for chain in chains]
    got = list(map(pixels, specs.replay(specs.SourceImage(make_jpeg_bytes(0), "RGB", (200, 160)), operations)))
    assert got == [pixels(functools.reduce(Image.Image.transpose, chain, open_image(0))) for chain in chains]
    assert alive[:5] == [0, 1, 1, 2, 2]
    assert len(alive) == 7


def count_recompilations_during_batch():
    """Call torch.compile functions from a second thread while the loader is building a batch.

    Return how many graphs were recompiled for Normalize, and the number of natively processed samples.
    """
    graphs = []

    def backend(graph, _):
        graphs.append(graph)
        return graph

    calls = [
        (transforms.Normalize([0.5], [0.2]), torch.ones(3, 4, 4)),
        (lambda array: functional.to_tensor(array) * 2, numpy.ones((4, 4, 3), "uint8")),
    ]
    calls = [(torch.compile(function, backend=backend), value) for function, value in calls]
    want = [function(value) for function, value in calls]
    counts = []

    def read(row):
        value = tensor(row)
        for (function, argument), result in zip(calls, want):
            graphs.clear()
            assert torch.equal(in_thread(functools.partial(function, argument)), result)
            counts.append(len(graphs))
        return value

    with DataLoader(Rows(read, 1), 1) as loader:
        list(loader)
        return counts[0], loader.stats()["native"]["samples"]


def test_compiled_model_in_other_thread_is_not_recompiled():
    """Loading a batch does not make a compiled module in another thread recompile.

    Compilation runs in a child process, because compiling in this process would break autograd in later tests'
    forks.
    """
    with multiprocessing.get_context("fork").Pool(1, torch.set_num_threads, [1]) as pool:
        assert pool.apply(count_recompilations_during_batch) == (0, 1)


def test_images_stay_valid_in_fork_while_parent_continues():
    context = multiprocessing.get_context("fork")
    ours, theirs = context.Pipe()
    children = []

    def values_of(row):
        copied = picture(row, (200, 160)).resize((150, 150))
        return [
            thumbnail(row),
            copied,
            torch.stack([functional.to_tensor(copied), torch.full((3, 150, 150), float(row))]),
        ]

    def child(values):
        torch.set_num_threads(1)
        theirs.recv()
        theirs.send(list(map(pixels, values)))

    def read(row):
        values = values_of(row)
        if row == 0:
            assert is_deferred(values[0])
            children.append(context.Process(target=child, args=[values], daemon=True))
            children[0].start()
        return values

    with DataLoader(Rows(read), 1, collate_fn=list) as loader:
        assert snapshot(list(loader)) == snapshot([[values_of(row)] for row in range(ROWS)])
        ours.send("look now")
        assert ours.poll(60)
    children[0].join()
    assert ours.recv() == list(map(pixels, values_of(0)))


@pytest.mark.parametrize("kind", [data.DataLoader, DataLoader])
@pytest.mark.parametrize("workers", [0, 1])
def test_dataset_can_iterate_nested_loader(kind, workers):
    def read(row):
        image = thumbnail(row)
        inner = Rows(lambda k: tensor(k) + functional.to_tensor(image), 2)
        return list(kind(inner, 2, num_workers=workers)), tensor(row)

    assert compare_loaders(lambda: Rows(read, 2))["samples"] == 2


def test_two_threads_can_run_separate_loaders():
    def read_all(_):
        with DataLoader(Rows(tensor), 2) as loader:
            return snapshot(list(loader)), loader.stats()["native"]["samples"]

    with ThreadPoolExecutor(2) as pool, pytest.MonkeyPatch.context() as patch:
        patch.setenv("SHARDFEED_SEEDS", "pytorch")
        assert list(pool.map(read_all, range(2))) == [(snapshot(list(data.DataLoader(Rows(tensor), 2))), ROWS)] * 2


def test_other_threads_and_training_loop_see_plain_pillow():
    def functions():
        return [
            (each, each.__code__, dict(vars(each)))
            for each in (Image.Image.resize, Image.Image.load, functional.to_tensor)
        ]

    def is_plain():
        image = thumbnail(0)
        return (
            not is_deferred(image) and type(image.load()).__module__ == "builtins" and type(tensor(0)) is torch.Tensor
        )

    before = functions()
    with DataLoader(Rows(lambda row: (tensor(row), is_plain(), in_thread(is_plain))), BATCH) as loader:
        for _, in_dataset, in_other_thread in loader:
            assert not in_dataset.any()
            assert in_other_thread.all()
            assert is_plain()
            assert functions() == before


def test_spawned_worker_defers_images():
    with DataLoader(Rows(tensor), BATCH, num_workers=1, multiprocessing_context="spawn") as loader:
        assert snapshot(list(loader)) == snapshot(list(data.DataLoader(Rows(tensor), BATCH)))
        # The always_recording fixture does not affect a spawned worker, so the worker may pause deferring.
        assert loader.stats()["native"]["samples"] >= BATCH


def test_killed_go_process_is_restarted():
    others, killed = set(engine_pids()), []

    def read(row):
        value = tensor(row)
        if row % BATCH == 2:
            for engine in set(engine_pids()) - others:
                os.kill(engine, signal.SIGKILL)
                killed.append(engine)
        return value

    assert compare_rows(read)["samples"] == ROWS
    assert len(set(killed)) == ROWS // BATCH


# Falling back to Python


def assert_falls_back_to_python(reason):
    stats = compare_rows(lambda row: (tensor(row), is_deferred(open_image(row))))
    assert (stats["samples"], stats["python_samples"]) == (0, ROWS)
    assert reason in stats["reason"]


def test_environment_variable_disables_deferring(monkeypatch):
    monkeypatch.setenv("SHARDFEED_NATIVE", "0")
    assert_falls_back_to_python("SHARDFEED_NATIVE is 0")


@pytest.mark.parametrize(
    "owner, name", [(Image.Image, "resize"), (Image.Image, "_new"), (ImageOps, "expand"), (functional, "to_tensor")]
)
def test_monkeypatched_function_disables_deferring(owner, name, monkeypatch):
    assert compare_rows(tensor)["samples"] == ROWS
    original = getattr(owner, name)
    monkeypatch.setattr(owner, name, functools.wraps(original)(lambda *args, **kwargs: original(*args, **kwargs)))
    assert_falls_back_to_python(f"{name} is patched")


def test_monkeypatch_between_epochs_takes_effect(monkeypatch):
    dataset = Rows(lambda row: functional.to_tensor(thumbnail(row).filter(ImageFilter.GaussianBlur(2))))
    with DataLoader(dataset, BATCH) as loader:
        blurred = snapshot(list(loader))
        monkeypatch.setattr(ImageFilter.GaussianBlur, "filter", lambda self, core: core.copy())
        assert snapshot(list(loader)) == snapshot(list(data.DataLoader(dataset, BATCH))) != blurred
        assert loader.stats()["native"]["samples"] == ROWS


def test_failed_self_check_warns_and_disables_deferring(monkeypatch):
    monkeypatch.setattr(
        check, "_pillow_calls", lambda: {"a trial": lambda image: image.rotate(90 if is_deferred(image) else 180)}
    )
    with pytest.warns(UserWarning, match="the native results do not match.*a trial") as caught:
        assert_falls_back_to_python("a trial")
    assert len(caught) == 1


def test_falls_back_to_pillow_if_go_is_unavailable(monkeypatch):
    replayed = []
    monkeypatch.setattr(NativeRunner, "compute", lambda *_: None)
    decode = specs.decode
    monkeypatch.setattr(specs, "decode", lambda source: replayed.append(source.size) or decode(source))
    assert compare_rows(make_nested_sample)["samples"] == 0
    assert (200, 160) in replayed


# Statistics


@with_and_without_workers
def test_stats_count_native_and_python_samples(workers):
    progressive = encode(open_image(0), "JPEG", progressive=True)
    stats = compare_rows(
        lambda row: thumbnail(row) if row % BATCH else Image.open(io.BytesIO(progressive)).crop((0, 0, 9, 9)),
        workers,
        collate_fn=list,
    )
    assert (stats["samples"], stats["python_samples"]) == (9, 3)
    assert "progressive" in stats["refused"]


@with_and_without_workers
@pytest.mark.parametrize(
    "read, call",
    [
        (lambda row: numpy.array(thumbnail(row)), "numpy.asarray"),
        (lambda row: thumbnail(row).getpixel((0, 0)), "PIL.Image.getpixel"),
        (lambda row: tensor(row).sum(), "torch.Tensor.sum"),
        pytest.param(
            lambda row: functional.autocontrast(tensor(row)),
            "torch.Tensor.amin in torchvision's autocontrast",
        ),
    ],
)
def test_stats_name_call_that_forced_computation(read, call, workers):
    assert f"{call} ({ROWS} times)" in compare_rows(read, workers)["reason"]


def test_stats_report_dataset_without_images():
    stats = compare_rows(str)
    assert (stats["samples"], stats["python_samples"]) == (0, ROWS)
    assert "does not call any Pillow" in stats["reason"]


@pytest.mark.parametrize("format, mode", [("PNG", "RGB"), ("WEBP", "RGB"), ("JPEG", "CMYK")])
def test_stats_report_files_decoded_by_pillow(format, mode):
    file = encode(open_image(0).convert(mode), format)
    stats = compare_rows(lambda row: Image.open(io.BytesIO(file)).convert("RGB").resize(SIZE), collate_fn=list)
    assert "Pillow decoded it" in stats["refused"]


def test_stats_report_calls_too_cheap_to_defer():
    assert "too cheap" in compare_rows(lambda row: Image.new("RGB", (9, 9)).transpose(0), collate_fn=list)["reason"]


class PrebatchedDataset(data.IterableDataset):
    def __iter__(self):
        for _ in range(3):
            yield torch.stack([tensor(row) for row in range(BATCH)])


@with_and_without_workers
def test_end_of_iterable_dataset_does_not_pause_deferring(workers):
    stats = compare_loaders(PrebatchedDataset, workers, passes=3, batch_size=None, persistent_workers=workers > 0)
    assert (stats["samples"], stats["python_samples"]) == (9, 0)
    assert "does not call any Pillow" not in stats["reason"]


def test_stats_report_partial_deferring_for_cached_dataset():
    stats = compare_loaders(make_tensor_caching_dataset, passes=2, workers=1, persistent_workers=True)
    assert "only some batches" in stats["reason"]


def test_stats_count_deferred_transform_as_native(tmp_path):
    (tmp_path / "cats").mkdir()
    (tmp_path / "cats" / "0.jpg").write_bytes(make_jpeg_bytes(0))
    stats = compare_loaders(
        lambda: datasets.ImageFolder(tmp_path, lambda image: functional.to_tensor(image.resize(SIZE)))
    )
    assert (stats["samples"], stats["python_samples"], stats["reason"]) == (1, 0, "")


def test_environment_variable_prints_stats(monkeypatch, capfd):
    monkeypatch.setenv("SHARDFEED_STATS", "1")
    compare_rows(lambda row: numpy.array(thumbnail(row)))
    printed = capfd.readouterr().err
    assert f"{ROWS} samples were processed natively" in printed
    assert "numpy.asarray" in printed


def test_deferring_backs_off_while_rows_have_no_images():
    def read(row):
        if thread.recording is not None:
            recorded.append(row)
        return row if row < 12 else open_image(0)

    recorded = []
    compare_loaders(lambda: Rows(read, 22), batch_size=1, collate_fn=list)
    assert recorded == [0, 2, 5, 10, 19, 20, 21]


def test_large_image_list_is_split_across_requests(monkeypatch, requests):
    width, height = open_image(0).size
    monkeypatch.setattr(recording, "_MOST_IN_CALL", 2 * 4 * width * height)
    assert (
        compare_loaders(
            lambda: Rows(lambda row: open_image(row).resize((width, height + 1)), 6), batch_size=6, collate_fn=list
        )["samples"]
        == 6
    )
    assert list(map(len, requests)) == [2, 2, 2]


@pytest.mark.parametrize(
    "read, collate", [(tensor, None), (thumbnail, list), (make_nested_sample, None), (make_dataclass_sample, list)]
)
def test_memory_held_by_deferred_files_is_bounded(read, collate, monkeypatch):
    size = max(len(make_jpeg_bytes(row)) for row in range(ROWS))
    monkeypatch.setattr(recording, "_MOST_WAITING", 3 * size)
    alive, sizes = weakref.WeakSet(), []
    source = specs.SourceImage
    monkeypatch.setattr(images, "SourceImage", lambda *args: alive.add(new := source(*args)) or new)

    def measure_and_read(row):
        sizes.append(sum(len(each.data) for each in alive))
        return read(row)

    assert compare_rows(measure_and_read, batch_size=ROWS, collate_fn=collate)["samples"] == ROWS
    assert size < max(sizes) <= 4 * size  # the cost estimate also keeps the last file sent to Go alive


def test_falls_back_to_pillow_if_split_requests_fail(monkeypatch):
    monkeypatch.setattr(recording, "_MOST_IN_CALL", 1)
    monkeypatch.setattr(NativeRunner, "compute", lambda *_: None)
    assert compare_rows(tensor)["samples"] == 0


def test_falls_back_to_pillow_at_memory_limit_without_go(monkeypatch):
    monkeypatch.setattr(recording, "_MOST_WAITING", 1)
    monkeypatch.setattr(NativeRunner, "compute", lambda *_: None)
    assert compare_rows(make_nested_sample)["samples"] == 0


def test_large_files_add_little_to_peak_memory(tmp_path):
    Image.fromarray(numpy.random.default_rng(0).integers(0, 255, (1200, 1600, 3), "uint8")).save(
        tmp_path / "large.jpg", quality=100, subsampling=0
    )
    assert (tmp_path / "large.jpg").stat().st_size > 6e6

    def peak_in_worker(kind):
        def stack_and_measure(samples):
            torch.stack(samples).sum()
            return int(re.search(r"VmHWM:\s*(\d+)", Path("/proc/self/status").read_text())[1]) >> 10

        rows = Rows(lambda row: functional.to_tensor(Image.open(tmp_path / "large.jpg").crop((0, 0, 64, 64))), 16)
        loader = kind(rows, 16, num_workers=1, collate_fn=stack_and_measure, multiprocessing_context="fork")
        return next(iter(loader)), loader

    ours, loader = peak_in_worker(DataLoader)
    with loader:
        assert loader.stats()["native"]["samples"] == 16
    assert ours <= peak_in_worker(data.DataLoader)[0] + 100


def test_large_stacked_batch_is_split_across_requests(monkeypatch, requests):
    monkeypatch.setattr(recording, "_MOST_IN_CALL", 2 * max(len(make_jpeg_bytes(row)) for row in range(BATCH)))
    assert compare_loaders(lambda: Rows(tensor, BATCH))["samples"] == BATCH
    assert list(map(len, requests)) == [2, 2]


def test_small_numpy_crops_quickly_fall_back_to_pillow(monkeypatch):
    monkeypatch.undo()

    def read(row):
        image = open_image(row)
        return numpy.stack([numpy.array(image.crop((left, 0, left + 8, 8))) for left in range(40)])

    reason = compare_loaders(lambda: Rows(read, 4), batch_size=4)["reason"]
    assert 0 < int(reason.split()[-2].removeprefix("(")) < 10, reason


def test_resize_that_reads_few_pixels_is_not_deferred():
    large = picture(0, (600, 600))

    def read(row):
        parts = (
            large.resize((64, 64), Image.NEAREST),
            large.resize((64, 64), box=(0, 0, 99, 99)),
            large.resize((64, 64)),
        )
        deferred.append([is_deferred(part) for part in parts])
        return parts

    deferred = []
    compare_loaders(lambda: Rows(read, 1), batch_size=1, collate_fn=list)
    assert [False, False, True] in deferred, "only the last resize reads enough pixels to be worth copying the image"
