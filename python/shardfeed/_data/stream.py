"""The public class Stream.

A Stream only describes its files and its transform. A Loader passes that description to the reader process, a child
process written in Go, which does the reading.
"""

import os
from collections.abc import Callable, Sequence
from contextlib import closing
from typing import TYPE_CHECKING, Any, Literal, NoReturn

from .._feed.tables import Table
from .._options.checks import seconds
from .._options.reading import check_names
from .._options.request import Request
from . import operations
from .files import Files
from .operations import Operation
from .streamed import Streamed, brace_pattern, stream_transforms

if TYPE_CHECKING:
    from typing import Unpack

    from .._options.hints import Options, Path, Strategy
else:  # for typing.get_type_hints
    Options = Path = Strategy = Any
    Unpack = {Options: Any}


class Stream:
    """A dataset that streams rows from a file, directory, glob pattern or URL, and transforms them on the fly.

    A Stream only lists its files, without counting their rows. It is endless, and is reshuffled on every pass::

        web = Stream("s3://corpus/web/*.jsonl.zst", transform=tokenize).pack(4096)
        for batch in Loader(web, batch_size=8):
            loss = model(**batch).loss

    Read a Stream with shardfeed.Loader. It is not an IterableDataset, and does not work with a DataLoader. It also
    differs from the Loader's order="streaming" and "streaming:auto", which read a Dataset a few shards at a time.

    The list of files is fixed when the Stream is created: files added later are ignored, and a modified file raises
    an error. A Stream can be pickled if its transform can. It owns no process, so it does not need to be closed.

    The Loader runs the transform in the main process, unless you ask it for workers, for example with num_workers. The
    workers are kept between epochs, and set TOKENIZERS_PARALLELISM=false, unless that variable is already set. The
    transform never runs in a constructor, but the Loader may first call it on a few rows to discover the columns, and
    discard the results.

    Args:
        path: The file, directory, glob pattern or URL to read, or a list of them. The order of a list is ignored.
        transform: A function that receives a row and returns a row, a list of rows, or None to drop the row. It must
            be deterministic. The global random number generators of random, numpy and torch are seeded from the
            source, pass, file and row.
        length: The number of rows per epoch, or of packed rows after pack. Each epoch continues where the previous
            one ended. Without a length, the Loader has no len(), and iterating over it never ends.
        batched: If True, the transform receives and returns a list of rows, which suits fast tokenizers. Each call
            receives up to 256 rows with pack, and up to 32 otherwise.
        lanes: The number of files that are read concurrently across all ranks. Each lane reads one file at a time.
            The default depends on the files and on the global batch size.
        window: The size of the shuffle window: the number of rows of a lane that are shuffled and packed together.
            The default depends on the size of the rows.
        **options: The options of Dataset, such as columns, skip_bad, image_size and timeout.
    """

    __module__ = "shardfeed"

    def __init__(
        self,
        path: Path | Sequence[Path],
        transform: Callable[[Any], Any] | None = None,
        length: int | None = None,
        *,
        batched: bool = False,
        lanes: int | None = None,
        window: int | None = None,
        **options: Unpack[Options],
    ) -> None:
        if TYPE_CHECKING:
            Options(**options)  # This lets editors that use Jedi complete the option names.
        paths = path if isinstance(path, Sequence) and not isinstance(path, (str, bytes)) else [path]
        if wrong := [item for item in paths if not isinstance(item, (str, bytes, os.PathLike))]:
            raise TypeError(
                "Stream expects a file, directory, glob pattern or URL, or a list of them, but got "
                f"{type(wrong[0]).__name__}. To combine several sources, use shardfeed.mix."
            )
        timeout = seconds(options.pop("timeout", 0))
        check_names(options, ("path", "transform", "length", "batched", "lanes", "window", "timeout"))
        files = Streamed(brace_pattern(paths), options, transform, batched, length, lanes, window)
        files.timeout = timeout
        self._open(files)

    @classmethod
    def _of(cls, files: Files) -> Stream:
        """Create a Stream from the description of an operation such as mix or pack."""
        stream = cls.__new__(cls)
        stream._open(files)
        return stream

    def _open(self, files: Files) -> None:
        """Ask the reader process to list the files and validate the options. No transform is run."""
        stored = files
        if stream_transforms(files):
            # These options apply to the transform's output, so they cannot be checked against the stored columns.
            stored = files.changed(pad=None, pad_multiple=None, max_length=None)
        request: Request = {**stored.request(), "AsRows": True, "OnlyListing": True, "BatchSize": 1}
        with closing(Table(request, files.folder, files.warned, files.timeout)) as feed:
            files.remember(iter(feed.table["snapshots"]))
        self._files = files

    def pack(
        self,
        length: int,
        column: str | None = None,
        strategy: Strategy = "best_fit",
        *,
        pad: int = 0,
        loss_mask: str | None = None,
        flatten: bool = False,
        keep: Sequence[str] = (),
        too_long: Literal["drop"] | None = None,
    ) -> Stream:
        """Pack the documents that the transform returns into rows of `length` tokens. See Dataset.pack for the options.

        Each shuffle window is packed separately. The Stream's own length then counts packed rows.

        If a document has no value for a column in keep, such as a document without an image, the transform can omit the
        key, or set it to None or an empty array. At least one source must return the key within roughly its first
        16,000 rows. position_ids may have the shape [axes, tokens].
        """
        pack_fields = operations.pack_fields(length, column, strategy, pad, loss_mask, flatten, keep, too_long)
        return Stream._of(Operation("pack", [self._files], **pack_fields))

    def __repr__(self) -> str:
        return self._files.text() if hasattr(self, "_files") else object.__repr__(self)

    def __bool__(self) -> bool:
        return True

    # These Dataset methods exist only to raise helpful errors. They are hidden from type checkers, so that using them
    # is also reported statically.
    if not TYPE_CHECKING:

        def __len__(self) -> NoReturn:
            raise TypeError(
                "A Stream has no len() because its rows are not counted in advance. Read it with shardfeed.Loader "
                "instead of a DataLoader. If you need len(loader), create the Stream with length=n, the number of "
                "rows per epoch."
            )

        def __getitem__(self, index: object) -> NoReturn:
            raise TypeError(
                "A Stream does not support indexing. Read it with shardfeed.Loader instead of a DataLoader, or use "
                "shardfeed.Dataset(path) for random access."
            )

        def __iter__(self) -> NoReturn:
            raise TypeError(
                "A Stream is not directly iterable. Iterate over shardfeed.Loader(stream, batch_size) instead, with "
                "collate_rows=list if you want lists of rows."
            )

        def column(self, *arguments: object, **keywords: object) -> NoReturn:
            """Raise TypeError, because a Stream has no row indices."""
            raise TypeError("A Stream does not support column(). Use shardfeed.Dataset(path) instead.")

        def select(self, *arguments: object, **keywords: object) -> NoReturn:
            """Raise TypeError, because a Stream has no row indices."""
            raise TypeError(
                "A Stream does not support select(). Return None from the transform to drop a row, or use "
                "shardfeed.Dataset(path)."
            )

        def split(self, *arguments: object, **keywords: object) -> NoReturn:
            """Raise TypeError, because a Stream has no row indices."""
            raise TypeError(
                "A Stream does not support split(). Store each split in separate files, or use shardfeed.Dataset(path)."
            )

        def weighted(self, *arguments: object, **keywords: object) -> NoReturn:
            """Raise TypeError, because a Stream has no row indices."""
            raise TypeError(
                "A Stream does not support weighted(). To weight individual rows, open the data with "
                "shardfeed.Dataset(path) instead. To give each of several Streams a weight, use shardfeed.mix."
            )

        def bucket(self, *arguments: object, **keywords: object) -> NoReturn:
            """Raise TypeError, because a Stream's row lengths are not known in advance."""
            raise TypeError(
                "A Stream does not support bucket() because its row lengths are not known in advance. Use pack() "
                "instead, or open the data with shardfeed.Dataset(path), which supports bucket()."
            )
