"""The public class Stream."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from contextlib import closing
from typing import TYPE_CHECKING, Any, Literal, NoReturn

from .._feed.tables import Table
from .._options.checks import seconds
from .._options.reading import check_names
from . import operations
from .files import Files
from .operations import Operation
from .streamed import Streamed, transforms_of

if TYPE_CHECKING:
    from typing_extensions import Unpack

    from .._options.hints import Options, Path, Strategy
else:  # for typing.get_type_hints
    Options = Path = Strategy = Any
    Unpack = {Options: Any}


class Stream:
    """The rows of a file, a directory, a pattern or a URL, read and transformed while a Loader runs.

    A Stream needs only the listing of its files. It is endless, and shuffled anew at each pass over them::

        web = Stream("s3://corpus/web/*.jsonl.zst", transform=tokenize).pack(4096)
        for batch in Loader(web, batch_size=8):
            loss = model(**batch, use_cache=False).loss

    A Stream is not the Loader's order="streaming" or "streaming:auto". Those read a Dataset, whose rows are
    counted, a few shards at a time. Nor is it an IterableDataset: shardfeed.Loader reads it, and no DataLoader does.

    It can be pickled if its transform can. It keeps to the files that it saw first: newer ones aren't read, and a changed
    one is an error. It holds no process, so it needs no close.

    The transform never runs in a constructor. A Loader runs it in num_workers processes of its own, or with 0 in the
    loop. These processes set TOKENIZERS_PARALLELISM=false, unless you have set that variable. To learn the columns, the
    Loader may first call it for a few rows whose results aren't used.

    Args:
        path: The files.
        transform: A function from a row to a row, to None to drop it, or to a list of rows. It runs in the
            Loader's workers, and must give the same result each time. The global generators of random,
            numpy and torch are seeded by source, pass, file and row.
        length: The number of rows in an epoch, or of packed rows after pack. The next epoch goes on where
            this one ended. Without it, the Loader has no len, and a loop over it never ends.
        batched: The transform maps a list of rows to a list of rows, as fast tokenizers need. A call gets up
            to 256 rows with pack, and otherwise up to 32.
        lanes: How many files all ranks together read at a time. The default depends on the files and on the
            global batch size.
        window: How many rows of a lane are shuffled and packed together. The default depends on their size.
        **options: The options of Dataset, such as columns, skip_bad, image_size and timeout.
    """

    __module__ = "shardfeed"

    def __init__(
        self,
        path: Path,
        transform: Callable[[Any], Any] | None = None,
        length: int | None = None,
        *,
        batched: bool = False,
        lanes: int | None = None,
        window: int | None = None,
        **options: Unpack[Options],
    ) -> None:
        if TYPE_CHECKING:
            Options(**options)  # for jedi
        if not isinstance(path, (str, bytes, os.PathLike)):
            raise TypeError(
                f"Stream expects a single file, directory, glob pattern or URL, but got {type(path).__name__}. To "
                "combine several sources, use shardfeed.mix."
            )
        timeout = seconds(options.pop("timeout", 0))
        check_names(options, ("path", "transform", "length", "batched", "lanes", "window", "timeout"))
        files = Streamed(path, options, transform, batched, length, lanes, window)
        files.timeout = timeout
        self._open(files)

    @classmethod
    def _of(cls, files: Files) -> Stream:
        """Return the Stream for an operation on streams."""
        stream = cls.__new__(cls)
        stream._open(files)
        return stream

    def _open(self, files: Files) -> None:
        """Let Go list the files and check the options. No transform runs."""
        stored = (
            files.changed(pad=None, pad_multiple=None, max_length=None) if transforms_of(files) else files
        )  # they apply after the transform
        request = {**stored.request(), "AsRows": True, "OnlyListing": True, "BatchSize": 1}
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
        """Pack the documents that the transform returns into rows of length tokens, as Dataset.pack does.

        Each window is packed alone. The length of the Stream then counts packed rows.

        For a document without an image, the transform may leave out a key of keep, or return None or an empty array. But
        some source must return the key among its first 16,000 rows or so. position_ids may have the shape [axes, tokens].
        """
        packing = operations.packing(length, column, strategy, pad, loss_mask, flatten, keep, too_long)
        return Stream._of(Operation("pack", [self._files], **packing))

    def __repr__(self) -> str:
        return self._files.text() if hasattr(self, "_files") else object.__repr__(self)

    def __bool__(self) -> bool:
        return True

    # These need counted rows. A type checker doesn't see them, so it reports their use.
    if not TYPE_CHECKING:

        def __len__(self) -> NoReturn:
            raise TypeError(
                "A Stream has no len() because its rows are not counted. Read it with shardfeed.Loader instead of a "
                "DataLoader, and pass length=n to the Stream if you need len(loader). To count the rows, use "
                "shardfeed.Dataset(path)."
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
            """Raise TypeError: a Stream has no last row."""
            raise TypeError(
                "A Stream does not support column() because it is infinite. Use shardfeed.Dataset(path) instead."
            )

        def select(self, *arguments: object, **keywords: object) -> NoReturn:
            """Raise TypeError: the rows have no numbers."""
            raise TypeError(
                "A Stream does not support select(). Return None from the transform to drop a row, or use "
                "shardfeed.Dataset(path)."
            )

        def split(self, *arguments: object, **keywords: object) -> NoReturn:
            """Raise TypeError: the rows have no numbers."""
            raise TypeError(
                "A Stream does not support split(). Store each split in separate files, or use shardfeed.Dataset(path)."
            )

        def weighted(self, *arguments: object, **keywords: object) -> NoReturn:
            """Raise TypeError: the rows have no numbers."""
            raise TypeError(
                "A Stream does not support weighted(). Weight whole Streams with shardfeed.mix, drop or repeat rows in "
                "the transform, or use shardfeed.Dataset(path)."
            )

        def bucket(self, *arguments: object, **keywords: object) -> NoReturn:
            """Raise TypeError: the lengths of the rows are unknown."""
            raise TypeError(
                "A Stream does not support bucket() because its row lengths are not known in advance. Use pack(), the "
                "pad option, or shardfeed.Dataset(path)."
            )
