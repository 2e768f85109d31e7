"""Tests of the Python tracer with each package that the manual names. `requirements.txt` has their versions."""

import os
import sys
import unittest

from harness import TracerTest, calls

PRICE = """
def price(name):
    if name == "secret-error": raise KeyError(name)
    return name
def mail(): pass
"""
SHOW = "import b\ndef show(name='secret'): return [b.price(name) for _ in range(3)]"
# Starts a server, and posts to it with marked values wherever a request can have some.
VISIT = """
import http.client, pathlib, socket, subprocess, time
def visit(*arguments):
    listener = socket.create_server(("127.0.0.1", 0))
    command = [sys.executable, *(word.replace("FD", str(listener.fileno())) for word in arguments)]
    server = subprocess.Popen(command, pass_fds=[listener.fileno()])
    try:
        for count, path in enumerate(["/shop/users/secret", "/shop/users/secret-error", "/secret"], 1):
            connection = http.client.HTTPConnection(*listener.getsockname(), timeout=100)
            connection.request("POST", path + "?secret=secret", b"secret", {"Cookie": "secret=secret"})
            connection.getresponse().read(); connection.close()
            # An operation is written after its response.
            for _ in range(1000):
                text = "".join(file.read_text() for file in pathlib.Path("output").iterdir())
                if text.count("resourceSpans") + text.count("dropped") >= count: break
                time.sleep(0.01)
    finally:
        server.terminate(); server.wait()
"""
GUNICORN = VISIT + "visit('-m', 'gunicorn', '--bind', 'fd://FD', '--timeout', '0', 'a:app')"
UVICORN = VISIT + "visit('-m', 'uvicorn', '--fd', 'FD', '--lifespan', 'off', 'a:app')"
WAITRESS = f"""{VISIT}
visit('-c', 'import a, socket, waitress; waitress.serve(a.app, sockets=[socket.socket(fileno=FD)])')
"""

FALCON = """
import b, falcon
class Users:
    def on_post(self, request, response, name): response.media = [b.price(name) for _ in range(3)]
app = falcon.App(); app.add_route("/shop/users/{name}", Users())
"""
DJANGO = """
import b, django.conf, django.http, django.urls, django.views
django.conf.settings.configure(ROOT_URLCONF="a", ALLOWED_HOSTS=["*"], MIDDLEWARE=["m.Check"])
class Users(django.views.View):
    def post(self, request, name): return django.http.HttpResponse([b.price(name) for _ in range(3)])
urlpatterns = [django.urls.re_path(r"^shop/users/(?P<name>[^/]+)$", Users.as_view())]
import django.core.KIND; app = django.core.KIND.get_KIND_application()
"""
DJANGO_MIDDLEWARE = """
class Check:
    def __init__(self, inner): self.inner = inner
    def __call__(self, request): return self.inner(request)
"""
DJANGO_ASYNC_MIDDLEWARE = """
import asgiref.sync
class Check:
    sync_capable, async_capable = False, True
    def __init__(self, inner): self.inner = inner; asgiref.sync.markcoroutinefunction(self)
    async def __call__(self, request): return await self.inner(request)
"""
DJANGO_CALLS = [
    "> Check.__call__ middleware",
    "Check.__call__ > dispatch framework",
    "dispatch > Users.post view",
    "Users.post > price x3",
]
REDIS = "f\"redis://127.0.0.1:{os.environ['REDIS_PORT']}\""
POSTGRES = "f\"postgresql://postgres@127.0.0.1:{os.environ['POSTGRES_PORT']}\""
MARIADB = "host='127.0.0.1', port=int(os.environ['MARIADB_PORT']), user='root'"


class RequestTest(TracerTest):
    def check(self, main, route, expected, module="a", **modules):
        good, bad = self.record(main, b=PRICE, **modules)
        self.assertEqual([call.removeprefix(f"POST {route} ") for call in calls(good)], expected)
        self.assertEqual((good[0].get("record.module"), good[0].get("status")), (module, None))
        self.assertEqual((bad[0]["name"], bad[0]["status"]), (f"POST {route}", {"code": 2}))
        self.assertEqual(self.reports("dropped"), ["without_route"])

        for span in good:
            if "record.background" in span:
                self.assertLess(good[0]["endTimeUnixNano"], span["startTimeUnixNano"])

    def test_gunicorn(self):
        self.check(GUNICORN, "/shop/users/…", ["> Users.on_post", "Users.on_post > price x3"], None, a=FALCON)

    def test_waitress(self):
        self.check(WAITRESS, "/shop/users/…", ["> Users.on_post", "Users.on_post > price x3"], None, a=FALCON)

    def test_uvicorn(self):
        source = FALCON.replace("falcon", "falcon.asgi").replace("def ", "async def ")
        self.check(UVICORN, "/shop/users/…", ["> Users.on_post", "Users.on_post > price x3"], None, a=source)

    def test_django_with_wsgi(self):
        self.check(GUNICORN, "/shop/users/<name>", DJANGO_CALLS, a=DJANGO.replace("KIND", "wsgi"), m=DJANGO_MIDDLEWARE)

    def test_django_with_asgi(self):
        source = DJANGO.replace("KIND", "asgi")
        self.check(UVICORN, "/shop/users/<name>", DJANGO_CALLS, a=source, m=DJANGO_ASYNC_MIDDLEWARE)

    def test_flask(self):
        source = """
            import b, flask, m
            app = flask.Flask("a"); app.before_request(m.check)
            @app.post("/shop/users/<name>")
            def show(name):
                response = flask.jsonify([b.price(name) for _ in range(3)]); response.call_on_close(b.mail)
                return response
            """
        expected = ["> check middleware", "> show view", "show > price x3", "> mail middleware background"]
        self.check(GUNICORN, "/shop/users/<name>", expected, a=source, m="def check(): pass")

    def test_fastapi(self):
        source = """
            import b, fastapi, m
            router = fastapi.APIRouter()
            @router.post("/users/{name}")
            def show(name: str, tasks: fastapi.BackgroundTasks, user=fastapi.Depends(m.user)):
                tasks.add_task(b.mail)
                return [b.price(name) for _ in range(3)]
            app = fastapi.FastAPI(); app.include_router(router, prefix="/shop"); app.add_middleware(m.Check)
            app.middleware_stack = app.build_middleware_stack()
            """
        middleware = """
            def user(): pass
            class Check:
                def __init__(self, app): self.app = app
                async def __call__(self, scope, receive, send): await self.app(scope, receive, send)
            """
        expected = [
            *DJANGO_CALLS[:2],
            "dispatch > user callback",
            "dispatch > show view",
            "show > price x3",
            "dispatch > mail callback background",
        ]
        self.check(UVICORN, "/shop/users/{name}", expected, a=source, m=middleware)


class JobTest(TracerTest):
    def check(self, main, source, code=0):
        good, bad = self.record(main, code, a=source, b=PRICE)
        own = [call for call in calls(good) if not call.endswith("write")]
        self.assertEqual(own, ["job a.show > show view", "show > price x3"])
        self.assertEqual((good[0]["record.module"], good[0].get("status"), bad[0]["status"]), ("a", None, {"code": 2}))

    def test_celery(self):
        main = """
            import a, signal
            @a.app.task(name="stop")
            def stop(): os.kill(os.getppid(), signal.SIGKILL); os._exit(0)
            a.task.delay(SECRET); a.task.delay("secret-error"); a.app.send_task("stop")
            a.app.worker_main(["worker", "--concurrency=1", "--without-mingle", "--without-gossip"])
            """
        self.check(main, f"{SHOW}\nimport celery, os; app = celery.Celery(broker={REDIS}); task = app.task(show)", -9)

    def test_rq(self):
        main = f"""
            import redis, rq
            queue = rq.Queue(connection=redis.from_url({REDIS}))
            queue.enqueue("a.show", SECRET); queue.enqueue("a.show", "secret-error")
            rq.Worker([queue], connection=queue.connection).work(burst=True)
            """
        self.check(main, SHOW)


class DriverTest(TracerTest):
    def check(self, source, system):
        (spans,) = self.record("import a; request(a.save)", a=source)
        self.assertEqual({span.get("db.system.name") for span in spans[2:]}, {system})

        selects = [span for span in spans if span["name"] == "SELECT"]
        self.assertEqual([(span["parent"], span["db.query.text"]) for span in selects], [("save", "SELECT ?, ?")] * 4)
        first, same, second, last = (span["record.transaction"] for span in selects)
        self.assertTrue(first == same != second == last)

    def check_blocking(self, driver, arguments, system):
        source = f"""
            import os, {driver}
            def save():
                connection = {driver}.connect({arguments})
                for _ in range(2):
                    for _ in range(2): connection.cursor().execute("SELECT %s, 'secret'", ["secret"])
                    connection.commit()
            """
        self.check(source, system)

    def check_async(self, driver, connect, placeholder, values):
        source = f"""
            import asyncio, os, {driver}
            def save(): asyncio.run(run())
            async def run():
                connection = await {driver}.{connect}({POSTGRES})
                for _ in range(2):
                    async with connection.transaction():
                        for _ in range(2): await connection.execute("SELECT {placeholder}, 'secret'", {values!r})
            """
        self.check(source, "postgresql")

    def test_psycopg(self):
        self.check_blocking("psycopg", POSTGRES, "postgresql")

    def test_psycopg_with_asyncio(self):
        self.check_async("psycopg", "AsyncConnection.connect", "%s", ["secret"])

    def test_psycopg2(self):
        self.check_blocking("psycopg2", POSTGRES, "postgresql")

    def test_asyncpg(self):
        self.check_async("asyncpg", "connect", "$1", "secret")

    def test_pymysql(self):
        self.check_blocking("pymysql", MARIADB, "mysql")

    def test_mysqlclient(self):
        self.check_blocking("MySQLdb", MARIADB, "mysql")

    def test_aiosqlite(self):
        main = """
            import a, aiosqlite, asyncio
            async def run():
                async with aiosqlite.connect(":memory:") as db: await a.read(db)
            request(lambda: asyncio.run(run()))
            """
        (spans,) = self.record(main, a="async def read(db): await db.execute('SELECT 1')")
        self.assertEqual(calls(spans), ["GET / > read", "read > SELECT"])

    def test_connections_of_redis_are_not_understood(self):
        source = f"""
            import os, redis, redis.asyncio
            def find(): redis.from_url({REDIS}).get("secret")
            async def wait(): await redis.asyncio.from_url({REDIS}).get("secret")
            """
        (spans,) = self.record("import a, asyncio; request(lambda: (a.find(), asyncio.run(a.wait())))", a=source)
        self.assertEqual(calls(spans), ["GET / > find", "find > write", "GET / > wait", "wait > write"])
        servers = {(span["record.unknown_protocol"], str(span["server.port"])) for span in spans[2::2]}
        self.assertEqual(servers, {("redis", os.environ["REDIS_PORT"])})

    def test_requests_and_httpx(self):
        main = """
            import a, http.server, threading
            server = http.server.HTTPServer(("127.0.0.1", 0), http.server.BaseHTTPRequestHandler)
            threading.Thread(target=server.serve_forever, daemon=True).start()
            request(lambda: a.fetch(f"http://secret:secret@127.0.0.1:{server.server_port}/secret?secret"))
            """
        source = """
            import asyncio, httpx, requests
            def fetch(url): requests.get(url); httpx.put(url); asyncio.run(httpx.AsyncClient().post(url))
            """
        (spans,) = self.record(main, a=source)
        self.assertEqual(calls(spans)[1:], ["fetch > GET", "fetch > PUT", "fetch > POST"])


class OrmTest(TracerTest):
    def test_django_has_owners_of_tables_and_of_lazy_queries(self):
        main = """
            import django, django.conf, django.db
            database = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}
            django.conf.settings.configure(DATABASES={"default": database}); django.setup()
            import a, b
            with django.db.connection.schema_editor() as editor: editor.create_model(b.Price)
            request(a.show)
            """
        model = """
            from django.db import models
            class Price(models.Model):
                class Meta: app_label = "shop"
            def prices(): return Price.objects.all()
            """
        view = "import b\ndef show(): prices = b.prices(); list(prices.filter(id=1)); prices.update(id=2)"
        (spans,) = self.record(main, a=view, b=model)
        self.assertEqual(calls(spans)[1:], ["show > prices", "prices > SELECT", "show > UPDATE"])
        self.assertEqual(self.reports("model"), [{"table": "shop_price", "file": "b.py", "module": "b"}])

    def test_django_query_belongs_to_the_code_that_adds_a_join(self):
        main = """
            import django, django.conf, django.db
            database = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}
            django.conf.settings.configure(DATABASES={"default": database}); django.setup()
            import a, b
            with django.db.connection.schema_editor() as editor:
                editor.create_model(b.Shop); editor.create_model(b.Price)
            request(a.show)
            """
        model = """
            from django.db import models
            class Shop(models.Model):
                name = models.TextField()
                class Meta: app_label = "shop"
            class Price(models.Model):
                shop = models.ForeignKey(Shop, models.CASCADE)
                class Meta: app_label = "shop"
            def prices(): return Price.objects.all()
            def named(): return Price.objects.filter(shop__name="x")
            """
        view = """
            import b
            def show():
                list(b.named().filter(shop__name="y"))
                list(b.prices().filter(shop__name="y"))
                list(b.prices().select_related("shop"))
            """
        (spans,) = self.record(main, a=view, b=model)
        senders = [span["parent"] for span in spans if "db.query.text" in span]
        self.assertEqual(senders, ["named", "show", "show"])

    def test_statement_of_a_template_has_its_line(self):
        main = """
            import a, django, django.conf, sqlite3
            engine = {"BACKEND": "django.template.backends.django.DjangoTemplates", "DIRS": ["pages"]}
            django.conf.settings.configure(TEMPLATES=[engine]); django.setup()
            import django.template.loader, functools, jinja2
            rows = functools.partial(sqlite3.connect(":memory:").execute, "SELECT 1")
            jinja = jinja2.Environment(loader=jinja2.FileSystemLoader("pages"))
            request(lambda: a.show(jinja.get_template("jinja.html").render, rows))
            request(lambda: a.show(django.template.loader.get_template("django.html").render, rows))
            request(lambda: django.template.loader.render_to_string("django.html", a.context(rows)))
            """
        self.write("pages/jinja.html", "<h1>\n{% if 1 %}\n{{ rows() }}{% endif %}")
        self.write("pages/django.html", "{% if 1 %}\n{{ rows }}{% endif %}")
        view = "def context(rows): return {'rows': rows}\ndef show(render, rows): render(context(rows))"
        operations = self.record(main, a=view)
        places = [f"{spans[-1]['code.file.path']}:{spans[-1]['code.line.number']}" for spans in operations]
        self.assertEqual(places, ["pages/jinja.html:3", "pages/django.html:2", "pages/django.html:2"])

    def test_sqlalchemy_has_owners_of_tables(self):
        model = """
            from sqlalchemy import Column, Integer, orm
            class Price(orm.declarative_base()):
                __tablename__ = "prices"
                id = Column(Integer, primary_key=True)
            """
        self.record("import a", a="import b\nclass Offer(b.Price): pass", b=model)
        self.assertEqual(self.reports("model"), [{"table": "prices", "file": "b.py", "module": "b"}])

    def test_sqlalchemy_writes_belong_to_who_changed_the_entity(self):
        b = """
            from sqlalchemy import Column, Integer, create_engine, orm
            class Price(orm.declarative_base()):
                __tablename__ = "prices"
                id = Column(Integer, primary_key=True)
                cents = Column(Integer)
            session = orm.Session(create_engine("sqlite://"))
            Price.metadata.create_all(session.bind)
            def add(): session.add(Price())
            def remove(price): session.delete(price)
            """
        a = """
            import b
            def work():
                b.add()
                price = b.session.query(b.Price).one()
                price.cents = 1
                b.session.flush()
                b.remove(price)
                b.session.commit()
            """
        (spans,) = self.record("import a; request(a.work)", a=a, b=b)
        senders = {span["db.query.text"].split()[0]: span["parent"] for span in spans if "db.query.text" in span}
        self.assertEqual([senders[word] for word in ("INSERT", "UPDATE", "DELETE")], ["add", "work", "remove"])

    def test_sqlalchemy_warns_about_the_line_of_the_program(self):
        source = """
            from sqlalchemy import Column, Integer, create_engine, orm, text
            class Price(orm.declarative_base()):
                __tablename__ = "prices"
                id = Column(Integer, primary_key=True)
            engine = create_engine("sqlite://"); Price.metadata.create_all(engine)
            def remove():
                session, price = orm.Session(engine), Price(id=1)
                session.add(price); session.flush(); session.execute(text("DELETE FROM prices"))
                session.delete(price); session.flush()
            """
        self.record("import a\nrequest(a.remove)", a=source)
        self.assertIn("a.py:9: SAWarning: DELETE statement", self.result.stderr)

    def test_sqlalchemy_insert_belongs_to_the_caller_of_a_constructor(self):
        b = """
            from sqlalchemy import Column, Integer, create_engine, orm
            class Price(orm.declarative_base()):
                __tablename__ = "prices"
                id = Column(Integer, primary_key=True)
                def __init__(self, number): self.id = number
            session = orm.Session(create_engine("sqlite://"))
            Price.metadata.create_all(session.bind)
            def commit(): session.commit()
            """
        a = "import b\ndef work(): b.session.add(b.Price(1)); b.commit()"
        (spans,) = self.record("import a; request(a.work)", a=a, b=b)
        senders = [span["parent"] for span in spans if span.get("db.query.text", "").startswith("INSERT")]
        self.assertEqual(senders, ["work"])

    def test_sqlalchemy_write_keeps_its_author_if_a_listener_flushes_another_session(self):
        b = """
            from sqlalchemy import Column, Integer, create_engine, event, orm
            class Price(orm.declarative_base()):
                __tablename__ = "prices"
                id = Column(Integer, primary_key=True)
            session, audit = (orm.Session(create_engine("sqlite://")) for _ in range(2))
            for each in session, audit: Price.metadata.create_all(each.bind)
            @event.listens_for(session, "before_flush")
            def log(*_): audit.add(Price()); audit.flush()
            def prices(): return session.query(Price).all()
            """
        a = "import b\ndef work(): b.session.add(b.Price()); b.prices()"
        (spans,) = self.record("import a; request(a.work)", a=a, b=b)
        senders = [span["parent"] for span in spans if span.get("db.query.text", "").startswith("INSERT")]
        self.assertEqual(senders[1:], ["work"])


class ToolTest(TracerTest):
    def test_pytest_with_branch_coverage(self):
        tests = """
            import a, pytest
            @pytest.mark.parametrize("name", ["secret", ""])
            def test_show(name): a.show(name)
            """
        self.write("test_shop.py", tests)
        self.write("a.py", SHOW)
        self.write("b.py", "def price(name):\n    name = str(name)\n    if name:\n        name += name\n")

        result = self.run_python("-m", "pytest", "--cov", "--cov-branch", "--cov-fail-under=100")
        self.assertEqual(result.returncode, 0, result.stdout + result.stderr)
        expected = ["test_shop.py::test_show > show", "show > price x3"]
        self.assertEqual(list(map(calls, self.operations())), [expected] * 2)

    def test_pickled_functions_run_without_the_tracer(self):
        main = """
            import a, cloudpickle, marshal, pathlib
            marshal.dumps(a.adder.__code__)
            request(lambda: pathlib.Path("saved").write_bytes(cloudpickle.dumps(a.adder(2))))
            """
        self.record(main, a="def adder(x):\n    def add(y): return x + y\n    return add")
        loaded = self.run_python("-c", "import pickle; print(pickle.load(open('saved', 'rb'))(3))", recorded=False)
        self.assertEqual((loaded.stdout, loaded.stderr), ("5\n", ""))

    def test_opentelemetry_instrument(self):
        main = """
            launcher = os.path.dirname(sys.executable) + "/opentelemetry-instrument"
            if len(sys.argv) == 1: os.execv(launcher, [launcher, sys.executable, "main.py", "launched"])
            assert "opentelemetry" in sys.modules["sitecustomize"].__file__
            import a; request(a.show)
            """
        (spans,) = self.record(main, a=SHOW, b=PRICE)
        self.assertEqual(calls(spans), ["GET / > show", "show > price x3"])

    def test_gevent(self):
        source = f"""
            import b, gevent, os, redis
            def show(): gevent.spawn(b.mail).get(); redis.from_url({REDIS}).get("secret")
            """
        main = "from gevent import monkey; monkey.patch_all(); import a; request(a.show)"
        (spans,) = self.record(main, a=source, b=PRICE)
        self.assertEqual(calls(spans)[1:], ["show > mail", "show > write"])

    def test_functions_that_type_checkers_compile_are_seen_or_reported(self):
        checked = "def check(x: int) -> int: return x"
        self.write("c/__init__.py", checked)
        (spans,) = self.record(
            "import beartype.claw; beartype.claw.beartype_package('c'); import a; request(a.show)",
            a="import b, c\ndef show(): b.check(1); c.check(1)",
            b=f"import typeguard\n@typeguard.typechecked\n{checked}",
        )
        seen = [span["code.file.path"] for span in spans[2:]]
        unseen = [report["file"] for report in self.reports("unseen")]
        files = ["b.py", "c/__init__.py"]
        self.assertEqual((seen, unseen), (files, []) if hasattr(sys, "monitoring") else ([], files))


if __name__ == "__main__":
    unittest.main()
