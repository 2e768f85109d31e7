//! Tests that the written WIT parses, and that its functions bind to their methods.

mod generations;
mod random_file;
mod updates;

use cleave_call::wit_type::{FunctionType, WitType};
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use wit_parser::{Resolve, TypeDefKind};

use super::*;
use crate::binding::{Binding, Side, find_service};
use crate::{Rules, proto_file};

fn convert(resolve: &Resolve, ty: wit_parser::Type) -> WitType {
    use wit_parser::Type as Parsed;
    let inner = |ty: &Parsed| convert(resolve, *ty);
    let boxed = |ty: &Parsed| Box::new(inner(ty));
    match ty {
        Parsed::Bool => WitType::Bool,
        Parsed::U8 => WitType::U8,
        Parsed::U16 => WitType::U16,
        Parsed::U32 => WitType::U32,
        Parsed::U64 => WitType::U64,
        Parsed::S32 => WitType::S32,
        Parsed::S64 => WitType::S64,
        Parsed::F32 => WitType::F32,
        Parsed::F64 => WitType::F64,
        Parsed::String => WitType::String,
        Parsed::Id(id) => match &resolve.types[id].kind {
            TypeDefKind::Type(ty) => inner(ty),
            TypeDefKind::List(ty) => WitType::List(boxed(ty)),
            TypeDefKind::Option(ty) => WitType::Option(boxed(ty)),
            TypeDefKind::Tuple(tuple) => WitType::Tuple(tuple.types.iter().map(inner).collect()),
            TypeDefKind::Result(result) => {
                WitType::Result(result.ok.as_ref().map(boxed), result.err.as_ref().map(boxed))
            }
            TypeDefKind::Enum(cases) => {
                WitType::Enum(cases.cases.iter().map(|case| case.name.clone()).collect())
            }
            TypeDefKind::Record(record) => WitType::Record(
                record
                    .fields
                    .iter()
                    .map(|field| (field.name.clone(), inner(&field.ty)))
                    .collect(),
            ),
            TypeDefKind::Variant(variant) => {
                let cases = variant.cases.iter();
                WitType::Variant(
                    cases
                        .map(|case| (case.name.clone(), case.ty.as_ref().map(inner)))
                        .collect(),
                )
            }
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    }
}

fn function_type(resolve: &Resolve, function: &wit_parser::Function) -> FunctionType {
    let params = function.params.iter();
    FunctionType {
        params: params
            .map(|param| (param.name.clone(), convert(resolve, param.ty)))
            .collect(),
        result: function.result.map(|ty| convert(resolve, ty)),
        is_async: false,
    }
}

/// Returns the WIT of a file, its notes and the number of its functions, which all bind.
fn check(source: &str) -> (String, Vec<String>, usize) {
    let descriptors =
        proto_file::compile("test.proto", source).unwrap_or_else(|error| panic!("{error}\n{source}"));
    let (wit, left_out) = generate(&descriptors, &Options::default()).expect("there is a service");
    let mut resolve = Resolve::default();
    if let Err(error) = resolve.push_str("test.wit", &wit) {
        panic!("{error:?}\n{}", wit);
    }
    let mut comments = resolve
        .interfaces
        .iter()
        .filter_map(|(_, one)| one.docs.contents.as_ref());
    let written = comments.find_map(|comment| written_schema(comment).expect("it is valid"));
    let written = written.unwrap_or_else(|| panic!("{left_out:?}"));
    let mut bound = 0;
    for (id, interface) in &resolve.interfaces {
        for function in interface.functions.values() {
            let name = resolve
                .id_of(id)
                .and_then(|name| name.parse().ok())
                .expect("an interface name");
            let service = find_service(&descriptors, None, &name).expect("the names match");
            let ty = function_type(&resolve, function);
            assert!(ty.call_failed().is_some());
            let binding = Binding::new(&service, &function.name, &ty, &Rules::default(), Side::Client);
            let binding = binding.unwrap_or_else(|reason| panic!("{reason}\n{source}\n{}", wit));
            assert!(
                binding.notes.is_empty() || !left_out.is_empty(),
                "{:?}\n{wit}",
                binding.notes
            );
            assert!(binding.decode_error(&tonic::Status::not_found("")).is_some());

            let service =
                find_service(written.pool().expect("it is new"), None, &name).expect("the names match");
            let same = Binding::new(&service, &function.name, &ty, &Rules::default(), Side::Client);
            assert!(
                same.is_ok_and(|same| same.fit.is_exact() && same.extends(&binding)),
                "{wit}"
            );
            bound += 1;
        }
    }
    let methods: usize = descriptors
        .services()
        .map(|service| service.methods().len())
        .sum();
    let lost = left_out.iter().filter(|note| !note.starts_with("the field"));
    assert_eq!(bound + lost.count(), methods, "{}", wit);
    (wit, left_out, bound)
}

#[test]
fn keeps_comments_and_says_what_is_left_out() {
    let (wit, left_out, bound) = check(
        "syntax = 'proto3'; package acme.stock.v1; import 'google/protobuf/empty.proto';
        // Counts things.\u{202e}\u{149}
        service Stock {
            // Finds one.
            rpc Find(Query) returns (Find);
            rpc Reset(google.protobuf.Empty) returns (google.protobuf.Empty);
            rpc Watch(Query) returns (stream Find);
            rpc Walk(Query) returns (Tree);
        }
        message Query {
            string from = 1; // The warehouse.
            map<string, Size> line_2 = 2;
        }
        enum Size { SIZE_UNSPECIFIED = 0; SIZE_LARGE = 1; SIZE_3 = 2; }
        message Find { oneof place { bytes shelf = 1; google.protobuf.Empty lost = 2; } }
        message Tree { repeated Tree children = 1; }",
    );
    assert_eq!(bound, 3);
    let text = wit.split_whitespace().collect::<Vec<_>>().join(" ");
    for part in [
        "package acme:stock-v1; /// Counts things.",
        "/// Finds one. find: func( /// The warehouse. %from: string, line2: list<tuple<string, size>>, ) -> result<find2, error>;",
        "reset: func() -> result<_, error>;",
        "enum size { unspecified, large, size3, /// A value that was added later. A request cannot have it. unrecognized, }",
        "type tree-bytes = list<u8>; record tree { children: list<tree-bytes>, }",
        "variant find-place { shelf(list<u8>), lost, } record find2 { place: option<find-place>, }",
    ] {
        assert!(text.contains(part), "{part}\n{}", wit);
    }
    assert_eq!(
        left_out,
        ["`acme.stock.v1.Stock.Watch` is left out: it streams, but only unary methods are supported",]
    );
}

#[test]
fn long_chain_of_messages_ends_in_bytes() {
    let messages: String = (0..2_000)
        .map(|at| format!("message M{at} {{ M{} next = 1; }}\n", at + 1))
        .collect();
    let service = "service S { rpc Flat(M1991) returns (M1991); rpc Deep(M0) returns (M1985); }";
    let (wit, left_out, bound) = check(&format!(
        "syntax = 'proto3'; {messages} message M2000 {{ bool end = 1; }} {service}"
    ));
    assert_eq!((bound, left_out.len()), (2, 0));
    for alias in ["type m10-bytes =", "type m1991-bytes ="] {
        assert!(wit.contains(alias), "{wit}");
    }
}

/// Returns a file whose names are keywords, have digits, or collide.
fn random_file(random: &mut ChaCha8Rng) -> String {
    let mut names = [
        "Error",
        "Record",
        "Get",
        "HTTPReply2",
        "Types",
        "List",
        "Call_Error",
        "V1_2",
    ];
    names.shuffle(random);
    let mut text = "syntax = 'proto3'; package world.use;
        enum Kind { option allow_alias = true; KIND_UNSPECIFIED = 0; KIND_ENUM = 1; OTHER = 1; KIND_2 = -2; }\n"
        .to_owned();
    let scalars = "bool float double int32 sint64 uint32 fixed64 sfixed32 string bytes Kind";
    for (at, name) in names.iter().enumerate() {
        // A message rarely contains itself.
        let messages = &names[..at + usize::from(random.random_bool(0.05))];
        let types: Vec<&str> = scalars.split(' ').chain(messages.iter().copied()).collect();
        let mut fields = [
            "type",
            "user_id",
            "line_1",
            "camelCase",
            "value",
            "u8",
            "request",
            "error",
        ];
        fields.shuffle(random);
        text += &format!("message {name} {{\n");
        for (index, field) in fields.iter().take(random.random_range(0..5)).enumerate() {
            let [ty, other] = [(); 2].map(|()| *types.choose(random).expect("there are types"));
            let number = index * 2 + 1;
            text += &match random.random_range(0..7) {
                0 => format!("repeated {ty} {field} = {number};\n"),
                1 => format!("optional {ty} {field} = {number};\n"),
                2 => format!("map<sint32, {ty}> {field} = {number};\n"),
                3 => format!(
                    "oneof {field} {{ {ty} a{index} = {number}; {other} b{index} = {}; }}\n",
                    number + 1
                ),
                4 => format!("oneof only{index} {{ {ty} {field} = {number}; }}\n"),
                _ => format!("{ty} {field} = {number};\n"),
            };
        }
        text += "}\n";
    }
    for service in ["Interface", "StockService"] {
        text += &format!("service {service} {{\n");
        for method in ["Get", "List", "GetHTTP2Reply"] {
            let [request, response] = [(); 2].map(|()| *names.choose(random).expect("there are names"));
            text += &format!("rpc {method}(.world.use.{request}) returns (.world.use.{response});\n");
        }
        text += "}\n";
    }
    text
}

#[test]
fn generated_files_parse_and_bind_without_renames() {
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let bound: usize = (0..60).map(|_| check(&random_file(&mut random)).2).sum();
    assert_eq!(bound, 360);
}

#[test]
fn fields_that_wit_cannot_express_cost_no_method() {
    let (wit, left_out, bound) = check(
        "syntax = 'proto2'; service S { rpc Run(M) returns (M); }
        message M { optional int32 size = 1 [default = 7]; optional group Old = 2 { optional int32 a = 3; } }",
    );
    assert!(bound == 1 && wit.contains("size: option<s32>,"), "{wit}");
    assert_eq!(left_out[0], "the field `M.old` is left out: it is a group");
}

#[test]
fn several_files_share_their_imports_and_name_the_package() {
    let root = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| {
        let path = root.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, format!("syntax = 'proto3'; {text}")).unwrap();
        path
    };
    write(
        "vendor/jobs.proto",
        "package jobs; service Jobs { rpc Get(Job) returns (Job); } message Job {}",
    );
    let paths = [
        write(
            "acme/cart/api.proto",
            "package acme.cart; import 'acme/stock/api.proto'; service Cart { rpc Add(stock.Item) returns (stock.Item); }",
        ),
        write(
            "acme/stock/api.proto",
            "package acme.stock; import 'jobs.proto'; message Item { string id = 1; } service Stock { rpc Count(Item) returns (jobs.Job); }",
        ),
    ];
    assert!(
        proto_file::read_all(&paths, &[])
            .unwrap_err()
            .reason
            .contains("-I")
    );
    let (descriptors, files) = proto_file::read_all(&paths, &[root.path().join("vendor")]).unwrap();
    let parameters = ["token".to_owned()];
    for (package, first) in [
        (None, "package acme:cart;"),
        (Some("a:b@1.0.0"), "package a:b@1.0.0;"),
    ] {
        let (wit, _) = generate(
            &descriptors,
            &Options {
                files: &files,
                package,
                parameters: &parameters,
            },
        )
        .unwrap();
        assert!(wit.starts_with(first) && !wit.contains("interface jobs"), "{wit}");
        assert_eq!(wit.matches("token: option<string>,").count(), 2);
    }
}
