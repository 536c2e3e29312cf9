"""Keep a Go process for the current rank, and take batches or steps from it.

The process holds nothing that can't be restored. If it dies, or the rank changes, the Reader starts another. It sends
that one the cursor in Reader.adopted, which has the lanes and stages of a resumed run, and the latest bookmarks.
"""

from __future__ import annotations

import itertools
import re
import weakref
from collections import deque
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import closing, suppress
from functools import partial
from typing import TYPE_CHECKING, Any

from .._batches.batch import Batch
from .._batches.step import Step, row_numbers, slots
from .._data.bad_rows import ALL
from .._data.source import Source
from .._feed.calls import Calls, WorkerEnded
from .._feed.layout import Layout
from .._feed.process import FORKED, Feed
from .._feed.process import Stream as BatchQueue
from .._random.seeds import ThreadWarning
from .._running.lifetime import Lifetime
from .._running.ranks import Place, Ranks, local_ranks, ranks_on_my_cores
from .._transforms.jobs import TransformSpec
from .._workers.errors import Failure
from .bookmarks import Bookmarks, as_own
from .starting import Workers
from .states import Order
from .transforming import InLoop, InWorkers

if TYPE_CHECKING:
    from numpy.typing import NDArray

_NO_END = 2**62

_CUDA_IN_FORK = re.compile("CUDA in forked subprocess|CUDA error: initialization error")
_NO_CUDA = " CUDA cannot be used in a forked worker. Pass num_workers=0 to run your code in the main process."


class Reader:
    """The Go process of a Loader. A copy starts its own. place is the rank and world size that the process was opened for."""

    table: dict[str, Any]  # the process's description of the data: see Go's feed.Table
    adopted: dict[str, Any] | None = None  # a cursor with the lanes and stages that a new process has to take over
    _bookmarks: Bookmarks | None = None  # is set if the data has streams
    _is_new = True  # whether the process has had no iteration over Streams
    _in_loop: Sequence[InLoop] = ()  # for each process, if the transforms of streams have no workers

    def __init__(self, source: Source, request: dict[str, Any], ranks: Ranks, tensors: bool, timeout: float) -> None:
        self.source, self.request, self.ranks, self.tensors = source, request, ranks, tensors
        self.place = ranks.find()
        self.feed: Feed | None = None
        self._timeout = timeout
        self._ahead: tuple[BatchQueue, int] | None = None  # a queue that is reading ahead, and its next epoch
        self._read = False
        self.lifetime = Lifetime("Loader")
        self.thread_warning = ThreadWarning()

    def __getstate__(self) -> dict[str, object]:
        copies = {"source": self.source.for_copy(), "_bookmarks": self._bookmarks and self._bookmarks.copy()}
        state = {
            **vars(self),
            **copies,
            "feed": None,
            "_ahead": None,
            "_read": False,
            "_close": None,
            "_layout": None,
            "_in_loop": (),
        }
        del state["lifetime"], state["thread_warning"]
        return state

    def __setstate__(self, state: dict[str, object]) -> None:
        vars(self).update(state, lifetime=Lifetime("Loader"), thread_warning=ThreadWarning())

    def locate(self) -> None:
        """Look up the rank. Start a process if there is none, or if the rank or the length of the user's Dataset has changed."""
        if self.lifetime.closed:
            return
        before, self.place = self.place, self.ranks.find()
        if self.feed is not None:
            if self.place[:2] == before[:2] and (self.source.files or len(self.source.data) == self.table["rows"]):
                return
            if not self.source.files and len(self.source.data) != self.table["rows"]:
                self.adopted = None
            self._end_ahead()
            if not self.feed.streams:  # an iteration that has begun keeps its process
                self._close()
            self.feed = None
        self._open()

    def calls(self) -> Calls:
        """Return a socket for calls."""
        return self.running().calls()

    def resume(self, cursor: dict[str, Any]) -> tuple[int, int]:
        """Ask Go for the epoch and batch at which a cursor goes on. The process takes over the cursor's lanes and stages."""
        resumed = self.calls().call({"Resume": cursor})
        epoch, skip, order = resumed["Epoch"], resumed["Skip"], resumed["Order"]
        if order != self.table["order"]:
            self._end_ahead()
            self.table["order"] = order
        if self._bookmarks is not None:
            self._bookmarks.load(cursor.get("bookmarks", ""), epoch, skip)
            cursor = {**cursor, "bookmarks": as_own(cursor.get("bookmarks", ""))}
        if self.table["endless"]:
            self.adopted = {**cursor, "order": order, "global": self.global_batch(), "epoch": epoch, "step": skip}
        elif resumed["Recorded"]:  # the start of a later epoch fits any number of ranks
            self.adopted = {**cursor, "order": order, "global": self.global_batch(), "epoch": epoch + 1, "step": 0}
        else:
            self.adopted = None
        return epoch, skip

    def parse_order(self, text: object) -> Order:
        """Ask Go for the parts of a state's order."""
        fields = self.calls().call({"ParseOrder": str(text)})
        return Order(**{name.lower(): value for name, value in fields.items()})

    def bookmarks(self, epoch: int, batch: int) -> str:
        """Return the bookmarks of the streams for the state whose next batch is this one. It never fails."""
        if self._bookmarks is None:
            return ""
        known = (
            self._bookmarks.known(epoch, batch) if self._is_new else ""
        )  # a new process lacks the counts of the last one
        return known or self._bookmarks.ask(self.feed, epoch, batch)

    def give(self, step: Step) -> None:
        """Note that the loop gets a step, which the counts of streams then include."""
        if self._bookmarks is not None:
            self._bookmarks.give(self.feed, step.epoch, step.number)

    def begin(self, epoch: int, skip: int, workers: Workers) -> None:
        """Prepare an iteration over Streams: tell Go where it starts, start the workers of the transforms, and learn their columns."""
        feed = self.ready()
        if self._bookmarks is not None and self._is_new and (known := self._bookmarks.for_new_process(epoch, skip)):
            settings = {
                "global": self.global_batch(),
                "order": self.table["order"],
                "seed": self.request["Seed"],
                "tail": self.request["Tail"],
            }
            settings["epoch"], settings["step"] = self._bookmarks.limit(epoch, skip)
            with suppress(
                ValueError
            ):  # bookmarks only save work, and an iteration may begin at a position that can't be resumed
                feed.calls().call({"Resume": {**settings, "bookmarks": known}})
        self._is_new = False
        feed.calls().call({"Seek": {"Epoch": epoch, "Index": skip}})
        if not self.source.transforms:
            return
        self._start_workers(feed, epoch, workers)
        try:
            feed.describe()
        except (Failure, WorkerEnded) as error:
            errors = [explained(error, feed)]
        else:
            self._lay_out()
            return
        raise errors.pop()  # outside the handler, so that it has no context

    def _start_workers(self, feed: Feed, epoch: int, workers: Workers) -> None:
        """Start the workers of the transforms, unless they run already or the loop does their work."""
        earlier = feed.workers
        running = earlier is not None and earlier.are_running()
        if feed.in_loop() is not None or (running and workers.persistent):
            return
        if not running:
            self._end_ahead()  # reading ahead has failed with the workers
        source = self.source
        spec = TransformSpec(
            source.transforms, self.request["Seed"], epoch, self.place.rank, self.tensors, workers.init, source.dataset
        )
        feed.workers = None
        try:
            if workers.are_wanted() and not self._in_loop:
                feed.workers = InWorkers.start(spec, workers, feed)
        finally:
            if earlier is not None:
                earlier.close()
        if feed.workers is None:
            self._in_loop = [
                *(each for each in self._in_loop if each.is_needed()),
                InLoop(source.transforms, feed, self.thread_warning),
            ]

    @property
    def timeout(self) -> float:
        """The Loader's timeout in seconds, or 0."""
        return self._timeout

    def global_batch(self) -> int:
        """Return the number of samples that all ranks together read in an optimizer step."""
        return int(self.request["BatchSize"] * self.place.world_size * self.accumulation())

    def accumulation(self) -> int:
        """Return the number of batches in an optimizer step."""
        return int(self.request.get("Accumulation", 1))

    def _end_ahead(self) -> None:
        """Stop reading ahead into the next epoch."""
        if self._ahead is not None and self.feed is not None:
            self.feed.end(self._ahead[0])
        self._ahead = None

    def ready(self) -> Feed:
        """Return the process for an iteration. A fork may start its own only if its parent hasn't read from this Loader."""
        if self.feed is not None and self.feed.forked:
            if self._read:
                raise RuntimeError(FORKED % self.feed.pid)
            self.feed = None
        self._read = True
        return self.running()

    def batches(self, epoch: int, skip: int, go_on: bool) -> Generator[tuple[Step, Batch], None, None]:
        """Yield the batches of an epoch without the first skip. With go_on, read ahead into the next epoch."""
        end = self.table["batches"]
        if skip >= end:
            return
        feed, queue = self.ready(), None
        if go_on and self._ahead is not None:
            (queue, expected), self._ahead = self._ahead, None
            if (epoch, skip) != (expected, 0):
                feed.end(queue)
                queue = None
        go_on = go_on and skip == 0  # after a resume, the next epoch would download finished shards
        queue = queue or feed.start(epoch, skip, _NO_END if go_on else epoch + 1)
        make, take, new, none = self._layout.batch, feed.take, tuple.__new__, range(0)
        if self._bookmarks is not None:
            take = partial(self._take_of_streams, feed, self._bookmarks, epoch, itertools.count(skip))
        order = self.table["order"]  # a state that is loaded meanwhile may change it
        try:
            for number in range(skip, end):
                batch = make(*take(queue))
                batch.epoch, batch.index = epoch, number
                samples, origins, last = batch._samples, batch._origins, number == end - 1
                fields = epoch, number, samples, batch.padded, last, none, "", None, None, origins, batch.dropped
                yield new(Step, fields), batch  # faster than Step()
                del batch  # so that its memory is used again
            if go_on and self._ahead is None and self.feed is feed and self.table["order"] == order:
                self._ahead, queue = (queue, epoch + 1), None
        finally:
            if queue is not None:
                feed.end(queue)

    def _take_of_streams(
        self, feed: Feed, bookmarks: Bookmarks, epoch: int, numbers: Iterator[int], queue: BatchQueue
    ) -> tuple[object, tuple[int, ...], bool]:
        """Do what feed.take does, for data with Streams. Also keep recent bookmarks, and explain a failed transform."""
        bookmarks.follow(feed, epoch, next(numbers))
        try:
            return feed.take(queue)
        except (Failure, WorkerEnded) as error:
            errors = [explained(error, feed)]
        raise errors.pop()  # outside the handler, so that it has no context

    def has_batch(self) -> bool:
        """Report whether the next batch can be had without waiting."""
        return self.feed is not None and self.feed.has_batch()

    def steps(self, epoch: int, skip: int, go_on: bool) -> Iterator[Step]:
        """Yield the steps of Go's sampler, with the global position of each sample."""
        place = self.place
        with closing(self.batches(epoch, skip, go_on)) as batches:
            for step, batch in batches:
                samples = step.samples.tolist()
                if self.table["buckets"] or self.table["streams"]:
                    positions: Sequence[int] = self._by_sample(step.number // self.accumulation(), samples)
                else:
                    positions = self._positions(step, place)
                sources = batch.sources if batch.sources is None else batch.sources.tolist()
                yield Step(epoch, step.number, samples, step.padded, step.last, positions, "", sources)

    def _positions(self, step: Step, place: Place) -> range:
        """Return the positions of a batch's samples in the epoch, which seed them. The range may be longer than the batch."""
        rank, world, _ = place
        size = self.request["BatchSize"] * world * self.accumulation()
        number, part = divmod(step.number, self.accumulation())
        first = number * size
        rows = min(size, self.table["rows"] - first)
        own = slots(rows, rank, world) if self.table["slots"] else range(rank, rows, world)
        before = part * self.request["BatchSize"]
        if part and not step.padded:  # an earlier batch of a short step may have left a row for this one
            before = min(before, len(own) - len(step.samples))
        return range(first + own.start, first + size + 1, own.step)[before:]

    def resolved(self, steps: Iterator[Step]) -> Iterator[Step]:
        """Check the steps of the user's sampler. Have Go replace buckets by their rows, and add each row's source."""
        for step in self.checked(steps):
            if self.request["OwnSampler"] and (self.table["sources"] or self.table["buckets"]):
                samples, sources = self.calls().resolve(step.samples)
                positions = self._by_sample(step.number, samples) if self.table["buckets"] else step.positions
                step = step._replace(samples=samples, positions=positions, sources=sources)
            yield step

    def with_replacements(self, step: Step, samples: list[Any]) -> Step:
        """Return a step in which other samples replace bad ones. Look up the sources again, since a replacement may have another."""
        if step.sources is not None and not self.table["buckets"]:
            step = step._replace(sources=self.calls().resolve(samples)[1] if samples else [])
        return step._replace(samples=samples)

    def _by_sample(self, step: int, samples: list[int]) -> list[int]:
        """Return numbers that seed the rows of buckets or Streams. Unlike positions in a batch, they don't depend on the rank."""
        return [step * self.table["samples"] + sample for sample in samples]

    def checked(self, steps: Iterator[Step]) -> Iterator[Step]:
        """Check the indices of the user's sampler, if Go is to read them."""
        if not (self.source.files and self.request["OwnSampler"]):
            return steps
        return (step._replace(samples=row_numbers(step.samples, self.table["rows"])) for step in steps)

    def batches_of(self, steps: Iterator[Step], epoch: int, skip: int) -> Generator[tuple[Step, Batch], None, None]:
        """Yield the batches for the steps of the user's sampler."""
        feed, steps = self.ready(), self.checked(steps)
        queue = feed.start(epoch, skip, epoch + 1)
        waiting: deque[Step] = deque()
        try:
            while True:
                for step in itertools.islice(steps, self.table["prefetch"] + 1 - len(waiting)):
                    feed.add_step(queue, step.samples)
                    waiting.append(step)
                if not waiting:
                    return
                step = waiting.popleft()
                if self.source.skip_bad and feed.asks(queue, step.number):
                    feed.allow(queue, ALL if step.allowed is None else step.allowed.found().rows)
                batch = self._layout.batch(*feed.take(queue))
                batch.epoch, batch.index = epoch, step.number
                yield step._replace(samples=batch._samples, origins=batch._origins, dropped=batch.dropped), batch
                del batch
        finally:
            feed.end(queue)

    def running(self) -> Feed:
        """Return the process, or a new one if it has ended."""
        self.lifetime.check()
        if self.feed is not None and not self.feed.forked and not self.feed.alive():
            self._close()
            self.feed = None
        return self.feed or self._open()

    def _open(self) -> Feed:
        """Start a process for the current rank, and give it the lanes and stages that the last one had."""
        self.request = {
            **self.request,
            "Rank": self.place.rank,
            "World": self.place.world_size,
            "LocalRanks": local_ranks(),
        }
        self.request["RanksOnCores"] = ranks_on_my_cores(self.request["LocalRanks"])
        files = self.source.files
        feed = Feed(
            {**self.source.request(), **self.request},
            files.folder if files else "",
            self._timeout,
            files.warned if files else None,
        )
        if files:
            files.remember(iter(feed.table.pop("snapshots")))
        self.feed, self.table, self._ahead = feed, feed.table, None
        self._close = weakref.finalize(self, feed.close)
        self.lifetime.own(feed, _end, lambda each: each.process.kill())
        self.lifetime.own(self, Reader._forget_transforms)
        self._is_new = True
        if feed.table["streams"] and self._bookmarks is None:
            self._bookmarks = Bookmarks()
        self._lay_out()
        if self.adopted is not None:
            self.table["order"] = feed.calls().call({"Resume": self.adopted})["Order"]
        return feed

    def _forget_transforms(self) -> None:
        self._in_loop = ()  # which closes their sockets

    def _lay_out(self) -> None:
        """Make the Layout for the columns that the process has described."""
        files = self.source.files
        convert: Callable[[NDArray[Any]], object] = _itself
        if self.tensors:
            import torch

            convert = torch.from_numpy
        options, flatten = (files.options, files.flatten) if files else (None, False)
        table = self.table
        origins, dropped = table["origins"], table["dropped"]
        self._layout = Layout(
            table["columns"], convert, self.tensors, options, table["sources"], flatten, origins, dropped
        )


def explained(error: Failure | WorkerEnded, feed: Feed) -> BaseException:
    """Return the error for the loop, after the user's code has failed or a worker of a Stream's transform has ended."""
    cause = error.error if isinstance(error, Failure) else error
    if isinstance(cause, WorkerEnded) and feed.workers is not None:
        why: BaseException = feed.workers.why_ended(str(cause))
        return why
    if isinstance(error, WorkerEnded):
        return RuntimeError("This iterator's workers have exited. Call iter(loader) again to restart them.")
    in_loop = feed.in_loop()
    failure: Failure = error if in_loop is None else in_loop.original(error)
    return failure.explained(_NO_CUDA if failure.trace and _CUDA_IN_FORK.search(str(failure.error)) else "")


def _end(feed: Feed) -> None:
    if feed.workers is not None:
        feed.workers.abort()
    feed.close()


def _itself(array: object) -> object:
    return array
