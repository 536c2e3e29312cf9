"""Convert the output rows of a Stream's transform into columns for sequence packing, which is done in Go.

The transform runs in jobs, each on a chunk of input rows. Each output row is one document, and each of its keys is
handled in one of three ways:

  - A per-token column, such as "input_ids" or "labels", has one value for each token. A TokenColumn collects it.
  - A per-document column, such as an image, is listed in pack(keep=...). A KeptColumn collects it.
  - Any other key is omitted. If it contains arrays, images or labels, Go warns the user or stops.
"""

from collections.abc import Iterable, Mapping, Sequence
from operator import itemgetter

from numpy import ndarray

from ..._base.hints import Sample
from ..._batches.late import LateName
from ..._feed.jobs import Column
from .column_choice import ColumnOptions, choose_columns
from .kept import KeptColumn, is_array, is_empty
from .token_column import TokenColumn


class OmittedArrays:
    """Finds the arrays, images and labels that sequence packing discards, so that Go can report them.

    Each column is classified by its first nonempty value.
    """

    def __init__(self) -> None:
        self.keys: list[str] = []  # omitted keys that are known to contain arrays
        self.undecided: list[str] = []  # omitted keys that have had only empty values so far

    def add_keys(self, keys: Iterable[object], collected: Iterable[str]) -> None:
        """Record any new column names in `keys` that are not `collected`, for classify_keys() to inspect."""
        known = {*collected, *self.undecided, *self.keys}
        for key in keys:
            if isinstance(key, str) and key not in known:
                known.add(key)
                self.undecided.append(key)

    def classify_keys(self, row: Sample) -> None:
        """Use the values in `row` to determine which of the unclassified columns contain arrays.

        A column whose value is empty stays unclassified.
        """
        for key in [key for key in self.undecided if not is_empty(row.get(key))]:
            self.undecided.remove(key)
            if key == "labels" or is_array(row[key]):
                self.keys.append(key)


class TokenCollector:
    """Collects a transform's output rows into columns for sequence packing.

    Call add() or add_all() with the rows of one job, and then columns().

    Args:
        names: The names of the per-token columns, or None to detect them from the first row that has tokens.
        token_key: The name of the column with the token IDs. If "", look for "input_ids" and then "tokens".
        expected_keys: The keys that every row must have, apart from `keep`. All jobs of a transform share the set.
            It starts empty, and the transform's first row fills it.
        keep: The names of the per-document columns.
        optional: The names of per-token columns that a row may omit. Go fills in a default for such a row.
        is_trial: Whether the job's only purpose is to find the columns.
    """

    def __init__(
        self,
        names: Sequence[str] | None,
        token_key: str,
        expected_keys: set[object],
        keep: Sequence[str] = (),
        optional: Sequence[str] = (),
        is_trial: bool = False,
    ) -> None:
        self._options = ColumnOptions(listed=names, token_key=token_key, optional=optional, is_trial=is_trial)
        self._expected_keys = expected_keys
        self._columns: list[TokenColumn] = []  # empty until a row reveals the per-token columns
        self._kept = {name: KeptColumn(name) for name in keep}
        self.omitted = OmittedArrays()

    def add(self, row: Sample) -> None:
        """Append the values in `row` to the columns. Empty documents are skipped until the columns are known."""
        row_with_kept = row  # the checks below must not see the per-document columns, so remove those from `row`
        if self._kept and isinstance(row, Mapping):
            row = {name: value for name, value in row.items() if name not in self._kept}

        is_like_earlier_rows = self._columns and type(row) is dict and row.keys() == self._expected_keys
        if not is_like_earlier_rows:
            self._check_keys(row)
            if not self._columns:
                self._columns = choose_columns(row, self._options)  # an empty document may reveal none
            if collected := self._options.listed or [column.name for column in self._columns]:
                self.omitted.add_keys([*row, *self._expected_keys], collected)
        if self.omitted.undecided:
            self.omitted.classify_keys(row)
        if not self._columns:  # the columns are still unknown, so skip this empty document
            return

        for column in self._columns:
            value = row.get(column.name)
            # Fast path: a 1-D array extends the column's current run (consecutive rows with the same dtype).
            if type(value) is ndarray and value.dtype is column.dtype and value.ndim == 1:
                column.current_run.append(value.tobytes())
            else:
                column.add([] if value is None and column.name in self._options.optional else value)
        if self._kept:
            for kept in self._kept.values():
                kept.add(row_with_kept)

    def _check_keys(self, row: Sample) -> None:
        """Raise an error unless the row is a dict with the same keys as the transform's first row."""
        if not isinstance(row, Mapping):
            raise TypeError(
                "Sequence packing requires rows that are dicts, but the transform produced a row of type "
                f'{type(row).__name__}. Make each row a dict such as {{"input_ids": ids}}.'
            )
        if not self._expected_keys:
            self._expected_keys.update(row)
        differing_keys = {key for key in self._expected_keys.symmetric_difference(row) if type(key) is not LateName}
        if differing_keys.difference(self._options.optional):
            raise ValueError(
                f"The transform returned rows with different keys: {sorted(self._expected_keys, key=str)} and "
                f"{sorted(row, key=str)}. Return the same keys for every row. A key may be missing only if it is "
                "listed in the Stream's `fill` option or in pack(keep=...)."
            )

    def add_all(self, rows: list[Sample]) -> None:
        """Append `rows` to the columns, in bulk if they all have the same keys and dtypes."""
        done = 0
        while done < len(rows) and not self._columns:
            self.add(rows[done])
            done += 1
        rest = rows[done:]
        needs_per_row_work = self._kept or self.omitted.undecided
        if needs_per_row_work or not self._try_add_in_bulk(rest):
            for row in rest:
                self.add(row)

    def _try_add_in_bulk(self, rows: list[Sample]) -> bool:
        """Append `rows` and return True if their keys and dtypes match the previous row. Otherwise return False."""
        if set(map(type, rows)) != {dict} or set(map(len, rows)) != {len(self._expected_keys)}:
            return False
        try:
            values = {key: list(map(itemgetter(key), rows)) for key in self._expected_keys}
        except KeyError:
            return False
        if not all(column.can_append_in_bulk(values.get(column.name, [])) for column in self._columns):
            return False
        for column in self._columns:
            column.current_run += map(ndarray.tobytes, values[column.name])
        return True

    def columns(self) -> list[Column]:
        """Return the per-token columns and then the per-document columns, or [] if there are no tokens."""
        columns = [column.to_column() for column in self._columns]
        if not any(len(column.values) for column in columns):
            return []
        if self._options.is_trial:  # omit the optional columns without values, because they have no type yet
            columns = [column for column in columns if len(column.values) or column.name not in self._options.optional]
        kept_columns = [kept.to_column() for kept in self._kept.values() if kept.was_seen]
        return columns + kept_columns
