from __future__ import annotations

import os
import sys
import warnings
import weakref
from contextlib import suppress
from functools import partial
from typing import Any, Callable, Dict, Iterator, Mapping, NoReturn, Optional, Sequence, Tuple, Union

from numpy import dtype, ndarray

from . import _frameworks
from ._batch import Batch
from ._device import mover
from ._feed import FORKED, Feed, Stream
from ._layout import Layout
from ._options import by_column, height_and_width, integer, number, path_of
from ._ranks import Ranks, local_ranks, warn_if_launched

_NO_END = 2**62


class Loader:
    """Reads batches of a data set, in a process of its own.

    Each pass is the next epoch, shuffled anew::

        loader = Loader("mnist/train", batch_size=64, seed=0)
        for epoch in range(3):
            for batch in loader:
                loss = model(batch["image"], batch["label"])

    Args:
        data: A directory of Arrow shards, one file, a pattern, or a datasets.Dataset.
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
            looked up again at each pass. With tensor parallelism, give those of the
            data-parallel group.
        order: "shuffled", "torch" (as DistributedSampler), or "interleaved"
            (reads a few shards at a time, for data larger than memory).
        tail: What to do if the ranks can't share an epoch equally: "pad" repeats
            rows, "drop" leaves some out, "uneven" gives some ranks one row more.
        pad: How to get columns whose rows differ in length. {"input_ids": 0} fills
            them with 0, up to the longest in the batch. {"input_ids": None} gives the
            values of all rows end to end, and "input_ids_offsets" with the start of
            each row, then the end. Text and bytes always come as lists.
        max_length: The most values to take from the start of such a row.
        image_size: The height and width of images, or one number for both. Edges are
            cut off and the middle is scaled. Without it, images keep their size, and
            come as a list if their sizes differ.
        pin_memory: Put tensors into pinned memory, for copies to a GPU.
        device: Where the tensors are to be, such as "cuda". The next batch is copied
            there while the loop uses one.
        as_: "torch" for tensors, "numpy" for arrays, or "jax".
        num_workers: The number of batches to read at once. The default is the
            number of cores divided by the ranks on this machine.
        prefetch_factor: The number of batches to read ahead for each worker.
        collate_fn: A function that is called with each batch, on its device. The
            loop gets its result.
        image_crop: "center" or "random". With image_size, "random" scales a random part
            of each image, as torchvision's RandomResizedCrop does.
        image_flip: Mirror half of the images, left to right. Which half, and the random
            parts, depend only on seed, epoch and row.
        fill: Values for nulls: {"age": 0, "name": "unknown"}. Without it, nulls are an
            error. Null lists become empty.
        skip_bad: Leave out up to this many rows that can't be read. In place of an image
            that can't be decoded comes the next good row.
        types: For CSV files, the types of columns: {"zip": "string"}. Others have the
            type that fits all their values.
        tokens: For files that have only tokens: how many a row has. The default is 1024.
        token_type: The type of the tokens, such as "uint16", if the file doesn't say it.
        documents: End rows where documents end. An index of Megatron says where. In
            other files, documents end with the token end_of_text.
    """

    # As on the loaders of Accelerate.
    end_of_dataloader = False
    remainder = -1  # unknown

    batch_sampler = None  # Lightning reads it

    def __init__(
        self,
        data: Any,
        batch_size: int = 1,
        *,
        shuffle: bool = True,
        seed: int = 0,
        drop_last: bool = False,
        columns: Optional[Sequence[str]] = None,
        matrices: Optional[Mapping[str, Optional[Sequence[str]]]] = None,
        rank: Optional[int] = None,
        world_size: Optional[int] = None,
        order: str = "shuffled",
        tail: str = "pad",
        pad: Optional[Mapping[str, Optional[float]]] = None,
        max_length: Optional[int] = None,
        image_size: Union[int, Tuple[int, int], None] = None,
        pin_memory: bool = False,
        device: Any = None,
        as_: str = "torch",
        num_workers: Optional[int] = None,
        prefetch_factor: Optional[int] = None,
        collate_fn: Optional[Callable[[Batch], Any]] = None,
        image_crop: str = "center",
        image_flip: bool = False,
        fill: Optional[Mapping[str, Union[float, str]]] = None,
        skip_bad: int = 0,
        types: Optional[Mapping[str, str]] = None,
        tokens: Optional[int] = None,
        token_type: Any = None,
        documents: bool = False,
        end_of_text: Optional[int] = None,
    ) -> None:
        if not sys.platform.startswith("linux"):
            raise NotImplementedError("Loader needs Linux")
        if as_ not in ("torch", "numpy", "jax"):
            raise ValueError(f'as_ is {as_!r}: use "torch", "numpy" or "jax"')
        if as_ != "torch" and (pin_memory or device is not None):
            raise ValueError(f'pin_memory and device are for tensors: leave them out with as_="{as_}"')
        if isinstance(columns, str):
            raise TypeError(f"columns is a string: write columns=[{columns!r}]")
        if columns is not None and not all(isinstance(name, str) for name in columns):
            raise TypeError(f"columns is {columns!r}: use the names of columns")
        if columns is not None and not columns:
            raise ValueError("columns is empty: name a column, or leave it out to read all")
        self._ranks = Ranks(rank, world_size)
        self._place = self._ranks.find()
        self.batch_size = integer("batch_size", batch_size, 1)
        self.drop_last = bool(drop_last)
        self.collate_fn = collate_fn
        self._convert: Callable[[ndarray], Any] = _itself
        if as_ == "torch":
            try:
                from torch import from_numpy
            except ImportError as e:
                raise ImportError('Loader needs PyTorch for tensors: install torch, or use as_="numpy"') from e
            self._convert = from_numpy
        self._tensors = as_ == "torch"
        self._mover = mover(bool(pin_memory), device) if pin_memory or device is not None else None
        if as_ == "jax":
            import jax  # noqa: F401 (so that it fails here if it is missing)

            self._mover = partial(map, _frameworks.to_jax)
        if type(data).__module__ == "datasets.arrow_dataset":
            from ._datasets import files_of  # imports pyarrow

            data, columns = files_of(data, columns or (), bool(matrices))
        fill = by_column("fill", fill)
        self._options: Dict[str, Any] = {
            "data": path_of(data),
            "columns": list(columns or ()),
            "matrices": {name: list(of or ()) for name, of in (matrices or {}).items()},
            "batch_size": self.batch_size,
            "order": order if shuffle else "sequential",
            "seed": integer("seed", seed, 0, 2**64 - 1),
            "tail": tail,
            "drop_last": self.drop_last,
            "pad": {name: None if value is None else number("pad", name, value) for name, value in by_column("pad", pad).items()},
            "max_length": 0 if max_length is None else integer("max_length", max_length, 1),
            "image_size": height_and_width(image_size),
            "image_crop": image_crop,
            "image_flip": bool(image_flip),
            "fill": {name: number("fill", name, value) for name, value in fill.items() if not isinstance(value, str)},
            "fill_text": {name: value for name, value in fill.items() if isinstance(value, str)},
            "skip_bad": integer("skip_bad", skip_bad, 0),
            "types": {name: str(of) for name, of in (types or {}).items()},
            "tokens": 0 if tokens is None else integer("tokens", tokens, 1),
            "documents": bool(documents),
            "end_of_text": 0 if end_of_text is None else integer("end_of_text", end_of_text, 0),
            # PyTorch's people write 0 for "no other processes".
            "num_workers": max(1, integer("num_workers", num_workers, 0)) if num_workers is not None else 0,
            "prefetch_factor": integer("prefetch_factor", prefetch_factor, 1) if prefetch_factor is not None else 0,
        }
        if token_type is not None:
            self._options["token_type"] = dtype(token_type).name
        self._epoch = 0  # of the next pass
        self._loaded = (0, 0)  # epoch and batch of a loaded state, until a pass starts
        self._position = (0, 0)  # what state_dict returns
        self._pass: object = None  # the pass that started last
        self._ahead: Optional[Tuple[Stream, int]] = None  # a stream that goes on with this epoch
        self._read = False
        self._counted = self._global_batch  # the global batch that _position counts
        self._unchecked: Dict[str, Any] = {}  # what the next pass checks of a loaded or pickled state
        self._length: Optional[int] = None  # what len returned last
        self._folder = ""  # of relative paths, also for a process that starts later
        with suppress(FileNotFoundError):
            self._folder = os.getcwd()
        self._feed: Optional[Feed] = None
        self._locate()

    def __iter__(self) -> Iterator[Any]:
        this = self._begin()
        self._check(self._unchecked)
        epoch, skip = self._next()
        if skip and "batch" not in self._unchecked and self._counted != self._global_batch:
            warnings.warn(
                f"the Loader was pickled after {skip} batches, with another number of ranks: epoch {epoch} starts again", stacklevel=2
            )
            skip = 0
        self._unchecked, self._counted = {}, self._global_batch
        self._epoch, self._loaded = epoch + 1, (epoch + 1, 0)
        self._position = (epoch, skip)
        self._pass = this
        stream = None
        batches = self._batches
        if skip < batches:
            feed = self._ready()
            if self._ahead is not None:
                if self._ahead[1] == epoch and skip == 0:
                    stream = self._ahead[0]
                else:
                    feed.end(self._ahead[0])
                self._ahead = None
            if stream is None:
                stream = feed.start(epoch, skip, _NO_END)
            try:
                done = skip
                with this:
                    for batch in self._run(feed, stream, epoch, skip):
                        this.index = done
                        done += 1
                        self.end_of_dataloader = this.end_of_dataloader = done == batches
                        if self._pass is this:
                            self._position = (epoch, done)
                        yield batch
                        del batch  # so that its memory is used again
                if self._pass is this and self._ahead is None and self._feed is feed:
                    self._ahead, stream = (stream, epoch + 1), None
            finally:
                if stream is not None:
                    feed.end(stream)
        if self._pass is this:
            self._position = self._next()

    def epoch(self, epoch: int, skip: int = 0) -> Iterator[Any]:
        """Return the batches of an epoch without the first skip.

        This changes neither state_dict() nor the epoch of the next pass.
        """
        epoch, skip = integer("epoch", epoch, 0), integer("skip", skip, 0)
        return self._one(epoch, skip)

    def _one(self, epoch: int, skip: int) -> Iterator[Any]:
        this = self._begin()
        if skip >= self._batches:
            return
        feed = self._ready()
        stream = feed.start(epoch, skip, epoch + 1)
        try:
            this.index = skip
            with this:
                for batch in self._run(feed, stream, epoch, skip):
                    yield batch
                    del batch
                    this.index += 1
        finally:
            feed.end(stream)

    def __getitem__(self, index: Any) -> NoReturn:
        raise TypeError(
            "a Loader gives batches in their order: loop over it, without a DataLoader, since it reads ahead itself. "
            "For the Trainer of transformers, return it from get_train_dataloader or get_eval_dataloader of a subclass"
        )

    def __len__(self) -> int:
        """Return the number of batches that this rank reads in an epoch."""
        self._locate()
        self._length = self._batches
        return self._batches

    def set_epoch(self, epoch: int) -> None:
        """Name the epoch of the next pass. It is never needed.

        A position that load_state_dict has set in this epoch is kept.
        """
        self._epoch = integer("epoch", epoch, 0)
        self._position = self._next()

    @property
    def sampler(self) -> "Loader":
        """The Loader itself, since Lightning calls sampler.set_epoch."""
        return self

    def state_dict(self) -> Dict[str, Any]:
        """Return the position after the last batch that the loop got, as JSON."""
        epoch, batch = self._position
        place = self._ranks.find()
        if place.known and "global_batch" not in self._unchecked and (batch == 0 or "batch" in self._unchecked):
            self._counted = self.batch_size * place.world_size
        return {
            "epoch": epoch,
            "batch": batch,
            "global_batch": self._counted,
            "order": self._order,
            "seed": self._options["seed"],
            "tail": self._options["tail"],
        }

    def load_state_dict(self, state: Dict[str, Any]) -> None:
        """Start the next pass at the position of a state.

        The number of ranks may have changed if batch_size times world_size is the
        same. If the ranks aren't known yet, that is checked when the pass starts.
        """
        epoch = integer("epoch of the state", state["epoch"], 0)
        batch = integer("batch of the state", state["batch"], 0)
        self._locate()
        self._check(state, ranks_may_follow=not self._place.known)
        self._unchecked, self._counted = dict(state), state.get("global_batch", self._global_batch)
        self._epoch, self._loaded, self._position, self._pass = epoch, (epoch, batch), (epoch, batch), None

    def _skip_to(self, batch: int) -> None:
        """Start the next pass at a batch, unless a loaded position is after it."""
        epoch, skip = self._next()
        Loader.load_state_dict(self, {**self._unchecked, "epoch": epoch, "batch": max(skip, batch)})

    def _check(self, state: Dict[str, Any], ranks_may_follow: bool = False) -> None:
        """Refuse a state that would go on with other rows."""
        now = {**self._options, "order": self._order, "global_batch": self._global_batch}
        then = integer("global_batch of the state", state.get("global_batch", self._global_batch), 1)
        if then != now["global_batch"] and not (ranks_may_follow and then % self.batch_size == 0):
            raise ValueError(
                f"the state was saved with batch_size * world_size = {then}, and now it is {now['global_batch']}: "
                "change batch_size, so that each step reads the same rows"
            )
        for name in ("order", "seed", "tail"):
            if state.get(name, now[name]) != now[name]:
                raise ValueError(
                    f"the state is from another run: its {name} is {state[name]!r}, and now it is {now[name]!r}"
                )

    @property
    def _global_batch(self) -> int:
        return self.batch_size * self._place.world_size

    def _begin(self) -> _frameworks.Pass:
        """Find the rank for a new pass."""
        feed = self._locate()
        if not self._place.known:
            warn_if_launched()
        return _frameworks.Pass(feed.table["rows"], self.batch_size, self._place.world_size, self._options["tail"])

    def _locate(self) -> Feed:
        """Find the rank again, and return a process for it."""
        _frameworks.install()
        before, self._place = self._place, self._ranks.find()
        if self._feed is not None:
            if self._place[:2] == before[:2]:
                return self._feed
            if self._ahead is not None:
                self._feed.end(self._ahead[0])
            if not self._feed.streams:  # a pass that has begun keeps its process
                self._close()
            self._feed = None
        feed = self._open()
        length = self._length
        if length not in (None, self._batches):
            self._length = None
            warnings.warn(
                f"len(loader) was {length}, and has changed to {self._batches} now that this is rank {self._place.rank} of "
                f"{self._place.world_size}: compute what depends on the length, such as a learning rate schedule, after "
                "the ranks have started, or give the Loader rank and world_size",
                stacklevel=3,
            )
        return feed

    def _open(self) -> Feed:
        """Start the process."""
        self._options.update(rank=self._place.rank, world_size=self._place.world_size, local_ranks=local_ranks())
        feed = Feed(self._options, self._folder)
        self._feed = feed
        self._ahead = None
        self._close = weakref.finalize(self, feed.close)
        self._batches: int = feed.table["batches"]
        self._order: str = feed.table["order"]
        self._layout = Layout(feed.table["columns"], self._convert, self._tensors)
        return feed

    def _ready(self) -> Feed:
        """Return the process, or a new one if it has ended."""
        feed = self._feed or self._open()
        if feed.forked:
            if self._read:
                raise RuntimeError(FORKED % feed.pid)
            self._close.detach()
            feed = self._open()
        elif not feed.alive():
            self._close()
            feed = self._open()
        self._read = True
        return feed

    def _next(self) -> Tuple[int, int]:
        """Return the epoch and the batch at which the next pass starts."""
        return self._epoch, self._loaded[1] if self._loaded[0] == self._epoch else 0

    def _run(self, feed: Feed, stream: Stream, epoch: int, skip: int) -> Iterator[Any]:
        """Return the batches of an epoch as the loop gets them."""
        batches: Iterator[Any] = (self._take(feed, stream, epoch, i) for i in range(skip, self._batches))
        if self._mover is not None:
            batches = self._mover(batches)
        return batches if self.collate_fn is None else map(self.collate_fn, batches)

    def _take(self, feed: Feed, stream: Stream, epoch: int, index: int) -> Batch:
        batch = self._layout.batch(*feed.take(stream))
        batch.epoch, batch.index = epoch, index
        return batch

    def __getstate__(self) -> Dict[str, Any]:
        """Return the options and the position. The copy starts its process when it is used."""
        state = {name: value for name, value in vars(self).items() if name not in ("_close", "_layout")}
        state.update(_feed=None, _ahead=None, _pass=None, _read=False, _options=dict(self._options))
        state.update(_epoch=self._position[0], _loaded=self._position, _unchecked={"order": self._order, **self._unchecked})
        return state


def _itself(array: Any) -> Any:
    return array
