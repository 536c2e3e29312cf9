"""write() preserves the column types of a Subset or a formatted Hugging Face stream, or else warns."""

import pytest

from shardfeed import Dataset, Loader, write
from shardfeed._writing import target

datasets = pytest.importorskip("datasets")
torch = pytest.importorskip("torch")
Subset = torch.utils.data.Subset
pytestmark = pytest.mark.filterwarnings("error::UserWarning")


def labelled():
    features = datasets.Features(
        x=datasets.Value("float32"), done=datasets.Value("bool"), label=datasets.ClassLabel(names=["no", "yes"])
    )
    return datasets.Dataset.from_dict(
        {"x": [0.5, 1.5, 2.5, 3.5], "done": [True, False] * 2, "label": [0, 1] * 2}, features
    )


def check(path, values):
    (batch,) = Loader(path, 8, shuffle=False)
    assert batch["x"].tolist() == values
    assert (batch["x"].dtype, batch["done"].dtype, Dataset(path).categories) == (
        torch.float32,
        torch.bool,
        {"label": ["no", "yes"]},
    )


@pytest.mark.parametrize("transform", [None, lambda row: row])
@pytest.mark.parametrize("of_files", [False, True])
def test_a_subset(tmp_path, of_files, transform):
    write(tmp_path / "all", labelled())
    inner = Subset(Dataset(tmp_path / "all") if of_files else labelled(), [-1, 0, 2])
    write(tmp_path / "out", Subset(inner, torch.tensor([2, 0, 0])), transform=transform, num_workers=0)
    check(tmp_path / "out", [2.5, 3.5, 3.5])


def test_an_index_out_of_range_stays_an_error(tmp_path):
    with pytest.raises(IndexError), pytest.warns(UserWarning):
        write(tmp_path / "out", Subset(labelled(), [0, 4]), num_workers=0)


@pytest.mark.parametrize("kind", ["torch", "numpy"])
def test_a_formatted_stream(tmp_path, kind):
    stream = labelled().to_iterable_dataset().with_format(kind)
    write(tmp_path / "out", stream, num_workers=0)
    check(tmp_path / "out", [0.5, 1.5, 2.5, 3.5])
    with pytest.warns(UserWarning, match="types of this formatted stream"):
        write(tmp_path / "changed", stream, transform=lambda row: {"x": row["x"].item()}, num_workers=0)


def test_a_concatenation_warns(tmp_path):
    with pytest.warns(UserWarning, match="types of this ConcatDataset"):
        assert write(tmp_path / "out", torch.utils.data.ConcatDataset([labelled()] * 2), num_workers=0) == 8


def test_a_job_of_an_earlier_release_goes_on_with_its_types(tmp_path, monkeypatch):
    subset = Subset(labelled(), [3, 1])
    with monkeypatch.context() as patch:
        patch.setattr(target, "check", lambda path, *_: (path, target.UNTYPED_VIEWS_VERSION))
        write(tmp_path / "out", subset, part=(0, 2), num_workers=0)
    write(tmp_path / "out", subset, part=(1, 2), num_workers=0)
    assert Dataset(tmp_path / "out").column("x").tolist() == [3.5, 1.5]


def test_a_subclass_of_subset_gives_its_own_rows(tmp_path):
    class Doubled(Subset):
        def __getitem__(self, index):
            return {"x": 2 * super().__getitem__(index)["x"]}

        def __getitems__(self, indices):
            return [self[index] for index in indices]

    with pytest.warns(UserWarning, match="types of this Doubled"):
        write(tmp_path / "out", Doubled(labelled(), [3, 1]), num_workers=0)
    assert Dataset(tmp_path / "out").column("x").tolist() == [7, 3]


@pytest.mark.parametrize("is_stream", [False, True])
def test_formatted_images_stay_arrays(tmp_path, is_stream):
    photos = datasets.Dataset.from_dict({"image": [pytest.importorskip("PIL.Image").new("RGB", (5, 4))]})
    data = photos.to_iterable_dataset().with_format("torch") if is_stream else Subset(photos.with_format("torch"), [0])
    with pytest.warns(UserWarning, match="types of this"):
        write(tmp_path / "out", data, num_workers=0)
    assert Dataset(tmp_path / "out")[0]["image"].shape == (3, 4, 5)
