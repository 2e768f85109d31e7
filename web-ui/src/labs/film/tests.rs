//! Tests of the film and its scenes, with lines as the participants write them.

use serde_json::json;

use super::*;
use crate::labs::scene::board::Board;
use crate::labs::scene::{Part, Scene, arrange};

/// Returns a film with lines of (participant, text), one in each ms.
fn film(lines: &[(&str, &str)]) -> Film {
    let record = |((handler, text), id): (&(&str, &str), u64)| {
        let record = json!({
            "unix_ns": id * 1_000_000, "level": "debug", "message": format!("lab-raft: raft step | {text}"), "handler": handler,
            "node": "home", "function": "", "trace_id": format!("{id:032x}"), "span_id": format!("{id:016x}"), "sampled": true,
        });
        (id, serde_json::from_value(record).unwrap())
    };
    let mut film = Film::default();
    film.add(&lines.iter().zip(1..).map(record).collect::<Vec<_>>(), 1e6);
    film
}

fn scene(film: &Film, part: Part, outages: Outages) -> Scene {
    let names: Vec<_> = film.tracks.keys().map(|name| (name.clone(), part)).collect();
    let states = names
        .iter()
        .map(|(name, _)| film.pose(name, 1e6).unwrap().state.clone());
    Scene {
        figures: arrange(&names).into(),
        states: states.collect(),
        outages: Arc::new(outages),
    }
}

#[test]
fn causes_are_shown_before_their_effects() {
    let film = film(&[
        (
            "a",
            "state: candidate | term: 1 | to b: RequestVote | to c: RequestVote | to d: RequestVote",
        ),
        (
            "b",
            "from: a | message: RequestVote(term 1) | state: follower | term: 1 | timer: 5000 | to a: Vote",
        ),
        (
            "a",
            "from: b | message: Vote(yes, term 1) | state: leader | term: 1",
        ),
        ("a", "no answer from: c | message: RequestVote(term 1)"),
        (
            "d",
            "from: a | message: RequestVote(term 1) | state: follower | term: 1 | to a: Vote",
        ),
        ("a", "no answer from: d | message: RequestVote(term 1)"),
    ]);
    let seen = |time: f64| {
        let flights = film.flights(time).into_iter();
        let flights = flights.map(|one| format!("{}{} {} {}", one.from, one.to, one.name, one.is_lost));
        (
            flights.collect::<Vec<_>>().join(", "),
            film.pose("a", time).unwrap().state.word.as_str(),
        )
    };
    let stops: Vec<_> = film.stops(1e6).iter().map(|stop| seen(*stop)).collect();
    let requests = "ab RequestVote false, ac RequestVote true, ad RequestVote false";
    assert_eq!(stops[1], (requests.to_owned(), "candidate"));
    assert_eq!(
        stops[3],
        ("ba Vote false, da response true".to_owned(), "candidate")
    );
    assert_eq!(stops.last().map(|(_, state)| *state), Some("leader"));
    assert!(
        film.pose("b", film.stops[1]).is_none(),
        "the request is on its way"
    );
    assert_eq!(
        film.pose("b", 1e6).unwrap().timer.map(|(_, end)| end),
        Some(5_002.0)
    );
}

#[test]
fn scene_tells_who_leads_who_is_cut_off_and_what_is_committed() {
    let film = film(&[
        (
            "a",
            "state: leader | term: 1 | committed entries: 0 | entry 1: x (y) (1)",
        ),
        (
            "b",
            "state: leader | term: 2 | committed entries: 1 | entry 1: tea (2)",
        ),
        (
            "c",
            "state: follower | term: 2 | committed entries: 0 | entry 1: tea (2) | change: drops x (1)",
        ),
        (
            "c",
            "state: follower | term: 2 | committed entries: 1 | entry 1: tea (2)",
        ),
    ]);
    let cut =
        |caller| json!({"handler": "a", "caller": caller, "fault": {"drop_share": 1, "expires_in_ms": 9}});
    let faults: Vec<_> = serde_json::from_value(json!([cut("b"), cut("c")])).unwrap();
    let scene = scene(&film, Part::Raft, Outages::new(&faults, &[]));
    assert_eq!(
        scene.headline(),
        "b leads term 2. a still acts as leader of term 1. a is cut off."
    );
    let rows = Board::new(&scene).unwrap().rows;
    let first = rows.iter().map(|row| row.cells[0].as_ref().unwrap());
    let first: Vec<_> = first
        .map(|cell| format!("{} {}", cell.text, cell.status))
        .collect();
    assert_eq!(first, ["x (y) uncommitted", "tea committed", "tea committed"]);
    assert_eq!(rows[2].dropped.as_deref(), Some("x (1)"));
}

#[test]
fn value_is_chosen_only_by_a_quorum_for_the_same_number() {
    let headline = |third: &str| {
        let lines = [("a", "tea (1)"), ("b", "tea (2)"), ("c", third)];
        let lines = lines.map(|(name, accepted)| (name, format!("state: accepted | accepted: {accepted}")));
        let film = film(&lines.each_ref().map(|(name, text)| (*name, text.as_str())));
        scene(&film, Part::Acceptor, Outages::default()).headline()
    };
    assert_eq!(headline("–"), "No proposal is accepted by a quorum.");
    assert_eq!(
        headline("tea (2)"),
        "“tea” is chosen: a quorum has accepted number 2."
    );
}
