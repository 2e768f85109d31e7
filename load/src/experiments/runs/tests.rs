//! Tests of the store with real files.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Barrier;

use cleave_load_analysis::ranking::Ranking;

use super::*;
use crate::reports::diff::RunDiff;
use crate::reports::experiment::Experiment;
use crate::reports::faults::{FaultReport, Impact};
use crate::reports::report::Report;
use crate::reports::report::tests::comparison;

/// A store in a new folder, which ends with the test.
struct TestStore {
    store: Store,
    directory: tempfile::TempDir,
}

impl TestStore {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        Self {
            store: Store::new(directory.path().join("state/runs")),
            directory,
        }
    }

    fn path(&self, file: &str) -> PathBuf {
        self.directory.path().join("state/runs").join(file)
    }

    fn save(&self, name: Option<&str>) -> u32 {
        let name = name.map(str::to_owned);
        self.store
            .save(&mut comparison(), name, 1_700_000_000_000)
            .unwrap()
    }

    fn ids(&self) -> Vec<u32> {
        self.store.list().unwrap().iter().map(|run| run.id).collect()
    }
}

#[test]
fn run_that_is_stored_before_its_end_has_ended_early_only_without_its_process() {
    let test = TestStore::new();
    let mut report = comparison();
    report.interrupted = true;
    let running = test.store.save_running(&mut report, None, 5).unwrap();
    let id = running.id;
    let state = || {
        let run = test.store.list().unwrap().remove(0);
        (run.running, run.interrupted)
    };

    assert_eq!(state(), (true, false));
    assert!(matches!(test.store.remove(id), Err(Error::Running(_))));

    drop(running);
    assert_eq!(state(), (false, true));
    test.store.remove(id).unwrap();
}

#[test]
fn run_without_measurements_says_so_to_each_reader() {
    let test = TestStore::new();
    let mut started = Report::unmeasured(&Experiment::default(), "shop", "http://shop");
    let running = test.store.save_running(&mut started, None, 5).unwrap();
    let says = |sentence: &str| {
        let report = test.store.read(1).unwrap();
        assert_eq!(report.summary().title, sentence);
        assert!(report.to_document().to_text().starts_with(sentence));
        assert!(report.to_document().to_html().contains(sentence));
        assert!(Report::from_json(report.to_json().as_bytes()).is_ok());

        for (earlier, run) in [(report.clone(), comparison()), (comparison(), report)] {
            let baseline = diff::Baseline {
                name: "run 1".to_owned(),
                runs: vec![earlier],
                tolerance: diff::TOLERANCE,
            };
            let refusal = RunDiff::new(&baseline, &run).unwrap_err().reason;
            assert!(refusal.contains("result"), "{refusal}");
        }
    };

    assert!(test.store.list().unwrap()[0].running);
    says("The run is still being measured, and has no result yet.");

    drop(running);
    assert!(test.store.list().unwrap()[0].interrupted);
    says("The run was stopped before it had a result.");
}

#[test]
fn stored_report_is_read_unchanged() {
    let test = TestStore::new();
    assert_eq!(test.store.list().unwrap(), []);
    let mut report = comparison();
    test.store.save(&mut report, Some("main".to_owned()), 5).unwrap();
    assert_eq!(test.store.read(1).unwrap(), report);
    assert_eq!(
        Report::from_json(&fs::read(test.path("1.json")).unwrap()),
        Ok(report)
    );
    let [run] = test.store.list().unwrap().try_into().unwrap();
    assert_eq!(
        (run.id, run.name.as_deref(), run.ended_unix_ms),
        (1, Some("main"), 5)
    );
    let names: Vec<&str> = run.placements.iter().map(|one| one.name.as_str()).collect();
    assert_eq!(names, ["together", "apart"]);
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!((mode(&test.path("1.json")), mode(&test.path(""))), (0o600, 0o700));
}

#[test]
fn runs_are_found_by_number_name_and_age() {
    let test = TestStore::new();
    assert!(test.store.find("last").is_err());
    for name in [Some("main"), Some("main"), None] {
        test.save(name);
    }
    let found = ["1", "main", "last"].map(|selector| test.store.find(selector).unwrap());
    assert_eq!(found, [1, 2, 3]);
    for missing in ["4", "mian", "", "99999999999999999999", "../1"] {
        let error = test.store.find(missing).unwrap_err().to_string();
        assert!(error.contains("cleave load ls"), "{error}");
    }
    for invalid in ["12", "last", "", "a\nb"] {
        assert!(Store::check_name(invalid).is_err(), "{invalid:?}");
    }
}

#[test]
fn deleted_numbers_are_not_used_again() {
    let test = TestStore::new();
    assert_eq!([test.save(None), test.save(None)], [1, 2]);
    test.store.remove(2).unwrap();
    assert!(matches!(test.store.remove(2), Err(Error::NotFound(_))));
    assert_eq!(test.save(None), 3);
    assert_eq!(test.ids(), [3, 1]);
}

#[test]
fn named_runs_are_kept_longest() {
    let test = TestStore::new();
    assert_eq!(test.save(Some("main")), 1);
    for _ in 0..RUNS_MAX {
        test.save(None);
    }
    let ids = test.ids();
    assert_eq!(ids.len(), RUNS_MAX);
    assert!(ids.contains(&1) && !ids.contains(&2), "{ids:?}");
}

#[test]
fn damaged_files_affect_only_their_run() {
    let test = TestStore::new();
    test.save(None);
    fs::write(test.path("2.json"), "{\"schema\":").unwrap();
    fs::write(test.path("3.json"), "{\"name\": \"a package\"}").unwrap();
    fs::write(test.path("4.json"), "{\"schema\": 7}").unwrap();
    for foreign in ["notes.txt", "007.json", "x.json", "partial"] {
        fs::write(test.path(foreign), "x".repeat(100_000)).unwrap();
    }
    let runs = test.store.list().unwrap();
    let reasons: Vec<String> = runs.into_iter().filter_map(|run| run.damaged).collect();
    assert_eq!(reasons.len(), 3, "{reasons:?}");
    assert!(reasons[0].contains("later version"), "{reasons:?}");
    let error = test.store.read(2).unwrap_err().to_string();
    assert!(error.contains("cleave load rm 2"), "{error}");
    assert_eq!(test.save(None), 5);
    assert!(test.store.read(5).is_ok());
}

#[test]
fn ranking_is_listed_without_its_faults() {
    let test = TestStore::new();
    for ranking in [None, Some(Box::<Ranking>::default())] {
        let mut report = Report {
            ranking,
            resilience: Some(FaultReport {
                impacts: vec![Impact::default()],
                ..FaultReport::default()
            }),
            ..comparison()
        };
        test.store.save(&mut report, None, 1).unwrap();
    }

    let runs = test.store.list().unwrap();
    assert_eq!(Vec::from_iter(runs.iter().map(|run| run.injected.len())), [0, 1]);
}

#[test]
fn simultaneous_runs_have_different_numbers() {
    let test = TestStore::new();
    let barrier = Barrier::new(8);
    let mut ids: Vec<u32> = std::thread::scope(|scope| {
        let save = || {
            barrier.wait();
            test.save(None)
        };
        let threads: Vec<_> = (0..8).map(|_| scope.spawn(save)).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    ids.sort_unstable();
    assert_eq!(ids, [1, 2, 3, 4, 5, 6, 7, 8]);
    assert_eq!(test.ids().len(), 8);
}
