"""Read row ranges from a source, run the transform through a Loader, and encode the results."""

import os
from base64 import b64encode
from collections import deque
from collections.abc import Callable, Generator, Iterable, Sequence
from contextlib import AbstractContextManager, closing, nullcontext
from dataclasses import dataclass, field
from functools import cached_property, partial
from hashlib import blake2b
from time import perf_counter
from typing import Any, NamedTuple

from .._base.system import is_unix
from .._base.warning import warn
from .._batches.step import Step
from .._loading.loader import Loader
from .._loading.stepper import Stepper
from .._pace.meter import StepTimes
from .._transforms.state_checks.stateful import Finding
from .._workers.outputs.results import WriteTransforms
from . import fingerprint, migrate, without_loader
from .block import Block
from .digest import CodeDigest, DataDigest
from .encoder import Encoder
from .file_sources import CountedFiles, UncountedFiles
from .held import ReaderProcessSession
from .images import LOSSLESS, ImageFormat
from .iterable import SequentialRows
from .pace import MAX_BLOCK_ROWS, BlockSizer
from .program import BLOCK_ROWS, SubprocessSession, WriterSession
from .segments import Segment
from .source import Excerpt, SourceOptions, WriteSource
from .sources import make_source
from .target import NO_EARLIER_JOB, EarlierJob
from .transforms import ResultEncoder, unwrap_transform
from .values import RowError

_EncodedBlocks = Generator[tuple[Sequence[int], Any]]
_SizedSpan = tuple[range, Callable[[], int]]  # source rows, and a function that returns the next block's size limit

_HAS_LOADER = is_unix()
_PREFETCH = 4  # blocks per worker
_SLOW_SECONDS = 10.0  # the time in the user's code after which write() advises num_workers
_SLOW_WARNING = (
    "write() spends most of its time in your Dataset or transform, which runs in the calling process. To run it in "
    "parallel in worker processes, set num_workers. To silence this warning, set num_workers=0."
)
_SEED_WARNING = (
    "The Dataset uses random numbers, but write() seeds each row from its index and ignores torch.manual_seed and "
    "numpy.random.seed, so every write produces the same values. To vary them, pass a different seed each time, for "
    "example write(..., seed=1)."
)


class Identity(NamedTuple):
    """The options and hashes that identify a write, used to detect a changed source or transform.

    An executor task may see only part of the data, so it receives these values from the process that called
    write().
    """

    plan: dict[str, str]
    checks: dict[str, str]
    fingerprints: dict[str, str]
    earlier_plan: dict[str, str]  # overrides `plan` for a job with an earlier format version; "" unsets a key


@dataclass
class WriteDiagnostics:
    """Tracks whether the transform was detected to be stateful, and which warnings have been shown.

    Tasks that belong to the same write and run in the same process share one instance.
    """

    finding: Finding = Finding()  # result of the statefulness check, including the modified variable
    has_warned: bool = False  # whether the warning about a stateful transform has been shown
    image_warnings: set[str] = field(default_factory=set)  # image warnings already shown


class Rows:
    """Reads, transforms and encodes any range of source rows for write().

    `transform` is the result of transforms.chain_transforms. `save_progress` makes the write resumable, and is set
    if the write uses `part`, `resume`, an executor or a transform.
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
        save_progress: bool,
        identity: Identity | None = None,
        image_format: ImageFormat = LOSSLESS,
        earlier: EarlierJob = NO_EARLIER_JOB,
    ) -> None:
        self._names, self._transform, self._workers, self._seed = names, transform, workers, seed
        self._may_advise_workers = workers is None
        self._has_identity = identity is not None
        self.worker_hash = ""  # result of hash_code(); only set in an executor task
        self.diagnostics = WriteDiagnostics()
        self._columns: set[str] = set()  # column names seen so far
        if identity is not None:
            self.plan, self.checks, self.fingerprints, self.earlier_plan = identity
        # With a batched transform, each part must begin at a block boundary.
        self.is_batched = isinstance(transform, WriteTransforms) and transform.batched
        self.earlier = earlier
        self._earlier_source = migrate.source_as_in_version(data, earlier.version) if earlier.version else None
        source = self._source = make_source(data, SourceOptions(names, transform, seed, save_progress))
        self._encoder = Encoder(names, transform is not None or source.is_file_based)
        self._collator: Encoder | ResultEncoder = self._encoder
        if isinstance(transform, WriteTransforms):
            self._collator = ResultEncoder(self._encoder, self.is_batched, bool(names))
        self.saves_progress = save_progress or source.is_file_based  # whether a killed write can be resumed
        if isinstance(source, CountedFiles):
            source.load_metadata(self._stepper)
        self.length, self.skip_bad, self.arrow = source.length, source.skip_bad, source.arrow
        self.is_sequential = source.iterable is not None
        self.is_table_copy = source.arrow is not None and source.in_memory  # in-memory Arrow data, copied as is
        self.has_transform = transform is not None
        self.iterable = source.iterable if isinstance(source.iterable, SequentialRows) else None  # a Python iterable
        # Otherwise, the plan and the checks identify the output, or the job has no blocks.
        may_change = self.has_transform or source.is_file_based or (source.runs_user_code and source.arrow is None)
        self.records_segments = may_change  # whether to checksum every block
        self._encoder.image_format = image_format
        self._encoder.tracking = source.tracking()
        self._encoder.mixed = {column["name"] for column in source.stored if column["kind"] in ("json", "value")}
        self._encoder.arrow = source.copy_source
        if transform is None and not names and identity is None:
            _warn_if_file_paths(source.head())

    def session(self, path: str, rows_per_shard: int) -> WriterSession:
        """Open a session with the Go shard writer, reusing the process that reads the source if possible."""
        if self._source.is_file_based:
            return ReaderProcessSession(self._stepper.connect(), path, rows_per_shard)
        return SubprocessSession(path, rows_per_shard)

    def schema(self) -> str | None:
        """Return the source's Arrow schema, serialized and base64-encoded, or None if it isn't Arrow data."""
        copy_source = self._source.copy_source
        return None if copy_source is None else b64encode(copy_source.schema()).decode()

    def digest(self, block: Block, drop: bool = False) -> str:
        """Return the checksum of `block`. Set `drop` if it won't be written, so that the Go process frees it."""
        if block.held_id:
            return str(self._stepper.calls().call({"Digest": {"Block": block.held_id, "Drop": drop}}))
        return blake2b(block.data[block.hash_offset :].data, digest_size=8).hexdigest()

    @property
    def workers(self) -> int:
        """The number of worker processes, or 0 if no Loader has been created."""
        return self._loader.num_workers if "_loader" in vars(self) else 0

    @property
    def transforms_in_this_process(self) -> bool:
        """Whether there is a transform that runs without workers, so that each call can change its variables."""
        return self.has_transform and not self._workers

    def _worker_times(self) -> StepTimes:
        """Return the time spent on all blocks so far. A write has no training steps, so the Pacer never resets it."""
        return self._loader._times.pacer.latest if "_loader" in vars(self) else StepTimes()

    def compute_identity(self) -> None:
        """Collect the options and hashes used to detect a changed source or transform on resume.

        This sets the fields of Identity as attributes. Call it before reading any rows.
        """
        if self._has_identity:
            return
        source = self._source
        data_digest = DataDigest(source.data if source.in_memory else None)
        code_digest = CodeDigest(
            [
                unwrap_transform(self._transform),
                data_digest.objects if source.in_memory or source.is_file_based else source.data,
            ]
        )
        # A mismatch in the plan or checks rejects the job. A fingerprint mismatch only causes more verification.
        self.checks = {"the source's data": data_digest.hash}
        self.fingerprints = {"code": code_digest.code, "defaults": code_digest.defaults, "settings": code_digest.hash}
        self.fingerprints.update(source.file_fingerprints())
        source_plan = _describe_source(source)
        self.earlier_plan = {}
        if self._earlier_source is not None:
            with closing(self._earlier_source):
                self.earlier_plan = {**dict.fromkeys(source_plan, ""), **_describe_source(self._earlier_source)}
        self.plan = {
            "names": repr(list(self._names)) if self._names else "",
            "transform": "" if self._transform is None else "given",
            **source_plan,
            **self._encoder.image_format.plan(),
            **({"seed": str(self._seed)} if self._seed else {}),
            **({"batched": "True"} if self.is_batched else {}),
        }

    def hash_code(self) -> str:
        """Return a hash of the user's code and settings, as currently loaded in this process."""
        code_digest = CodeDigest(
            [unwrap_transform(self._transform), self._source.data if self._source.runs_user_code else None]
        )
        return code_digest.code + code_digest.hash

    def identity(self) -> Identity:
        """Return the values set by compute_identity(), for sending to executor tasks."""
        return Identity(self.plan, self.checks, self.fingerprints, self.earlier_plan)

    def slice_for_task(self, span: range) -> Excerpt:
        """Return the source data to send to an executor task that writes the rows in `span`."""
        return self._source.slice_for_task(span)

    def skipped(self) -> tuple[int, int]:
        """Return the number of rows dropped by skip_bad, as (while scanning files, later in the Loader)."""
        return self._source.undecodable_count(), self._stepper.skipped if "_loader" in vars(self) else 0

    @cached_property
    def _loader(self) -> Loader:
        source = self._source
        # A shardfeed.Dataset already carries its skip_bad setting.
        options: dict[str, Any] = {"skip_bad": source.skip_bad} if isinstance(source, UncountedFiles) else {}
        return Loader(
            source.indexed,
            BLOCK_ROWS,
            shuffle=False,
            seed=self._seed or 0,
            rank=0,
            world_size=1,
            as_="numpy",
            transform=self._transform,
            collate_rows=self._collator,
            num_workers=self._workers,
            prefetch_factor=_PREFETCH,
            worker_init_fn=_disable_tokenizer_threads if self._workers else None,  # it would ask for workers
            **options,
        )

    @cached_property
    def _stepper(self) -> Stepper:
        return self._loader._stepper()

    def blocks(self, span: range) -> Generator[Block]:
        """Yield encoded blocks for the source rows in `span`, which may extend past the end of the data."""
        sizer = BlockSizer()
        sized_span = (span, sizer.size_limit) if self._source.is_file_based else _with_limit(span, BLOCK_ROWS)
        with closing(self._generate_blocks([sized_span], False)) as blocks:
            for block in blocks:
                sizer.note(min(block.rows, block.used), self.workers, self._worker_times())
                if block.images is not None:
                    self._columns |= block.images.columns
                    self._emit_image_warnings(block.images.warnings)
                yield block
        if self.arrow is not None and self._source.copy_source is not None:
            self._columns.update(self._source.copy_source.names)

    def recompute_blocks(self, spans: Sequence[range], in_one_process: bool = False) -> Generator[Block]:
        """Recompute previously written blocks for verification. `spans` contains each block's source rows."""
        return self._generate_blocks([_with_limit(span, MAX_BLOCK_ROWS) for span in spans], in_one_process)

    def recompute_segments(self, segments: Sequence[Segment]) -> Generator[Block]:
        """Recompute all blocks of previously written segments for verification."""
        return self._generate_blocks([_with_limit(each.span, each.size_limit) for each in segments], False)

    def _emit_image_warnings(self, messages: Iterable[str]) -> None:
        for message in sorted(set(messages) - self.diagnostics.image_warnings):
            self.diagnostics.image_warnings.add(message)
            warn(message)

    def _generate_blocks(self, spans: Sequence[_SizedSpan], in_one_process: bool) -> Generator[Block]:
        """Yield encoded blocks for the source rows in `spans`. Raise ValueError if a row can't be stored.

        Only file sources use the size limits.
        """
        source = self._source
        if source.iterable is None:
            spans = [(range(self.length or 0)[span.start : span.stop], limit) for span, limit in spans]
        if source.arrays is not None:
            for span, _ in spans:
                yield from self._encoder.encode_arrays(
                    source.arrays, range(span.start - source.first, span.stop - source.first), source.first
                )
            return
        if source.arrow is not None and source.copy_source is not None:
            for span, _ in spans:
                yield from source.copy_source.blocks(
                    range(span.start - source.first, span.stop - source.first), source.first
                )
            return
        limits: deque[int] = deque()  # the size limits of the blocks that the workers are computing
        with closing(self._encode_rows(spans, in_one_process, limits)) as blocks:
            while True:
                with self.task_lock:
                    positions, block = next(blocks, ((), None))
                if block is None:
                    return
                if isinstance(block, RowError) and self.is_batched:
                    call = positions[block.row :][:BLOCK_ROWS]
                    raise ValueError(f"Cannot write rows {call[0]} to {call[-1]}: {block.problem}")
                if isinstance(block, RowError):
                    raise ValueError(f"Cannot write row {positions[block.row]}: {block.problem}")
                yield block._replace(size_limit=limits.popleft()) if limits else block

    def _encode_rows(self, spans: Sequence[_SizedSpan], in_one_process: bool, limits: deque[int]) -> _EncodedBlocks:
        """Read, transform and encode the rows in `spans`, yielding (row indices, Block or RowError) pairs."""
        source = self._source
        ranges = [span for span, _ in spans]
        read = source.read(ranges) if self._transform is None else None
        if read is not None:
            for positions, rows in read:
                yield positions, self._encoder(rows)
        elif self._transform is None and not isinstance(source, CountedFiles) and not _HAS_LOADER:
            yield from without_loader.blocks(source.indexed, ranges, self._encoder, self._workers or 0, self._seed or 0)
        else:
            with closing(self._encode_with_loader(spans, in_one_process, limits)) as steps:
                yield from self._collator.finalize(steps) if isinstance(self._collator, ResultEncoder) else steps

    def _encode_with_loader(
        self, spans: Sequence[_SizedSpan], in_one_process: bool, limits: deque[int]
    ) -> _EncodedBlocks:
        """Process the rows in `spans` with a Loader, yielding (row indices, encoded result) pairs.

        If `in_one_process` is set, a single process transforms all rows, which is needed to detect stateful
        transforms.
        """
        stepper = self._stepper
        seed_warning = _SEED_WARNING if self._seed is None and not self.saves_progress else ""
        with (
            closing(self._steps(spans, limits)) as steps,
            closing(stepper.run(steps, in_one_process, seed_warning)) as blocks,
        ):
            try:
                for step, block in blocks:
                    self.diagnostics.finding = max(self.diagnostics.finding, stepper.finding)
                    self._advise_workers()
                    yield self._source.row_numbers(step), block
            except RuntimeError as error:
                if isinstance(error.__cause__, StopIteration):  # Python's default message omits the row
                    raise RuntimeError(
                        "The Dataset or transform raised StopIteration, possibly by calling next() without a "
                        f"default: {error.__cause__}"
                    ) from error.__cause__
                raise

    def _advise_workers(self) -> None:
        """Warn once if the user's code takes most of the time, and is stateless, so that workers could share it."""
        runs_user_code = self.has_transform or self._source.runs_user_code
        if not (self._may_advise_workers and runs_user_code) or self.diagnostics.finding.variable:
            return
        times = self._loader._times
        if times.user > max(_SLOW_SECONDS, (perf_counter() - times.created_at) / 2):
            self._may_advise_workers = False
            warn(_SLOW_WARNING)

    def _steps(self, spans: Sequence[_SizedSpan], limits: deque[int]) -> Generator[Step]:
        """Yield the Loader's steps for `spans`, and append to `limits` the size limit with which each was read."""
        limit = 0  # stays 0 if the source has a fixed block size

        def fetch_limit(size_limit: Callable[[], int]) -> int:
            nonlocal limit
            limit = size_limit()
            return limit

        for span, size_limit in spans:
            with closing(self._source.steps(span, self._stepper, partial(fetch_limit, size_limit))) as steps:
                for step in steps:
                    limits.append(limit)
                    yield step

    def close(self) -> None:
        """Close the source and the Loader, and warn about image options for columns that were never seen."""
        self._source.close()
        if "_loader" in vars(self):
            self._stepper.close()
        if self._columns:
            self._emit_image_warnings(self._encoder.image_format.unknown_column_warnings(self._columns))


def _with_limit(span: range, size_limit: int) -> _SizedSpan:
    return span, lambda: size_limit


def _describe_source(source: WriteSource) -> dict[str, str]:
    """Return the entries of a job's plan that identify its source."""
    subject = "files and selection" if source.is_file_based else "data"
    return {
        "the source's number of rows": str(source.length),
        f"the hash of the source's {subject}": fingerprint.hash_data(source.fingerprint_input()),
        **source.options,
    }


def _warn_if_file_paths(rows: Sequence[object]) -> None:
    """Warn if the rows are paths to existing files, since the user probably meant to write their contents."""
    if rows and all(isinstance(row, str) and os.path.exists(row) for row in rows):
        warn(
            f"write() is storing file paths such as {str(rows[0])!r}, not the contents of the files. To write the "
            "contents, pass shardfeed.concat(list(paths)) as the source. If you meant to store the paths, pass "
            'names=["path"] to silence this warning.'
        )


def _disable_tokenizer_threads(worker: int) -> None:
    os.environ.setdefault("TOKENIZERS_PARALLELISM", "false")  # the workers use all cores already
