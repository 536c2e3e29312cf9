"""Run the torchvision transforms of a Loader's image columns in Go."""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping, Sequence

from .._base.hints import Collated, Sample, Transform
from .._data.source import Source
from .._deferred import is_pending
from .._feed.rows import Undecoded, undecoded
from .._imaging.report import Report, is_enabled
from .._imaging.runner import NativeRunner
from .._native import NativeBatch, Plan, Planner, SampleJob
from .._random.states import torch_state
from .._workers.stack import Stacker
from . import passing

Row = Mapping[str, Sample]

_IN_BATCH = object()  # in a row, the value of an image that Go has written into the batch


class NativeColumns:
    """Applies a dict of transforms to rows, with Go making the image columns that it can.

    For each batch, call plan, start, transformed for each row, join, and finish.

    Go draws from the start of a sample's seed. So its result is right only if it draws nothing, or if no function of an earlier
    column has drawn. Otherwise Python makes that image again.
    """

    def __init__(self, source: Source, runner: NativeRunner, stacker: Stacker) -> None:
        self._runner = runner
        self._planner = Planner(runner)
        self._transforms: Mapping[str, Transform] = source.transform
        self._columns = source.native_columns
        self._source, self._stacker = source, stacker
        self._plans: dict[str, Plan] = {}  # by column, for images that are converted to RGB
        self._batches: dict[str, NativeBatch] = {}  # by column
        self._discarded = 0  # how many of Go's results Python has made again

    def plan(self) -> list[str]:
        """Return the columns that Go should leave undecoded."""
        self._plans = {}
        random_column = None
        for name in self._columns:
            plan = self._planner.plan(self._transforms[name], upright=True)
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
            jobs = self._jobs(name, payload, seeds) if name in self._plans else [None] * len(seeds)
            self._batches[name] = self._planner.run(jobs)

    def _jobs(self, name: str, payload: bytearray, seeds: Sequence[int]) -> list[SampleJob | None]:
        images = undecoded(payload, name)
        own_mode = None
        if any(image and not image.rgb for image in images):
            own_mode = self._planner.plan(self._transforms[name], upright=True, only_rgb=True)
        jobs: list[SampleJob | None] = []
        for image, seed in zip(images, seeds):
            plan = self._plans[name] if image and image.rgb else own_mode
            if image is None or plan is None or (image.has_info and not plan.admits(image.file)):
                jobs.append(None)
            else:
                jobs.append(SampleJob(plan, image.file, seed))
        return jobs

    def transformed(self, row: Row, k: int, read_again: Callable[[], Row]) -> Row:
        """Return row k after the transforms. The generators must have its seeds. read_again returns the row with decoded images."""
        seeded = _torch_state() if self._plans and len(self._transforms) > 1 else None
        result = dict(row)
        decoded = None
        for name, function in self._transforms.items():
            if not isinstance(row[name], Undecoded):
                result.update(passing.call_by_column({name: function}, {name: row[name]}))
            elif not self._is_made(name, k, seeded):
                decoded = decoded or read_again()
                result[name] = function(decoded[name])
            elif self._source.collator is None and self._batches[name].is_stacked:
                self._batches[name].skip(k)
                result[name] = _IN_BATCH
            else:
                result[name] = self._batches[name].finish(k)
        return result

    def _is_made(self, name: str, k: int, seeded: bytes | None) -> bool:
        """Report whether Go has made row k of a column, with the random numbers that Python would draw now."""
        native = self._batches[name]
        if not native.has(k):
            return False
        if seeded is not None and native.drawn(k) and seeded != _torch_state():
            self._runner.note(
                f"the transform of a column before {name!r} uses torch's global random number generator"
            )
            self._discarded += 1
            return False
        return True

    def has_stack(self) -> bool:
        """Report whether Go has written a column into the memory of the batch."""
        return any(native.is_stacked for native in self._batches.values())

    def join(self, rows: Sequence[dict[str, Sample]]) -> Collated:
        """Return the batch of the transformed rows, if the user has no collator."""
        stacks = {}  # by the id of their first row
        for name, native in self._batches.items():
            if not native.is_stacked:
                continue
            from_python = {k: _computed(row[name]) for k, row in enumerate(rows) if row[name] is not _IN_BATCH}
            if all(native.put(k, image) for k, image in from_python.items()):
                for row, image in zip(rows, native.stacked):
                    row[name] = image
                stacks[id(rows[0][name])] = native.stacked
            else:
                for k, row in enumerate(rows):
                    if k not in from_python:
                        row[name] = native.unstacked(k)

        def stack(values: Sequence[Sample]) -> Collated:
            return stacks[id(values[0])] if id(values[0]) in stacks else self._stacker.stack(values)

        return self._source.join(rows, stack)

    def finish(self) -> Report:
        """Let go of the batch, and return what has happened since the last call."""
        report = self._runner.take_report()
        report.transforms = [type(each).__name__ for plan in self._plans.values() for each in plan.native]
        report.samples -= self._discarded
        report.python_samples += self._discarded
        if not self._plans and not report.warning and is_enabled():
            report.warning = f"native=True has no effect, because no transform can run natively ({report.reason})."
        self._batches = {}
        self._discarded = 0
        return report


def _computed(value: Sample) -> Sample:
    return value.detach() if is_pending(value) else value  # like most calls, detach computes a pending tensor


def _torch_state() -> bytes:
    return torch_state(sys.modules["torch"].default_generator)
