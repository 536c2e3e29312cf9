"""The cases in which a batch number cannot describe a loader's position, and what to use instead."""

import inspect
from enum import Enum
from typing import Any

from ..._base.hints import UserDataset
from ..._data.wrappers import nested_datasets
from ..samplers import getattr_or_none
from .sampler_copies import is_standard, all_samplers

_USE_STATE = "iterate over the loader itself, and resume with state_dict() and load_state_dict()"


class Refusal(Enum):
    """The reasons why batches() may be unsupported. Each value is a pair of a cause and a suggested alternative.

    In a cause, {name} stands for a class name, and {detail} for a method, an error or an epoch.
    """

    SAMPLER_LACKS_METHOD = (
        "the custom sampler {name} has no {detail} method",
        f"give the sampler set_epoch and __len__ and derive its order from the epoch, or {_USE_STATE}",
    )
    STATEFUL_SAMPLER = "the custom sampler {name} has a state_dict, so its order may depend on its state", _USE_STATE
    SAMPLER_NOT_COPYABLE = (
        "the sampler {name} cannot be copied ({detail})",
        f"keep that object outside the sampler, or {_USE_STATE}",
    )
    NO_RANDOM_ACCESS = "{name} is an IterableDataset or a Stream, which cannot jump to a batch", _USE_STATE
    STATEFUL_DATASET = "the Dataset {name} has a {detail} method, so its rows may depend on its state", _USE_STATE
    OUT_OF_ORDER = "in_order=False makes the order depend on timing", f"set in_order=True, or {_USE_STATE}"
    TORCH_SEEDS = (
        "SHARDFEED_SEEDS=pytorch makes the augmentation depend on earlier batches",
        f"use shardfeed's seeds, or {_USE_STATE}",
    )
    CHANGED_DATA = "allow_changes makes the order depend on the run's history", _USE_STATE
    AUTOMATIC_LANES = (
        'order="streaming:auto" chooses its lanes from the world size at the start of the run',
        f'choose the number of lanes with order="streaming:N", or {_USE_STATE}',
    )
    PENDING_POSITION = (
        "it would ignore the position that load_state_dict() or skip() has set",
        f"remove that call and pass the batch number as start, or {_USE_STATE}",
    )
    OVERRIDDEN_ITERATOR = "it would bypass {name}.{detail}", f"wrap the batches() of a plain loader, or {_USE_STATE}"
    IN_FRAMEWORK = (
        "a framework such as Accelerate or Lightning has prepared this DataLoader",
        "resume with the framework's checkpoint, or call batches() on an unprepared loader with a DistributedSampler",
    )
    EMPTY = (
        "the loader has no batches in epoch {detail}",
        "use a larger dataset, a smaller batch_size or drop_last=False",
    )
    THREADS_AS_WORKERS = "shardfeed cannot seed workers that are threads", "remove multiprocessing_context"
    OTHER_THREAD = (
        "shardfeed cannot seed a Dataset that runs outside the main thread",
        "use at least one worker process, or read the batches in the main thread",
    )

    def error(self, subject: object = None, detail: object = "") -> ValueError:
        """Return a ValueError that explains why batches() is unsupported. subject is the offending object, if any."""
        cause, alternative = self.value
        cause = cause.format(name=type(subject).__name__, detail=detail)
        return ValueError(f"Cannot use batches(), because {cause}. Instead, {alternative}.")


def check_dataset(dataset: UserDataset) -> None:
    """Raise ValueError if dataset, or one nested in it, appears stateful because it defines set_epoch or state_dict."""
    for each in nested_datasets(dataset):
        for method in "set_epoch", "state_dict":
            if _has_method(each, method):
                raise Refusal.STATEFUL_DATASET.error(each, method)


def check_sampler(sampler: object) -> None:
    """Raise ValueError if a custom sampler, at any nesting depth, has state_dict or lacks set_epoch or __len__."""
    for each in all_samplers(sampler):
        if is_standard(each):
            continue
        if _has_method(each, "state_dict"):
            raise Refusal.STATEFUL_SAMPLER.error(each)
        for method in "set_epoch", "__len__":
            if not _has_method(each, method):
                raise Refusal.SAMPLER_LACKS_METHOD.error(each, method)


def check_not_overridden(loader: object, base: type, method: str) -> None:
    """Raise ValueError if loader overrides the named method of its base class, since batches() would bypass it."""
    if inspect.getattr_static(loader, method) is not inspect.getattr_static(base, method):
        raise Refusal.OVERRIDDEN_ITERATOR.error(loader, method)


def _has_method(value: Any, name: str) -> bool:
    return callable(getattr_or_none(value, name))
