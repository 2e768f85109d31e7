"""Makes an operation of each test, without its fixtures."""

from __future__ import annotations

from functools import wraps
from typing import Any

from .hooks import HOOKS, Call
from .operations import Operation

# The runners leave the frames of this file out of their reports, but would show those of `hooks.patch`.
__unittest = __tracebackhide__ = True


def hook_pytest(module: Any) -> None:
    original = module.Function.runtest

    def runtest(item: Any) -> None:
        # The id of a case contains the values of its parameters.
        with Operation("test", item.nodeid.partition("[")[0]):
            original(item)

    module.Function.runtest = runtest


def hook_unittest(module: Any) -> None:
    cls = getattr(module, "IsolatedAsyncioTestCase", None) or module.TestCase
    original = cls._callTestMethod

    def call_test(case: Any, method: Call) -> Any:
        @wraps(method)
        def test() -> Any:
            with Operation("test", case.id()):
                return method()

        @wraps(method)
        async def async_test() -> Any:
            with Operation("test", case.id()):
                return await method()

        from inspect import iscoroutinefunction  # It is slow to import, and only tests need it.

        return original(case, async_test if iscoroutinefunction(method) else test)

    cls._callTestMethod = call_test


HOOKS["_pytest.python"] = [hook_pytest]
HOOKS["unittest.case"] = HOOKS["unittest.async_case"] = [hook_unittest]
