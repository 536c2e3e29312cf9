"""A Loader uploads floating-point images as bytes, and the GPU converts them to exactly the values of the CPU."""

import ctypes
import dataclasses
import io
import json
import pickle
import shutil
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import numpy
import pyarrow
import pyarrow.parquet
import pytest
import torch
from PIL import Image

import shardfeed
from shardfeed import Dataset, Images, Loader, Stream
from shardfeed._batches import gpu, image_bytes

from .common import RUNTIME

MEAN, STD = (0.485, 0.456, 0.406, 0.3), (0.229, 0.224, 0.225, 0.7)
NORMALIZED = Images(size=(20, 27), crop="random", flip=True, layout="chw", dtype="float32", mean=MEAN[:3], std=STD[:3])
ROWS = 10
DTYPES = pytest.mark.parametrize("dtype", ["float32", "float16", "bfloat16"])


@pytest.fixture(scope="module", autouse=True)
def kernels() -> Iterator[None]:
    """Register the stand-in's kernels for the two operations of a lookup."""

    def launch(name: str, *arguments: torch.Tensor | int) -> None:
        tensors = [each for each in arguments if isinstance(each, torch.Tensor)]
        assert all(each.is_contiguous() and each.is_cuda and each.device == tensors[0].device for each in tensors)
        values = [each.data_ptr() if isinstance(each, torch.Tensor) else each for each in arguments]
        with torch.cuda.device(tensors[0].device):
            stream = torch.cuda.current_stream().cuda_stream
            getattr(ctypes.CDLL(None), name)(*map(ctypes.c_size_t, [stream, *values]))

    def add(pixels: torch.Tensor, offsets: torch.Tensor) -> torch.Tensor:
        assert (pixels.dtype, offsets.dtype) == (torch.uint8, torch.int32)
        assert torch.broadcast_shapes(pixels.shape, offsets.shape) == pixels.shape
        out = offsets.new_empty(pixels.shape)
        run = pixels.stride(-offsets.dim())
        launch("standinAddOffsets", out, pixels, pixels.numel(), offsets, offsets.numel(), run)
        return out

    def index_select(table: torch.Tensor, dim: int, indices: torch.Tensor, out: torch.Tensor) -> torch.Tensor:
        assert (table.dim(), dim, indices.dtype) == (1, 0, torch.int32)
        assert (out.dtype, out.shape) == (table.dtype, indices.shape)
        launch("standinIndexSelect", out, indices, len(indices), table, len(table), table.element_size())
        return out

    library = torch.library.Library("aten", "IMPL")
    library.impl("add.Tensor", add, "CUDA")
    library.impl("index_select.out", index_select, "CUDA")
    yield
    library._destroy()


def encode(pixels: numpy.ndarray, format: str = "png") -> bytes:
    file = io.BytesIO()
    Image.fromarray(pixels).save(file, format)
    return file.getvalue()


def random_files(sizes: Iterable[tuple[int, int]] = [(30, 37)] * ROWS) -> list[bytes | None]:
    """Return PNG files with alpha, and JPEG files, in turn."""
    rng = numpy.random.default_rng(0)
    return [
        encode(rng.integers(256, size=(*size, 4 - row % 2), dtype="uint8"), ["png", "jpeg"][row % 2])
        for row, size in enumerate(sizes)
    ]


def save(path: Path, **columns: list[bytes | None]) -> Path:
    """Write columns of image files, and a column of row numbers, to a Parquet file."""
    arrays = {name: [file and {"bytes": file, "path": "a"} for file in files] for name, files in columns.items()}
    metadata = {"huggingface": json.dumps({"info": {"features": dict.fromkeys(columns, {"_type": "Image"})}})}
    table = pyarrow.table({**arrays, "label": range(len(columns["image"]))}, metadata=metadata)
    pyarrow.parquet.write_table(table, path)
    return path


@pytest.fixture(scope="module")
def photos(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return save(tmp_path_factory.mktemp("photos") / "photos.parquet", image=random_files())


@pytest.fixture
def lookups(monkeypatch: pytest.MonkeyPatch) -> list[image_bytes.ImageBytes]:
    """Return a list to which each column is appended when it is converted on the GPU."""
    columns, floats = [], image_bytes.ImageBytes.floats
    monkeypatch.setattr(image_bytes.ImageBytes, "floats", lambda column: columns.append(column) or floats(column))
    return columns


def bits(value: Any, device: str) -> Any:
    """Describe a column by its layout and its bytes, after checking its device."""
    if isinstance(value, list):
        return [bits(item, device) for item in value]
    if not isinstance(value, torch.Tensor):
        return value
    assert value.device.type == device and value.is_contiguous()
    return value.dtype, value.shape, value.cpu().view(torch.uint8).numpy().tobytes()


def contents(batches: Iterable[Any], device: str) -> list[Any]:
    return [
        ({name: bits(column, device) for name, column in batch.items()}, batch.samples.tolist(), batch.padded)
        for batch in list(batches)
    ]


def assert_same_as_on_cpu(data: Any, batch_size: int = 4, **options: Any) -> None:
    want = contents(Loader(data, batch_size, **options), "cpu")
    assert want and contents(Loader(data, batch_size, device="cuda", **options), "cuda") == want


def test_normalized_images_upload_a_quarter_of_their_bytes(photos: Path) -> None:
    loader = Loader(photos, ROWS, images=dataclasses.replace(NORMALIZED, size=224), device="cuda")
    before = RUNTIME.uploaded_bytes, RUNTIME.pageable_uploads, RUNTIME.host_waits
    [batch] = loader
    uploaded = RUNTIME.uploaded_bytes - before[0]
    assert (batch["image"].dtype, batch["image"].shape) == (torch.float32, (ROWS, 3, 224, 224))
    assert 0 < uploaded - batch["image"].nbytes // 4 <= 4096  # the rest is the table and the labels
    assert (RUNTIME.pageable_uploads, RUNTIME.host_waits) == before[1:]


@DTYPES
@pytest.mark.parametrize("layout", ["hwc", "chw"])
@pytest.mark.parametrize("mode, channels", [("gray", 1), ("rgb", 3), ("rgba", 4)])
def test_values_are_bitwise_equal(
    photos: Path, lookups: list[Any], dtype: Any, layout: Any, mode: Any, channels: int
) -> None:
    images = dataclasses.replace(
        NORMALIZED, dtype=dtype, layout=layout, mode=mode, mean=MEAN[:channels], std=STD[:channels]
    )
    assert_same_as_on_cpu(photos, images=images)
    assert len(lookups) == 3

    # The stand-in's kernels are our own, so repeat each lookup with PyTorch's kernels for the CPU.
    for column, batch in zip(lookups, Loader(photos, 4, images=images), strict=True):
        lookup = image_bytes.Lookup(column.lookup.table.cpu(), column.lookup.offsets.cpu())
        assert bits(lookup.apply(column.pixels.cpu()), "cpu") == bits(batch["image"], "cpu")


@pytest.mark.parametrize("layout", ["hwc", "chw"])
@pytest.mark.parametrize("sizes", [[(5, 9)] * 4, [(5, 9), (1, 1), (3, 3), (40, 3)]], ids=["equal", "different"])
def test_images_that_keep_their_size(tmp_path: Path, lookups: list[Any], layout: Any, sizes: list[Any]) -> None:
    path = save(tmp_path / "a.parquet", image=random_files(sizes))
    assert_same_as_on_cpu(path, images=Images(dtype="bfloat16", layout=layout, mean=MEAN[:3]))
    assert len(lookups) == 1


@DTYPES
@pytest.mark.parametrize("size", [None, 8])
def test_only_a_batch_with_a_16_bit_image_is_uploaded_as_floats(
    tmp_path: Path, lookups: list[Any], dtype: Any, size: int | None
) -> None:
    files = random_files()
    files[5] = encode(numpy.random.default_rng(0).integers(1 << 16, size=(30, 37), dtype="uint16"))
    path = save(tmp_path / "a.parquet", image=files, other=random_files())
    assert_same_as_on_cpu(path, shuffle=False, images=Images(size=size, dtype=dtype, mean=0.5, std=0.25))
    assert len(lookups) == 2 + 3


def test_padding_rows(photos: Path, lookups: list[Any]) -> None:
    options = {"images": NORMALIZED, "rank": 2, "world_size": 3}
    assert_same_as_on_cpu(photos, **options)
    assert lookups and any(batch.padded for batch in Loader(photos, 4, **options))


@pytest.mark.filterwarnings("ignore:.*(skipping|dropping) sample")
@pytest.mark.parametrize("drop_bad", [False, True], ids=["replaced", "dropped"])
def test_corrupt_and_null_images(tmp_path: Path, lookups: list[Any], drop_bad: bool) -> None:
    files = random_files()
    deep = encode(numpy.random.default_rng(0).integers(1 << 16, size=(30, 37), dtype="uint16"))
    files[0] = deep[:200]  # its batch is decoded to floats first, and to bytes once the row is gone
    files[2:4] = [files[2][:200], b"not an image"]  # with drop_bad, their batch is empty
    files[7] = None  # fill makes it an empty file, which is a bad row too
    path = save(tmp_path / "a.parquet", image=files)
    assert_same_as_on_cpu(path, 2, images=NORMALIZED, shuffle=False, skip_bad=4, drop_bad=drop_bad, fill={"image": 0})
    assert len(lookups) == (4 if drop_bad else 5)


def test_corrupt_image_raises_the_same_error(tmp_path: Path) -> None:
    path = save(tmp_path / "a.parquet", image=[*random_files(), random_files()[0][:200]])
    messages = []
    for device in [None, "cuda"]:
        with pytest.raises(OSError, match="sample 10") as caught:
            list(Loader(path, 4, images=NORMALIZED, device=device))
        messages.append(str(caught.value))
    assert messages[0] == messages[1]


def test_each_column_has_its_own_table_and_masks_have_none(tmp_path: Path, lookups: list[Any]) -> None:
    masks = [encode(numpy.full((30, 37), row, "uint8")) for row in range(ROWS)]
    files = random_files()
    path = save(tmp_path / "a.parquet", image=files, other=files, raw=files, classes=masks, mask=masks)
    images = {
        "image": NORMALIZED,
        "other": dataclasses.replace(NORMALIZED, dtype="float16", layout="hwc", mean=0.1, std=None),
        "raw": Images(size=(20, 27), crop="random", flip=True),
        "classes": Images(mode="labels", dtype="float32"),
        "mask": Images(size=(20, 27), crop="random", flip=True, dtype="float32"),  # recognized by its name
    }
    assert_same_as_on_cpu(path, images=images)
    assert len(lookups) == 2 * 3


def test_mixture_stream_and_custom_sampler(photos: Path, tmp_path: Path, lookups: list[Any]) -> None:
    mixture = shardfeed.mix([Dataset(photos), Dataset(shutil.copy(photos, tmp_path))], [1, 2], length=8)
    assert_same_as_on_cpu(mixture, images=NORMALIZED)
    assert_same_as_on_cpu(Stream(photos, length=8), images=NORMALIZED)
    assert_same_as_on_cpu(photos, images=NORMALIZED, sampler=[3, 3, 9, 0, 1])
    assert len(lookups) == 3 * 2


def test_transform_receives_floats_on_the_cpu(photos: Path, lookups: list[Any]) -> None:
    assert_same_as_on_cpu(photos, images=Images(size=8, dtype="float32"), transform={"image": lambda x: x / 3})
    assert not lookups


def test_collate_fn_and_numbered_batches_receive_floats(photos: Path, lookups: list[Any]) -> None:
    want = [bits(batch["image"], "cpu") for batch in Loader(photos, 4, images=NORMALIZED).batches(2, 5)]
    loader = Loader(photos, 4, images=NORMALIZED, device="cuda", collate_fn=lambda batch: bits(batch["image"], "cuda"))
    assert list(loader.batches(2, 5)) == want and len(lookups) == 3


@pytest.mark.parametrize("stream", [False, True], ids=["dataset", "stream"])
@pytest.mark.parametrize("devices", [("cpu", "cuda"), ("cuda", "cpu")], ids="-to-".join)
def test_state_is_the_same_and_resumes_on_the_other_device(
    photos: Path, stream: bool, devices: tuple[str, str]
) -> None:
    def new(device: str) -> Loader:
        return Loader(Stream(photos, length=12) if stream else photos, 4, images=NORMALIZED, device=device)

    loaders = [new(device) for device in devices]
    iterators = [iter(loader) for loader in loaders]
    for iterator in iterators:
        next(iterator)
    state = loaders[0].state_dict()
    assert state == loaders[1].state_dict()
    resumed = new(devices[1])
    resumed.load_state_dict(state)
    want = contents(iterators[0], devices[0])
    assert len(want) == 2 and contents(resumed, devices[1]) == want


def test_pickled_loader_on_another_gpu_with_cuda_as_default_device(photos: Path, lookups: list[Any]) -> None:
    want = contents(Loader(photos, 4, images=NORMALIZED), "cpu")
    with torch.device("cuda"):
        batches = list(pickle.loads(pickle.dumps(Loader(photos, 4, images=NORMALIZED, device="cuda:1"))))
    assert {batch["image"].device.index for batch in batches} == {1}
    assert contents(batches, "cuda") == want and len(lookups) == 3


def test_batch_from_inference_mode_is_an_ordinary_tensor(photos: Path) -> None:
    with torch.inference_mode():
        batch = next(iter(Loader(photos, 4, images=NORMALIZED, device="cuda")))
    assert not batch["image"].is_inference()


def test_indices_take_little_gpu_memory(photos: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    images, values = dataclasses.replace(NORMALIZED, size=100), 3 * 100 * 100
    monkeypatch.setattr(image_bytes, "_VALUES_AT_ONCE", 3 * values)
    loader = Loader(photos, ROWS, images=images, device="cuda")
    torch.cuda.reset_peak_memory_stats()
    before = torch.cuda.memory_allocated()
    batches = list(loader)
    floats, pixels, indices = 4 * ROWS * values, ROWS * values, 4 * 3 * values
    assert torch.cuda.max_memory_allocated() - before < floats + pixels + indices + 10_000
    assert contents(batches, "cuda") == contents(Loader(photos, ROWS, images=images), "cpu")


def count_wrong_batches(photos: Path) -> int:
    """Read three epochs without waiting for the GPU, and return how many batches differ from those on the CPU."""
    loaders = [Loader(photos, 1, images=NORMALIZED, device=device) for device in ["cuda", "cpu"]]
    on_gpu, on_cpu = ([batch["image"] for _ in range(3) for batch in loader] for loader in loaders)
    return sum(bits(got, "cuda") != bits(want, "cpu") for got, want in zip(on_gpu, on_cpu, strict=True))


@pytest.mark.parametrize("is_default", [True, False], ids=["default stream", "other stream"])
def test_lookup_is_ordered_with_the_uploads(photos: Path, schedule: None, is_default: bool) -> None:
    with torch.cuda.stream(None if is_default else torch.cuda.Stream()):
        assert count_wrong_batches(photos) == 0


@pytest.mark.parametrize(
    "schedule, owner, method",
    [("late", torch.cuda.Stream, "wait_event"), ("eager", torch.Tensor, "record_stream")],
    indirect=["schedule"],
)
def test_fake_kernels_expose_missing_synchronization(
    photos: Path, monkeypatch: pytest.MonkeyPatch, schedule: None, owner: type, method: str
) -> None:
    monkeypatch.setattr(owner, method, lambda *arguments: None)
    assert count_wrong_batches(photos) > 0


def test_lookup_is_repeated_after_ctrl_c(photos: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def convert_and_interrupt(batch: Any) -> None:
        monkeypatch.undo()
        image_bytes.with_float_images(batch)
        raise KeyboardInterrupt

    monkeypatch.setattr(gpu, "with_float_images", convert_and_interrupt)
    batches = iter(Loader(photos, 4, images=NORMALIZED, device="cuda"))
    with pytest.raises(KeyboardInterrupt):
        next(batches)
    assert contents(batches, "cuda") == contents(Loader(photos, 4, images=NORMALIZED), "cpu")
