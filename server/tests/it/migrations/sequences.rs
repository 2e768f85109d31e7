//! Random sequences of what an operator does, compared with a model of the rules.
//!
//! Each migration inserts its number, so a file that runs twice or too early shows in the table.

use std::collections::BTreeSet;
use std::fs;

use cleave_common::test_seed;
use cleave_queue_engines::conformance::servers;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use wasm_encoder::{ComponentSection as _, CustomSection};

use super::{Application, run_by_hand};
use crate::canaries::canary;
use crate::support::{CommandOutput, cleave};

/// How often each step occurs in a sequence.
const ROUNDS: usize = 3;

#[derive(Debug, Clone, Copy)]
enum Step {
    DeployNew,
    DeployByCanary,
    DeployAgain,
    RequestMigrations,
    DeployIncompatible,
    DeployWithFailingFile,
    RollBack,
    Restart,
    Kill,
    Dump,
    RestoreDump,
    Adopt,
}

const STEPS: [Step; 12] = [
    Step::DeployNew,
    Step::DeployByCanary,
    Step::DeployAgain,
    Step::RequestMigrations,
    Step::DeployIncompatible,
    Step::DeployWithFailingFile,
    Step::RollBack,
    Step::Restart,
    Step::Kill,
    Step::Dump,
    Step::RestoreDump,
    Step::Adopt,
];

/// Number of pending files that the status names.
const NAMED_MAX: usize = 5;

struct Operator {
    app: Application,
    /// The number of files in the folder, and the number of those that the database should have.
    files: u64,
    applied: u64,
    dumped: u64,
    /// The most files that the database has ever had.
    applied_max: u64,
    /// True if files have been pending ever since a refusal or a rollback.
    follows_refusal: bool,
    /// The files of the accepted components, the current one last.
    components: Vec<String>,
    builds: u32,
}

impl Operator {
    fn new(app: Application) -> Self {
        let mut operator = Self {
            components: vec![app.files.path("first/price")],
            app,
            files: 1,
            applied: 1,
            dumped: 1,
            applied_max: 1,
            follows_refusal: false,
            builds: 0,
        };
        operator.take(Step::DeployNew);
        operator.take(Step::Dump);
        operator
    }

    fn take(&mut self, step: Step) {
        let current = self.components.last().expect("one serves").clone();
        match step {
            Step::DeployNew => self.deploy_new(),
            Step::DeployByCanary => {
                let file = self.build();
                canary(&self.app.home, &["start", "price", &file]).ok();
                canary(&self.app.home, &["promote", "price"]).ok();
                self.components.push(file);
                self.applied = self.files;
            }
            Step::DeployAgain => {
                self.deploy(&current, &[]).ok();
                if !self.follows_refusal && self.applied == self.applied_max {
                    self.applied = self.files;
                }
            }
            Step::RequestMigrations => {
                self.deploy(&current, &["--migrate"]).ok();
                self.applied = self.files;
            }
            Step::DeployIncompatible => {
                self.deploy(&self.app.files.path("signed"), &[]).failed(1);
                self.follows_refusal = true;
            }
            Step::DeployWithFailingFile => {
                self.app.write_migration(self.files + 1, "DROP TABLE missing;");
                let file = self.build();
                self.deploy(&file, &[]).failed(1);
                self.applied = self.files;
                self.add_file();
                self.follows_refusal = true;
            }
            Step::RollBack => {
                self.components.rotate_right(1);
                self.follows_refusal = true;
                self.deploy(self.components.last().expect("there are two"), &[])
                    .ok();
            }
            Step::Restart => {
                self.app.home.interrupt();
                self.app.home.restart();
            }
            Step::Kill => self.app.crash(),
            Step::Dump => {
                self.by_hand(
                    "DROP TABLE IF EXISTS dumped_rows; CREATE TABLE dumped_rows AS SELECT * FROM applied;
                     DROP TABLE IF EXISTS dumped_history; CREATE TABLE dumped_history AS SELECT * FROM _sqlx_migrations",
                );
                self.dumped = self.applied;
            }
            Step::RestoreDump => {
                self.app.home.interrupt();
                self.by_hand(
                    "DELETE FROM applied; INSERT INTO applied SELECT * FROM dumped_rows;
                     DELETE FROM _sqlx_migrations; INSERT INTO _sqlx_migrations SELECT * FROM dumped_history",
                );
                self.app.home.restart();
                self.applied = self.dumped;
            }
            Step::Adopt => self.adopt(),
        }
        self.applied_max = self.applied_max.max(self.applied);
        self.follows_refusal &= self.applied < self.files;
    }

    fn deploy_new(&mut self) {
        let file = self.build();
        self.deploy(&file, &[]).ok();
        self.components.push(file);
        self.applied = self.files;
    }

    /// Makes the database one that another tool has migrated, and takes it over.
    fn adopt(&mut self) {
        self.by_hand("DROP TABLE _sqlx_migrations");
        self.app.crash();
        let file = self.build();
        let refusal = self.deploy(&file, &[]).failed(1).stderr;
        assert!(refusal.contains("no record of migrations"), "{refusal}");
        self.check();

        let path = self.app.home.rules_file();
        let rules = fs::read_to_string(&path).expect("the node has its configuration");
        let baseline = format!("[database.app]\nbaseline = '{}.sql'", self.applied);
        fs::write(&path, rules.replace("[database.app]", &baseline)).expect("it is writable");
        self.deploy_new();
        fs::write(&path, rules).expect("it is writable");
    }

    fn add_file(&mut self) {
        self.files += 1;
        self.app.write_migration(self.files, "");
    }

    /// Returns the path of a component that the node has never seen.
    fn build(&mut self) -> String {
        self.builds += 1;
        let mut component = fs::read(self.app.files.path("three")).expect("the file was built");
        let section = CustomSection {
            name: "build".into(),
            data: self.builds.to_string().into_bytes().into(),
        };
        section.append_to_component(&mut component);

        let path = self.app.files.path(&format!("build-{}", self.builds));
        fs::write(&path, component).expect("the folder is writable");
        path
    }

    fn deploy(&self, file: &str, options: &[&str]) -> CommandOutput {
        let url = self.app.home.url();
        cleave(&[&["deploy", file, "--name", "price", "--server", &url], options].concat())
    }

    fn by_hand(&self, statements: &str) {
        let file = self
            .app
            .home
            .data()
            .join("databases/app.db")
            .display()
            .to_string();
        assert!(
            run_by_hand(self.app.url.as_ref().unwrap_or(&file), statements),
            "{statements}"
        );
    }

    fn check(&self) {
        assert_eq!(self.app.applied(), Vec::from_iter(1..=self.applied));
    }

    fn check_status(&self) {
        let status = self.app.status();
        let named = status
            .split('`')
            .filter_map(|part| part.strip_suffix(".sql")?.parse().ok());
        let mut pending = self.applied + 1..=self.files;
        let first = BTreeSet::from_iter(pending.by_ref().take(NAMED_MAX));
        assert_eq!(BTreeSet::<u64>::from_iter(named), first, "{status}");
        let more = pending.count();
        assert_eq!(
            status.contains(&format!(" and {more} more ")),
            more > 0,
            "{status}"
        );
        assert!(!status.contains("accept-loss"), "{status}");
    }
}

fn check_sequence(app: Application) {
    let mut random = StdRng::seed_from_u64(test_seed::seed().into());
    let mut steps = STEPS.repeat(ROUNDS);
    steps.shuffle(&mut random);

    let mut operator = Operator::new(app);
    for step in steps {
        if random.random_bool(0.5) {
            operator.add_file();
        }
        eprintln!("{step:?} with {} of {} files", operator.applied, operator.files);
        operator.take(step);
        operator.check();
        operator.check_status();
    }
}

#[test]
#[ignore = "needs components"]
fn no_file_runs_twice_and_no_start_changes_the_tables_of_sqlite() {
    check_sequence(Application::start(None));
}

#[test]
#[ignore = "needs postgres"]
fn no_file_runs_twice_and_no_start_changes_the_tables_of_postgres() {
    let server = servers::postgres(&[]);
    check_sequence(Application::start(Some(server.url())));
}
