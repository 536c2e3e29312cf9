from __future__ import annotations

import sys
import zlib
from contextlib import closing
from copy import copy
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, Callable, Dict, Generator, Iterable, Iterator, List, Literal, Mapping, NoReturn, Optional, Sequence, Tuple, TypeVar, Union

from .. import _frameworks
from .._batches.ahead import Lookahead
from .._batches.device import each, mover, on_gpu
from .._batches.dropped import DroppedRow
from .._batches.gpu import is_gpu
from .._batches.interruption import Interruption, first_batches
from .._batches.moving import MoveHistory
from .._batches.origins import OFF, Origin
from .._batches.step import Step
from .._data.source import Source
from .._data.summary import summary
from .._base.devices import current_gpu
from .._frameworks import strategies
from .._options.checks import integer, seconds
from .._options.images import Crop, Images
from .._options.reading import Series
from .._base.warning import ResumeWarning, warn
from .._pace.pacer import size_from_env
from .._base.system import require_unix
from . import accumulation as accumulating
from . import advice, agreement, arguments, counting, iteration, numbered, states, status
from .._running.detection import is_evaluating
from .._running.lifetime import ClosableIterator
from .._running.numbered.delivery import parse_batch_range
from .._running.numbered.refusals import check_not_overridden
from .position import IterationProgress, Position
from .._running.ranks import Ranks, warn_if_multiprocess_launch
from .reader import Reader, has_streams, is_endless
from .runner import Runner
from .starting import Workers
from .._running.stats import Stats, Times, should_print_stats
from .stepper import Stepper

if TYPE_CHECKING:
    from typing import Unpack

    from .._options.hints import LoaderOptions
else:
    # For typing.get_type_hints.
    LoaderOptions = Any
    Unpack = {LoaderOptions: Any}

_Self = TypeVar("_Self", bound="Loader")


class Loader:
    """Reads batches of a data set, in a process of its own.

    Each pass is the next epoch, shuffled anew::

        loader = Loader("mnist/train", batch_size=64, seed=0)
        for epoch in range(3):
            for batch in loader:
                loss = model(batch["image"], batch["label"])

    Args:
        data: A file, directory, pattern or URL, a shardfeed.Dataset or Stream, a datasets.Dataset, or
            any map-style Dataset, whose batches are those of default_collate. A Stream without
            a length has one endless epoch, and each pass goes on after the last batch.
        batch_size: The number of rows in a batch of this rank.
        shuffle: False reads the rows in their order.
        seed: Selects the order. It must be the same on all ranks.
        drop_last: Leave out the last batch of an epoch if it is short.
        columns: The names of the columns to read. The default is all.
        matrices: Columns made of others: {"x": ["age", "income"]} gives batches an
            array x with two numbers in each row, and {"x": None} one with all columns
            that aren't named elsewhere. Integers of one type keep it. Otherwise, x is
            float32.
        rank, world_size: The place of this process among those that share an
            epoch. The default comes from torch.distributed, JAX or torchrun, and is
            looked up again at each pass.
        mesh: The data-parallel part of a DeviceMesh, such as mesh["dp"], in place of rank and
            world_size. It may have several dimensions. That of Accelerate or Lightning is found without it.
        order: "shuffled", "torch" (as DistributedSampler), "interleaved"
            (reads a few shards at a time, for data larger than memory), or "streaming:auto"
            (each machine downloads only its share).
        tail: What to do if the ranks can't share an epoch equally: "pad" repeats
            rows, "drop" leaves some out, "uneven" gives some ranks one row more.
        pad: How to get columns whose rows differ in length. {"input_ids": 0} fills
            them with 0, up to the longest in the batch. {"input_ids": None} gives the
            values of all rows end to end, and "input_ids_offsets" with the start of
            each row, then the end. Text and bytes always come as lists.
        pad_multiple: Round the length of padded rows up to a multiple of this. JAX
            compiles for each shape, and then sees only a few.
        max_length: The most values to take from the start of such a row.
        image_size: The height and width of images, or one number for both. Images are
            center-cropped and resized. Without it, images keep their size, and
            come as a list if their sizes differ.
        pin_memory: Put tensors into pinned memory, for copies to a GPU.
        device: Where the tensors are to be, such as "cuda". The next batch is copied
            there while the loop uses one.
        as_: "torch" for tensors, "numpy" for arrays, or "jax".
        num_workers: The number of worker processes that run your Dataset, transform and collator. "auto" adds
            workers while the loop waits and they help. By default, and with 0, your code runs in this process.
            worker_init_fn, multiprocessing_context, persistent_workers=True and overlap_epochs also ask for
            workers, by default as many as the cores divided by the ranks on this machine. Files are read by that
            many Go threads in any case, or by num_workers threads if it is set.
        prefetch_factor: The number of batches to read ahead for each worker. The default starts at 2, and
            grows up to 16 if slow samples make the loop wait.
        prefetch_bytes: The memory of the batches ahead at which that growth stops. The default is 256 MiB.
        overlap_epochs: Let the workers begin the next epoch while this one ends. It keeps the workers.
        collate_fn: A function that is called with each batch, on its device. The
            loop gets its result. For a map-style Dataset it is collate_rows, as in PyTorch.
        transform: A function from a row to a row, or a dict of functions by column. The
            global generators of random, numpy and torch are seeded for each sample.
        collate_rows: A function from a list of rows to a batch.
        sampler, batch_sampler: The user's own. They alone decide what this rank reads.
        worker_init_fn, multiprocessing_context: As in DataLoader.
        timeout: The seconds to wait for a batch, or for a store while the data opens. Above 300,
            it is also how long an outage of the store may last. 0 sets no limit of its own.
            It can interrupt your code only if that runs in workers.
        persistent_workers: True keeps the workers between epochs, and replaces them only if an attribute of the
            Dataset, transform or collator has changed. By default, each epoch has new workers, but a Stream keeps
            its workers unless this is False.
        image_crop: "center" or "random". With image_size, "random" scales a random part
            of each image, as torchvision's RandomResizedCrop does.
        image_flip: Random horizontal flip. The flips, and the random
            crops, depend only on seed, epoch and row.
        fill: Values for nulls: {"age": 0, "name": "unknown"}, or one for all. Without
            it, nulls are an error. Null lists become empty.
        skip_bad: Leave out up to this many rows that can't be read. In place of an image
            that can't be decoded comes the next good row that the sampler allows. It also covers
            the rows of a shard that its store has lost: other rows of the same source replace them.
        drop_bad: Leave a bad row out of its batch instead of replacing it, as inference needs. skip_bad is the
            limit, and batch.dropped lists the (sample, error) of such rows. A step without any good row
            yields an empty Batch, for which no collator is called.
        types: For CSV files, the types of columns: {"zip": "string"}. Others have the
            type that fits all their values.
            In any format, "category" and "hash:N" give integer codes, and "time[us]" sets the unit of times.
        tokens: For files that have only tokens: how many a row has. The default is 1024.
        token_type: The type of the tokens, such as "uint16", if the file doesn't say it.
        documents: End rows where documents end. An index of Megatron says where. In
            other files, documents end with the token end_of_text.
        images: A shardfeed.Images, or a dict of them by column: crop, layout, dtype,
            normalization and masks. image_size, image_crop and image_flip are shorthand.
        allow_changes: Let load_state_dict go on although the mixture has other weights, another
            length or other sources, or the files have changed. With the states of all ranks, a
            Stream may also have another transform, another packed length, other lanes or a replaced file. Without
            them, it goes on near the right place, with a warning.
        native: Run the torchvision transforms in transform={"image": Compose(...)} in Go, with the
            same results. stats()["native"] says what runs there, and what has stopped it.
        origins: Give each batch its origins: for each row, the source, file and row of its documents.
        accumulation: The number of batches in an optimizer step. The order then belongs to the optimizer's
            batch, batch_size * world_size * accumulation, and each such step has the same rows however
            that is split. The loop still gets, and len and the state still count, batches of batch_size.
        **options: More options for reading files: split, config, format, csv, field, orient, marker and copy_files.
    """

    # As on the loaders of Accelerate.
    end_of_dataloader = False
    remainder = -1  # unknown

    batch_sampler: Any = strategies.NoBatchSampler()

    _accumulation: Optional[int] = None  # as given
    _device: Any = None  # as given
    _prepared = False  # by Accelerate
    _device_after_collate: Any = None  # from prepare, if collate_fn gets the batches of files
    _checked = False  # whether advice has seen a batch under Accelerate or a Trainer
    _count: Optional[counting.Count] = None  # of a program that resumes by skipping batches
    _skipped = False  # whether such a program has moved the start of the next pass
    _informed = False  # whether a state was loaded, or the program was warned that there is none
    _offered: Optional[Mapping[str, Any]] = None  # a Stream's state from the checkpoint of a framework, until it is used
    _key_among_ranks: Optional[str] = None  # see agreement.py; None once the ranks have been compared
    _sharding: Any = None  # the latest check of a custom sampler's first batches
    _warned_of_one_state = False  # in a distributed checkpoint
    _may_advise_workers = False  # whether the user's code runs in this process only because that is the default
    _may_advise_persistence = False  # whether each epoch has new workers only because that is the default

    @arguments.record_keywords
    def __init__(
        self,
        data: Any,
        batch_size: Optional[int] = 1,
        *,
        shuffle: bool = True,
        seed: int = 0,
        drop_last: bool = False,
        columns: Optional[Sequence[str]] = None,
        matrices: Optional[Mapping[str, Optional[Sequence[str]]]] = None,
        rank: Optional[int] = None,
        world_size: Optional[int] = None,
        order: str = "shuffled",
        tail: Literal["pad", "drop", "uneven"] = "pad",
        pad: Optional[Mapping[str, Optional[float]]] = None,
        max_length: Optional[int] = None,
        image_size: Union[int, Tuple[int, int], None] = None,
        pin_memory: bool = False,
        device: Any = None,
        as_: Literal["torch", "numpy", "jax"] = "torch",
        num_workers: Union[int, Literal["auto"], None] = None,
        prefetch_factor: Optional[int] = None,
        collate_fn: Optional[Callable[[Any], Any]] = None,
        image_crop: Crop = "center",
        image_flip: bool = False,
        fill: Union[Series, float, str, None] = None,
        skip_bad: int = 0,
        types: Optional[Mapping[str, Any]] = None,
        tokens: Optional[int] = None,
        token_type: Any = None,
        documents: bool = False,
        end_of_text: Optional[int] = None,
        transform: Union[Callable[[Any], Any], Mapping[str, Callable[[Any], Any]], None] = None,
        collate_rows: Optional[Callable[[List[Any]], Any]] = None,
        sampler: Optional[Iterable[Any]] = None,
        batch_sampler: Optional[Iterable[Iterable[Any]]] = None,
        worker_init_fn: Optional[Callable[[int], Any]] = None,
        timeout: float = 0,
        multiprocessing_context: Any = None,
        persistent_workers: Optional[bool] = None,
        images: Union[Images, Mapping[str, Images], None] = None,
        allow_changes: bool = False,
        native: bool = False,
        origins: bool = False,
        accumulation: Optional[int] = None,
        mesh: Any = None,
        prefetch_bytes: Optional[int] = None,
        overlap_epochs: bool = False,
        drop_bad: bool = False,
        **options: Unpack[LoaderOptions],
    ) -> None:
        if TYPE_CHECKING:
            LoaderOptions(**options)  # for jedi
        reading = arguments.reading_options(locals(), dict(options))
        require_unix()
        if as_ not in ("torch", "numpy", "jax"):
            raise ValueError(f'The as_ argument must be "torch", "numpy" or "jax", but got {as_!r}.')
        if as_ != "torch" and (pin_memory or device is not None):
            raise ValueError(f'pin_memory and device apply only to PyTorch tensors, and cannot be combined with as_="{as_}".')
        flags = {"allow_changes": allow_changes, "native": native, "origins": origins, "overlap_epochs": overlap_epochs}
        for name, value in {**flags, "drop_bad": drop_bad}.items():
            if not isinstance(value, bool):
                raise TypeError(f"{name} must be True or False, but got {value!r}.")
        self.batch_size = None if batch_size is None else integer("batch_size", batch_size, 1)
        self.drop_last = bool(drop_last)
        self.collate_fn = collate_fn
        self.pin_memory = bool(pin_memory)
        if batch_sampler is not None:
            self.batch_sampler = batch_sampler
        self._sampler = sampler
        self._own = arguments.wrap_sampler(sampler, batch_sampler, self.batch_size, self.drop_last)
        self._accumulation = accumulating.validate(accumulation, self._own is not None)
        self._tensors = as_ == "torch"
        arguments.import_library(as_)
        self._mover = mover(device) if pin_memory or device is not None else None
        self._device = device
        if as_ == "jax":
            self._mover = partial(each, _frameworks.to_jax)
        ranks = Ranks(rank, world_size, mesh)
        source = Source(data, reading, transform, collate_rows, collate_fn, batch_size is not None, self._tensors, order if shuffle else "")
        if self._own is not None and source.is_stream:
            raise ValueError(
                "A sampler cannot be used with a Stream, which does not support indexing. Remove the sampler (the Loader shuffles and shards "
                "the data itself), or use shardfeed.Dataset(path)."
            )
        if overlap_epochs:
            arguments.check_overlap(self._own is not None, persistent_workers)
        auto = arguments.is_auto(num_workers)
        if isinstance(num_workers, str):
            num_workers = None
        request = {
            "BatchSize": self.batch_size or 1,
            "Order": order if shuffle else "sequential",
            "Seed": integer("seed", seed, 0, 2**64 - 1),
            "Tail": tail,
            "DropLast": self.drop_last,
            "AllowChanges": allow_changes,
            "OwnSampler": self._own is not None,
            # PyTorch's people write 0 for "no other processes".
            "Workers": max(1, integer("num_workers", num_workers, 0)) if num_workers is not None else 0,
            "PrefetchFactor": integer("prefetch_factor", prefetch_factor, 1) if prefetch_factor is not None else 0,
        }
        if self._accumulation is not None:
            request["Accumulation"] = self._accumulation
        if auto:
            request["AutoWorkers"] = True
        if prefetch_bytes is not None:
            request["PrefetchBytes"] = integer("prefetch_bytes", prefetch_bytes, 1)
        elif budget := size_from_env("SHARDFEED_PREFETCH_BYTES"):
            request["PrefetchBytes"] = budget
        if origins:
            request["Origins"] = True
        if drop_bad:
            arguments.check_drop_bad(source, native)
            request["DropBad"] = True
        if is_gpu(device) and not source.has_code:
            request["ImageBytes"] = True
        timeout = seconds(timeout) or (source.files.timeout if source.files else 0)
        context = arguments.start_method(multiprocessing_context)
        self._reader = Reader(source, request, ranks, self._tensors, timeout)
        self._times = Times()
        if self._own is None:
            self._key_among_ranks = agreement.new_key(world_size)
        workers = Workers.from_options(1 if auto else num_workers, context, worker_init_fn, persistent_workers or overlap_epochs)
        if source.is_stream:
            self._workers = workers = workers._replace(persistent=persistent_workers is None or workers.persistent)
        runs_code = source.has_code or bool(source.transforms)
        self._may_advise_workers = runs_code and num_workers is None and not workers.uses_workers()
        self._may_advise_persistence = persistent_workers is None and not workers.persistent
        self._runner = None
        if source.has_code:
            self._runner = Runner(workers.count, prefetch_factor or 2, timeout, context, worker_init_fn, workers.persistent)
            self._runner.grows = prefetch_factor is None
            self._runner.overlaps = overlap_epochs
        self._position = Position(None if self._sampler_epoch() is None else 0)
        self._step: Optional[Step] = None  # of the batch that the loop has
        self._length: Optional[int] = None  # what len returned last
        try:
            self._locate()
        except ValueError as error:
            if collate_fn is not None and source.collates_batches:
                arguments.advise_collate_rows(error)
            raise
        source.opened(self._reader.table)
        if native:
            source.use_native(self._reader.table)
        advice.check_order(order, shuffle or self._own is not None)
        self.num_workers: int = self._reader.table["workers"] if num_workers is None else num_workers
        if runs_code and not workers.uses_workers():
            self.num_workers = 0

    def __iter__(self) -> Iterator[Any]:
        _frameworks.install()  # Lightning calls this before it shards, also on a Loader from a pickle
        gpu = current_gpu()
        loop = ClosableIterator(self._followed_pass(gpu) if self._count is None else self._counted_pass(self._count, gpu), self._reader.lifetime)
        self._position.save_check.note_iterator(loop)
        return loop

    def batches(self, start: int = 0, stop: Optional[int] = None) -> Generator[Any, None, None]:
        """Yield this rank's batches with the numbers in range(start, stop). Without `stop`, they are endless.

        The numbers continue across epochs, so a count of batches is all that a checkpoint needs::

            for batch in loader.batches(start=step, stop=total_steps):
                train(batch)
                step += 1  # save it with the model

        For a stateless Dataset, a batch and its augmentation depend only on the Loader's arguments and the batch's
        number. The program's generators, the sampler and state_dict() are not affected. Each epoch has new workers,
        unless they are persistent. A custom sampler follows the rules of DataLoader.batches.
        Raises ValueError if a number cannot describe the position, as with a Stream.
        """
        check_not_overridden(self, Loader, "__iter__")
        self._locate_for_reading()
        self._reader.source = self._reader.source.with_collate_fn(self.collate_fn)
        parts = numbered.LoaderParts(
            self._reader,
            self._runner,
            self._own,
            self._position,
            self._times,
            move=on_gpu(self._mover, current_gpu()),
            collate=self._batch_finisher(),
            note_step=partial(setattr, self, "_step"),
            has_deferred_skip=lambda: self._count is not None and bool(self._count.skip or self._count.skipped),
            advise=self._advise_on_workers,
        )
        return numbered.batches(parts, *parse_batch_range(start, stop))

    def epoch(self, epoch: int, skip: int = 0) -> Iterator[Any]:
        """Return the batches of an epoch without the first skip.

        This changes neither state_dict() nor the epoch of the next pass.
        """
        epoch, skip = integer("epoch", epoch, 0), integer("skip", skip, 0)
        if epoch and is_endless(self._reader):
            raise ValueError(f"Invalid epoch {epoch}: an endless Stream has only epoch 0. Create the Stream with length=n for epochs of n rows, or call epoch(0, skip=n) to start after n batches.")
        return ClosableIterator(self._pass((epoch, skip), current_gpu()), self._reader.lifetime)

    def skip(self, batches: int) -> None:
        """Leave out the next batches, as after a loss spike. All ranks call this. The state follows.

        It counts from the position of state_dict(), across epochs. A running loop goes on at the new
        position, or ends if that is in a later epoch. Otherwise, the next pass starts there.
        """
        batches = integer("batches", batches, 0)
        self._reader.lifetime.check()
        if not batches:
            return
        self._locate()
        self._discard_overlap()
        self._position.hide_evaluation()
        count = self._count
        if count is not None and count.saved is not None:  # the program has yet to say where it goes on
            count.skipped += batches
            return
        if self._own is not None:
            self._position.skip_custom_sampler(batches, self._reader, self._own.batch_count_or_none())
            return
        self._position.skip(batches, self._reader)
        if count is not None:
            count.shift += batches

    def close(self) -> None:
        """End the Loader's processes and threads, and free its shared memory. Any thread may call this, at any time.

        Batches stay valid, and state_dict, stats and len still answer. A loop raises RuntimeError from now on.
        """
        self._times.at_close = self._times.at_close or status.collect_final_stats(self._reader, self._runner, self._position, self._times)
        status.close(self._reader)

    def __enter__(self: _Self) -> _Self:
        self._reader.lifetime.check()
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def __repr__(self) -> str:
        return summary(self, lambda: status.repr_parts(self, self.batch_size, self._reader, self._position))

    def _counted_pass(self, count: counting.Count, gpu: Optional[int]) -> Generator[Any, None, None]:
        """Yield what a program that has resumed by its own count takes for the rest of an epoch."""
        self._locate()
        position, reader = self._position, self._reader
        count.infer_epoch(position, reader)
        if not count.is_resuming(position, reader):
            self._count = None
            if count.asked:
                position.set_epoch(0)
            yield from self._followed_pass(gpu)
            return
        parts = count.plan_iteration(position, reader)
        self._informed = True
        if not count.shift:
            self._count = None
            position.set_epoch(count.epoch)  # in case nothing is left of this one
        left = sum(len(batches) for _, batches in parts)
        while parts:
            epoch, batches = parts.pop(0)
            shift = count.shift
            position.move_to(epoch, batches.start, reader)
            limit = len(batches) if batches.stop < reader.table_of(epoch)["batches"] else None
            with closing(self._followed_pass(gpu)) as whole:
                for batch in first_batches(whole, limit):
                    if type(batch) is Interruption:
                        yield batch
                        continue
                    left -= 1
                    if count.shift and position.owner is not None:
                        self.end_of_dataloader = position.owner.end_of_dataloader = left == 0
                    yield batch
                    del batch
                    if count.shift != shift:  # the loop has called skip
                        parts = counting.split_by_epoch(counting.next_offset(position, reader), left, reader)
                        break

    def _followed_pass(self, gpu: Optional[int]) -> Generator[Any, None, None]:
        """Yield the batches from the position to the end of its epoch, without those that the loop skips."""
        goes_on = True
        while goes_on:
            goes_on = yield from self._pass(None, gpu)

    def _pass(self, named: Optional[Tuple[int, int]], gpu: Optional[int]) -> Generator[Any, None, bool]:
        """Yield the batches from an epoch and batch, or from the position, which then follows the loop.

        Return True if skip has ended the pass, and the loop is to go on later in the same epoch.
        """
        try:
            return (yield from self._timed_pass(named, gpu, self._times.begin_iteration()))
        finally:
            self._times.end_wait()  # after an error

    def _timed_pass(self, named: Optional[Tuple[int, int]], gpu: Optional[int], asked: float) -> Generator[Any, None, bool]:
        given = None
        epoch, skip, steps, active, claim = self._begin_pass(named)
        reader, position, times = self._reader, self._position, self._times
        seed_epoch = epoch if named else self._epoch_of_seeds(epoch)
        batches, next_is_ready = self._batches_of_pass(epoch, skip, steps, seed_epoch, reads_ahead=not named)
        move, finish = on_gpu(self._mover, gpu), self._batch_finisher()
        checked = self._checked
        shows_stats = should_print_stats()
        name = status.display_name(reader)
        with active, closing(batches), position.track_iteration(claim, reader):
            for step, batch in batches if move is None else move(batches, next_is_ready):
                if type(batch) is Interruption:
                    times.end_wait()
                    yield batch
                    asked = times.record_request(None)
                    continue
                if seed_epoch != epoch:
                    step = iteration.restore_epoch(step, batch, epoch)
                if finish is not None:
                    batch = finish(batch)
                if not checked:
                    checked = True
                    self._checked = advice.check_first_batch(self, reader, self._own, self._prepared)
                if given is None:
                    advice.check_packed_batch(reader, batch)
                self._note_step(step, active, claim)
                given = times.record_delivery(asked, is_first=given is None)
                if shows_stats and times.batches == 1:
                    times.schedule_reports(self, name, reader.place.rank, partial(status.collect_stats, reader, self._runner, times))
                if times.is_advice_due():
                    self._advise_on_workers()
                yield batch
                del batch  # so that its memory is used again
                asked = times.record_request(given)
                if claim is not None and position.owner is not active:
                    if position.skipper is claim:
                        return position.epoch == epoch
                    if not claim.loop.is_evaluation:
                        position.return_to_training()
                    position.check_not_stale(claim, reader)
        if position.owner is active:
            position.advance(None)
        if claim is not None:
            position.record_end(claim)
        times.end_wait(is_recent=False)
        if not self._keeps_position():
            _frameworks.resumes.note_end(times)
        if shows_stats:
            times.print_stats(name, "all iterations so far", self.stats)
        return False

    def _begin_pass(self, named: Optional[Tuple[int, int]]) -> iteration.Start:
        """Find where an iteration starts. Unless that is named, let the position follow the iteration."""
        self._locate_for_reading()
        reader, position = self._reader, self._position
        sampler_epoch = self._sampler_epoch()  # before the first index, since some samplers count it on
        if named:
            epoch, skip = named
            digest = None
        else:
            loop = position.prepare_iteration(reader, sampler_epoch)
            epoch, skip, digest = position.start(reader)
            self._advise_on_start(epoch, skip)
        reader.enter_epoch(epoch, self._times.batches)
        if skip or position.is_loaded():
            _frameworks.resumes.positioned.add(self._times)
        length = None if self._own is not None or self._keeps_position() else reader.table_of(epoch)["batches"]
        _frameworks.resumes.note_start(self._times, epoch, skip, self._order_of(epoch), length)
        if self._runner is not None:
            self._runner.note_start(epoch, skip, position.is_loaded())
        steps = None
        if self._own is not None:
            epoch, skip, steps = self._own.resume(epoch, skip, digest, reader.table["rows"] if reader.source.skip_bad else 0, position.was_epoch_set())
        active = _frameworks.ActiveIteration(reader.request, reader.table_of(epoch), reader.place.world_size)
        _frameworks.resumes.note_iterator(self._times, active)
        claim = None
        if not named:
            claim = position.begin_iteration(active, loop, reader, epoch, skip, digest, sampler_epoch)
            self._offered = None
        reader.source = reader.source.with_collate_fn(self.collate_fn)
        if has_streams(reader):
            reader.begin_stream_iteration(epoch, skip, self._workers)
        return iteration.Start(epoch, skip, steps, active, claim)

    def _locate_for_reading(self) -> None:
        """Find the rank again, warn if it may be the wrong one for sharding, and compare the settings with other ranks."""
        self._locate()
        if self._own is not None:
            return
        if not self._reader.place.known:
            warn_if_multiprocess_launch()
        self._reader.ranks.warn_if_model_parallel()
        if self._key_among_ranks is not None and self._reader.place.world_size > 1:
            agreement.check(self._key_among_ranks, self._reader)
            self._key_among_ranks = None

    def _keeps_position(self) -> bool:
        """Report whether an epoch continues where the previous one ended, as with a mixture or a Stream."""
        return bool(self._reader.table["sources"] or self._reader.table["streams"])

    def _order_of(self, epoch: int) -> Optional[int]:
        """Return a checksum that identifies the shuffle of an epoch, or None if the Loader doesn't shuffle."""
        request = self._reader.request
        if request["Order"] == "sequential" and self._own is None:
            return None
        return zlib.crc32(f"{request['Seed']} {epoch}".encode())

    def _epoch_of_seeds(self, epoch: int) -> int:
        """Return the number that seeds the samples of an epoch: see Position.seed_epoch."""
        if self._own is None or self._own.epoch_attribute() is None:
            return epoch
        return self._position.seed_epoch(epoch)

    def _batches_of_pass(
        self, epoch: int, skip: int, steps: Optional[Iterator[Step]], seed_epoch: int, reads_ahead: bool
    ) -> Tuple[Generator[Tuple[Step, Any], None, None], Callable[[], bool]]:
        """Return the batches from Go or from the user's code, and a function that reports whether the next one is ready."""
        reader = self._reader
        if steps is not None:
            steps = self._times.time_sampler(steps)
        if steps is not None and seed_epoch != epoch:  # workers and Go seed from a step's epoch
            steps = (step._replace(epoch=seed_epoch) for step in steps)
        lookahead = Lookahead(steps, (self._runner or reader).has_batch)
        if steps is not None and self._mover is not None:
            steps = lookahead
        if self._runner is not None:
            batches = self._runner.batches(reader, seed_epoch, steps or reader.steps(epoch, skip, reads_ahead), self._times)
        else:
            reader.record_waits_in(self._times)
            batches = reader.batches(epoch, skip, reads_ahead) if steps is None else reader.read_batches(steps)
        return agreement.compare_with_ranks(batches, reader, self._sharding_check()), lookahead.next_is_ready

    def _sharding_check(self) -> Any:
        """Return a check that the custom sampler divides the rows among the ranks, or None if none is needed."""
        reader = self._reader
        if self._own is None or reader.place.world_size == 1 or is_evaluating():
            return None
        if self._sharding is not None and self._sharding.is_done:
            return None
        if not advice.warns_of_unsharded_sampler(reader, self._own, self._prepared):
            self._sharding = agreement.sharding_check(reader, self._own, self._times, is_numbered=False)
        return self._sharding

    def _batch_finisher(self) -> Optional[Callable[[Any], Any]]:
        """Return a function that does what is left to do to a batch in the loop's thread, or None if nothing is."""
        collate = self.collate_fn if self._reader.source.collates_batches else None
        if collate is not None and self._reader.request.get("DropBad"):
            collate = partial(iteration.collate_unless_empty, collate)
        if collate is None and self._device_after_collate is None:
            return None
        return partial(iteration.collate_and_move, collate, self._device_after_collate, self._moves_after_collate, self._times)

    @cached_property
    def _moves_after_collate(self) -> MoveHistory:
        return MoveHistory()

    def _note_step(self, step: Step, active: _frameworks.ActiveIteration, claim: Optional[IterationProgress]) -> None:
        """Note that the loop gets a step. Without a claim, the position doesn't move."""
        self._step = active.step = step
        if claim is None:
            self._position.unfollowed += not is_evaluating()
            return
        self.end_of_dataloader = active.end_of_dataloader = step.last
        self._position.record_delivery(claim, step, self._reader)

    def _advise_on_start(self, epoch: int, skip: int) -> None:
        """Warn if a resumed pass may not go on where the run was."""
        if self._skipped and (epoch or skip) and not self._informed and counting.needs_saved_state(self._reader):
            self._informed = True
            warn(advice.NO_STATE, ResumeWarning)
        self._skipped = False

    def _advise_on_workers(self) -> None:
        """Warn if training waits because of a worker option that the user has left at its default."""
        if self._may_advise_workers:
            status.advise_workers(status.collect_stats(self._reader, self._runner, self._times), self._times)
        elif self._may_advise_persistence:
            self._times.advise_persistent_workers()

    def __getitem__(self, index: Any) -> NoReturn:
        raise TypeError(
            "A Loader does not support indexing. Iterate over it directly instead of wrapping it in a DataLoader. "
            "With transformers.Trainer, override get_train_dataloader or get_eval_dataloader to return the Loader."
        )

    def __len__(self) -> int:
        """Return the number of batches that this rank reads in an epoch."""
        if is_endless(self._reader):
            raise TypeError(
                "The Loader has no len() because its Stream is endless. For epochs of n rows, use Stream(..., "
                "length=n) or mix(..., length=n). To train without epochs, set a step limit such as max_steps."
            )
        self._locate()
        self._length = int(self._reader.table["batches"]) if self._own is None else self._own.batch_count()
        return self._length

    def __bool__(self) -> bool:
        return is_endless(self._reader) or len(self) > 0

    def set_epoch(self, epoch: int) -> None:
        """Name the epoch of the next pass, and tell the user's sampler.

        Without it, a pass is in the epoch that the sampler's set_epoch has named, or else the next.
        A position that load_state_dict has set in this epoch is kept. If another epoch would lose or repeat rows,
        the next pass raises ValueError. For an endless Stream, it has no effect.
        """
        position = self._position
        number = integer("epoch", epoch, 0)
        if is_endless(self._reader):
            return
        self._discard_overlap(unless=number)
        if self._count is not None:
            self._count.epoch = number
            self._count.asked = True
            if self._count.shift:
                return
        position.set_epoch(number, is_from_framework=False)
        if self._own is not None:
            # A run of release 462510b has left the epoch of deeper samplers alone, and must get the same rows.
            follows = position.sampler_epoch is not None
            self._own.set_epoch(epoch, at_any_depth=follows)
            if follows:
                position.set_sampler_epoch(self._own.epoch())

    def _discard_overlap(self, unless: Optional[int] = None) -> None:
        if self._runner is not None:
            self._runner.discard_prefetched(unless)

    def _sampler_epoch(self) -> Optional[int]:
        return None if self._own is None else self._own.epoch()

    @property
    def sampler(self) -> Any:
        """The user's sampler, or else the Loader itself, since Lightning calls sampler.set_epoch."""
        _frameworks.install()  # this is the first thing that Lightning reads
        return self if self._sampler is None else self._sampler

    @cached_property
    def dataset(self) -> Any:
        """The Dataset or Stream that was given, or a shardfeed.Dataset for a path."""
        return self._reader.source.dataset

    @property
    def samples(self) -> List[Any]:
        """The row numbers of the batch that the loop got last."""
        samples = self._step.samples if self._step else []
        return list(samples) if isinstance(samples, list) else samples.tolist()

    @property
    def origins(self) -> List[List[Origin]]:
        """Batch.origins of the batch that the loop got last, also if a collate_fn has made another type of it."""
        if not self._reader.request.get("Origins"):
            raise AttributeError(OFF)
        return self._step.origins.rows() if self._step else []

    @property
    def dropped(self) -> Sequence[DroppedRow]:
        """Batch.dropped of the batch that the loop got last, also if a collator has made another type of it."""
        return self._step.dropped if self._step else ()

    @property
    def padded(self) -> int:
        """The number of padding rows at the end of the batch that the loop got last."""
        return self._step.padded if self._step else 0

    def stats(self) -> Stats:
        """Return where the time of all passes has gone, and what would help."""
        return status.collect_stats(self._reader, self._runner, self._times)

    def state_dict(self, back: int = 0, *, end_epoch: bool = False) -> Dict[str, Any]:
        """Return the position after the last batch that the loop got, as JSON.

        A loop that reads ahead passes back=1 for the position before the latest call of next, and
        so on up to 16. The call that ended a pass counts too.
        Pass end_epoch=True if the rest of this epoch will not be read, as after a break or a zip(). The state then
        resumes with the next epoch. If training continues elsewhere than the state would, the Loader issues a ResumeWarning.
        The state of a Stream has only this rank's bookmarks, so save that of AllRanks. This call doesn't wait for other ranks.
        """
        if not self._warned_of_one_state and sys._getframe(1).f_globals.get("__name__") == advice.DISTRIBUTED_SAVER:
            self._warned_of_one_state = advice.check_distributed_save(self._reader)
        return self._position.save(self._reader, integer("back", back, 0), bool(end_epoch))

    def load_state_dict(self, state: Union[Mapping[str, Any], Sequence[Mapping[str, Any]]]) -> None:
        """Start the next pass at the position of a state, of that of AllRanks, or of a list with the states of all ranks.

        The number of ranks and batch_size may have changed, if the rows read so far are a multiple of the
        new batch_size * world_size * accumulation, or the data is a Stream. Within an optimizer step, none
        of the three may change. That is checked again when the pass starts.
        A Stream gives the same rows from one rank's state, but must then transform the other ranks' rows again.
        An iterator that has given batches before this call raises RuntimeError: make a new one.
        """
        self._locate()
        loaded = states.state_for_rank(state, self._reader.place.rank)
        states.check_keys(loaded)
        if self._offered is not None:  # Accelerate keeps only rank 0's state of a registered Loader
            loaded = states.merge_bookmarks(loaded, [self._offered])
        self._position.load(loaded, self._reader, self._sampler_epoch() is not None, states.saved_marks(state))
        advice.check_state_from_other_rank(loaded, self._reader.place.rank, self._own)
        self._discard_overlap()
        self._count = None
        self._offered = None
        self._informed = self._informed or "order" in loaded

    @property
    def _differs_by_rank(self) -> bool:
        """Whether each rank has a state of its own."""
        return has_streams(self._reader) or self._own is not None

    @property
    def _needs_gathering(self) -> bool:
        """Whether a framework's checkpoint should get the states of all ranks. A subclass with its own state_dict decides itself."""
        return self._differs_by_rank and type(self).state_dict is Loader.state_dict

    def _state_before(self, batches: int) -> Optional[Dict[str, Any]]:
        """Return the state without the batches that a framework has read ahead, or None if there are none, or a subclass decides."""
        if not batches or type(self).state_dict is not Loader.state_dict:
            return None
        return self.state_dict(min(batches, len(self._position._history)))

    def _of_all_ranks(self, gathered: Mapping[int, Mapping[str, Any]]) -> Dict[str, Any]:
        """Return one state for those of some processes, by global rank. Raise ValueError if they differ, or are too few."""
        state = states.merge_states(gathered)
        ranks = self._reader.place.world_size
        # torch.distributed.checkpoint asks for the state of a new Loader before it loads one.
        if len(gathered) < ranks and self._differs_by_rank and (state["epoch"] or state["batch"]):
            raise ValueError(
                f"The Loader has world size {ranks}, but states were gathered from only {len(gathered)} of the ranks. Use a process group "
                "that contains all ranks, or save loader.state_dict() on each rank and load the list of states."
            )
        return state

    def _compare_accumulation(self, theirs: int, setting: str) -> None:
        """Raise ValueError if the Loader was given another accumulation than a setting of its framework has."""
        accumulating.check_matches(self._accumulation, theirs, setting)

    def _accumulates_as(self, state: Mapping[str, Any]) -> bool:
        """Report whether a state has the Loader's accumulation."""
        return self._reader.parse_order(state.get("order")).accumulation == self._reader.accumulation()

    def _is_of_run(self, state: Mapping[str, Any]) -> bool:
        """Report whether a state has the Loader's order and seed."""
        return counting.is_same_run(state, self._position, self._reader)

    def _record(self, accumulation: int) -> Optional[Dict[str, Any]]:
        """Return what the checkpoints of Accelerate and Trainer keep. The user's sampler alone decides its rows."""
        if self._own is not None:
            return None
        return counting.checkpoint_record(self._position, self._reader, self._count, accumulation)

    def _offer(self, saved: Optional[Dict[str, Any]], accumulation: int, file: str, others: Sequence[Dict[str, Any]] = ()) -> None:
        """Take a result of _record, or None if a checkpoint has none. It is used if the program then skips batches or epochs.

        others are the records of other ranks, for their bookmarks.
        """
        if self._own is not None or (self._position.is_loaded() and self._offered is None):
            return
        if saved is not None and has_streams(self._reader):
            state = states.merge_bookmarks(saved["state"], [other["state"] for other in others])
            saved = {**saved, "state": state}
            if is_endless(self._reader):
                self._load_endless(state, file)
                return
            self._offered = state
        epoch = self._position.epoch if self._count is None else self._count.epoch
        self._count = None if saved is None else counting.Count(epoch, saved, accumulation, file)
        self._skipped = saved is None
        if self._count is not None:
            self._count.asked = self._position.was_epoch_set()  # set_epoch may come before load_state

    def _load_endless(self, state: Mapping[str, Any], file: str) -> None:
        """Load the state of an endless Stream from the file of a framework's checkpoint."""
        try:
            self.load_state_dict(state)
        except ValueError as error:
            counting.refuse_incompatible_state(error, file)
            return
        self._offered = state

    def _skip_to(self, batch: int) -> None:
        """Start the next pass at a batch, unless a loaded position is after it, or is in an endless Stream."""
        if self._count is not None:
            self._count.skip = max(0, batch)
            self._count.asked = True
            return
        self._skipped = self._skipped or batch > 0
        self._locate()
        self._position.hide_evaluation()
        self._position.undo_peek(self._reader)
        if is_endless(self._reader) and self._position.is_loaded() and self._informed:
            if batch > 0 and not self._position.changed and not self._position.has_skipped:
                advice.check_skip_count(self._position.start(self._reader)[1], batch)
            return
        length = self._reader.table_of(self._position.epoch)["batches"] if self._own is None else self._own.batch_count_or_none()
        self._position.sync_sampler_epoch(self._sampler_epoch())
        if batch > 0:  # which replaces the loaded position, so the pass can't tell
            self._position.check_epoch(self._reader, self._sampler_epoch())
        self._position.skip_to(batch, self._reader, length)

    def _prepare(self, device: Any) -> None:
        """Give batches on the device of an Accelerator, unless that is None or the Loader has its own."""
        self._prepared = True
        if device is None or self._device is not None or not self._tensors:
            return
        if self._reader.source.collates_batches and self.collate_fn is not None:  # which may need the CPU
            self._device_after_collate = device
        else:
            self._mover = mover(device)

    def _stepper(self) -> Stepper:
        """Return what write uses in place of passes. The Loader must have a collator."""
        assert self._runner is not None
        return Stepper(self._reader, self._runner, self._times)

    def _in_fixed_order(self) -> Loader:
        """Return a copy that reads the same batches in each epoch."""
        if has_streams(self._reader):
            raise ValueError("Lightning's overfit_batches option is not supported with a Stream, which yields different rows in each epoch. Use shardfeed.Dataset(path) with a transform.")
        other = copy(self)
        other._position, other._own = Position(), self._own and self._own.with_fixed_order()
        other._reader.request = {**self._reader.request, "Order": "sequential"}
        other._reader.adopted = None
        other._key_among_ranks = None
        return other

    def _locate(self) -> None:
        """Find the rank again."""
        _frameworks.install()
        before, length = self._reader.place, self._length
        self._reader.sync_process()
        place, now = self._reader.place, self._reader.table["batches"]
        if place != before and length not in (None, now) and self._own is None:
            self._length = None
            warn(
                f"len(loader) changed from {length} to {now} because this process is now rank {place.rank} of "
                f"{place.world_size}. A learning rate schedule or other value computed from the old length may be "
                "wrong. Initialize the process group before you call len(loader), or pass rank and world_size to the "
                "Loader."
            )

    @property
    def _endless(self) -> bool:
        return is_endless(self._reader)

    @property
    def _feed(self) -> Any:
        return self._reader.feed

    def __getstate__(self) -> Dict[str, Any]:
        """Return the options and the position. The copy starts its processes when it is used."""
        copies = {"_reader": copy(self._reader), "_runner": copy(self._runner), "_position": self._position.copy(self._reader)}
        return {**vars(self), **copies, "_count": copy(self._count), "_times": Times(), "_sharding": None}
