"""Give a worker that is not forked the current values of the global variables that the user's code reads.

Such a worker imports the program again, so it has only the values that the import sets. It would silently miss a
setting that the program made later, such as under its `if __name__ == "__main__"` guard. The same is true of the
attributes of the user's modules and classes, which count as global variables here.
"""

from __future__ import annotations

import dis
import io
import pickle
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from types import CodeType, FunctionType, ModuleType
from typing import Any, NamedTuple, Protocol

import numpy

from ..._data.wrappers import torch_class
from ..inspection.attributes import Attributes
from ..inspection.code_usage import CodeUsage
from ..inspection.reach import is_user_defined, reachable, referenced_names
from ..outputs.errors import Failure
from ..tasks.context import WorkerContext, WorkerSpec

# Every worker receives the values, although the import has usually set them already. So large ones are only compared.
_MAX_BYTES = 16 << 20


class InspectableSpec(WorkerSpec, Protocol):
    """A WorkerSpec that lists the user's code."""

    def user_code(self) -> list[object]:
        """Return the user's objects and functions that the worker runs."""


class _Variable(NamedTuple):
    namespace: Mapping[str, object]
    name: str
    assign: Callable[[str, object], None]  # sets a name in the namespace


class _Value(NamedTuple):
    """The value of a variable in the training process."""

    pickled: bytes | None  # None if the value is too large, or cannot be pickled
    summary: str | None  # a worker that cannot load the value must have one with this summary; None accepts any


class GlobalVariables:
    """Records the global variables that some code reads. A worker that receives this object can restore them.

    `user_code` returns the objects and functions to inspect. It is pickled, and called again in the worker.
    """

    def __init__(self, user_code: Callable[[], list[object]]) -> None:
        self._user_code = user_code
        objects = list(reachable(user_code()))
        # Constructors have usually run already, and a variable that the code itself modifies is a cache or a handle.
        # So a worker's own value of such a variable is no reason to stop.
        running = [function for function in _user_functions(objects) if function.__name__ != "__init__"]
        required = _variables(objects, running)
        modified = CodeUsage([], [], running).modified()
        self._values: dict[str, _Value] = {}
        for key, (namespace, name, _) in _variables(objects, _user_functions(objects)).items():
            if name in namespace:
                summary = _summarize(namespace[name]) if key in required and name not in modified else None
                self._values[key] = _Value(_try_pickle(namespace[name]), summary)

    def restore(self, worker: int) -> None:
        """Set the variables in the worker with that number. Raise RuntimeError if one keeps an outdated value."""
        values, self._values = self._values, {}
        while True:  # a new value, such as a function, may lead to more variables
            objects = list(reachable(self._user_code()))
            variables = _variables(objects, _user_functions(objects))
            keys = [key for key in variables if key in values]
            if not keys:
                return
            for key in keys:
                if not _update(variables[key], values.pop(key)):
                    raise RuntimeError(
                        f"{key} has another value in worker {worker} than in your program, because the worker has "
                        "imported your code again. The value cannot be sent, since it is not picklable or is larger "
                        f"than {_MAX_BYTES >> 20} MiB. Keep it in an attribute of your Dataset or transform, or set "
                        "num_workers=0."
                    )


class SpecWithGlobals:
    """Wraps a WorkerSpec, so that a worker first sets its global variables to their values in this process."""

    def __init__(self, spec: InspectableSpec) -> None:
        self._spec = spec
        self._variables = GlobalVariables(spec.user_code)

    def start(self, context: WorkerContext) -> Callable[[Any], object]:
        """Restore the variables, and initialize the worker. If a variable cannot be restored, every task fails."""
        try:
            self._variables.restore(context.number)
        except RuntimeError as error:
            if context.calls is not None:
                context.calls.socket.close()  # otherwise Go would wait for this worker to ask for jobs
            return partial(_fail, Failure(error, "a worker that was starting"))
        return self._spec.start(context)


def _fail(failure: Failure, task: object) -> None:
    raise failure


def _update(variable: _Variable, value: _Value) -> bool:
    """Set a worker's variable to `value`, unless it is equal already. Return False if it keeps an outdated value."""
    namespace, name, assign = variable
    own_pickle = _try_pickle(namespace[name]) if name in namespace else None
    if value.pickled is not None:
        with suppress(Exception):  # the value may be of a class that the import doesn't define
            if value.pickled != own_pickle:
                loaded = pickle.loads(value.pickled)
                # An equal value is kept, since the code may test its identity. Its pickle may differ among processes.
                if _try_pickle(loaded) != own_pickle:
                    assign(name, loaded)
            return True
    # If the variable is missing, the code that reads it raises its own error.
    return name not in namespace or value.summary in (None, _summarize(namespace[name]))


def _user_functions(objects: list[object]) -> list[FunctionType]:
    return [each for each in objects if type(each) is FunctionType and is_user_defined(each)]


def _variables(objects: list[Any], functions: list[FunctionType]) -> dict[str, _Variable]:
    """Return the variables that `functions` may read, by keys like "config.SIZE" that are equal in every process.

    They are the functions' globals, and the attributes that they name of the user's modules and of the user's classes
    among `objects`.
    """
    variables: dict[str, _Variable] = {}
    for function in functions:
        # In a spawned process, the globals of the main module's functions are not that module's __dict__.
        namespace = function.__globals__
        for name in _global_names(function.__code__):
            variables[f"{namespace.get('__name__')}.{name}"] = _Variable(namespace, name, namespace.__setitem__)
    names = sorted({name for function in functions for name in referenced_names(function.__code__)})
    owners = [base for each in objects if issubclass(type(each), type) for base in each.__mro__]
    owners += _modules(variables.values())
    seen: set[int] = set()
    while owners:
        owner = owners.pop()
        if id(owner) not in seen and is_user_defined(owner):
            seen.add(id(owner))
            prefix = owner.__name__ if type(owner) is ModuleType else f"{owner.__module__}.{owner.__qualname__}"
            attributes = {f"{prefix}.{name}": _Variable(vars(owner), name, partial(setattr, owner)) for name in names}
            variables |= attributes
            owners += _modules(attributes.values())
    return {_normalize(key): variable for key, variable in variables.items() if not variable.name.startswith("__")}


def _modules(variables: Iterable[_Variable]) -> list[object]:
    """Return the values of `variables` that are modules."""
    return [namespace[name] for namespace, name, _ in variables if type(namespace.get(name)) is ModuleType]


def _global_names(code: CodeType) -> Iterator[str]:
    """Yield the names of the global variables that a code object reads, including its nested functions."""
    yield from (each.argval for each in dis.get_instructions(code) if each.opname == "LOAD_GLOBAL")
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _global_names(constant)


def _normalize(text: str) -> str:
    """Replace the name that the main module has in a spawned process with its usual one."""
    return text.replace("__mp_main__", "__main__")


def _summarize(value: object) -> str:
    """Describe a value by its type, its length, and a sample of an array's contents."""
    summary = Attributes({"": value}).summaries.get(("",))
    return _normalize(repr(summary and (summary.kind, summary.length, summary.content)))


def _try_pickle(value: object) -> bytes | None:
    """Return the pickle of `value`, or None if it is too large or cannot be made."""
    file = _LimitedFile()
    with suppress(Exception):  # pickling user objects can raise any error
        _LimitedPickler(file, protocol=5).dump(value)
        return file.getvalue()
    return None


def _check_size(size: int) -> None:
    if size > _MAX_BYTES:
        raise pickle.PicklingError("The value is too large.")


class _LimitedFile(io.BytesIO):
    def write(self, data: Any) -> int:
        _check_size(self.tell() + memoryview(data).nbytes)
        return super().write(data)


class _LimitedPickler(pickle.Pickler):
    """Refuses a large array before pickle copies it, since it may map a file that is larger than memory."""

    def reducer_override(self, value: Any) -> Any:
        tensor_class: Any = torch_class("Tensor", "torch")
        if isinstance(value, numpy.ndarray):
            _check_size(value.nbytes)
        elif isinstance(value, tensor_class):
            _check_size(value.untyped_storage().nbytes())
        return NotImplemented  # pickle the value as usual
