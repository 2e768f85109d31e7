//! Random compositions of `wac`: chains, diamonds, wrappers, two instances of one component, and nested compositions.
//!
//! Each component mixes its own number with the results of its imports, so any other wiring gives another result. The
//! low bits of a result count the calls.

use std::collections::BTreeMap;

use cleave_common::test_seed::seeds;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use wac_graph::types::Package;
use wac_graph::{CompositionGraph, EncodeOptions, NodeId, PackageId};

use super::{command, deploy, result};
use crate::support::{Home, number_module, wait_for};

/// Few, so that components often import what they export, and several export the same.
const INTERFACES: [&str; 3] = ["red", "green", "blue"];
const COUNT_BITS: u32 = 8;
const COUNT_MASK: u64 = (1 << COUNT_BITS) - 1;

#[derive(Clone)]
struct Component {
    package: PackageId,
    imports: Vec<&'static str>,
    export: &'static str,
}

fn mixing(number: u32, imports: &[&str], export: &str) -> Vec<u8> {
    let mut code =
        format!("(local $count i32) (local $got i32) (i32.add (local.get 0) (i32.const {number}))");
    for import in imports {
        code += &format!(
            "(i32.mul (i32.const 31)) (local.set $got (call ${import} (i32.add (local.get 0) (i32.const {number}))))
            (i32.add (i32.shr_u (local.get $got) (i32.const {COUNT_BITS})))
            (local.set $count (i32.add (local.get $count) (i32.and (local.get $got) (i32.const {COUNT_MASK}))))"
        );
    }
    code +=
        &format!("(i32.shl (i32.const {COUNT_BITS})) (i32.add (local.get $count)) (i32.add (i32.const 1))");
    number_module(imports, export, &code)
}

/// Returns a composed file without imports. Each component but the first calls the one before it. `build` makes one of a
/// number, its imports and its export.
pub(super) fn composition(
    random: &mut StdRng,
    build: &impl Fn(u32, &[&str], &str) -> Vec<u8>,
    export: &'static str,
    size: usize,
) -> Vec<u8> {
    let mut graph = CompositionGraph::new();
    let mut components: Vec<Component> = Vec::new();
    let mut providers: BTreeMap<&str, Vec<NodeId>> = BTreeMap::new();
    let mut last: Option<(&'static str, NodeId)> = None;
    for index in 0..size {
        let is_last = index == size - 1;
        let calls_last = |one: &&Component| last.is_some_and(|(name, _)| one.imports.contains(&name));
        let again = components
            .iter()
            .find(calls_last)
            .filter(|_| !is_last && random.random())
            .cloned();
        let component = again.unwrap_or_else(|| {
            let export = if is_last {
                export
            } else {
                INTERFACES[random.random_range(0..INTERFACES.len())]
            };
            let imports = providers.keys().copied();
            let imports = Vec::from_iter(
                imports.filter(|name| last.is_some_and(|last| last.0 == *name) || random.random()),
            );
            let bytes = if index == 0 && size > 2 && random.random() {
                composition(random, build, export, 2)
            } else {
                build(random.random_range(1..1_000), &imports, export)
            };
            let package = Package::from_bytes(&format!("test:number{index}"), None, bytes, graph.types_mut());
            Component {
                package: graph
                    .register_package(package.expect("a component"))
                    .expect("a new name"),
                imports,
                export,
            }
        });

        let instance = graph.instantiate(component.package);
        for import in &component.imports {
            let provider = match last {
                Some((name, node)) if name == *import => node,
                _ => *providers[import].choose(random).expect("it has a provider"),
            };
            let name = format!("test:numbers/{import}");
            graph
                .set_instantiation_argument(instance, &name, provider)
                .expect("the types are equal");
        }
        let name = format!("test:numbers/{}", component.export);
        let exported = graph
            .alias_instance_export(instance, &name)
            .expect("it has this export");
        providers.entry(component.export).or_default().push(exported);
        last = Some((component.export, exported));
        components.push(component);
    }

    let (_, exported) = last.expect("there is a component");
    graph
        .export(exported, format!("test:numbers/{export}"))
        .expect("it is the only export");
    graph
        .encode(EncodeOptions::default())
        .expect("the composition is valid")
}

/// Calls each application once. Its result is that of the whole file, and its handlers count as many calls as that did.
#[track_caller]
fn assert_as_whole(home: &Home, expected: &BTreeMap<String, u64>) {
    let calls_of = |name: &str| -> u64 {
        let handlers = home.handlers().into_iter();
        let own = handlers.filter(|one| one.part_of.as_ref().unwrap_or(&one.name).as_str() == name);
        own.map(|one| one.stats.calls).sum()
    };

    let mut calls = BTreeMap::new();
    for (name, expected) in expected {
        home.wait_serving(name);
        calls.insert(name, calls_of(name) + (expected & COUNT_MASK));
        assert_eq!(result(home, name, 7), *expected, "{name}");
    }
    wait_for("the counts of calls", || {
        let found = BTreeMap::from_iter(expected.keys().map(|name| (name, calls_of(name))));
        (found == calls)
            .then_some(())
            .ok_or_else(|| format!("{found:?} instead of {calls:?}"))
    });
}

#[test]
fn parts_give_the_results_and_make_the_calls_of_the_whole() {
    let mut home = Home::with(&[]).start();
    let mut expected = BTreeMap::new();
    for (number, seed) in seeds(4).enumerate() {
        let name = format!("app{number}");
        let file = composition(&mut StdRng::seed_from_u64(seed), &mixing, "app", 3 + number);
        deploy(&home, &file, &format!("whole.wasm --name whole{number}")).ok();
        let of_whole = result(&home, &format!("whole{number}"), 7).as_u64().unwrap();
        command(&home, &format!("handler rm whole{number}")).ok();

        deploy(&home, &file, &format!("{name}.wasm --parts")).ok();
        assert!(home.wait_serving(&name).composition.unwrap().parts >= 3 + number);
        expected.insert(name, of_whole);
    }

    assert_as_whole(&home, &expected);
    home.place_apart();
    assert_as_whole(&home, &expected);

    command(&home, "backup all.tar.gz").ok();
    home.interrupt();
    home.restart();
    assert_as_whole(&home, &expected);

    let backup = home.rules_file().with_file_name("all.tar.gz");
    let restored = Home::with(&[]).beside(&home).restored(&backup, &[]).start();
    assert_as_whole(&restored, &expected);
}
