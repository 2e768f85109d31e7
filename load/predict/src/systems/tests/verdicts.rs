//! Each rule of a verdict, on both sides of its limit. `cart` serves one of two equal routes, and owns four tables.

mod estimates;
mod gains;
mod layers;
mod libraries;
mod places;

use cleave_protocol::api::advice::{SplitAdvice, SplitVerdict};

use super::recorded::{ask, recorded};
use super::*;

fn route(module: &str, duration: u64, more: &[String]) -> Vec<String> {
    let root = format!(
        "1 0 server shop 1 {duration} name={module} otel.scope.name=cleave.record record.operation=request record.module={module}"
    );
    let view = format!("2 1 internal shop 1 {duration} module={module} record.role=view");
    let own = (3..7).map(|id| statement(id, 2, &format!("DELETE FROM {module}_{id}")));
    [root, view]
        .into_iter()
        .chain(own)
        .chain(more.iter().cloned())
        .collect()
}

fn statement(id: u64, parent: u64, text: &str) -> String {
    format!(
        "{id} {parent} client shop {id}1 5 db.system=sqlite db.statement={}",
        text.replace(' ', "~")
    )
}

fn rank(routes: &[(u128, Vec<String>)]) -> Prediction {
    let spans = routes.iter().zip(1..).flat_map(|((count, lines), number)| {
        recorded(
            number * 1_000..number * 1_000 + count,
            &Vec::from_iter(lines.iter().map(String::as_str)),
        )
    });
    ask(&Vec::from_iter(spans), serde_json::json!({}))
}

fn of_cart(routes: &[(u128, Vec<String>)]) -> SplitAdvice {
    let mut splits = rank(routes).splits.into_iter();
    splits.find(|row| row.names == ["cart"]).unwrap().advice.unwrap()
}

/// Adds so many spans to the route of `cart`.
fn verdict_with(count: u64, span: impl Fn(u64) -> String) -> SplitVerdict {
    let more = Vec::from_iter((10..10 + count).map(span));
    of_cart(&[
        (10, route("cart", 30_001, &more)),
        (10, route("blog", 30_001, &[])),
        (10, route("news", 30_001, &[])),
    ])
    .verdict
}

#[test]
fn each_limit_separates_a_candidate_from_an_entangled_module() {
    let table = |id: u64| format!("{}_{}", ["blog", "news"][id as usize % 2], id / 2 - 2);
    let call = |id, name| format!("{id} 2 internal shop {id}1 5 module=blog name={name}");
    let limits: [(u64, &dyn Fn(u64) -> String); 5] = [
        (1, &|id| statement(id, 2, &format!("DELETE FROM {}", table(id)))),
        (4, &|id| statement(id, 2, &format!("SELECT 1 FROM {}", table(id)))),
        (20, &|id| call(id, id)),
        (4, &|id| call(id, 0)),
        (4, &|id| statement(id, 2, "SELECT 1 FROM blog_3")),
    ];
    for (limit, span) in limits {
        let verdicts = [limit, limit + 1].map(|count| verdict_with(count, span));
        assert_eq!(
            verdicts,
            [SplitVerdict::Candidate, SplitVerdict::Entangled],
            "{limit}"
        );
    }
}

#[test]
fn tables_that_everybody_reads_entangle_their_owner() {
    let reader = |name| {
        (
            10,
            route(name, 5_001, &[statement(10, 2, "SELECT 1 FROM cart_3")]),
        )
    };
    let mut routes = vec![(10, route("cart", 5_001, &[])), reader("a"), reader("b")];
    assert!(of_cart(&routes).is_worthwhile);

    routes.push(reader("c"));
    assert_eq!(of_cart(&routes).reason, "a, b and c use its tables");

    let middleware = [
        "9 1 internal shop 91 51 module=cart record.role=middleware".to_owned(),
        statement(10, 9, "SELECT 1 FROM cart_3"),
    ];
    routes.splice(
        1..,
        [
            (10, route("cart", 5_001, &middleware)),
            (20, route("news", 5_001, &[])),
        ],
    );
    assert!(of_cart(&routes).is_worthwhile);

    routes.push((10, route("blog", 5_001, &middleware)));
    assert_eq!(
        of_cart(&routes).reason,
        "the middleware of other routes uses its tables"
    );
}

#[test]
fn own_middleware_reads_a_table_that_common_middleware_reads_too() {
    let middleware = [
        "9 1 internal shop 91 51 module=blog record.role=middleware".to_owned(),
        statement(10, 9, "SELECT 1 FROM blog_3"),
        statement(11, 9, "SELECT name FROM blog_3"),
    ];
    let read_with = |own| {
        of_cart(&[
            (10, route("cart", 5_001, own)),
            (10, route("blog", 5_001, &middleware[..2])),
        ])
        .foreign_tables_read
    };

    assert!(read_with(&middleware[..2]).is_empty());
    assert_eq!(read_with(&middleware), ["blog_3"]);
}

#[test]
fn nearly_nothing_and_nearly_everything_are_no_headline() {
    let ranking = rank(&[(10, route("cart", 401, &[])), (240, route("blog", 401, &[]))]);
    assert_eq!(
        ranking.headline,
        "No module is worth a service of its own. Closest: blog, but 96 % of the requests begin in it."
    );

    let reasons = Vec::from_iter(ranking.splits.into_iter().map(|row| row.advice.unwrap().reason));
    assert_eq!(
        reasons,
        [
            "96 % of the requests begin in it",
            "only 4 % of the requests would use it, for 4 % of the time"
        ]
    );
}

#[test]
fn verdict_needs_eight_requests() {
    let verdicts = [7, 8].map(|count| {
        of_cart(&[
            (count, route("cart", 5_001, &[])),
            (10, route("blog", 5_001, &[])),
        ])
        .verdict
    });
    assert_eq!(
        verdicts,
        [SplitVerdict::TooLittleRecorded, SplitVerdict::Candidate]
    );
}

#[test]
fn time_of_folded_calls_counts_for_their_module_and_that_of_callbacks_for_their_caller() {
    let more = [
        "10 2 internal shop 101 11 module=images record.calls=2 record.total_ns=6000000".to_owned(),
        "11 2 internal shop 8001 1001 module=images record.role=callback".to_owned(),
    ];
    let ranking = rank(&[
        (10, route("cart", 10_000, &more)),
        (10, route("blog", 10_000, &[])),
    ]);

    let rows = ranking
        .splits
        .iter()
        .map(|row| (row.names.concat(), row.advice.as_ref().unwrap()));
    let rows = Vec::from_iter(
        rows.map(|(name, advice)| format!("{name} {:.3} {}", advice.time_share, advice.verdict)),
    );
    assert_eq!(
        rows,
        [
            "blog 0.500 candidate",
            "cart 0.200 candidate",
            "images 0.300 library to copy"
        ]
    );
}

#[test]
fn headline_names_the_tables_that_its_candidate_shares() {
    let read = statement(10, 2, "SELECT 1 FROM blog_3");
    let write = statement(11, 2, "DELETE FROM blog_4");
    let call = "12 2 internal shop 121 5 module=blog name=latest".to_owned();
    let cases = [
        (
            vec![read.clone()],
            "But it reads the table blog_3 across its boundary.",
        ),
        (
            vec![write.clone()],
            "But the table blog_4 is written across its boundary.",
        ),
        (
            vec![read, write],
            "But the table blog_4 is written across its boundary, and it reads the table blog_3.",
        ),
    ];
    let headline = |more: &[String]| {
        rank(&[
            (20, route("cart", 6_001, &[])),
            (10, route("cart", 6_001, more)),
            (10, route("blog", 4_001, &[])),
        ])
        .headline
    };

    assert!(headline(&[]).ends_with("No call becomes remote."));
    for (mut spans, end) in cases {
        assert!(headline(&spans).ends_with(end), "{}", headline(&spans));
        spans.push(call.clone());
        assert!(headline(&spans).ends_with(end), "{}", headline(&spans));
    }
}

#[test]
fn nearest_of_the_splits_with_a_gain_has_the_least_work() {
    let uses =
        |texts: &[&str]| Vec::from_iter(texts.iter().zip(10..).map(|(text, id)| statement(id, 2, text)));
    let cart = uses(&["DELETE FROM blog_3", "DELETE FROM blog_4", "SELECT 1 FROM news_3"]);
    let news = uses(&["DELETE FROM blog_3", "DELETE FROM blog_4", "DELETE FROM blog_5"]);

    for (of_cart, of_others) in [(6_001, 9_001), (27_001, 9_001)] {
        let ranking = rank(&[
            (10, route("cart", of_cart, &cart)),
            (30, route("blog", of_others, &[])),
            (20, route("news", of_others, &news)),
        ]);

        assert_eq!(
            ranking.headline,
            "No module is ready to be split off. Closest: cart, after 2 writes and 1 read are untangled."
        );
        let order = ranking.splits.iter().map(|row| row.names.join("+"));
        assert_eq!(Vec::from_iter(order), ["cart", "news", "blog", "blog+cart+news"]);
        let work = ranking.work.iter().map(|item| item.subject.as_str());
        assert_eq!(Vec::from_iter(work), ["blog_3", "blog_4", "news_3"]);
    }
}

#[test]
fn effects_decide_what_crosses_a_boundary() {
    for (function, table, expected) in [
        // Whether the function crosses, and the calls of `blog` and of `news`.
        ("record.role=callback", None, (false, 0, 0)),
        ("record.role=callback", Some("cart_3"), (false, 0, 0)),
        ("record.role=callback", Some("news_3"), (false, 0, 10)),
        ("record.role=callback", Some("blog_3"), (true, 10, 0)),
        ("record.role=decorator", Some("blog_3"), (false, 10, 0)),
        ("record.role=middleware", Some("blog_3"), (false, 0, 0)),
        ("record.model_method=true", None, (false, 0, 0)),
        ("record.model_method=true", Some("blog_3"), (true, 10, 0)),
        ("name=plain", None, (true, 10, 0)),
        ("name=plain", Some("news_3,news_4"), (true, 10, 10)),
    ] {
        let mut more = vec![format!("10 2 internal shop 101 51 module=blog {function}")];
        more.extend(table.map(|table| statement(11, 10, &format!("SELECT 1 FROM {table}"))));
        let ranking = rank(&[
            (10, route("cart", 5_001, &more)),
            (10, route("blog", 5_001, &[])),
            (10, route("news", 5_001, &[])),
        ]);

        let calls = |module| {
            ranking
                .edges
                .iter()
                .filter(|edge| edge.callee == module)
                .map(|edge| edge.calls)
                .sum::<u64>()
        };
        assert_eq!(
            (!ranking.functions.is_empty(), calls("blog"), calls("news")),
            expected,
            "{function} {table:?}"
        );
        // Each call costs 1 ms, in one of three requests.
        let news = ranking.splits.iter().find(|row| row.names == ["news"]).unwrap();
        assert_eq!(
            news.mean_change_ns.unwrap() / 1_000,
            (expected.2 * 1_000 / 30) as i64
        );
    }
}

#[test]
fn request_for_the_view_of_a_library_belongs_to_the_module_that_it_calls() {
    let page = [
        "1 0 server shop 1 5001 name=page otel.scope.name=cleave.record record.operation=request",
        "2 1 internal shop 11 51 module=blog record.role=callback",
        "3 1 internal shop 101 51 module=cart record.role=callback record.calls=2",
        "4 1 internal shop 201 51 module=tags record.role=callback record.calls=9",
    ];
    let routes = [
        (10, page.map(str::to_owned).to_vec()),
        (1, route("cart", 5_001, &[])),
        (10, route("blog", 5_001, &[])),
    ];

    assert_eq!(of_cart(&routes).operations, ["cart", "page"]);
    let tags = rank(&routes).splits.pop().unwrap();
    assert_eq!(
        (tags.names.concat(), tags.advice.unwrap().verdict),
        ("tags".to_owned(), SplitVerdict::Library)
    );
}

#[test]
fn catalogs_ddl_and_reads_give_no_ownership() {
    for text in [
        "SELECT 1 FROM pg_type",
        "UPDATE sqlite_sequence SET seq = 1",
        "SELECT 1 FROM information_schema.tables",
        "CREATE TABLE cart_probe (id)",
        "DROP TABLE cart_probe",
        "SELECT 1 FROM countries",
    ] {
        let cart = of_cart(&[
            (10, route("cart", 5_001, &[statement(10, 2, text)])),
            (10, route("blog", 5_001, &[])),
        ]);
        assert_eq!(
            (cart.tables.len(), cart.foreign_tables_read.len()),
            (4, 0),
            "{text}"
        );
    }
}

#[test]
fn module_that_others_depend_on_is_not_the_nearest() {
    let first = |dependency: &[String]| {
        let routes = [
            (10, route("settings", 5_001, &[])),
            (10, route("blog", 5_001, dependency)),
            (10, route("cart", 5_001, dependency)),
            (8, route("pages", 5_001, &[])),
        ];
        rank(&routes).splits[0].names.concat()
    };
    assert_eq!(first(&[]), "blog");
    assert_eq!(
        first(&["10 2 internal shop 101 5 module=settings".to_owned()]),
        "pages"
    );

    let mut reports = route("reports", 15_001, &[]);
    reports.splice(2.., [statement(3, 2, "SELECT 1 FROM cart_3")]);
    let mut api = route("api", 5_001, &[]);
    api.splice(
        2..,
        [
            statement(3, 2, "DELETE FROM cart_3"),
            statement(4, 2, "DELETE FROM cart_4"),
        ],
    );
    let ranking = rank(&[(20, route("cart", 5_001, &[])), (10, reports), (10, api)]);
    assert_eq!(ranking.splits[0].names, ["reports"]);
}

#[test]
fn writes_of_a_helper_to_several_owners_share_a_transaction_at_the_place_of_its_caller() {
    let mut more = vec![
        "8 2 internal shop 81 401 module=cart code.file.path=cart.js".to_owned(),
        "9 8 internal shop 91 301 code.file.path=db.js".to_owned(),
    ];
    for (table, id) in ["cart_3", "blog_3", "news_3"].into_iter().zip(10..) {
        more.push(
            statement(id, 9, &format!("DELETE FROM {table}"))
                + " record.transaction=1 code.file.path=db.js code.function.name=run",
        );
    }
    let ranking = rank(&[
        (10, route("cart", 5_001, &more)),
        (10, route("blog", 5_001, &[])),
        (10, route("news", 5_001, &[])),
    ]);

    let work = ranking
        .work
        .iter()
        .map(|item| (item.subject.as_str(), item.location.as_deref().unwrap()));
    assert_eq!(
        Vec::from_iter(work),
        [("blog_3", "cart.js"), ("blog, cart and news", "cart.js")]
    );
}

#[test]
fn owner_of_a_table_has_the_statements_of_others_in_its_work_list() {
    let read =
        |id: u64| statement(id, 2, "SELECT 1 FROM cart_3") + &format!(" code.file.path=blog{}.py", id % 2);
    let with_reads = |count: u64| {
        let reads = Vec::from_iter((10..10 + count).map(read));
        [
            (10, route("cart", 5_001, &[])),
            (10, route("blog", 5_001, &reads)),
            (10, route("news", 5_001, &reads[..1])),
        ]
    };
    // The 30 requests that use it would make 210 calls, of which those of `news` are single ones.
    assert_eq!(of_cart(&with_reads(20)).verdict, SplitVerdict::Entangled);
    assert!(
        of_cart(&with_reads(20))
            .reason
            .contains("make 6 repeated remote calls")
    );

    let [cart, blog, _] = with_reads(10);
    let spans = [cart, blog]
        .into_iter()
        .zip(1..)
        .flat_map(|((count, lines), number)| {
            recorded(
                number * 1_000..number * 1_000 + count,
                &Vec::from_iter(lines.iter().map(String::as_str)),
            )
        });
    let work = ask(&Vec::from_iter(spans), serde_json::json!({"split": ["cart"]})).work;
    assert_eq!(
        Vec::from_iter(work.iter().map(|item| item.text.as_str())),
        [
            "read by blog, owned by cart; also at blog1.py",
            "blog calls it 5 times in a loop",
            "blog calls it 5 times in a loop"
        ]
    );
}

#[test]
fn headline_says_that_others_read_the_tables_of_its_candidate() {
    let read = [statement(10, 2, "SELECT 1 FROM cart_3")];
    let headline = rank(&[(20, route("cart", 5_001, &[])), (10, route("blog", 5_001, &read))]).headline;
    assert!(headline.contains("100 % of the requests use it"), "{headline}");
    assert!(
        headline.ends_with("Other modules read the table cart_3."),
        "{headline}"
    );
}

#[test]
fn modules_that_read_each_others_tables_are_entangled() {
    let read = |table: &str| [statement(10, 2, &format!("SELECT 1 FROM {table}"))];
    let reason_with = |of_blog: &str| {
        of_cart(&[
            (10, route("cart", 5_001, &read("blog_3"))),
            (10, route("blog", 5_001, &read(of_blog))),
            (10, route("news", 5_001, &read("cart_3"))),
        ])
        .reason
    };
    assert!(reason_with("news_3").contains("of the requests use it"));
    assert_eq!(reason_with("cart_3"), "it and blog use each other's tables");
}

#[test]
fn group_is_used_by_the_requests_of_all_its_modules() {
    let write = [statement(10, 2, "DELETE FROM cart_3")];
    let ranking = rank(&[
        (20, route("cart", 5_001, &[])),
        (10, route("blog", 5_001, &write)),
        (40, route("news", 5_001, &[])),
    ]);
    let group = ranking.splits.iter().find(|row| row.names == ["blog", "cart"]);
    assert_eq!(group.unwrap().advice.as_ref().unwrap().requests, 30);
}

#[test]
fn rare_statement_of_common_middleware_belongs_to_no_module() {
    let tracker = |text: &str| {
        [
            "9 1 internal shop 91 51 record.role=middleware code.file.path=hooks.py".to_owned(),
            statement(10, 9, text),
        ]
    };
    let cart = of_cart(&[
        (10, route("cart", 5_001, &tracker("DELETE FROM visits"))),
        (10, route("blog", 5_001, &tracker("SELECT 1 FROM visits"))),
    ]);
    assert_eq!(cart.tables.len(), 4, "{cart:?}");
}

#[test]
fn transactions_with_different_tables_are_items_of_their_own() {
    let writes = [(1, "cart_3"), (1, "blog_3"), (2, "cart_4"), (2, "blog_4")];
    let writes = writes.into_iter().zip(10..).map(|((transaction, table), id)| {
        statement(id, 2, &format!("DELETE FROM {table}"))
            + &format!(" record.transaction={transaction} code.file.path=cart.py code.line.number={id}")
    });
    let routes = [
        (10, route("cart", 5_001, &Vec::from_iter(writes))),
        (10, route("blog", 5_001, &[])),
    ];
    assert_eq!(of_cart(&routes).shared_transactions, 2);

    let work = rank(&routes).work;
    let transactions = work.iter().filter(|item| item.subject == "blog and cart");
    assert_eq!(
        Vec::from_iter(transactions.map(|item| item.text.as_str())),
        ["writes to blog_3 and cart_3", "writes to blog_4 and cart_4"]
    );
}

#[test]
fn prefix_of_all_tables_gives_no_ownership() {
    let with = |module: &str, statements: &[&str]| {
        let mut lines = route(module, 5_001, &[]);
        lines.truncate(2);
        lines.extend(
            statements
                .iter()
                .zip(3..)
                .map(|(text, id)| statement(id, 2, text)),
        );
        (10, lines)
    };
    let cart = of_cart(&[
        with("shop", &["DELETE FROM shop_item", "SELECT 1 FROM shop_line"]),
        with("cart", &["DELETE FROM shop_line"]),
    ]);
    assert_eq!(cart.tables, ["shop_line"]);
}

#[test]
fn store_of_a_library_s_middleware_is_used_by_no_module() {
    let session = [
        "9 1 client shop 91 1 server.address=store server.port=6379 record.unknown_protocol=redis".to_owned(),
    ];
    let ranking = rank(&[
        (10, route("cart", 5_001, &session)),
        (10, route("blog", 5_001, &session)),
    ]);
    let warnings = describe(&ranking).warnings;
    assert!(warnings[0].starts_with("(middleware) talks to"), "{warnings:?}");
}

#[test]
fn lazy_query_on_a_foreign_table_is_a_call_in_sequence() {
    let lazy = [
        "8 2 internal shop 1001 101 module=cart name=query".to_owned(),
        "9 2 internal shop 2001 2001 module=cart name=render".to_owned(),
        "10 8 client shop 2101 101 db.system=sqlite db.statement=SELECT~1~FROM~blog_3".to_owned(),
    ];
    let ranking = rank(&[(10, route("cart", 5_001, &lazy)), (10, route("blog", 5_001, &[]))]);
    let row = ranking.splits.iter().find(|row| row.names == ["cart"]).unwrap();
    let sum = row
        .operation
        .as_ref()
        .and_then(|operation| operation.sum.as_ref())
        .unwrap();
    assert_eq!((sum.in_sequence, sum.in_parallel), (1.0, 0.0));
}

#[test]
fn loop_of_statements_has_the_line_that_repeats() {
    let read = |id: u64| {
        let line = if id == 10 { 1 } else { 2 };
        statement(id, 2, "SELECT 1 FROM cart_3") + &format!(" code.file.path=cart.py code.line.number={line}")
    };
    let loops = rank(&[(10, route("cart", 5_001, &Vec::from_iter((10..16).map(read))))]).loops;
    assert_eq!(loops[0].repeats, 5.0);
    assert!(
        loops[0].location.as_ref().unwrap().ends_with("(cart.py:2)"),
        "{loops:?}"
    );
}
