"""shardfeed.Images against torchvision and Pillow."""

import io
import json
import warnings
from pathlib import Path

import numpy
import pytest

from shardfeed import Dataset, Images, Loader

torch = pytest.importorskip("torch")
T = pytest.importorskip("torchvision.transforms")
pyarrow = pytest.importorskip("pyarrow")
parquet = pytest.importorskip("pyarrow.parquet")
Image = pytest.importorskip("PIL.Image")
ImageOps = pytest.importorskip("PIL.ImageOps")

GOOD = Path(__file__).parents[2] / "shards/images/testdata/good"
NORM = dict(mean=(0.485, 0.456, 0.406), std=(0.229, 0.224, 0.225))
LABELS = Images(mode="labels")


def encoded(image, kind="PNG", turn=1):
    file, exif = io.BytesIO(), Image.Exif()
    exif[0x112] = turn
    image.save(file, kind, exif=exif)
    return file.getvalue()


def opened(file):
    return ImageOps.exif_transpose(Image.open(io.BytesIO(file)))


def noise(*shape, dtype="uint8"):
    return Image.fromarray(numpy.random.default_rng(shape).integers(0, numpy.iinfo(dtype).max, shape, dtype))


def table(folder, **columns):
    files = {name: [{"bytes": file, "path": ""} for file in column] for name, column in columns.items() if isinstance(column[0], bytes)}
    info = json.dumps({"info": {"features": {name: {"_type": "Image"} for name in files}}})
    parquet.write_table(pyarrow.table({**columns, **files}, metadata={"huggingface": info}), folder / "data.parquet")
    return folder / "data.parquet"


def first(path, images, as_="numpy", **options):
    return next(iter(Loader(path, 100, shuffle=False, images=images, as_=as_, num_workers=0, **options)))


def off(got, want):
    assert numpy.shape(got) == numpy.shape(want)
    return abs(numpy.asarray(got, float) - numpy.asarray(want, float))


@pytest.mark.parametrize("interpolation", ["bilinear", "bicubic", "nearest"])
def test_evaluation(tmp_path, interpolation):
    sizes = [(64, 90), (91, 48), (20, 23), (32, 47)]
    files = [encoded(noise(*size, 3), turn=turn) for size in sizes for turn in range(1, 9)] + [encoded(noise(700, 810, 3), "JPEG")]
    path, images = table(tmp_path, image=files), Images((28, 25), resize=32, interpolation=interpolation)
    recipe = T.Compose([T.Resize(32, T.InterpolationMode(interpolation)), T.CenterCrop((28, 25))])
    for options in {}, dict(transform={"image": numpy.array}):
        for got, file in zip(first(path, images, **options)["image"], files):
            assert off(got, recipe(opened(file))).mean() < 0.4


@pytest.mark.parametrize("layout, size", [("chw", 43), ("hwc", None)])
def test_normalized(tmp_path, layout, size):
    types, files = ["float32", "float16", "bfloat16"], [encoded(noise(50, n, 3), "JPEG") for n in (61, 70)]
    path = table(tmp_path, id=[0, 1], **dict.fromkeys(["plain", *types], files))
    images = {name: Images(size, flip=True, layout=layout, dtype=getattr(torch, name), **NORM) for name in types}
    shorthand = dict(image_size=size, image_flip=True)
    for options in {}, dict(transform={"id": abs, "plain": numpy.array}):
        batch = first(path, images, "torch", **shorthand, **options)
        for k in range(2):
            want = T.Normalize(**NORM)(T.ToTensor()(batch["plain"][k].numpy()))
            for name in types:
                torch.testing.assert_close(batch[name][k], (want if layout == "chw" else want.permute(1, 2, 0)).to(getattr(torch, name)))


@pytest.mark.parametrize("mode, pillows", [("gray", "L"), ("rgba", "RGBA")])
def test_modes(tmp_path, mode, pillows):
    names = [name for name in sorted(GOOD.iterdir()) if "16" not in name.name]
    files = [name.read_bytes() for name in names]
    batch = first(table(tmp_path, a=files, b=files), {"a": Images(mode=mode), "b": Images((9, 40), crop="whole", mode=mode)})
    for k, name in enumerate(names):
        want = opened(files[k]).convert(pillows)
        assert off(batch["a"][k].squeeze(), want).max() <= (3 if name.suffix == ".jpeg" else 0), name
        wide = want.convert(pillows.replace("A", "a")).resize((40, want.height), Image.BILINEAR)  # Pillow may begin with either side
        assert off(batch["b"][k].squeeze(), wide.resize((40, 9), Image.BILINEAR).convert(pillows)).mean() < 0.4, name


def test_16_bits(tmp_path):
    files = [encoded(noise(30, 41, dtype="uint16"), turn=turn) for turn in (1, 6)]
    images = {"a": Images(mode="gray", dtype="uint16"), "b": Images(16, resize=20, dtype="float32", layout="chw"), "c": Images(mode="labels")}
    batch = first(table(tmp_path, a=files, b=files, c=files), images)
    for k, want in enumerate(map(opened, files)):
        assert off(batch["a"][k][..., 0], want).max() == 0
        assert off(batch["c"][k], T.CenterCrop(16)(T.Resize(20, T.InterpolationMode.NEAREST)(want.convert("I")))).max() == 0
        assert off(batch["b"][k][2] * 65535, T.CenterCrop(16)(T.Resize(20)(want.convert("F")))).max() < 1.1


@pytest.mark.parametrize("geometry", [dict(size=(9, 14), crop="random", scale=(0.3, 0.6), ratio=(1, 2)), dict(size=10, resize=13), {}])
@pytest.mark.parametrize("width", [24, 31])
def test_masks_follow_their_photo(tmp_path, geometry, width):
    """The photo shows its classes, so nearest interpolation must give its mask."""
    random = numpy.random.default_rng(0)
    masks = [random.choice([0, 7, 20], (18, n)).astype("uint8") for n in (24, width) * 3]
    palettes = [Image.fromarray(mask).convert("P") for mask in masks]
    for each in palettes:
        each.putpalette(random.bytes(768))
    columns = dict(palette=[*map(encoded, palettes)], gray=[encoded(Image.fromarray(m)) for m in masks], lists=[m.tolist() for m in masks])
    if width == 24:
        columns["tensor"] = pyarrow.array(columns["lists"], pyarrow.list_(pyarrow.list_(pyarrow.uint8(), 24), 18))
    path = table(tmp_path, **columns, bits=[encoded(Image.fromarray(m > 0)) for m in masks], photo=pyarrow.array(columns["gray"]))
    images = {"photo": Images(**geometry, flip=True, interpolation="nearest", mode="rgb"), **dict.fromkeys([*columns, "bits"], LABELS)}
    for options in {}, dict(transform={"photo": numpy.array}):
        with warnings.catch_warnings():
            warnings.simplefilter("error", UserWarning)
            batch = first(path, images, **options)
        for k, photo in enumerate(batch["photo"]):
            assert off(batch["bits"][k], photo[..., 0] > 0).max() == 0
            for name in columns:
                assert batch[name][k].dtype == ("uint8" if name == "tensor" else "int64")
                assert off(batch[name][k], photo[..., 0]).max() == 0, name


def test_dataset(tmp_path):
    path = table(tmp_path, id=[5], image=[encoded(noise(8, 9, 3))], mask=[encoded(noise(8, 9))])
    data = Dataset(path, images={"image": Images(4, layout="chw", dtype="float32", **NORM), "mask": LABELS})
    batch = first(data, None)
    assert off(data[0]["image"], batch["image"][0]).max() == off(data.column("mask"), batch["mask"]).max() == 0
    assert data.column("id").tolist() == [5]


@pytest.mark.parametrize("transform", [None, dict])
def test_mask_of_another_size(tmp_path, transform):
    path = table(tmp_path, image=[encoded(noise(8, 9, 3))] * 2, mask=[encoded(noise(8, 9)), encoded(noise(9, 8))])
    with pytest.raises(OSError, match='column "mask".* 8×9 pixels.* "image" has 9×8') as raised:
        first(path, {"mask": LABELS}, image_size=4, transform=transform)
    raised.match("(sample|row) 1")


@pytest.mark.parametrize(
    "images, options, message",
    [
        (dict(dtype="float32", mean=(1, 2)), {}, " mean has 2 values"),
        (dict(dtype="float32", std=(1, 0, 1)), {}, " std is"),
        (NORM, {}, "set dtype to float32"),
        (dict(dtype="float32", **NORM), dict(transform=dict), "before the transform"),
        (dict(mean=float("nan")), {}, "mean is nan"),
        (dict(layout="nchw"), {}, "layout is"),
        (dict(dtype="float64"), {}, "dtype is"),
        (dict(flip=0.3), {}, "flip is"),
        ({}, dict(image_size=3), "both set"),
    ],
)
def test_bad_options(tmp_path, images, options, message):
    with pytest.raises(ValueError, match=message):
        Loader(table(tmp_path, image=[encoded(noise(2, 2))]), images=Images(4, **images), **options)
