//! Tests of what counts as a loss. `tests/it/lost_stores.rs` has those with real stores.

use super::*;

/// A server with messages. One without an id does not answer.
fn server(name: &str, id: &str) -> Observation {
    Observation {
        name: name.to_owned(),
        place: Place::QueueServer { may_have_data: true },
        found: if id.is_empty() { Found::NoAnswer } else { Found::Id(id.to_owned().into()) },
    }
}

/// Starts a node with these stores, and returns its losses.
fn start(registry: &mut Registry, all: &[Observation]) -> Vec<Loss> {
    *registry = serde_json::from_value(serde_json::to_value(&*registry).unwrap()).unwrap();
    registry.update(all);
    registry.losses().map(|(_, loss)| loss).collect()
}

#[test]
fn server_is_known_by_its_id() {
    let registry = &mut Registry::default();
    for all in [
        vec![server("a", "1")],
        vec![server("a", "")],
        vec![server("b", "")],
        vec![server("b", "1"), server("a", "1")],
        vec![server("b", "2"), server("b", "1")],
    ] {
        assert_eq!(start(registry, &all), [], "{all:?}");
    }
    assert_eq!(
        start(registry, &[server("b", "2"), server("c", "3")]),
        [Loss::Abandoned]
    );
}

#[test]
fn loss_lasts_until_the_store_returns_or_it_is_accepted() {
    let registry = &mut Registry::default();
    for (id, losses) in [("1", 0), ("2", 1), ("2", 1), ("", 1), ("1", 0), ("3", 1)] {
        assert_eq!(start(registry, &[server("a", id)]).len(), losses, "{id}");
    }
    registry.accept("a");
    assert_eq!(start(registry, &[server("a", "3")]), []);
}

#[test]
fn server_can_go_after_a_move_or_without_messages() {
    let registry = &mut Registry::default();
    start(registry, &[server("a", "1")]);
    registry.update(&[Observation {
        place: Place::QueueServer { may_have_data: false },
        ..server("b", "2")
    }]);
    assert_eq!(start(registry, &[]), []);
}

#[test]
fn next_home_node_knows_losses_and_their_acceptance() {
    let mut first = Registry::default();
    start(&mut first, &[server(CLUSTER, "1")]);
    let second = first.clone();
    let emptied = [server(CLUSTER, "2")];
    let take_over = |mut own: Registry, shared: &Registry| {
        own.adopt(shared.clone());
        start(&mut own, &emptied)
    };

    start(&mut first, &emptied);
    assert_eq!(take_over(Registry::default(), &first), [Loss::Replaced]);
    first.accept(CLUSTER);
    start(&mut first, &emptied);
    assert_eq!(take_over(second.clone(), &first), []);

    let mut other_cluster = Registry::default();
    start(&mut other_cluster, &emptied);
    assert_eq!(take_over(second, &other_cluster), [Loss::Replaced]);
}

#[test]
fn file_of_an_earlier_release_is_missed_without_an_id() {
    let data = tempfile::tempdir().unwrap();
    fs::create_dir(data.path().join("identity")).unwrap();
    Origin::default().write(data.path()).unwrap();
    for (file, is_missed) in [("lock", false), ("logs.db", true), (QUEUE_FILE, false)] {
        fs::write(data.path().join(file), "data").unwrap();
        assert_eq!(
            Registry::read(data.path()).unwrap().contains(QUEUE_FILE),
            is_missed
        );
    }
}

#[test]
fn database_is_remembered_while_no_handler_uses_it() {
    let registry = &mut Registry::default();
    let database = |id| Observation {
        place: Place::DatabaseServer,
        ..server("database.app", id)
    };
    start(registry, &[database("1")]);
    assert_eq!(start(registry, &[]), []);
    assert_eq!(start(registry, &[database("2")]), [Loss::Replaced]);
}
