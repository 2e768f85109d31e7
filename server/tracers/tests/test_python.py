"""Tests of the Python tracer, with small programs that run on the interpreter of the tests."""

import sys
import textwrap
import unittest
from pathlib import Path

from harness import PRELUDE, TracerTest, calls


class PythonTest(TracerTest):
    def record(self, *args, **modules):
        """Unlike servers and workers, these programs log nothing, and the tracer never prints."""
        operations = super().record(*args, **modules)
        self.assertEqual(self.result.stderr, "")
        return operations

    def test_only_calls_into_another_file_are_spans(self):
        self.write("c/tests/helper.py", "def helper(): pass")
        first, second = self.record(
            """
            import a
            request(a.view, "/users/secret/cart?secret")
            request(lambda: None, "/static")
            request(a.inner, status="503 Busy")
            """,
            a="""
            import b, c.tests.helper
            ROUTE = "/users/{name}/cart"
            def view(): inner(); c.tests.helper.helper()
            def inner(): b.Cart().total("secret")
            """,
            b="""
            class Cart:
                def total(self, code): return self.lines()[:10]
                def lines(self): return ["12345678"] * 1000
            """,
        )
        self.assertEqual(calls(first), ["GET /users/…/cart > view", "view > Cart.total"])
        keys = "module", "code.file.path", "code.line.number", "record.argument_bytes", "record.result_bytes"
        self.assertEqual([first[2][key] for key in keys], ["b", "b.py", 2, 8, 112])
        self.assertEqual((first[0].get("status"), second[0]["status"]), (None, {"code": 2}))
        self.assertTrue(self.text.startswith('{"resourceSpans":[{"resource":{"attributes":[{"key":"service.name"'))
        self.assertEqual((first[0]["record.function_calls"], self.reports("dropped")), (4, ["without_module"]))
        self.assertEqual([path.stat().st_mode & 0o777 for path in self.output.glob("*.jsonl")], [0o600])

    def test_the_program_sees_no_difference(self):
        self.write("site/sitecustomize.py", "print('own')")
        self.write(
            "a.py",
            """
            import inspect, sys
            def look(x, /, y=1, *rest, __z=2, **more):
                "Text."
                global seen
                seen = 1
                print(locals(), inspect.stack()[1].function, look.__doc__, inspect.signature(look), sys.path)
            def empty(): "Only text."
            def echo():
                try:
                    print((yield 1), (yield from [2]))
                except KeyError:
                    yield 3
            class Base:
                def __del__(self): print("deleted")
                def fail(self, __private):
                    return 1 / __private
            class Child(Base):
                def fail(self): return super().fail(0)
            """,
        )
        main = """
            import a, unittest
            def work():
                a.look(0); a.empty(); a.Base(); print("after")
                g = a.echo(); print(next(g), g.send(5), g.throw(KeyError()))
            class Test(unittest.TestCase):
                def runTest(self): work()
            work(); Test().debug(); kept = a.Child(); kept.fail()
            """
        self.write("main.py", main)
        recorded, plain = self.run_python("main.py"), self.run_python("main.py", recorded=False)
        self.assertIn("ZeroDivisionError", plain.stderr)
        self.assertEqual((recorded.stdout, recorded.stderr, recorded.returncode), (plain.stdout, plain.stderr, 1))

    def test_debuggers_and_coverage_see_the_same_lines(self):
        source = """
            def branch(x):
                x = abs(x)
                if x:
                    x += 1
            def loop(x):
                for item in range(x):
                    if item:
                        return None
                while x:
                    x -= 1
            def guarded(x):
                try:
                    return (
                        1 / x
                    )
                except ZeroDivisionError:
                    pass
            def items(x):
                if x:
                    yield x
                yield from (
                    []
                )
            def fail(x):
                raise KeyError
            """
        main = """
            import a, contextlib
            def trace(frame, event, _):
                if event == "line" and frame.f_globals is vars(a): print(frame.f_lineno)
                return trace
            def work():
                sys.settrace(trace)
                for x in range(3):
                    with contextlib.suppress(KeyError):
                        a.branch(x); a.loop(x); a.guarded(x); list(a.items(x)); a.fail(x)
            request(work)
            """
        (spans,) = self.record(main, a=source)
        self.assertEqual(spans[0]["record.function_calls"], 15)
        self.assertEqual(self.result.stdout.split(), self.run_python("main.py", recorded=False).stdout.split())

    def test_calls_in_sequence_are_folded_with_what_they_call(self):
        self.write("c/one.py", "from c import two\ndef first(text): two.second(); two.second()")
        self.write("c/two.py", "def second(): pass")
        (spans,) = self.record("from c import one; request(lambda: [one.first('abc') for _ in range(30_000)])")
        self.assertEqual(calls(spans), ["GET / > first x30000", "first > second x60000"])
        self.assertEqual([span["code.file.path"] for span in spans[1:]], ["c/one.py", "c/two.py"])
        self.assertEqual(spans[1]["record.argument_bytes"], 5)

    def test_decorators_closures_and_callbacks_of_libraries_have_roles(self):
        (spans,) = self.record(
            "import a; request(a.view)",
            a="""
            import b, copy
            def view():
                def inner(): pass
                b.run(inner); copy.deepcopy([[b.Cart()]])
            """,
            b="""
            import m
            @m.logged
            def run(function): function()
            class Cart:
                def __deepcopy__(self, memo): pass
            """,
            m="def logged(function):\n    def wrapper(*args): return function(*args)\n    return wrapper",
        )
        roles = [span.get("record.role") for span in spans[1:]]
        self.assertEqual(roles, [None, "decorator", None, "closure", "callback"])

    def test_imports_and_first_requests_are_set_apart(self):
        operations = self.record(
            "import a, b\nfor view in a.work, a.work, a.load, a.load: request(view)",
            a="def work(): pass\ndef load(): import m",
            b="def register(): pass",
            m="import b; b.register()",
        )
        self.assertEqual(["record.cold" in spans[0] for spans in operations], [True, False, True, False])
        self.assertEqual(calls(operations[2]), ["GET / > load"])

    def test_work_that_outlives_its_request_is_reported(self):
        (spans,) = self.record(
            "import a; request(a.view); a.b.go.set()",
            a="import b, threading\ndef view(): threading.Thread(target=b.wait).start(); b.begun.wait()",
            b="""
            import m, sqlite3, threading
            begun, go = threading.Event(), threading.Event()
            def wait(): begun.set(); go.wait(); m.send(); sqlite3.connect(":memory:").execute("SELECT 1")
            """,
            m="def send(): pass",
        )
        self.assertEqual((calls(spans)[1:], self.reports("late")), (["view > wait background"], ["m", "b"]))

    def test_the_started_script_is_seen_or_reported(self):
        self.write("b.py", "def work(): pass")
        self.write("a.py", PRELUDE + "import b; request(b.work)")
        self.run_python("a.py")

        files = {span["code.file.path"] for span in self.operations()[0][1:]}
        unseen = {report["file"] for report in self.reports("unseen")}
        expected = ({"a.py", "b.py"}, set()) if hasattr(sys, "monitoring") else ({"b.py"}, {"a.py"})
        self.assertEqual((files, unseen), expected)

    def test_values_are_judged_without_running_their_code(self):
        operations = self.record(
            """
            import a, dataclasses, datetime, decimal, enum, os, sys, uuid
            @dataclasses.dataclass
            class Line:
                value: object
            class Slots:
                __slots__ = ("set", "unset")
                def __init__(self): self.set = 1
            class Lazy(list):
                __len__ = __iter__ = __getattribute__ = lambda *_: os._exit(1)
            class Proxy:
                __dict__ = __class__ = property(lambda _: os._exit(1))
            cycle = []; cycle.append(cycle)
            data = [Line(decimal.Decimal(1)), datetime.date.today(), uuid.uuid4(), enum.Enum("E", "A").A,
                    Slots(), Lazy(), cycle, {1: b""}]
            others = [[len], Line(sys.stdout), (x for x in ()), Proxy()]
            for value in data + others: request(lambda: a.echo(value))
            """,
            a="def echo(value): return value",
        )
        names = "builtin_function_or_method", "Line", "generator", "Proxy"
        expected = [None] * 8 + [f"argument `value` ({name}), result ({name})" for name in names]
        self.assertEqual([span.get("record.not_data") for _, span in operations], expected)

    def test_a_generator_does_not_leak_its_module(self):
        (spans,) = self.record(
            "import a; request(a.view)",
            a="""
            import b
            def view():
                for _ in b.items(): b.price()
            def back(): pass
            """,
            b="""
            import a
            def items():
                yield 1
                a.back()
                yield 2
            def price(): pass
            """,
        )
        self.assertEqual(calls(spans)[1:], ["view > items", "view > price x2", "items > back"])

    def test_threads_and_tasks_keep_their_parent(self):
        first, second = self.record(
            "import a; request(a.view); a.pool.submit(a.b.work).result(); request(a.view)",
            a="""
            import asyncio, b, concurrent.futures, threading
            pool = concurrent.futures.ThreadPoolExecutor(1)
            def view():
                pool.submit(b.work).result()
                thread = threading.Thread(target=b.work); thread.start(); thread.join()
                asyncio.run(both())
            async def both(): await asyncio.gather(b.wait(), b.wait())
            """,
            b="""
            import asyncio
            def work(): pass
            async def wait(): await asyncio.sleep(0.001)
            """,
        )
        for spans in first, second:
            self.assertEqual(calls(spans)[1:], ["view > work x2", "view > wait", "view > wait"])

    def test_statements_have_no_values_and_know_their_transaction(self):
        (spans,) = self.record(
            "import a; request(a.save)",
            a="""
            import sqlite3
            db = sqlite3.connect(":memory:")
            db.execute("CREATE TABLE t1 (x)")
            def save():
                db.execute("SELECT 'it''s secret', 1.5e-3, 0xAB FROM t1 -- secret")
                for _ in range(2):
                    with db:
                        db.cursor().execute('INSERT INTO "t1" VALUES (?)', ["secret"])
                        db.executemany("DELETE FROM t1 WHERE x = ?", [[1], [2]])
            """,
        )
        texts = ["SELECT ?, ?, ? FROM t1", *['INSERT INTO "t1" VALUES (?)', "DELETE FROM t1 WHERE x = ?"] * 2]
        self.assertEqual([span["db.query.text"] for span in spans[2:]], texts)
        none, first, same, second, last = (span.get("record.transaction") for span in spans[2:])
        self.assertTrue(none is None and first == same != second == last)
        self.assertEqual((spans[2]["code.function.name"], spans[2]["code.line.number"]), ("save", 5))

    def test_values_of_each_dialect_are_removed(self):
        script = """
            from _cleave_record.statements import describe
            print(describe("postgresql", r"SELECT $1, %s, $$secret$$, $a$ $$secret $a$, E'\\'secret', '\\', 'secret"))
            print(describe("mysql", r'''SELECT `a1`, "secret", 'a\\'secret' # secret'''))
            print(describe("sqlite", "SELECT /* secret */ '" + "secret" * 1000 + "'"))
            print(describe("sqlite", 'INSERT INTO "t" VALUES ("secret", 1), ("secret)", 2) ON "t"."a" = "secret"'))
            """
        result = self.run_python("-c", textwrap.dedent(script))
        self.assertIn("SELECT ?, ?, ?, ?, ?, ?, ?", result.stdout)
        self.assertIn("SELECT `a1`, ?, ?", result.stdout)
        self.assertNotIn("secret", result.stdout)

    def test_word_in_double_quotes_stays_only_where_sqlite_takes_no_text(self):
        statements = (Path(__file__).parent / "fixtures/quoted-words.txt").read_text()
        script = f"""
            from _cleave_record.sql import without_values
            for statement in {statements.splitlines()!r}:
                print(without_values("sqlite", statement))
            """
        result = self.run_python("-c", textwrap.dedent(script))
        self.assertEqual(result.stdout, statements.replace('"secret"', "?"))

    def test_a_test_is_an_operation_unless_it_makes_a_request(self):
        operations = self.record(
            """
            import a, unittest
            class T(unittest.TestCase):
                def test_call(self): a.work()
                def test_request(self): a.work(); request(a.work)
            class U(unittest.IsolatedAsyncioTestCase):
                async def test_wait(self): a.work()
            unittest.main(testRunner=unittest.TextTestRunner(io.StringIO()))
            """,
            a="def work(): pass",
        )
        names = [spans[0]["name"] for spans in operations]
        self.assertEqual(names, ["__main__.T.test_call", "GET /", "__main__.U.test_wait"])

    def test_http_is_recorded_on_both_sides(self):
        operations = self.record(
            """
            import a, http.server, threading
            class Handler(http.server.BaseHTTPRequestHandler):
                def do_GET(self): a.work(); self.send_response_only(200); self.end_headers()
            server = http.server.HTTPServer(("127.0.0.1", 0), Handler)
            threading.Thread(target=server.handle_request).start()
            request(lambda: a.fetch(server.server_port))
            """,
            a="""
            import urllib.request
            def work(): pass
            def fetch(port): urllib.request.urlopen(f"http://127.0.0.1:{port}/price?secret").close()
            """,
        )
        self.assertEqual(sorted(map(calls, operations)), [["GET / > fetch", "fetch > GET"], ["GET /price > work"]])

    def test_a_path_without_a_route_is_left_out_and_a_long_statement_is_stored_once(self):
        operations = self.record(
            """
            import a
            request(a.read, "/reset/secret", "404 Not Found")
            request(a.read)
            """,
            a="""
            import sqlite3
            TEXT = "SELECT " + "name,  " * 400 + f"'secret{' ' * 40_000}' FROM sqlite_master"
            def read(): sqlite3.connect(":memory:").execute(TEXT)
            """,
        )
        self.assertEqual(len(operations), 1)
        (statement,) = self.reports("statement")
        self.assertEqual(statement["text"], "SELECT " + "name,  " * 400 + "? FROM sqlite_master")
        self.assertEqual(operations[0][2]["record.statement"], statement["id"])
        self.assertEqual(self.reports("dropped"), ["without_route"])

    def test_forked_and_killed_processes_lose_nothing(self):
        main = """
            import a, os
            request(a.work)
            child = os.fork()
            request(a.work)
            if child: os.wait()
            os.kill(os.getpid(), 9)
            """
        self.assertEqual(len(self.record(main, code=-9, a="def work(): pass")), 3)
        self.assertEqual(len(list(self.output.glob("*.jsonl"))), 2)

    def test_spans_and_memory_are_bounded(self):
        operations = self.record(
            """
            import a, gc
            request(lambda: [next(a.items()) for _ in range(21_000)])
            gc.collect(); before = len(gc.get_objects())
            for _ in range(500): request(a.work)
            gc.collect(); assert len(gc.get_objects()) < before + 100
            """,
            a="def work(): pass\ndef items(): yield",
        )
        longest = max(operations, key=len)
        self.assertEqual((len(longest), longest[0]["record.truncated"]), (20_000, True))

    def test_the_program_goes_on_without_its_output_folder(self):
        self.output.rmdir()
        self.write("a.py", "def work(): print('worked')")
        result = self.run_python("-c", PRELUDE + "import a; request(a.work)")
        self.assertEqual((result.stdout, result.stderr), ("worked\n", ""))

    def test_warnings_name_the_same_lines_as_without_the_tracer(self):
        source = """
            import sqlite3, sys, warnings
            class Old(sqlite3.Connection):
                def __init__(self, *args, **kwargs):
                    for level in 0, 1, 2, 3: warnings.warn(f"level {level}", stacklevel=level)
                    if sys.version_info >= (3, 12): warnings.warn("outside", skip_file_prefixes=(__file__[:-3],))
            def work():
                sqlite3.connect(":memory:", factory=Old)
            warnings.warn("on import", stacklevel=2)
            """
        self.write("a.py", source)
        self.write("main.py", "import a\na.work()")
        warned = self.run_python("main.py").stderr
        self.assertIn("a.py:7: UserWarning: level 2", warned)
        self.assertEqual(warned, self.run_python("main.py", recorded=False).stderr)

    def test_long_strings_are_counted_apart(self):
        a = "import b\ndef work(): b.rows()"
        (spans,) = self.record("import a; request(a.work)", a=a, b="def rows(): return [[1, 'x' * 116]] * 50")
        self.assertEqual(spans[2]["record.text_bytes"], 5000)


if __name__ == "__main__":
    unittest.main()
