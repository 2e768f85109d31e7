"""Learns of calls before Python 3.12, by compiling probes into each function.

    def total(cart):          def total(cart):
        return sum(cart)          ENTER(None, "total")
                                  try:
                                      return RETURN(None, sum(cart))
                                  finally:
                                      EXIT(None, None)

The added statements have no line, so coverage and debuggers do not see them. A probe is looked up among the builtins.
Without the tracer, `{}.get` takes its place and returns the value. So the code can be pickled, and runs anywhere.

A rehearsal needs probes in the coroutines of any version, because only code within one can await a round trip.
"""

from __future__ import annotations

import ast
import builtins
import sys
import warnings
from importlib.machinery import SourceFileLoader
from sys import _getframe
from typing import Any

from .crossings import enter, leave, resume, suspend
from .functions import FUNCTIONS, Function
from .project import Source, source_of
from .rehearsal import PLAN, trip_of_call
from .spans import CURRENT

# No program gives another meaning to `__build_class__`, and pickling copies no builtins.
LOOKUP = "__build_class__.__self__.__dict__.get({name!r}, {{}}.get)"
NO_LINE = -1 if sys.hexversion >= 0x030A0000 else 0
# These decorators translate the bytecode, and would not understand ours. Or they compile the source again.
COMPILERS = {"jit", "njit", "vectorize", "guvectorize", "cfunc", "stencil", "compile", "typechecked"}
IS_MONITORED = hasattr(sys, "monitoring")

plain_code = SourceFileLoader.get_code


def on_enter(_: None, name: str) -> None:
    span = CURRENT.get()
    if span is None:
        return

    frame = _getframe(1)
    function = FUNCTIONS.get(id(frame.f_code))
    if function is None:
        source = source_of(frame.f_code.co_filename)
        if not source:  # It was pickled in another project.
            return
        function = FUNCTIONS[id(frame.f_code)] = Function(source, name, frame)

    span.operation.function_calls += 1
    if span.source is not function.source:
        enter(span, function, frame)


def on_return(_: None, value: object) -> object:
    span = CURRENT.get()
    if span is not None and span.frame is _getframe(1):
        span.result = value
    return value


def on_exit(_: None, _value: None) -> None:
    span = CURRENT.get()
    if span is not None and span.frame is _getframe(1):
        leave(span, span.result)


def has_trip(_: None, _value: None) -> bool:
    """Ends a coroutine in a rehearsal, unless it must await its round trip. A cancelled one has none."""
    span = CURRENT.get()
    if span is None or span.frame is not _getframe(1):
        return False
    if span.arguments is not None and issubclass(sys.exc_info()[0] or Exception, Exception):
        return True

    span.arguments = None
    leave(span, span.result)
    return False


async def make_trip(_: None, _value: None) -> None:
    if span := CURRENT.get():
        trip = trip_of_call(span, span.result)
        leave(span, span.result)
        if trip:
            await trip.make_async()


def on_yield(_: None, value: object) -> object:
    suspend(_getframe(1))
    return value


def on_resume(_: None, value: object) -> object:
    resume(_getframe(1))
    return value


def without_line(node: Any) -> Any:
    node.lineno = node.end_lineno = NO_LINE
    node.col_offset = node.end_col_offset = -1
    return node


def builtin_name(probe: Any) -> str:
    return f"__cleave_{probe.__name__}__"


def lookup(probe: Any, line: int = NO_LINE) -> ast.expr:
    tree = ast.parse(LOOKUP.format(name=builtin_name(probe)), mode="eval").body
    for node in ast.walk(tree):
        if isinstance(node, ast.expr):
            without_line(node).lineno = node.end_lineno = line
    return tree


LOOKUPS = {probe: lookup(probe) for probe in (on_enter, on_return, on_exit, has_trip, make_trip, on_yield, on_resume)}
NONE = without_line(ast.Constant(None))


def call(probe: Any, value: ast.expr) -> Any:
    return without_line(ast.Call(LOOKUPS[probe], [NONE, value], []))


class Rewriter(ast.NodeTransformer):
    def __init__(self, source: Source) -> None:
        self.source = source
        self.scope = ""
        self.has_probes = False

    def is_compiled(self, node: ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef) -> bool:
        for decorator in node.decorator_list:
            name = ast.unparse(decorator).partition("(")[0].rpartition(".")[2]
            if name in COMPILERS:
                if not IS_MONITORED:
                    self.source.report_unseen(f"`@{name}` compiles functions itself")
                return True
        return False

    def visit_body(self, body: list[ast.stmt], scope: str) -> list[ast.stmt]:
        outer, self.scope = self.scope, self.scope + scope
        body = [self.visit(statement) for statement in body]
        self.scope = outer
        return body

    def visit_ClassDef(self, node: ast.ClassDef) -> ast.AST:
        if not self.is_compiled(node):
            node.body = self.visit_body(node.body, f"{node.name}.")
        return node

    def visit_FunctionDef(self, node: ast.FunctionDef | ast.AsyncFunctionDef) -> ast.AST:
        if self.is_compiled(node):
            return node

        start = 0 if ast.get_docstring(node, clean=False) is None else 1
        awaits_trip = bool(PLAN) and isinstance(node, ast.AsyncFunctionDef)
        outer, self.has_probes = self.has_probes, awaits_trip or not IS_MONITORED
        body = self.visit_body(node.body[start:], f"{node.name}.<locals>.")
        has_probes, self.has_probes = self.has_probes, outer
        if not has_probes:
            return node

        first = without_line(ast.Expr(call(on_enter, without_line(ast.Constant(self.scope + node.name)))))
        # Code without a line continues the one before it, which here would be that of `def`.
        lines = (statement.lineno for statement in body if not isinstance(statement, (ast.Global, ast.Nonlocal)))
        first.value.func = lookup(on_enter, next(lines, NO_LINE))
        last = without_line(ast.Expr(call(on_exit, NONE)))
        if awaits_trip:
            wait = without_line(ast.Expr(without_line(ast.Await(call(make_trip, NONE)))))
            last = without_line(ast.If(call(has_trip, NONE), [wait], []))
        guarded = without_line(ast.Try(body, [], [], [last])) if body else last
        node.body[start:] = [guarded] if IS_MONITORED else [first, guarded]
        return node

    visit_AsyncFunctionDef = visit_FunctionDef

    def visit_Lambda(self, node: ast.Lambda) -> ast.AST:
        return node

    def visit_Return(self, node: ast.Return) -> ast.AST:
        if node.value and self.has_probes:
            node.value = call(on_return, self.visit(node.value))
        return node

    def visit_Yield(self, node: ast.Yield | ast.YieldFrom) -> Any:
        if IS_MONITORED:
            return node
        node.value = call(on_yield, self.visit(node.value or NONE))
        return call(on_resume, node)

    visit_YieldFrom = visit_Yield


def get_code(loader: SourceFileLoader, name: str) -> Any:
    # This reports errors and writes the .pyc file as usual. Rewritten code is never cached.
    code = plain_code(loader, name)
    source = source_of(str(loader.path))
    if not source or (IS_MONITORED and b"async" not in source.read()):
        return code

    try:
        # Python has already shown the warnings about this source.
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            tree = ast.parse(loader.get_data(loader.path), loader.path)
            # Another loader may compile in its own way.
            if type(loader) is not SourceFileLoader and code != compile(tree, loader.path, "exec", dont_inherit=True):
                return code

            source.is_instrumented = True
            return compile(Rewriter(source).visit(tree), loader.path, "exec", dont_inherit=True)
    except Exception as error:
        source.report_unseen(f"compiling it with probes raises {type(error).__name__}")
        return code


def install() -> None:
    vars(builtins).update({builtin_name(probe): probe for probe in LOOKUPS})
    SourceFileLoader.get_code = get_code  # type: ignore[assignment, method-assign]
