"""Implement Loader.batches: read the steps of consecutive epochs as one sequence. A step describes one batch."""

import itertools
from collections.abc import Callable, Generator, Iterator
from contextlib import closing
from functools import partial
from typing import Any, NamedTuple

from .._batches.interruption import Interruption
from .._batches.step import Step
from .._frameworks import resumes
from .._random.seeds import keeping_seeds, seeder
from .._random.threads import owns_generators
from .._running.detection import is_evaluating
from .._running.lifetime import ClosableIterator
from .._running.numbered.changes import ChangeCheck
from .._running.numbered.delivery import NumberedBatchIterator, deliver
from .._running.numbered.epochs import EpochSamplers
from .._running.numbered.lengths import LengthCheck
from .._running.numbered.refusals import Refusal, check_dataset
from .._running.stats import Times, should_print_stats
from . import status
from .agreement import compare_with_ranks, sharding_check
from .position import Position
from .reader import Reader, has_streams
from .runner import Runner, code_by_name
from .sampler import OwnSampler

_Batches = Generator[tuple[Step, Any]]


class LoaderParts(NamedTuple):
    """The components of a Loader that Loader.batches needs."""

    reader: Reader
    runner: Runner | None  # runs the user's code, if there is any
    sampler: OwnSampler | None
    position: Position
    times: Times
    move: Callable[..., Iterator[tuple[Step, Any]]] | None  # moves batches to their device
    collate: Callable[[Any], Any] | None  # applies the collate_fn of a Loader over files
    note_step: Callable[[Step], None]  # receives each step that the training loop gets
    has_deferred_skip: Callable[[], bool]  # reports whether a skip waits for the next iteration: see counting.py
    advise: Callable[[], None]  # warns if the default worker options make training wait


def batches(parts: LoaderParts, start: int, count: int | None) -> ClosableIterator:
    """Implement Loader.batches: iterate over `count` batches from batch number `start`, or forever if count is None."""
    reader, times = parts.reader, parts.times
    runner = None if parts.runner is None else parts.runner.clone_for_batches()
    _check_data(reader)
    _check_can_read_batch(parts, runner)
    source = reader.source
    paths = [] if source.files is None else [leaf.path for leaf in source.files.leaves()]
    lengths = LengthCheck(times, source.dataset, reader.request["Seed"], start, paths)
    sampler = parts.sampler
    changes = ChangeCheck(
        lambda: None if sampler is None else sampler.per_epoch_samplers(source.dataset, reader.request["Seed"]),
        prefetches=runner is None or runner.uses_workers(),
        code_in_workers=partial(_code_in_workers, reader, runner),
        restarts_workers=runner is not None and runner.restarts_each_epoch,
    )
    sharding = None if sampler is None else sharding_check(reader, sampler, times, is_numbered=True)

    def read(start: int, count: int | None) -> Generator[Any]:
        if runner is None:
            reader.record_waits_in(times)
        if sampler is not None and changes.samplers is not None:
            steps = times.time_sampler(_custom_sampler_steps(reader, sampler, changes.samplers, start, count, lengths))
            raw = reader.read_batches(steps) if runner is None else runner.batches_across_epochs(reader, steps, times)
        else:
            epoch_length = reader.table["batches"]
            lengths.check(epoch_length, rows=None if source.data is None else len(source.data))
            if runner is None:
                raw = _chain_epochs(reader.batches, epoch_length, start, count)
            else:
                steps = _chain_epochs(reader.steps, epoch_length, start, count)
                raw = runner.batches_across_epochs(reader, steps, times)
        raw = compare_with_ranks(raw, reader, sharding)
        return _move_and_collate(parts, raw, changes, (runner or reader).has_batch)

    ready = changes.follow(read, start, count)
    return NumberedBatchIterator(
        deliver(ready, times, partial(_check_can_read_batch, parts, runner)), reader.lifetime, count, lengths
    )


def _code_in_workers(reader: Reader, runner: Runner | None) -> dict[str, object]:
    return code_by_name(reader.source) if runner is not None and runner.uses_workers() else {}


def _check_data(reader: Reader) -> None:
    request = reader.request
    if has_streams(reader):
        raise Refusal.NO_RANDOM_ACCESS.error(reader.source.dataset)
    if request["Order"] == "streaming:auto" and not request["OwnSampler"]:
        raise Refusal.AUTOMATIC_LANES.error()
    if request.get("AllowChanges") or reader.parse_order(reader.table["order"]).staged:
        raise Refusal.CHANGED_DATA.error()
    if reader.table["batches"] == 0 and not request["OwnSampler"]:
        raise Refusal.EMPTY.error(detail=0)
    check_dataset(reader.source.dataset)


def _check_can_read_batch(parts: LoaderParts, runner: Runner | None) -> None:
    """Raise ValueError if Loader.batches cannot produce its next batch correctly.

    That happens if load_state_dict or skip has set a position, which it would ignore, or if user code would run outside
    the main thread, where it cannot be seeded.
    """
    if parts.position.has_pending_seek() or parts.has_deferred_skip():
        raise Refusal.PENDING_POSITION.error()
    if runner is not None and not owns_generators() and not runner.uses_workers():
        raise Refusal.OTHER_THREAD.error()


def _chain_epochs[Item](
    read_epoch: Callable[[int, int, bool], Generator[Item]],
    epoch_length: int,
    start: int,
    count: int | None,
) -> Generator[Item]:
    """Concatenate all epochs, and yield `count` items starting at index `start`. If `count` is None, never stop.

    `read_epoch` yields the items of one epoch. It is Reader.batches or Reader.steps.
    """
    first_epoch, skip = divmod(start, epoch_length)
    for epoch in itertools.count(first_epoch):
        needs_next_epoch = count is None or count > epoch_length - skip
        with closing(read_epoch(epoch, skip, True)) as items:
            yield from itertools.islice(items, count)
        if not needs_next_epoch:
            return
        if count is not None:
            count -= epoch_length - skip
        skip = 0


def _custom_sampler_steps(
    reader: Reader, wrapper: OwnSampler, epochs: EpochSamplers, start: int, count: int | None, lengths: LengthCheck
) -> Iterator[Step]:
    """Return a custom sampler's row indices for `count` batches, starting at batch number `start`."""
    rows_if_skip_bad = reader.table["rows"] if reader.source.skip_bad else 0
    numbered = epochs.batches(
        start,
        count,
        lengths,
        length_of=lambda sampler: wrapper.with_sampler(sampler).batch_count(),
        batches_of=lambda sampler, epoch: wrapper.with_sampler(sampler).steps(epoch, rows_if_skip_bad),
    )
    return (step for _, _, step in numbered)


def _move_and_collate(
    parts: LoaderParts, raw_batches: _Batches, changes: ChangeCheck, next_is_ready: Callable[[], bool]
) -> Generator[Any]:
    """Move each batch to its device, apply the Loader's collate_fn, and yield the result."""
    reader, times = parts.reader, parts.times
    parts.position.save_check.note_numbered_batches()
    is_training = not is_evaluating()
    resumes.note_numbered_batches(times)
    with closing(raw_batches), parts.position.track_iteration(None, reader):
        for step, batch in raw_batches if parts.move is None else parts.move(raw_batches, next_is_ready):
            if type(batch) is Interruption:
                yield batch
                continue
            reader.enter_epoch(step.epoch)
            changes.note_batch(step.epoch, step.number)
            parts.note_step(step)
            if is_training:
                parts.position.numbered_batches += 1
                parts.position.unfollowed += 1
            if times.batches == 0 and should_print_stats():
                stats = partial(status.collect_stats, reader, parts.runner, times)
                times.schedule_reports(parts.position, status.display_name(reader), reader.place.rank, stats)
            if times.is_advice_due():
                parts.advise()
            yield batch if parts.collate is None else _collate_with_seeds(parts.collate, batch, step, reader)
            del batch  # lets the batch buffer be reused


def _collate_with_seeds(collate: Callable[[Any], Any], batch: Any, step: Step, reader: Reader) -> Any:
    """Call collate on batch in this process, with the global random number generators seeded for that batch."""
    with reader.thread_warning.watching(), keeping_seeds():
        seeder("collate_fn", reader.request["Seed"], step.epoch, reader.place.rank)(step.number)
        return collate(batch)
