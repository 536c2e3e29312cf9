"""Run the torchvision transforms of a Loader's image columns natively, which means in a Go process.

A Plan is a column's transform, translated for Go. A payload is the buffer with one batch's rows, whose images are still
encoded. Any column or image that Go can't handle falls back to the user's transform in Python.

A NativeBatch has Go's results for one column of a batch. It is "stacked" if Go has written them into one tensor, which
can serve as the batch's column without a copy. NativeRunner.note records why something had to run in Python.
"""

import sys
from collections.abc import Callable, Mapping, Sequence

from ..._base.hints import Collated, Sample, Transform
from ..._data.source import Source
from ..._deferred import is_pending
from ..._feed.rows import Undecoded, find_undecoded_images
from ..._imaging.report import Report, is_enabled
from ..._imaging.runner import NativeRunner
from ..._native import NativeBatch, Plan, Planner, SampleJob
from ..._random.states import torch_state
from ..._workers.memory.stack import Stacker
from ..values import passing

Row = Mapping[str, Sample]

_IN_BATCH = object()  # a row's placeholder for an image that Go has written directly into the batch


class NativeColumns:
    """Applies a dict of per-column transforms to rows, using Go for the image columns that it supports.

    For each batch, call plan(), start(), transform_row() for each row, collate(), and finish().

    Go generates its random numbers as if torch had just been seeded for the sample. If an earlier column's transform
    has already used torch's generator, a random transform in Go would differ from Python's, so Python redoes the image.
    """

    def __init__(self, source: Source, runner: NativeRunner, stacker: Stacker) -> None:
        self._runner = runner
        self._planner = Planner(runner)
        self._transforms: Mapping[str, Transform] = source.transform
        self._columns = source.native_columns  # the image columns whose transforms may run in Go
        self._source, self._stacker = source, stacker
        self._plans: dict[str, Plan] = {}  # by column, for images that are converted to RGB
        self._batches: dict[str, NativeBatch] = {}  # by column
        self._discarded = 0  # how many of Go's results were redone in Python

    def plan(self) -> list[str]:
        """Translate each image column's transform for execution in Go, and return the names of the supported columns.

        The caller must read those columns without decoding their images.
        """
        self._plans = {}
        # Go starts from a freshly seeded generator for each image, which is correct for only one random column.
        random_column = None
        for name in self._columns:
            plan = self._planner.plan(self._transforms[name], upright=True)  # upright applies the EXIF orientation
            if plan is None:
                continue
            if plan.is_random and random_column is not None:
                self._runner.note(
                    f"columns {random_column!r} and {name!r} both have random transforms, and only the first can run "
                    "natively"
                )
                continue
            if plan.is_random:
                random_column = name
            self._plans[name] = plan
        return list(self._plans)

    def start(self, payload: bytearray, seeds: Sequence[int]) -> None:
        """Start transforming the encoded images in `payload` in Go. `seeds` contains the torch seed for each row."""
        for name in self._columns:
            jobs = self._make_jobs(name, payload, seeds) if name in self._plans else [None] * len(seeds)
            self._batches[name] = self._planner.run(jobs)

    def _make_jobs(self, column: str, payload: bytearray, seeds: Sequence[int]) -> list[SampleJob | None]:
        """Return a Go transform job for each image in `column`, or None where the image must be handled in Python.

        `payload` contains the serialized rows, and `seeds` the random seed for each row.
        """
        images = find_undecoded_images(payload, column)  # one per row; None if the row has no encoded image
        # The usual plan converts every image to RGB. For images that must keep their color mode, make a second plan,
        # which accepts only files that are RGB already. Python transforms the other files.
        already_rgb_plan = None
        if any(image and not image.convert_to_rgb for image in images):
            already_rgb_plan = self._planner.plan(self._transforms[column], upright=True, only_rgb=True)
        jobs: list[SampleJob | None] = []
        for image, seed in zip(images, seeds):
            plan = self._plans[column] if image and image.convert_to_rgb else already_rgb_plan
            if image is None or plan is None:
                jobs.append(None)
                continue
            # With has_info, the image must carry its file's metadata in Image.info. plan.admits checks that the
            # transforms that remain in Python would see the same metadata as they would without Go.
            is_supported = not image.has_info or plan.admits(image.file)
            jobs.append(SampleJob(plan, image.file, seed) if is_supported else None)
        return jobs

    def transform_row(self, row: Row, k: int, reread: Callable[[], Row]) -> Row:
        """Apply the per-column transforms to `row`, the batch's k-th row, using the results from Go where possible.

        The caller must have seeded the global random number generators for this row. If an image must be transformed in
        Python instead, `reread` is called to get the row with decoded images.
        """
        # With several columns, record torch's state, to detect whether an earlier column uses the generator.
        seeded_state = _torch_state() if self._plans and len(self._transforms) > 1 else None
        result = dict(row)
        decoded = None
        for name, function in self._transforms.items():
            if not isinstance(row[name], Undecoded):
                # The value was never sent to Go, so transform it as usual.
                result.update(passing.call_by_column({name: function}, {name: row[name]}))
            elif not self._accept_native_result(name, k, seeded_state):
                # Fall back to Python.
                decoded = decoded or reread()
                result[name] = function(decoded[name])
            elif self._source.collator is None and self._batches[name].is_stacked:
                # The result is already in the batch. Only advance torch's generator, as the transform would have.
                self._batches[name].skip(k)
                result[name] = _IN_BATCH
            else:
                # Take Go's result, and apply any remaining transforms in Python.
                result[name] = self._batches[name].finish(k)
        return result

    def _accept_native_result(self, column: str, k: int, seeded_state: bytes | None) -> bool:
        """Report whether Go has produced a usable image for `column` in the batch's k-th row.

        Go assumes a freshly seeded generator, so a random result is discarded, and counted, if torch's generator has
        advanced past `seeded_state`. Pass None if no other transform could have advanced it.
        """
        native = self._batches[column]
        if not native.has(k):
            return False
        if seeded_state is None:
            return True
        if native.drawn(k) and seeded_state != _torch_state():  # both Go and an earlier column used random numbers
            self._runner.note(
                f"the transform of a column before {column!r} uses torch's global random number generator"
            )
            self._discarded += 1
            return False
        return True

    def has_stacked_column(self) -> bool:
        """Report whether Go has written any column's images directly into a batch tensor."""
        return any(native.is_stacked for native in self._batches.values())

    def collate(self, rows: Sequence[dict[str, Sample]]) -> Collated:
        """Collate the transformed `rows` when there is no custom collator, reusing tensors that Go has filled."""
        # Go's tensors that are complete columns of the batch. The callback below receives a column's values without
        # its name, so the key is the id of the column's first value.
        ready_columns = {}
        for name, native in self._batches.items():
            if native.is_stacked and _fill_batch_tensor(native, name, rows):
                ready_columns[id(rows[0][name])] = native.stacked

        def collate_column(values: Sequence[Sample]) -> Collated:
            """Stack `values` into one tensor, or return the existing batch tensor if they are already slices of it."""
            return ready_columns[id(values[0])] if id(values[0]) in ready_columns else self._stacker.stack(values)

        return self._source.join(rows, collate_column)

    def finish(self) -> Report:
        """Release the current batch's images, and return the transform statistics collected since the last call."""
        report = self._runner.take_report()
        report.transforms = [type(each).__name__ for plan in self._plans.values() for each in plan.native]
        report.samples -= self._discarded
        report.python_samples += self._discarded
        if not self._plans and not report.warning and is_enabled():  # is_enabled is False with SHARDFEED_NATIVE=0
            report.warning = f"native=True has no effect, because no transform can run natively ({report.reason})."
        self._batches = {}
        self._discarded = 0
        return report


def _fill_batch_tensor(native: NativeBatch, column: str, rows: Sequence[dict[str, Sample]]) -> bool:
    """Complete the batch tensor for `column` by copying in the images that were transformed in Python instead of Go.

    On success, set row[column] in each row to its slice of the tensor, and return True. If an image is incompatible
    with the tensor, leave each row with a separate image, and return False.
    """
    from_python = {k: _materialize(row[column]) for k, row in enumerate(rows) if row[column] is not _IN_BATCH}
    if all(native.put(k, image) for k, image in from_python.items()):
        for row, image in zip(rows, native.stacked):
            row[column] = image
        return True
    for k, row in enumerate(rows):
        if k not in from_python:
            row[column] = native.unstacked(k)
    return False


def _materialize(value: Sample) -> Sample:
    """Evaluate `value` if it is a lazy tensor, and return the result. Calling detach() triggers the evaluation."""
    return value.detach() if is_pending(value) else value


def _torch_state() -> bytes:
    return torch_state(sys.modules["torch"].default_generator)
