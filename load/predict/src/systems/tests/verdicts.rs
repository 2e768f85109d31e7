//! Each rule of a verdict, on both sides of its limit. `cart` serves one of two equal routes, and owns four tables.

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
    let limits: [(u64, &dyn Fn(u64) -> String); 4] = [
        (1, &|id| statement(id, 2, &format!("DELETE FROM {}", table(id)))),
        (4, &|id| statement(id, 2, &format!("SELECT 1 FROM {}", table(id)))),
        (20, &|id| call(id, id)),
        // From then on, the calls take longer than the work.
        (29, &|id| call(id, 0)),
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
    let ranking = rank(&[(10, route("cart", 401, &[])), (10, route("blog", 9_601, &[]))]);
    assert!(
        ranking.headline.starts_with("Nothing is worth splitting:"),
        "{}",
        ranking.headline
    );

    let reasons = Vec::from_iter(ranking.splits.into_iter().map(|row| row.advice.unwrap().reason));
    assert_eq!(
        reasons,
        [
            "it is nearly the whole application",
            "it would move 4 % of the time"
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
            "images 0.300 candidate",
            "cart 0.200 candidate"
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
    let headline =
        |more: &[String]| rank(&[(10, route("cart", 6_001, more)), (10, route("blog", 4_001, &[]))]).headline;

    assert!(headline(&[]).ends_with("No function call becomes remote."));
    for (mut spans, end) in cases {
        assert!(headline(&spans).ends_with(end), "{}", headline(&spans));
        spans.push(call.clone());
        assert!(headline(&spans).ends_with(end), "{}", headline(&spans));
    }
}
