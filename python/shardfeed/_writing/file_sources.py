"""File-based sources for write(), which the Go process reads. All other sources are in sources.py.

The base class in source.py documents the attributes and methods that these classes override.
"""

from collections.abc import Callable, Generator, Sequence

from .._batches.step import Step
from .._data import fingerprints
from .._data.dataset import Dataset
from .._data.files import Files
from .._loading.stepper import Stepper
from .._options.reading import config_of
from .division import FilePartitioner
from .held import FileScanner
from .scanning import FileShare
from .source import WriteSource


class CountedFiles(WriteSource):
    """The WriteSource for a shardfeed.Dataset, whose row count is known.

    Call load_metadata() before any other method.
    """

    is_file_based = True

    def __init__(self, data: Dataset) -> None:
        super().__init__(data, data, len(data))

    def load_metadata(self, stepper: Stepper) -> None:
        """Copy the column schema and read options from the Loader that opened the files."""
        if stepper.table["buckets"]:
            raise ValueError("Cannot write a bucketed Dataset. Pass the Dataset to write() before calling bucket().")
        self._stepper = stepper
        self.options = {f"the source's option {name}": repr(value) for name, value in stepper.options.items()}
        self.skip_bad = stepper.skip_bad
        self.changes_images = _has_image_options(self.data._files)
        self.stored, self.classes = stepper.table["stored"], self.data.categories

    def fingerprint_input(self) -> object:
        return self._stepper.table["version"], fingerprints.trim(self._stepper.table["order"])

    def file_fingerprints(self) -> dict[str, str]:
        return self._stepper.file_fingerprints()


class UncountedFiles(WriteSource):
    """The WriteSource for files whose row count is unknown, and which must be read sequentially.

    `share` lists the files to read. In the process that called write(), these are all the source files. In an
    executor task, they are the files assigned to that task, and `partitioner` is None.
    """

    is_file_based = True
    iterable: FileScanner

    def __init__(self, share: FileShare, partitioner: FilePartitioner | None) -> None:
        super().__init__(share, _PlaceholderDataset(), None)
        self._partitioner = partitioner
        self.iterable = FileScanner(share)
        self.changes_images = any(_has_image_options(group.files) for group in share.groups)
        self.skip_bad = share.skip_bad
        self.stored, self.classes = share.columns.stored, share.columns.classes
        if partitioner is not None:
            self.options = {"the division of the source": "by file"}
            for number, read_options in enumerate(partitioner.options):
                self.options.update(
                    {f"source {number}'s option {name}": repr(value) for name, value in read_options.items()}
                )

    def fingerprint_input(self) -> object:
        return self._partitioner and self._partitioner.version

    def file_fingerprints(self) -> dict[str, str]:
        return {} if self._partitioner is None else {"files": self._partitioner.stamp}

    def steps(self, span: range, stepper: Stepper, block_size: Callable[[], int]) -> Generator[Step]:
        for number, held in enumerate(self.iterable.read(span, stepper.calls(), block_size)):
            yield Step(0, number, held, 0, False, held.rows)

    def row_numbers(self, step: Step) -> Sequence[int]:
        row_numbers: Sequence[int] = step.samples
        return row_numbers

    def undecodable_count(self) -> int:
        return int(self.data.bad)


class _PlaceholderDataset:
    """A placeholder that satisfies the Loader's need for a Dataset.

    It is never indexed, because the workers fetch their rows directly from the Go process.
    """

    _is_held = True
    _makes_new_rows = True  # no user code creates these rows, so they need no seeding or copying

    def __len__(self) -> int:
        return 1

    def __getitem__(self, index: object) -> object:
        raise IndexError("Internal error: write() tried to index a Dataset that only supports sequential reads.")


def _has_image_options(files: Files) -> bool:
    """Return whether any of the files are read with image options, which may alter the stored images."""
    return any("Images" in config_of(each.options) for each in (files, *files.leaves()))
