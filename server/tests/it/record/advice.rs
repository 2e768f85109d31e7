//! The advice for a generated application, in which each verdict is planted.
//!
//! `reviews` has its own route and table. `orders` writes the table of `stock` in one transaction with it, and calls it in
//! a loop. `money` only formats numbers.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::tracers::installed;
use super::{assert_has, project, record};
use crate::support::{Slot, finish};

/// A feature, and the body of its service.
const FEATURES: [(&str, &str); 3] = [
    ("reviews", "save(); money(1)"),
    (
        "orders",
        "save(); [stock(DB) for _ in range(6)]; DB.execute('DELETE FROM stock'); money(2)",
    ),
    ("stock", "save()"),
];

type Layout = fn(&str, &str) -> String;
const BY_FEATURE: Layout = |feature, layer| format!("shop.{feature}.{layer}");
const BY_LAYER: Layout = |feature, layer| format!("shop.{layer}.{feature}");
const BY_NAMELESS_LAYER: Layout = |feature, layer| format!("shop.x{}.{feature}", &layer[..1]);
const BY_NAMELESS_FEATURE: Layout = |feature, layer| format!("shop.x{}.{layer}", &feature[..1]);

fn application(module: Layout) -> TempDir {
    let mut files = vec![
        (
            "shop.money.amounts".to_owned(),
            "def money(cents): return str(cents / 100)".to_owned(),
        ),
        (
            "settings".to_owned(),
            "import sqlite3\nDB = sqlite3.connect(':memory:')".to_owned(),
        ),
    ];
    let mut main = "import io, sys, wsgiref.handlers\nfrom settings import DB\n".to_owned();
    for (feature, body) in FEATURES {
        let [routes, services, models] = ["routes", "services", "models"].map(|layer| module(feature, layer));
        let stock = if feature == "orders" {
            format!("from {} import run as stock", module("stock", "services"))
        } else {
            String::new()
        };
        main += &format!(
            "from {routes} import PATH, page
DB.execute('CREATE TABLE {feature} (id)')
PAGES = [*globals().get('PAGES', []), (PATH, page)]
"
        );
        files.extend([
            (routes, format!(
                "from {services} import DB, run
PATH = '/{feature}'
def page(_, start): run(DB); DB.commit(); start('200 OK', []); return []"
            )),
            (services, format!("from {models} import DB, save\nfrom shop.money.amounts import money\n{stock}\ndef run(db): {body}")),
            (models, format!("from settings import DB\ndef save(): DB.execute('INSERT INTO {feature} VALUES (1)')")),
        ]);
    }
    main += "for path, page in PAGES * 20:
    environ = {'REQUEST_METHOD': 'GET', 'PATH_INFO': path, 'SERVER_PROTOCOL': 'HTTP/1.0'}
    wsgiref.handlers.SimpleHandler(io.BytesIO(), io.BytesIO(), sys.stderr, environ).run(page)";
    files.push(("test_shop".to_owned(), main));

    let files = Vec::from_iter(
        files
            .into_iter()
            .map(|(name, text)| (name.replace('.', "/") + ".py", text)),
    );
    let files = files.iter().map(|(name, text)| (name.as_str(), text.as_str()));
    project(&Vec::from_iter(files.chain([("pyproject.toml", "")])))
}

const TESTS: [&str; 4] = ["--", "python3", "-B", "test_shop.py"];

fn advice<'r>(report: &'r Value, module: &str) -> &'r Value {
    let mut splits = report["splits"].as_array().into_iter().flatten();
    &splits
        .find(|row| row["names"] == json!([module]))
        .unwrap_or(&Value::Null)["advice"]
}

#[track_caller]
fn assert_fits_a_screen(text: &str) {
    assert!(
        text.lines().count() <= 24 && text.lines().all(|line| line.chars().count() <= 80),
        "{text}"
    );
}

fn edit(project: &TempDir, file: &str, old: &str, new: &str) {
    let file = project.path().join(file);
    fs::write(
        &file,
        fs::read_to_string(&file).expect("the file").replace(old, new),
    )
    .expect("the file");
}

fn append(project: &TempDir, file: &str, text: &str) {
    let file = project.path().join(file);
    fs::write(&file, fs::read_to_string(&file).expect("the file") + text).expect("the file");
}

#[test]
#[ignore = "needs python3"]
fn planted_verdicts_are_found_in_folders_by_feature_and_by_layer() {
    let _slot = Slot::take();
    for (layout, has_layers) in [(BY_FEATURE, false), (BY_LAYER, true), (BY_NAMELESS_LAYER, true)] {
        let project = application(layout);
        let screen = record(&project, &TESTS).ok().stdout;
        assert_fits_a_screen(&screen);
        assert!(
            screen.starts_with("The best candidate to split off is reviews:"),
            "{screen}"
        );
        assert_eq!(screen.contains("in these layers"), has_layers, "{screen}");

        let report = record(&project, &["--json"]).ok().json();
        let verdicts = ["reviews", "orders", "money"].map(|module| &advice(&report, module)["verdict"]);
        assert_eq!(verdicts, ["candidate", "entangled", "library"], "{report}");
        assert_eq!(advice(&report, "reviews")["operations"], json!(["GET /reviews"]));
        assert_eq!(
            advice(&report, "orders")["tables_written_across"],
            json!(["stock"])
        );
        assert_eq!(report["splits"][0]["calls_per_request"], 0.0);

        // Only people are spared a rehearsal without calls. Programs rely on the field.
        assert_has(&report["measure_with"].to_string(), "--split reviews");
        let screen = record(&project, &["--split", "reviews"]).ok().stdout;
        assert!(!screen.contains("Measure it"), "{screen}");

        let screen = record(&project, &["--split", "orders"]).ok().stdout;
        assert_fits_a_screen(&screen);
        assert!(
            screen.ends_with("cleave record --split orders --shared money -- COMMAND\n"),
            "{screen}"
        );

        let report = record(&project, &["--split", "orders", "--json"]).ok().json();
        let work = report["work"].as_array().into_iter().flatten();
        let place = |feature, layer, line| format!("{}.py:{line}", layout(feature, layer).replace('.', "/"));
        assert_eq!(
            Value::from_iter(work.map(|item| json!([item["cause"], item["subject"], item["location"]]))),
            json!([
                ["foreign-write", "stock", place("orders", "services", 4)],
                ["transaction", "orders and stock", place("orders", "models", 2)],
                ["loop", "run", place("stock", "services", 4)],
                ["api", "run", place("stock", "services", 4)],
                ["not-serializable", "Connection", place("stock", "services", 4)],
            ])
        );
        assert_has(&report["work"][3]["text"].to_string(), "120 calls");

        record(
            &project,
            &["--modules", "sales=shop/**/orders*,sales=shop/**/stock*"],
        )
        .ok();
        let report = record(&project, &["--json"]).ok().json();
        assert_eq!(advice(&report, "sales")["tables"], json!(["orders", "stock"]));
        assert_eq!(advice(&report, "sales")["shared_transactions"], 0);
    }
}

#[test]
#[ignore = "needs python3"]
fn features_with_meaningless_names_keep_their_verdicts() {
    let project = application(BY_NAMELESS_FEATURE);
    let report = record(&project, &[&["--json"][..], &TESTS].concat()).ok().json();

    let verdicts = ["xr", "xo", "xs", "money"].map(|module| &advice(&report, module)["verdict"]);
    assert_eq!(
        verdicts,
        ["candidate", "entangled", "entangled", "library"],
        "{report}"
    );
}

#[test]
#[ignore = "needs tracer-packages"]
fn helper_that_writes_only_the_table_of_a_library_is_shared() {
    let _slot = Slot::take();
    let view = "from django.http import HttpResponse
from core.groups import remember
from .models import Row
def add(request): return HttpResponse([Row.objects.create().pk, remember()])";
    let model = "from django.db import models\nclass Row(models.Model): pass";
    let project = project(&[
        ("pyproject.toml", ""),
        ("orders/views.py", view),
        ("orders/models.py", model),
        ("stock/views.py", view),
        ("stock/models.py", model),
        (
            "core/groups.py",
            "import uuid
from django.contrib.auth.models import Group
def remember(): return Group.objects.create(name=uuid.uuid4()).pk",
        ),
        (
            "manage.py",
            "import django, django.conf, django.core.management, django.test, django.urls
django.conf.settings.configure(ROOT_URLCONF='__main__', ALLOWED_HOSTS=['*'],
    INSTALLED_APPS=['django.contrib.auth', 'django.contrib.contenttypes', 'orders', 'stock'],
    DATABASES={'default': {'ENGINE': 'django.db.backends.sqlite3', 'NAME': ':memory:'}})
django.setup()
django.core.management.call_command('migrate', run_syncdb=True, verbosity=0)
import orders.views, stock.views
urlpatterns = [django.urls.path('orders', orders.views.add), django.urls.path('stock', stock.views.add)]
for path in ['/orders', '/stock'] * 12: assert django.test.Client().post(path).status_code == 200",
        ),
    ]);

    let python = installed("venv/bin/python");
    let report = record(&project, &["--json", "--", python.to_str().unwrap(), "manage.py"])
        .ok()
        .json();

    let verdicts = ["orders", "core"].map(|module| &advice(&report, module)["verdict"]);
    assert_eq!(verdicts, ["candidate", "library"], "{report}");
    assert_eq!(report["splits"][0]["calls_per_request"], 0.0, "{report}");
}

#[test]
#[ignore = "needs python3"]
fn module_with_all_routes_gets_a_pattern_that_divides_it() {
    let project = application(BY_FEATURE);
    let front = "from shop.orders import routes as orders\nfrom shop.stock import routes as stock
def serve(environ, start): return (orders if environ['PATH_INFO'] == '/orders' else stock).page(environ, start)";
    fs::write(project.path().join("front.py"), front).unwrap();
    edit(
        &project,
        "test_shop.py",
        "run(page)",
        "run(__import__('front').serve)",
    );

    let ran = record(
        &project,
        &[&["--save-baseline", "boundaries.txt"][..], &TESTS].concat(),
    )
    .ok();
    assert_has(&ran.stdout, "'shop/*'");
    assert_has(&ran.stderr, "warning: `front` has all recorded routes");
}

#[test]
#[ignore = "needs python3"]
fn baseline_without_a_version_keeps_its_modules_and_allows_reads() {
    let project = application(BY_LAYER);
    let baseline = "call orders -> money: money (shop/money/amounts.py)
        call orders -> stock: run (shop/services/stock.py)
        call reviews -> money: money (shop/money/amounts.py)
        module utils\nmodule money\nmodule orders\nmodule reviews\nmodule stock
        write orders -> orders\nwrite orders -> stock\nwrite reviews -> reviews\nwrite stock -> stock";
    fs::write(project.path().join("boundaries.txt"), baseline).unwrap();
    let check = || {
        record(
            &project,
            &[&["--baseline", "boundaries.txt"][..], &TESTS].concat(),
        )
    };

    append(
        &project,
        "shop/services/reviews.py",
        "; DB.execute('SELECT * FROM orders'); import shop.utils.text as text; text.trim()",
    );
    fs::create_dir(project.path().join("shop/utils")).unwrap();
    fs::write(project.path().join("shop/utils/text.py"), "def trim(): pass").unwrap();
    assert_has(&check().ok().stderr, "12 of the baseline's 12 lines");

    append(
        &project,
        "shop/services/reviews.py",
        "; DB.execute('DELETE FROM orders')",
    );
    assert_has(&check().failed(5).stderr, "new: write reviews -> orders");
}

#[test]
#[ignore = "needs python3"]
fn shares_of_code_and_commits_are_counted() {
    let project = application(BY_FEATURE);
    let git = |arguments: &[&str]| {
        let mut command = Command::new("git");
        command
            .env("GIT_CONFIG_GLOBAL", "/dev/null")
            .current_dir(&project);
        finish(
            command
                .args(["-c", "user.name=test", "-c", "user.email=test@example.com"])
                .args(arguments),
        )
        .ok();
    };
    git(&["init"]);
    git(&["add", "."]);
    for commit in 0..10 {
        append(&project, "shop/reviews/models.py", "\n");
        append(
            &project,
            if commit < 3 { "shop/stock/models.py" } else { "test_shop.py" },
            "\n",
        );
        git(&["commit", "--all", "--message=change"]);
    }

    let report = record(&project, &[&["--json"][..], &TESTS].concat()).ok().json();
    assert_eq!(advice(&report, "reviews")["own_commit_share"], 0.7);
    assert_eq!(advice(&report, "stock")["own_commit_share"], Value::Null);
    // It has 8 of 28 lines.
    let share = advice(&report, "reviews")["code_share"].as_f64().unwrap();
    assert!((share * 28.0 - 8.0).abs() < 1e-9, "{share}");
}

#[test]
#[ignore = "needs python3"]
fn baseline_fails_only_for_a_new_use_of_a_table_or_too_few_tests() {
    let _slot = Slot::take();
    let project = application(BY_FEATURE);
    let with = |option| record(&project, &[&[option, "boundaries.txt"][..], &TESTS].concat());
    assert_has(
        &with("--baseline").failed(1).stderr,
        "write it with --save-baseline",
    );
    with("--save-baseline").ok();

    // An editor on Windows has saved the file, and the lines of the code move.
    let file = project.path().join("boundaries.txt");
    fs::write(
        &file,
        format!(
            "\u{feff}{}",
            fs::read_to_string(&file).unwrap().replace('\n', "\r\n")
        ),
    )
    .unwrap();
    for _ in 0..10 {
        edit(&project, "shop/stock/services.py", "def run", "\ndef run");
        assert_has(&with("--baseline").ok().stderr, "the boundaries hold");
    }

    let stock = project.path().join("shop/stock");
    fs::rename(stock.join("services.py"), stock.join("logic.py")).unwrap();
    for file in ["shop/stock/routes.py", "shop/orders/services.py"] {
        edit(&project, file, "stock.services", "stock.logic");
    }
    assert_has(&with("--baseline").ok().stderr, "the boundaries hold");

    // The joined table is far behind the part of the statement that its span has.
    let join = "; DB.execute('SELECT ' + 'reviews.id, ' * 400 + '(SELECT 1 FROM reviews) FROM reviews JOIN stock LIMIT 1')";
    append(&project, "shop/reviews/services.py", join);
    assert_has(&with("--baseline").failed(5).stderr, "new: read reviews -> stock");

    // A server ends with the code of its signal.
    append(&project, "test_shop.py", "\nsys.exit(130)");
    append(
        &project,
        "shop/reviews/services.py",
        "; DB.execute('DELETE FROM orders')",
    );
    assert_has(
        &with("--baseline").failed(5).stderr,
        "new: write reviews -> orders, in run (shop/reviews/services.py:4)",
    );

    edit(&project, "test_shop.py", "PAGES * 20", "PAGES[1:] * 20");
    assert_has(&with("--baseline").failed(5).stderr, "saw too little");
    record(&project, &["--baseline", "boundaries.txt", "--", "true"]).failed(5);
}

#[test]
#[ignore = "needs python3"]
fn baseline_follows_a_renamed_module() {
    let _slot = Slot::take();
    let project = application(BY_FEATURE);
    let with = |option| record(&project, &[&[option, "boundaries.txt"][..], &TESTS].concat());
    with("--save-baseline").ok();

    let shop = project.path().join("shop");
    fs::rename(shop.join("reviews"), shop.join("opinions")).unwrap();
    for file in [
        "test_shop.py",
        "shop/opinions/routes.py",
        "shop/opinions/services.py",
    ] {
        edit(&project, file, "shop.reviews", "shop.opinions");
    }
    assert_has(
        &with("--baseline").ok().stderr,
        "`opinions` is checked as `reviews`",
    );

    append(
        &project,
        "shop/opinions/services.py",
        "; DB.execute('DELETE FROM orders')",
    );
    assert_has(
        &with("--baseline").failed(5).stderr,
        "new: write reviews -> orders",
    );
}
