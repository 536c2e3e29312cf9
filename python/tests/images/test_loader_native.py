"""Tests that Loader yields the same batches with and without native=True."""

import functools
import http.server
import io
import pickle
import random
import shutil
import tarfile
import threading
import warnings

import numpy
import pytest

import shardfeed
from shardfeed import Images, Loader
from shardfeed._native.batch import NativeBatch
from shardfeed._workers.memory.stack import Stacker

torch = pytest.importorskip("torch")
T = pytest.importorskip("torchvision.transforms")
v2 = pytest.importorskip("torchvision.transforms.v2")
Image = pytest.importorskip("PIL.Image")
ImageOps = pytest.importorskip("PIL.ImageOps")

ROWS = 12
MEAN, STD = (0.485, 0.456, 0.406), (0.229, 0.224, 0.225)
CROP = [T.RandomResizedCrop(24), T.RandomHorizontalFlip()]
TRAIN = T.Compose(
    [*CROP, T.RandAugment(), T.ColorJitter(0.4, 0.4, 0.4, 0.1), T.ToTensor(), T.Normalize(MEAN, STD), T.RandomErasing()]
)
EVALUATE = T.Compose([T.Resize(28), T.CenterCrop(24), T.ToTensor()])


def encode_random_image(number, format="JPEG", mode="RGB", size=None, orientation=None, **options):
    pixels = numpy.random.default_rng(number).integers(0, 256, (6, 8, 3), "uint8")
    image = Image.fromarray(pixels).resize(size or (48 + number, 40)).convert(mode)
    if orientation:
        options["exif"] = Image.Exif()
        options["exif"][0x112] = orientation
    file = io.BytesIO()
    image.save(file, format, **options)
    return file.getvalue()


def write_tar(path, rows):
    """Write a WebDataset shard. Each row is a dict from file extension to file content."""
    with tarfile.open(path, "w") as archive:
        for number, row in enumerate(rows):
            for extension, content in row.items():
                member = tarfile.TarInfo(f"{number:03}.{extension}")
                member.size = len(content)
                archive.addfile(member, io.BytesIO(content))
    return path


def write_folder(folder, files):
    for number, content in enumerate(files):
        (folder / str(number % 2)).mkdir(parents=True, exist_ok=True)
        (folder / str(number % 2) / f"{number:03}.jpg").write_bytes(content)
    return folder


@pytest.fixture(scope="module")
def photos(tmp_path_factory):
    """Return an image folder whose JPEG files cover every EXIF orientation."""
    return write_folder(
        tmp_path_factory.mktemp("photos"), [encode_random_image(n, orientation=n % 9) for n in range(ROWS)]
    )


@pytest.fixture(scope="module")
def pairs(tmp_path_factory):
    """Return a WebDataset shard in which each row has a label, a JPEG image and a PNG image."""
    rows = [
        {"cls": b"%d" % n, "jpg": encode_random_image(n), "png": encode_random_image(n + 1, "PNG")} for n in range(ROWS)
    ]
    return write_tar(tmp_path_factory.mktemp("pairs") / "0.tar", rows)


def to_comparable(value):
    """Recursively replace arrays and images with tuples, so that == compares their types and bytes."""
    if isinstance(value, dict):
        return [(key, to_comparable(item)) for key, item in value.items()]
    if isinstance(value, (list, tuple)):
        return [to_comparable(item) for item in value]
    if isinstance(value, (torch.Tensor, numpy.ndarray, Image.Image)):
        array = numpy.asarray(value)
        return (
            getattr(value, "mode", None) if isinstance(value, Image.Image) else type(value),
            array.dtype,
            array.shape,
            array.tobytes(),
        )
    return value


def read_epoch(loader):
    return [(to_comparable(batch), loader.samples) for batch in loader]


def assert_matches_python(data, transform, epochs=1, **options):
    """Assert that the batches are the same with and without native=True, and return the native stats."""
    options = {"batch_size": 5, "seed": 7, "num_workers": 0, "transform": transform, **options}
    python, native = Loader(data, **options), Loader(data, native=True, **options)
    for _ in range(epochs):
        assert read_epoch(native) == read_epoch(python)
    assert python.stats()["native"]["transforms"] == []
    return native.stats()["native"]


def draws(value):
    """Return a list of the value, a random number from each global RNG, and the sample's seed."""
    return [value, torch.rand(1).item(), random.random(), numpy.random.rand(), shardfeed.sample_seed()]


@pytest.mark.parametrize(
    "options", [{}, {"num_workers": 2, "epochs": 2}, {"as_": "numpy"}, {"sampler": [3, 3, 0, 11, 5, 3]}], ids=str
)
def test_augmentation_pipeline_runs_entirely_natively(photos, options):
    stats = assert_matches_python(photos, {"image": TRAIN}, **options)
    assert stats["transforms"] == [type(each).__name__ for each in TRAIN.transforms]
    assert stats["samples"] > 0 and (stats["python_samples"], stats["reason"]) == (0, "")


def test_rng_state_matches_python_after_native_transforms(photos):
    rest = T.Compose([*CROP, ImageOps.exif_transpose, T.RandomGrayscale(0.5), draws])
    stats = assert_matches_python(photos, {"image": rest, "label": draws})
    assert stats["transforms"] == ["RandomResizedCrop", "RandomHorizontalFlip"]
    assert stats["samples"] == ROWS and "exif_transpose" in stats["reason"]


def test_torchvision_v2_transforms_run_natively(photos):
    steps = [v2.RandomResizedCrop(24), v2.TrivialAugmentWide(), v2.ToImage(), v2.ToDtype(torch.float32, scale=True)]
    assert assert_matches_python(photos, {"image": v2.Compose(steps)})["samples"] == ROWS


@pytest.mark.parametrize(
    "transform, samples, reason",
    [
        ({"jpg": TRAIN, "png": EVALUATE, "cls": draws}, 2 * ROWS, ""),
        ({"png": EVALUATE, "cls": float, "jpg": TRAIN}, 2 * ROWS, ""),
        ({"png": TRAIN, "jpg": TRAIN}, ROWS, "columns 'png' and 'jpg' both have random transforms"),
        ({"cls": draws, "jpg": TRAIN, "png": EVALUATE}, ROWS, "a column before 'jpg'"),
    ],
)
def test_native_transforms_on_multiple_columns_match_python(pairs, transform, samples, reason):
    stats = assert_matches_python(pairs, transform)
    assert (stats["samples"], stats["python_samples"]) == (samples, 2 * ROWS - samples)
    assert reason in stats["reason"] and bool(reason) == bool(stats["reason"])


XMP = b'<x:xmpmeta><rdf:Description tiff:Orientation="6"/></x:xmpmeta>'


@functools.cache
def unusual_image_files():
    kinds = [
        ("JPEG", "L"),
        ("JPEG", "CMYK"),
        ("WEBP", "RGB"),
        ("WEBP", "RGBA"),
        ("BMP", "RGB"),
        ("GIF", "P"),
        ("TIFF", "RGB"),
    ]
    kinds += [("PNG", mode) for mode in ("RGB", "RGBA", "L", "P", "1")]
    files = [encode_random_image(n, *kind) for n, kind in enumerate(kinds)]
    files += [encode_random_image(1, format, orientation=6) for format in ("PNG", "WEBP", "TIFF")]
    files += [
        encode_random_image(2, progressive=True),
        encode_random_image(3, size=(1, 1)),
        encode_random_image(4, "WEBP", xmp=XMP),
        encode_random_image(5, xmp=XMP),
    ]
    return [
        *files,
        encode_random_image(6, size=(1100, 1000), xmp=XMP),
        encode_random_image(7, size=(1100, 1000), orientation=8),
    ]


@pytest.mark.parametrize("kind", ["class folders", "tar", "parquet"])
def test_image_modes_and_exif_orientations_match_python(tmp_path, kind):
    options = {}
    if kind == "class folders":
        data, column = write_folder(tmp_path, unusual_image_files()), "image"
    elif kind == "tar":
        data, column = write_tar(tmp_path / "0.tar", [{"png": file} for file in unusual_image_files()]), "png"
    else:
        pyarrow, parquet = pytest.importorskip("pyarrow"), pytest.importorskip("pyarrow.parquet")
        data, column, options = tmp_path / "0.parquet", "file", {"images": {"file": Images()}}
        parquet.write_table(pyarrow.table({"file": unusual_image_files()}), data)
    stats = assert_matches_python(data, {column: T.Compose([*CROP, T.PILToTensor()])}, **options)
    assert stats["samples"] >= 5 and stats["python_samples"] >= 1
    assert stats["samples"] + stats["python_samples"] == len(unusual_image_files())


@pytest.mark.parametrize(
    "options",
    [{"image_size": 32, "image_crop": "random", "image_flip": True}, {"images": Images(flip=True, mode="rgb")}],
    ids=str,
)
def test_image_options_are_applied_before_native_transforms(photos, options):
    assert assert_matches_python(photos, {"image": TRAIN}, epochs=2, **options)["samples"] == 2 * ROWS


def test_grayscale_image_in_rgb_batch_falls_back_to_python(tmp_path):
    data = write_tar(
        tmp_path / "0.tar", [{"png": encode_random_image(n, "PNG", mode)} for n, mode in enumerate(["RGB", "L", "RGB"])]
    )
    assert assert_matches_python(data, {"png": v2.Compose([v2.Resize((8, 8)), v2.ToImage()])})["samples"] == 2


def test_native_transforms_support_variable_image_sizes(photos):
    assert (
        assert_matches_python(photos, {"image": T.Compose([T.RandomHorizontalFlip(), T.ToTensor()])})["samples"] == ROWS
    )


@pytest.mark.parametrize(
    "collator", [torch.utils.data.default_collate, lambda rows: rows[::-1]], ids=["default", "reversed"]
)
def test_native_transforms_work_with_collate_rows(photos, collator):
    large = T.Compose([T.RandomResizedCrop(64), T.ToTensor()])  # large enough to be sent through shared memory
    assert assert_matches_python(photos, {"image": large}, collate_rows=collator, num_workers=1)["samples"] == ROWS


@pytest.mark.parametrize("steps", [[T.ToTensor()], [v2.ToImage()]], ids=["v1", "v2"])
def test_native_batch_is_built_without_a_stacking_copy(tmp_path, monkeypatch, steps):
    data = write_folder(
        tmp_path,
        [
            encode_random_image(0),
            encode_random_image(1, mode="CMYK"),
            encode_random_image(2),
            encode_random_image(3, "PNG", "I;16"),
        ],
    )
    transform = {"image": T.Compose([T.Resize((128, 128)), *steps])}
    want = read_epoch(Loader(data, 4, transform=transform, num_workers=0))
    for name in "stack_early", "stack":  # these methods copy pixels, so they must not be called
        monkeypatch.delattr(Stacker, name)
    put, left_to_python = NativeBatch.put, []
    monkeypatch.setattr(NativeBatch, "put", lambda made, k, value: left_to_python.append(k) or put(made, k, value))
    assert read_epoch(Loader(data, 4, transform=transform, native=True, num_workers=0)) == want
    assert left_to_python


def test_corrupt_files_are_skipped_or_raise_as_in_python(tmp_path):
    files = [encode_random_image(n) for n in range(ROWS)]
    files[0], files[3], files[4] = b"no image", files[3][:700], b""
    data = write_folder(tmp_path, files)
    with pytest.warns(UserWarning, match="(?i)skipping"):
        assert assert_matches_python(data, {"image": TRAIN}, skip_bad=3, shuffle=False)["samples"] == ROWS - 3
    for row in 0, 2, 7:
        errors = []
        for native in False, True:
            with pytest.raises(OSError) as error:
                list(Loader(data, transform={"image": TRAIN}, native=native, num_workers=0, sampler=[row]))
            errors.append(str(error.value).splitlines()[0])
        assert errors[0] == errors[1]


def test_mixture_of_remote_datasets_loads_natively(pairs, tmp_path):
    for name in "a.tar", "b.tar":
        shutil.copy(pairs, tmp_path / name)
    with http.server.ThreadingHTTPServer(
        ("127.0.0.1", 0), functools.partial(http.server.SimpleHTTPRequestHandler, directory=tmp_path)
    ) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            sources = [
                shardfeed.Dataset(f"http://127.0.0.1:{server.server_port}/{name}", columns=["jpg", "cls"])
                for name in ("a.tar", "b.tar")
            ]
            assert (
                assert_matches_python(shardfeed.mix(sources, [0.7, 0.3]), {"jpg": TRAIN}, num_workers=1)["samples"]
                == 2 * ROWS
            )
        finally:
            server.shutdown()


def test_native_loader_supports_resuming_and_pickling(photos):
    """Saved states are interchangeable between native=True and native=False, and pickling keeps the option."""

    def make_loader(native):
        return Loader(photos, 4, transform={"image": TRAIN}, native=native, num_workers=0)

    whole = read_epoch(make_loader(False))
    for native in False, True:
        first, second = make_loader(native), make_loader(not native)
        next(iter(first))
        second.load_state_dict(first.state_dict())
        assert read_epoch(second) == whole[1:]
    copy = pickle.loads(pickle.dumps(make_loader(True)))
    assert read_epoch(copy) == whole and copy.stats()["native"]["samples"] == ROWS


def test_warns_once_if_no_transform_runs_natively(photos):
    with pytest.warns(UserWarning, match="native=True has no effect.*Lambda") as caught:
        stats = assert_matches_python(photos, {"image": T.Compose([T.Lambda(ImageOps.invert), TRAIN])}, epochs=2)
    assert len(caught) == 1 and stats["samples"] == 0


def test_environment_variable_silently_disables_native_path(photos, monkeypatch):
    monkeypatch.setenv("SHARDFEED_NATIVE", "0")
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        warnings.filterwarnings("ignore", ".*use of fork")
        stats = assert_matches_python(photos, {"image": TRAIN})
    assert stats["samples"] == 0 and "SHARDFEED_NATIVE" in stats["reason"]


@pytest.mark.parametrize(
    "options, message",
    [
        ({"data": range(4)}, "use shardfeed.DataLoader"),
        ({"transform": None}, "a dict that maps column names to transforms"),
        ({"transform": dict}, "a dict that maps column names to transforms"),
        ({"transform": {"label": float}}, r"image columns are \['image'\]"),
        ({"images": Images(mode="gray")}, "a different mode, layout or dtype"),
        ({"images": Images(layout="chw")}, "a different mode, layout or dtype"),
        ({"native": "yes"}, "must be True or False"),
    ],
)
def test_native_option_rejects_incompatible_arguments(photos, options, message):
    with pytest.raises((ValueError, TypeError), match=message):
        Loader(**{"data": photos, "transform": {"image": TRAIN}, "native": True, **options})


def make_orientation_exif(kind, value):
    """Return big-endian EXIF data whose orientation tag has TIFF type `kind` and the four-byte `value`."""
    return b"Exif\0\0MM\0*\0\0\0\x08\0\x01\x01\x12\0" + bytes([kind]) + b"\0\0\0\x01" + value + bytes(4)


def test_nonstandard_exif_tag_type_falls_back_to_python(tmp_path):
    as_long, as_byte = make_orientation_exif(4, b"\0\0\0\x06"), make_orientation_exif(1, b"\0\x06\0\0")
    files = [
        encode_random_image(0, size=(1100, 1000), exif=as_long),
        encode_random_image(1, "PNG", exif=as_long),
        encode_random_image(2, "PNG", exif=as_byte),
        encode_random_image(3, "PNG"),
    ]
    data = write_tar(tmp_path / "0.tar", [{"png": file} for file in files])
    assert "orientation" in assert_matches_python(data, {"png": EVALUATE})["refused"].lower()


def test_custom_transform_receives_png_transparency_info(tmp_path):
    color = Image.open(io.BytesIO(encode_random_image(0, "PNG"))).getpixel((24, 20))
    files = [encode_random_image(0, "PNG", transparency=color), encode_random_image(1, "PNG")]
    data = write_tar(tmp_path / "0.tar", [{"png": file} for file in files])
    transform = T.Compose([T.CenterCrop(32), lambda image: image.convert("RGBA"), T.PILToTensor()])
    assert assert_matches_python(data, {"png": transform})["samples"] == 1


def test_native_option_warns_about_identity_transform(photos):
    with pytest.warns(UserWarning, match="the transform is a no-op"):
        list(Loader(photos, 4, transform={"image": torch.nn.Identity()}, native=True, num_workers=0, collate_rows=len))
