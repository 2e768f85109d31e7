//! Tests of the numbers in generated files, over several versions of a record.

use cleave_core::wit_interface::{Kind, Type};
use cleave_core::wit_type::WitType;

use super::*;
use crate::Rules;
use crate::public::{GeneratedFiles, Listed, PublicApi};
use crate::transcode::tests::random_types::{interface, member, named};

/// Returns an interface whose function returns a record with these fields.
fn version(fields: &[(&str, WitType)]) -> Arc<Interface> {
    let fields = fields
        .iter()
        .map(|(name, ty)| member(name, Type::Simple(ty.clone())));
    interface(Vec::new(), Some(named("part", Kind::Record(fields.collect()))))
}

fn update(previous: Option<&str>, fields: &[(&str, WitType)]) -> Result<String, String> {
    proto(&[version(fields)], previous, Changes::Apply)
}

#[test]
fn names_keep_their_numbers_and_lost_numbers_are_not_used_again() {
    use WitType::{String, U32};
    let first = update(None, &[("id", String), ("size", U32)]).unwrap();
    assert!(first.contains("package test.kit.v1;") && is_generated(&first));
    assert!(
        first.contains("message Part {\n  string id = 1;\n  uint32 size = 2;\n}"),
        "{first}"
    );
    assert_eq!(
        update(Some(&first), &[("size", U32), ("id", String)]).unwrap(),
        first
    );
    let second = update(Some(&first), &[("label", String), ("id", String)]).unwrap();
    assert!(
        second.contains("{\n  reserved 2;\n  string id = 1;\n  string label = 3;\n}"),
        "{second}"
    );
    let third = update(Some(&second), &[("id", String)]).unwrap();
    let fourth = update(Some(&third), &[("size", String), ("id", String)]).unwrap();
    assert!(
        fourth.contains("reserved 2;\n  reserved 3;\n  string id = 1;\n  string size = 4;"),
        "{fourth}"
    );
    let refused = update(Some(&first), &[("id", U32)]).unwrap_err();
    assert!(
        refused.contains("`Part.id` was `string` and is now `uint32`"),
        "{refused}"
    );
}

#[test]
fn node_leaves_out_a_function_that_would_break_its_clients() {
    use WitType::{String, U32, U64};
    let deploy = |generated: &GeneratedFiles, fields: &[(&str, WitType)], ignored: &[&str]| {
        let listed = Listed {
            handler: "kit".parse().unwrap(),
            wit: version(fields),
            descriptors: None,
            service: None,
            rules: Rules {
                ignore: ignored.iter().map(|name| (*name).to_owned()).collect(),
                ..Rules::default()
            },
        };
        PublicApi::new(&[listed], generated.clone())
    };
    let first = deploy(&GeneratedFiles::new(), &[("id", String), ("size", U32)], &[]).generated;
    let outcome = |fields: &[(&str, WitType)], ignored: &[&str]| {
        deploy(&first, fields, ignored)
            .method("/test.kit.v1.Tools/Run")
            .map(drop)
    };
    assert_eq!(
        outcome(&[("label", String), ("size", U64), ("id", String)], &[]),
        Ok(())
    );
    assert!(
        outcome(&[("id", String)], &[])
            .unwrap_err()
            .contains("`Part.size` has no partner")
    );
    assert_eq!(outcome(&[("id", String)], &["Part.size"]), Ok(()));
    assert!(
        outcome(&[("id", U32), ("size", U32)], &[])
            .unwrap_err()
            .contains("`Part.id` has the type `string`")
    );
}

#[test]
fn packages_have_the_semver_range() {
    for (interface, expected) in [
        ("shop:cart/cart@0.1.3", "shop.cart.v0_1"),
        ("my-shop:gift-cards/api@2.1.0", "my_shop.gift_cards.v2"),
        ("a:b/c@1.0.0-rc.1", "a.b.v1_0_0_rc_1"),
        ("a:b/c", "a.b"),
    ] {
        assert_eq!(package(&interface.parse().unwrap()), expected);
    }
}
