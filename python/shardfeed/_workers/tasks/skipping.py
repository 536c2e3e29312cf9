"""The rules of skip_bad that Loader and DataLoader share: which errors are skipped, the limit, and the messages.

A worker records the bad rows of each batch in a Skipper, and sends them along with the batch. The training process then
checks the limit for all batches together, with record_bad_rows.
"""

import inspect
import pickle
import traceback
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from typing import TypeVar

from ..._base.hints import Index, UserDataset
from ..._base.indices import row_key
from ..._base.warning import warn
from ..._data.bad_rows import limit_exceeded_suffix, may_skip
from ..._data.blame import as_exception, is_bad_row
from ..outputs.errors import Failure
from .row_names import describe_row

_Loaded = TypeVar("_Loaded")
_RESUMABLE_CODE = inspect.CO_GENERATOR | inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR


class Skipper:
    """Records and replaces the bad rows of a batch. limit is the value of skip_bad."""

    def __init__(self, limit: int, dataset: UserDataset) -> None:
        self.skipped: dict[int | str, Failure] = {}  # the bad rows, by the key from _key_and_name
        self._limit = limit
        self._dataset = dataset

    def _load_replacement(
        self, row: Index, first_failure: Failure, candidates: Iterable[Index], load: Callable[[Index], _Loaded]
    ) -> _Loaded:
        """Replace a bad row with the first of `candidates` that loads successfully. Raise a Failure if none does."""
        # A bad row is recorded once it has a candidate to replace it. A candidate that fails is the next bad row.
        bad_row, failure = row, first_failure
        for candidate in candidates:
            key, _ = self._key_and_name(bad_row)
            _check_limit(key, failure, self.skipped, self._limit)  # this also bounds the search
            self.skipped[key] = failure
            try:
                return load(candidate)
            except BaseException as error:
                bad_row, failure = candidate, self._wrap_row_error(candidate, error)
        where = f"{first_failure.where} (skip_bad cannot skip this row, because {self._why_no_replacement()})"
        raise Failure(first_failure.error, where, first_failure.trace)

    def _wrap_row_error(self, row: Index, raised: BaseException) -> Failure:
        """Wrap an error from loading `row` in a Failure. Return it if the row can be skipped, or else raise it."""
        if isinstance(raised, Failure):
            raise raised
        error = as_exception(raised)
        _, name = self._key_and_name(row)
        if not self._limit or not is_bad_row(error):
            raise Failure(error, name)
        # The Failure is kept until its batch is delivered, but the error's traceback, causes and attributes refer to
        # the row's data and open files. A pickled copy has the traceback and the causes only as text.
        failure: Failure = pickle.loads(pickle.dumps(Failure(error, name)))
        _clear_frames(raised, seen=set())
        # The frame that caught the error is still running, so it cannot be cleared. Break its cycles with the error.
        raised.with_traceback(None)
        with suppress(AttributeError):  # an exception may be immutable
            raised.__cause__ = raised.__context__ = None
        return failure

    def _key_and_name(self, row: Index) -> tuple[int | str, str]:
        """Return a key that identifies `row` when counting bad rows, and a description of the row for messages."""
        return row_key(row), describe_row(row, self._dataset)

    def _why_no_replacement(self) -> str:
        return "no readable row was found to replace it"


def _clear_frames(error: BaseException | None, seen: set[int]) -> None:
    """Free the local variables in the tracebacks of an error and its causes.

    Code that stores an exception in a variable, as a retry loop does, creates a reference cycle with those variables.
    """
    if error is None or id(error) in seen:
        return
    seen.add(id(error))
    for frame, _ in traceback.walk_tb(error.__traceback__):
        if not frame.f_code.co_flags & _RESUMABLE_CODE:  # clearing would close a generator that is still in use
            with suppress(RuntimeError):  # the frame is still running
                frame.clear()
    _clear_frames(error.__cause__, seen)
    _clear_frames(error.__context__, seen)


def record_bad_rows(skipped: dict[int | str, Failure], seen: set[int | str], limit: int) -> None:
    """Warn about each newly skipped row and add it to the `seen` set. Raise Failure if over `limit` rows are bad."""
    for key, failure in skipped.items():
        _check_limit(key, failure, seen, limit)
        if key not in seen:
            seen.add(key)
            warn(f"Skipping {failure}")


def _check_limit(key: int | str, failure: Failure, seen: Collection[int | str], limit: int) -> None:
    if not may_skip(key, seen, limit):
        raise Failure(failure.error, failure.where + limit_exceeded_suffix(limit), failure.trace)
