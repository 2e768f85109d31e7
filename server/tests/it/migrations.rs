//! Deployments with migrations: all checks, then the migrations, then the switch.

mod sequences;

use std::path::PathBuf;

use cleave_queue_engines::conformance::servers;
use http::Method;
use sqlx::{AssertSqlSafe, Connection as _, Executor as _, PgConnection, SqliteConnection};
use tempfile::TempDir;

use crate::canaries::{Files, ask, canary};
use crate::support::{CommandOutput, Home, Req, cleave};

const FIRST: &str = "CREATE TABLE applied (number bigint); INSERT INTO applied VALUES (1);";

/// Runs statements as an operator would, in a Postgres server or a SQLite file. Returns true if they succeed.
pub(crate) fn run_by_hand(address: &str, statements: &str) -> bool {
    let statements = AssertSqlSafe(statements.to_owned());
    let run = async {
        if address.starts_with("postgres") {
            let mut connection = PgConnection::connect(address).await.expect("the server runs");
            connection.execute(statements).await.is_ok()
        } else {
            let mut connection = SqliteConnection::connect(address).await.expect("the file exists");
            let is_done = connection.execute(statements).await.is_ok();
            connection.close().await.expect("the file can be closed");
            is_done
        }
    };
    tokio::runtime::Runtime::new().expect("a runtime").block_on(run)
}

/// The application of [`Files`], whose `price` has a database. `reader` shows which migrations have taken effect.
struct Application {
    home: Home,
    files: Files,
    migrations: TempDir,
    /// The Postgres server, if the database is no file.
    url: Option<String>,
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
            url,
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
        let system = if self.url.is_some() { "postgres" } else { "sqlite" };
        let lines = format!("{system} app\nSELECT number FROM applied ORDER BY 1");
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

    /// Runs the deployment that `cleave status` advises, and returns its output.
    fn run_advised_deployment(&self) -> String {
        let status = self.status();
        let command = status
            .split('`')
            .find_map(|part| part.strip_prefix("cleave deploy "));
        let url = self.home.url();
        let words = ["deploy", "--server", &url]
            .into_iter()
            .chain(command.expect(&status).split(' '));
        cleave(&Vec::from_iter(words)).ok().stdout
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
        app.home.restart();
        assert_eq!((ask(&app.home, 1), app.applied()), (1, vec![1]));

        let status = app.status();
        assert!(!status.contains("accept-loss"), "{status}");
        assert!(status.contains("`2.sql` is pending"), "{status}");
        assert!(app.deploy("first/price") && app.deploy("three") && app.deploy("first/price"));
        assert_eq!(app.applied(), [1], "it may be a rollback");
        app.run_advised_deployment();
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
    assert!(app.status().contains("`1.sql`, `2.sql` are pending"));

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
fn copied_file_that_was_refused_migrates_at_no_start() {
    let mut app = Application::start(None);
    app.write_migration(2, "");
    app.copy("signed");
    app.home.wait_logged("cannot replace the running version");
    app.crash();
    app.home.wait_serving("price");
    assert_eq!(app.applied(), [1]);

    app.home.kill();
    app.copy("first/price");
    app.home.restart();
    assert_eq!(app.applied(), [1]);
    assert!(app.deploy("three"));
    assert_eq!((ask(&app.home, 1), app.applied()), (3, vec![1, 2]));
}

#[test]
#[ignore = "needs components"]
fn version_before_a_failed_migration_serves_after_a_start_and_a_restore() {
    let mut app = Application::start(None);
    app.write_migration(2, "DROP TABLE missing;");
    app.copy("three");
    app.home.wait_logged("`price.wasm` is rejected");
    app.archive("backup");
    app.write_migration(2, "");

    app.crash();
    assert_eq!((ask(&app.home, 1), app.applied()), (1, vec![1]));
    app.run_advised_deployment();
    assert_eq!((ask(&app.home, 1), app.applied()), (1, vec![1, 2]));

    app.home.kill();
    app.archive("restore");
    app.home.restart();
    assert_eq!((ask(&app.home, 1), app.applied()), (1, vec![1]));
}

#[test]
#[ignore = "needs components"]
fn current_component_applies_nothing_after_a_stopped_node_went_back() {
    for is_restored in [false, true] {
        let mut app = Application::start(None);
        app.archive("backup");
        assert!(app.deploy("three"));
        app.write_migration(2, "");
        app.home.kill();
        if is_restored {
            std::fs::remove_file(app.home.data().join("migrations.json")).unwrap();
            app.archive("restore");
        } else {
            app.copy("first/price");
        }

        app.home.restart();
        assert!(app.deploy("first/price"));
        assert_eq!(app.applied(), [1]);
    }
}

#[test]
#[ignore = "needs components"]
fn start_with_a_new_baseline_only_lists_the_files() {
    let mut app = Application::start(None);
    app.home.interrupt();
    // As if another tool had migrated the database so far.
    let database = app.home.data().join("databases/app.db").display().to_string();
    assert!(run_by_hand(&database, "DROP TABLE _sqlx_migrations"));
    std::fs::remove_file(app.home.data().join("migrations.json")).unwrap();
    let rules = std::fs::read_to_string(app.home.rules_file()).unwrap();
    std::fs::write(
        app.home.rules_file(),
        rules.replace("[database.app]", "[database.app]\nbaseline = '1.sql'"),
    )
    .unwrap();
    app.write_migration(2, "");

    app.home.restart();
    assert_eq!(app.applied(), [1]);
    app.run_advised_deployment();
    assert_eq!(app.applied(), [1, 2]);
}

#[test]
#[ignore = "needs components"]
fn going_back_after_a_refusal_names_the_files_and_applies_them_only_on_request() {
    let app = Application::start(None);
    app.write_migration(2, "");
    assert!(!app.deploy("signed"));
    let reader = app.home.folder().join("reader.wasm").display().to_string();
    cleave(&["deploy", &reader, "--server", &app.home.url()]).ok();
    let said = app.run_deploy("first/price").ok().stderr;
    assert!(said.contains("pending: 2.sql; add --migrate"), "{said}");
    assert_eq!(app.applied(), [1]);

    let said = app.run_advised_deployment();
    assert!(said.starts_with("applied the migration 2.sql\n"), "{said}");
    assert_eq!(app.applied(), [1, 2]);
}

#[test]
#[ignore = "needs components"]
fn failure_ends_with_the_removal_of_its_file() {
    let app = Application::start(None);
    let file = app.write_migration(2, "DROP TABLE missing;");
    assert!(!app.deploy("three"));
    assert!(app.status().contains("has failed"));

    std::fs::remove_file(file).unwrap();
    let status = app.status();
    assert!(!status.contains("migration app:"), "{status}");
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
    assert!(app.status().contains("after a refusal"));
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
}

#[test]
#[ignore = "needs components"]
fn going_back_after_a_refusal_for_an_invalid_folder_applies_nothing() {
    let app = Application::start(None);
    app.write_migration(2, "");
    app.rename_migration("2.sql", "no_number.sql");
    assert!(!app.deploy("three"));
    app.rename_migration("no_number.sql", "2.sql");
    assert!(app.deploy("first/price"));
    assert_eq!(app.applied(), [1]);
    assert!(app.deploy("three"));
    assert_eq!(app.applied(), [1, 2]);
}

#[test]
#[ignore = "needs postgres"]
fn start_leaves_an_emptied_server_to_the_dump() {
    let mut server = servers::postgres(&[]);
    let mut app = Application::start(Some(server.url()));
    app.home.interrupt();
    server.kill();
    server.restart_empty();

    app.home.restart();
    assert_eq!(crate::lost_stores::lost(&app.home), ["database.app"]);
    assert!(app.deploy("first/price"));
    let dump = "CREATE TABLE applied (number bigint); CREATE TABLE _sqlx_migrations (); CREATE TABLE _cleave_store ()";
    assert!(run_by_hand(&server.url(), dump), "none of its tables exists");
}

#[test]
#[ignore = "needs postgres"]
fn statement_that_needs_no_transaction_names_the_line_for_that() {
    let server = servers::postgres(&[]);
    let app = Application::start(Some(server.url()));
    app.write_migration(2, "CREATE INDEX CONCURRENTLY a ON applied (number);");
    let error = app.run_deploy("three").failed(1).stderr;
    assert!(error.contains("`-- no-transaction`"), "{error}");
}
