"""Detect changes that the program makes between epochs, while a loader still works with older copies of the objects.

Persistent workers keep their copies of the Dataset and the collator. One call of batches() does too, and it also keeps
a copy of the samplers.
"""

import inspect
from collections.abc import Callable, Collection, Mapping
from types import FunctionType
from typing import NamedTuple

from ..._workers.inspection.attributes import Attributes, Change, Item, attribute_names, is_within
from ..._workers.inspection.code_usage import CodeUsage
from ..._workers.inspection.reach import is_user_defined, reachable

# The methods that run when a Dataset, transform, collator or sampler is used.
READING_METHODS = "__getitem__", "__getitems__", "__call__", "forward", "__iter__", "__next__", "__len__"


class MissedChange(NamedTuple):
    """A change to a Dataset, collator or sampler that was made after the loader copied that object."""

    change: Change
    is_certain: bool  # False if it may be a side effect of reading, or may not affect any batch


class StaleCopyDetector:
    """Detects changes to a Dataset, collator or sampler that were made after the loader copied it.

    Args:
        roots: Returns the objects to watch, by name. It is called for each check, since the program may replace one.
        opaque: The ids of objects to skip, because the copies share their contents with the originals.
        sets_epochs: Whether the loader calls set_epoch on the copies, which makes the program's own calls redundant.
    """

    def __init__(
        self, roots: Callable[[], Mapping[str, object]], opaque: Collection[int] = (), sets_epochs: bool = False
    ) -> None:
        self._roots = roots
        self._opaque = opaque
        self._sets_epochs = sets_epochs
        self._copied = Attributes(roots(), opaque)

    @staticmethod
    def watch_code(code: Callable[[], Mapping[str, object]]) -> StaleCopyDetector:
        """Return a detector for the objects that workers have copied, which `code` returns by name.

        It also watches the objects with a set_epoch method that they refer to, and the variables that the user's
        reading methods use.
        """
        found = [each for each in reachable(code().values()) if _has_set_epoch(each) or _is_reading_method(each)]
        indirect = {f"<{_name(each)} {number}>": each for number, each in enumerate(found)}
        return StaleCopyDetector(lambda: {**code(), **indirect})

    def missed_change(self) -> MissedChange | None:
        """Return a change made to the watched objects since the loader copied them, or None if there is none.

        A change that is known to affect the batches takes priority.
        """
        current = Attributes(self._roots(), self._opaque)
        changes = list(current.changes_since(self._copied))
        classes = current.classes()
        if changes and self._sets_epochs:
            epoch_attributes = CodeUsage(classes, ["set_epoch"]).modified()
            changes = [each for each in changes if epoch_attributes.isdisjoint(attribute_names(each.path))]
        if not changes:
            return None
        methods = (*READING_METHODS, "set_epoch") if self._sets_epochs else READING_METHODS
        usage = CodeUsage(classes, methods, current.functions)
        modified_by_reads = usage.modified()
        # A collator may hold the model, whose code rarely builds batches, and which changes when it is merely saved.
        models = current.models | self._copied.models
        if models:
            usage = CodeUsage(current.classes(outside=models), methods, current.functions)
        missed = []
        for change in changes:
            if modified_by_reads.isdisjoint(attribute_names(change.path)):
                is_certain = not is_within(change.path, models) and _affects_batches(change, usage.mentioned)
                missed.append(MissedChange(change, is_certain))
            elif not change.is_addition:  # an addition means that a cache was filled, or a file opened
                missed.append(MissedChange(change, is_certain=False))
        return max(missed, key=lambda each: each.is_certain, default=None)


def _affects_batches(change: Change, referenced_names: set[str]) -> bool:
    """Report whether `change`, a modification of a user object, is known to affect the batches.

    The value must differ from the old one, and must not look like a new cache entry. Its name must also be in
    `referenced_names`, the attributes and keys that the data loading code uses.
    """
    is_new_entry = change.old is None or type(change.path[-1]) is Item or issubclass(change.new.kind, (dict, set))
    may_be_cache = change.is_addition and is_new_entry
    if may_be_cache or not change.content_differs:
        return False
    # A Dataset may hold the program's whole configuration, of which it reads only some attributes or keys.
    keys = [step.key if type(step) is Item else step for step in change.path[1:]]
    names = [key for key in keys if isinstance(key, str)]
    attributes = filter(str.isidentifier, attribute_names(change.path))  # nn.Sequential names its layers by numbers
    return referenced_names.issuperset([*attributes, *names[-1:]])


def _is_reading_method(value: object) -> bool:
    return type(value) is FunctionType and value.__name__ in READING_METHODS and is_user_defined(value)


def _name(value: object) -> str:
    return value.__qualname__ if type(value) is FunctionType else type(value).__name__


def _has_set_epoch(value: object) -> bool:
    """Report whether an object has a set_epoch method, and is neither a sampler nor part of shardfeed."""
    kind = type(value)
    if inspect.getattr_static(kind, "set_epoch", None) is None or str(kind.__module__).startswith("shardfeed."):
        return False
    return not any("Sampler" in base.__name__ for base in kind.__mro__)  # samplers run in the training process
