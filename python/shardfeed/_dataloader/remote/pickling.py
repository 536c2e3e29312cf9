"""Pickle the user's code for another machine, and pickle the results that are sent back."""

import functools
import hashlib
import io
import mmap
import os
import pickle
import sys
from contextlib import suppress
from types import FunctionType
from typing import Any, BinaryIO, NamedTuple

import cloudpickle
import numpy
import torch

from ..._base.hints import Array
from ..._random.pickling import reductions_by_id
from ..._workers.memory import tensor_pickling
from ..._workers.memory.shared_memory import LARGE
from ..reading.reader_spec import ReaderSpec

_CHUNK_BYTES = 4 << 20
_MAIN_MODULES = "__main__", "__mp_main__"  # the second is the main module's name in a spawned rank


class PickledSpec:
    """A pickled ReaderSpec, split into content-addressed chunks so that only changed chunks are sent again."""

    def __init__(self, spec: ReaderSpec, num_workers: int, is_persistent: bool) -> None:
        main = sys.modules["__main__"]
        if main.__name__ == "__mp_main__":
            cloudpickle.register_pickle_by_value(main)
        file = io.BytesIO()
        pickle.dump((os.getcwd(), sys.path, torch.get_default_dtype()), file)
        # The Dataset comes first, so that the spec's new seeds do not shift its bytes.
        _SpecPickler(file, is_persistent).dump((spec.dataset, spec, num_workers))
        data = file.getbuffer()
        chunks = [data[start : start + _CHUNK_BYTES] for start in range(0, len(data), _CHUNK_BYTES)]
        self.hashes = [hashlib.sha256(chunk).hexdigest() for chunk in chunks]
        self.chunks = dict(zip(self.hashes, chunks))


def load_spec(file: BinaryIO) -> tuple[ReaderSpec, int]:
    """Unpickle and return the ReaderSpec and num_workers that the training process sent.

    First adopt that process's working directory, sys.path and default torch dtype.
    """
    directory, module_path, dtype = pickle.load(file)
    with suppress(OSError):  # a Dataset with absolute paths does not need the directory
        os.chdir(directory)
    sys.path[:] = module_path + [entry for entry in sys.path if entry not in module_path]
    torch.set_default_dtype(dtype)
    _, spec, num_workers = pickle.load(file)
    _map.cache_clear()  # the files may be replaced before the next iteration
    return spec, num_workers


class _SpecPickler(cloudpickle.Pickler):  # type: ignore[misc]
    def __init__(self, file: BinaryIO, is_persistent: bool) -> None:
        super().__init__(file, 5)
        self._is_persistent = is_persistent
        self._deleted_file_mappings = _deleted_file_mappings()
        self._generator_reductions = reductions_by_id()

    def reducer_override(self, value: Any) -> Any:
        if id(value) in self._generator_reductions:
            return self._generator_reductions[id(value)]
        whole = _backing_memmap(value) if type(value) in (numpy.memmap, numpy.ndarray) else None
        if whole is not None and not any(whole.ctypes.data in addresses for addresses in self._deleted_file_mappings):
            whole.flush()  # lets other machines see what the program has written
            mode = "r" if whole.mode == "r" else "c"
            modified = int(os.path.getmtime(whole.filename)) if mode == "r" else None
            region = _Region(str(whole.filename), mode, whole.offset, whole.nbytes, modified)
            start = value.ctypes.data - whole.ctypes.data
            return _rebuild_view, (type(value), region, start, value.shape, value.dtype, value.strides)
        is_shared = isinstance(value, torch.Tensor) and value.is_shared()  # type: ignore[no-untyped-call]
        if is_shared and self._is_persistent:
            raise TypeError("changes to a tensor in shared memory would not reach persistent workers on other machines")
        return super().reducer_override(value)


def _deleted_file_mappings() -> list[range]:
    """Return the address ranges of memory-mapped files that have been deleted or replaced. Works only on Linux."""
    found = []
    with suppress(OSError), open("/proc/self/maps", "rb") as lines:
        for line in lines:
            if line.endswith(b" (deleted)\n"):
                start, stop = line.split()[0].split(b"-")
                found.append(range(int(start, 16), int(stop, 16)))
    return found


def _backing_memmap(array: Any) -> Any:
    """Return the numpy.memmap that backs `array`, or None if the array's data cannot be reloaded from a file."""
    if array.size == 0:
        return None
    while isinstance(array.base, numpy.ndarray):
        array = array.base
    if not isinstance(array, numpy.memmap) or not isinstance(array.base, mmap.mmap):
        return None
    has_file = array.filename is not None and os.path.exists(array.filename)
    return array if has_file and array.mode != "c" else None  # a copy-on-write map may have private changes


class _Region(NamedTuple):
    """The mapped part of a file."""

    file: str
    mode: Any
    offset: int
    size: int
    modified: int | None  # the file's modification time in seconds, or None if the program may write to the map


@functools.cache
def _map(region: _Region) -> Any:
    """Memory-map a file region. The result is cached, because each mapping uses a file descriptor."""
    if region.modified not in (None, int(os.path.getmtime(region.file))):
        raise OSError(
            f"{region.file} has another modification time than the file that the program has mapped. Do not replace "
            "it during an iteration, and preserve that time in any copies"
        )
    return numpy.memmap(region.file, "uint8", region.mode, region.offset, (region.size,))


def _rebuild_view(kind: Any, region: _Region, start: int, shape: Any, dtype: Any, strides: Any) -> Any:
    whole = _map(region)
    view = numpy.ndarray.__new__(kind, shape, dtype, whole, start, strides)
    if kind is numpy.memmap:
        vars(view).update(vars(whole))  # such as the file's name
    return view


class ResultPickler(tensor_pickling._Pickler):
    """Pickles the main module's classes and functions by name, although a child has only copies of them."""

    def reducer_override(self, value: Any) -> Any:
        if isinstance(value, (type, FunctionType)) and value.__module__ in _MAIN_MODULES:
            return _from_main, (value.__qualname__,)
        return super().reducer_override(value)


def _from_main(name: str) -> object:
    return functools.reduce(getattr, name.split("."), sys.modules["__main__"])


def dump_result(result: object) -> list[Array]:
    """Serialize `result` to a list of byte arrays: the pickle, followed by zero-copy views of its large buffers."""
    buffers: list[Array] = []

    def in_band(buffer: pickle.PickleBuffer) -> bool:
        if buffer.raw().nbytes < LARGE:
            return True
        buffers.append(numpy.frombuffer(buffer.raw(), "uint8"))
        return False

    file = io.BytesIO()
    ResultPickler(file, 5, buffer_callback=in_band).dump(result)
    return [numpy.frombuffer(file.getvalue(), "uint8"), *buffers]


def load_result(parts: list[Array]) -> Any:
    """Deserialize a value from the byte arrays that dump_result returned."""
    return pickle.loads(parts[0].data, buffers=parts[1:])
