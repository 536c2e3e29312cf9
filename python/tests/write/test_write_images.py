"""Written images read back as the transform saw them, and are not re-encoded unnecessarily."""

import copy
import io
import pickle
import warnings
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from multiprocessing import get_context

import numpy as np
import pyarrow as pa
import pytest
from PIL import Image, ImageOps

from shardfeed import Dataset, Images, Loader, write
from shardfeed._feed import originals

ORIENTATION, ARTIST, LOCATION = 0x112, 0x13B, 0x8825
KINDS = ["JPEG", "PNG", "WEBP"]
BROKEN = b"Exif\0\0not a TIFF file"
SIDEWAYS_XMP = b'<x tiff:Orientation="6"/>'


def make_icc_profile(space=b"RGB ", size=200):
    return (bytes(16) + space).ljust(size, b"p")


def make_noise_image(mode="RGB", size=(40, 24)):
    values = np.random.default_rng(5).integers(0, 256, (size[1], size[0], 4), np.uint8)
    return Image.fromarray(values if mode == "RGBA" else values[..., :3].copy()).convert(mode)


def encode_noise_image(kind="JPEG", mode="RGB", size=(40, 24), **options):
    file = io.BytesIO()
    make_noise_image(mode, size).save(file, kind, **options)
    return file.getvalue()


def make_exif(orientation=1):
    exif = Image.Exif()
    exif.update({ORIENTATION: orientation, ARTIST: "Ada", LOCATION: {1: "S"}})
    return exif.tobytes()


def insert_xmp(jpeg, xmp):
    body = b"http://ns.adobe.com/xap/1.0/\0" + xmp
    return jpeg[:2] + b"\xff\xe1" + (len(body) + 2).to_bytes(2, "big") + body + jpeg[2:]


def open_image(file):
    return Image.open(io.BytesIO(file))


def mode_size_and_pixels(image):
    return image.mode, image.size, image.tobytes()


def write_image_folder(tmp_path, files):
    (tmp_path / "photos/a").mkdir(parents=True)
    for number, file in enumerate(files):
        (tmp_path / f"photos/a/{number:03}.{open_image(file).format.lower()}").write_bytes(file)
    return tmp_path / "photos"


def write_image_table(tmp_path, files):
    """Write encoded images to an Arrow file and return its path. Reading it preserves the image modes."""
    data = pa.table({"image": [{"bytes": file, "path": None} for file in files]})
    data = data.replace_schema_metadata({"huggingface": '{"info": {"features": {"image": {"_type": "Image"}}}}'})
    with pa.ipc.new_file(tmp_path / "a.arrow", data.schema) as writer:
        writer.write(data)
    return tmp_path / "a.arrow"


def make_hf_image_dataset(files):
    datasets = pytest.importorskip("datasets")
    return datasets.Dataset.from_dict({"image": [{"bytes": file, "path": None} for file in files]}).cast_column(
        "image", datasets.Image()
    )


def write_and_read_images(tmp_path, data, column="image", **options):
    """Write `data`, and return the images in `column` both as stored bytes and as decoded by Dataset."""
    write(tmp_path / "out", data, **{"num_workers": 0, **options})
    shards = [pa.ipc.open_file(path).read_all() for path in sorted((tmp_path / "out").glob("*.arrow"))]
    files = [value["bytes"] for shard in shards for value in shard[column].to_pylist()]
    return files, [row[column] for row in Dataset(tmp_path / "out")]


def make_in_place_transform(change):
    def transform(row):
        change(row["image"])
        return row

    return transform


UNUSUAL_FILES = [
    *(encode_noise_image(kind, exif=exif) for kind in KINDS for exif in (make_exif(6), make_exif(3), BROKEN)),
    insert_xmp(encode_noise_image(), SIDEWAYS_XMP),
    insert_xmp(encode_noise_image(size=(1100, 1000), quality=1), SIDEWAYS_XMP),
    encode_noise_image(exif=b"Exif\0\0" + make_exif(6)),
    encode_noise_image(mode="L", icc_profile=make_icc_profile(b"GRAY")),
    encode_noise_image(mode="CMYK", icc_profile=make_icc_profile(b"CMYK")),
    encode_noise_image("PNG", "RGBA"),
    encode_noise_image("PNG", "P", transparency=3),
    encode_noise_image("GIF", "P", save_all=True, append_images=[make_noise_image("L")]),
    encode_noise_image("PNG", save_all=True, append_images=[make_noise_image("L").convert("RGB")]),
    encode_noise_image("TIFF", exif=make_exif(3)),
]


@pytest.mark.parametrize("source", [write_image_folder, write_image_table])
def test_resized_images_round_trip(tmp_path, source):
    path = source(tmp_path, UNUSUAL_FILES[:-3] if source is write_image_folder else UNUSUAL_FILES)
    _, images = write_and_read_images(tmp_path, path, transform={"image": lambda image: image.resize((9, 7))})
    assert list(map(mode_size_and_pixels, images)) == [
        mode_size_and_pixels(row["image"].resize((9, 7))) for row in Dataset(path)
    ]


@pytest.mark.parametrize("source", [write_image_folder, write_image_table])
@pytest.mark.parametrize("look", [id, np.asarray, Image.Image.getexif, pickle.dumps])
def test_unmodified_image_is_not_reencoded(tmp_path, source, look):
    wanted = UNUSUAL_FILES[:-3] if source is write_image_folder else UNUSUAL_FILES
    path = source(tmp_path, wanted)
    files, images = write_and_read_images(tmp_path, path, transform=make_in_place_transform(look))
    assert files == wanted
    assert list(map(mode_size_and_pixels, images)) == [mode_size_and_pixels(row["image"]) for row in Dataset(path)]


def test_bytes_of_untouched_image_are_never_fetched(tmp_path, monkeypatch):
    path = write_image_folder(tmp_path, UNUSUAL_FILES[:4])
    monkeypatch.setattr(originals.Original, "file", property(lambda original: pytest.fail("image bytes were fetched")))
    write(tmp_path / "out", path, transform=lambda row: {"photo": row["image"], **row}, num_workers=0)


def test_lazily_opened_image_behaves_like_pillow_image():
    file = encode_noise_image("PNG")
    for use in np.asarray, copy.deepcopy, lambda image: pickle.loads(pickle.dumps(image)), ImageOps.exif_transpose:
        np.testing.assert_array_equal(use(originals.image_of(lambda: file, "here", False)), open_image(file))
    assert originals.image_of(file, "here", False) == originals.image_of(file, "here", False)


def test_transform_sees_metadata_matching_decoded_image(tmp_path):
    files = [
        encode_noise_image(mode=mode, exif=make_exif(6), icc_profile=make_icc_profile(space))
        for mode, space in (("RGB", b"RGB "), ("L", b"GRAY"), ("CMYK", b"CMYK"))
    ]
    seen = []
    write_and_read_images(tmp_path, write_image_table(tmp_path, files), transform=make_in_place_transform(seen.append))
    assert [image.info.get("icc_profile") for image in seen] == [make_icc_profile(), None, None]
    for image in seen:
        assert (image.mode, image.size, image.getexif().get(ORIENTATION), image.getexif()[ARTIST]) == (
            "RGB",
            (24, 40),
            None,
            "Ada",
        )


STRIPS = {
    "clear": lambda image: image.getexif().clear(),
    "del": lambda image: image.getexif().pop(LOCATION),
    "directory": lambda image: image.getexif().get_ifd(LOCATION).clear(),
    "pop": lambda image: image.getexif() and image.info.pop("exif"),
    "new info": lambda image: setattr(image, "info", {}),
}


@pytest.mark.parametrize("strip", STRIPS)
@pytest.mark.parametrize("source", ["files", "opened", "rows"])
def test_stripping_gps_tags_preserves_format_and_pixels(tmp_path, source, strip):
    before = [encode_noise_image(kind, exif=make_exif(orientation)) for kind in KINDS for orientation in (1, 6)]
    path = write_image_table(tmp_path, before)
    data = {"files": path, "opened": [{"image": open_image(file)} for file in before], "rows": list(Dataset(path))}[
        source
    ]
    files, images = write_and_read_images(tmp_path, data, transform=make_in_place_transform(STRIPS[strip]))
    for old, new, image in zip(before, files, images):
        assert not open_image(new).getexif().get_ifd(LOCATION)
        assert (open_image(new).format, mode_size_and_pixels(open_image(new))) == (
            open_image(old).format,
            mode_size_and_pixels(open_image(old)),
        )
        assert mode_size_and_pixels(image) == mode_size_and_pixels(
            open_image(old) if source == "opened" else ImageOps.exif_transpose(open_image(old))
        )


BLIND_STRIPS = {
    **{name: STRIPS[name] for name in ("clear", "new info")},
    "pop": lambda image: image.info.pop("exif", None),
    "if in": lambda image: "exif" in image.info and image.info.pop("exif"),
    "clear info": lambda image: image.info.clear(),
}


@pytest.mark.parametrize("strip", BLIND_STRIPS)
def test_exif_stripped_by_source_iterator_is_not_stored(tmp_path, strip):
    rows = map(
        make_in_place_transform(BLIND_STRIPS[strip]),
        Dataset(write_image_table(tmp_path, [encode_noise_image(exif=make_exif())])),
    )
    files, _ = write_and_read_images(tmp_path, rows)
    assert not open_image(files[0]).getexif()


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("is_resized", [False, True])
def test_image_metadata_set_by_transform_is_stored(tmp_path, kind, is_resized):
    def add_metadata(image):
        image = image.reduce(2) if is_resized else image
        image.getexif().update({ARTIST: "Grace", ORIENTATION: 8})
        image.info.update(icc_profile=make_icc_profile(size=70_000), xmp=b"<new/>", comment=b"seen")
        return image

    before = encode_noise_image(kind)
    [file], [image] = write_and_read_images(
        tmp_path, write_image_table(tmp_path, [before]), transform={"image": add_metadata}
    )
    assert (open_image(file).getexif()[ARTIST], open_image(file).info["icc_profile"]) == (
        "Grace",
        make_icc_profile(size=70_000),
    )
    assert b"<new/>" in file and b"seen" in file
    assert mode_size_and_pixels(image) == mode_size_and_pixels(open_image(before).reduce(2 if is_resized else 1))


@pytest.mark.parametrize("image_format", ["png", "jpeg", "webp"])
def test_modified_image_keeps_icc_profile_but_not_exif(tmp_path, image_format):
    path = write_image_table(tmp_path, [encode_noise_image(exif=make_exif(6), icc_profile=make_icc_profile())])
    [file], [image] = write_and_read_images(
        tmp_path, path, transform={"image": ImageOps.mirror}, image_format=image_format
    )
    assert (image.size, open_image(file).info["icc_profile"], dict(open_image(file).getexif())) == (
        (24, 40),
        make_icc_profile(),
        {},
    )


@pytest.mark.parametrize("options", [{}, {"transform": dict, "num_workers": 1}])
def test_image_opened_with_pillow_round_trips(tmp_path, options):
    _, images = write_and_read_images(tmp_path, ({"image": open_image(file)} for file in UNUSUAL_FILES[:-1]), **options)
    assert list(map(mode_size_and_pixels, images)) == [
        mode_size_and_pixels(open_image(file)) for file in UNUSUAL_FILES[:-1]
    ]


def test_image_opened_with_pillow_is_not_reencoded(tmp_path):
    before = [*(encode_noise_image(kind, exif=make_exif()) for kind in KINDS), UNUSUAL_FILES[-3]]
    files, _ = write_and_read_images(
        tmp_path, [{"image": open_image(file)} for file in before], transform=make_in_place_transform(np.asarray)
    )
    assert files == before


@pytest.mark.parametrize("kind", ["JPEG", "PNG"])
def test_incomplete_image_file_raises(tmp_path, kind):
    with pytest.raises(ValueError, match="row 0: column 'image'.*truncated"):
        write(tmp_path / "out", [{"image": open_image(encode_noise_image(kind)[:-200])}])


def test_icc_profile_too_large_for_png_is_preserved(tmp_path):
    image = make_noise_image()
    image.info["icc_profile"] = make_icc_profile(size=1 << 21)
    [file], [back] = write_and_read_images(tmp_path, [{"image": image}])
    assert (mode_size_and_pixels(back), open_image(file).info["icc_profile"]) == (
        mode_size_and_pixels(image),
        image.info["icc_profile"],
    )
    with Loader(tmp_path / "out", 1, as_="numpy", num_workers=0) as loader:
        np.testing.assert_array_equal(next(iter(loader))["image"][0], image)


@pytest.mark.parametrize("profile_size", [200, 2 << 20])
def test_palette_alpha_is_preserved(tmp_path, profile_size):
    """Pillow 13.1 keeps these alpha values in the palette, and earlier versions in Image.info."""
    file = encode_noise_image("PNG", "P", transparency=bytes(range(256)))

    def flip_and_add_profile(image):
        image = ImageOps.flip(image)
        image.info["icc_profile"] = make_icc_profile(size=profile_size)
        return image

    path = write_image_table(tmp_path, [file])
    _, [image] = write_and_read_images(tmp_path, path, transform={"image": flip_and_add_profile})
    assert image.convert("RGBA").tobytes() == ImageOps.flip(open_image(file)).convert("RGBA").tobytes()


def test_writing_image_folder_preserves_alpha_channel(tmp_path):
    _, [image] = write_and_read_images(
        tmp_path,
        write_image_folder(tmp_path, [encode_noise_image("PNG", "RGBA")]),
        transform=make_in_place_transform(np.asarray),
    )
    assert image.mode == "RGB"
    assert mode_size_and_pixels(
        Dataset(tmp_path / "out", images=Images(mode="rgba"))[0]["image"]
    ) == mode_size_and_pixels(make_noise_image("RGBA"))


def test_images_nested_in_lists_and_dicts_round_trip(tmp_path):
    path = write_image_folder(tmp_path, [encode_noise_image(exif=make_exif(6)), encode_noise_image("PNG", "RGBA")])
    write(
        tmp_path / "out",
        path,
        transform=lambda row: {"all": [row["image"]], "about": {"one": row["image"]}},
        num_workers=0,
    )
    for row, source in zip(Dataset(tmp_path / "out"), Dataset(path)):
        assert (
            mode_size_and_pixels(row["all"][0])
            == mode_size_and_pixels(row["about"]["one"])
            == mode_size_and_pixels(source["image"])
        )


@pytest.mark.parametrize("options", [{}, {"transform": dict, "num_workers": 1}])
def test_images_read_from_dataset_are_not_reencoded(tmp_path, options):
    before = [
        encode_noise_image(exif=make_exif(6)),
        encode_noise_image(mode="L"),
        encode_noise_image("PNG", "LA"),
        encode_noise_image("WEBP"),
    ]
    rows = list(Dataset(write_image_table(tmp_path, before)))
    assert rows[0]["image"].info == {}
    files, _ = write_and_read_images(tmp_path, iter(rows), **options)
    assert files == before


@pytest.mark.parametrize("workers", [0, 1])
def test_torchvision_image_folder_is_not_reencoded(tmp_path, workers):
    torchvision = pytest.importorskip("torchvision")
    before = [
        encode_noise_image(),
        encode_noise_image("WEBP"),
        encode_noise_image(exif=make_exif(6)),
        encode_noise_image("PNG", "RGBA"),
    ]
    data = torchvision.datasets.ImageFolder(write_image_folder(tmp_path, before))
    files, images = write_and_read_images(
        tmp_path,
        pytest.importorskip("torch").utils.data.Subset(data, range(4)),
        names=["image", "label"],
        num_workers=workers,
    )
    assert files[:2] == before[:2] and open_image(files[2]).format == "JPEG"
    assert list(map(mode_size_and_pixels, images)) == [mode_size_and_pixels(image) for image, _ in data]


@pytest.mark.parametrize("has_steps", [False, True])
@pytest.mark.parametrize("options", [{}, {"transform": dict, "num_workers": 1}])
def test_images_from_hf_iterable_dataset_are_not_reencoded(tmp_path, options, has_steps):
    before = [encode_noise_image(), encode_noise_image(exif=make_exif(6)), encode_noise_image("PNG", "RGBA")]
    stream = make_hf_image_dataset(before).to_iterable_dataset()
    if has_steps:
        stream = stream.filter(lambda row: row["image"].width).map(lambda row: {"height": row["image"].height})
    files, images = write_and_read_images(tmp_path, stream, **options)
    assert files == before
    assert list(map(mode_size_and_pixels, images)) == [mode_size_and_pixels(row["image"]) for row in stream]


def test_xmp_rotation_applied_by_hf_datasets_is_preserved(tmp_path):
    data = make_hf_image_dataset([insert_xmp(encode_noise_image(), SIDEWAYS_XMP)])
    _, [image] = write_and_read_images(tmp_path, data, transform=make_in_place_transform(np.asarray))
    assert mode_size_and_pixels(image) == mode_size_and_pixels(data[0]["image"])


def make_segmentation_rows(count):
    return [
        {"image": make_noise_image(), "mask": make_noise_image("L").point(lambda value: value // 100 * 9)}
        for _ in range(count)
    ]


@pytest.mark.parametrize("where", ["here", "workers", "threads", "processes"])
def test_jpeg_format_keeps_masks_lossless_and_warns_once(tmp_path, where):
    rows = make_segmentation_rows(130)
    pool = ProcessPoolExecutor(1, get_context("spawn")) if where == "processes" else ThreadPoolExecutor(1)
    with pool, warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        options = {"here": {}, "workers": {"transform": dict, "num_workers": 2}}.get(
            where, {"executor": pool, "tasks": 2}
        )
        _, masks = write_and_read_images(tmp_path, rows, "mask", image_format="jpeg", **options)
    assert [str(each.message)[:13] for each in caught if "few distinct values" in str(each.message)] == [
        "Column 'mask'"
    ]
    assert mode_size_and_pixels(masks[-1]) == mode_size_and_pixels(rows[-1]["mask"])


def test_format_and_quality_can_be_set_per_image_column(tmp_path):
    row = {"image": make_noise_image(), "fine": make_noise_image(), "other": make_noise_image()}
    with pytest.warns(UserWarning, match="Column 'photo' is specified in image_format"):
        write(
            tmp_path / "out",
            [row],
            image_format={"image": "jpeg", "fine": "jpeg", "photo": "webp"},
            image_quality={"image": 20},
        )
    [shard] = (tmp_path / "out").glob("*.arrow")
    files = {name: value["bytes"] for name, value in pa.ipc.open_file(shard).read_all().to_pylist()[0].items()}
    assert files == {
        "image": encode_noise_image(quality=20),
        "fine": encode_noise_image(quality=90),
        "other": encode_noise_image("PNG"),
    }
    with pytest.raises(ValueError, match=r"image_quality\['other'\] has no effect"):
        write(tmp_path / "bad", [row], image_format={"image": "jpeg"}, image_quality={"other": 20})
    write(tmp_path / "parts", [row, row], image_format={"image": "jpeg"}, part=(0, 2))
    with pytest.raises(ValueError, match="image_format"):
        write(tmp_path / "parts", [row, row], image_format={"image": "webp"}, part=(1, 2))


@pytest.mark.parametrize("workers", [0, 1])
@pytest.mark.parametrize("transform", [None, dict])
def test_reading_pixels_in_generator_does_not_reencode(tmp_path, transform, workers):
    before = [encode_noise_image(exif=make_exif(orientation)) for orientation in (1, 6)]
    rows = (
        row for row in Dataset(write_image_table(tmp_path, before)) if row["image"].convert("L").getpixel((0, 0)) >= 0
    )
    files, _ = write_and_read_images(tmp_path, rows, transform=transform, num_workers=workers)
    assert files == before


def test_grayscale_jpeg_from_hf_dataset_stays_grayscale(tmp_path):
    datasets = pytest.importorskip("datasets")
    file = io.BytesIO()
    Image.linear_gradient("L").save(file, "JPEG")
    data = datasets.Dataset.from_dict({"image": [{"bytes": file.getvalue(), "path": None}]}).cast_column(
        "image", datasets.Image()
    )
    _, images = write_and_read_images(tmp_path, data, transform=lambda row: row if row["image"].mode == "L" else None)
    assert mode_size_and_pixels(images[0]) == mode_size_and_pixels(open_image(file.getvalue()))
