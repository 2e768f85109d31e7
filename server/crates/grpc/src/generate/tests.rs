//! Tests of the numbers in generated files, over several versions of a record.

use cleave_call::wit_interface::{Definition, Function, Kind, Type};
use cleave_call::wit_type::WitType;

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
    Ok(proto(&[version(fields)], &[], previous, Changes::Apply)?)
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
            access: Default::default(),
            guard: None,
        };
        PublicApi::new(&[listed], Vec::new(), generated.clone())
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
    assert_eq!(outcome(&[("id", String)], &[]), Ok(()));
    let notes = |ignored| {
        deploy(&first, &[("id", String)], ignored).interfaces[0]
            .notes
            .concat()
    };
    assert!(notes(&[]).contains("`Part.size` has no partner"));
    assert_eq!(notes(&["Part.size"]), "");
    assert!(
        outcome(&[("id", U32), ("size", U32)], &[])
            .unwrap_err()
            .reason
            .contains("`Part.id` has the type `string`")
    );
}

/// Returns an interface of `acme:shop` whose function `get` has these parameters, and returns its own record `entry`.
fn with_get(name: &str, params: &[(&str, WitType)]) -> Arc<Interface> {
    let members = || {
        params
            .iter()
            .map(|(name, ty)| member(name, Type::Simple(ty.clone())))
            .collect()
    };
    let owner = format!("acme:shop/{name}@1.0.0");
    let entry = Definition {
        name: "entry".into(),
        owner: owner.clone(),
        docs: None,
        kind: Kind::Record(members()),
    };
    let result = Some(Type::List(Box::new(Type::Option(Box::new(Type::Named(
        Box::new(entry),
    ))))));
    Arc::new(Interface {
        name: owner.parse().unwrap(),
        docs: None,
        functions: vec![Function {
            name: "get".into(),
            docs: None,
            params: members(),
            result,
        }],
    })
}

fn serve(interfaces: &[&Arc<Interface>], configured: &[&str], before: &PublicApi) -> PublicApi {
    let listed = interfaces.iter().map(|wit| Listed {
        handler: "kit".parse().unwrap(),
        wit: Arc::clone(wit),
        descriptors: None,
        service: None,
        rules: Rules::default(),
        access: Default::default(),
        guard: None,
    });
    let configured = configured
        .iter()
        .map(|name| format!("acme:shop/{name}").parse().unwrap());
    let mut api = PublicApi::new(
        &Vec::from_iter(listed),
        configured.collect(),
        before.generated.clone(),
    );
    api.note_breaking_changes(before);
    api
}

/// Returns the names and numbers that a client of a service relies on.
fn contract(api: &PublicApi, service: &str) -> String {
    fn describe(message: &prost_reflect::MessageDescriptor) -> String {
        let fields = message.fields().map(|field| {
            let inner = field.kind().as_message().map(describe).unwrap_or_default();
            format!("{}={}{inner}", field.name(), field.number())
        });
        format!(" {}({})", message.name(), Vec::from_iter(fields).join(" "))
    }
    api.method(&format!("/acme.shop.v1.{service}/Get")).unwrap();
    let (_, service) = api.services().find(|(_, found)| found.name() == service).unwrap();
    let method = service.methods().next().unwrap();
    describe(&method.input()) + &describe(&method.output())
}

#[test]
fn contract_depends_neither_on_other_interfaces_nor_on_their_order() {
    use WitType::{String, U32};
    let users = with_get("users", &[("id", U32)]);
    let orders = with_get("orders", &[("code", String), ("id", U32)]);
    let none = PublicApi::default();
    let both = ["users", "orders"];
    let users_alone = serve(&[&users], &both, &none);
    let orders_alone = serve(&[&orders], &both, &none);
    for before in [&none, &users_alone, &orders_alone] {
        for order in [[&users, &orders], [&orders, &users]] {
            let api = serve(&order, &both, before);
            assert_eq!(contract(&api, "Users"), contract(&users_alone, "Users"));
            assert_eq!(contract(&api, "Orders"), contract(&orders_alone, "Orders"));
        }
    }

    // A file from the time when `users` was alone keeps its short names, also if `orders` starts first.
    let first = serve(&[&users], &["users"], &none);
    let users = with_get("users", &[("tenant", String), ("id", U32)]);
    let second = serve(&[&users], &["users"], &first);
    let expected =
        " GetRequest(id=1 tenant=2) GetResponse(value=1 OptionEntry(value=1 Entry(id=1 tenant=2)))";
    assert_eq!(contract(&second, "Users"), expected);
    let without_get = Arc::new(Interface {
        name: users.name.clone(),
        docs: None,
        functions: Vec::new(),
    });
    let rolled_back = serve(&[&users], &both, &serve(&[&without_get], &both, &second));
    assert_eq!(contract(&rolled_back, "Users"), expected);
    for configured in [&both[..], &["orders"]] {
        let api = serve(&[&orders, &users], &both, &serve(&[&orders], configured, &second));
        assert_eq!(contract(&api, "Users"), expected);
        assert_eq!(contract(&api, "Orders"), contract(&orders_alone, "Orders"));
    }
}

#[test]
fn shared_file_keeps_the_names_of_services_free_and_the_details_of_errors() {
    let record = Definition {
        name: "users".into(),
        owner: "acme:shop/types@1.0.0".into(),
        docs: None,
        kind: Kind::Record(vec![member("id", Type::Simple(WitType::U32))]),
    };
    let result = Some(Type::Result(None, Some(Box::new(Type::Named(Box::new(record))))));
    let orders = Arc::new(Interface {
        name: "acme:shop/orders@1.0.0".parse().unwrap(),
        docs: None,
        functions: vec![Function {
            name: "get".into(),
            docs: None,
            params: Vec::new(),
            result,
        }],
    });
    let both = ["users", "orders"];
    let first = serve(&[&orders], &both, &PublicApi::default());
    let api = serve(
        &[&orders, &with_get("users", &[("id", WitType::U32)])],
        &both,
        &first,
    );
    assert!(api.method("/acme.shop.v1.Users/Get").is_ok());
    let binding = format!("{:?}", api.method("/acme.shop.v1.Orders/Get").unwrap().binding);
    assert!(binding.contains("type.googleapis.com/acme.shop.v1.OrdersGetError"));
}

#[test]
fn version_that_breaks_clients_has_a_note() {
    use WitType::{String, U32};
    let optional = WitType::Option(Box::new(U32));
    let first = serve(
        &[&with_get("users", &[("id", U32), ("name", String)])],
        &[],
        &PublicApi::default(),
    );
    for (params, breaks) in [
        (vec![("name", String), ("id", U32)], false),
        (vec![("id", U32), ("name", String), ("age", optional)], false),
        (vec![("id", U32), ("name", String), ("age", U32)], true),
        (vec![("id", U32)], true),
        (vec![("id", String), ("name", String)], true),
    ] {
        let users = with_get("users", &params);
        // Another handler is deployed afterwards.
        let api = serve(
            &[&users, &with_get("orders", &[])],
            &[],
            &serve(&[&users], &[], &first),
        );
        let has_note = api.interfaces[0]
            .all_notes()
            .any(|note| note.contains("breaks existing clients"));
        assert_eq!(has_note, breaks, "{params:?}");
    }
}

#[test]
fn note_names_the_value_also_after_the_interface_was_gone() {
    let notes = |api: &PublicApi| api.notes(&"kit".parse().unwrap()).cloned().collect::<String>();
    let first = serve(
        &[&with_get("users", &[("id", WitType::U32)])],
        &[],
        &PublicApi::default(),
    );
    let gone = serve(&[], &[], &first);
    assert!(notes(&gone).contains("no handler exports the public interface `acme:shop/users@1.0.0`"));

    let text = notes(&serve(
        &[&with_get("users", &[("view", WitType::U32)])],
        &[],
        &gone,
    ));
    let reasons = "`view` is new and no `option`, `id` was removed, `result.id` was removed;";
    assert!(
        text.contains(reasons) && !text.contains("no handler exports"),
        "{text}"
    );
}

#[test]
fn field_with_a_name_of_fill_has_a_note() {
    let mut wit = Interface::clone(&with_get("users", &[("user", WitType::String)]));
    let get = &mut wit.functions[0];
    get.params.push(member("entries", get.result.clone().unwrap()));
    let mut listed = serve(&[&Arc::new(wit)], &[], &PublicApi::default()).listed;
    listed[0]
        .access
        .fill
        .insert("user".into(), crate::access::Source::Header("x-user".into()));

    let api = PublicApi::new(&listed, Vec::new(), Default::default());
    assert!(
        api.interfaces[0]
            .notes
            .concat()
            .contains("choose `entries.user` themselves")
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
