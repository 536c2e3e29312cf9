"""Tests that a Loader defers image operations in datasets and transforms, and still matches Pillow."""

import warnings

import numpy
import pytest

from shardfeed import Dataset, Loader, write

torch = pytest.importorskip("torch")
Image = pytest.importorskip("PIL.Image")
T = pytest.importorskip("torchvision.transforms")

CROP = T.Compose([T.RandomResizedCrop(160), T.RandomHorizontalFlip()])
RECIPE = T.Compose([CROP, T.ToTensor(), T.Normalize((0.4, 0.5, 0.6), (0.2, 0.3, 0.4))])
COUNT = 24


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    root = tmp_path_factory.mktemp("photos")
    (root / "a").mkdir()
    random = numpy.random.default_rng(0)
    for i in range(COUNT):
        image = Image.fromarray(random.integers(0, 256, (200, 260, 3), "uint8"))
        image.convert("L" if i % 5 == 0 else "RGB").save(root / f"a/{i:02}.jpg", progressive=i % 7 == 0)
    return root


class Photos:
    """A map-style dataset that opens each JPEG file with Pillow and returns make(image, index)."""

    def __init__(self, folder, make):
        self.paths = sorted(folder.glob("a/*.jpg"))
        self.make = make

    def __len__(self):
        return len(self.paths)

    def __getitem__(self, i):
        return self.make(Image.open(self.paths[i]).convert("RGB"), i)


def make_tuple_row(image, i):
    return RECIPE(image), i


def make_eager_or_deferred_row(image, i):
    """Return a row whose image tensor is computed eagerly for every third index, and deferred otherwise."""
    tensor = RECIPE(image)
    return {"image": tensor.flip(1) if i % 3 == 0 else tensor, "ids": [i] * (1 + i % 4)}


def make_row_or_raise(image, i):
    tensor = RECIPE(image)
    if i % 5 == 2:
        raise OSError("a bad row")
    return tensor, i


def make_row_with_pil_image(image, i):
    return {"image": CROP(image), "tensor": RECIPE(image), "i": i}


def to_comparable(value):
    """Recursively replace arrays and images with tuples that can be compared with ==."""
    if isinstance(value, dict):
        return {name: to_comparable(item) for name, item in value.items()}
    if isinstance(value, (list, tuple)):
        return [to_comparable(item) for item in value]
    if isinstance(value, (torch.Tensor, numpy.ndarray, Image.Image)):
        array = numpy.asarray(value)
        return type(value), array.dtype, array.shape, hash(array.tobytes())
    return value


def assert_matches_python(monkeypatch, data, **options):
    """Assert that two epochs match a run with SHARDFEED_NATIVE=0, and return the native stats."""

    def read():
        with Loader(data, 8, **{"num_workers": 2, **options}) as loader:
            return to_comparable([*loader, *loader]), loader.stats()["native"]

    got, native = read()
    monkeypatch.setenv("SHARDFEED_NATIVE", "0")
    expected, off = read()
    assert got == expected
    assert (off["samples"], off["python_samples"], off["reason"]) == (0, 2 * COUNT, "SHARDFEED_NATIVE is 0")
    assert native["samples"] + native["python_samples"] == 2 * COUNT
    return native


@pytest.mark.filterwarnings("ignore:.*skipping")
@pytest.mark.parametrize("workers", [0, 1])
@pytest.mark.parametrize(
    ("make", "options"),
    [
        (make_tuple_row, {}),
        (make_tuple_row, {"as_": "numpy"}),
        (make_eager_or_deferred_row, {"pad": {"ids": 0}}),
        (make_row_or_raise, {"skip_bad": 10}),
        (make_row_with_pil_image, {"collate_fn": list}),
    ],
)
def test_map_style_dataset_images_are_processed_natively(folder, monkeypatch, workers, make, options):
    assert (
        assert_matches_python(monkeypatch, Photos(folder, make), num_workers=workers, **options)["samples"] == 2 * COUNT
    )


def test_spawned_worker_processes_images_natively(folder, monkeypatch):
    options = {"num_workers": 1, "multiprocessing_context": "spawn", "persistent_workers": True}
    assert assert_matches_python(monkeypatch, Photos(folder, make_tuple_row), **options)["samples"] == 2 * COUNT


@pytest.mark.parametrize("workers", [0, 1])
def test_column_transform_on_image_files_runs_natively(folder, monkeypatch, workers):
    assert (
        assert_matches_python(monkeypatch, str(folder), transform={"image": RECIPE}, num_workers=workers)["samples"]
        == 2 * COUNT
    )


def test_hugging_face_set_transform_runs_natively(folder, monkeypatch):
    datasets = pytest.importorskip("datasets")
    data = datasets.Dataset.from_dict({"image": sorted(map(str, folder.glob("a/*.jpg")))}).cast_column(
        "image", datasets.Image()
    )
    data.set_transform(lambda rows: {"pixels": [RECIPE(image.convert("RGB")) for image in rows["image"]]})
    assert assert_matches_python(monkeypatch, data, num_workers=0)["samples"] == 2 * COUNT


def test_write_output_is_same_with_and_without_native_path(folder, tmp_path, monkeypatch):
    calls = []

    def transform(row):
        calls.append(1)  # counting calls must not trigger the warning about stateful transforms
        return {"image": CROP(row["image"]), "tensor": RECIPE(row["image"])}

    def write_and_read(name):
        with warnings.catch_warnings():
            warnings.filterwarnings("error", ".*is stateful")
            write(str(tmp_path / name), Dataset(str(folder)), transform=transform, num_workers=0, seed=1)
        return to_comparable(list(Dataset(str(tmp_path / name))))

    got = write_and_read("deferred")
    monkeypatch.setenv("SHARDFEED_NATIVE", "0")
    assert got == write_and_read("plain")


def test_printed_stats_report_which_call_accessed_pixels(folder, monkeypatch, capsys):
    monkeypatch.setenv("SHARDFEED_STATS", "1")
    with Loader(Photos(folder, lambda image, _: numpy.asarray(CROP(image))), 8, num_workers=0) as loader:
        list(loader)
    first, whole = capsys.readouterr().err.split("shardfeed: the Loader of Photos, after ")[1:]
    assert "8 samples were processed natively" in first
    assert "3 batches" in whole and "most often accessed by numpy.asarray" in whole
