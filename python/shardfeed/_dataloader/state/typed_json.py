"""Serialize values as JSON while preserving their types. Unlike pickle, loading runs no code from a checkpoint.

Scalars and lists are plain JSON. Any other value is a JSON object whose only key is the name of its type. For example,
(1, 2) is {"tuple": [1, 2]}. A mapping lists its keys and then its values: {1: "a"} is {"dict": [[1], ["a"]]}.
"""

import base64
import json
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Sequence
from dataclasses import is_dataclass
from pathlib import Path, PurePath
from typing import Any

import numpy
import torch

from ..._base.stand_ins import plain_type

_CUDA_TENSOR = "cuda.Tensor"
_SCALARS = frozenset({type(None), bool, int, float, str})
_COLLECTIONS = {kind.__name__: kind for kind in (tuple, set, frozenset)}
_MAPPINGS = {kind.__name__: kind for kind in (dict, OrderedDict, Counter)}
_PATHS = {type(path).__name__: type(path) for path in (Path(), PurePath())}
# The supported values of defaultdict.default_factory.
_FACTORIES = {repr(kind): kind for kind in (None, bool, int, float, str, list, dict, set, deque, Counter)}


def dumps(value: object, classes: Sequence[type] = ()) -> str:
    """Serialize a value. `classes` lists the allowed named tuples and dataclasses; other objects raise TypeError."""
    return json.dumps(_encode(value, classes), separators=(",", ":"))


def can_store(value: object) -> bool:
    """Report whether dumps can serialize a value."""
    try:
        _encode(value, ())
    except TypeError:
        return False
    return True


def has_cuda_tensor(text: str) -> bool:
    """Report whether a string returned by dumps contains a CUDA tensor."""
    return f'{{"{_CUDA_TENSOR}":' in text


def loads(text: str, classes: Sequence[type] = ()) -> Any:
    """Deserialize a string returned by dumps."""
    by_name = {kind.__name__: kind for kind in classes}
    return json.loads(text, object_hook=lambda tagged: _decode(tagged, by_name))


def _encode(value: Any, classes: Sequence[type]) -> Any:
    """Convert `value` to JSON-compatible data. Types other than scalars and lists become {type name: content}."""
    kind = plain_type(value)
    if kind in _SCALARS:
        return value
    if kind is list:
        has_only_scalars = _SCALARS.issuperset(map(type, value))  # a fast path
        return list(value) if has_only_scalars else [_encode(item, classes) for item in value]
    # Reduce the value to simpler content, which the last line encodes in turn.
    name = kind.__name__
    content: Any
    if kind in _COLLECTIONS.values():
        content = list(value)
    elif kind in _MAPPINGS.values():
        content = [list(value), list(value.values())]
    elif kind is defaultdict and value.default_factory in _FACTORIES.values():
        content = [repr(value.default_factory), dict(value)]
    elif kind in _PATHS.values():
        content = str(value)
    elif kind in classes:
        fields = vars(value) if is_dataclass(value) else value._asdict()
        content = [list(fields), list(fields.values())]
    elif kind is bytes:
        content = base64.b64encode(value).decode()
    elif kind is deque:
        content = [list(value), value.maxlen]
    elif kind is torch.Tensor and value.is_cuda:
        # None stands for the current GPU, which may be a different one after a restart.
        gpu = None if value.device.index == torch.cuda.current_device() else value.device.index
        name, content = _CUDA_TENSOR, [value.numpy(force=True), gpu]
    elif kind is torch.Tensor:
        content = value.numpy()
    elif kind is numpy.ndarray and value.dtype.kind in "biufcSU":  # booleans, numbers or strings
        content = [value.tobytes(), value.dtype.str, list(value.shape)]
    elif isinstance(value, numpy.generic):  # a NumPy scalar, which is stored as a zero-dimensional array
        name, content = "generic", numpy.asarray(value)
    else:
        raise TypeError(f"Cannot serialize a value of type {name}.")
    return {name: _encode(content, classes)}


def _decode(tagged: dict[str, Any], classes: dict[str, type]) -> Any:
    """Convert one {type: content} object to its value. json.loads has already decoded the content."""
    ((name, content),) = tagged.items()
    if name in _COLLECTIONS:
        return _COLLECTIONS[name](content)
    if name in _MAPPINGS:
        return _MAPPINGS[name](dict(zip(*content)))  # content is [keys, values]
    if name == "defaultdict":
        factory_name, items = content[0], content[1]
        return defaultdict(_FACTORIES[factory_name], items)
    if name in _PATHS:
        return _PATHS[name](content)
    if name == "bytes":
        return base64.b64decode(content)
    if name == "deque":
        return deque(*content)
    if name == "Tensor":
        return torch.from_numpy(content)
    if name == _CUDA_TENSOR:
        tensor, gpu = torch.from_numpy(content[0]), content[1]
        if not torch.cuda.is_available():
            return tensor
        return tensor.cuda(gpu if gpu in range(torch.cuda.device_count()) else None)
    if name == "ndarray":
        data, dtype, shape = content
        return numpy.frombuffer(bytearray(data), dtype).reshape(shape)
    if name == "generic":
        return content[()]  # the scalar in a zero-dimensional array
    fields = dict(zip(*content))  # a named tuple or dataclass, stored as [field names, values]
    return classes[name](**fields)
