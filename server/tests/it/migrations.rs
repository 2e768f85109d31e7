//! Deployments with migrations: all checks, then the migrations, then the switch.

use std::path::PathBuf;

use common::splitmix64::mix;
use http::Method;
use messaging::conformance::servers;
use tempfile::TempDir;

use crate::canaries::{Files, ask, canary};
use crate::support::{Home, Req, cleave};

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
        let files = Files::new();
        let migrations = tempfile::tempdir().expect("there is a temporary folder");
        std::fs::write(migrations.path().join("1.sql"), FIRST).expect("the folder is writable");
        let server =
            (url.as_ref()).map_or_else(String::new, |url| format!("url = {url:?}\nprivileged = true"));
        let rules = format!(
            "[database.app]\nmigrations = {:?}\n{server}\n[handler.price]\ndatabases = [\"app\"]\n\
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
        let file = self.files.path(file);
        let output = cleave(&["deploy", &file, "--name", "price", "--server", &self.home.url()]);
        output.code == Some(0)
    }

    fn start_canary(&self, file: &str) -> bool {
        canary(&self.home, &["start", "price", &self.files.path(file)]).code == Some(0)
    }

    /// Replaces the file of `price` in the handlers directory.
    fn copy(&self, file: &str) {
        let component = std::fs::read(self.files.path(file)).expect("the file was built");
        cleave_core::atomic_file::write(&self.home.folder().join("price.wasm"), &component)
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
        // A start applies the files that it finds, so only one that fails can stay.
        if fault == 2 {
            std::fs::remove_file(&migration).expect("the file was written");
        }
        match random / 6 % 3 {
            0 => drop(app.home.kill()),
            1 => drop(app.home.interrupt()),
            _ => {}
        }
        if random / 6 % 3 < 2 {
            app.home.restart();
            let status = cleave(&["status", "--server", &app.home.url()]).ok().stdout;
            assert_eq!(
                status.contains("migration app:"),
                fault == 1,
                "step {number}: {status}"
            );
        }
        assert_eq!(ask(&app.home, 1), versions[serving].1, "step {number}");
        assert_eq!(app.applied(), applied, "step {number}");
        if fault == 1 {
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
fn deployment_of_the_active_version_migrates_only_before_it_answers() {
    let app = Application::start(None);
    app.write_migration(2, "");
    assert!(app.deploy("first/price"));
    app.write_migration(3, "");
    // On a busy machine, the uploaded file is reported late. Closing it reports it once more.
    let folder = app.home.folder();
    drop(
        std::fs::File::options()
            .append(true)
            .open(folder.join("price.wasm"))
            .unwrap(),
    );
    // Files are reported in order, so a later one shows that it was loaded.
    std::fs::copy(folder.join("reader.wasm"), folder.join("later.wasm")).unwrap();
    app.home.wait_serving("later");
    assert_eq!(app.applied(), [1, 2]);
}
