"""Hash the user's data, code and settings in depth, to detect changes.

Unfinished writes store these hashes, so the algorithms must not change. fingerprint.py lists the other hashers.
"""

import dis
import functools
import os
import re
import sys
from argparse import Namespace
from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from hashlib import sha256
from itertools import chain, islice
from types import (
    CellType,
    CodeType,
    FunctionType,
    GeneratorType,
    MemberDescriptorType,
    MethodType,
    ModuleType,
    SimpleNamespace,
)
from typing import TYPE_CHECKING, Any

import numpy

from .._base.stand_ins import is_instance, plain_type
from .._workers.inspection.reach import module_origin, origin
from .fingerprint import spaced_indices

if TYPE_CHECKING:
    import pyarrow

# These limits keep hashing to a few seconds. Data beyond them is sampled or skipped.
_MAX_VALUES = 500_000  # a container of numbers or strings counts as one value
_MAX_BYTES = 1 << 30

_PRIMITIVE_TYPES = frozenset({int, float, complex, bool, str, bytes, type(None)})
# Python or PyTorch calls these methods implicitly, so they are hashed even if user code never mentions them.
_IMPLICIT_METHODS = {
    "__call__",
    "__getitem__",
    "__getitems__",
    "__getattr__",
    "__iter__",
    "__next__",
    "__len__",
    "__init__",
    "forward",
}
# Objects from these modules, such as locks and loggers, differ from run to run, so they aren't hashed.
_VOLATILE_MODULES = re.compile(
    r"_?(logging|thread|threading|multiprocessing|concurrent|queue|asyncio|random|socket|ssl|subprocess|io|os|tempfile|weakref|tqdm|numpy\.random)(\.|$)"
)


class DataDigest:
    """Hashes numbers, strings, arrays, tables and containers. The hash is stable across processes."""

    def __init__(self, root: object) -> None:
        self.objects: list[object] = []  # the values of other types, which the caller can pass to CodeDigest
        self._hasher = sha256()
        self._values_left = _MAX_VALUES
        self._bytes_left = _MAX_BYTES
        self._walk([root])

    @property
    def hash(self) -> str:
        return self._hasher.hexdigest()[:16]

    def _walk(self, values: Iterable[object]) -> None:
        queue = deque(values)
        while queue:  # breadth-first, so that one large value can't use up the whole budget
            with suppress(Exception):  # skip the contents of a value that can't be read, such as a sparse tensor
                inner = list(islice(self._visit(queue.popleft()), self._values_left))
                self._values_left -= len(inner)
                queue += inner

    def _add(self, *values: object) -> None:
        text = ascii(values).encode()
        self._hasher.update(text)
        self._bytes_left -= 8 * len(text)  # formatting is slow, so each byte counts eight times

    def _visit(self, value: Any) -> Iterable[object]:
        """Hash `value` itself, and return the nested values that remain to be hashed."""
        kind = plain_type(value)
        if isinstance(value, (str, bytes, bytearray)):
            self._add(kind.__name__, len(value))
            self._add_bytes(
                numpy.frombuffer(value.encode(errors="surrogatepass") if isinstance(value, str) else value, numpy.uint8)
            )
        elif kind in _PRIMITIVE_TYPES or kind is range or isinstance(value, os.PathLike):
            self._add(os.fspath(value) if isinstance(value, os.PathLike) else value)
        elif is_instance(value, (list, tuple, deque)):
            return self._visit_sequence(value)
        elif is_instance(value, dict):
            return self._visit_dict(value)
        elif isinstance(value, (set, frozenset)):
            return [
                sorted(
                    value, key=lambda item: ascii(item) if type(item) in _PRIMITIVE_TYPES or type(item) is tuple else ""
                )
            ]
        elif hasattr(kind, "dtype") and hasattr(kind, "shape"):
            return self._visit_array(value)
        elif kind.__module__.startswith("pyarrow") and hasattr(value, "column_names"):
            return self._visit_table(value)
        else:
            self._add(kind.__qualname__)
            return self._visit_object(value)
        return ()

    def _visit_sequence(self, values: Sequence[object]) -> Iterable[object]:
        """Hash a sequence, and return the items that remain to be hashed individually.

        Sequences of primitive values are normally hashed in one step. If the sequence is too long for the
        remaining byte budget, only 64 evenly spaced items are used.
        """
        self._add(len(values))
        if self._bytes_left < 16 * len(values):
            values = [values[k] for k in spaced_indices(len(values), 64)]
        kinds = set(map(type, values))
        if not kinds <= _PRIMITIVE_TYPES:
            return values
        if kinds & {str, bytes} and sum(len(value) for value in values if isinstance(value, (str, bytes))) > 1 << 22:
            return values  # long strings are faster to hash individually than through ascii()
        self._add(list(values))
        return ()

    def _visit_dict(self, mapping: dict[object, object]) -> Iterable[object]:
        # Sort the keys, since the order of a dict such as a vocabulary may vary between processes.
        keys = sorted(mapping, key=ascii) if _PRIMITIVE_TYPES.issuperset(map(type, mapping)) else list(mapping)
        return chain(self._visit_sequence(keys), self._visit_sequence([mapping[key] for key in keys]))

    def _visit_array(self, value: Any) -> Iterable[object]:
        self._add(str(value.dtype), tuple(value.shape))
        if hasattr(value, "detach"):
            if value.numel() * value.element_size() > self._bytes_left:  # e.g. model weights on a GPU
                value = value.flatten()[:: value.numel() // 4096 + 1]
            value = value.detach().cpu()
            value = (value.float() if str(value.dtype) == "torch.bfloat16" else value).numpy()
        elif hasattr(value, "to_numpy"):
            value = value.to_numpy()
        elif not isinstance(value, (numpy.ndarray, numpy.generic)):
            return ()  # other arrays may be remote or lazy, and so expensive to read
        if value.dtype.kind in "OT":
            return [value.ravel().tolist()]
        self._add_bytes(value)
        return ()

    def _add_bytes(self, array: Any) -> None:
        if array.nbytes > self._bytes_left:
            array = array.flat[:: array.size // 4096 + 1]
        self._hasher.update(numpy.ascontiguousarray(array).reshape(-1).view(numpy.uint8).data)
        self._bytes_left -= array.nbytes

    def _visit_table(self, table: pyarrow.Table) -> Iterable[object]:
        """Hash an Arrow table by value, because equal tables can have different underlying buffers."""
        from pyarrow import types  # type: ignore[import-untyped, unused-ignore]

        self._add(table.column_names, table.num_rows)
        for first in range(0, table.num_rows, 4096):
            for column in table.slice(first, 4096).columns:
                if self._bytes_left <= 0:
                    return ()
                if not column.null_count and (types.is_integer(column.type) or types.is_floating(column.type)):
                    self._add_bytes(column.to_numpy())
                else:
                    self._add(column.to_pylist())
        return ()

    def _visit_object(self, value: object) -> Iterable[object]:
        self.objects.append(value)
        return ()


class CodeDigest(DataDigest):
    """Hashes the user's functions and all values reachable from them.

    The `code` property covers only the functions, while `hash` also covers the values. Either can change without
    affecting the output, so a mismatch only means that the written rows should be verified.

    An attribute of a module, class or Namespace is hashed only if its name appears in user code. For example, if a
    transform reads args.size, then args.size is hashed, but args.part, which differs between processes, is not.
    """

    def __init__(self, root: object) -> None:
        self._functions: set[bytes] = set()
        self._defaults: set[str] = set()
        self._seen: dict[int, object] = {}
        self._names = set(_IMPLICIT_METHODS)
        self._namespaces: list[tuple[Mapping[str, object], set[str]]] = []  # (namespace, names already hashed)
        super().__init__(root)
        while attributes := self._take_pending_attributes():
            self._walk(attributes)

    @property
    def code(self) -> str:
        """The hash of the functions' code, excluding the variables that they reference."""
        return sha256(b"".join(sorted(self._functions))).hexdigest()[:16]

    @property
    def defaults(self) -> str:
        """The hash of the default values of the functions' parameters."""
        return sha256("".join(sorted(self._defaults)).encode()).hexdigest()[:16]

    def _take_pending_attributes(self) -> list[object]:
        """Return (name, value) pairs for the attributes that visited code mentions but that aren't hashed yet.

        Each attribute is returned only once. Hashing it may uncover more code, so call this until the result is
        empty.
        """
        attributes: list[object] = []
        for namespace, hashed in self._namespaces:
            names = sorted(self._names.intersection(namespace) - hashed)
            hashed.update(names)
            attributes += [(name, namespace[name]) for name in names]
        return attributes

    def _visit_object(self, value: object) -> Iterable[object]:
        """Return the values that an object's behavior depends on, such as a function's closure.

        Each object is visited only once.
        """
        if id(value) in self._seen:
            return ()
        self._seen[id(value)] = value
        if isinstance(value, (ModuleType, type)):
            return self._visit_namespace(value)
        if type(value) in (Namespace, SimpleNamespace):  # parsed arguments: see the class's docstring
            self._namespaces.append((vars(value), set()))
            return ()
        if isinstance(value, FunctionType):
            cells = [_cell_contents(cell) for cell in value.__closure__ or ()]
            if origin(value.__code__.co_filename) != "user":
                return [value.__qualname__, value.__defaults__, *cells]
            self._defaults.add(DataDigest([value.__defaults__, value.__kwdefaults__]).hash)
            return [
                value.__defaults__,
                value.__kwdefaults__,
                vars(value),
                *cells,
                *self._visit_code(value.__code__, value.__globals__),
            ]
        if isinstance(value, GeneratorType) and value.gi_frame is not None:
            return [dict(value.gi_frame.f_locals), *self._visit_code(value.gi_code, value.gi_frame.f_globals)]
        if isinstance(value, MethodType):
            return [value.__func__, value.__self__]
        if isinstance(value, (staticmethod, classmethod)):
            return [value.__func__]
        if isinstance(value, property):
            return [value.fget]
        if isinstance(value, functools.partial):
            return [value.func, value.args, value.keywords]
        return self._visit_instance(value)

    def _visit_code(self, code: CodeType, variables: Mapping[str, object]) -> list[object]:
        """Hash a code object's bytecode and constants, and return the values of the globals that it reads.

        For library code, only return the function name.
        """
        if origin(code.co_filename) != "user":
            return [code.co_name]
        constants = [constant for constant in code.co_consts if not isinstance(constant, CodeType)]
        instructions = code.co_code + DataDigest([code.co_names, constants]).hash.encode()
        self._functions.add(sha256(instructions).digest())
        self._hasher.update(instructions)
        # A string constant counts as a name, since it may be passed to getattr.
        self._names.update(code.co_names, (text for text in constants if isinstance(text, str)))
        inner = [self._visit_code(constant, variables) for constant in code.co_consts if isinstance(constant, CodeType)]
        loaded = {step.argval for step in dis.get_instructions(code) if step.opname in ("LOAD_GLOBAL", "LOAD_NAME")}
        return [*(variables.get(name) for name in sorted(loaded)), *chain.from_iterable(inner)]

    def _visit_namespace(self, value: ModuleType | type) -> list[object]:
        """Register a module or class so that the attributes referenced by user code are hashed later.

        Return a list containing its name. __mp_main__, the main module of a spawned process, is normalized to
        __main__ so that all processes compute the same hash.
        """
        if isinstance(value, type):
            self._namespaces += [
                (vars(base), set())
                for base in value.__mro__
                if module_origin(sys.modules.get(base.__module__)) != "standard"
            ]
        elif module_origin(value) != "standard":  # sys.argv and os.environ differ between runs
            self._namespaces.append((vars(value), set()))
        return [value.__name__.replace("__mp_main__", "__main__")]

    def _visit_instance(self, value: Any) -> list[object]:
        """Return the values to hash for an arbitrary object, usually its class and its attributes."""
        kind = type(value)
        module = kind.__module__
        if (
            _VOLATILE_MODULES.match(module) and module_origin(sys.modules.get(module)) != "user"
        ) or kind.__name__ == "Generator":
            return []
        if module == "datasets.arrow_dataset":
            return [value._fingerprint, value._format_kwargs]
        attributes = dict(getattr(value, "__dict__", None) or {})
        for base in kind.__mro__:
            if "__slots__" in vars(base):
                attributes.update(
                    {
                        name: getattr(value, name, None)
                        for name, slot in vars(base).items()
                        if isinstance(slot, MemberDescriptorType)
                    }
                )
        if isinstance(value, sys.modules["shardfeed"].Dataset):
            return [
                kind,
                value._table["version"],
                {name: item for name, item in attributes.items() if not name.startswith("_")},
            ]
        if kind.__name__ == "DataFrame":
            return [{str(name): value[name] for name in value.columns}]
        if attributes or module_origin(sys.modules.get(module)) == "user":
            return [kind, attributes]
        with suppress(Exception):  # a C extension object, such as a tokenizer, whose repr may be truncated
            state = value.__reduce_ex__(2)
            return [state if isinstance(state, str) else state[1:3], getattr(value, "__self__", None)]
        return [re.sub("0x[0-9a-f]+", "", repr(value))]


def _cell_contents(cell: CellType) -> object:
    try:
        return cell.cell_contents
    except ValueError:  # the variable has no value yet
        return None
