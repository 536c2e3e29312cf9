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


def profile(space=b"RGB ", size=200):
    return (bytes(16) + space).ljust(size, b"p")


def noise(mode="RGB", size=(40, 24)):
    values = np.random.default_rng(5).integers(0, 256, (size[1], size[0], 4), np.uint8)
    return Image.fromarray(values if mode == "RGBA" else values[..., :3].copy()).convert(mode)


def file_of(kind="JPEG", mode="RGB", size=(40, 24), **options):
    file = io.BytesIO()
    noise(mode, size).save(file, kind, **options)
    return file.getvalue()


def tags(orientation=1):
    exif = Image.Exif()
    exif.update({ORIENTATION: orientation, ARTIST: "Ada", LOCATION: {1: "S"}})
    return exif.tobytes()


def with_xmp(jpeg, xmp):
    body = b"http://ns.adobe.com/xap/1.0/\0" + xmp
    return jpeg[:2] + b"\xff\xe1" + (len(body) + 2).to_bytes(2, "big") + body + jpeg[2:]


def opened(file):
    return Image.open(io.BytesIO(file))


def pixels(image):
    return image.mode, image.size, image.tobytes()


def folder(tmp_path, files):
    (tmp_path / "photos/a").mkdir(parents=True)
    for number, file in enumerate(files):
        (tmp_path / f"photos/a/{number:03}.{opened(file).format.lower()}").write_bytes(file)
    return tmp_path / "photos"


def write_image_table(tmp_path, files):
    """Write encoded images to an Arrow file and return its path. Reading it preserves the image modes."""
    data = pa.table({"image": [{"bytes": file, "path": None} for file in files]})
    data = data.replace_schema_metadata({"huggingface": '{"info": {"features": {"image": {"_type": "Image"}}}}'})
    with pa.ipc.new_file(tmp_path / "a.arrow", data.schema) as writer:
        writer.write(data)
    return tmp_path / "a.arrow"


def of_datasets(files):
    datasets = pytest.importorskip("datasets")
    return datasets.Dataset.from_dict({"image": [{"bytes": file, "path": None} for file in files]}).cast_column(
        "image", datasets.Image()
    )


def stored(tmp_path, data, column="image", **options):
    """Write `data`, and return the images in `column` both as stored bytes and as decoded by Dataset."""
    write(tmp_path / "out", data, **{"num_workers": 0, **options})
    shards = [pa.ipc.open_file(path).read_all() for path in sorted((tmp_path / "out").glob("*.arrow"))]
    files = [value["bytes"] for shard in shards for value in shard[column].to_pylist()]
    return files, [row[column] for row in Dataset(tmp_path / "out")]


def in_place(change):
    def transform(row):
        change(row["image"])
        return row

    return transform


ODD_FILES = [
    *(file_of(kind, exif=exif) for kind in KINDS for exif in (tags(6), tags(3), BROKEN)),
    with_xmp(file_of(), SIDEWAYS_XMP),
    with_xmp(file_of(size=(1100, 1000), quality=1), SIDEWAYS_XMP),
    file_of(exif=b"Exif\0\0" + tags(6)),
    file_of(mode="L", icc_profile=profile(b"GRAY")),
    file_of(mode="CMYK", icc_profile=profile(b"CMYK")),
    file_of("PNG", "RGBA"),
    file_of("PNG", "P", transparency=3),
    file_of("GIF", "P", save_all=True, append_images=[noise("L")]),
    file_of("PNG", save_all=True, append_images=[noise("L").convert("RGB")]),
    file_of("TIFF", exif=tags(3)),
]


@pytest.mark.parametrize("source", [folder, write_image_table])
def test_a_changed_image_comes_back_as_the_rows_have_it(tmp_path, source):
    path = source(tmp_path, ODD_FILES[:-3] if source is folder else ODD_FILES)
    _, images = stored(tmp_path, path, transform={"image": lambda image: image.resize((9, 7))})
    assert list(map(pixels, images)) == [pixels(row["image"].resize((9, 7))) for row in Dataset(path)]


@pytest.mark.parametrize("source", [folder, write_image_table])
@pytest.mark.parametrize("look", [id, np.asarray, Image.Image.getexif, pickle.dumps])
def test_an_unchanged_image_keeps_its_file(tmp_path, source, look):
    wanted = ODD_FILES[:-3] if source is folder else ODD_FILES
    path = source(tmp_path, wanted)
    files, images = stored(tmp_path, path, transform=in_place(look))
    assert files == wanted
    assert list(map(pixels, images)) == [pixels(row["image"]) for row in Dataset(path)]


def test_nothing_asks_for_the_file_of_an_untouched_image(tmp_path, monkeypatch):
    path = folder(tmp_path, ODD_FILES[:4])
    monkeypatch.setattr(originals.Original, "file", property(lambda original: pytest.fail("image bytes were fetched")))
    write(tmp_path / "out", path, transform=lambda row: {"photo": row["image"], **row}, num_workers=0)


def test_an_unopened_image_acts_as_an_ordinary_one():
    file = file_of("PNG")
    for use in np.asarray, copy.deepcopy, lambda image: pickle.loads(pickle.dumps(image)), ImageOps.exif_transpose:
        np.testing.assert_array_equal(use(originals.image_of(lambda: file, "here", False)), opened(file))
    assert originals.image_of(file, "here", False) == originals.image_of(file, "here", False)


def test_a_transform_sees_the_metadata_that_fits(tmp_path):
    files = [
        file_of(mode=mode, exif=tags(6), icc_profile=profile(space))
        for mode, space in (("RGB", b"RGB "), ("L", b"GRAY"), ("CMYK", b"CMYK"))
    ]
    seen = []
    stored(tmp_path, write_image_table(tmp_path, files), transform=in_place(seen.append))
    assert [image.info.get("icc_profile") for image in seen] == [profile(), None, None]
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
def test_a_transform_strips_the_location_and_keeps_the_encoding(tmp_path, source, strip):
    before = [file_of(kind, exif=tags(orientation)) for kind in KINDS for orientation in (1, 6)]
    path = write_image_table(tmp_path, before)
    data = {"files": path, "opened": [{"image": opened(file)} for file in before], "rows": list(Dataset(path))}[source]
    files, images = stored(tmp_path, data, transform=in_place(STRIPS[strip]))
    for old, new, image in zip(before, files, images):
        assert not opened(new).getexif().get_ifd(LOCATION)
        assert (opened(new).format, pixels(opened(new))) == (opened(old).format, pixels(opened(old)))
        assert pixels(image) == pixels(opened(old) if source == "opened" else ImageOps.exif_transpose(opened(old)))


BLIND_STRIPS = {
    **{name: STRIPS[name] for name in ("clear", "new info")},
    "pop": lambda image: image.info.pop("exif", None),
    "if in": lambda image: "exif" in image.info and image.info.pop("exif"),
    "clear info": lambda image: image.info.clear(),
}


@pytest.mark.parametrize("strip", BLIND_STRIPS)
def test_a_generator_strips_the_rows_of_a_dataset(tmp_path, strip):
    rows = map(in_place(BLIND_STRIPS[strip]), Dataset(write_image_table(tmp_path, [file_of(exif=tags())])))
    files, _ = stored(tmp_path, rows)
    assert not opened(files[0]).getexif()


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("is_resized", [False, True])
def test_new_metadata_is_stored(tmp_path, kind, is_resized):
    def describe(image):
        image = image.reduce(2) if is_resized else image
        image.getexif().update({ARTIST: "Grace", ORIENTATION: 8})
        image.info.update(icc_profile=profile(size=70_000), xmp=b"<new/>", comment=b"seen")
        return image

    before = file_of(kind)
    [file], [image] = stored(tmp_path, write_image_table(tmp_path, [before]), transform={"image": describe})
    assert (opened(file).getexif()[ARTIST], opened(file).info["icc_profile"]) == ("Grace", profile(size=70_000))
    assert b"<new/>" in file and b"seen" in file
    assert pixels(image) == pixels(opened(before).reduce(2 if is_resized else 1))


@pytest.mark.parametrize("image_format", ["png", "jpeg", "webp"])
def test_a_changed_image_inherits_its_profile_and_no_location(tmp_path, image_format):
    path = write_image_table(tmp_path, [file_of(exif=tags(6), icc_profile=profile())])
    [file], [image] = stored(tmp_path, path, transform={"image": ImageOps.mirror}, image_format=image_format)
    assert (image.size, opened(file).info["icc_profile"], dict(opened(file).getexif())) == ((24, 40), profile(), {})


@pytest.mark.parametrize("options", [{}, {"transform": dict, "num_workers": 1}])
def test_an_opened_image_comes_back_as_pillow_opens_it(tmp_path, options):
    _, images = stored(tmp_path, ({"image": opened(file)} for file in ODD_FILES[:-1]), **options)
    assert list(map(pixels, images)) == [pixels(opened(file)) for file in ODD_FILES[:-1]]


def test_an_opened_file_is_stored_as_it_is(tmp_path):
    before = [*(file_of(kind, exif=tags()) for kind in KINDS), ODD_FILES[-3]]
    files, _ = stored(tmp_path, [{"image": opened(file)} for file in before], transform=in_place(np.asarray))
    assert files == before


@pytest.mark.parametrize("kind", ["JPEG", "PNG"])
def test_an_opened_file_that_is_cut_short_is_refused(tmp_path, kind):
    with pytest.raises(ValueError, match="row 0: column 'image'.*truncated"):
        write(tmp_path / "out", [{"image": opened(file_of(kind)[:-200])}])


def test_a_profile_that_is_too_large_for_png(tmp_path):
    image = noise()
    image.info["icc_profile"] = profile(size=1 << 21)
    [file], [back] = stored(tmp_path, [{"image": image}])
    assert (pixels(back), opened(file).info["icc_profile"]) == (pixels(image), image.info["icc_profile"])
    with Loader(tmp_path / "out", 1, as_="numpy", num_workers=0) as loader:
        np.testing.assert_array_equal(next(iter(loader))["image"][0], image)


def test_a_class_folder_keeps_its_transparency(tmp_path):
    _, [image] = stored(tmp_path, folder(tmp_path, [file_of("PNG", "RGBA")]), transform=in_place(np.asarray))
    assert image.mode == "RGB"
    assert pixels(Dataset(tmp_path / "out", images=Images(mode="rgba"))[0]["image"]) == pixels(noise("RGBA"))


def test_images_in_lists_and_dicts(tmp_path):
    path = folder(tmp_path, [file_of(exif=tags(6)), file_of("PNG", "RGBA")])
    write(
        tmp_path / "out",
        path,
        transform=lambda row: {"all": [row["image"]], "about": {"one": row["image"]}},
        num_workers=0,
    )
    for row, source in zip(Dataset(tmp_path / "out"), Dataset(path)):
        assert pixels(row["all"][0]) == pixels(row["about"]["one"]) == pixels(source["image"])


@pytest.mark.parametrize("options", [{}, {"transform": dict, "num_workers": 1}])
def test_the_rows_of_a_dataset_keep_their_files(tmp_path, options):
    before = [file_of(exif=tags(6)), file_of(mode="L"), file_of("PNG", "LA"), file_of("WEBP")]
    rows = list(Dataset(write_image_table(tmp_path, before)))
    assert rows[0]["image"].info == {}
    files, _ = stored(tmp_path, iter(rows), **options)
    assert files == before


@pytest.mark.parametrize("workers", [0, 1])
def test_an_image_folder_keeps_its_files(tmp_path, workers):
    torchvision = pytest.importorskip("torchvision")
    before = [file_of(), file_of("WEBP"), file_of(exif=tags(6)), file_of("PNG", "RGBA")]
    data = torchvision.datasets.ImageFolder(folder(tmp_path, before))
    files, images = stored(
        tmp_path,
        pytest.importorskip("torch").utils.data.Subset(data, range(4)),
        names=["image", "label"],
        num_workers=workers,
    )
    assert files[:2] == before[:2] and opened(files[2]).format == "JPEG"
    assert list(map(pixels, images)) == [pixels(image) for image, _ in data]


@pytest.mark.parametrize("has_steps", [False, True])
@pytest.mark.parametrize("options", [{}, {"transform": dict, "num_workers": 1}])
def test_a_stream_of_datasets_keeps_its_files(tmp_path, options, has_steps):
    before = [file_of(), file_of(exif=tags(6)), file_of("PNG", "RGBA")]
    stream = of_datasets(before).to_iterable_dataset()
    if has_steps:
        stream = stream.filter(lambda row: row["image"].width).map(lambda row: {"height": row["image"].height})
    files, images = stored(tmp_path, stream, **options)
    assert files == before
    assert list(map(pixels, images)) == [pixels(row["image"]) for row in stream]


def test_a_photo_that_only_datasets_turns_stays_turned(tmp_path):
    data = of_datasets([with_xmp(file_of(), SIDEWAYS_XMP)])
    _, [image] = stored(tmp_path, data, transform=in_place(np.asarray))
    assert pixels(image) == pixels(data[0]["image"])


def segmented(count):
    return [{"image": noise(), "mask": noise("L").point(lambda value: value // 100 * 9)} for _ in range(count)]


@pytest.mark.parametrize("where", ["here", "workers", "threads", "processes"])
def test_a_lossy_format_spares_masks_and_warns_once(tmp_path, where):
    rows = segmented(130)
    pool = ProcessPoolExecutor(1, get_context("spawn")) if where == "processes" else ThreadPoolExecutor(1)
    with pool, warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        options = {"here": {}, "workers": {"transform": dict, "num_workers": 2}}.get(
            where, {"executor": pool, "tasks": 2}
        )
        _, masks = stored(tmp_path, rows, "mask", image_format="jpeg", **options)
    assert [str(each.message)[:13] for each in caught if "few distinct values" in str(each.message)] == [
        "Column 'mask'"
    ]
    assert pixels(masks[-1]) == pixels(rows[-1]["mask"])


def test_formats_by_column(tmp_path):
    row = {"image": noise(), "fine": noise(), "other": noise()}
    with pytest.warns(UserWarning, match="Column 'photo' is specified in image_format"):
        write(
            tmp_path / "out",
            [row],
            image_format={"image": "jpeg", "fine": "jpeg", "photo": "webp"},
            image_quality={"image": 20},
        )
    [shard] = (tmp_path / "out").glob("*.arrow")
    files = {name: value["bytes"] for name, value in pa.ipc.open_file(shard).read_all().to_pylist()[0].items()}
    assert files == {"image": file_of(quality=20), "fine": file_of(quality=90), "other": file_of("PNG")}
    with pytest.raises(ValueError, match=r"image_quality\['other'\] has no effect"):
        write(tmp_path / "bad", [row], image_format={"image": "jpeg"}, image_quality={"other": 20})
    write(tmp_path / "parts", [row, row], image_format={"image": "jpeg"}, part=(0, 2))
    with pytest.raises(ValueError, match="image_format"):
        write(tmp_path / "parts", [row, row], image_format={"image": "webp"}, part=(1, 2))


@pytest.mark.parametrize("workers", [0, 1])
@pytest.mark.parametrize("transform", [None, dict])
def test_a_generator_that_only_looks_keeps_the_files(tmp_path, transform, workers):
    before = [file_of(exif=tags(orientation)) for orientation in (1, 6)]
    rows = (
        row for row in Dataset(write_image_table(tmp_path, before)) if row["image"].convert("L").getpixel((0, 0)) >= 0
    )
    files, _ = stored(tmp_path, rows, transform=transform, num_workers=workers)
    assert files == before


def test_a_gray_photo_of_datasets_comes_back_as_it_was_seen(tmp_path):
    datasets = pytest.importorskip("datasets")
    file = io.BytesIO()
    Image.linear_gradient("L").save(file, "JPEG")
    data = datasets.Dataset.from_dict({"image": [{"bytes": file.getvalue(), "path": None}]}).cast_column(
        "image", datasets.Image()
    )
    _, images = stored(tmp_path, data, transform=lambda row: row if row["image"].mode == "L" else None)
    assert pixels(images[0]) == pixels(opened(file.getvalue()))
