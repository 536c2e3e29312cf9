"""Prepare Dask workers for a job: check their release, send the Dataset, and compare them with the training machine."""

from __future__ import annotations

import asyncio
import random
from collections import deque
from contextlib import closing, suppress

from . import host
from .child import Builder, Child
from .comparison import RELEASE, warning_about
from .link import Link
from .messages import Finding, Profile, RelaySettings, Reply
from .pickling import PickledSpec

_PROFILE_SECONDS = 60  # the time for the first attempt at the compared batch, including the imports
_PIECES_PER_CALL = 2  # limits the scheduler's memory while many workers receive the Dataset


class Onboarding:
    """Builds batches on workers, each of which it prepares first.

    first_task is the pool's first task, pickled. Its batch also serves to compare each worker with this machine.
    """

    def __init__(self, settings: RelaySettings, code: PickledSpec, first_task: bytes) -> None:
        self.findings: deque[Finding] = deque()  # emptied by the relay's main thread
        self._settings = settings
        self._code = code
        self._first_task = first_task
        self._compared = set(settings.compared)
        self._own_profile: asyncio.Task[Profile] | None = None

    def begin(self, link: Link) -> asyncio.Task[None]:
        """Start to prepare a worker, unless that has already begun."""
        if link.onboarding is None:
            link.onboarding = asyncio.create_task(self._prepare(link))
        return link.onboarding

    async def build(self, link: Link, task: bytes) -> Reply:
        """Build the batch of a pickled task on a worker."""
        method = Builder.build_first if task == self._first_task else Builder.build
        while True:
            onboarding = self.begin(link)
            await onboarding
            reply: Reply | None = await link.call(host.run, self._settings.job, method, task)
            if reply is not None:
                break
            if link.onboarding is onboarding:  # the worker has restarted, or has dropped the idle Dataset
                link.onboarding = None
        # A new child imports the program's modules again, and they may have been edited since the comparison.
        if warning := warning_about(link.name, Profile(reply.environment), Profile(self._settings.environment)):
            self.findings.append(Finding(link.identity, warning))
        return reply

    async def _prepare(self, link: Link) -> None:
        try:
            await self._identify(link)
            await self._send_code(link)
            if link.identity not in self._compared:
                await self._compare(link)
        except Exception:
            link.onboarding = None  # the worker's next batch tries again
            raise
        finally:
            link.health.is_responsive = True

    async def _identify(self, link: Link) -> None:
        advice = f"Install {RELEASE}, and PyTorch, on every Dask worker."
        try:
            release, host_name, link.identity = await link.call(host.identify)
        except ImportError as error:
            raise RuntimeError(f"The worker cannot import the code that builds batches ({error}). {advice}") from None
        link.name = f"{link.address} on {host_name}"
        if release != RELEASE:
            raise RuntimeError(f"The worker has {release}, which differs from the training program. {advice}")

    async def _send_code(self, link: Link) -> None:
        pieces: dict[str, bytes] = {}
        while missing := await link.call(host.store, self._settings.job, self._code.names, pieces):
            # With a random choice, ranks that share the worker rarely send the same piece.
            names = random.SystemRandom().sample(missing, min(len(missing), _PIECES_PER_CALL))
            pieces = {name: bytes(self._code.pieces[name]) for name in names}

    async def _compare(self, link: Link) -> None:
        if self._own_profile is None:
            self._own_profile = asyncio.create_task(asyncio.to_thread(self._profile_this_machine))
        while (theirs := await self._profile_worker(link)) is None:
            await self._send_code(link)
        self.findings.append(Finding(link.identity, warning_about(link.name, theirs, await self._own_profile)))
        self._compared.add(link.identity)

    async def _profile_worker(self, link: Link) -> Profile | None:
        """Build the first batch on a worker. All its batches wait for this one, so start again if it hangs."""
        seconds = _PROFILE_SECONDS
        while True:
            with suppress(asyncio.TimeoutError):
                call = link.call(host.run, self._settings.job, Builder.profile, self._first_task)
                profile: Profile | None = await asyncio.wait_for(call, seconds)
                return profile
            seconds *= 2

    def _profile_this_machine(self) -> Profile:
        """Build the first batch as a local worker would. This uses a child, so that a crash spares the relay."""
        settings = self._settings
        profile = Profile(settings.environment)
        with closing(Child(Builder((settings.spec, settings.num_workers)))) as child, suppress(RuntimeError):
            profile = child.call(Builder.profile, self._first_task)
        return profile
