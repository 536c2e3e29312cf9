"""Decide whether to record a batch, and report what came of it."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext

from .._hints import Collated, Collator, Sample
from .._imaging.interception import Diversion, diverting, recording_into, thread
from .._imaging.report import Report, Verdict
from .._imaging.runner import NativeRunner
from .._lazy_pixels import unknown_version
from . import check, handlers
from .recording import Recording

_LONGEST_PAUSE = 32  # batches

_NO_IMAGES = "no function of Pillow or torchvision that Go can take over is called while a batch is made"
_NO_GAIN = "the images are too small, or their pixels are needed too early, for Go to be faster"


class Recorder:
    """Records the batches of one reader, and shares its NativeRunner.

    Recording costs time too. After a batch that hasn't gained from it, the recorder pauses for one batch, then for two, four
    and so on. The results are the same either way.
    """

    def __init__(self, runner: NativeRunner) -> None:
        self._runner = runner
        self._recording: Recording | None = None
        self._pause = 0  # the length of the last pause, in batches
        self._rest = 0  # batches that are left of the pause
        self._idle_reason = _NO_IMAGES
        self._lasting_obstacle = ""
        self._last = Report()  # of the last batch. Its samples are those that Go has computed, and its python_samples are all.

    def batch(self, rows: int) -> AbstractContextManager[None]:
        """Return the context in which to make a batch.

        At its end, all deferred images and tensors that are alive are computed. So drop the samples before, and keep only the batch.
        """
        if thread.recording is not None:  # a Dataset reads another loader
            reason = "the loader is read by another loader's Dataset"
        elif self._rest:
            self._rest -= 1
            reason = self._runner.known_obstacle() or self._idle_reason
        elif not hasattr(sys.modules.get("PIL.Image"), "Image"):
            reason = self._runner.known_obstacle() or _NO_IMAGES
        else:
            reason = self._runner.known_obstacle() or self._lasting_obstacle or unknown_version()
        self._last = Report(python_samples=rows, reason=reason)
        return nullcontext() if reason else self._record()

    def report(self, report: Report | None = None) -> Report:
        """Return the NativeRunner's report, with the deferred images of the last batch. Pass that report if you have taken it already."""
        report = report or self._runner.take_report()
        last, self._last = self._last, Report()
        if report.reason or not report.transforms:
            report.forced = last.forced
        if report.transforms:  # a plan has counted the samples, and says why it leaves any to Python
            return report
        rows = report.python_samples if report.samples or report.python_samples else last.python_samples
        deferred = min(last.samples, rows)
        report.samples += deferred
        report.python_samples = rows - deferred
        report.reason = report.reason or last.reason
        report.refused = report.refused or last.refused
        return report

    def begin_collating(self) -> None:
        """Say that the samples are complete. From here, the first use of a pending tensor computes all."""
        if self._recording is not None:
            self._recording.is_collating = True

    def collator(self, collate: Collator) -> Collator:
        """Return a function that calls begin_collating, and then collate."""

        def join(samples: Sample) -> Collated:
            self.begin_collating()
            return collate(samples)

        return join

    @contextmanager
    def _record(self) -> Iterator[None]:
        diversions, obstacle = _diversions()
        answer: list[str] = []  # the obstacle, once a handler has asked

        def permit() -> bool:
            if not answer:
                answer.append(self._obstacle())
            return not answer[0]

        recording = self._recording = Recording(self._runner, permit)
        try:
            with diverting(diversions), recording_into(recording):
                try:
                    yield
                except Exception:  # the Dataset may have kept something
                    recording.finish()
                    raise
                recording.finish()
        finally:
            self._recording = None
            self._runner.engine.end_batch()
            self._judge(recording, obstacle or "".join(answer))

    def _obstacle(self) -> str:
        """Say why nothing may be deferred, or return "". The first answer of an iteration takes some milliseconds."""
        runner = self._runner
        key = f"deferred images, with torchvision: {handlers.has_torchvision()}"
        with recording_into(None):
            obstacle = runner.obstacle() or runner.difference(runner.verdict(key, lambda: Verdict(check.difference(runner))), "Pillow's functions")
        return obstacle or runner.any_difference()

    def _judge(self, recording: Recording, obstacle: str) -> None:
        """After a batch, decide whether to pause, and note its statistics."""
        self._lasting_obstacle = recording.lasting_obstacle
        self._idle_reason = obstacle or self._lasting_obstacle or self._runner.known_obstacle() or (_NO_GAIN if recording.calls else _NO_IMAGES)
        self._pause = 0 if recording.cost.has_gained() else min(max(1, 2 * self._pause), _LONGEST_PAUSE)
        self._rest = self._pause
        self._last.samples = recording.sources
        self._last.reason = "" if recording.sources and not self._pause else self._idle_reason
        self._last.forced = dict(recording.forced)
        self._last.refused = recording.refused


def _diversions() -> tuple[list[Diversion], str]:
    """Return all diversions, or none and the reason."""
    try:
        diversions = handlers.diversions(handlers.has_torchvision())
    except LookupError as error:
        return [], f"{error.args[0]} is patched"
    return (diversions, "") if all(each.is_possible() for each in diversions) else ([], "a function of Pillow or torchvision is patched")
