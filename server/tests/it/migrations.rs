//! Deployments with migrations: all checks, then the migrations, then the switch.

use std::path::PathBuf;

use cleave_common::splitmix64::mix;
use cleave_queue_engines::conformance::servers;
use http::Method;
use tempfile::TempDir;

use crate::canaries::{Files, ask, canary};
use crate::support::{CommandOutput, Home, Req, cleave};

const FIRST: &str = "CREATE TABLE applied (number bigint); INSERT INTO applied VALUES (1);";

/// The application of [`Files`], whose `price` has a database. `reader` shows which migrations have taken effect.
struct Application {
    home: Home,
    files: Files,
    migrations: TempDir,
    open: &'static str,
}

impl Application {
    fn start(url: Option<String>) -> Self {
        Self::start_with(url, "")
    }

    /// `more` begins with further keys of `price`.
    fn start_with(url: Option<String>, more: &str) -> Self {
        let files = Files::new();
        let migrations = tempfile::tempdir().expect("there is a temporary folder");
        std::fs::write(migrations.path().join("1.sql"), FIRST).expect("the folder is writable");
        let server =
            (url.as_ref()).map_or_else(String::new, |url| format!("url = {url:?}\nprivileged = true"));
        let rules = format!(
            "[database.app]\nmigrations = {:?}\n{server}\n[handler.price]\ndatabases = [\"app\"]\n{more}\n\
             [handler.reader]\ndatabases = [\"app\"]\n",
            migrations.path()
        );
        let home = files.home().copies("guests/sql-client", &["reader"]);
        Self {
            home: home.more_rules(&rules).start(),
            files,
            migrations,
            open: if url.is_some() { "postgres app" } else { "sqlite app" },
        }
    }

    /// Writes a migration that inserts its number, and then runs `rest`.
    fn write_migration(&self, number: u64, rest: &str) -> PathBuf {
        let path = self.migrations.path().join(format!("{number}.sql"));
        let text = format!("BEGIN; INSERT INTO applied VALUES ({number}); {rest} COMMIT;");
        std::fs::write(&path, text).expect("the folder is writable");
        path
    }

    /// Returns the numbers that migrations have inserted.
    fn applied(&self) -> Vec<u64> {
        let lines = format!("{}\nSELECT number FROM applied ORDER BY 1", self.open);
        let request = Req::new(Method::POST, "/~reader/").body("text/plain", lines);
        let text = self.home.ingress.send(request).text();
        let numbers = text.split('(').skip(1);
        let numbers = numbers.map(|rest| rest.split(')').next()?.parse().ok());
        numbers.collect::<Option<_>>().expect(&text)
    }

    fn deploy(&self, file: &str) -> bool {
        self.run_deploy(file).code == Some(0)
    }

    fn run_deploy(&self, file: &str) -> CommandOutput {
        let file = self.files.path(file);
        cleave(&["deploy", &file, "--name", "price", "--server", &self.home.url()])
    }

    fn rename_migration(&self, from: &str, to: &str) {
        let folder = self.migrations.path();
        std::fs::rename(folder.join(from), folder.join(to)).expect("the file was written");
    }

    fn status(&self) -> String {
        cleave(&["status", "--server", &self.home.url()]).ok().stdout
    }

    fn crash(&mut self) {
        self.home.kill();
        self.home.restart();
    }

    /// Runs `backup` or `restore` on the data directory.
    fn archive(&self, command: &str) {
        let data = self.home.data().display().to_string();
        cleave(&[command, &format!("{data}.tar.gz"), "--data", &data, "--force"]).ok();
    }

    fn start_canary(&self, file: &str) -> bool {
        canary(&self.home, &["start", "price", &self.files.path(file)]).code == Some(0)
    }

    /// Replaces the file of `price` in the handlers directory.
    fn copy(&self, file: &str) {
        let component = std::fs::read(self.files.path(file)).expect("the file was built");
        cleave_common::atomic_file::write(&self.home.folder().join("price.wasm"), &component)
            .expect("the folder is writable");
    }
}

/// Runs good and bad deployments and canaries, restarts and kills in a random order.
fn check_sequence(mut app: Application) {
    let versions = [("first/price", 1), ("two", 2), ("three", 3)];
    let mut serving = 0;
    let mut applied = vec![1];
    let mut kinds = std::collections::BTreeSet::new();
    for number in 2..26 {
        let random = mix(number);
        let is_canary = random.is_multiple_of(2);
        let fault = random / 2 % 3;
        kinds.insert((is_canary, fault));
        let next = (serving + 1) % versions.len();
        let migration = app.write_migration(number, if fault == 1 { "DROP TABLE missing;" } else { "" });
        let file = if fault == 2 { "signed" } else { versions[next].0 };
        let is_accepted = if is_canary { app.start_canary(file) } else { app.deploy(file) };
        assert_eq!(is_accepted, fault == 0, "step {number}");
        if is_accepted {
            if is_canary {
                canary(&app.home, &["promote", "price"]).ok();
            }
            serving = next;
            applied.push(number);
        }
        assert_eq!(app.applied(), applied, "step {number}");
        match random / 6 % 3 {
            0 => drop(app.home.kill()),
            1 => drop(app.home.interrupt()),
            _ => {}
        }
        if random / 6 % 3 < 2 {
            app.home.restart();
            let status = app.status();
            assert_eq!(
                status.contains("migration app:"),
                fault != 0,
                "step {number}: {status}"
            );
        }
        assert_eq!(ask(&app.home, 1), versions[serving].1, "step {number}");
        assert_eq!(app.applied(), applied, "step {number}");
        if fault != 0 {
            std::fs::remove_file(&migration).expect("the file was written");
            assert!(app.deploy(versions[serving].0), "step {number}");
            assert!(
                app.home
                    .handlers()
                    .iter()
                    .all(|handler| handler.refused.is_none())
            );
        }
    }
    assert_eq!(kinds.len(), 6, "the sequence has each kind of step");
}

#[test]
#[ignore = "needs components"]
fn each_migration_takes_effect_once_and_the_accepted_version_serves_with_sqlite() {
    check_sequence(Application::start(None));
}

#[test]
#[ignore = "needs postgres"]
fn each_migration_takes_effect_once_and_the_accepted_version_serves_with_postgres() {
    let server = servers::postgres(&[]);
    check_sequence(Application::start(Some(server.url())));
}

#[test]
#[ignore = "needs components"]
fn copied_file_migrates_only_when_it_fits_its_callers() {
    let app = Application::start(None);
    let failing = app.write_migration(2, "DROP TABLE missing;");
    app.copy("two");
    app.home.wait_logged("`2.sql` of the database `app` has failed");
    assert_eq!((ask(&app.home, 1), app.applied()), (1, vec![1]));

    std::fs::remove_file(failing).unwrap();
    app.write_migration(3, "");
    let first = app.home.wait_serving("price").version;
    app.copy("signed");
    app.home.wait_logged("cannot replace the running version");
    assert_eq!((ask(&app.home, 1), app.applied()), (1, vec![1]));

    cleave(&["handler", "rm", "front", "--server", &app.home.url()]).ok();
    app.home
        .wait_handler("price", "the waiting version", |price| price.version != first);
    assert_eq!(app.applied(), [1, 3]);
}

#[test]
#[ignore = "needs components"]
fn deployment_of_the_active_version_migrates_only_before_it_answers() {
    check_migrates_only_before_answer(&Application::start(None));
}

#[test]
#[ignore = "needs components"]
fn first_deployment_migrates_only_before_it_answers() {
    let app = Application::start(None);
    for handler in ["front", "price"] {
        cleave(&["handler", "rm", handler, "--server", &app.home.url()]).ok();
    }
    check_migrates_only_before_answer(&app);
}

fn check_migrates_only_before_answer(app: &Application) {
    app.write_migration(2, "");
    assert!(app.deploy("first/price"));
    assert!(!app.status().contains("migration app:"));
    app.write_migration(3, "");
    // On a busy machine, the uploaded file is reported late. Closing it reports it once more.
    let folder = app.home.folder();
    drop(
        std::fs::File::options()
            .append(true)
            .open(folder.join("price.wasm"))
            .expect("the file was uploaded"),
    );
    // Files are reported in order, so a later one shows that it was loaded.
    std::fs::copy(folder.join("reader.wasm"), folder.join("later.wasm")).expect("the folder is writable");
    app.home.wait_serving("later");
    assert_eq!(app.applied(), [1, 2]);
}

#[test]
#[ignore = "needs components"]
fn restore_applies_no_later_file_and_status_names_the_command_that_does() {
    for has_record in [true, false] {
        let mut app = Application::start(None);
        app.home.interrupt();
        if !has_record {
            // As in the backups of earlier releases.
            for file in ["migrations.json", "identity/stores.json"] {
                std::fs::remove_file(app.home.data().join(file)).unwrap();
            }
        }
        app.archive("backup");
        app.home.restart();
        app.write_migration(2, "");
        assert!(app.deploy("three"));
        app.home.kill();
        app.archive("restore");
        assert_eq!(app.home.data().join("migrations.json").exists(), has_record);
        app.home.restart();
        assert_eq!((ask(&app.home, 1), app.applied()), (1, vec![1]));

        let status = app.status();
        assert!(!status.contains("accept-loss"), "{status}");
        assert!(status.contains("`2.sql` is pending"), "{status}");
        let file = status
            .split('`')
            .find_map(|part| part.strip_prefix("cleave deploy "));
        cleave(&["deploy", file.unwrap(), "--server", &app.home.url()]).ok();
        assert_eq!((ask(&app.home, 1), app.applied()), (1, vec![1, 2]));
        assert!(!app.status().contains("migration app:"));
    }
}

#[test]
#[ignore = "needs components"]
fn start_applies_new_files_only_for_a_new_component() {
    let assets = tempfile::tempdir().unwrap();
    let mut app = Application::start_with(None, &format!("files = {{ '/assets' = {:?} }}", assets.path()));
    app.write_migration(2, "");
    std::fs::write(assets.path().join("logo.svg"), "new").unwrap();
    app.home.kill();
    std::fs::remove_dir_all(app.home.data().join("databases")).unwrap();
    app.home.restart();
    assert_eq!(app.applied(), [1]);
    cleave(&["accept-loss", "database.app", "--server", &app.home.url()]).ok();

    app.home.kill();
    app.copy("three");
    app.home.restart();
    assert_eq!((ask(&app.home, 1), app.applied()), (3, vec![1, 2]));
}

#[test]
#[ignore = "needs components"]
fn record_of_an_earlier_release_tells_a_start_from_a_deployment() {
    let mut app = Application::start(None);
    app.write_migration(2, "");
    let first = blake3::hash(&std::fs::read(app.files.path("first/price")).unwrap());
    for (file, applied) in [("first/price", vec![1]), ("three", vec![1, 2])] {
        app.home.kill();
        let data = app.home.data();
        std::fs::remove_file(data.join("migrations.json")).unwrap();
        std::fs::create_dir(data.join("migrated")).unwrap();
        std::fs::write(data.join("migrated/price"), first.to_string()).unwrap();
        app.copy(file);
        app.home.restart();
        assert_eq!(app.applied(), applied);
    }
}

#[test]
#[ignore = "needs components"]
fn files_of_a_refused_version_wait_for_its_handler() {
    let mut app = Application::start(None);
    app.write_migration(2, "");
    app.copy("signed");
    app.home.wait_logged("cannot replace the running version");
    app.copy("first/price");
    app.home
        .wait_handler("price", "its former file", |price| price.refused.is_none());

    let reader = app.home.folder().join("reader.wasm").display().to_string();
    let deploy_reader = || cleave(&["deploy", &reader, "--server", &app.home.url()]);
    assert!(deploy_reader().ok().stderr.contains("`2.sql` waits for `price`"));
    app.write_migration(3, "");
    assert!(deploy_reader().stderr.contains("follows `2.sql`"));
    assert_eq!(app.applied(), [1]);

    app.copy("signed");
    app.crash();
    app.home.wait_serving("price");
    assert_eq!(app.applied(), [1]);

    app.home.kill();
    app.copy("first/price");
    app.home.restart();
    assert_eq!(app.applied(), [1]);
    assert!(app.deploy("three"));
    assert_eq!((ask(&app.home, 1), app.applied()), (3, vec![1, 2, 3]));
}

#[test]
#[ignore = "needs components"]
fn going_back_applies_no_file_of_a_refused_version() {
    let mut app = Application::start(None);
    app.archive("backup");
    assert!(app.deploy("three"));
    app.write_migration(2, "");
    assert!(!app.deploy("signed"));
    assert!(app.deploy("three") && app.deploy("first/price"));
    assert_eq!(app.applied(), [1]);

    app.home.kill();
    app.archive("restore");
    app.home.restart();
    assert!(app.deploy("first/price") && app.deploy("three"));
    assert_eq!(app.applied(), [1]);

    app.write_migration(2, "/* fits the former version */");
    assert!(app.deploy("three"));
    assert_eq!(app.applied(), [1, 2]);
}

#[test]
#[ignore = "needs components"]
fn refusal_at_a_start_holds_files_against_other_handlers() {
    let mut app = Application::start(None);
    let reader = app.home.folder().join("reader.wasm");
    app.home.kill();
    app.write_migration(2, "");
    cleave_common::atomic_file::write(&reader, b"damaged").unwrap();
    app.copy("three");
    app.home.restart();
    assert_eq!(ask(&app.home, 1), 3);

    app.home.install_component("reader", "guests/sql-client");
    app.home.wait_serving("reader");
    assert!(!app.deploy("two"), "a new version may need the file");
    assert_eq!(app.applied(), [1]);
}

#[test]
#[ignore = "needs components"]
fn handler_that_an_earlier_release_rejected_migrates_when_it_is_corrected() {
    let mut app = Application::start(None);
    app.home.kill();
    std::fs::remove_file(app.home.data().join("migrations.json")).unwrap();
    cleave_common::atomic_file::write(&app.home.folder().join("price.wasm"), b"damaged").unwrap();
    app.home.restart();
    app.write_migration(2, "");
    app.copy("three");
    app.home.wait_serving("price");
    assert_eq!(app.applied(), [1, 2]);
}

#[test]
#[ignore = "needs components"]
fn new_database_gets_what_was_accepted_during_a_canary() {
    let mut app = Application::start(None);
    assert!(app.start_canary("three"));
    app.write_migration(2, "");
    let reader = app.home.folder().join("reader.wasm").display().to_string();
    cleave(&["deploy", &reader, "--server", &app.home.url()]).ok();
    canary(&app.home, &["promote", "price"]).ok();

    app.home.kill();
    std::fs::remove_dir_all(app.home.data().join("databases")).unwrap();
    app.home.restart();
    assert_eq!(app.applied(), [1, 2]);
}

#[test]
#[ignore = "needs components"]
fn promotion_applies_no_file_that_came_after_its_canary() {
    let mut app = Application::start(None);
    app.write_migration(2, "");
    assert!(app.start_canary("three"));
    assert!(!app.status().contains("migration app:"));
    app.write_migration(3, "");
    canary(&app.home, &["promote", "price"]).ok();
    app.crash();
    assert_eq!((ask(&app.home, 1), app.applied()), (3, vec![1, 2]));
}

#[test]
#[ignore = "needs postgres"]
fn standby_knows_the_accepted_and_the_refused_migrations() {
    let server = servers::postgres(&[]);
    let mut app = Application::start_with(Some(server.url()), &crate::failover::store(&server));
    let rules = std::fs::read_to_string(app.home.rules_file()).unwrap();
    let mut standby = Home::with(&[]).rules(&rules).stand_by();
    standby.wait_logged("standing by");
    app.write_migration(2, "");
    assert!(!app.deploy("signed"));
    // A deployment answers when the cluster has all files.
    cleave(&[
        "deploy",
        &app.files.path("first/rates"),
        "--server",
        &app.home.url(),
    ])
    .ok();

    app.home.interrupt();
    standby.wait_until_home();
    std::mem::swap(&mut app.home, &mut standby);
    app.home.wait_serving("reader");
    app.home.wait_serving("price");
    assert_eq!(app.applied(), [1]);
    assert_eq!(crate::lost_stores::lost(&app.home), [""; 0]);
    assert!(app.status().contains("a version of `price` was refused"));
}

#[test]
#[ignore = "needs components"]
fn all_databases_are_checked_first_and_a_failure_names_the_applied_files() {
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str| folder.path().join(name);
    std::fs::write(file("1.sql"), FIRST).unwrap();
    let mut app = Application::start(None);
    let rules = std::fs::read_to_string(app.home.rules_file()).unwrap();
    let rules = rules.replace("[\"app\"]", "['app', 'other']");
    let rules = format!("{rules}\n[database.other]\nmigrations = {:?}", folder.path());
    std::fs::write(app.home.rules_file(), rules).unwrap();
    app.crash();

    app.write_migration(2, "");
    std::fs::rename(file("1.sql"), file("9.sql")).unwrap();
    assert!(app.run_deploy("three").failed(1).stderr.contains("renumbered"));
    assert_eq!(app.applied(), [1]);

    std::fs::rename(file("9.sql"), file("1.sql")).unwrap();
    std::fs::write(file("3.sql"), "SELECT 1").unwrap();
    std::fs::write(file("4.sql"), "DROP TABLE missing").unwrap();
    let error = app.run_deploy("three").failed(1).stderr;
    let changes = "applied `2.sql` to the database `app`, and `3.sql` to the database `other`";
    assert!(error.contains(changes), "{error}");
}

#[test]
#[ignore = "needs components"]
fn status_knows_renumbered_files() {
    let app = Application::start(None);
    app.rename_migration("1.sql", "9.sql");
    let status = app.status();
    assert!(
        status.contains("renumbered") && !status.contains("pending"),
        "{status}"
    );
    app.rename_migration("9.sql", "1.sql");

    app.write_migration(2, "");
    assert!(!app.deploy("signed"));
    app.rename_migration("2.sql", "3.sql");
    assert!(app.status().contains("a version of `price` was refused"));
    assert!(
        app.run_deploy("first/price")
            .ok()
            .stderr
            .contains("`3.sql` waits")
    );
    assert_eq!(app.applied(), [1]);
}

#[test]
#[ignore = "needs components"]
fn refusal_holds_the_files_of_an_invalid_folder() {
    let app = Application::start(None);
    for (number, invalid) in [(2, "1_same_number.sql"), (3, "no_number.sql")] {
        let name = format!("{number}.sql");
        app.write_migration(number, "");
        app.rename_migration(&name, invalid);
        assert!(!app.deploy("three"));
        app.rename_migration(invalid, &name);
        assert!(app.deploy("first/price"));
        assert_eq!(app.applied(), [1]);
    }
    assert!(app.deploy("three"));
    assert_eq!(app.applied(), [1, 2, 3]);
}

#[test]
#[ignore = "needs postgres"]
fn files_of_a_database_that_does_not_answer_are_not_known() {
    let mut server = servers::postgres(&[]);
    let app = Application::start(Some(server.url()));
    app.write_migration(2, "");
    app.write_migration(3, "DROP TABLE missing;");
    assert!(!app.deploy("three"));
    server.kill();
    let error = app.run_deploy("signed").failed(1).stderr;
    assert!(
        error.contains("not known whether the database has `2.sql`"),
        "{error}"
    );
}

#[test]
#[ignore = "needs components"]
fn exchanged_database_is_migrated_only_after_its_loss_is_accepted() {
    let mut app = Application::start(None);
    app.home.interrupt();
    let file = app.home.data().join("databases/app.db");
    for end in ["", "-wal", "-shm"] {
        let _ = std::fs::remove_file(format!("{}{end}", file.display()));
    }
    std::fs::copy(app.home.data().join("logs.db"), &file).unwrap();

    app.home.restart();
    let is_migrated = || {
        let lines = format!("{}\nSELECT 'has ' || count(*) FROM applied", app.open);
        let request = Req::new(Method::POST, "/~reader/").body("text/plain", lines);
        app.home.ingress.send(request).text().contains("has 1")
    };
    assert!(app.run_deploy("two").stderr.contains("accept-loss database.app"));
    assert!(!is_migrated());

    cleave(&["accept-loss", "database.app", "--server", &app.home.url()]).ok();
    crate::support::wait_for("the migrations", || {
        is_migrated().then_some(()).ok_or_else(String::new)
    });
}

#[test]
#[ignore = "needs components"]
fn pending_files_wait_while_the_record_of_refusals_is_lost() {
    let mut app = Application::start(None);
    app.write_migration(2, "");
    assert!(!app.deploy("signed"));
    app.home.interrupt();
    std::fs::remove_file(app.home.data().join("migrations.json")).unwrap();

    app.home.restart();
    assert!(
        app.run_deploy("first/price")
            .stderr
            .contains("accept-loss migrations.json")
    );
    assert_eq!(app.applied(), [1]);
}
