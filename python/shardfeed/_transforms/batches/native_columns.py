"""Run the torchvision transforms of a Loader's image columns natively, which means in a Go process.

A Plan is a column's transform, translated for Go. A payload is the buffer with one batch's rows, whose images are still
encoded. Any column or image that Go can't handle falls back to the user's transform in Python.

A NativeBatch has Go's results for one column of a batch. It is "stacked" if Go has written them into one tensor, which
can serve as the batch's column without a copy. NativeRunner.note records why something had to run in Python.
"""

from __future__ import annotations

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
        """Plan each column's transform. Return the columns that can run natively, which must be read undecoded."""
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
        """Hand the undecoded images of a payload to Go. seeds has torch's seed for each row."""
        for name in self._columns:
            jobs = self._make_jobs(name, payload, seeds) if name in self._plans else [None] * len(seeds)
            self._batches[name] = self._planner.run(jobs)

    def _make_jobs(self, column: str, payload: bytearray, seeds: Sequence[int]) -> list[SampleJob | None]:
        """Return the job for each row's image in a column, or None for an image that Python must transform."""
        images = find_undecoded_images(
            payload, column
        )  # one entry per row, which is None if the row has no encoded image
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
        """Return row k after the transforms. The caller must have seeded the global generators for this row.

        reread returns the row with decoded images, for the fallback to Python.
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
        """Report whether Go's result for row k of a column is usable, and count it if it must be discarded.

        seeded_state is torch's state right after seeding, or None if there is no other transform that could change it.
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
        """Report whether Go has written a column into the memory of the batch."""
        return any(native.is_stacked for native in self._batches.values())

    def collate(self, rows: Sequence[dict[str, Sample]]) -> Collated:
        """Collate the transformed rows. This is used only if the user has no collator."""
        # Go's tensors that are complete columns of the batch. The callback below receives a column's values without
        # its name, so the key is the id of the column's first value.
        ready_columns = {}
        for name, native in self._batches.items():
            if native.is_stacked and _fill_batch_tensor(native, name, rows):
                ready_columns[id(rows[0][name])] = native.stacked

        def collate_column(values: Sequence[Sample]) -> Collated:
            """Return Go's tensor if the values are its slices, and otherwise stack them."""
            return ready_columns[id(values[0])] if id(values[0]) in ready_columns else self._stacker.stack(values)

        return self._source.join(rows, collate_column)

    def finish(self) -> Report:
        """Release the batch, and return the statistics since the last call."""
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
    """Insert the images that Python has transformed into Go's tensor for a column, and report whether all of them fit.

    If so, each row gets its slice of the tensor. If not, each placeholder in the rows becomes a separate image.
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
    """Force a lazily computed tensor to be computed, which calling detach does."""
    return value.detach() if is_pending(value) else value


def _torch_state() -> bytes:
    return torch_state(sys.modules["torch"].default_generator)
