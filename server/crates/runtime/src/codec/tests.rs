//! Compares the codec with wasmtime's `Val` path on generated types and values.

use cleave_call::wit_type::WitType;
use cleave_common::test_seed;
use rand::rngs::StdRng;
use rand::{Rng as _, RngExt as _, SeedableRng as _};

use super::TypeMismatch;
use super::differential::{DEPTH, Harness, check_input, generate, oracle};
use crate::shared::values;

const TYPES: u64 = 150;
const VALUES_PER_TYPE: usize = 4;

#[tokio::test]
async fn concurrent_calls_match_val_path() {
    for seed in test_seed::seeds(TYPES / 3) {
        let mut random = StdRng::seed_from_u64(seed);
        let ty = generate::any_type(&mut random, DEPTH);
        let harness = Harness::new(&ty);
        let values = (0..20).map(|_| oracle::encode(&ty, &generate::any_value(&mut random, &ty)));
        let values: Vec<Vec<u8>> = values.collect();
        let back = harness.call_concurrently(&values).await;
        let back = back.unwrap_or_else(|error| panic!("seed {seed}: {error:?} of {ty}"));
        assert_eq!(back, values, "seed {seed}: {ty}");
        for bytes in &values {
            values::check(bytes, [&ty]).unwrap();
            assert!(values::check(&[&bytes[..], &[0]].concat(), [&ty]).is_err());
        }
    }
}

#[test]
fn codec_matches_val_on_generated_types() {
    for seed in test_seed::seeds(TYPES) {
        let mut random = StdRng::seed_from_u64(seed);
        let ty = generate::any_type(&mut random, DEPTH);
        let harness = Harness::new(&ty);
        for _ in 0..VALUES_PER_TYPE {
            let value = generate::any_value(&mut random, &ty);
            harness.check(&value, &format!("seed {seed}"));
        }
    }
}

#[test]
fn reflection_reads_generated_types() {
    for seed in test_seed::seeds(TYPES) {
        let ty = generate::any_type(&mut StdRng::seed_from_u64(seed), DEPTH);
        let harness = Harness::new(&ty);
        let component = harness.component.component_type();
        let (_, item) = component
            .exports(&harness.engine)
            .find(|(name, _)| *name == "f")
            .unwrap();
        let wasmtime::component::types::ComponentItem::ComponentFunc(function) = item.ty else {
            panic!("`f` is a function");
        };
        assert_eq!(
            crate::reflect::function_type(&function),
            harness.ty,
            "seed {seed}"
        );
    }
}

#[test]
fn malformed_arguments_blame_the_caller() {
    let ty = WitType::Record(vec![
        ("a".into(), WitType::String),
        ("b".into(), WitType::List(Box::new(WitType::Char))),
        ("c".into(), WitType::Option(Box::new(WitType::U64))),
    ]);
    let harness = Harness::new(&ty);
    let valid = [2, b'h', b'i', 1, b'x', 1, 5];
    assert!(harness.call_with_bytes(&valid).is_ok());
    for end in 0..valid.len() {
        let error = harness.call_with_bytes(&valid[..end]).unwrap_err();
        assert!(error.downcast_ref::<TypeMismatch>().is_some(), "{error:?}");
    }
    for bad in [
        &[2, 0xff, 0xff, 0, 0][..],
        &[0, 1, 0xff, 0],
        &[0, 0, 2],
        &[0, 0, 0, 9],
        &[0xff; 9],
    ] {
        let error = harness.call_with_bytes(bad).unwrap_err();
        assert!(
            error.downcast_ref::<TypeMismatch>().is_some(),
            "{bad:?}: {error:?}"
        );
    }
}

/// The body of the fuzz target `codec`.
#[test]
fn codec_matches_val_on_random_input() {
    let mut random = StdRng::seed_from_u64(7);
    for _ in 0..TYPES / 3 {
        let mut bytes = vec![0; random.random_range(0..400)];
        random.fill_bytes(&mut bytes);
        check_input(&bytes);
    }
}
