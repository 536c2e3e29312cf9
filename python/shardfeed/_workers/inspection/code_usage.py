"""Find the attributes that some methods may read or modify, without running them.

The search follows calls by name alone, so its result is approximate. It never causes a warning. It only helps to judge
a change that was really observed: for example, a dict that __getitem__ fills is a cache.
"""

import ast
import inspect
import textwrap
from collections.abc import Iterable, Iterator
from functools import cached_property, lru_cache
from types import CodeType, FunctionType

from .reach import is_user_defined

_MAX_FUNCTIONS = 500
_MUTATING_METHODS = frozenset(
    "add add_ append appendleft clear copy_ extend fill fill_ insert move_to_end pop popitem popleft remove setdefault "
    "sort update".split()
)


class CodeUsage:
    """Records the names that the given methods and functions use, including in the code that they appear to call."""

    def __init__(self, classes: Iterable[type], methods: Iterable[str], functions: Iterable[FunctionType] = ()) -> None:
        self.mentioned = set(methods)  # the names and string constants in the code
        self._namespaces = [vars(base) for base in {base for kind in classes for base in kind.__mro__}]
        self._cached_properties: set[str] = set()
        self._code: set[CodeType] = set()
        waiting = [*functions, *self._methods_named(self.mentioned)]
        while waiting and len(self._code) < _MAX_FUNCTIONS:
            function = waiting.pop(0)
            if function.__code__ in self._code:
                continue
            self._code.add(function.__code__)
            names = set(_names_in(function.__code__))
            waiting += self._methods_named(names - self.mentioned - {"__init__"})
            helpers = map(function.__globals__.get, sorted(names))
            waiting += [each for each in helpers if type(each) is FunctionType and is_user_defined(each)]
            self.mentioned |= names

    def modified(self) -> set[str]:
        """Return the names of the attributes and variables that the analyzed code assigns or mutates in place."""
        return self._cached_properties.union(*map(_modified_names, self._code))

    def _methods_named(self, names: set[str]) -> Iterator[FunctionType]:
        for namespace in self._namespaces:
            for name in sorted(names & namespace.keys()):
                member = namespace[name]
                if isinstance(member, cached_property):
                    self._cached_properties.add(name)
                    member = member.func
                elif isinstance(member, property):
                    member = member.fget
                elif isinstance(member, (classmethod, staticmethod)):
                    member = member.__func__
                if inspect.isroutine(member) and type(function := inspect.unwrap(member)) is FunctionType:
                    yield function


def _names_in(code: CodeType) -> Iterator[str]:
    parameters = [name for name in code.co_varnames[: code.co_argcount + code.co_kwonlyargcount] if name != "self"]
    yield from parameters[1:]  # the first is the sample or batch, and the others may have stored values
    yield from code.co_names + code.co_freevars
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _names_in(constant)
        elif isinstance(constant, str):
            yield constant


@lru_cache(maxsize=4 * _MAX_FUNCTIONS)
def _modified_names(code: CodeType) -> frozenset[str]:
    try:
        tree = ast.parse(textwrap.dedent(inspect.getsource(code)))
    except OSError, SyntaxError, TypeError:  # without the source, any attribute that it names may be modified
        return frozenset(code.co_names)
    nodes = list(ast.walk(tree))
    if code.co_name == "<lambda>":  # its source includes the statement around it
        nodes = [inner for node in nodes if isinstance(node, ast.Lambda) for inner in ast.walk(node)]
    aliases = dict(pair for node in nodes for pair in _aliases_in(node))
    declared = [name for node in nodes if isinstance(node, (ast.Global, ast.Nonlocal)) for name in node.names]
    targets = [target for node in nodes for target in _mutation_targets(node)]
    return frozenset(declared + [name for target in targets for name in _last_name(target, aliases)])


def _aliases_in(node: ast.AST) -> list[tuple[str, ast.AST]]:
    """Return a (variable name, source expression) pair for each variable that an assignment or for loop binds."""
    if isinstance(node, ast.Assign):
        return [(target.id, node.value) for target in node.targets if isinstance(target, ast.Name)]
    if isinstance(node, ast.For) and isinstance(node.target, ast.Name):
        return [(node.target.id, node.iter)]
    return []


def _mutation_targets(node: ast.AST) -> list[ast.AST]:
    """Return the expressions that an AST node assigns or mutates, such as `self.cache` in `self.cache.clear()`."""
    if isinstance(node, (ast.Attribute, ast.Subscript)) and not isinstance(node.ctx, ast.Load):
        return [node]
    if not isinstance(node, ast.Call):
        return []
    if _last_name(node.func, {}) == ["shuffle"] and node.args:
        return [node.args[0]]
    if isinstance(node.func, ast.Attribute) and node.func.attr in _MUTATING_METHODS:
        return [node.func.value]
    return []


def _last_name(expression: ast.AST, aliases: dict[str, ast.AST]) -> list[str]:
    """Return a list with the last identifier in an expression, such as ["b"] for `a.b[i]`, or [] if there is none.

    A variable that appears in `aliases` is first replaced by the expression that was assigned to it.
    """
    if isinstance(expression, ast.Subscript):
        return _last_name(expression.value, aliases)
    if isinstance(expression, ast.Attribute):
        return [expression.attr]
    if not isinstance(expression, ast.Name):
        return []
    return _last_name(aliases[expression.id], {}) if expression.id in aliases else [expression.id]
