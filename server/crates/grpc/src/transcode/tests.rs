//! Compares the conversion with `prost-reflect`, for random types and for damaged messages of them.

pub(crate) mod random_types;

use cleave_call::wit_interface::Type;
use cleave_common::test_seed;
use prost::Message as _;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::json;

use super::decode::OTHER_TYPE;
use crate::generate::{self, Changes};
use crate::{Binding, Rules, Side, proto_file};
use random_types::{any_field, any_fields, any_type, interface, members};

const SEEDS: u64 = 150;
const VALUES: usize = 5;
const MUTATIONS: usize = 30;

#[test]
fn random_types_convert_like_prost_reflect() {
    let mut accepted = 0;
    let mut refused = 0;
    for seed in test_seed::seeds(SEEDS) {
        let random = &mut ChaCha8Rng::seed_from_u64(seed);
        let params = members(random, 3, |random| any_type(random, 3));
        let wit = interface(
            params,
            Some(Type::Result(Some(Box::new(any_type(random, 3))), None)),
        );
        let text = generate::proto(std::slice::from_ref(&wit), &[], None, Changes::Apply).unwrap();
        let service = proto_file::compile("kit.proto", &text)
            .unwrap()
            .services()
            .next()
            .unwrap();
        let function = &wit.functions[0];
        let method = service.methods().next().unwrap();
        let side = [Side::Server, Side::Client][seed as usize % 2];
        let binding = Binding::new(&service, "run", &function.structure(), &Rules::default(), side);
        let binding = binding.unwrap_or_else(|reason| panic!("seed {seed}: {reason}\n{text}"));
        let mut earlier = Vec::new();
        for _ in 0..VALUES {
            let mut result = vec![0];
            let mut written = Vec::new();
            let value = json!({ "value": any_field(random, function.outcomes().0.unwrap(), &mut result) });
            let response = DynamicMessage::deserialize(method.output(), value)
                .unwrap()
                .encode_to_vec();
            binding.encode_response(&result, &mut written).unwrap();
            assert_eq!(written, response, "seed {seed}");
            assert_eq!(binding.decode_response(&response), Ok(result), "seed {seed}");

            let mut args = Vec::new();
            let mut written = Vec::new();
            let fields = any_fields(random, &function.params, &mut args);
            let request = DynamicMessage::deserialize(method.input(), fields)
                .unwrap()
                .encode_to_vec();
            binding.encode_request(&args, &mut written).unwrap();
            assert_eq!(written, request, "seed {seed}");
            assert_eq!(binding.decode_request(&request), Ok(args), "seed {seed}");

            // Two messages in a row are their merger.
            earlier.extend(&request);
            assert!(agrees(&binding, &method.input(), &earlier, seed), "seed {seed}");
            for _ in 0..MUTATIONS {
                let is_accepted = agrees(&binding, &method.input(), &damage(random, &request), seed);
                *(if is_accepted { &mut accepted } else { &mut refused }) += 1;
            }
        }
    }
    assert!(
        accepted > 1_000 && refused > 1_000,
        "{accepted} accepted, {refused} refused"
    );
}

/// Checks that a message has the same arguments as its normal form. Returns true if both sides accept it.
/// An integer that is too large for its field has no such form: `prost-reflect` cuts it.
fn agrees(binding: &Binding, descriptor: &MessageDescriptor, message: &[u8], seed: u64) -> bool {
    let own = binding.decode_request(message);
    let Ok(parsed) = DynamicMessage::decode(descriptor.clone(), message) else {
        return false;
    };
    if own.as_ref().is_err_and(|error| error.reason == OTHER_TYPE) {
        assert!(has_cut_integer(descriptor, message), "seed {seed}: {message:?}");
        return false;
    }

    let own = own.ok();
    assert_eq!(
        own,
        binding.decode_request(&parsed.encode_to_vec()).ok(),
        "seed {seed}: {message:?}"
    );
    own.is_some()
}

/// Returns true if a message that `prost-reflect` accepts has an integer with more bits than its field.
fn has_cut_integer(descriptor: &MessageDescriptor, mut message: &[u8]) -> bool {
    while !message.is_empty() {
        let (number, wire_type) = decode_key(&mut message).unwrap();
        let mut value = message;
        skip_field(wire_type, number, &mut message, DecodeContext::default()).unwrap();
        value = &value[..value.len() - message.len()];
        if wire_type == WireType::LengthDelimited {
            decode_varint(&mut value).unwrap();
        }

        let field = descriptor.get_field(number);
        if field.is_some_and(|field| is_cut(&field.kind(), value)) {
            return true;
        }
    }
    false
}

/// `value` has a message, one number, or packed ones.
fn is_cut(kind: &Kind, mut value: &[u8]) -> bool {
    let fits: fn(u64) -> bool = match kind {
        Kind::Message(inner) => return has_cut_integer(inner, value),
        Kind::Bool => |bits| bits <= 1,
        Kind::Int32 | Kind::Enum(_) => |bits| i32::try_from(bits.cast_signed()).is_ok(),
        Kind::Uint32 | Kind::Sint32 => |bits| u32::try_from(bits).is_ok(),
        _ => return false,
    };
    std::iter::from_fn(|| decode_varint(&mut value).ok()).any(|bits| !fits(bits))
}

fn damage(random: &mut ChaCha8Rng, message: &[u8]) -> Vec<u8> {
    let mut message = message.to_vec();
    for _ in 0..random.random_range(1..4) {
        let at = random.random_range(0..=message.len());
        match random.random_range(0..4) {
            0 => message.truncate(at),
            1 if at < message.len() => message[at] ^= 1 << random.random_range(0..8),
            2 => message.extend_from_within(at..),
            _ => message.insert(at, random.random()),
        }
    }
    message
}
