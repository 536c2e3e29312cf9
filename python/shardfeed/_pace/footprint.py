"""Track the private memory of a loader's workers, and suggest shardfeed.shared if it has grown large."""

from collections.abc import Callable
from functools import cache

from .memory import SMALL_WORKER_BYTES


class WorkerMemoryStats:
    """Tracks the private memory that each worker last reported. The values remain available after the workers exit."""

    def __init__(self) -> None:
        self._bytes_by_worker: dict[int, int] = {}
        self._peak_bytes = 0  # the peak memory of any single worker so far, or 0 if all have stayed small
        self._describe_containers: Callable[[], str] = lambda: ""

    def begin(self, describe_containers: Callable[[], str]) -> None:
        """Reset the per-worker statistics for a new worker pool.

        `describe_containers` returns a description of the Dataset's largest lists and dicts. It is called at most once.
        """
        self._bytes_by_worker = {}
        self._describe_containers = cache(describe_containers)

    def record(self, worker: int, private_bytes: int, bytes_for_batches: int = 0) -> None:
        """Record that `worker` uses `private_bytes` of memory.

        Batches account for up to `bytes_for_batches` of that, so only the rest counts as a sign of excessive memory
        use.
        """
        self._bytes_by_worker[worker] = private_bytes
        if private_bytes - bytes_for_batches > SMALL_WORKER_BYTES:
            self._peak_bytes = max(self._peak_bytes, private_bytes)

    def total_bytes(self) -> int:
        return sum(self._bytes_by_worker.values())

    def advice(self) -> str:
        """Suggest shardfeed.shared() if a worker used a lot of memory and the Dataset has a large list or dict.

        Return "" otherwise.
        """
        containers = self._describe_containers() if self._peak_bytes else ""
        if not containers:
            return ""
        return (
            f"\nA worker has used {self._peak_bytes >> 20} MiB of private memory. One possible cause is that workers "
            f"copy the Python lists and dicts that they read. Largest in the Dataset: {containers}. To keep only one "
            "copy, wrap each container of these items in shardfeed.shared(), after your last edit to them."
        )
