//! `cleave record --split MODULE -- COMMAND` with programs that check their own results.
//!
//! Each round trip waits for 200 ms, so that one call more or less in sequence is far outside of the noise.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::tracers::installed;
use super::{SECRET, assert_has, project, record};
use crate::support::{Slot, finish};

const ROUND_TRIP_NS: f64 = 200e6;

const PYTHON: [(&str, &str); 5] = [
    ("pyproject.toml", ""),
    ("utils/text.py", "def same(value):\n    return value\n"),
    (
        "prices/price.py",
        "import asyncio, os
from utils.text import same
class Lazy(dict):
    def items(self): os._exit(9)
    def __iter__(self): os._exit(9)
class Entity:
    def __init__(self): self.name, self.itself, self.lazy = 'x' * 1000, self, Lazy(a=1)
    def __call__(self): os._exit(9)
    @property
    def related(self): os._exit(9)
ENTITY, runs = Entity(), []
def load(user):
    runs.append(user)
    return same(ENTITY)
def refuse(): raise KeyError
async def quote(item):
    await asyncio.sleep(0)
    return item * 2
",
    ),
    (
        "orders/pages.py",
        "import asyncio
from prices import price
def sequence():
    assert price.load('hunter-two') is price.ENTITY
    try: price.refuse()
    except KeyError: return True
def parallel():
    async def quotes(): return await asyncio.gather(*map(price.quote, range(4)))
    return asyncio.run(quotes()) == [0, 2, 4, 6]
",
    ),
    (
        "test_shop.py",
        "import sys, unittest
from orders import pages
from prices import price
class Shop(unittest.TestCase):
    def id(self): return self._testMethodName
    def sequence(self): assert pages.sequence()
    def parallel(self): assert pages.parallel()
tests = unittest.TestSuite(Shop(name) for name in ('sequence', 'parallel') for _ in range(24))
sys.exit(not unittest.TextTestRunner().run(tests).wasSuccessful() or len(price.runs) != 24)
",
    ),
];

const NODE: [(&str, &str); 5] = [
    ("package.json", "{}"),
    ("utils/text.js", "exports.same = (value) => value;"),
    (
        "prices/price.js",
        "const { same } = require('../utils/text');
class Entity {
  name = 'x'.repeat(1000); itself = this; lazy = { get rows() { process.exit(9); }, toJSON() { process.exit(9); } };
  toJSON() { process.exit(9); }
}
exports.entity = new Entity();
exports.runs = [];
exports.load = (user) => exports.runs.push(user) && same(exports.entity);
exports.refuse = () => Promise.reject('no');
exports.quote = async (item) => { await null; if (item) return item * 2; };",
    ),
    (
        "orders/pages.js",
        "const price = require('../prices/price');
exports.sequence = async () => price.load('hunter-two') === price.entity && price.refuse().catch((error) => error === 'no');
exports.parallel = async () => String(await Promise.all([0, 1, 2, 3].map((item) => price.quote(item)))) === ',2,4,6';
exports.paths = ['/sequence', '/parallel'];",
    ),
    (
        "test/main.js",
        "const pages = require('../orders/pages');
const server = require('node:http').createServer(async ({ url }, response) => response.end(String(await pages[url.slice(1)]())));
server.listen(0, '127.0.0.1', async () => {
  for (const path of pages.paths) for (let i = 0; i < 24; i++) {
    if (await (await fetch(`http://127.0.0.1:${server.address().port}${path}`)).text() !== 'true') process.exit(8);
  }
  process.exit(require('../prices/price').runs.length - 24);
});",
    ),
];

/// Rehearses the split of `prices`, and checks the counts and the times.
fn check(files: &[(&str, &str)], interpreter: &Path) {
    let _slot = Slot::take();
    let project = project(files);
    // It never answers, so a call through it would fail.
    let proxy = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let mut command = Command::new(env!("CARGO_BIN_EXE_cleave"));
    command.args([
        "record",
        "--split",
        "prices",
        "--delay",
        "100ms",
        "--json",
        "--html",
        "page.html",
        "--",
    ]);
    command.arg(interpreter).arg(files[4].0).current_dir(&project);
    command.env(
        "http_proxy",
        format!("http://{}", proxy.local_addr().expect("an address")),
    );
    let ran = finish(command.env_remove("no_proxy").env_remove("NO_PROXY")).ok();

    let report = ran.json();
    assert_eq!(report["requests"]["failed"], 0, "{ran:?}");
    assert_eq!(report["shared"], json!(["utils"]));
    for (name, calls, partial, in_sequence) in [("sequence", 2.0, 1.0, 2.0), ("parallel", 4.0, 0.0, 1.0)] {
        let mut operations = report["operations"].as_array().into_iter().flatten();
        let operation = operations
            .find(|row| row["name"].to_string().contains(name))
            .unwrap_or(&Value::Null);
        let number = |key: &str| {
            operation[key]
                .as_f64()
                .unwrap_or_else(|| panic!("{key}: {ran:?}"))
        };
        let each = |key: &str| number(key) / number("split_requests");

        assert_eq!(
            [each("calls"), each("partial_calls")],
            [calls, partial],
            "{operation}"
        );
        assert_eq!((each("bytes") / 1e3).floor(), partial, "{operation}");
        let round_trips = (number("other") - number("base")) / ROUND_TRIP_NS;
        assert!(
            (in_sequence - 0.2..in_sequence + 1.0).contains(&round_trips),
            "{operation}"
        );
    }

    let page = std::fs::read_to_string(project.path().join("page.html")).expect("the page");
    assert_has(&page, "not serializable");
    assert!(!format!("{ran:?}{page}").contains(SECRET));
    assert!(!project.path().join("cleave-recording").exists());
}

#[test]
#[ignore = "needs python3"]
fn python_of_the_system_is_rehearsed() {
    check(&PYTHON, Path::new("python3"));
}

#[test]
#[ignore = "needs tracer-packages"]
fn recent_python_with_http_libraries_is_rehearsed() {
    check(&PYTHON, &installed("venv/bin/python"));
}

#[test]
#[ignore = "needs node"]
fn node_is_rehearsed() {
    check(&NODE, Path::new("node"));
}

/// Each request of `orders` makes three calls of `history`: a receiver, a model's method with a query, and a statement.
const DJANGO: [(&str, &str); 5] = [
    ("pyproject.toml", ""),
    ("orders/models.py", "from django.db import models\nclass Order(models.Model): pass"),
    ("orders/views.py", "from django.http import HttpResponse
from history.models import Entry
from .models import Order
def add(request):
    Order.objects.create()
    entry = Entry.objects.first()
    return HttpResponse([entry.title() for _ in range(9)] + [entry.siblings()])"),
    ("history/models.py", "from django.db import models
class Entry(models.Model):
    def title(self): return 'title'
    def siblings(self): return Entry.objects.count()
def remember(**_): Entry.objects.create(), Entry.objects.create()
def ignore(**_): pass
for receiver in remember, ignore: models.signals.post_save.connect(receiver, 'orders.Order')"),
    ("manage.py", "import django, django.conf, django.db, django.test, django.urls
django.conf.settings.configure(ROOT_URLCONF='__main__', ALLOWED_HOSTS=['*'], INSTALLED_APPS=['orders', 'history'],
    DATABASES={'default': {'ENGINE': 'django.db.backends.sqlite3', 'NAME': ':memory:'}})
django.setup()
from orders import views
with django.db.connection.schema_editor() as editor: editor.create_model(views.Order), editor.create_model(views.Entry)
urlpatterns = [django.urls.path('orders', views.add)]
for _ in range(24): assert django.test.Client().post('/orders').status_code == 200"),
];

/// The same with a hook of Sequelize.
const SEQUELIZE: [(&str, &str); 5] = [
    ("package.json", "{}"),
    ("orders/model.js", "module.exports = new (require('sequelize'))({ dialect: 'sqlite', logging: false }).define('order', {});"),
    ("orders/views.js", "const Order = require('./model'), Entry = require('../history/model');
exports.add = async (_, response) => {
  await Order.create();
  const entry = await Entry.findOne();
  response.end(entry.title() + entry.title() + await entry.siblings());
};"),
    ("history/model.js", "const Order = require('../orders/model');
class Entry extends require('sequelize').Model { title() { return 'title'; } async siblings() { return await Entry.count(); } }
module.exports = Entry.init({}, { sequelize: Order.sequelize });
Order.afterCreate(async function remember() { await Entry.create(); await Entry.create(); });"),
    ("test/main.js", "const server = require('node:http').createServer(require('../orders/views').add).listen(0, '127.0.0.1', async () => {
  await require('../orders/model').sequelize.sync();
  for (let i = 0; i < 24; i++) await (await fetch(`http://127.0.0.1:${server.address().port}/`)).text();
  process.exit();
});"),
];

#[test]
#[ignore = "needs tracer-packages"]
fn recording_and_rehearsal_count_the_same_calls() {
    let _slot = Slot::take();
    for (files, interpreter) in [(DJANGO, "venv/bin/python"), (SEQUELIZE, "runtimes/bin/node")] {
        let project = project(&files);
        std::os::unix::fs::symlink(installed("node_modules"), project.path().join("node_modules")).unwrap();
        let interpreter = installed(interpreter);
        let command = ["--json", "--", interpreter.to_str().unwrap(), files[4].0];

        let report = record(&project, &command).ok().json();
        assert_eq!(report["splits"][0]["names"], json!(["history"]), "{report}");
        assert_eq!(report["splits"][0]["calls_per_request"], 3.0, "{report}");
        assert_eq!(report["splits"][0]["advice"]["tables_written_across"], json!([]));

        let report = record(&project, &[&["--split", "history"][..], &command].concat())
            .ok()
            .json();
        let [calls, requests] = ["calls", "split_requests"].map(|key| {
            report["operations"][0][key]
                .as_f64()
                .unwrap_or_else(|| panic!("{report}"))
        });
        assert_eq!(calls / requests, 3.0, "{report}");
    }
}

/// `orders` calls two functions of `pages` in the layer `utils`. Only one of them uses the table `pages`.
const PYTHON_LAYERS: [(&str, &str); 7] = [
    ("pyproject.toml", ""),
    ("test_main.py", "import io, sys, wsgiref.handlers
from routes import orders, pages
from utils.db import DB
DB.executescript('CREATE TABLE orders (id); CREATE TABLE pages (id)')
for module in [orders, pages] * 24:
    environ = {'REQUEST_METHOD': 'GET', 'PATH_INFO': module.PATH, 'SERVER_PROTOCOL': 'HTTP/1.0'}
    wsgiref.handlers.SimpleHandler(io.BytesIO(), io.BytesIO(), sys.stderr, environ).run(module.view)"),
    ("routes/orders.py", "from utils import orders, pages
PATH = '/orders'
def view(_, start): orders.save(), pages.markdown(), pages.markdown(), pages.save(), start('200 OK', []); return []"),
    ("routes/pages.py", "from utils import pages
PATH = '/pages'
def view(_, start): pages.save(), start('200 OK', []); return []"),
    ("utils/db.py", "import sqlite3\nDB = sqlite3.connect(':memory:', isolation_level=None)"),
    ("utils/orders.py", "from .db import DB\ndef save(): DB.execute('INSERT INTO orders VALUES (1)')"),
    ("utils/pages.py", "from .db import DB\ndef markdown(): pass\ndef save(): DB.execute('INSERT INTO pages VALUES (1)')"),
];

const NODE_LAYERS: [(&str, &str); 7] = [
    ("package.json", "{}"),
    ("test/main.js", "const app = require('express')();
app.get('/orders', require('../routes/orders').view).get('/pages', require('../routes/pages').view);
const server = app.listen(0, '127.0.0.1', async () => {
  for (const table of ['orders', 'pages']) await require('../utils/db').query(`CREATE TABLE ${table} (id)`);
  for (let i = 0; i < 48; i++) await fetch(`http://127.0.0.1:${server.address().port}/${i % 2 ? 'orders' : 'pages'}`);
  process.exit();
});"),
    ("routes/orders.js", "const orders = require('../utils/orders'), pages = require('../utils/pages');
exports.view = async (_, response) => { await orders.save(); pages.markdown(); pages.markdown(); await pages.save(); response.end(); };"),
    ("routes/pages.js", "exports.view = async (_, response) => { await require('../utils/pages').save(); response.end(); };"),
    ("utils/db.js", "module.exports = new (require('sequelize'))({ dialect: 'sqlite', logging: false });"),
    ("utils/orders.js", "exports.save = async () => { await require('./db').query('INSERT INTO orders VALUES (1)'); };"),
    ("utils/pages.js", "exports.markdown = () => 1;
exports.save = async () => { await require('./db').query('INSERT INTO pages VALUES (1)'); };"),
];

#[test]
#[ignore = "needs tracer-packages"]
fn recording_and_rehearsal_copy_the_helpers_of_a_layer() {
    let _slot = Slot::take();
    for (files, interpreter) in [
        (PYTHON_LAYERS, "venv/bin/python"),
        (NODE_LAYERS, "runtimes/bin/node"),
    ] {
        let project = project(&files);
        std::os::unix::fs::symlink(installed("node_modules"), project.path().join("node_modules")).unwrap();
        let interpreter = installed(interpreter);
        let command = ["--json", "--", interpreter.to_str().unwrap(), files[1].0];

        let report = record(&project, &command).ok().json();
        let [only] = &report["functions"].as_array().unwrap()[..] else {
            panic!("{report}")
        };
        assert_has(&only["function"].to_string(), "save");

        let report = record(&project, &[&["--split", "pages"][..], &command].concat())
            .ok()
            .json();
        let route = &report["operations"][0];
        assert_eq!(route["name"], "GET /orders", "{report}");
        assert_eq!(route["calls"], route["split_requests"], "{report}");
    }
}

#[test]
#[ignore = "needs tracer-packages"]
fn routes_behind_a_dispatcher_move_with_their_modules() {
    let _slot = Slot::take();
    let project = project(&[
        ("package.json", "{}"),
        ("http/check.js", "exports.user = () => require('../stock/pages').count();\nexports.transaction = async (work) => work();"),
        ("http/endpoint.js", "const check = require('./check');
module.exports = (page) => (request, response) => { check.user(); check.transaction(() => page()).then(() => response.end()); };"),
        ("stock/pages.js", "exports.count = () => 1;\nexports.list = () => 2;\nexports.find = () => 3;"),
        ("orders/pages.js", "exports.add = () => require('../stock/pages').count();\nexports.show = () => 2;"),
        ("test/main.js", "const app = require('express')(), pages = { ...require('../stock/pages'), ...require('../orders/pages') };
for (const name in pages) app.get('/' + name, require('../http/endpoint')(pages[name]));
const server = app.listen(0, '127.0.0.1', async () => {
  for (let i = 0; i < 24; i++) for (const name in pages) await fetch(`http://127.0.0.1:${server.address().port}/${name}`);
  process.exit();
});"),
    ]);
    std::os::unix::fs::symlink(installed("node_modules"), project.path().join("node_modules")).unwrap();
    let node = installed("runtimes/bin/node");
    let command = ["--json", "--", node.to_str().unwrap(), "test/main.js"];

    record(&project, &command).ok();
    let report = record(&project, &["--json", "--split", "orders"]).ok().json();
    assert_eq!(report["advice"]["operations"], json!(["GET /add", "GET /show"]));

    let report = record(&project, &[&["--split", "stock"][..], &command].concat())
        .ok()
        .json();
    let [only] = &report["operations"].as_array().unwrap()[..] else {
        panic!("{report}")
    };
    assert_eq!(
        [&only["name"], &only["calls"]],
        [&json!("GET /add"), &only["split_requests"]]
    );
}

#[test]
#[ignore = "needs tracer-packages"]
fn function_that_a_route_repeats_is_not_its_view() {
    let _slot = Slot::take();
    let project = project(&[
        ("package.json", "{}"),
        ("catalog/books.js", "exports.a = () => 1;\nexports.b = () => 2;\nexports.c = () => 3;\nexports.d = () => 4;"),
        ("store/pages.js", "const books = require('../catalog/books');
module.exports = (name) => (_, response) => response.json([books[name](), books[name]()]);"),
        ("test/main.js", "const app = require('express')(), names = ['a', 'b', 'c', 'd'];
for (const name of names) app.get('/' + name, require('../store/pages')(name));
const server = app.listen(0, '127.0.0.1', async () => {
  for (let i = 0; i < 12; i++) for (const name of names) await fetch(`http://127.0.0.1:${server.address().port}/${name}`);
  process.exit();
});"),
    ]);
    std::os::unix::fs::symlink(installed("node_modules"), project.path().join("node_modules")).unwrap();
    record(
        &project,
        &[
            "--",
            installed("runtimes/bin/node").to_str().unwrap(),
            "test/main.js",
        ],
    )
    .ok();

    let report = record(&project, &["--json", "--split", "catalog"]).ok().json();

    let calls = report["functions"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|function| &function["calls"]);
    assert_eq!(Vec::from_iter(calls), [24; 4], "{report}");
}

#[test]
fn unknown_module_is_refused_before_the_start() {
    let project = project(&NODE);
    let ran = record(&project, &["--split", "price", "--", "touch", "started"]).failed(2);
    assert_has(&ran.stderr, "did you mean `prices`?");
    assert!(!project.path().join("started").exists());
}
