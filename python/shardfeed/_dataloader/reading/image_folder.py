"""Decode and transform an ImageFolder's images in Go, one batch at a time.

An ImageFolder is a list of (path, target) pairs. Its __getitem__ opens the path with its `loader` function and applies
its transform. If both are unmodified torchvision code, Go can compute the same image from the path and a seed, without
calling __getitem__. This module does so one batch at a time, in a worker or in the main process. It uses these classes
from _native and _imaging:

  - A Plan divides a transform into the first steps, which Go runs, and the rest, which stays in Python. The Planner
    makes it.
  - A SampleJob asks Go for one image: it has a Plan, a path and a seed.
  - A NativeBatch has Go's images for the jobs of a batch. Its method finish runs the rest of the transform on one.
  - The NativeRunner owns the Go process, and notes for stats() why a sample stayed in Python.

A row is an index from the sampler, and its offset is its place in the batch. For example, the batch [70, 3, 12] has row
3 at offset 1. If that row belongs to another part of a ConcatDataset, it gets no job, and the caller reads dataset[3]
as PyTorch would.
"""

import os
import sys
from collections.abc import Callable, Sequence
from pathlib import PosixPath

from ..._base.hints import Index, Sample, Transform, UserDataset
from ..._data.wrappers import leaf_datasets
from ..._imaging import NativeRunner
from ..._native import NativeBatch, Plan, Planner, SampleJob, folders, loaders


def has_image_folder(dataset: UserDataset) -> bool:
    """Report whether a Dataset, or a part of it, is an ImageFolder."""
    # If torchvision is not imported, kind is the empty tuple, for which isinstance is always False.
    kind = getattr(sys.modules.get("torchvision.datasets"), "ImageFolder", ())
    return any(isinstance(part, kind) for part in leaf_datasets(dataset))


class FolderSamples:
    """The images that Go has decoded for one batch, with their targets."""

    def __init__(self, native: NativeBatch, labels: list[tuple[Sample, Transform]]) -> None:
        self.native = native
        self._labels = labels  # for each row, its target and its target_transform

    def sample(self, offset: int) -> tuple[Sample, Sample]:
        """Return the (image, target) pair at `offset` in the batch. The caller must seed the RNGs first."""
        image = self.native.finish(offset)
        target, transform = self._labels[offset]
        return image, target if transform is None else transform(target)

    def target(self, offset: int, seed: Callable[[int], None]) -> Sample:
        """Return only the target of a sample, for a caller that already has the batch's images.

        A target_transform may use random numbers, so this first puts the generators in the state that they would have
        after the image's transform. seed is the function that seeds them for an offset.
        """
        target, transform = self._labels[offset]
        if transform is None:
            return target
        seed(offset)
        self.native.skip(offset)  # skip the random numbers that Go used for the image
        return transform(target)


class ImageFolderReader:
    """Sends the image files of each batch to Go.

    The Dataset is inspected again for each batch, so changes to it take effect just as they would in PyTorch.
    """

    def __init__(self, dataset: UserDataset, runner: NativeRunner) -> None:
        self._dataset = dataset
        self._runner = runner
        self._planner = Planner(runner)
        self._fallback_reason = ""  # what to report for a row that has no supported ImageFolder, or ""

    def begin_iteration(self) -> None:
        """Prepare for a new epoch by checking whether the images can be decoded in Go, and if not, recording why."""
        self._fallback_reason = folders.refusal(self._dataset)

    def read(self, rows: Sequence[Index], get_seed: Callable[[int], int]) -> FolderSamples:
        """Decode and transform the supported images in Go. get_seed(i) returns the torch seed for rows[i].

        The job of an unsupported row stays None, and the reason is recorded for stats().
        """
        plans: dict[tuple[int, int], Plan | None] = {}  # by the ids of a transform and a loader
        jobs: list[SampleJob | None] = [None] * len(rows)
        labels: list[tuple[Sample, Transform]] = [(None, None)] * len(rows)
        for offset, row in enumerate(rows):
            # Follow the row through Subsets and ConcatDatasets to its ImageFolder.
            found = folders.locate(self._dataset, row)
            if found is None:
                self._runner.note(
                    self._fallback_reason or "the Dataset has changed, or the sampler returned unsupported indices"
                )
                continue
            folder, index = found
            key = id(folder.transform), id(folder.loader)
            if key not in plans:
                plans[key] = self._planner.plan(folder.transform, loader=loaders.tensor_loader(folder.loader))
            plan = plans[key]
            entry = folder.samples[index]
            if plan is None:  # Go cannot run this transform; the planner has recorded why
                continue
            is_pair = type(entry) in (tuple, list) and len(entry) == 2
            if not is_pair or type(entry[0]) not in (str, PosixPath):
                self._runner.note("the entries of ImageFolder.samples are not (path, target) pairs")
                continue
            location, target = entry
            path = os.fspath(location)
            # Some random transforms keep or drop a Pillow image's metadata (Image.info), depending on their draws.
            can_reproduce_image_info = plan.admits(path)
            if not can_reproduce_image_info:
                self._planner.refuse(  # records the reason for stats(), together with the path
                    path,
                    "your code may read Image.info, and shardfeed cannot tell whether the preceding random "
                    "transforms would preserve that metadata",
                )
                continue
            jobs[offset] = SampleJob(plan, path, get_seed(offset))
            labels[offset] = target, folder.target_transform
        return FolderSamples(self._planner.run(jobs), labels)
