//! What a plan must keep to repeat a run, and what it must not.

use cleave_load_generator::test_server::SHOP;
use cleave_load_model::schedule::Arrivals;

use super::*;
use crate::experiments::runs::Store;
use crate::reports::report::tests::comparison;

fn options(scenario: &str) -> Options {
    Options {
        target: "http://127.0.0.1:8080".to_owned(),
        server: "http://127.0.0.1:7070".into(),
        scenario: Scenario::parse(scenario).unwrap(),
        arrivals: Arrivals::Poisson,
        users: 64,
        adds_users: false,
        seed: 7,
        thresholds: Vec::new(),
    }
}

fn plan(options: &Options, rate_per_s: f64) -> RunPlan {
    let [warmup, duration] = [1, 10].map(Duration::from_secs);
    RunPlan::single(options, rate_per_s, warmup, duration)
}

#[test]
fn hash_depends_on_everything_that_changes_the_schedule() {
    let base = options(SHOP);
    let hash = |change: fn(&mut Options), rate: f64| {
        let mut options = base.clone();
        change(&mut options);
        plan(&options, rate).schedule_hash
    };
    let same = hash(|options| options.users = 3, 100.0);
    assert_eq!(same, plan(&base, 100.0).schedule_hash);
    let others = [
        hash(|options| options.seed = 8, 100.0),
        hash(|options| options.arrivals = Arrivals::Constant, 100.0),
        hash(|options| options.scenario.operations[0].weight = 9, 100.0),
        hash(|_| {}, 100.1),
    ];
    assert!(!others.contains(&same), "{same} {others:?}");
}

#[test]
fn only_the_stored_run_has_the_values_of_requests() {
    let file =
        "operations = [{ name = 'a', steps = [{ path = '/?appid=SEK', json = { passwort = 'SEK' } }] }]";
    let folder = tempfile::tempdir().unwrap();
    let store = Store::new(folder.path());
    let mut report = Report {
        plan: Some(plan(&options(file), 10.0)),
        ..comparison()
    };
    let id = store.save(&mut report, None, 1).unwrap();

    let json = store.read(id).unwrap().to_json();
    assert!(!json.contains("SEK"), "{json}");
    let published = Report::from_json(json.as_bytes()).unwrap();
    let lacking = published.plan.clone().unwrap();
    let error = lacking.scenario(None).unwrap_err().to_string();
    assert!(error.contains("appid, passwort"), "{error}");
    assert!(lacking.scenario(Scenario::parse(file).ok()).is_ok());

    let complete = store.with_values(published.clone()).plan.unwrap();
    assert_eq!(complete.scenario(None).unwrap().source.matches("SEK").count(), 2);

    // Another machine has a run with the same number.
    store.save(&mut report, None, 2).unwrap();
    assert_eq!(store.with_values(published).plan, Some(lacking));
}

#[test]
fn report_of_the_demo_can_be_repeated_anywhere() {
    let report = Report {
        plan: Some(plan(&options(SHOP), 10.0)),
        ..comparison()
    };
    let published = Report::from_json(report.to_json().as_bytes()).unwrap();
    assert_eq!(published.plan, report.plan);
}

#[test]
fn secrets_come_from_the_original_file_only() {
    let file = "[[operations]]\nname = \"log in\"\nsteps = [{ method = \"POST\", path = \"/\", \
                    form = { password = \"hunter2\" } }]\n";
    let plan = plan(&options(file), 10.0);
    assert!(!plan.scenario.contains("hunter2"), "{}", plan.scenario);
    let error = plan.scenario(None).unwrap_err().to_string();
    assert!(
        error.contains("password") && error.contains("--scenario"),
        "{error}"
    );
    assert!(plan.scenario(Scenario::parse(file).ok()).is_ok());
    assert!(
        plan.scenario(Scenario::parse(&file.replace("hunter2", "other")).ok())
            .is_ok()
    );
    let other = file.replace("path = \"/\"", "path = \"/x\"");
    assert!(plan.scenario(Some(Scenario::parse(&other).unwrap())).is_err());
}
