//! How the time of a module counts for its verdict and for the order.

use super::*;

fn without_tables(module: &str, duration: u64) -> Vec<String> {
    route(module, duration, &[]).into_iter().take(2).collect()
}

fn first(routes: &[(u128, Vec<String>)]) -> String {
    rank(routes).splits[0].names.concat()
}

#[test]
fn rare_module_with_half_of_the_time_is_worth_it() {
    let ranking = rank(&[(10, route("cart", 9_601, &[])), (240, route("blog", 401, &[]))]);
    assert!(
        ranking.headline.starts_with(
            "The best candidate to split off is cart: 4 % of the requests use it, and it has 1 route, 4 tables and \
             50 % of the time."
        ),
        "{}",
        ranking.headline
    );
}

#[test]
fn module_without_a_table_needs_a_gain_even_with_a_job() {
    let with_job = |duration| {
        let job = without_tables("cart", duration).into_iter();
        let job = job.map(|span| span.replace("name=cart", "name=job~send"));
        of_cart(&[
            (10, job.collect()),
            (20, route("blog", 5_001, &[])),
            (20, route("news", 5_001, &[])),
        ])
    };

    assert_eq!(with_job(201).reason, "it owns no table, and has 1 % of the time");
    assert!(with_job(20_001).is_worthwhile);
}

#[test]
fn form_without_a_table_does_not_lead_beside_the_module_that_others_are_built_on() {
    let write = [
        statement(10, 2, "DELETE FROM cart_3"),
        statement(11, 2, "DELETE FROM cart_4"),
    ];
    let admin = [without_tables("admin", 201), write.to_vec()].concat();
    let routes = [
        (20, route("cart", 5_001, &[])),
        (10, without_tables("form", 201)),
        (10, admin),
        (2, without_tables("export", 50_001)),
    ];
    assert_eq!(first(&routes), "cart");

    // Each of the others has a fifth of the time.
    let admin = [without_tables("admin", 3_001), write.to_vec()].concat();
    assert_eq!(
        first(&[
            (20, route("cart", 5_001, &[])),
            (10, admin),
            (10, without_tables("form", 3_001))
        ]),
        "cart"
    );

    // Both have a large share, and `cart` has the larger gain.
    let admin = [without_tables("admin", 4_001), write.to_vec()].concat();
    let routes = [
        (10, route("cart", 16_001, &[])),
        (30, admin),
        (10, route("blog", 1_001, &write)),
    ];
    let order = rank(&routes).splits.into_iter().map(|row| row.names.concat());
    let order: Vec<String> = order.filter(|name| name == "cart" || name == "admin").collect();
    assert_eq!(order, ["cart", "admin"]);
}

#[test]
fn larger_gain_beats_a_shorter_work_list() {
    let read = [statement(10, 2, "SELECT 1 FROM news_3")];
    let with_cart = |duration| {
        first(&[
            (10, route("cart", duration, &read)),
            (10, route("blog", 5_001, &[])),
            (10, route("news", 5_001, &[])),
        ])
    };
    assert_eq!([with_cart(5_001), with_cart(20_001)], ["blog", "cart"]);
}

#[test]
fn nearest_split_is_one_with_a_gain() {
    let write = |tables: &[&str]| {
        let writes = tables.iter().zip(10..);
        writes
            .map(|(table, id)| statement(id, 2, &format!("DELETE FROM {table}")))
            .collect::<Vec<_>>()
    };
    let with_cart = |duration| {
        first(&[
            (10, route("cart", duration, &write(&["blog_3", "blog_4"]))),
            (30, route("blog", 9_001, &[])),
            (20, route("news", 9_001, &write(&["blog_3", "blog_4", "blog_5"]))),
        ])
    };
    assert_eq!([with_cart(9_001), with_cart(401)], ["cart", "news"]);
}
