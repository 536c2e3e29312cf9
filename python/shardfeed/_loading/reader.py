"""Manage a Loader's reader process, the Go child that samples and reads rows, and get batches or steps from it.

If the process dies, or the rank or a Stream's transform changes, the Reader starts a new one, and sends it what it
needs to continue the run.

Terms used in this file:

- A Feed is the connection to one reader process.
- A step describes one batch: its epoch, its number and its row indices.
- A cursor is Go's form of a saved state. Its "order" also records the run's history, such as changes to a mixture.
- Bookmarks are a Stream's positions in its files: see bookmarks.py.
- A BatchQueue is a sequence of batches that Go prefetches. feed.start opens one, feed.take returns its next batch, and
  feed.end closes it. feed.streams has the open queues, and is unrelated to the Stream class.
- `skip` is the number of the first batch to read in an epoch.
- A Stream's transform runs in worker processes (WorkerJobRunner) or, without workers, in this process (LocalJobRunner).
"""

import itertools
import weakref
from collections import deque
from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import closing, suppress
from functools import partial
from typing import TYPE_CHECKING, Any, cast

from .._base.warning import warn
from .._batches.batch import Batch
from .._batches.step import Step
from .._batches.transfer import unchanged
from .._data.bad_rows import ALL
from .._data.draws import describe_fixed_draw
from .._data.source import Source
from .._feed.calls import Calls, TableInfo, WorkerEnded
from .._feed.layout import Layout
from .._feed.process import FORKED, Feed
from .._feed.process import Stream as BatchQueue
from .._options.request import Request
from .._random.seeds import ThreadWarning
from .._running.lifetime import Lifetime
from .._running.ranks import Ranks, local_ranks, ranks_sharing_cores
from .._running.stats import Times
from .._transforms.state_checks.epochs import MissedChange, StaleCopyDetector
from .._transforms.streams.stream_worker import TransformSpec
from .._workers.outputs.errors import Failure
from .bookmarks import Bookmarks, add_own_flag
from .errors import to_user_error
from .starting import Workers
from .states import Order
from .steps import validate_steps, positions_by_sample, positions_in_epoch
from .transforming import LocalJobRunner, WorkerJobRunner

if TYPE_CHECKING:
    from numpy.typing import NDArray

_CHECK_INTERVAL = 16  # steps between checks of a transform, each of which takes about 0.2 ms with a tokenizer
_NO_END = 2**62  # an end epoch that is never reached


class Reader:
    """Owns the reader process of a Loader. A copy of a Reader starts its own process."""

    table: TableInfo  # the process's description of the data: see Go's feed.Table
    # The cursor that is sent to each new process, to restore the run's history. None if there is no history.
    adopted: dict[str, Any] | None = None
    # The entries of `table` that differ in an epoch that finishes on the old files: see Go's feed.EpochTable.
    _old_files: dict[str, Any] | None = None
    initial_order = ""  # table["order"] before any state was loaded
    unconfirmed_seed: tuple[str, dict[str, Any]] | None = None  # the arguments for agreement._confirm_seed
    _epoch_limit: str | None = None  # the result of _find_epoch_limit, or None before the first iteration
    _only_epoch: int | None = None  # the epoch that the run is limited to: see enter_epoch
    _resumed_batches = 0  # the batches of that epoch that a loaded state has read
    _bookmarks: Bookmarks | None = None  # None unless the data has Streams
    _is_new = True  # true until the current process begins an iteration over Streams
    # Without workers, a LocalJobRunner runs the Stream transforms in this process, one per reader process. This list
    # keeps them alive, since feed.in_loop is only a weak reference.
    _in_loop: Sequence[LocalJobRunner] = ()
    _transform_watch: StaleCopyDetector | None = None  # detects changes to the Stream transforms since they started

    def __init__(self, source: Source, request: Request, ranks: Ranks, tensors: bool, timeout: float) -> None:
        self.source = source
        self.request = request  # the options sent to the process when it starts
        self.ranks = ranks
        self.tensors = tensors  # whether batches contain torch tensors rather than numpy arrays
        self.place = ranks.find()  # the rank and world size that the process is started with
        self.feed: Feed | None = None
        self._timeout = timeout
        self._ahead: tuple[BatchQueue, int] | None = None  # the queue that prefetches the next epoch, and that epoch
        self._read = False  # whether any iteration has started
        self.lifetime = Lifetime("Loader")  # tracks the resources that Loader.close releases
        self.thread_warning = ThreadWarning()  # warns if user code runs outside the main thread

    def __getstate__(self) -> dict[str, object]:
        copies = {"source": self.source.for_copy(), "_bookmarks": self._bookmarks and self._bookmarks.copy()}
        # Reset everything that belongs to the running process.
        state = {
            **vars(self),
            **copies,
            "feed": None,
            "_ahead": None,
            "_read": False,
            "_close": None,
            "_layout": None,
            "_in_loop": (),
            "_transform_watch": None,
        }
        del state["lifetime"], state["thread_warning"]
        return state

    def __setstate__(self, state: dict[str, object]) -> None:
        vars(self).update(state, lifetime=Lifetime("Loader"), thread_warning=ThreadWarning())
        if "table" in state:
            self.table.setdefault("streams", False)  # pickles from before Streams lack the key

    @property
    def timeout(self) -> float:
        """The Loader's timeout in seconds, or 0 if none was set."""
        return self._timeout

    def global_batch(self) -> int:
        """Return the number of samples that all ranks together read in an optimizer step."""
        return int(self.request["BatchSize"] * self.place.world_size * self.accumulation())

    def accumulation(self) -> int:
        """Return the number of batches in an optimizer step."""
        return int(self.request.get("Accumulation", 1))

    # Starting and replacing the process.

    def sync_process(self) -> None:
        """Start the reader process if there is none, or replace it if the rank, world size or dataset size changed."""
        if self.lifetime.closed:
            return
        before, self.place = self.place, self.ranks.find()
        if self.feed is not None:
            same_place = self.place.rank == before.rank and self.place.world_size == before.world_size
            was_resized = not self.source.files and len(self.source.data) != self.table["rows"]
            if same_place and not was_resized:
                return
            if was_resized:
                self.adopted = None  # forget the run's history, which describes the old rows
            self._release_process(self.feed)
        self._start_process()

    def _release_process(self, feed: Feed) -> None:
        """Give up the current reader process, and stop it unless an iteration still uses it."""
        self._stop_prefetching()
        is_still_in_use = bool(feed.streams)  # an iteration has an open queue in the old process
        if not is_still_in_use:
            self._close()  # stops the old process
        self.feed = None

    def calls(self) -> Calls:
        """Return the connection for sending requests to the reader process."""
        return self.ensure_running().calls()

    def ensure_running(self) -> Feed:
        """Return the connection to the reader process, first starting the process if it is not running."""
        self.lifetime.check()
        # A Feed that was inherited through a fork belongs to the parent process, so only the parent restarts it.
        if self.feed is not None and not self.feed.forked and not self.feed.alive():
            self._close()
            self.feed = None
        return self.feed or self._start_process()

    def ensure_ready(self) -> Feed:
        """Like ensure_running, but for an iteration, which cannot use a process that was inherited through a fork.

        A forked child starts its own process if the parent never iterated, and otherwise raises RuntimeError.
        """
        if self.feed is not None and self.feed.forked:  # the Feed was inherited from the parent
            parent_has_iterated = self._read
            if parent_has_iterated:
                raise RuntimeError(FORKED % self.feed.pid)
            self.feed = None
        self._read = True  # an iteration is starting, so children that are forked from now on get the error above
        return self.ensure_running()

    def _start_process(self) -> Feed:
        """Start a reader process for the current rank, and restore the sampling order of a resumed run in it."""
        self.request = {
            **self.request,
            "Rank": self.place.rank,
            "World": self.place.world_size,
            "LocalRanks": local_ranks(),
        }
        self.request["RanksOnCores"] = ranks_sharing_cores(self.request["LocalRanks"])
        files = self.source.files
        feed = Feed(
            {**self.source.request(), **self.request},
            files.folder if files else "",
            self._timeout,
            files.warned if files else None,
        )
        if files:  # record which files this process found, so that later processes read the same ones
            files.remember(iter(feed.table.pop("snapshots")))
        self.feed = feed
        self.table = cast(TableInfo, feed.table)
        self.initial_order = self.table["order"]
        self._ahead = None
        self._close = weakref.finalize(self, feed.close)  # stops the process when called, or when self is collected
        # Register what Loader.close must release.
        self.lifetime.register(feed, release=_stop_process, wake=lambda each: each.process.kill())
        self.lifetime.register(self, Reader._forget_transforms)
        self._is_new = True
        self._transform_watch = None
        if feed.table["streams"] and self._bookmarks is None:
            self._bookmarks = Bookmarks()
        self._create_layout()
        self._old_files = None
        if self.adopted is not None:  # restore the run's history
            self._use_resumed_order(feed.calls().call({"Resume": self.adopted}))
        return feed

    def table_of(self, epoch: int) -> TableInfo:
        """Return `table` for one epoch, which is shorter if it resumed after files were added."""
        old_files = self._old_files
        if old_files is None or old_files["epoch"] != epoch:
            return self.table
        return {**self.table, "order": old_files["order"], "rows": old_files["rows"], "batches": old_files["batches"]}

    def _create_layout(self) -> None:
        """Create the Layout that converts the reader process's shared memory buffers into batches."""
        files = self.source.files
        convert: Callable[[NDArray[Any]], object] = unchanged
        if self.tensors:
            import torch

            convert = torch.from_numpy
        options, flatten = (files.options, files.flatten) if files else (None, False)
        table = self.table
        origins, dropped = table["origins"], table["dropped"]
        columns = cast("list[dict[str, Any]]", table["columns"])
        self._layout = Layout(columns, convert, self.tensors, options, table["sources"], flatten, origins, dropped)

    def _forget_transforms(self) -> None:
        self._in_loop = ()  # dropping the references closes their sockets

    # Reading batches.

    def enter_epoch(self, epoch: int, delivered: int | None = None) -> None:
        """Record that the program reads `epoch`. Raise ValueError if it would omit the same rows as an earlier one.

        `delivered` counts the batches so far. If they are less than an epoch, the program may only have peeked at them.
        """
        if self._epoch_limit is None:
            self._epoch_limit = self._find_epoch_limit()
        if not self._epoch_limit:
            return
        has_read_epoch = delivered is None or self._resumed_batches + delivered >= self.table["batches"]
        if self._only_epoch is not None and epoch > self._only_epoch and has_read_epoch:
            raise ValueError(f"Cannot start another epoch: {self._epoch_limit}.")
        self._only_epoch = epoch

    def _find_epoch_limit(self) -> str:
        """Return the reason why the program may read only one epoch, or ""."""
        if self.source.files is not None:  # the reader process has checked the data, and has warned
            return self.table.get("epoch_limit", "")
        shuffles = not self.request["OwnSampler"] and self.request["Order"] != "sequential"
        problem = describe_fixed_draw(self.source.data) if shuffles else ""
        if problem:
            warn(f"Starting a second epoch will fail: {problem}.")
        return problem

    def batches(self, epoch: int, skip: int, prefetch_next: bool) -> Generator[tuple[Step, Batch]]:
        """Yield an epoch's batches, starting at batch `skip`. If prefetch_next is set, also prefetch the next epoch."""
        end = self.table_of(epoch)["batches"]
        if skip >= end:
            return
        feed = self.ensure_ready()
        queue = self._take_prefetched_queue(feed, epoch, skip) if prefetch_next else None
        # Prefetch the next epoch only if this one is read from its start. A run that resumes mid-epoch should not
        # download the shards that it has already finished in this epoch.
        reads_into_next_epoch = prefetch_next and skip == 0
        queue = queue or feed.start(epoch, skip, _NO_END if reads_into_next_epoch else epoch + 1)
        # These are looked up once, because the loop below is a hot path.
        make_batch = self._layout.batch
        take = feed.take
        new_tuple = tuple.__new__
        no_positions = range(0)
        if self._bookmarks is not None:  # the data is a Stream
            take = partial(self._next_stream_batch, feed, self._bookmarks, epoch, itertools.count(skip))
        order = self.table["order"]  # load_state_dict may change the order during the loop
        # Transforms in this process see the changes that the training loop makes to them. Such changes must be noticed
        # while the loop runs, because the program may close this generator only after a change for the next iteration.
        may_change = feed.in_loop() is not None
        has_changed = False
        try:
            for number in range(skip, end):
                batch = make_batch(*take(queue))
                batch.epoch, batch.index = epoch, number
                fields = (
                    epoch,
                    number,
                    batch._samples,
                    batch.padded,
                    number == end - 1,  # last
                    no_positions,
                    "",  # digest
                    None,  # sources
                    None,  # allowed
                    batch._origins,
                    batch.dropped,
                )
                if may_change and not has_changed and _is_check_due(number - skip, end - skip):
                    has_changed = self._must_reload_transforms()
                yield new_tuple(Step, fields), batch  # faster than Step(*fields)
                del batch  # lets the batch buffer be reused
            # The epoch is complete. Its queue is already reading the next one, unless the process or order has changed.
            is_queue_valid = self.feed is feed and self.table["order"] == order
            if reads_into_next_epoch and is_queue_valid and self._ahead is None:
                self._ahead = queue, epoch + 1
                queue = None  # keep the queue open for the next iteration
        finally:
            if queue is not None:
                feed.end(queue)
            if has_changed and self.feed is feed and feed.alive():
                self._watch_transforms()

    def _take_prefetched_queue(self, feed: Feed, epoch: int, first_batch: int) -> BatchQueue | None:
        """Return the queue of prefetched batches if it starts at the given batch. If not, close it and return None."""
        if self._ahead is None:
            return None
        queue, prefetched_epoch = self._ahead
        self._ahead = None
        if epoch == prefetched_epoch and first_batch == 0:
            return queue
        feed.end(queue)
        return None

    def _stop_prefetching(self) -> None:
        """Stop reading ahead into the next epoch."""
        if self._ahead is not None and self.feed is not None:
            queue, _ = self._ahead
            self.feed.end(queue)
        self._ahead = None

    def record_waits_in(self, times: Times) -> None:
        """Record in `times` how long this process waits for the current reader process. Call it for each iteration.

        Don't call it if Python builds the batches, because the number of its workers depends on the recorded waits.
        """
        self.ensure_ready().on_wait = times.record_wait_for_reader

    def has_batch(self) -> bool:
        """Report whether the next batch is ready."""
        return self.feed is not None and self.feed.has_batch()

    def read_batches(self, steps: Iterator[Step]) -> Generator[tuple[Step, Batch]]:
        """Read and yield the batches whose rows a custom sampler has chosen. The steps may span several epochs."""
        feed = self.ensure_ready()
        steps = validate_steps(self, steps)
        queues: dict[int, BatchQueue] = {}  # by epoch
        waiting: deque[Step] = deque()  # steps that were sent, but whose batches have not been yielded
        try:
            while True:
                free_slots = self.table["prefetch"] + 1 - len(waiting)  # the 1 is the step that is yielded next
                for step in itertools.islice(steps, free_slots):
                    if step.epoch not in queues:
                        queues[step.epoch] = feed.start(step.epoch, step.number, step.epoch + 1)
                    feed.add_step(queues[step.epoch], step.samples)
                    waiting.append(step)
                if not waiting:
                    return
                step = waiting.popleft()
                queue = queues[step.epoch]
                if self.source.skip_bad and feed.asks(queue, step.number):
                    # Go has found a bad row, and asks which rows may replace it.
                    feed.allow(queue, ALL if step.allowed is None else step.allowed.found().rows)
                batch = self._layout.batch(*feed.take(queue))
                batch.epoch, batch.index = step.epoch, step.number
                yield step._replace(samples=batch._samples, origins=batch._origins, dropped=batch.dropped), batch
                del batch
                if step.last:
                    feed.end(queues.pop(step.epoch))
        finally:
            for queue in queues.values():
                feed.end(queue)

    def steps(self, epoch: int, skip: int, prefetch_next: bool) -> Generator[Step]:
        """Yield a Step for each batch that the built-in sampler produces in `epoch`, omitting the first `skip`.

        A Step lists the batch's row indices, and the positions from which their random seeds are derived.
        """
        place = self.place
        with closing(self.batches(epoch, skip, prefetch_next)) as batches:
            for step, batch in batches:
                samples = step.samples.tolist()
                if self.table["buckets"] or self.table["streams"]:
                    optimizer_step = step.number // self.accumulation()
                    positions: Sequence[int] = positions_by_sample(self, optimizer_step, samples)
                else:
                    positions = positions_in_epoch(self, step, place)
                sources = None if batch.sources is None else batch.sources.tolist()
                yield Step(epoch, step.number, samples, step.padded, step.last, positions, "", sources)

    # Resuming from a saved state.

    def resume(self, cursor: dict[str, Any]) -> tuple[int, int]:
        """Load a saved state (cursor) into the reader process, and return the epoch and batch at which it resumes."""
        resumed = self.calls().call({"Resume": cursor})
        epoch, skip = resumed["Epoch"], resumed["Skip"]
        self._use_resumed_order(resumed)
        if epoch or skip:  # the saved run has read batches
            self._only_epoch = epoch if skip else epoch - 1
            self._resumed_batches = skip or self.table["batches"]
        if self._bookmarks is not None:  # the data is a Stream
            self._bookmarks.load(cursor.get("bookmarks", ""), epoch, skip)
            # If the process is restarted, it gets this cursor too. Go must not require the other ranks' bookmarks then.
            cursor = {**cursor, "bookmarks": add_own_flag(cursor.get("bookmarks", ""))}
        self.adopted = self._cursor_for_restarts(cursor, resumed)
        return epoch, skip

    def _use_resumed_order(self, resumed: dict[str, Any]) -> None:
        """Update the table from Go's reply to loading a cursor."""
        if resumed["Order"] != self.table["order"] or resumed["OldFiles"] != self._old_files:
            self._stop_prefetching()
            self.table["order"], self._old_files = resumed["Order"], resumed["OldFiles"]

    def _cursor_for_restarts(self, cursor: dict[str, Any], resumed: dict[str, Any]) -> dict[str, Any] | None:
        """Return a cursor that gives a restarted process the run's history, or None if it does not need one.

        `resumed` is Go's reply to loading `cursor`. The position in the result does not decide where reading continues,
        because each iteration tells the process where to start.
        """
        if resumed["OldFiles"]:  # only the saved position identifies the old files
            return cursor
        order_depends_on_history = resumed["Recorded"]
        if self.table["endless"]:  # an endless Stream has no next epoch, so use the resumed position
            epoch, step = resumed["Epoch"], resumed["Skip"]
        elif order_depends_on_history:  # use the start of the next epoch, which is valid for any world size
            epoch, step = resumed["Epoch"] + 1, 0
        else:  # the usual case: the Loader's options alone determine the order
            return None
        return {**cursor, "order": resumed["Order"], "global": self.global_batch(), "epoch": epoch, "step": step}

    def parse_order(self, text: object) -> Order:
        """Have the reader process parse a saved state's "order" entry, which describes the sampling order."""
        fields = self.calls().call({"ParseOrder": str(text)})
        return Order(**{name.lower(): value for name, value in fields.items()})

    # Reading Streams.

    def begin_stream_iteration(self, epoch: int, first_batch: int, workers: Workers) -> None:
        """Seek a Stream to the given batch. If it has transforms, start them, and wait for their output columns."""
        feed = self.ensure_ready()
        if self._must_reload_transforms():
            # New workers are not enough, because the process has buffered rows from the old transform. A new process
            # continues as after a resume, so it also checks whether the change needs allow_changes.
            self.bookmarks(epoch, first_batch)  # caches them for the new process
            self._release_process(feed)
            feed = self.ensure_ready()
        is_new_process = self._is_new
        if self._bookmarks is not None and is_new_process:
            self._restore_bookmarks(feed, self._bookmarks, epoch, first_batch)
        self._is_new = False
        feed.calls().call({"Seek": {"Epoch": epoch, "Index": first_batch}})
        if not self.source.transforms:
            return
        self._start_workers(feed, epoch, workers)
        try:
            feed.describe()  # waits until the transform's output columns are known
        except (Failure, WorkerEnded) as error:
            errors = [to_user_error(error, feed)]
        else:
            self._create_layout()
            return
        # Raising outside the except block avoids exception chaining, and pop() avoids a reference cycle.
        raise errors.pop()

    def transforms_in_main_process(self) -> bool:
        """Report whether a Stream's transforms have started to run in this process rather than in workers."""
        return bool(self._in_loop)

    def _transform_change(self) -> MissedChange | None:
        """Return a change that the program has made to a Stream's transform since _watch_transforms, or None."""
        return None if self._transform_watch is None else self._transform_watch.missed_change()

    def _must_reload_transforms(self) -> bool:
        """Report whether a Stream's transform has changed in a way that is known to affect its rows."""
        change = self._transform_change()
        return change is not None and change.is_certain

    def _restore_bookmarks(self, feed: Feed, bookmarks: Bookmarks, epoch: int, first_batch: int) -> None:
        """Send a Stream's cached file positions to a new reader process, so that it need not reread earlier rows."""
        cached = bookmarks.cached_for_restart(epoch, first_batch)
        if not cached:
            return
        cursor = {
            "global": self.global_batch(),
            "order": self.table["order"],
            "seed": self.request["Seed"],
            "tail": self.request["Tail"],
            "bookmarks": cached,
        }
        cursor["epoch"], cursor["step"] = bookmarks.clamp_to_delivered(epoch, first_batch)
        # An iteration may start at a position that cannot be resumed. That is harmless, since bookmarks only save work.
        with suppress(ValueError):
            feed.calls().call({"Resume": cursor})

    def _start_workers(self, feed: Feed, epoch: int, workers: Workers) -> None:
        """Start the transform workers, unless the current ones can be reused or the transforms run in this process."""
        old_workers = feed.workers
        are_running = old_workers is not None and old_workers.is_open()
        runs_in_this_process = feed.in_loop() is not None
        # A change that may be unrelated gets only new workers, because a new reader process can reject the Stream.
        if runs_in_this_process or (are_running and workers.persistent and self._transform_change() is None):
            return
        if not are_running:
            self._stop_prefetching()  # prefetching failed when the previous workers exited
        source = self.source
        spec = TransformSpec(
            source.transforms, self.request["Seed"], epoch, self.place.rank, self.tensors, workers.init, source.dataset
        )
        feed.workers = None
        try:
            if workers.uses_workers():
                feed.workers = WorkerJobRunner.start(spec, workers, feed)
        finally:
            if old_workers is not None:
                old_workers.close()
        if not workers.uses_workers():
            still_needed = [each for each in self._in_loop if each.is_reader_alive()]
            self._in_loop = [*still_needed, LocalJobRunner(source.transforms, feed, self.thread_warning)]
        self._watch_transforms()

    def _watch_transforms(self) -> None:
        """Record the current state of the Stream transforms, for _transform_change."""
        functions = {f"transform {number}": each.function for number, each in enumerate(self.source.transforms)}
        self._transform_watch = StaleCopyDetector.watch_code(lambda: functions)

    def _next_stream_batch(
        self, feed: Feed, bookmarks: Bookmarks, epoch: int, numbers: Iterator[int], queue: BatchQueue
    ) -> tuple[object, tuple[int, ...], bool]:
        """Return a Stream's next raw batch. Also refresh the cached bookmarks, and translate the transform's errors."""
        bookmarks.refresh_if_due(feed, epoch, next(numbers))
        try:
            return feed.take(queue)
        except (Failure, WorkerEnded) as error:
            errors = [to_user_error(error, feed)]
        # Raising outside the except block avoids exception chaining, and pop() avoids a reference cycle.
        raise errors.pop()

    def record_delivery(self, step: Step) -> None:
        """Record that the training loop has received a batch, so that a Stream counts its rows as consumed."""
        if self._bookmarks is not None:
            self._bookmarks.record_delivery(self.feed, step.epoch, step.number)

    def bookmarks(self, epoch: int, batch: int) -> str:
        """Return a Stream's file positions for resuming at (epoch, batch), even if the reader process has died."""
        if self._bookmarks is None:  # the data is not a Stream
            return ""
        # A new process does not know the row counts of its predecessor, so prefer the cached bookmarks.
        is_new_process = self._is_new
        cached = self._bookmarks.cached(epoch, batch) if is_new_process else ""
        return cached or self._bookmarks.fetch(self.feed, epoch, batch)


def has_streams(reader: Reader) -> bool:
    """Report whether the Loader reads a Stream or a mixture of Streams."""
    return bool(reader.table["streams"])


def is_endless(reader: Reader) -> bool:
    """Report whether the Loader reads a Stream without a length, which has a single infinite epoch."""
    return bool(reader.table.get("endless"))


def _stop_process(feed: Feed) -> None:
    """Stop a reader process and its transform workers."""
    if feed.workers is not None:
        feed.workers.abort()
    feed.close()


def _is_check_due(step: int, steps: int) -> bool:
    """Report whether to look for changes to a Stream's transform at `step` of an iteration with `steps` batches."""
    return step < _CHECK_INTERVAL or step % _CHECK_INTERVAL == 0 or step == steps - 1
