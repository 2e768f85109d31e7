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
