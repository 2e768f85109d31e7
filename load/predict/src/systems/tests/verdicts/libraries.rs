//! What separates a library from a feature that no request has entered.

use super::*;

#[test]
fn copied_code_with_the_name_of_a_table_is_a_feature_that_was_not_used() {
    for (module, expected) in [
        ("images", SplitVerdict::Library),
        ("teams", SplitVerdict::TooLittleRecorded),
    ] {
        let more = [
            format!("10 2 internal shop 101 11 module={module} record.role=callback"),
            statement(11, 2, "SELECT 1 FROM team"),
        ];
        let ranking = rank(&[
            (10, route("cart", 10_000, &more)),
            (10, route("blog", 10_000, &[])),
        ]);

        let row = ranking.splits.into_iter().find(|row| row.names == [module]);
        let advice = row.unwrap().advice.unwrap();
        assert_eq!(advice.verdict, expected, "{}", advice.reason);
    }
}

#[test]
fn module_that_serves_only_health_checks_says_why_they_do_not_count() {
    let check = route("ops", 5_001, &[]).into_iter().take(2);
    let check = Vec::from_iter(check.map(|span| span.replace("name=ops", "name=GET~/health")));

    let ranking = rank(&[
        (10, check),
        (10, route("blog", 5_001, &[])),
        (10, route("cart", 5_001, &[])),
    ]);

    let row = ranking.splits.into_iter().find(|row| row.names == ["ops"]);
    let reason = row.unwrap().advice.unwrap().reason;
    assert_eq!(
        reason,
        "0 requests ran it, and 8 are needed; health checks do not count"
    );
}
