"""Decide from a program's source code whether it modifies a value and then never uses it.

edits.py sees that a copy of an item was modified, but not whether the program has used the result:

    for row in rows:                          for row in rows:
        row["text"] = row["text"].lower()         row["text"] = row["text"].lower()
                                                  words.update(row["text"].split())

The left loop has no effect, so its edits were meant to last. The right one may need its edits only temporarily. This
module recognizes the first kind. Any code that it does not understand counts as a use.

A "path" is an expression with the subscripts and attributes that follow it, such as row["turns"][0].text.
"""

import ast
import itertools
import linecache
from collections.abc import Iterator
from types import CodeType
from typing import NamedTuple

# The methods with which lists, dicts, sets and arrays modify themselves.
_MUTATORS = frozenset("add append clear discard extend fill insert pop remove reverse setdefault sort update".split())
_FUNCTIONS = ast.FunctionDef, ast.AsyncFunctionDef
_REPEATING = (ast.For, ast.While, ast.Lambda, ast.GeneratorExp, *_FUNCTIONS)  # their code may run again, or later


class _Write(NamedTuple):
    """A statement that does nothing with a value except to modify it."""

    statement: ast.stmt
    path: ast.expr  # the part of the value that the statement modifies


def is_write_only(code: CodeType, offset: int) -> bool:
    """Report whether the value that the instruction at `offset` in `code` produces is modified, and then never used.

    The result is False without the source code.
    """
    position = next(itertools.islice(code.co_positions(), offset // 2, None), None)  # an instruction has 2 bytes
    try:
        source = _Source(ast.parse("".join(linecache.getlines(code.co_filename))))
    except SyntaxError, ValueError:
        return False
    read = source.find_read(position)
    return read is not None and source.find_write(read) is not None


class _Source:
    """The syntax tree of a file."""

    def __init__(self, tree: ast.Module) -> None:
        self._tree = tree
        self._parents = {child: node for node in ast.walk(tree) for child in ast.iter_child_nodes(node)}
        self._callees: list[ast.FunctionDef] = []  # the functions that are being examined, innermost last

    def find_read(self, position: object) -> ast.expr | None:
        """Return the subscript, call of get, or iterable of a loop that an instruction at `position` evaluates."""
        for node in ast.walk(self._tree):
            if isinstance(node, ast.For) and position in (_position(node), _position(node.iter)):
                return node.iter
            if isinstance(node, (ast.Subscript, ast.Call)) and position == _position(node):
                return node if isinstance(node, ast.Subscript) or _called_name(node) == "get" else None
        return None

    def find_write(self, value: ast.expr) -> _Write | None:
        """Return the statement around `value` if it only modifies that value, directly or through a variable."""
        path = self._path(value)
        parent = self._parents[path]
        statement = next(each for each in self._ancestors(path) if isinstance(each, ast.stmt))
        is_bare_call = isinstance(statement, ast.Expr) and isinstance(parent, ast.Call) and statement.value is parent
        if path is not value and isinstance(path, (ast.Subscript, ast.Attribute)):
            is_mutator = is_bare_call and isinstance(path, ast.Attribute) and path.attr in _MUTATORS
            if is_mutator or not isinstance(path.ctx, ast.Load):
                return _Write(statement, path.value)

        if isinstance(parent, ast.For) and parent.iter is path:
            is_written = self._is_variable_write_only(_item_variable(parent), parent)
        elif isinstance(parent, ast.Assign) and len(parent.targets) == 1:
            scope = next((each for each in self._ancestors(parent) if isinstance(each, _FUNCTIONS)), self._tree)
            is_written = self._is_variable_write_only(parent.targets[0], scope)
        else:
            is_written = is_bare_call and isinstance(parent, ast.Call) and self._is_argument_write_only(path, parent)
        return _Write(statement, path) if is_written else None

    def _is_argument_write_only(self, argument: ast.expr, call: ast.Call) -> bool:
        """Report whether `call` runs a function of this file that only modifies `argument`, and maybe returns it."""
        is_method = isinstance(call.func, ast.Attribute) and ast.unparse(call.func.value) == "self"
        is_known = is_method or isinstance(call.func, ast.Name)
        if not is_known or argument not in call.args or any(isinstance(each, ast.Starred) for each in call.args):
            return False
        functions = [each for each in ast.walk(self._tree) if isinstance(each, ast.FunctionDef)]
        callees = [each for each in functions if each.name == _called_name(call)]
        if len(callees) != 1 or callees[0].decorator_list or callees[0] in self._callees:
            return False
        parameters = callees[0].args.posonlyargs + callees[0].args.args
        index = call.args.index(argument) + is_method
        self._callees.append(callees[0])
        is_written = index < len(parameters) and self._is_variable_write_only(parameters[index], callees[0])
        self._callees.pop()
        return is_written

    def _is_variable_write_only(self, binding: ast.expr | ast.arg, scope: ast.AST) -> bool:
        """Report whether the code in `scope` modifies the variable that `binding` sets, and cannot see the result."""
        if not isinstance(binding, (ast.Name, ast.arg)):
            return False
        name = binding.id if isinstance(binding, ast.Name) else binding.arg
        around_binding = set(self._ancestors(binding))
        mentions = [each for each in _mentions(name, scope, around_binding) if each is not binding]
        reads = [each for each in mentions if isinstance(each.ctx, ast.Load)]
        if any(_start(each) < _start(binding) for each in reads):  # a loop may use the value in its next pass
            return False
        writes = [write for write in map(self.find_write, reads) if write is not None]
        if not writes:
            return False
        first_write = min(_start(write.statement) for write in writes)
        write_statements = {write.statement for write in writes}
        for mention in mentions:
            statement = next(each for each in self._ancestors(mention) if isinstance(each, ast.stmt))
            if statement in write_statements or self._is_discarded_result(statement, mention, scope):
                continue
            may_run_later = any(isinstance(each, _REPEATING) for each in set(self._ancestors(mention)) - around_binding)
            if may_run_later or _start(mention) > first_write or self._may_keep_alias(mention, writes):
                return False
        return True

    def _is_discarded_result(self, statement: ast.stmt, mention: ast.Name, scope: ast.AST) -> bool:
        """Report whether `statement` is `return mention` in a function whose caller ignores the result."""
        return isinstance(statement, ast.Return) and statement.value is mention and scope in self._callees

    def _may_keep_alias(self, mention: ast.Name, writes: list[_Write]) -> bool:
        """Report whether `mention` hands out a part of its variable that one of `writes` modifies later."""
        path = self._path(mention)
        if isinstance(self._parents[path], ast.Compare):
            return False
        return any(ast.unparse(write.path).startswith(ast.unparse(path)) for write in writes)

    def _path(self, node: ast.expr) -> ast.expr:
        """Return the longest path that starts with `node`."""
        while isinstance(parent := self._parents[node], (ast.Subscript, ast.Attribute)) and parent.value is node:
            node = parent
        return node

    def _ancestors(self, node: ast.AST) -> Iterator[ast.AST]:
        while node in self._parents:
            node = self._parents[node]
            yield node


def _mentions(name: str, node: ast.AST, around_binding: set[ast.AST]) -> Iterator[ast.Name]:
    """Yield the occurrences of a variable in `node`, except in other loops that reuse its name."""
    if isinstance(node, ast.Name) and node.id == name:
        yield node
    loops = [node] if isinstance(node, ast.For) else getattr(node, "generators", [])  # those of a comprehension
    reuses_name = any(isinstance(loop.target, ast.Name) and loop.target.id == name for loop in loops)
    is_other_variable = reuses_name and node not in around_binding
    for child in [loops[0].iter] if is_other_variable else ast.iter_child_nodes(node):
        yield from _mentions(name, child, around_binding)


def _item_variable(loop: ast.For) -> ast.expr:
    """Return the target of `loop`, without the counter of enumerate or the key of items."""
    has_pairs = isinstance(loop.iter, ast.Call) and _called_name(loop.iter) in ("enumerate", "items")
    return loop.target.elts[-1] if has_pairs and isinstance(loop.target, ast.Tuple) else loop.target


def _called_name(call: ast.Call) -> str | None:
    return call.func.attr if isinstance(call.func, ast.Attribute) else getattr(call.func, "id", None)


def _position(node: ast.expr | ast.stmt) -> tuple[int | None, ...]:
    """Return the position of `node` in the format of co_positions."""
    return node.lineno, node.end_lineno, node.col_offset, node.end_col_offset


def _start(node: ast.expr | ast.stmt | ast.arg) -> tuple[int, int]:
    return node.lineno, node.col_offset
