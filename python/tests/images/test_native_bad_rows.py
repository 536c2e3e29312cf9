"""Tests that DataLoader's skip_bad yields the same batches with native and Python image transforms."""

from pathlib import Path

import pytest

pytest.importorskip("torchvision")
from torchvision.datasets import ImageFolder

from faults import faulty_decoder
from image_folders import make_in_memory_dataset, make_shuffled_loader, same_as_python, training_transform, write_folder

pytestmark = pytest.mark.filterwarnings("ignore:Restarted a DataLoader worker", "ignore:Skipping row")


def make_numbered_folder(root, target_transform=None):
    """Return an ImageFolder whose targets are its row numbers."""
    dataset = ImageFolder(write_folder(root), training_transform(), target_transform)
    dataset.samples = [(path, row) for row, (path, _) in enumerate(dataset.samples)]
    return dataset


def check_that_row_5_is_replaced(dataset, **options):
    assert same_as_python(dataset, skip_bad=1, **options)["samples"] > 0
    rows = [row for _, targets in make_shuffled_loader(dataset, skip_bad=1, **options) for row in targets.tolist()]
    assert sorted(rows) == [0, 1, 2, 3, 4, 6, 6, 7, 8, 9, 10, 11]


@pytest.mark.parametrize("workers", [0, 1])
def test_truncated_image_is_replaced_by_another_sample(workers, tmp_path):
    dataset = make_numbered_folder(tmp_path)
    file = Path(dataset.samples[5][0])
    file.write_bytes(file.read_bytes()[:500])
    check_that_row_5_is_replaced(dataset, num_workers=workers)


@pytest.mark.parametrize("fault", ["raise", "SIGSEGV"])
@pytest.mark.parametrize("kind", ["ImageFolder", "CIFAR10"])
def test_sample_is_replaced_if_target_transform_fails(kind, fault, tmp_path):
    def transform(target):
        return faulty_decoder(fault) if target == 5 else target

    dataset = (
        make_numbered_folder(tmp_path, transform)
        if kind == "ImageFolder"
        else make_in_memory_dataset(kind, training_transform(), transform)
    )
    check_that_row_5_is_replaced(dataset, num_workers=1, restart_workers=True)
