//! Tests of layouts that get further handlers.

use super::*;

const WIDTH: u32 = 1_144;

/// Each handler has its callees. Those that are absent get no edge.
fn input(handlers: &[(&str, &str)], node: impl Fn(&str) -> String) -> LayoutInput {
    let handlers = BTreeMap::from_iter(handlers.iter().copied());
    let index = |name: &str| handlers.keys().position(|known| *known == name);
    let calls = handlers.values().enumerate().flat_map(|(from, callees)| {
        callees
            .split_whitespace()
            .filter_map(index)
            .map(move |to| ((from, to), 1))
    });
    let places = handlers.keys().map(|name| place(name, &node(name)));
    LayoutInput::new(places.collect(), &calls.collect(), WIDTH)
}

fn has_moved(before: &MapLayout, after: &MapLayout) -> bool {
    before
        .handlers
        .iter()
        .any(|handler| !after.handlers.contains(handler))
}

#[test]
fn handlers_that_are_added_to_the_shop_move_no_other_one() {
    let splits = SHOP.map(|(name, _)| name);
    for split in ["none", "all"].into_iter().chain(splits) {
        let node = |name: &str| if split == "all" || split == name { name } else { "home" }.to_owned();
        let cache = LayoutCache::default();
        let mut handlers = SHOP.to_vec();
        let mut before = cache.get_or_compute(input(&handlers, node));

        for added in [("hello", ""), ("admin", "catalog checkout"), ("about", "")] {
            handlers.push(added);
            let after = cache.get_or_compute(input(&handlers, node));

            let case = format!("{added:?} with {split} split off");
            check(&after, &case);
            assert_eq!(after.handlers.len(), handlers.len(), "{case}");
            // A caller of `checkout` needs the first column, so the frame of its node would cover that of `frontend`.
            let lacks_room = split == "frontend" && added.0 == "admin";
            assert_eq!(has_moved(&before, &after), lacks_room, "{case}");
            before = after;
        }
    }
}

#[test]
fn new_caller_of_the_first_column_gets_its_own() {
    let cache = LayoutCache::default();
    cache.get_or_compute(input(&SHOP, str::to_owned));
    let more = input(&[&SHOP[..], &[("gateway", "frontend")]].concat(), str::to_owned);

    assert_eq!(*cache.get_or_compute(more.clone()), layout(&more));
}

#[test]
fn random_applications_stay_readable_while_they_grow() {
    let mut below = seeded_numbers();
    let mut extended = 0;
    for _ in 0..30 {
        let (node_count, machine_count) = (1 + below(8), 1 + below(2));
        let cache = LayoutCache::default();
        let mut handlers = Vec::new();
        let mut calls = BTreeMap::new();
        let mut before = None;

        for at in 0..10 {
            handlers.push(place(
                &format!("h{at}"),
                &node_on_machine(below(node_count), machine_count),
            ));
            for _ in 0..below(3).min(at) {
                let other = below(at);
                calls.insert(if below(2) == 0 { (at, other) } else { (other, at) }, 1);
            }
            let after = cache.get_or_compute(LayoutInput::new(handlers.clone(), &calls, WIDTH));

            check(&after, &format!("{handlers:?}, {calls:?}"));
            let before = before.replace(std::sync::Arc::clone(&after));
            extended += usize::from(before.is_some_and(|before| !has_moved(&before, &after)));
        }
    }
    assert!(extended > 30, "only {extended} extended layouts were checked");
}
