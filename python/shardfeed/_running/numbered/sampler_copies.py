"""Copy a sampler for each epoch, so that nothing it does in one epoch affects another epoch or the program."""

import copy
import io
import pickle
import random
import sys
from collections.abc import Iterable
from types import FunctionType, ModuleType
from typing import Any

import numpy

from ..._base.devices import default_device_type
from ..._base.hints import RandomGenerator, UserDataset
from ..._base.stand_ins import StandIn, is_instance, plain_type
from ..._data.dataset import Dataset
from ..._data.wrappers import nested_datasets, torch_class
from ..samplers import instance_dict, nested_samplers, wrapped_samplers

_STANDARD_MODULES = (
    "torch.utils.data.sampler",
    "torch.utils.data.distributed",
    "torchdata.stateful_dataloader.sampler",
    "shardfeed._dataloader.stateful",
)
_SAMPLER_METHODS = {"__iter__", "__len__", "num_samples", "set_epoch", "state_dict"}


def all_samplers(sampler: object) -> list[Any]:
    """Return sampler and all samplers nested in it, outermost first."""
    found = nested_samplers(sampler, _child_samplers)
    return [each for each in found if isinstance(each, Iterable) and not is_instance(each, (str, dict))]


def _child_samplers(sampler: object) -> list[object]:
    """Return the samplers directly inside sampler, excluding any Dataset that a custom class stores as `sampler`."""
    inner = wrapped_samplers(sampler)
    return inner if is_standard(sampler) else [each for each in inner if not _is_dataset(each)]


def _is_dataset(value: object) -> bool:
    if isinstance(value, (torch_class("Sampler"), torch_class("IterableDataset"))):
        return False
    has_sampler_methods = hasattr(type(value), "set_epoch") or hasattr(type(value), "state_dict")
    is_wrapper = any(isinstance(each, torch_class("Sampler")) for each in wrapped_samplers(value))
    return hasattr(type(value), "__getitem__") and not has_sampler_methods and not is_wrapper


def is_standard(sampler: object) -> bool:
    """Report whether a sampler is a fixed sequence of indices, or runs only the code of PyTorch or torchdata."""
    if plain_type(sampler) in (list, tuple, range, numpy.ndarray, torch_class("Tensor", "torch")):
        return True
    custom_classes = [cls for cls in type(sampler).__mro__ if cls.__module__ not in _STANDARD_MODULES]
    return all(_SAMPLER_METHODS.isdisjoint(vars(cls)) for cls in custom_classes)


class SamplerTemplate:
    """Makes copies of a sampler as it was when the template was created.

    The template is a pickle, because loading a long list of indices is many times faster than copy.deepcopy. Random
    number generators, and the objects that all copies share, stay outside it as pickle's persistent IDs.
    """

    def __init__(self, sampler: object, dataset: UserDataset) -> None:
        samplers = all_samplers(sampler)
        self.is_standard = all(map(is_standard, samplers))
        shared = list(nested_datasets(dataset))
        self.dataset_ids = set(map(id, shared))
        if self.is_standard:  # these samplers never modify their data, which may be large
            shared += [
                getattr(each, name, None)
                for each in samplers
                for name in ("dataset", "data_source", "indices", "weights")
            ]
        pickler = _Pickler(sampler, shared, wrappers=set())
        # Seeds depend on the order of the generators. Those inside wrappers come last, so that they shift no others.
        self._outer_generator_ids = list(pickler.generators)
        wrappers = {key for key, each in pickler.shared.items() if _wraps_sampler(each, samplers)} - self.dataset_ids
        if wrappers:
            pickler = _Pickler(sampler, shared, wrappers)
        self._pickled = pickler.file.getvalue()
        self._shared = pickler.shared
        self.shared_ids = set(self._shared)
        self._generators = pickler.generators

    def copy(self) -> tuple[Any, list[RandomGenerator]]:
        """Return a new copy of the sampler, and the copy's random number generators, which the caller must seed."""
        copies = {key: copy.deepcopy(generator) for key, generator in self._generators.items()}
        sampler = _Unpickler(self._pickled, {**self._shared, **copies}).load()
        generators = [copies.pop(key) for key in self._outer_generator_ids]
        # Give a standard sampler the same order whether or not the program has passed it a generator.
        for each in filter(is_standard, all_samplers(sampler)):
            if hasattr(each, "generator") and each.generator is None:
                # A WeightedRandomSampler draws on the device of its weights, and the others on the default device.
                device = getattr(getattr(each, "weights", None), "device", default_device_type())
                each.generator = sys.modules["torch"].Generator(device)
                generators.append(each.generator)
        return sampler, generators + list(copies.values())


def _wraps_sampler(value: object, samplers: list[object]) -> bool:
    """Report whether a value is a PyTorch Dataset that holds a sampler, as in Lightning's DistributedSamplerWrapper."""
    if not isinstance(value, torch_class("Dataset")):
        return False
    sampler_ids = set(map(id, samplers))
    attributes = instance_dict(value).values()
    return any(id(each) in sampler_ids or isinstance(each, torch_class("Sampler")) for each in attributes)


class _Pickler(pickle.Pickler):
    """Pickles a sampler, replacing each random number generator and shared object with its id, and collects them.

    All Datasets are shared, except those whose ids are in `wrappers`.
    """

    def __init__(self, sampler: object, shared: list[object], wrappers: set[int]) -> None:
        self.file = io.BytesIO()
        super().__init__(self.file, pickle.HIGHEST_PROTOCOL)
        self.shared = {id(each): each for each in shared}
        self.generators: dict[int, RandomGenerator] = {}
        self._wrappers = wrappers
        self._generator_types = (
            random.Random,
            numpy.random.Generator,
            numpy.random.RandomState,
            torch_class("Generator", "torch"),
        )
        self._shared_types = (
            type,
            FunctionType,
            ModuleType,
            numpy.memmap,
            StandIn,
            Dataset,
            torch_class("Dataset"),
            torch_class("Dataset", "datasets.arrow_dataset"),
            torch_class("ProcessGroup", "torch.distributed"),
        )
        self.dump(sampler)

    def persistent_id(self, value: Any) -> int | None:
        if type(value) is int:  # by far the most common case
            return None
        if type(value) in self._generator_types:
            self.generators[id(value)] = value
            return id(value)
        if id(value) in self.shared or (isinstance(value, self._shared_types) and id(value) not in self._wrappers):
            self.shared[id(value)] = value
            return id(value)
        return None


class _Unpickler(pickle.Unpickler):
    def __init__(self, pickled: bytes, by_id: dict[int, object]) -> None:
        super().__init__(io.BytesIO(pickled))
        self._by_id = by_id

    def persistent_load(self, key: int) -> object:
        return self._by_id[key]
