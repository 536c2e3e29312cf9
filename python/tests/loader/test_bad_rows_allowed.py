"""With skip_bad, a bad row is only replaced by a row that the user's sampler is allowed to select."""

import io
import itertools
import tarfile

import pytest

import shardfeed
from shardfeed import Dataset, Loader, Stream, concat, mix, write
from test_workers import Samples, data_utils

Image = pytest.importorskip("PIL.Image")
pytestmark = pytest.mark.filterwarnings("ignore:skipping")

ROWS, BAD = 20, 6
THIRDS = list(range(0, ROWS, 3))


def fail_on_bad_row(number):
    if number == BAD:
        raise ValueError("damaged")
    return number


class CountingSampler:
    """A sampler that counts how often it is iterated and how many indices it yields."""

    def __init__(self, indices):
        self.indices, self.passes, self.drawn = indices, 0, 0

    def __iter__(self):
        self.passes += 1
        for index in self.indices():
            self.drawn += 1
            yield index


@pytest.fixture(scope="module")
def photos(tmp_path_factory):
    """Return the path of a tar file of PNG images, in which the image of row BAD is truncated."""
    file = io.BytesIO()
    Image.new("RGB", (8, 8)).save(file, "PNG")
    path = tmp_path_factory.mktemp("photos") / "photos.tar"
    with tarfile.open(path, "w") as archive:
        for row in range(ROWS):
            for extension, content in ("id", b"%d" % row), ("png", file.getvalue()[: 40 if row == BAD else None]):
                member = tarfile.TarInfo(f"{row}.{extension}")
                member.size = len(content)
                archive.addfile(member, io.BytesIO(content))
    return path


@pytest.fixture(params=["map-style", "map-style in workers", "transform in workers", "go"])
def read(request, photos):
    """Return a function that creates a Loader with skip_bad=1 over a dataset with one bad row."""

    def loader(**options):
        workers = 2 if "workers" in request.param else 0
        if "map-style" in request.param:
            return Loader(
                Samples(ROWS, lambda i: {"id": fail_on_bad_row(i)}), skip_bad=1, num_workers=workers, **options
            )
        if request.param == "go":
            return Loader(photos, skip_bad=1, image_size=4, **options)
        return Loader(
            photos, skip_bad=1, columns=["id"], transform={"id": fail_on_bad_row}, num_workers=workers, **options
        )

    return loader


def collect_ids(batches):
    return [row for batch in batches for row in batch["id"].tolist()]


def test_bad_row_is_replaced_by_next_row_that_sampler_allows(read):
    weights = [float(row in THIRDS) for row in range(ROWS)]
    for options in [
        {"batch_size": 2, "sampler": THIRDS},
        {"batch_size": 1, "sampler": CountingSampler(lambda: THIRDS)},
        {"batch_size": 2, "sampler": data_utils.SubsetRandomSampler(THIRDS)},
        {"batch_sampler": [THIRDS[:3], THIRDS[3:]]},
    ]:
        with read(**options) as loader:
            for _ in range(2):
                assert sorted(collect_ids(loader)) == [0, 3, 9, 9, 12, 15, 18]
    with read(
        batch_sampler=data_utils.BatchSampler(data_utils.WeightedRandomSampler(weights, 400), 50, True)
    ) as loader:
        assert set(collect_ids(loader)) == set(THIRDS) - {BAD}


def test_allowed_row_set_can_exceed_message_size(tmp_path, monkeypatch):
    monkeypatch.setenv("SHARDFEED_PORTABLE", "1")  # the portable transport has a small maximum message size
    file = io.BytesIO()
    Image.new("RGB", (1, 1)).save(file, "PNG")
    rows, bad = 17_000, 9_000
    with tarfile.open(tmp_path / "many.tar", "w") as archive:
        for row in range(rows):
            for extension, content in ("id", b"%d" % row), ("png", file.getvalue()[: 40 if row == bad else None]):
                member = tarfile.TarInfo(f"{row}.{extension}")
                member.size = len(content)
                archive.addfile(member, io.BytesIO(content))
    with Loader(tmp_path / "many.tar", 3, sampler=[2_000, bad, 16_500], skip_bad=1, image_size=4) as loader:
        assert collect_ids(loader) == [2_000, 16_500, 16_500]


def test_unrestricted_sampler_replaces_bad_row_with_next_row(read):
    ranked = data_utils.DistributedSampler(range(ROWS), num_replicas=2, rank=0, shuffle=False)
    for sampler, rows in (ranked, range(0, ROWS, 2)), (CountingSampler(lambda: range(ROWS)), range(ROWS)):
        with read(batch_size=2, sampler=sampler) as loader:
            assert collect_ids(loader) == [row + (row == BAD) for row in rows]


def test_resumed_run_picks_the_same_replacement_row(read):
    rows = [9, 0, 18, 12, BAD, 3]  # the replacement, row 9, is read before the state is saved
    with read(batch_size=2, sampler=rows) as loader:
        next(iter(loader))
        state = loader.state_dict()
    with read(batch_size=2, sampler=rows) as loader:
        loader.load_state_dict(state)
        assert collect_ids(loader) == [18, 12, 9, 3]


def test_infinite_sampler_is_scanned_only_after_a_bad_row(read):
    sampler = CountingSampler(lambda: itertools.chain([0] * 200, itertools.cycle(THIRDS)))
    with read(batch_size=1, sampler=sampler, prefetch_factor=1) as loader:
        batches = iter(loader)
        assert collect_ids(itertools.islice(batches, 10)) == [0] * 10
        assert sampler.drawn < 200
        assert collect_ids(itertools.islice(batches, 190, 194)) == [0, 3, 9, 9]
    assert sampler.passes == 1


def test_raises_if_sampler_yields_only_bad_rows(read):
    with (
        read(batch_size=1, sampler=[BAD]) as loader,
        pytest.raises((OSError, ValueError), match="no readable row was found|no readable samples remain"),
    ):
        list(loader)


def test_replacement_respects_weights_and_reports_its_source(photos):
    data = Dataset(photos, columns=["id"], skip_bad=1)
    first, second = data.select(range(BAD + 1)), data.select(range(10, ROWS))
    code = {"transform": {"id": fail_on_bad_row}, "num_workers": 0}
    assert set(
        collect_ids(Loader(data.weighted([float(row in THIRDS) for row in range(ROWS)], 400), 50, **code))
    ) == set(THIRDS) - {BAD}
    assert sorted(collect_ids(Loader(mix([first, second], [1, 0], 7), 7, **code))) == [0, 0, 1, 2, 3, 4, 5]
    for batch in Loader(concat([first, second]), 4, **code):
        assert (batch["id"] >= 10).tolist() == (batch.sources == 1).tolist()


def test_replacement_from_a_mixed_stream_reports_its_source(photos, tmp_path):
    (tmp_path / "rows.jsonl").write_text("".join(f'{{"id": {row}}}\n' for row in range(100, 200)))
    counted = Dataset(photos, columns=["id"], skip_bad=1).select(range(BAD + 1))
    with Loader(
        mix([counted, Stream(tmp_path / "rows.jsonl")], [1, 1]), 40, transform={"id": fail_on_bad_row}, num_workers=0
    ) as loader:
        batch = next(iter(loader))
    assert (batch["id"] >= 100).tolist() == (batch.sources == 1).tolist()
    assert batch.sources.sum() == 22  # 20, plus two bad rows that the Stream's first sample replaces


@pytest.mark.parametrize("code", [{}, {"transform": dict, "num_workers": 1}])
def test_missing_shard_is_replaced_by_rows_from_the_sampler(tmp_path, code):
    write(tmp_path / "data", [{"id": row} for row in range(32)], rows_per_shard=8)
    (tmp_path / "data" / "part-00001.arrow").unlink()
    with Loader(tmp_path / "data", 4, sampler=range(0, 32, 3), skip_bad=8, **code) as loader:
        rows = collect_ids(loader)
    assert len(rows) == 11 and set(rows) == set(range(0, 32, 3)) - set(range(8, 16))


def collate_ids(rows):
    return [int(row["id"]) for row in rows]


@pytest.mark.parametrize("workers", [0, 1])
def test_dataset_replaces_bad_row_within_subset_or_sampler(photos, workers):
    data = Dataset(photos, skip_bad=1)
    thirds = data_utils.Subset(data, THIRDS)
    options = {"batch_size": 7, "collate_fn": collate_ids, "num_workers": workers}
    for loader in [
        shardfeed.DataLoader(thirds, **options),
        shardfeed.DataLoader(data, sampler=THIRDS, **options),
        shardfeed.DataLoader(data, sampler=data_utils.SubsetRandomSampler(THIRDS), **options),
        shardfeed.DataLoader(
            data_utils.Subset(data, range(ROWS)[::-1]), sampler=[ROWS - 1 - row for row in THIRDS], **options
        ),
        shardfeed.DataLoader(data_utils.Subset(data_utils.Subset(data, range(0, ROWS)), THIRDS), **options),
        shardfeed.DataLoader(data_utils.Subset(data, THIRDS[:3]) + data_utils.Subset(data, THIRDS[3:]), **options),
        shardfeed.DataLoader(data, batch_sampler=[THIRDS, [0]], collate_fn=collate_ids, num_workers=workers),
        Loader(thirds, **options),
    ]:
        assert sorted(next(iter(loader))) == [0, 3, 9, 9, 12, 15, 18]
    assert next(iter(shardfeed.DataLoader(data, **options))) == [0, 1, 2, 3, 4, 5, 7]
    assert int(data[BAD]["id"]) == BAD + 1
    with pytest.raises(OSError):
        list(shardfeed.DataLoader(data, sampler=[BAD], **options))


def test_dataset_replaces_missing_shard_within_subset(tmp_path):
    write(tmp_path / "data", [{"id": row} for row in range(32)], rows_per_shard=8)
    (tmp_path / "data" / "part-00001.arrow").unlink()
    thirds = data_utils.Subset(Dataset(tmp_path / "data", skip_bad=8), range(0, 32, 3))
    [rows] = shardfeed.DataLoader(thirds, 11, collate_fn=collate_ids)
    assert len(rows) == 11 and set(rows) == {0, 3, 6, 18, 21, 24, 27, 30}
