//! Which rows of a ranking have an estimate.

use super::*;

#[test]
fn module_has_an_estimate_if_enough_requests_use_its_tables() {
    let read = [statement(10, 2, "SELECT 1 FROM cart_3")];
    let ranking = rank(&[(2, route("cart", 5_001, &[])), (18, route("blog", 5_001, &read))]);

    // Each call costs 1 ms, in 18 of 20 requests.
    let cart = ranking.splits.iter().find(|row| row.names == ["cart"]).unwrap();
    assert_eq!(cart.mean_change_ns.map(|ns| ns / 1_000), Some(900));
}

#[test]
fn rare_route_with_the_most_calls_is_named_although_it_has_no_estimate() {
    let spans =
        [(1, "blog", 10, 1), (2, "news", 3, 3), (3, "cart", 10, 0)].map(|(number, module, count, calls)| {
            let calls =
                (10..10 + calls).map(|id| format!("{id} 2 internal shop {id}1 5 module=cart name=f{id}"));
            let lines = route(module, 5_001, &Vec::from_iter(calls));
            recorded(
                number * 1_000..number * 1_000 + count,
                &Vec::from_iter(lines.iter().map(String::as_str)),
            )
        });

    let prediction = ask(&spans.concat(), serde_json::json!({"split": ["cart"]}));
    let text = describe(&prediction).warnings.join(" ");
    assert!(
        text.contains("news has too few requests for an estimate, but more calls: 3 calls in sequence"),
        "{text}"
    );
}
