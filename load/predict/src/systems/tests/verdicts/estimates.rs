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
