//! What a ranking says if the requests show little, and the sides that it starts.

use cleave_load_generator::test_server::shop_scenario;

use cleave_load_analysis::test_traces::{called, names, request};

use super::*;

fn rank(typed: &[&str]) -> Rank {
    Rank {
        options: Options::new("", &"http://127.0.0.1:1".into(), shop_scenario()),
        base: Side::of_mode(Mode::Together),
        finest: Side::of_mode(Mode::Apart),
        typed: typed.iter().map(|cut| cut.parse().unwrap()).collect(),
        budget: Duration::ZERO,
    }
}

/// Returns the survey of one request in which `web` calls these handlers.
fn survey(callees: &[&str]) -> Survey {
    let calls: Vec<_> = callees.iter().map(|callee| called("web", callee, 100)).collect();
    Survey::new(&[1.0], &[vec![vec![request(&calls)]]])
}

fn missed(rank: &Rank, survey: &Survey, deployed: &str) -> Vec<HandlerName> {
    let error = rank.choose_cuts(survey, &names(deployed)).unwrap_err();
    error.downcast::<NotReached>().unwrap().handlers
}

#[test]
fn only_handler_is_no_cut() {
    let (survey, deployed) = (survey(&[]), names("web"));
    assert_eq!(rank(&[]).choose_cuts(&survey, &deployed).unwrap(), []);
    assert_eq!(
        left_out::find(&survey.reached(), &deployed, &[])[0]
            .reason
            .as_str(),
        "it is the only handler"
    );
}

#[test]
fn requests_that_miss_every_cut_or_a_typed_one_give_no_verdict() {
    assert_eq!(missed(&rank(&[]), &survey(&[]), "ad+cart+web"), names("ad+cart"));
    assert_eq!(
        missed(&rank(&["ad"]), &survey(&["cart"]), "ad+cart+web"),
        names("ad")
    );
}

#[test]
fn handler_that_no_request_reaches_is_named() {
    let (survey, deployed) = (survey(&["cart"]), names("ad+cart+web"));
    let cuts = rank(&[]).choose_cuts(&survey, &deployed).unwrap();
    let first = &left_out::find(&survey.reached(), &deployed, &cuts)[0];
    assert_eq!(
        (first.handler.as_str(), first.reason.as_str()),
        ("ad", "no request reaches it")
    );
}

#[test]
fn cut_has_one_process_whatever_replicas_the_operator_has() {
    let found = Placement {
        replicas: [("cart".parse().unwrap(), 3)].into(),
        ..Placement::default()
    };
    let side = rank(&[]).side_of(&"cart".parse().unwrap());
    assert_eq!(side.requested_placement(&found).to_string(), "groups [cart]");
}
