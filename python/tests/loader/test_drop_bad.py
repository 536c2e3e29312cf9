"""Loader(drop_bad=True) omits bad rows from a batch, and reports them in `dropped`."""

from pathlib import Path
from typing import Any

import numpy
import pytest
import torch
from PIL import Image

import shardfeed
from shardfeed import Loader

pytestmark = pytest.mark.filterwarnings("ignore:.*(skipping|dropping)")

ROWS, BAD = 11, (1, 4, 5, 6, 7)
STEPS = [([0, 2, 3], [1]), ([], [4, 5, 6, 7]), ([8, 9, 10], [])]  # (kept rows, dropped rows) for each batch
OPTIONS: dict[str, Any] = {"shuffle": False, "skip_bad": len(BAD), "drop_bad": True}


class DatasetWithBadRows:
    def __init__(self, bad: tuple[int, ...] = BAD) -> None:
        self.bad = bad

    def __len__(self) -> int:
        return ROWS

    def __getitem__(self, index: int) -> dict[str, Any]:
        if index in self.bad:
            raise ValueError(f"damaged {index:02}.png")
        return {"image": torch.full((3, 200, 200), index)}


class BatchedDatasetWithBadRows(DatasetWithBadRows):
    def __getitems__(self, indices: list[int]) -> list[dict[str, Any]]:
        return [self[index] for index in indices]


def as_array(row: dict[str, Any]) -> dict[str, Any]:
    return {"image": numpy.array(row["image"])}


def stack_images(rows: list[dict[str, Any]]) -> dict[str, Any]:
    return {"image": numpy.stack([numpy.array(row["image"]) for row in rows])}


def keep_only_image(batch: Any) -> dict[str, Any]:
    return {"image": batch["image"]}


@pytest.fixture
def folder(tmp_path: Path) -> str:
    for index in range(ROWS):
        path = tmp_path / f"{index:02}.png"
        Image.new("RGB", (8, 8), (index,) * 3).save(path)
        if index in BAD:
            path.write_bytes(path.read_bytes()[:45])
    return str(tmp_path)


def read_kept_and_dropped(loader: Loader, error: str = "{:02}.png") -> list[tuple[list[int], list[int]]]:
    """Verify each batch of one epoch, and return its kept and dropped row indices."""
    steps = []
    for batch in loader:
        if loader.samples:
            assert [int(image.max()) for image in batch["image"]] == loader.samples
        else:
            assert isinstance(batch, shardfeed.Batch) and batch == {}
        if isinstance(batch, shardfeed.Batch):
            assert (batch.dropped, batch.samples.tolist()) == (loader.dropped, loader.samples)
        assert all(error.format(row.sample) in row.error for row in loader.dropped), loader.dropped
        steps.append((loader.samples, [row.sample for row in loader.dropped]))
    return steps


@pytest.mark.parametrize(
    "options",
    [
        {},
        {"image_size": 4, "collate_fn": keep_only_image},
        {"sampler": range(ROWS)},
        {"transform": as_array, "num_workers": 0},
        {"transform": as_array, "num_workers": 2, "collate_fn": keep_only_image},
        {"collate_rows": stack_images, "num_workers": 1, "sampler": range(ROWS)},
    ],
)
def test_corrupt_image_files_are_dropped(folder: str, options: dict[str, Any]) -> None:
    loader = Loader(folder, 4, **OPTIONS, **options)
    assert read_kept_and_dropped(loader) == STEPS
    assert read_kept_and_dropped(loader) == STEPS


@pytest.mark.parametrize("transform", [None, as_array])
def test_sources_and_origins_exclude_dropped_rows(folder: str, transform: Any) -> None:
    data = shardfeed.Dataset(folder)
    joined = shardfeed.concat([data.select(range(3)), data.select(range(3, ROWS))])
    loader = Loader(joined, 4, **OPTIONS, transform=transform, origins=True, num_workers=0)
    got = [(b.sources.tolist(), [int(Path(row[0].file).stem) for row in b.origins], len(b.dropped)) for b in loader]
    assert got == [([0, 0, 1], [0, 2, 3], 1), ([], [], 4), ([1, 1, 1], [8, 9, 10], 0)]


@pytest.mark.parametrize("kind", [DatasetWithBadRows, BatchedDatasetWithBadRows])
@pytest.mark.parametrize("options", [{"num_workers": 0}, {"transform": as_array}, {"collate_fn": stack_images}])
def test_bad_rows_of_custom_dataset_are_dropped(kind: type[DatasetWithBadRows], options: dict[str, Any]) -> None:
    assert read_kept_and_dropped(Loader(kind(), 4, **OPTIONS, **options)) == STEPS


@pytest.mark.parametrize("transform", [None, as_array])
def test_rows_of_missing_shard_are_dropped(tmp_path: Path, transform: Any) -> None:
    shardfeed.write(tmp_path / "shards", [{"image": [row, row]} for row in range(ROWS)], rows_per_shard=4)
    sorted((tmp_path / "shards").glob("*.arrow"))[1].unlink()
    padding = {} if transform else {"pad": {"image": 0}}
    loader = Loader(tmp_path / "shards", 3, **OPTIONS, **padding, transform=transform, num_workers=0)
    assert read_kept_and_dropped(loader, error="") == [([0, 1, 2], []), ([3], [4, 5]), ([8], [6, 7]), ([9, 10], [])]


@pytest.mark.parametrize(("bad", "want"), [((0,), ([3, 5, 7, 9], 0)), ((3,), ([5, 7, 9, 0], 1))])
def test_bad_padding_row_is_not_reported_as_dropped(bad: tuple[int, ...], want: tuple[list[int], int]) -> None:
    loader = Loader(DatasetWithBadRows((1, *bad)), 6, **OPTIONS, rank=1, world_size=2, num_workers=0)
    next(iter(loader))
    assert (loader.samples, loader.padded) == want
    assert [row.sample for row in loader.dropped] == [1, *(row for row in bad if row != 0)]


def test_resumes_from_state_saved_without_drop_bad(folder: str) -> None:
    replacing, dropping = Loader(folder, 4, shuffle=False, skip_bad=5), Loader(folder, 4, **OPTIONS)
    next(iter(replacing)), next(iter(dropping))
    assert dropping.state_dict() == replacing.state_dict()
    resumed = Loader(folder, 4, **OPTIONS)
    resumed.load_state_dict(replacing.state_dict())
    assert read_kept_and_dropped(resumed) == STEPS[1:]


def test_raises_when_skip_bad_limit_is_exceeded(folder: str) -> None:
    for data in folder, DatasetWithBadRows():
        with pytest.raises((OSError, ValueError), match="exceeds skip_bad=4|the limit is 4"):
            list(Loader(data, 4, skip_bad=4, drop_bad=True))


def test_unsupported_combinations_raise(folder: str, tmp_path_factory: pytest.TempPathFactory) -> None:
    text = tmp_path_factory.mktemp("text") / "rows.jsonl"
    text.write_text('{"input_ids": [1, 2]}\n{"input_ids": [3]}\n')
    cases: list[tuple[Any, dict[str, Any], str]] = [
        (folder, {"skip_bad": 0}, "requires skip_bad > 0"),
        (folder, {"native": True, "transform": {"image": numpy.array}}, "native=True"),
        (shardfeed.Stream(text), {}, "a Stream"),
        (shardfeed.Dataset(text).pack(2), {}, "pack"),
        (torch.utils.data.Subset(shardfeed.Dataset(folder, skip_bad=5), [0, 1]), {}, "replaces them itself"),
    ]
    for data, options, message in cases:
        with pytest.raises(ValueError, match=f"drop_bad=True.*{message}"):
            Loader(data, 1, **{**OPTIONS, **options})


def test_unbatched_loader_yields_empty_value_for_bad_row() -> None:
    loader = Loader(DatasetWithBadRows(), None, **OPTIONS, num_workers=0)
    assert [int(row["image"].max()) if row else None for row in loader] == [0, None, 2, 3, *[None] * 4, 8, 9, 10]


class JpegDataset:
    def __init__(self, folder: Path, transform: Any) -> None:
        self.paths, self.transform = sorted(folder.glob("*.jpg")), transform

    def __len__(self) -> int:
        return len(self.paths)

    def __getitem__(self, index: int) -> dict[str, Any]:
        return {"image": self.transform(Image.open(self.paths[index]).convert("RGB"))}


@pytest.mark.parametrize("is_custom", [False, True])
def test_drop_bad_with_torchvision_transforms(tmp_path: Path, is_custom: bool) -> None:
    """Truncated JPEG files are dropped, even though decoding may be deferred until the batch is built."""
    transforms = pytest.importorskip("torchvision.transforms")
    for index in range(48):
        path = tmp_path / f"{index:02}.jpg"
        Image.fromarray(numpy.random.default_rng(index).integers(0, 256, (300, 300, 3), "uint8")).save(path)
        if index % 7 == 3:
            path.write_bytes(path.read_bytes()[:2000])
    transform = transforms.Compose([transforms.Resize(160), transforms.ToTensor()])
    photos = JpegDataset(tmp_path, transform)
    data, own = (photos, None) if is_custom else (tmp_path, {"image": transform})
    loader = Loader(data, 8, shuffle=False, skip_bad=7, drop_bad=True, transform=own, num_workers=1)
    seen = []
    for batch in loader:
        want = torch.stack([photos[sample]["image"] for sample in loader.samples])
        torch.testing.assert_close(batch["image"], want, atol=4 / 255, rtol=0)
        seen += loader.samples
    assert seen == [index for index in range(48) if index % 7 != 3]
