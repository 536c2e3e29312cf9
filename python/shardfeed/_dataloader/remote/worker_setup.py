"""Prepare Dask workers for a job: check their release, send the Dataset, and compare them with the training machine."""

import asyncio
import random
from collections import deque
from contextlib import closing, suppress

from . import host
from .child import Builder, Child
from .comparison import mismatch_warning
from .dask_worker import DaskWorker
from .messages import CheckResult, Fingerprint, RelaySettings, Reply
from .pickling import PickledSpec
from ..._running.release import BUILD, RELEASE

_FINGERPRINT_SECONDS = 60  # the initial timeout for building the comparison batch, including imports
_CHUNKS_PER_CALL = 2  # limits the scheduler's memory while many workers receive the Dataset


class WorkerSetup:
    """Sets up each Dask worker on first use, and then builds batches on it.

    first_task is the pool's first task, pickled. Its batch also serves to compare each worker with this machine.
    """

    def __init__(self, settings: RelaySettings, pickled_spec: PickledSpec, first_task: bytes) -> None:
        self.check_results: deque[CheckResult] = deque()  # emptied by the relay's main thread
        self._settings = settings
        self._pickled_spec = pickled_spec
        self._first_task = first_task
        self._compared = set(settings.compared)
        self._local_fingerprint: asyncio.Task[Fingerprint] | None = None

    def begin(self, worker: DaskWorker) -> asyncio.Task[None]:
        """Start setting up a Dask worker in the background, unless already started, and return the setup task."""
        if worker.setup is None:
            worker.setup = asyncio.create_task(self._prepare(worker))
        return worker.setup

    async def build(self, worker: DaskWorker, task: bytes) -> Reply:
        """Run a pickled task on `worker`, setting the worker up first if necessary, and return the serialized batch."""
        method = Builder.build_first if task == self._first_task else Builder.build
        while True:
            setup = self.begin(worker)
            await setup
            reply: Reply | None = await worker.call(host.run, self._settings.job, method, task)
            if reply is not None:
                break
            if worker.setup is setup:  # the worker has restarted, or has dropped the idle Dataset
                worker.setup = None
        # A new child imports the program's modules again, and they may have been edited since the comparison.
        remote, local = Fingerprint(reply.environment), Fingerprint(self._settings.environment)
        if warning := mismatch_warning(worker.name, remote, local):
            self.check_results.append(CheckResult(worker.identity, warning))
        return reply

    async def _prepare(self, worker: DaskWorker) -> None:
        try:
            await self._identify(worker)
            await self._send_spec(worker)
            if worker.identity not in self._compared:
                await self._compare(worker)
        except Exception:
            worker.setup = None  # the worker's next batch tries again
            raise
        finally:
            worker.health.is_responsive = True

    async def _identify(self, worker: DaskWorker) -> None:
        """Check the worker's release. This must be the first call, since another build may not unpickle the others."""
        advice = f"Install {RELEASE}, and PyTorch, on every Dask worker, and then restart the workers."
        try:
            release, host_name, worker.identity = await worker.call(host.identify)
        except (ImportError, AttributeError) as error:
            raise RuntimeError(
                f"The worker cannot import the code that builds batches ({error}). It lacks a package, or has another "
                f"build of shardfeed. {advice}"
            ) from None
        worker.name = f"{worker.address} on {host_name}"
        if release != RELEASE:
            difference = "version of Python" if release.endswith(BUILD) else "build of shardfeed"
            raise RuntimeError(
                f"The worker has {release}, which is a different {difference} from the training program's. {advice}"
            )

    async def _send_spec(self, worker: DaskWorker) -> None:
        chunks: dict[str, bytes] = {}
        while missing := await worker.call(host.store, self._settings.job, self._pickled_spec.hashes, chunks):
            # With a random choice, ranks that share the worker rarely send the same chunk.
            hashes = random.SystemRandom().sample(missing, min(len(missing), _CHUNKS_PER_CALL))
            chunks = {digest: bytes(self._pickled_spec.chunks[digest]) for digest in hashes}

    async def _compare(self, worker: DaskWorker) -> None:
        if self._local_fingerprint is None:
            self._local_fingerprint = asyncio.create_task(asyncio.to_thread(self._fingerprint_this_machine))
        while (remote := await self._fingerprint_worker(worker)) is None:
            await self._send_spec(worker)
        self.check_results.append(
            CheckResult(worker.identity, mismatch_warning(worker.name, remote, await self._local_fingerprint))
        )
        self._compared.add(worker.identity)

    async def _fingerprint_worker(self, worker: DaskWorker) -> Fingerprint | None:
        """Build the first batch on `worker`, and return its fingerprint, or None if the worker lacks the Dataset.

        The worker's other batches wait for this one, so it is retried if it hangs.
        """
        seconds = _FINGERPRINT_SECONDS
        while True:
            with suppress(asyncio.TimeoutError):
                call = worker.call(host.run, self._settings.job, Builder.fingerprint, self._first_task)
                fingerprint: Fingerprint | None = await asyncio.wait_for(call, seconds)
                return fingerprint
            seconds *= 2

    def _fingerprint_this_machine(self) -> Fingerprint:
        """Build the first batch locally and return its fingerprint. A child process is used to isolate crashes."""
        settings = self._settings
        fingerprint = Fingerprint(settings.environment)
        with closing(Child(Builder((settings.spec, settings.num_workers)))) as child, suppress(RuntimeError):
            fingerprint = child.call(Builder.fingerprint, self._first_task)
        return fingerprint
