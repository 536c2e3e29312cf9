"""Refuse a change to the length of an epoch within a run, because batches() finds its start from that length."""

import weakref
from collections import deque
from collections.abc import Iterable
from itertools import islice

from ..._base.hints import UserDataset
from ..._base.warning import refuse_resume
from ..._data.wrappers import nested_datasets
from ..._workers.inspection.attributes import Attributes
from ..stats import Times

_CHANGED = (
    "The loader's length has changed from %d to %d %s during this run. batches() finds a batch by dividing its number "
    "by the length of an epoch, so rows would be lost or repeated. If the dataset grows or shrinks, iterate over the "
    "loader itself, and resume with state_dict() and load_state_dict(). To number the batches anew, pass start=0."
)
_COMPARED_ROWS = 8  # a plain list or dict is recognized by any one of its first rows, since others may be removed

_latest_calls: weakref.WeakKeyDictionary[Times, LengthCheck] = weakref.WeakKeyDictionary()  # one for each loader
_recent_calls: deque[LengthCheck] = deque(maxlen=16)  # of all loaders, including deleted ones


class LengthCheck:
    """Raises if the epoch length changes within a batches() call, or differs from that of the call it continues.

    `times` identifies the loader, and `paths` names the files that a Loader reads. A LengthCheck outlives its call, so
    it keeps neither the loader nor the Dataset alive.
    """

    def __init__(self, times: Times, dataset: UserDataset, seed: int, start: int, paths: Iterable[str] = ()) -> None:
        self._times = weakref.ref(times)
        self._data = _DataIdentity(dataset, paths)
        self._seed = seed
        self._start = self._end = start  # the range of batches that were delivered
        self._lengths: dict[str, int] = {}  # by unit

    def note_batch(self) -> None:
        """Count a batch that the training loop receives."""
        self._end += 1

    def check(self, batches: int, rows: int | None = None, covers_rows: bool = True) -> None:
        """Record an epoch's length, and raise ValueError if it has changed.

        Pass the Dataset's current number of rows if the batches are counted only once, as a Loader does. covers_rows is
        false if the sampler is known to have been made for a different number of rows.
        """
        lengths = {"batches": batches} if rows is None else {"rows": rows, "batches": batches}
        times = self._times()
        if self._lengths or times is None:
            self._compare(lengths)
        else:
            earlier = self._continued_call(_latest_calls.get(times), batches)
            if earlier is not None and not (covers_rows and self._starts_epoch_after(earlier, batches)):
                earlier._compare(lengths)
            _latest_calls[times] = self
            _recent_calls.append(self)
        self._lengths = lengths

    def _compare(self, lengths: dict[str, int]) -> None:
        for unit, length in lengths.items():
            if self._lengths.get(unit, length) != length:
                refuse_resume(_CHANGED % (self._lengths[unit], length, unit))
                return

    def _starts_epoch_after(self, earlier: LengthCheck, epoch_length: int) -> bool:
        """Report whether `earlier` has finished an epoch, and this call starts the next, so that no row is lost."""
        # Another thread may not have recorded the earlier length yet, and a custom sampler's may be 0.
        epochs, extra_batches = divmod(earlier._end, earlier._lengths.get("batches") or 1)
        return extra_batches == 0 and self._start == epochs * epoch_length

    def _continued_call(self, previous_call: LengthCheck | None, epoch_length: int) -> LengthCheck | None:
        """Return the earlier batches() call that this one continues, or None.

        previous_call is the same loader's latest call, if any.
        """
        if self._start == 0:  # a new run
            return None
        if previous_call is not None and previous_call._seed == self._seed:
            return previous_call
        related = [call for call in _recent_calls.copy() if call._seed == self._seed and call._data.matches(self._data)]
        # Loaders of different lengths may read one Dataset side by side, such as its labeled and unlabeled rows.
        if any(call._lengths.get("batches") == epoch_length for call in related):
            return None
        for call in reversed(related):
            has_delivered = call._end > call._start
            if has_delivered and call._end == self._start:
                return call
        return None


class _DataIdentity:
    """Recognizes a loader's data in another loader, even inside a new Subset or ConcatDataset."""

    def __init__(self, dataset: UserDataset, paths: Iterable[str]) -> None:
        self._keys: set[object] = set(paths)
        self._datasets = weakref.WeakValueDictionary[int, object]()  # by id, since a Dataset may be unhashable
        for each in nested_datasets(dataset):
            if type(each).__weakrefoffset__:
                self._datasets[id(each)] = each
            elif isinstance(each, (list, dict)):
                # These support no weak references, and a new one may reuse a freed one's id. So a row must match too.
                rows = islice(each.values() if isinstance(each, dict) else each, _COMPARED_ROWS)
                self._keys.update((id(each), _fingerprint(row)) for row in rows)

    def matches(self, other: _DataIdentity) -> bool:
        return not self._keys.union(self._datasets).isdisjoint([*other._keys, *other._datasets])


def _fingerprint(row: object) -> int:
    """Return a cheap hash of row, computed from only part of its contents."""
    return hash(repr(Attributes({"row": row}).summaries))
