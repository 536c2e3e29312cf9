"""write() preserves the column types of a Subset or a formatted Hugging Face stream, or else warns."""

import pytest

from shardfeed import Dataset, Loader, write
from shardfeed._writing import views

datasets = pytest.importorskip("datasets")
torch = pytest.importorskip("torch")
Subset = torch.utils.data.Subset
pytestmark = pytest.mark.filterwarnings("error::UserWarning")


def make_labeled_dataset():
    features = datasets.Features(
        x=datasets.Value("float32"), done=datasets.Value("bool"), label=datasets.ClassLabel(names=["no", "yes"])
    )
    return datasets.Dataset.from_dict(
        {"x": [0.5, 1.5, 2.5, 3.5], "done": [True, False] * 2, "label": [0, 1] * 2}, features
    )


def assert_values_and_types(path, values):
    (batch,) = Loader(path, 8, shuffle=False)
    assert batch["x"].tolist() == values
    assert (batch["x"].dtype, batch["done"].dtype, Dataset(path).categories) == (
        torch.float32,
        torch.bool,
        {"label": ["no", "yes"]},
    )


@pytest.mark.parametrize("transform", [None, lambda row: row])
@pytest.mark.parametrize("of_files", [False, True])
def test_writing_subset_preserves_column_types(tmp_path, of_files, transform):
    write(tmp_path / "all", make_labeled_dataset())
    inner = Subset(Dataset(tmp_path / "all") if of_files else make_labeled_dataset(), [-1, 0, 2])
    write(tmp_path / "out", Subset(inner, torch.tensor([2, 0, 0])), transform=transform, num_workers=0)
    assert_values_and_types(tmp_path / "out", [2.5, 3.5, 3.5])


def test_out_of_range_subset_index_raises(tmp_path):
    with pytest.raises(IndexError), pytest.warns(UserWarning):
        write(tmp_path / "out", Subset(make_labeled_dataset(), [0, 4]), num_workers=0)


@pytest.mark.parametrize("kind", ["torch", "numpy"])
def test_formatted_hf_stream_preserves_types_or_warns(tmp_path, kind):
    stream = make_labeled_dataset().to_iterable_dataset().with_format(kind)
    write(tmp_path / "out", stream, num_workers=0)
    assert_values_and_types(tmp_path / "out", [0.5, 1.5, 2.5, 3.5])
    with pytest.warns(UserWarning, match="types of this formatted stream"):
        write(tmp_path / "changed", stream, transform=lambda row: {"x": row["x"].item()}, num_workers=0)


def test_concat_dataset_warns_about_column_types(tmp_path):
    with pytest.warns(UserWarning, match="types of this ConcatDataset"):
        assert write(tmp_path / "out", torch.utils.data.ConcatDataset([make_labeled_dataset()] * 2), num_workers=0) == 8


def set_job_version_to_3(record):
    assert '"version":4' in record.read_text()
    record.write_text(record.read_text().replace('"version":4', '"version":3'))


def test_subset_that_version_3_did_not_unwrap_is_recomputed(tmp_path, monkeypatch):
    subset = Subset(make_labeled_dataset(), [3, 1])
    with monkeypatch.context() as patch:
        patch.setattr(views, "unwrap_typed_dataset", lambda data, _: data)
        write(tmp_path / "out", subset, part=(0, 2), num_workers=0)
    set_job_version_to_3(tmp_path / ".out.writing/0/part.json")
    with pytest.raises(ValueError, match="number of rows changed from 2 to 3"):
        write(tmp_path / "out", Subset(subset.dataset, [3, 1, 0]), part=(1, 2), num_workers=0)
    with pytest.warns(UserWarning, match="recomputes those rows"):
        write(tmp_path / "out", subset, part=(1, 2), num_workers=0)
    assert_values_and_types(tmp_path / "out", [3.5, 1.5])


def test_formatted_stream_that_version_3_did_not_unwrap_is_accepted(tmp_path, monkeypatch):
    stream = make_labeled_dataset().to_iterable_dataset().with_format("torch")
    with monkeypatch.context() as patch:
        patch.setattr(views, "unwrap_typed_dataset", lambda data, _: data)
        write(tmp_path / "out", stream, resume=True, num_workers=0)
    set_job_version_to_3(tmp_path / "out/.written")
    assert write(tmp_path / "out", stream, resume=True, num_workers=0) == 4


def test_overridden_getitem_of_subset_subclass_is_used(tmp_path):
    class Doubled(Subset):
        def __getitem__(self, index):
            return {"x": 2 * super().__getitem__(index)["x"]}

        def __getitems__(self, indices):
            return [self[index] for index in indices]

    with pytest.warns(UserWarning, match="types of this Doubled"):
        write(tmp_path / "out", Doubled(make_labeled_dataset(), [3, 1]), num_workers=0)
    assert Dataset(tmp_path / "out").column("x").tolist() == [7, 3]


@pytest.mark.parametrize("is_stream", [False, True])
def test_torch_formatted_images_are_stored_as_arrays(tmp_path, is_stream):
    photos = datasets.Dataset.from_dict({"image": [pytest.importorskip("PIL.Image").new("RGB", (5, 4))]})
    data = photos.to_iterable_dataset().with_format("torch") if is_stream else Subset(photos.with_format("torch"), [0])
    with pytest.warns(UserWarning, match="types of this"):
        write(tmp_path / "out", data, num_workers=0)
    assert Dataset(tmp_path / "out")[0]["image"].shape == (3, 4, 5)
