"""Access the samples of one batch that Go has decoded and transformed."""

import sys
from collections.abc import Callable, Sequence
from functools import cached_property
from typing import TYPE_CHECKING, NamedTuple

from .._base.hints import Sample
from .._imaging.engine import BatchArray, File, FileRequest, FileResult
from .plan import Plan, skip_draws

if TYPE_CHECKING:
    import torch

_SMALL_GROUP_BYTES = 1 << 22  # the group size grows while a group's results are smaller than this


class SampleJob(NamedTuple):
    """The inputs that Go needs to decode and transform one sample."""

    plan: Plan
    file: File
    seed: int  # the sample's seed for torch's random number generator


class NativeBatch:
    """Go's results for the samples of one batch.

    If a job is None or Go rejects it, the caller loads that sample in Python.

    Go processes group_size samples at a time, when the first of them is requested, and the earlier results are
    then dropped. So request samples in increasing order.

    If in_main_process is true, results are copied out of shared memory. As in PyTorch, a batch loaded without
    workers must not be shared with forked processes.
    """

    def __init__(
        self,
        jobs: Sequence[SampleJob | None],
        rows: BatchArray | None,
        group_size: int,
        run: Callable[..., list[FileResult]],
        in_main_process: bool,
    ) -> None:
        self._jobs, self._rows, self._group_size, self._run = jobs, rows, group_size, run
        self._in_main_process = in_main_process
        self._results: dict[int, FileResult] = {}  # the latest group's successful results, by sample index
        self._end = 0  # the index just past the latest group
        self._process_next_group()
        self.is_stacked = False  # whether Go's results are all fully transformed tensors in the batch array
        if rows is not None and rows.shape.Form != "picture" and self._results:
            is_fully_native = not any(job.plan.rest for job in jobs if job is not None)
            self.is_stacked = is_fully_native and all(result.array is None for result in self._results.values())

    @cached_property
    def stacked(self) -> torch.Tensor:
        """The batch as a single tensor. Valid only if is_stacked is true.

        Rows that Go did not produce are undefined until put is called.
        """
        assert self._rows is not None
        tensor: torch.Tensor = sys.modules["torch"].from_numpy(self._rows.array)
        return tensor.clone() if self._in_main_process else tensor

    def has(self, k: int) -> bool:
        """Return whether Go produced sample k successfully, processing more samples first if necessary."""
        while k >= self._end:
            self._process_next_group()
        return k in self._results

    def drawn(self, k: int) -> int:
        """Return the number of 32-bit random words that Go consumed while transforming sample k."""
        return self._results[k].drawn

    def skip(self, k: int) -> None:
        """Advance torch's random number generator past the numbers that Go consumed for sample k."""
        skip_draws(self.drawn(k))

    def finish(self, k: int) -> Sample:
        """Apply the remaining Python transforms to Go's result for sample k, and return the sample.

        The caller must seed the random number generators first. They advance as if all transforms had run in
        Python.
        """
        job, result = self._jobs[k], self._results[k]
        assert job is not None
        self.skip(k)
        array = result.array
        if array is None:
            assert self._rows is not None
            array = self._rows.array[k].copy() if self._in_main_process else self._rows.array[k]
        value = job.plan.value(array, job.file)
        for transform in job.plan.rest:
            value = transform(value)
        return value

    def unstacked(self, k: int) -> Sample:
        """Return row k of the batch tensor, with the class and strides that the Python transforms produce."""
        job = self._jobs[k]
        assert job is not None
        return job.plan.value(self.stacked[k].numpy(), None)

    def put(self, k: int, value: Sample) -> bool:
        """Copy value, an image loaded in Python, into row k of the batch tensor, and return True.

        Return False if value is incompatible, for example in shape or dtype. The caller must then collate the
        images individually instead of using the batch tensor.
        """
        torch = sys.modules["torch"]
        row = self.stacked[k]
        if type(value) not in (torch.Tensor, getattr(sys.modules.get("torchvision.tv_tensors"), "Image", None)):
            return False
        actual = value.dtype, value.shape, value.layout, value.device
        expected = row.dtype, row.shape, row.layout, row.device
        if actual != expected or value.requires_grad:
            return False
        row.copy_(value)
        return True

    def _process_next_group(self) -> None:
        start = self._end
        self._end += self._group_size
        jobs = enumerate(self._jobs[start : self._end], start)
        requests = [
            FileRequest(job.plan.spec, job.plan.shape.Form, job.file, job.seed, k) for k, job in jobs if job is not None
        ]
        results = self._run(requests, self._rows) if requests else []
        self._results = {request.row: result for request, result in zip(requests, results) if not result.error}
        if (
            self._end < len(self._jobs)
            and sum(result.array.nbytes for result in results if result.array is not None) < _SMALL_GROUP_BYTES
        ):
            self._group_size *= 4  # for small images, the per-call overhead would dominate
