"""Decide which transforms run in Go, and run them there for one reader."""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Callable, Sequence
from time import perf_counter

from .._feed.calls import Ended
from .._handshake import Misfit
from . import check, stock
from .arrays import ImageRows
from .batch import NativeBatch, SampleJob
from .engine import BatchArray, Buffer, Engine, FileBytes, FileRequest, FileResult, Memory, Series, Shape, Unavailable
from .hints import Array, Json, Transform
from .interception import recording_into
from .plan import Plan, input_operations
from .report import Report, Settings, Verdict, remember
from .transforms import Translation, name_of, translate

_DIFFERS = (
    "these transforms run in Python, which is slower, because Go's results differ from theirs: %s. Your batches are right. "
    "Please report this with your versions of torchvision and Pillow. SHARDFEED_NATIVE=0 chooses Python without this warning"
)
_ENDS = (
    "the shardfeed process that runs the transforms has ended twice in a row, so Python runs them in its place, which is slower. "
    "The machine may be out of memory"
)


class NativeRunner:
    """Plans and runs the native transforms of one reader, and collects its Report. workers is their number in this rank, or 0.

    new_memory returns the memory for the results. The Go process starts when a plan needs it.
    """

    def __init__(self, settings: Settings, new_memory: Callable[[], Memory], workers: int) -> None:
        share = {"LocalRanks": settings.local_ranks, "RanksOnCores": settings.ranks_on_cores, "Readers": workers}
        self._engine = Engine(new_memory, share)
        self._settings = settings
        self._workers = workers
        self._verdicts = dict(settings.verdicts)
        self._supported: dict[str, tuple[int, str, Shape]] = {}  # by the JSON of the operations
        self._obstacle: str | None = None  # why nothing runs natively in this iteration. None if that isn't known yet.
        self._last_shape: Shape | None = None  # of all results of the last call, if they had the same
        self._last_batch: tuple[object, int] | None = None  # the arguments of note_batch
        self._report = Report()

    def begin_iteration(self) -> None:
        """Look for patches and settings again at the next plan."""
        self._obstacle = None

    def note_batch(self, epoch: object, number: int) -> bool:
        """Call begin_iteration if a batch is the first that this reader gets of an iteration, and report whether it is.

        Workers aren't told when an iteration begins. They see it by another epoch, or by a batch number that hasn't grown.
        """
        last = self._last_batch
        self._last_batch = epoch, number
        is_first = last is None or epoch != last[0] or number <= last[1]
        if is_first:
            self.begin_iteration()
        return is_first

    def obstacle(self) -> str:
        """Say why nothing runs natively in this iteration, or return "". The first answer of an iteration takes some milliseconds."""
        if self._obstacle is None:
            self._obstacle = self._find_obstacle()
        return self._obstacle

    def known_obstacle(self) -> str:
        """Return the obstacle without looking for patches."""
        return self._obstacle or self._settings.obstacle

    def any_difference(self) -> str:
        """Say how Go's results have differed in any comparison with Python, or return ""."""
        differences = (verdict.difference for verdict in self._verdicts.values() if verdict.is_compared)
        return next(filter(None, differences), "")

    def is_worker(self) -> bool:
        """Report whether the reader is a worker, whose memory the loop gets without a copy."""
        return self._workers > 0

    def plan(self, transform: Transform, upright: bool = False, only_rgb: bool = False, input_shape: Shape | None = None) -> Plan | None:
        """Divide a transform, as it is now, between Go and Python. Return None if Python must run all of it.

        upright applies the EXIF orientation. With only_rgb, Go refuses files that have another mode.
        input_shape is the shape of the input, if that is an array and not a file.
        """
        plan, reason = None, self.obstacle()
        if not reason:
            try:
                plan, reason = self._divide(translate(transform, not upright, input_shape), {"Upright": upright, "OnlyRGB": only_rgb})
            except (Unavailable, Ended) as error:
                reason = self._obstacle = self._explain(error)
        self.note(reason)
        if plan is not None:
            self._report.transforms = _names(plan.native)
        return plan

    def run(self, jobs: Sequence[SampleJob | None]) -> NativeBatch:
        """Make the samples of a batch. The caller makes those that have no job."""
        plans = {job.plan for job in jobs if job is not None}
        self._report.python_samples += sum(job is None for job in jobs)
        has_rest = any(plan.rest for plan in plans)
        in_loop = self._workers == 0
        shape = self._expected_shape(plans, has_rest)
        if shape is not None:
            return NativeBatch(jobs, self._engine.rows(len(jobs), shape), len(jobs), self._run, in_loop)
        # Go's images may be far larger than what the rest makes of them, so only a few are in memory at once.
        readers = max(1, self._workers) * self._settings.local_ranks
        group = max(4, (os.cpu_count() or 1) // readers) if has_rest else len(jobs)
        return NativeBatch(jobs, None, group, self._run, in_loop)

    def series(self, sources: Sequence[tuple[list[Json], ImageRows]], order: list[int], shape: Shape, draws: bool) -> Series:
        """Prepare the images of a batch, as Engine.series does."""
        return self._engine.series(sources, order, shape, draws)

    def run_series(self, series: Series, start: int) -> list[int]:
        """Make the images from start, until Go refuses one. Return the words that each would take from torch's generator."""
        began = perf_counter()
        try:
            drawn, why = ([], "") if self._obstacle else self._engine.run_series(series, start, sys.modules["torch"].default_generator)
        except (Unavailable, Ended) as error:
            drawn = []
            why = self._obstacle = self._explain(error)
        self._report.seconds += perf_counter() - began
        self._report.refused = why.removeprefix("images: ") or self._report.refused
        return drawn

    def buffer(self, size: int) -> Buffer:
        """Return memory that Go can see."""
        return self._engine.buffer(size)

    def pack(self, contents: Sequence[FileBytes]) -> list[Buffer]:
        """Copy some bytes to memory that Go can see."""
        return self._engine.pack(contents)

    def compute(self, deferred: Json, buffers: Sequence[Buffer]) -> list[Json] | None:
        """Compute deferred images, as Engine.compute does. Return None if Go has computed none."""
        began = perf_counter()
        try:
            return None if self._obstacle else self._engine.compute(deferred, buffers)
        except (Unavailable, Ended, ValueError) as error:
            self._obstacle = self._explain(error)
        finally:
            self._report.seconds += perf_counter() - began
        return None

    def decode_images(self, images: Sequence[FileBytes], sizes: Sequence[int]) -> tuple[list[Array | None], str]:
        """Decode images as Engine.decode_images does. Return the pixels of each, or None if it has failed, and the first error or ""."""
        try:
            arrays, errors = self._engine.decode_images(images, sizes)
        except (Unavailable, Ended, ValueError) as error:
            self._obstacle = self._explain(error)
            return [None] * len(images), self._obstacle
        return [None if error else array for array, error in zip(arrays, errors)], next(filter(None, errors), "")

    def end_batch(self) -> None:
        """Note that a batch with deferred images is complete."""
        self._engine.end_batch()

    def difference(self, key: str, names: str, compare: Callable[[], Verdict]) -> str:
        """Say how Go's results differ from those of the named functions, and warn, or return "".

        compare runs only if this reader has no Verdict for the key, of its own or from an earlier reader.
        """
        difference = self._verdict(key, compare).difference
        if not difference:
            return ""
        self._report.warning = _DIFFERS % f"{names} ({difference})"
        return f"Go's results differ from those of {names}: {difference}"

    def drop_plans(self, reason: str) -> None:
        """Note why the plans for this batch aren't used, and take their transforms out of the report."""
        self._report.transforms = []
        self.note(reason)

    def count(self, native: int, python: int) -> None:
        """Add samples to the report."""
        self._report.samples += native
        self._report.python_samples += python

    def note(self, reason: str) -> None:
        """Add to the report why something runs in Python."""
        self._report.reason = self._report.reason or reason

    def refuse(self, file: str, why: str) -> None:
        """Add to the report why a file has no job."""
        self._report.refused = f"{file}: {why}"

    def report(self) -> Report:
        """Return what has happened since the last call."""
        report, self._report = self._report, Report()
        return report

    def close(self) -> None:
        """End the Go process."""
        self._engine.close()

    def _find_obstacle(self) -> str:
        if self._settings.obstacle:
            return self._settings.obstacle
        return stock.changed() if sys.platform.startswith("linux") else "native transforms need Linux"

    def _divide(self, translation: Translation, options: Json) -> tuple[Plan | None, str]:
        """Return the plan, if there is one, and why Python runs the rest."""
        if not translation.ops:
            return None, translation.reason or "there is no transform"
        count, why, shape = self._ask(input_operations(translation.input_shape) + translation.ops)
        count = max(0, count - len(input_operations(translation.input_shape)))
        reason = translation.reason if count == len(translation.ops) else _refusal(translation, count, why)
        if all(op["Op"] == "Identity" for op in translation.ops[:count]):
            return None, reason or "the transform changes nothing"
        limit = sys.modules["PIL.Image"].MAX_IMAGE_PIXELS  # above which Pillow warns
        plan = Plan(translation, count, shape, {**options, "MaxPixels": max(1, int(min(limit, 2**62))) if limit is not None else 0})
        key = f"{[type(each) for each in plan.native]} {plan.spec['Ops']}"
        verdict = self._verdict(key, lambda: check.compare(plan, self._engine))
        plan.interleaves = verdict.interleaves
        if not verdict.is_compared:
            return None, verdict.difference
        if verdict.difference:
            return None, self.difference(key, ", ".join(_names(plan.native)), lambda: verdict)
        return plan, reason

    def _ask(self, ops: list[Json]) -> tuple[int, str, Shape]:
        key = json.dumps(ops)
        if key not in self._supported:
            try:
                remember(self._supported, key, self._engine.supported(ops))
            except ValueError as error:  # the command has another version
                remember(self._supported, key, (0, str(error), Shape("picture", 0, 0, 0)))
        return self._supported[key]

    def _verdict(self, key: str, compare: Callable[[], Verdict]) -> Verdict:
        if key not in self._verdicts:
            with recording_into(None):
                self._report.verdicts[key] = compare()
            remember(self._verdicts, key, self._report.verdicts[key])
        return self._verdicts[key]

    def _expected_shape(self, plans: set[Plan], has_rest: bool) -> Shape | None:
        """Return the shape that the results will probably have."""
        shapes = {plan.shape for plan in plans}
        if len(shapes) != 1:
            return None
        shape = shapes.pop()
        if shape.Height and shape.Width:
            return shape
        # The files of a folder often have one size.
        last = self._last_shape
        return last if last is not None and last[:2] == shape[:2] and not has_rest else None

    def _run(self, requests: list[FileRequest], rows: BatchArray | None) -> list[FileResult]:
        began, report = perf_counter(), self._report
        try:
            results = self._engine.run(requests, rows)
        except (Unavailable, Ended) as error:
            results = [FileResult(0, None, self._explain(error))] * len(requests)
        report.seconds += perf_counter() - began
        refused = [(request.file, result.error) for request, result in zip(requests, results) if result.error]
        report.samples += len(requests) - len(refused)
        report.python_samples += len(refused)
        if refused:
            file, why = refused[0]
            why = why.removeprefix("images: ")
            report.refused = f"{file}: {why}" if isinstance(file, str) else why
        shapes = {Shape.of(request.form, result.array) for request, result in zip(requests, results) if result.array is not None}
        if shapes:
            self._last_shape = shapes.pop() if len(shapes) == 1 else None
        return results

    def _explain(self, error: Exception) -> str:
        """Return the reason for an error of the Engine. Warn if it is unexpected."""
        if isinstance(error, ValueError):  # the command has another version
            return str(error)
        if isinstance(error, Ended):
            self._report.warning = _ENDS
            return "the shardfeed process has ended twice in a row"
        if isinstance(error.args[0], Misfit):
            self._report.warning = f"the transforms run in Python, which is slower: {error}"
        return f"the shardfeed process can't start: {error}"


def _refusal(translation: Translation, count: int, why: str) -> str:
    """Return Go's reason against an operation, with the name of its transform instead of its own."""
    return f"{name_of(translation.transforms[count])}: {why.removeprefix(translation.ops[count]['Op'] + ': ')}"


def _names(transforms: Sequence[Transform]) -> list[str]:
    return list(map(name_of, transforms))
