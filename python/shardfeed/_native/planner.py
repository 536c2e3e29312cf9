"""Decide which transforms run in Go, and run them there for one reader."""

import json
import os
import sys
from collections.abc import Sequence
from time import perf_counter

from .._base.hints import Json, Transform
from .._feed.calls import Ended
from .._imaging import NativeRunner
from .._imaging.engine import BatchArray, FileRequest, FileResult, Series, Shape, Unavailable
from .._imaging.report import add_to_cache
from . import check, loaders, rounding
from .batch import NativeBatch, SampleJob
from .loaders import TensorLoader
from .plan import Plan, input_operations
from .transforms import Translation, name_of, translate


class Planner:
    """Decides which torchvision transforms can run in Go, runs them, and adds statistics to runner.report."""

    def __init__(self, runner: NativeRunner) -> None:
        self.runner = runner
        self._engine = runner.engine
        self._supported: dict[str, tuple[int, str, Shape]] = {}  # Go's answers, keyed by the operations as JSON
        self._last_shape: Shape | None = None  # the shape of the last call's results, if all had the same shape

    def plan(
        self,
        transform: Transform,
        upright: bool = False,
        only_rgb: bool = False,
        input_shape: Shape | None = None,
        loader: TensorLoader | None = None,
    ) -> Plan | None:
        """Split transform, in its current state, between Go and Python. Return None if nothing can run in Go.

        If upright is true, Go applies the EXIF orientation. If only_rgb is true, Go rejects files in other modes.
        input_shape is given if the inputs are arrays rather than files. loader is given if the files are decoded
        by torchvision rather than Pillow.
        """
        plan, reason = None, self.runner.obstacle()
        options = {"Upright": upright, "OnlyRGB": only_rgb}
        if loader is not None:
            reason = reason or loaders.find_patch() or check.try_loader(loader)
            options.update(OnlyJPEG=True, OnlyRGB=loader.keeps_gray)
        if not reason:
            try:
                plan, reason = self._make_plan(
                    translate(transform, not upright, input_shape, loader is not None), options, loader
                )
            except (Unavailable, Ended) as error:
                reason = self.runner.disable_after_error(error)
        self.runner.note(reason)
        if plan is not None:
            self.runner.report.transforms = _names(plan.native)
        return plan

    def run(self, jobs: Sequence[SampleJob | None]) -> NativeBatch:
        """Decode and transform a batch in Go. The caller must load any sample whose job is None."""
        plans = {job.plan for job in jobs if job is not None}
        self.runner.count(0, sum(job is None for job in jobs))
        has_python_transforms = any(plan.rest for plan in plans)
        in_main_process = not self.runner.is_worker()
        shape = self._expected_shape(plans, has_python_transforms)
        if shape is not None:
            return NativeBatch(jobs, self._engine.rows(len(jobs), shape), len(jobs), self._run, in_main_process)
        # Go's images may be far larger than the output of the remaining transforms, so keep only a few in memory.
        group_size = max(4, (os.cpu_count() or 1) // self.runner.readers) if has_python_transforms else len(jobs)
        return NativeBatch(jobs, None, group_size, self._run, in_main_process)

    def run_series(self, series: Series, start: int) -> list[int]:
        """Transform the images in series from index start, until Go rejects one.

        Return the number of 32-bit words that each completed image would consume from torch's random number
        generator.
        """
        if self.runner.known_obstacle():
            return []
        start_time, report = perf_counter(), self.runner.report
        try:
            drawn, why = self._engine.run_series(series, start, sys.modules["torch"].default_generator)
        except (Unavailable, Ended) as error:
            drawn = []
            why = self.runner.disable_after_error(error)
        report.seconds += perf_counter() - start_time
        report.refused = why.removeprefix("images: ") or report.refused
        return drawn

    def drop_plans(self, reason: str) -> None:
        """Record that this batch falls back to Python for reason, and clear the report's native transforms."""
        self.runner.report.transforms = []
        self.runner.note(reason)

    def refuse(self, file: str, reason: str) -> None:
        """Record in the report that file is loaded in Python instead of Go, and why."""
        self.runner.report.refused = f"{file}: {reason}"

    def _make_plan(
        self, translation: Translation, options: Json, loader: TensorLoader | None
    ) -> tuple[Plan | None, str]:
        """Split the translated transforms into a prefix that runs in Go and a remainder that runs in Python.

        Return the Plan (None if nothing can run in Go), and the reason why the remainder needs Python.
        """
        if not translation.ops:
            return None, translation.reason or "there is no transform"
        leading = input_operations(translation.input_shape, loader)
        count, why, shape = self._check_support_cached(leading + translation.ops)
        count = max(0, count - len(leading))
        reason = translation.reason if count == len(translation.ops) else _describe_rejection(translation, count, why)
        matching, why = rounding.count_matching_ops(
            self.runner, translation.ops[:count], translation.input_shape is None, loader
        )
        if matching < count:
            count = matching
            reason = f"{name_of(translation.transforms[count])}: {why}"
            _, _, shape = self._check_support_cached(leading + translation.ops[:count])
        if all(op["Op"] == "Identity" for op in translation.ops[:count]):
            return None, reason or "the transform is a no-op"
        limit = sys.modules["PIL.Image"].MAX_IMAGE_PIXELS  # Pillow warns about larger images
        plan = Plan(
            translation,
            count,
            shape,
            {**options, "MaxPixels": max(1, int(min(limit, 2**62))) if limit is not None else 0},
            loader,
        )
        key = f"{[type(each) for each in plan.native]} {plan.spec['Ops']} {loader and loader.name}"
        verdict = self.runner.verdict(key, lambda: check.compare(plan, self._engine))
        plan.interleaves = verdict.interleaves
        if not verdict.is_compared:
            return None, verdict.difference
        if verdict.difference:
            return None, self.runner.difference(verdict, ", ".join(_names(plan.native)))
        return plan, reason

    def _check_support_cached(self, ops: list[Json]) -> tuple[int, str, Shape]:
        key = json.dumps(ops)
        if key not in self._supported:
            try:
                add_to_cache(self._supported, key, self._engine.check_support(ops))
            except ValueError as error:  # the shardfeed executable is a different version
                add_to_cache(self._supported, key, (0, str(error), Shape("picture", 0, 0, 0)))
        return self._supported[key]

    def _expected_shape(self, plans: set[Plan], has_python_transforms: bool) -> Shape | None:
        """Predict the common shape of Go's output images for a batch, or return None if that is not possible."""
        shapes = {plan.shape for plan in plans}
        if len(shapes) != 1:
            return None
        shape = shapes.pop()
        if shape.Height and shape.Width:
            return shape
        # The images in a folder often all have the same size.
        last = self._last_shape
        return last if last is not None and last[:2] == shape[:2] and not has_python_transforms else None

    def _run(self, requests: list[FileRequest], rows: BatchArray | None) -> list[FileResult]:
        start_time, report = perf_counter(), self.runner.report
        try:
            results = self._engine.run(requests, rows)
        except (Unavailable, Ended) as error:
            results = [FileResult(0, None, self.runner.describe_error(error))] * len(requests)
        report.seconds += perf_counter() - start_time
        refused = [(request.file, result.error) for request, result in zip(requests, results) if result.error]
        report.samples += len(requests) - len(refused)
        report.python_samples += len(refused)
        if refused:
            file, why = refused[0]
            why = why.removeprefix("images: ")
            report.refused = f"{file}: {why}" if isinstance(file, str) else why
        shapes = {
            Shape.of(request.form, result.array)
            for request, result in zip(requests, results)
            if result.array is not None
        }
        if shapes:
            self._last_shape = shapes.pop() if len(shapes) == 1 else None
        return results


def _describe_rejection(translation: Translation, index: int, reason: str) -> str:
    """Reword Go's reason for rejecting the operation at index, so that it names the Python transform."""
    return f"{name_of(translation.transforms[index])}: {reason.removeprefix(translation.ops[index]['Op'] + ': ')}"


def _names(transforms: Sequence[Transform]) -> list[str]:
    return list(map(name_of, transforms))
