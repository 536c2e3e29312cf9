"""Read any range of the rows of a source, run the transform on a Loader's workers, and encode the results."""

from __future__ import annotations

import os
import sys
from base64 import b64encode
from collections.abc import Callable, Generator, Iterable, Sequence
from contextlib import AbstractContextManager, closing, nullcontext
from dataclasses import dataclass, field
from hashlib import blake2b
from typing import Any, NamedTuple

from .._base.forks import cached_property
from .._base.system import is_unix
from .._base.warning import warn
from .._batches.step import Step
from .._loading.loader import Loader
from .._loading.stepper import Stepper
from .._transforms.stateful import Finding
from .._workers.results import WriteTransforms
from . import fingerprint, without_loader
from .block import Block
from .digest import CodeDigest, DataDigest
from .encoder import Encoder
from .file_sources import CountedFiles, UncountedFiles
from .held import FeedProgram
from .images import LOSSLESS, ImageFormat
from .pace import MOST_ROWS, Pace
from .program import BLOCK, Conversation, Program
from .source import Excerpt, SourceOptions
from .sources import source_of
from .target import VERSION
from .transforms import ResultEncoder, users_code
from .values import RowError

_Encoded = Generator[tuple[Sequence[int], Any], None, None]

_HAS_LOADER = is_unix()
_SEED_WARNING = (
    "The Dataset uses random numbers, but write() seeds each row from its index and ignores torch.manual_seed and "
    "numpy.random.seed, so every write produces the same values. To vary them, pass a different seed each time, for "
    "example write(..., seed=1)."
)


class Identity(NamedTuple):
    """The hashes and options that Rows.identify computes.

    A task has only part of the data, so it receives them from its driver.
    """

    plan: dict[str, str]
    checks: dict[str, str]
    fingerprints: dict[str, str]


@dataclass
class TransformMemory:
    """Records whether the transform is stateful, and which warnings were shown.

    All tasks of a write in one process share an instance.
    """

    finding: Finding = Finding()  # the variable in which it remembers rows, if one was found
    has_warned: bool = False  # whether the user was warned of that finding
    image_warnings: set[str] = field(default_factory=set)  # the warnings about images that were shown


class Rows:
    """The source of a write and the user's code. It gives any range of the source's rows as blocks.

    transform is a result of transforms.joined. keep says that the write has parts, resume or a transform, so that Go
    keeps its progress.
    """

    task_lock: AbstractContextManager[object] = nullcontext()  # held while the user's code may run in this process
    is_partial = False  # whether other processes or calls transform some of the rows

    def __init__(
        self,
        data: object,
        names: Sequence[str] | None,
        transform: Any,
        workers: int | None,
        seed: int | None,
        keep: bool,
        identity: Identity | None = None,
        image_format: ImageFormat = LOSSLESS,
        job_version: int = VERSION,
    ) -> None:
        self._names, self._transform, self._workers, self._seed = names, transform, workers, seed
        self._has_identity = identity is not None
        self.worker = ""  # in an executor's task, the worker's result of hash_code
        self.memory = TransformMemory()
        self._columns: set[str] = set()  # the column names in the blocks so far
        if identity is not None:
            self.plan, self.checks, self.fingerprints = identity
        # With a batched transform, each part must begin at a block boundary.
        self.is_batched = isinstance(transform, WriteTransforms) and transform.batched
        options = SourceOptions(names, transform, seed, keep, self.is_batched, job_version)
        self.job_version = job_version
        self.is_released = options.is_released
        source = self._source = source_of(data, options)
        self._encoder = _encoder_class(self.is_released)(names, transform is not None or source.is_files)
        self._collator = self._encoder
        if isinstance(transform, WriteTransforms):
            self._collator = ResultEncoder(self._encoder, self.is_batched, bool(names))
        self.keeps_progress = keep or source.is_files  # whether the stored rows survive a kill
        if isinstance(source, CountedFiles):
            source.learn(self._stepper)
        self.length, self.skip_bad, self.arrow = source.length, source.skip_bad, source.arrow
        self.is_sequential = source.iterable is not None
        self.is_table_copy = source.arrow is not None and source.in_memory  # Arrow data in memory, which Go copies
        self.has_transform = transform is not None
        self._encoder.image_format = image_format
        self.job_fields: dict[str, object] = {}  # further fields for Go's writing.Job
        if self.is_released:
            self.job_fields = self._encoder.keep_types(source.stored, source.classes, transform)
        else:
            self._encoder.tracking = source.tracking()
            self._encoder.mixed = {column["name"] for column in source.stored if column["kind"] in ("json", "value")}
            self._encoder.arrow = source.copied
        if source.may_hold_file:
            self._prefer_this_process()
        if transform is None and not names and identity is None:
            _warn_of_paths(source.head())

    def program(self, path: str, rows_per_shard: int) -> Conversation:
        """Start Go's side of the write. If Go reads the source, that runs in the same process."""
        if self._source.is_files and not self.is_released:
            return FeedProgram(self._stepper.connect(), path, rows_per_shard)
        return Program(path, rows_per_shard)

    def schema(self) -> str | None:
        """Return the schema of a source of Arrow data for Go, or None."""
        copied = self._source.copied
        return None if copied is None else b64encode(copied.schema()).decode()

    def digest(self, block: Block, drop: bool = False) -> str:
        """Return the hash of a block for a probe. drop says that the block won't be written, so Go can free it."""
        if block.held:
            return str(self._stepper.calls().call({"Digest": {"Block": block.held, "Drop": drop}}))
        return blake2b(block.data[block.unhashed :].data, digest_size=8).hexdigest()

    def _prefer_this_process(self) -> None:
        """Default to no workers for data that may hold an open file, which forks would share.

        A map-style Dataset in a program that uses torch is probably made for workers, so it still gets them. So does a
        write that keeps its progress.
        """
        if (
            self._workers is None
            and not self.keeps_progress
            and (isinstance(self._source.data, Iterable) or "torch" not in sys.modules)
        ):
            self._workers = 0

    @property
    def workers(self) -> int:
        """The number of processes that run the user's code."""
        return self._loader.num_workers if "_loader" in vars(self) else 0

    def identify(self) -> None:
        """Compute the plan, checks and fingerprints (see the package docstring). Call this before reading rows."""
        if self._has_identity:
            return
        source = self._source
        whole = DataDigest(source.data if source.in_memory else None)
        program = CodeDigest(
            [users_code(self._transform), whole.objects if source.in_memory or source.is_files else source.data]
        )
        # If the plan or a check differs, the job is refused. If a fingerprint does, more rows are compared.
        self.checks = {"the source's data": whole.hash}
        self.fingerprints = {"code": program.code, "settings": program.hash}
        if (stamp := source.stamp()) is not None:
            self.fingerprints["files"] = stamp
        self.plan = {
            "names": repr(list(self._names)) if self._names else "",
            "transform": "" if self._transform is None else "given",
            "the source's number of rows": str(self.length),
            "the hash of the source's " + ("files and selection" if source.is_files else "data"): fingerprint.of_data(
                source.sample()
            ),
            **source.options,
            **self._encoder.image_format.plan(),
            **({"seed": str(self._seed)} if self._seed else {}),
            **({"batched": "True"} if self.is_batched else {}),
        }

    def hash_code(self) -> str:
        """Return a hash of the user's code and settings, as this process has them."""
        program = CodeDigest([users_code(self._transform), self._source.data if self._source.has_code else None])
        return program.code + program.hash

    def identity(self) -> Identity:
        """Return the results of identify, to pass them to tasks."""
        return Identity(self.plan, self.checks, self.fingerprints)

    def excerpt(self, span: range) -> Excerpt:
        """Return the data for the Rows of a task, which reads only these rows."""
        return self._source.excerpt(span)

    def skipped(self) -> tuple[int, int]:
        """Return how many rows skip_bad dropped while Go decoded uncounted files, and how many later in the Loader."""
        return self._source.undecodable(), self._stepper.skipped if "_loader" in vars(self) else 0

    @cached_property
    def _loader(self) -> Loader:
        source = self._source
        # A Dataset has its own skip_bad.
        options: dict[str, Any] = {"skip_bad": source.skip_bad} if isinstance(source, UncountedFiles) else {}
        return Loader(
            source.indexed,
            BLOCK,
            shuffle=False,
            seed=self._seed or 0,
            rank=0,
            world_size=1,
            as_="numpy",
            transform=self._transform,
            collate_rows=self._collator,
            num_workers=self._workers,
            prefetch_factor=4,
            worker_init_fn=_one_thread,
            persistent_workers=False,
            **options,
        )

    @cached_property
    def _stepper(self) -> Stepper:
        return self._loader._stepper()

    def blocks(self, span: range) -> Generator[Block, None, None]:
        """Yield the rows of a range, which may end beyond the last row."""
        pace = Pace()
        with closing(self._blocks([span], False, lambda: BLOCK if self.is_released else pace.rows)) as blocks:
            for block in blocks:
                pace.note(min(block.rows, block.used), self.workers)
                if block.images is not None:
                    self._columns |= block.images.columns
                    self._warn_of_images(block.images.warnings)
                yield block
        if self.arrow is not None and self._source.copied is not None:
            self._columns.update(self._source.copied.names)

    def blocks_again(self, spans: Sequence[range], in_one_process: bool = False) -> Generator[Block, None, None]:
        """Compute stored blocks again, for probes. Each span is the range of source rows that gave one block."""
        return self._blocks(spans, in_one_process, lambda: BLOCK if self.is_released else MOST_ROWS)

    def _warn_of_images(self, messages: Iterable[str]) -> None:
        for message in sorted(set(messages) - self.memory.image_warnings):
            self.memory.image_warnings.add(message)
            warn(message)

    def _blocks(
        self, spans: Sequence[range], in_one_process: bool, size: Callable[[], int]
    ) -> Generator[Block, None, None]:
        """Yield the rows of some ranges as blocks. If the source is files, size() limits the rows of the next block."""
        source = self._source
        if source.iterable is None:
            spans = [range(self.length or 0)[span.start : span.stop] for span in spans]
        if source.arrays is not None:
            for span in spans:
                yield from self._encoder.of_arrays(
                    source.arrays, range(span.start - source.first, span.stop - source.first), source.first
                )
            return
        if source.arrow is not None and source.copied is not None:
            for span in spans:
                yield from source.copied.blocks(
                    range(span.start - source.first, span.stop - source.first), source.first
                )
            return
        with closing(self._encoded(spans, in_one_process, size)) as blocks:
            while True:
                with self.task_lock:
                    positions, block = next(blocks, ((), None))
                if block is None:
                    return
                if isinstance(block, RowError) and self.is_batched:
                    call = positions[block.row :][:BLOCK]
                    raise ValueError(f"Cannot write rows {call[0]} to {call[-1]}: {block.problem}")
                if isinstance(block, RowError):
                    raise ValueError(f"Cannot write row {positions[block.row]}: {block.problem}")
                yield block

    def _encoded(self, spans: Sequence[range], in_one_process: bool, size: Callable[[], int]) -> _Encoded:
        """For each block, yield the numbers of its source rows, and the Block or a RowError."""
        source = self._source
        read = source.read(spans) if self._transform is None else None
        if read is not None:
            for positions, rows in read:
                yield positions, self._encoder(rows)
        elif self._transform is None and not isinstance(source, CountedFiles) and not _HAS_LOADER:
            yield from without_loader.blocks(source.indexed, spans, self._encoder, self._workers, self._seed or 0)
        else:
            with closing(self._from_loader(spans, in_one_process, size)) as steps:
                yield from self._collator.finished(steps) if isinstance(self._collator, ResultEncoder) else steps

    def _from_loader(self, spans: Sequence[range], in_one_process: bool, size: Callable[[], int]) -> _Encoded:
        """Do the work of _encoded with a Loader.

        With in_one_process, a single process transforms all the rows, as a repeated probe needs.
        """
        stepper = self._stepper
        seed_warning = _SEED_WARNING if self._seed is None and not self.keeps_progress else ""
        with (
            closing(self._steps(spans, size)) as steps,
            closing(stepper.run(steps, in_one_process, seed_warning)) as blocks,
        ):
            try:
                for step, block in blocks:
                    self.memory.finding = max(self.memory.finding, stepper.finding)
                    yield self._source.numbers(step), block
            except RuntimeError as error:
                if isinstance(error.__cause__, StopIteration):  # Python's own message doesn't name the row
                    raise RuntimeError(
                        "The Dataset or transform raised StopIteration, possibly by calling next() without a "
                        f"default: {error.__cause__}"
                    ) from error.__cause__
                raise

    def _steps(self, spans: Sequence[range], size: Callable[[], int]) -> Generator[Step, None, None]:
        for span in spans:
            yield from self._source.steps(span, self._stepper, size)

    def close(self) -> None:
        """End the Loader's process, and let go of an iterable."""
        self._source.close()
        if "_loader" in vars(self):
            self._stepper.close()
        if self._columns:
            self._warn_of_images(self._encoder.image_format.warnings_for(self._columns))


def _encoder_class(is_released: bool) -> Any:
    if not is_released:
        return Encoder
    from .released import blocks

    return blocks.Encoder


def _warn_of_paths(first: Sequence[object]) -> None:
    """Warn if the first rows are paths of existing files, since the user probably meant to write their contents."""
    if first and all(isinstance(row, str) and os.path.exists(row) for row in first):
        warn(
            f"write() is storing file paths such as {str(first[0])!r}, not the contents of the files. To write the "
            "contents, pass shardfeed.concat(list(paths)) as the source. If you meant to store the paths, pass "
            'names=["path"] to silence this warning.'
        )


def _one_thread(worker: int) -> None:
    os.environ.setdefault("TOKENIZERS_PARALLELISM", "false")  # the workers use all cores already
