"""The samples that Go makes of one batch."""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, NamedTuple

from .._base.forks import cached_property
from .._base.hints import Sample
from .._imaging.engine import BatchArray, File, FileRequest, FileResult
from .plan import Plan, skip_draws

if TYPE_CHECKING:
    import torch

_SMALL_GROUP = 1 << 22  # bytes


class SampleJob(NamedTuple):
    """One sample to make."""

    plan: Plan
    file: File
    seed: int  # of torch's generator


class NativeBatch:
    """Go's results for the samples of one batch.

    If a job is None or Go rejects it, the caller loads that sample in Python.

    Go processes `group` samples at a time, when the first of them is requested, and the earlier results are then
    dropped. So request samples in increasing order.

    With in_loop, results are copied out of shared memory. As in PyTorch, a batch without workers must not be shared
    with forks.
    """

    def __init__(
        self,
        jobs: Sequence[SampleJob | None],
        rows: BatchArray | None,
        group: int,
        run: Callable[..., list[FileResult]],
        in_loop: bool,
    ) -> None:
        self._jobs, self._rows, self._group, self._run = jobs, rows, group, run
        self._in_loop = in_loop
        self._results: dict[int, FileResult] = {}  # of the last group, without errors
        self._end = 0  # of that group
        self._make_group()
        self.is_stacked = False  # whether all samples are tensors in the rows, and need no more transforms
        if rows is not None and rows.shape.Form != "picture" and self._results:
            is_whole = not any(job.plan.rest for job in jobs if job is not None)
            self.is_stacked = is_whole and all(result.array is None for result in self._results.values())

    @cached_property
    def stacked(self) -> torch.Tensor:
        """The tensor of all samples, if is_stacked. Rows that Go did not produce are undefined until put is called."""
        assert self._rows is not None
        tensor: torch.Tensor = sys.modules["torch"].from_numpy(self._rows.array)
        return tensor.clone() if self._in_loop else tensor

    def has(self, k: int) -> bool:
        """Report whether Go has made sample k."""
        while k >= self._end:
            self._make_group()
        return k in self._results

    def drawn(self, k: int) -> int:
        """Return the number of words that sample k has taken from torch's generator."""
        return self._results[k].drawn

    def skip(self, k: int) -> None:
        """Advance torch's generator by the words that Go has drawn for sample k."""
        skip_draws(self.drawn(k))

    def finish(self, k: int) -> Sample:
        """Return sample k after all transforms, and move the generators as they would. Seed those first."""
        job, result = self._jobs[k], self._results[k]
        assert job is not None
        self.skip(k)
        array = result.array
        if array is None:
            assert self._rows is not None
            array = self._rows.array[k].copy() if self._in_loop else self._rows.array[k]
        value = job.plan.value(array, job.file)
        for transform in job.plan.rest:
            value = transform(value)
        return value

    def unstacked(self, k: int) -> Sample:
        """Return Go's image in row k of stacked, with the class and strides that the Python transforms produce."""
        job = self._jobs[k]
        assert job is not None
        return job.plan.value(self.stacked[k].numpy(), None)

    def put(self, k: int, value: Sample) -> bool:
        """Copy an image that Python has made to row k of stacked, and report whether it fits.

        If it doesn't, the caller can't use stacked as the batch, and must collate separate images.
        """
        torch = sys.modules["torch"]
        row = self.stacked[k]
        if type(value) not in (torch.Tensor, getattr(sys.modules.get("torchvision.tv_tensors"), "Image", None)):
            return False
        if (value.dtype, value.shape, value.layout, value.device) != (
            row.dtype,
            row.shape,
            row.layout,
            row.device,
        ) or value.requires_grad:
            return False
        row.copy_(value)
        return True

    def _make_group(self) -> None:
        start = self._end
        self._end += self._group
        jobs = enumerate(self._jobs[start : self._end], start)
        requests = [
            FileRequest(job.plan.spec, job.plan.shape.Form, job.file, job.seed, k) for k, job in jobs if job is not None
        ]
        results = self._run(requests, self._rows) if requests else []
        self._results = {request.row: result for request, result in zip(requests, results) if not result.error}
        if (
            self._end < len(self._jobs)
            and sum(result.array.nbytes for result in results if result.array is not None) < _SMALL_GROUP
        ):
            self._group *= 4  # for small images, the calls would take longer than the work
