"""Tests that compare shardfeed.Images with torchvision and Pillow."""

import io
import json
import warnings
from pathlib import Path

import numpy
import pytest

import shardfeed
from shardfeed import Dataset, Images, Loader

torch = pytest.importorskip("torch")
T = pytest.importorskip("torchvision.transforms")
pyarrow = pytest.importorskip("pyarrow")
parquet = pytest.importorskip("pyarrow.parquet")
Image = pytest.importorskip("PIL.Image")
ImageOps = pytest.importorskip("PIL.ImageOps")

GOOD = Path(__file__).parents[3] / "internal/images/testdata/good"
NORM = dict(mean=(0.485, 0.456, 0.406), std=(0.229, 0.224, 0.225))
LABELS = Images(mode="labels")


def encode_image(image, kind="PNG", orientation=1):
    file, exif = io.BytesIO(), Image.Exif()
    exif[0x112] = orientation
    image.save(file, kind, exif=exif)
    return file.getvalue()


def decode_upright(file):
    """Decode an image from bytes, and apply its EXIF orientation."""
    return ImageOps.exif_transpose(Image.open(io.BytesIO(file)))


def random_image(*shape, dtype="uint8"):
    return Image.fromarray(numpy.random.default_rng(shape).integers(0, numpy.iinfo(dtype).max, shape, dtype))


def write_parquet(folder, **columns):
    """Write a Parquet file in which bytes columns are Hugging Face Image features, and return its path."""
    files = {
        name: [{"bytes": file, "path": ""} for file in column]
        for name, column in columns.items()
        if isinstance(column[0], bytes)
    }
    info = json.dumps({"info": {"features": {name: {"_type": "Image"} for name in files}}})
    parquet.write_table(pyarrow.table({**columns, **files}, metadata={"huggingface": info}), folder / "data.parquet")
    return folder / "data.parquet"


def first_batch(path, images, as_="numpy", **options):
    return next(iter(Loader(path, 100, shuffle=False, images=images, as_=as_, num_workers=0, **options)))


def abs_diff(got, want):
    assert numpy.shape(got) == numpy.shape(want)
    return abs(numpy.asarray(got, float) - numpy.asarray(want, float))


@pytest.mark.parametrize("interpolation", ["bilinear", "bicubic", "nearest"])
def test_resize_and_center_crop_match_torchvision(tmp_path, interpolation):
    sizes = [(64, 90), (91, 48), (20, 23), (32, 47)]
    files = [
        encode_image(random_image(*size, 3), orientation=orientation) for size in sizes for orientation in range(1, 9)
    ] + [encode_image(random_image(700, 810, 3), "JPEG")]
    path, images = write_parquet(tmp_path, image=files), Images((28, 25), resize=32, interpolation=interpolation)
    recipe = T.Compose([T.Resize(32, T.InterpolationMode(interpolation)), T.CenterCrop((28, 25))])
    for options in {}, dict(transform={"image": numpy.array}):
        for got, file in zip(first_batch(path, images, **options)["image"], files):
            assert abs_diff(got, recipe(decode_upright(file))).mean() < 0.4


@pytest.mark.parametrize("layout, size", [("chw", 43), ("hwc", None)])
def test_normalization_matches_torchvision(tmp_path, layout, size):
    types, files = ["float32", "float16", "bfloat16"], [encode_image(random_image(50, n, 3), "JPEG") for n in (61, 70)]
    path = write_parquet(tmp_path, id=[0, 1], **dict.fromkeys(["plain", *types], files))
    images = {name: Images(size, flip=True, layout=layout, dtype=getattr(torch, name), **NORM) for name in types}
    shorthand = dict(image_size=size, image_flip=True)
    for options in {}, dict(transform={"id": abs, "plain": numpy.array}):
        batch = first_batch(path, images, "torch", **shorthand, **options)
        for k in range(2):
            want = T.Normalize(**NORM)(T.ToTensor()(batch["plain"][k].numpy()))
            for name in types:
                torch.testing.assert_close(
                    batch[name][k], (want if layout == "chw" else want.permute(1, 2, 0)).to(getattr(torch, name))
                )


@pytest.mark.parametrize("mode, pillows", [("gray", "L"), ("rgba", "RGBA")])
def test_gray_and_rgba_conversion_match_pillow(tmp_path, mode, pillows):
    names = [name for name in sorted(GOOD.iterdir()) if "16" not in name.name]
    files = [name.read_bytes() for name in names]
    batch = first_batch(
        write_parquet(tmp_path, a=files, b=files),
        {"a": Images(mode=mode), "b": Images((9, 40), crop="whole", mode=mode)},
    )
    for k, name in enumerate(names):
        want = decode_upright(files[k]).convert(pillows)
        if name.name == "animation.webp":  # it declares no alpha, but Pillow 13.1 adds it around the first frame
            want = want.convert("RGB").convert(pillows)
        assert abs_diff(batch["a"][k].squeeze(), want).max() <= (3 if name.suffix == ".jpeg" else 0), name
        wide = want.convert(pillows.replace("A", "a")).resize(
            (40, want.height), Image.BILINEAR
        )  # resize the width first, since Pillow may start with either axis
        assert abs_diff(batch["b"][k].squeeze(), wide.resize((40, 9), Image.BILINEAR).convert(pillows)).mean() < 0.4, (
            name
        )


def test_16_bit_images_keep_their_precision(tmp_path):
    files = [encode_image(random_image(30, 41, dtype="uint16"), orientation=orientation) for orientation in (1, 6)]
    images = {
        "a": Images(mode="gray", dtype="uint16"),
        "b": Images(16, resize=20, dtype="float32", layout="chw"),
        "c": Images(mode="labels"),
    }
    batch = first_batch(write_parquet(tmp_path, a=files, b=files, c=files), images)
    for k, want in enumerate(map(decode_upright, files)):
        assert abs_diff(batch["a"][k][..., 0], want).max() == 0
        assert (
            abs_diff(
                batch["c"][k], T.CenterCrop(16)(T.Resize(20, T.InterpolationMode.NEAREST)(want.convert("I")))
            ).max()
            == 0
        )
        assert abs_diff(batch["b"][k][2] * 65535, T.CenterCrop(16)(T.Resize(20)(want.convert("F")))).max() < 1.1


@pytest.mark.parametrize(
    "geometry", [dict(size=(9, 14), crop="random", scale=(0.3, 0.6), ratio=(1, 2)), dict(size=10, resize=13), {}]
)
@pytest.mark.parametrize("width", [24, 31])
def test_masks_stay_aligned_with_their_image(tmp_path, geometry, width):
    """Masks get the same crop and flip as their image.

    The image's pixel values are its class IDs, so with nearest interpolation it must equal every mask.
    """
    random = numpy.random.default_rng(0)
    masks = [random.choice([0, 7, 20], (18, n)).astype("uint8") for n in (24, width) * 3]
    palettes = [Image.fromarray(mask).convert("P") for mask in masks]
    for each in palettes:
        each.putpalette(random.bytes(768))
    columns = dict(
        palette=[*map(encode_image, palettes)],
        gray=[encode_image(Image.fromarray(m)) for m in masks],
        lists=[m.tolist() for m in masks],
    )
    if width == 24:
        columns["tensor"] = pyarrow.array(columns["lists"], pyarrow.list_(pyarrow.list_(pyarrow.uint8(), 24), 18))
    path = write_parquet(
        tmp_path,
        **columns,
        bits=[encode_image(Image.fromarray(m > 0)) for m in masks],
        photo=pyarrow.array(columns["gray"]),
    )
    images = {
        "photo": Images(**geometry, flip=True, interpolation="nearest", mode="rgb"),
        **dict.fromkeys([*columns, "bits"], LABELS),
    }
    for options in {}, dict(transform={"photo": numpy.array}):
        with warnings.catch_warnings():
            warnings.simplefilter("error", UserWarning)
            batch = first_batch(path, images, **options)
        for k, photo in enumerate(batch["photo"]):
            assert abs_diff(batch["bits"][k], photo[..., 0] > 0).max() == 0
            for name in columns:
                assert batch[name][k].dtype == ("uint8" if name == "tensor" else "int64")
                assert abs_diff(batch[name][k], photo[..., 0]).max() == 0, name


def test_dataset_and_loader_apply_the_same_image_options(tmp_path):
    path = write_parquet(
        tmp_path, id=[5], image=[encode_image(random_image(8, 9, 3))], mask=[encode_image(random_image(8, 9))]
    )
    data = Dataset(path, images={"image": Images(4, layout="chw", dtype="float32", **NORM), "mask": LABELS})
    batch = first_batch(data, None)
    assert (
        abs_diff(data[0]["image"], batch["image"][0]).max() == abs_diff(data.column("mask"), batch["mask"]).max() == 0
    )
    assert data.column("id").tolist() == [5]


@pytest.mark.parametrize("transform", [None, dict])
def test_mask_with_mismatched_size_raises(tmp_path, transform):
    path = write_parquet(
        tmp_path,
        image=[encode_image(random_image(8, 9, 3))] * 2,
        mask=[encode_image(random_image(8, 9)), encode_image(random_image(9, 8))],
    )
    with pytest.raises(OSError, match=r'column "mask".* size 8×9 .* "image" \(9×8\)') as raised:
        first_batch(path, {"mask": LABELS}, image_size=4, transform=transform)
    raised.match("(sample|row) 1")


@pytest.mark.parametrize(
    "images, options, message",
    [
        (dict(dtype="float32", mean=(1, 2)), {}, " mean has 2 values"),
        (dict(dtype="float32", std=(1, 0, 1)), {}, "invalid std "),
        (NORM, {}, "set dtype to float32"),
        (dict(dtype="float32", **NORM), dict(transform=dict), "would receive normalized images"),
        (dict(mean=float("nan")), {}, "mean must contain only finite numbers, but got nan"),
        (dict(layout="nchw"), {}, "layout must be"),
        (dict(dtype="float64"), {}, "dtype must be"),
        (dict(flip=0.3), {}, "flip must be"),
        ({}, dict(image_size=3), "cannot be combined with image_size"),
    ],
)
def test_invalid_image_options_raise_value_error(tmp_path, images, options, message):
    with pytest.raises(ValueError, match=message):
        Loader(write_parquet(tmp_path, image=[encode_image(random_image(2, 2))]), images=Images(4, **images), **options)


def encode_gradient(width, height, kind="PNG"):
    """Return an encoded image whose red and green channels are the normalized x and y coordinates."""
    rows, columns = numpy.indices((height, width)) + 0.5
    file = io.BytesIO()
    colors = numpy.stack([columns / width, rows / height, numpy.zeros_like(rows)], -1)
    Image.fromarray((256 * colors).astype("uint8")).save(file, kind, quality=100, subsampling=0)
    return file.getvalue()


def write_media_folder(folder, *rows):
    """Write the rows to metadata.jsonl in folder, saving each bytes value as a separate image file."""
    written = []

    def save_image(file):
        ending = Image.open(io.BytesIO(file)).format.lower()
        written.append(f"{len(written)}.{ending}")
        (folder / written[-1]).write_bytes(file)
        return written[-1]

    (folder / "metadata.jsonl").write_text("".join(json.dumps(row, default=save_image) + "\n" for row in rows))
    return folder


def first_batch_and_warnings(path, images, **options):
    """Return the first batch and the messages of all UserWarnings raised while loading it."""
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        batch = first_batch(path, images, **options)
    return batch, [str(each.message) for each in caught if issubclass(each.category, UserWarning)]


TRAINING = Images(16, crop="random", flip=True)
ROWS = dict(collate_rows=lambda rows: {name: [row[name] for row in rows] for name in rows[0]})
BATCHES_AND_ROWS = pytest.mark.parametrize("options", [{}, ROWS], ids=["batches", "rows"])


@BATCHES_AND_ROWS
@pytest.mark.parametrize("large, small", [("PNG", "PNG"), ("JPEG", "JPEG"), ("JPEG", "PNG"), ("PNG", "JPEG")])
def test_images_at_two_resolutions_get_the_same_crop(tmp_path, large, small, options):
    mask = encode_image(decode_upright(encode_gradient(64, 48)).getchannel("R"))
    path = write_parquet(
        tmp_path,
        small=[encode_gradient(64, 48, small)] * 100,
        large=[encode_gradient(256, 192, large)] * 100,
        mask=[mask] * 100,
    )
    batch, messages = first_batch_and_warnings(path, {"small": TRAINING, "large": TRAINING, "mask": LABELS}, **options)
    assert messages == []
    assert abs_diff(batch["small"], batch["large"]).max() <= 5
    assert abs_diff(batch["mask"], numpy.asarray(batch["large"])[..., 0]).max() <= 5
    leader = "small" if options and (large, small) == ("PNG", "JPEG") else "large"
    assert abs_diff(batch[leader], first_batch(path, TRAINING, columns=[leader], **options)[leader]).max() == 0


@BATCHES_AND_ROWS
def test_low_resolution_array_mask_stays_aligned_with_image(tmp_path, options):
    mask = numpy.asarray(decode_upright(encode_gradient(64, 48)))[..., 0]
    shardfeed.write(
        tmp_path / "a",
        [
            {
                "small": decode_upright(encode_gradient(64, 48)),
                "large": decode_upright(encode_gradient(256, 192)),
                "mask": mask,
            }
        ]
        * 100,
    )
    batch, messages = first_batch_and_warnings(
        tmp_path / "a", {"small": TRAINING, "large": TRAINING, "mask": LABELS}, **options
    )
    assert messages == [] and abs_diff(batch["mask"], numpy.asarray(batch["large"])[..., 0]).max() <= 5


def test_token_arrays_are_not_mistaken_for_image_masks(tmp_path):
    row = {
        "image": decode_upright(encode_gradient(64, 48)),
        "input_ids": numpy.ones((5, 77), "int64"),
        "words": numpy.ones((1, 77), "int64"),
    }
    shardfeed.write(tmp_path / "a", [row] * 4)
    assert first_batch_and_warnings(tmp_path / "a", TRAINING)[1] == []


def test_images_in_a_list_column_get_the_same_crop(tmp_path):
    path = write_media_folder(
        tmp_path, *[{"file_names": [encode_gradient(64, 48, "JPEG"), encode_gradient(256, 192, "JPEG")]}] * 60
    )
    for small, large in first_batch(path, TRAINING, **ROWS)["images"]:
        assert abs_diff(small, large).max() <= 5


@BATCHES_AND_ROWS
@pytest.mark.parametrize(
    "size, depth, message",
    [
        ((32, 24), dict(), 'column "depth" is not cropped and flipped in the same way as column "image"'),
        ((32, 24), dict(crop="random"), 'column "depth" is not cropped and flipped'),
        (
            (20, 20),
            dict(crop="random", flip=True),
            'column "depth" (20×20 pixels) has a different aspect ratio than the 32×24 image',
        ),
        ((16, 12), dict(crop="random", flip=True), None),
    ],
)
def test_depth_map_is_aligned_with_image_or_warns(tmp_path, size, depth, message, options):
    values = numpy.asarray(decode_upright(encode_gradient(*size)))[..., 0].astype("uint16") * 200
    path = write_media_folder(
        tmp_path,
        *[{"file_name": encode_gradient(32, 24), "depth_file_name": encode_image(Image.fromarray(values))}] * 20,
    )
    batch, messages = first_batch_and_warnings(
        path, {"image": TRAINING, "depth": Images(16, mode="gray", dtype="uint16", **depth)}, **options
    )
    if message:
        assert len(messages) == 1 and message in messages[0]
    else:
        assert messages == []
        assert abs_diff(numpy.asarray(batch["depth"])[..., 0] / 200, numpy.asarray(batch["image"])[..., 0]).mean() < 1.5


@pytest.mark.parametrize(
    "options", [{}, dict(transform={"image": numpy.array}), ROWS], ids=["batches", "transform", "rows"]
)
@pytest.mark.parametrize(
    "fields, name",
    [
        ({"objects": {"bbox": [[1, 2, 3, 4]], "category": [7]}}, "objects.bbox"),
        ({"objects": [{"name": "cat", "bbox": [1.5, 2, 3, 4]}]}, "objects.bbox"),
        ({"objects": [{"name": "cat", "xmin": 1, "ymin": 2}]}, "objects.xmin"),
        ({"people": [{"face": {"keypoints": [[1, 2]]}}]}, "people.face.keypoints"),
        ({"shapes": [{"label": "cat", "points": [[1, 2], [3, 4]]}]}, "shapes.points"),
        ({"truth": json.dumps({"words": [{"polygon": [1, 2, 3, 4]}]})}, "truth.words.polygon"),
        ({"bbox": "1 2 3 4"}, "bbox"),
        ({"xml": "<annotation><object><bndbox></bndbox></object></annotation>"}, "xml"),
        (
            {"chat": [{"role": "user", "content": "What is in the box?"}], "meta": {"boxes_seen": 3, "tags": [1, 2]}},
            None,
        ),
        ({"tokens": {"attention_mask": [1, 1]}, "mask_source": "001.png"}, None),
    ],
)
def test_cropping_warns_if_rows_contain_coordinates(tmp_path, fields, name, options):
    path = write_media_folder(tmp_path, *[{"file_name": encode_gradient(8, 6), **fields}] * 2)
    if not options:  # batches flatten a struct's list fields into columns, which need padding
        structs = {key: value for key, value in fields.items() if isinstance(value, dict)}
        options = dict(
            pad={
                f"{key}.{field}": 0
                for key in structs
                for field, value in structs[key].items()
                if isinstance(value, list)
            }
        )
    if name in ("objects.bbox", "objects.xmin", "bbox"):
        with pytest.raises(OSError, match=f'"{name}" contains coordinates'):
            first_batch_and_warnings(path, TRAINING, **options)
    elif name:
        [message] = first_batch_and_warnings(path, TRAINING, **options)[1]
        assert f'"{name}" appears to contain masks or coordinates' in message
    else:
        assert first_batch_and_warnings(path, TRAINING, **options)[1] == []
    assert first_batch_and_warnings(path, None, **options)[1] == []


def test_bounding_boxes_are_found_after_rows_without_boxes(tmp_path):
    objects = [[]] * 5 + [[{"name": "cat", "bbox": [1, 2, 3, 4]}]]
    path = write_media_folder(tmp_path, *({"file_name": encode_gradient(8, 6), "objects": each} for each in objects))
    with pytest.raises(OSError, match="objects.bbox"):
        Dataset(path, images=TRAINING)[5]


@pytest.mark.parametrize("options", [{}, ROWS, dict(copy_files=True)], ids=["batches", "rows", "copies"])
@pytest.mark.parametrize("dtype", ["float32", "int32"])
def test_32_bit_tiff_is_readable_only_without_image_options(tmp_path, dtype, options):
    depth = (numpy.arange(48).reshape(6, 8) * 7000.25).astype(dtype)
    files = [encode_image(random_image(6, 8, dtype="uint16")), encode_image(Image.fromarray(depth), "TIFF")]
    path = write_media_folder(
        tmp_path, *({"file_name": encode_gradient(8, 6), "depth_file_name": file} for file in files)
    )
    file = r"the row of \S*2.png" if "copy_files" in options else "3.tiff"
    with pytest.raises(OSError, match=file + ': column "depth".* floats.* in a transform'):
        first_batch(path, {"depth": Images(mode="gray", dtype="float32")}, **options)
    assert abs_diff(Dataset(path)[1]["depth"], depth).max() == 0


def test_mean_and_std_on_0_to_255_scale_warn(tmp_path):
    path = write_parquet(tmp_path, image=[encode_gradient(8, 6)])
    with pytest.warns(UserWarning, match=r"mean \[124 116 104\] and std \[58 57 57\].* divide both by 255"):
        first_batch(path, Images(dtype="float32", mean=(124, 116, 104), std=(58, 57, 57)))


def test_transform_gets_an_image_that_only_pillow_reads(tmp_path):
    file = encode_image(random_image(5, 8, 3), "PCX")
    (tmp_path / "cat").mkdir()
    for name, content in {"0.jpg": file, "1.jpg": b"P5 1 1 65535 \x12\x34", "2.jpg": b"no image at all"}.items():
        (tmp_path / "cat" / name).write_bytes(content)
    loader = Loader(
        tmp_path, 1, shuffle=False, num_workers=0, transform=lambda row: {"pixels": numpy.array(row["image"])}
    )
    batches = iter(loader)
    assert numpy.array_equal(next(batches)["pixels"][0], numpy.asarray(Image.open(io.BytesIO(file))))
    assert next(batches)["pixels"].tolist() == [[[0x1234]]]
    with pytest.raises(OSError, match="2.jpg.*convert the .* to PNG"):
        next(batches)
