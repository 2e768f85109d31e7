//! An instance of a composed file is one instance of each part, so parts may have state.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use cleave_common::test_seed::seeds;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};

use super::random::composition;
use super::{command, deploy, result};
use crate::support::{Home, adding, number_module, number_module_of, plug, remembering_pair, wait_for};

const USERS: u32 = 6;

/// Builds a component that adds its argument to what it keeps. For 0, it returns that and forgets it. It passes both on.
/// So any other instance of any component gives another result, and so does one that is left from a failed request.
fn remembering(kind: &str, number: u32, imports: &[&str], export: &str) -> Vec<u8> {
    let calls: String = imports
        .iter()
        .map(|import| format!("(i32.mul (i32.const 31)) (i32.add (call ${import} (local.get 0)))"))
        .collect();
    let code = format!(
        "(i32.add (global.get $kept) (i32.const {number}))
        (global.set $kept (select (i32.add (global.get $kept) (local.get 0)) (i32.const 0) (local.get 0))) {calls}"
    );
    number_module_of(kind, imports, export, &code)
}

/// Returns a random file that stores its argument in all its components, works a little, and reads it from them.
fn stateful_file(random: &mut StdRng, kind: &str, size: usize) -> Vec<u8> {
    let front = number_module_of(
        kind,
        &["inner"],
        "app",
        "(local $left i32) (drop (call $inner (local.get 0))) (local.set $left (i32.const 300000))
        (loop $work (br_if $work (local.tee $left (i32.sub (local.get $left) (i32.const 1)))))
        (call $inner (i32.const 0))",
    );
    let build = |number, imports: &[&str], export: &str| remembering(kind, number, imports, export);
    plug(&front, &composition(random, &build, "inner", size))
}

/// Returns the answer of the whole file for each user.
fn answers_of_whole(home: &Home, file: &[u8]) -> Vec<Value> {
    deploy(home, file, "whole.wasm").ok();
    let answers = (1..=USERS).map(|user| result(home, "whole", user)).collect();
    command(home, "handler rm whole").ok();
    answers
}

/// Makes a change while all users call at once. Each answer must be that of one of the versions. Returns the failures.
fn under_load(home: &Home, versions: &[&[Value]], change: impl FnOnce()) -> Vec<String> {
    let answered = AtomicU64::new(0);
    let is_over = AtomicBool::new(false);
    let wait_for_answers = || {
        let wanted = answered.load(Ordering::Relaxed) + u64::from(4 * USERS);
        wait_for("answers", || {
            (answered.load(Ordering::Relaxed) >= wanted)
                .then_some(())
                .ok_or_else(|| "too few".to_owned())
        });
    };

    std::thread::scope(|scope| {
        let visit = |user: u32| {
            let mut failures = Vec::new();
            while !is_over.load(Ordering::Relaxed) {
                let reply = home.call("app", "f", &json!([user]));
                if !reply.status.is_success() {
                    failures.push(reply.text());
                    continue;
                }

                let answer = &reply.expect::<Value>()["result"];
                let is_right = versions
                    .iter()
                    .any(|answers| answers[user as usize - 1] == *answer);
                assert!(
                    is_right,
                    "user {user} got {answer}, but the whole file gives {versions:?}"
                );
                answered.fetch_add(1, Ordering::Relaxed);
            }
            failures
        };
        let users: Vec<_> = (1..=USERS).map(|user| scope.spawn(move || visit(user))).collect();

        // The users must also stop if the change panics.
        let stop = StopOnDrop(&is_over);
        wait_for_answers();
        change();
        wait_for_answers();
        drop(stop);
        users
            .into_iter()
            .flat_map(|user| user.join().expect("its answers are right"))
            .collect()
    })
}

struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Returns the names of the inner parts of `app`.
fn inner_parts(home: &Home) -> Vec<String> {
    let parts = home
        .handlers()
        .into_iter()
        .filter(|handler| handler.part_of.is_some());
    parts.map(|part| part.name.to_string()).collect()
}

fn processes(home: &Home) -> Vec<u32> {
    home.nodes().iter().map(|node| node.pid).collect()
}

fn check_random_files(kind: &str, rules: &str, count: u64) {
    let home = Home::with(&[]).rules(rules).start();
    for seed in seeds(count) {
        let mut random = StdRng::seed_from_u64(seed);
        let [first, second] = [4, 3].map(|size| stateful_file(&mut random, kind, size));
        let [old, new] = [&first, &second].map(|file| answers_of_whole(&home, file));
        deploy(&home, &first, "app.wasm --parts").ok();
        assert!(inner_parts(&home).len() >= 4);

        let none = [""; 0];
        assert_eq!(under_load(&home, &[&old], || home.place_apart()), none, "apart");
        let both = [&old[..], &new[..]];
        let change = |file| drop(deploy(&home, file, "app.wasm --parts").ok());
        assert_eq!(
            under_load(&home, &both, || change(&second)),
            none,
            "a deployment, apart"
        );

        let parts = inner_parts(&home);
        let replicas: Value = parts.iter().map(|part| (part.clone(), json!(2))).collect();
        let scale = || drop(home.place(&json!({"mode": "apart", "replicas": replicas})));
        assert_eq!(under_load(&home, &[&new], scale), none, "replicas");

        // Calls may fail, but none gets a part that has forgotten its state, or has that of a failed call.
        let before = processes(&home);
        let killed = &parts[seed as usize % parts.len()];
        under_load(&home, &[&new], || {
            drop(command(&home, &format!("fault kill {killed}")).ok())
        });
        wait_for("the restart of both replicas", || {
            let now = processes(&home);
            let restarted = now.iter().filter(|pid| **pid != 0 && !before.contains(pid));
            (restarted.count() == 2)
                .then_some(())
                .ok_or_else(|| format!("{now:?}"))
        });
        under_load(&home, &[&new], || {});

        let join = || drop(home.place(&json!({"mode": "together"})));
        assert_eq!(under_load(&home, &[&new], join), none, "together");
        assert_eq!(
            under_load(&home, &both, || change(&first)),
            none,
            "a deployment, together"
        );
        under_load(&home, &[&old], || {
            drop(command(&home, &format!("fault kill {}", inner_parts(&home)[0])).ok())
        });
        assert_eq!(under_load(&home, &[&old], || {}), none, "after a kill");
        command(&home, "handler rm app").ok();
    }
}

#[test]
fn parts_with_state_answer_as_the_whole_file_through_all_changes() {
    check_random_files("func", "", 2);
}

#[test]
fn async_parts_with_state_answer_as_the_whole_file_through_all_changes() {
    // These files remember a request in a global, so an instance must not serve two at once, also as a whole.
    check_random_files(
        "async func",
        "[handler.app]\npolicy = 'pooled'\n[handler.whole]\npolicy = 'pooled'\n",
        1,
    );
}

#[test]
fn parts_end_together_when_one_traps() {
    // Each counts its calls. The inner one traps for 0, before it counts.
    let count = "(global.set $kept (i32.add (global.get $kept) (i32.const 1))) (global.get $kept)";
    let counter = number_module(&[], "counter", count);
    let fragile = number_module(
        &[],
        "fragile",
        &format!("(if (i32.eqz (local.get 0)) (then unreachable)) {count}"),
    );
    let front = number_module(
        &["counter", "fragile"],
        "app",
        "(i32.add (i32.mul (call $counter (i32.const 1)) (i32.const 100)) (call $fragile (local.get 0)))",
    );
    let file = cleave_composition::plug(&front, &[&counter, &fragile]).unwrap();
    let home = Home::with(&[]).rules("[handler.app]\ninstances = 1\n").start();
    deploy(&home, &file, "app.wasm --parts").ok();

    for mode in ["together", "apart"] {
        home.place(&json!({ "mode": mode }));
        assert_eq!(
            [result(&home, "app", 1), result(&home, "app", 1)],
            [101, 202],
            "{mode}"
        );
        assert!(!home.call("app", "f", &json!([0])).status.is_success());
        assert_eq!(result(&home, "app", 1), 101, "{mode}");
        // Whoever calls a part directly gets an instance that belongs to no request.
        assert_eq!(result(&home, "app-counter", 1), 1, "{mode}");
        assert_eq!(result(&home, "app", 1), 202, "{mode}");
    }

    home.place(&json!({ "mode": "together" }));
    assert_eq!([result(&home, "app", 1), result(&home, "app", 1)], [101, 202]);
    command(&home, "handler restart app-counter").ok();
    assert_eq!(result(&home, "app", 1), 101);
}

#[test]
fn other_processes_drop_their_parts_when_an_instance_of_the_file_ends() {
    let [front, memory] = remembering_pair();
    let home = Home::with(&[])
        .rules("[handler.app]\npolicy = 'fresh'\nwarm = 0\n")
        .start();
    deploy(&home, &plug(&front, &memory), "app.wasm --parts").ok();
    home.place_apart();

    for user in 1..=20 {
        assert_eq!(result(&home, "app", user), 1);
    }
    home.wait_handler("app-memory", "20 instances that have ended", |part| {
        let stats = &part.stats;
        stats.instances_created == 20 && stats.instances_idle + stats.instances_busy == 0
    });
}

#[test]
fn chain_of_the_most_parts_serves() {
    let names: Vec<String> = (1..cleave_composition::MEMBERS_MAX)
        .map(|number| format!("step{number}"))
        .collect();
    let mut graph = wac_graph::CompositionGraph::new();
    let mut provider: Option<(&str, wac_graph::NodeId)> = None;
    for name in names.iter().map(String::as_str).chain(["app"]) {
        let imports: Vec<&str> = provider.iter().map(|(import, _)| *import).collect();
        let package = wac_graph::types::Package::from_bytes(
            &format!("test:{name}"),
            None,
            adding(1, &imports, name),
            graph.types_mut(),
        );
        let package = graph.register_package(package.unwrap()).unwrap();
        let instance = graph.instantiate(package);
        if let Some((import, node)) = provider {
            graph
                .set_instantiation_argument(instance, &format!("test:numbers/{import}"), node)
                .unwrap();
        }
        provider = Some((
            name,
            graph
                .alias_instance_export(instance, &format!("test:numbers/{name}"))
                .unwrap(),
        ));
    }
    graph.export(provider.unwrap().1, "test:numbers/app").unwrap();

    let home = Home::with(&[]).start();
    deploy(
        &home,
        &graph.encode(Default::default()).unwrap(),
        "app.wasm --parts",
    )
    .ok();
    assert_eq!(result(&home, "app", 0), cleave_composition::MEMBERS_MAX);
}
