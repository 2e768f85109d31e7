//! Handlers with several generations of the WIT, while their service changes and the node restarts.

use std::sync::Arc;

use cleave_common::test_seed;
use cleave_protocol::HandlerName;
use prost_reflect::DynamicMessage;

use super::random_file::RandomFile;
use super::*;
use crate::history::{Current, Function, History, Schema};

/// What a component has of the WIT.
#[derive(Clone)]
struct Handler {
    name: HandlerName,
    functions: Vec<(String, FunctionType)>,
    written: Option<Arc<Schema>>,
}

/// What outlasts a restart.
#[derive(Default)]
struct Node {
    history: History,
    rules: Rules,
    is_server: bool,
}

fn compile(source: &str) -> ServiceDescriptor {
    let pool = proto_file::compile("kit.proto", source).unwrap_or_else(|error| panic!("{error}\n{source}"));
    pool.services().next().expect("the file has one")
}

fn kit(fields: &str) -> ServiceDescriptor {
    compile(&format!(
        "syntax = 'proto3'; service Kit {{ rpc Put(M) returns (M); }} message M {{ {fields} }}"
    ))
}

impl Handler {
    fn with_comments(name: &str, service: &ServiceDescriptor) -> Self {
        let (wit, _) = generate(service.parent_pool(), &Options::default()).expect("there is a service");
        let mut resolve = Resolve::default();
        resolve.push_str("kit.wit", &wit).expect("the WIT is valid");
        let interfaces = || resolve.interfaces.iter().map(|(_, interface)| interface);
        let functions = interfaces().flat_map(|interface| interface.functions.values());
        let comment = interfaces().find_map(|interface| interface.docs.contents.as_ref());
        Self {
            name: name.parse().expect("a valid name"),
            functions: functions
                .map(|one| (one.name.clone(), function_type(&resolve, one)))
                .collect(),
            written: written_schema(comment.expect("`types` has one")).expect("it is valid"),
        }
    }

    fn new(name: &str, service: &ServiceDescriptor) -> Self {
        Self {
            written: None,
            ..Self::with_comments(name, service)
        }
    }

    /// Returns a handler whose WIT is not from `cleave wit`.
    fn with_params(params: &[(&str, WitType)]) -> Self {
        let params = params
            .iter()
            .map(|(name, ty)| ((*name).to_owned(), ty.clone()))
            .collect();
        Self {
            name: "own".parse().expect("a valid name"),
            functions: vec![(
                "put".to_owned(),
                FunctionType {
                    params,
                    result: None,
                    is_async: false,
                },
            )],
            written: None,
        }
    }

    fn functions(&self) -> impl Iterator<Item = Function<'_>> {
        let written = self.written.as_ref();
        self.functions.iter().map(move |(name, ty)| Function {
            handler: &self.name,
            name,
            ty,
            written,
        })
    }
}

impl Node {
    /// Returns the bindings of all functions, as a child has them.
    fn start(
        &mut self,
        service: &ServiceDescriptor,
        handlers: &[&Handler],
    ) -> Result<Vec<Binding>, InvalidInput> {
        let side = if self.is_server { Side::Server } else { Side::Client };
        let current = Current::new(service.clone(), &self.rules, side);
        let functions = Vec::from_iter(handlers.iter().flat_map(|handler| handler.functions()));
        let stored = serde_json::to_string(&self.history).expect("it is JSON");
        self.history = serde_json::from_str(&stored).expect("it was just written");
        self.history.remember(&current, &functions);

        let sent = self.history.for_nodes();
        functions
            .into_iter()
            .map(|one| sent.bind(&current, Function { written: None, ..one }))
            .collect()
    }

    /// Starts with these fields, and returns the request for arguments.
    #[track_caller]
    fn request(&mut self, fields: &str, handler: &Handler, args: &[u8]) -> Vec<u8> {
        request(&self.start(&kit(fields), &[handler]).expect("it binds")[0], args)
    }
}

fn request(binding: &Binding, args: &[u8]) -> Vec<u8> {
    let mut request = Vec::new();
    binding
        .encode_request(args, &mut request)
        .expect("the values fit");
    request
}

/// A handler, with a message of the file that it was built for.
struct Generation {
    handler: Handler,
    ty: MessageDescriptor,
    message: Vec<u8>,
    /// The message as the result of `get`.
    result: Vec<u8>,
}

impl Generation {
    fn check(&self, put: &Binding, get: &Binding, context: &str) {
        let read =
            |message: &[u8]| DynamicMessage::decode(self.ty.clone(), message).expect("a valid message");
        assert_eq!(
            read(&request(put, &self.result[1..])),
            read(&self.message),
            "{context}"
        );
        assert_eq!(
            get.decode_response(&self.message).as_ref(),
            Ok(&self.result),
            "{context}"
        );
    }
}

#[test]
fn random_compatible_changes_keep_the_value_of_each_number() {
    for seed in test_seed::seeds(30) {
        let random = &mut ChaCha8Rng::seed_from_u64(seed);
        let mut file = RandomFile::new(random);
        let mut node = Node::default();
        let mut generations: Vec<Generation> = Vec::new();
        let mut context = format!("seed {seed}");
        for restart in 0..6 {
            context += &format!("\n{}", file.text());
            let service = compile(&file.text());
            let mut handler = Handler::with_comments(&format!("h{restart}"), &service);
            // Only comments can tell equal types apart.
            if generations
                .iter()
                .all(|old| old.handler.functions != handler.functions)
                && random.random_bool(0.6)
            {
                handler.written = None;
            }
            let get = Binding::new(
                &service,
                "get",
                &handler.functions[1].1,
                &Rules::default(),
                Side::Client,
            );
            let message = file.sample(random);
            generations.push(Generation {
                result: get.unwrap().decode_response(&message).unwrap(),
                ty: service.methods().next().unwrap().input(),
                handler,
                message,
            });

            let handlers = Vec::from_iter(generations.iter().map(|one| &one.handler));
            let bindings = node.start(&service, &handlers).expect(&context);
            for (generation, own) in generations.iter().zip(bindings.chunks(2)) {
                generation.check(&own[0], &own[1], &context);
                if generation.handler.written.is_some() {
                    let own = Node::default()
                        .start(&service, &[&generation.handler])
                        .expect(&context);
                    generation.check(&own[0], &own[1], &context);
                }
            }
            (0..random.random_range(1..8)).for_each(|_| file.change(random));
        }
    }
}

const PRICE: &str = "uint32 price = 2;";
const TWO_PRICES: &str = "uint32 euros = 2; uint32 price = 3;";

#[test]
fn handler_may_come_before_or_after_its_version_of_the_service() {
    let mut node = Node::default();
    let newer = Handler::new("newer", &kit(TWO_PRICES));
    assert!(node.start(&kit(PRICE), &[&newer]).unwrap()[0].notes[0].contains("`euros` has no partner"));
    assert_eq!(node.request(TWO_PRICES, &newer, &[5, 9]), [16, 5, 24, 9]);
    assert_eq!(
        node.request(TWO_PRICES, &Handler::new("older", &kit(PRICE)), &[5]),
        [16, 5]
    );
}

#[test]
fn comments_tell_equal_types_apart() {
    let moved = kit("reserved 2; uint32 price = 3;");
    let older = Handler::new("older", &kit(PRICE));
    let mut node = Node::default();
    node.start(&kit(PRICE), &[&older]).unwrap();
    let both = node
        .start(&moved, &[&Handler::with_comments("newer", &moved), &older])
        .unwrap();
    assert_eq!(
        [request(&both[0], &[5]), request(&both[1], &[5])],
        [[24, 5], [16, 5]]
    );
    assert!(both[0].notes.is_empty() && both[1].notes.concat().contains("`M.price` stays field 2"));

    // The folder with the WIT is newer than the component.
    let written = Handler::with_comments("older", &kit(TWO_PRICES)).written;
    assert_eq!(
        node.request(TWO_PRICES, &Handler { written, ..older }, &[5]),
        [16, 5]
    );
}

#[test]
fn comments_count_before_home_has_reached_the_service() {
    let handler = Handler::with_comments("shop", &kit(PRICE));
    let function = handler.functions().next().unwrap();
    let mut history = History::default();
    history.remember_written(&[function]);
    let current = Current::new(kit(TWO_PRICES), &Rules::default(), Side::Client);
    let binding = history.for_nodes().bind(
        &current,
        Function {
            written: None,
            ..function
        },
    );
    assert_eq!(request(&binding.unwrap(), &[5]), [16, 5]);
}

#[test]
fn only_harmful_changes_are_reported() {
    let handler = Handler::new("shop", &kit(PRICE));
    let mut node = Node::default();
    let mut notes = |fields| Ok::<_, String>(node.start(&kit(fields), &[&handler])?[0].notes.concat());
    for harmless in [PRICE, "reserved 7; uint64 cost = 2; string more = 3;"] {
        assert_eq!(notes(harmless).unwrap(), "");
    }
    assert!(notes("reserved 2;").unwrap().contains("does not have field 2"));
    assert!(
        notes("string other = 2;")
            .unwrap_err()
            .contains("field 2 of `M` now has the type `string`")
    );
    assert_eq!(notes(PRICE).unwrap(), "");
}

#[test]
fn rename_outlasts_its_name_and_can_choose_a_new_field() {
    let handler = Handler::with_params(&[("amount", WitType::U32)]);
    let mut node = Node::default();
    let later = "uint32 euros = 2; uint32 cents = 3;";
    for (fields, renamed, tag) in [
        (PRICE, "price", 16),
        (later, "price", 16),
        (later, "euros", 16),
        (later, "cents", 24),
    ] {
        node.rules.rename = [(renamed.to_owned(), "amount".to_owned())].into();
        node.history
            .unchecked_rules(&node.rules)
            .check(kit(fields).parent_pool())
            .unwrap();
        assert_eq!(node.request(fields, &handler, &[5]), [tag, 5], "{renamed}");
    }
}

#[test]
fn presence_and_encoded_messages_never_become_fields() {
    for name in ["force", "value"] {
        let flag = format!("message O {{ bool {name} = 1; }} O a = 1;");
        let bytes = format!("message O {{ bytes {name} = 1; }} O a = 1;");
        for (before, after, args) in [
            ("message O {} O a = 1;", flag, vec![1]),
            ("optional bytes a = 1;", bytes, vec![1, 0]),
        ] {
            let generated = Handler::new("shop", &kit(before));
            assert_eq!(Node::default().request(&after, &generated, &args), [10, 0]);

            let own = Handler::with_params(&[("a", generated.functions[0].1.params[0].1.clone())]);
            let mut node = Node::default();
            node.request(before, &own, &args);
            assert_eq!(node.request(&after, &own, &args), [10, 0]);
        }
    }
}

#[test]
fn bool_with_two_meanings_needs_a_rule() {
    let fields = "message O { bool force = 1; } O a = 1;";
    let handler = Handler::with_params(&[("a", WitType::Bool)]);
    let mut node = Node::default();
    assert!(
        node.start(&kit(fields), &[&handler])
            .unwrap_err()
            .reason
            .contains("or the presence")
    );
    node.rules.rename.insert("O.force".into(), "value".into());
    assert_eq!(node.request(fields, &handler, &[1]), [10, 2, 8, 1]);
    node.rules.ignore.insert("O.force".into());
    assert_eq!(node.request(fields, &handler, &[1]), [10, 0]);
}

#[test]
fn public_function_keeps_a_number_while_its_file_has_it() {
    let handler = Handler::new("shop", &kit(PRICE));
    let mut node = Node {
        is_server: true,
        ..Node::default()
    };
    for (fields, tag) in [(PRICE, 16), (TWO_PRICES, 16), ("uint32 price = 3;", 24)] {
        assert_eq!(node.request(fields, &handler, &[5]), [tag, 5], "{fields}");
    }
}

#[test]
fn dropped_number_moves_no_other_value_of_a_public_function() {
    let first = "uint32 note = 1; uint32 price = 2;";
    let handler = Handler::new("shop", &kit(first));
    let mut node = Node {
        is_server: true,
        ..Node::default()
    };
    node.request(first, &handler, &[0, 5]);
    node.rules.ignore.insert("M.note".into());
    assert_eq!(node.request(TWO_PRICES, &handler, &[0, 5]), [16, 5]);
}

#[test]
fn unset_enum_of_proto2_is_its_first_value() {
    let service = compile(
        "syntax = 'proto2'; service Kit { rpc Put(M) returns (M); } enum E { B = 7; A = 0; } message M { optional E e = 1; }",
    );
    let handler = Handler::with_params(&[("e", WitType::Enum(vec!["a".into(), "b".into()]))]);
    let binding = &Node::default().start(&service, &[&handler]).unwrap()[0];
    assert_eq!(
        [binding.decode_request(&[]), binding.decode_request(&[8, 0])],
        [Ok(vec![1]), Ok(vec![0])]
    );
}

#[test]
fn unused_schemas_are_limited_and_used_ones_stay() {
    let handler = Handler::new("shop", &kit(PRICE));
    let mut node = Node::default();
    node.request(PRICE, &handler, &[5]);
    for version in 0..20 {
        node.start(&kit(&format!("uint32 name{version} = 2;")), &[])
            .unwrap();
    }
    assert_eq!(node.request(TWO_PRICES, &handler, &[5]), [16, 5]);
    let stored = serde_json::to_value(&node.history).unwrap();
    assert_eq!(stored["schemas"].as_array().unwrap().len(), 17);
}

#[test]
fn damaged_comments_are_refused_or_read() {
    let random = &mut ChaCha8Rng::seed_from_u64(test_seed::seed().into());
    let comment = numbers::comment(&[compile(&RandomFile::new(random).text())]).unwrap();
    let refused = (0..300).filter(|_| {
        let [start, end] = [(); 2].map(|()| random.random_range(0..comment.len()));
        written_schema(&[&comment[..start], &comment[end..]].concat()).is_err()
    });
    assert!(refused.count() > 100);

    let head = comment.split("syntax").next().unwrap();
    for (count, is_read) in [(200, true), (20_000, false)] {
        let chain: String = (2..=count)
            .map(|next| format!("syntax = 'proto3'; import '{next}.proto';\n"))
            .collect();
        assert_eq!(
            written_schema(&format!("{head}{chain}syntax = 'proto3';")).is_ok(),
            is_read
        );
    }
}
