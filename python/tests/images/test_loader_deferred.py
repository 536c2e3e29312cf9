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


def pair(image, i):
    return RECIPE(image), i


def some_computed(image, i):
    """Return a row whose image tensor is computed eagerly for every third index, and deferred otherwise."""
    tensor = RECIPE(image)
    return {"image": tensor.flip(1) if i % 3 == 0 else tensor, "ids": [i] * (1 + i % 4)}


def some_bad(image, i):
    tensor = RECIPE(image)
    if i % 5 == 2:
        raise OSError("a bad row")
    return tensor, i


def with_image(image, i):
    return {"image": CROP(image), "tensor": RECIPE(image), "i": i}


def described(value):
    """Recursively replace arrays and images with tuples that can be compared with ==."""
    if isinstance(value, dict):
        return {name: described(item) for name, item in value.items()}
    if isinstance(value, (list, tuple)):
        return [described(item) for item in value]
    if isinstance(value, (torch.Tensor, numpy.ndarray, Image.Image)):
        array = numpy.asarray(value)
        return type(value), array.dtype, array.shape, hash(array.tobytes())
    return value


def compare(monkeypatch, data, **options):
    """Assert that two epochs match a run with SHARDFEED_NATIVE=0, and return the native stats."""

    def read():
        with Loader(data, 8, **options) as loader:
            return described([*loader, *loader]), loader.stats()["native"]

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
        (pair, {}),
        (pair, {"as_": "numpy"}),
        (some_computed, {"pad": {"ids": 0}}),
        (some_bad, {"skip_bad": 10}),
        (with_image, {"collate_fn": list}),
    ],
)
def test_map_style_dataset(folder, monkeypatch, workers, make, options):
    assert compare(monkeypatch, Photos(folder, make), num_workers=workers, **options)["samples"] == 2 * COUNT


def test_spawned_worker(folder, monkeypatch):
    options = {"num_workers": 1, "multiprocessing_context": "spawn", "persistent_workers": True}
    assert compare(monkeypatch, Photos(folder, pair), **options)["samples"] == 2 * COUNT


@pytest.mark.parametrize("workers", [0, 1])
def test_transform_of_files(folder, monkeypatch, workers):
    assert compare(monkeypatch, str(folder), transform={"image": RECIPE}, num_workers=workers)["samples"] == 2 * COUNT


def test_dataset_of_hugging_face(folder, monkeypatch):
    datasets = pytest.importorskip("datasets")
    data = datasets.Dataset.from_dict({"image": sorted(map(str, folder.glob("a/*.jpg")))}).cast_column(
        "image", datasets.Image()
    )
    data.set_transform(lambda rows: {"pixels": [RECIPE(image.convert("RGB")) for image in rows["image"]]})
    assert compare(monkeypatch, data, num_workers=0)["samples"] == 2 * COUNT


def test_write_stores_the_same_rows(folder, tmp_path, monkeypatch):
    calls = []

    def transform(row):
        calls.append(1)  # counting calls must not trigger the warning about stateful transforms
        return {"image": CROP(row["image"]), "tensor": RECIPE(row["image"])}

    def stored(name):
        with warnings.catch_warnings():
            warnings.filterwarnings("error", ".*is stateful")
            write(str(tmp_path / name), Dataset(str(folder)), transform=transform, num_workers=0, seed=1)
        return described(list(Dataset(str(tmp_path / name))))

    got = stored("deferred")
    monkeypatch.setenv("SHARDFEED_NATIVE", "0")
    assert got == stored("plain")


def test_printed_stats_name_the_call_that_needs_pixels(folder, monkeypatch, capsys):
    monkeypatch.setenv("SHARDFEED_STATS", "1")
    with Loader(Photos(folder, lambda image, _: numpy.asarray(CROP(image))), 8, num_workers=0) as loader:
        list(loader)
    first, whole = capsys.readouterr().err.split("shardfeed: the Loader of Photos, after ")[1:]
    assert "8 samples were processed natively" in first
    assert "3 batches" in whole and "most often accessed by numpy.asarray" in whole
