//! Random commands of an operator against a model, with a running consumer, on all five engines. Only selected messages
//! disappear, all others run once, and each key keeps its order.
//!
//! The consumer publishes each text to a topic, so the queue `archive` has the order of the attempts. Bodies that are no
//! text die. `CLEAVE_OPERATORS` sets the number of seeds.

use std::collections::{BTreeMap, BTreeSet};

use cleave_protocol::api::queues::{Message, MessageCount, QueueMove, Sent};
use cleave_queue_engines::conformance::servers;
use http::Method;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use crate::support::{Home, Req, cleave, wait_for};

const RULES: &str = r#"
[handler.message-relay]
topics = ["news"]

[queue]
durability = "process"

[queue.jobs]
handler = "message-relay"
tries = 1

[queue.archive]
topic = "news"
"#;
/// Order key of messages that wait for a day.
const DELAYED: &str = "delayed";
const KEYS: [Option<&str>; 4] = [None, Some("anna"), Some("bert"), Some(DELAYED)];

#[derive(Debug, Clone, Copy)]
enum Command {
    DeleteKey,
    DeleteDead,
    DeleteId,
    Purge,
    Retry,
    Pause,
    Resume,
    MoveBack,
    Restart,
    Settle,
    TryBackup,
}

/// A message that the queue must have, or that has run since the last check.
#[derive(Debug, Clone)]
struct Job {
    key: Option<&'static str>,
    dies: bool,
    /// Number of the `retry` that revived it, or 0. Dead messages hold up no others, so an order exists only within one.
    retry: u32,
}

impl Job {
    fn stays(&self) -> bool {
        self.dies || self.key == Some(DELAYED)
    }
}

struct Backup {
    folder: tempfile::TempDir,
    engine: String,
    jobs: BTreeMap<u64, Job>,
}

struct Operator {
    home: Home,
    random: StdRng,
    engine: String,
    /// The engine before the last move.
    former: Option<String>,
    /// By their numbers, which ascend in the order of sending.
    jobs: BTreeMap<u64, Job>,
    /// Messages that may have run before they were deleted.
    deleted: BTreeSet<u64>,
    sent: u64,
    retries: u32,
}

fn text_number(message: &Message) -> Option<u64> {
    message.arguments.as_ref()?.as_str()?.parse().ok()
}

/// A body that is no text has its number as its length.
fn number(message: &Message) -> u64 {
    text_number(message).unwrap_or(message.body_bytes / 3)
}

fn request(method: Method, path: &str, body: &Value) -> Req {
    Req::new(method, &format!("/api/v1/queues/{path}")).json(body)
}

impl Operator {
    #[track_caller]
    fn post<T: serde::de::DeserializeOwned>(&self, path: &str, body: &Value) -> T {
        self.home.api.send(request(Method::POST, path, body)).expect()
    }

    /// Returns the messages in a state, oldest first.
    fn list(&self, queue: &str, state: &str) -> Vec<Message> {
        let path = format!("/api/v1/queues/{queue}/messages?limit=200&state={state}");
        self.home.api.list_all(&path).into_iter().rev().collect()
    }

    /// Reads the states in the order in which messages pass them, so that none is missed.
    fn stored(&self) -> Vec<Message> {
        ["ready", "leased", "dead"]
            .map(|state| self.list("jobs", state))
            .concat()
    }

    fn send(&mut self) {
        for _ in 0..self.random.random_range(2..8) {
            self.sent += 1;
            let key = *KEYS.choose(&mut self.random).expect("there are keys");
            let dies = self.random.random_bool(0.3);
            let delay_ms = if key == Some(DELAYED) { 86_400_000 } else { 0 };
            let mut message = json!({"order_key": key, "delay_ms": delay_ms});
            if dies {
                message["base64"] = json!("////".repeat(self.sent as usize));
            } else {
                message["text"] = json!(self.sent.to_string());
            }

            self.post::<Sent>("jobs/messages", &message);
            self.jobs.insert(self.sent, Job { key, dies, retry: 0 });
        }
    }

    fn execute(&mut self, command: Command) {
        eprintln!("{command:?} in {}", self.engine);
        match command {
            Command::DeleteKey => {
                let key = *KEYS[1..].choose(&mut self.random).expect("there are keys");
                assert_eq!(
                    self.delete(&json!({"key": key}), |_, job| job.key == key),
                    BTreeSet::new()
                );
            }
            Command::DeleteDead => {
                let dead = self.list("jobs", "dead").iter().map(number).collect();
                let left = self.delete(&json!({"state": "dead"}), |_, job| {
                    job.dies && job.key != Some(DELAYED)
                });
                assert!(left.is_disjoint(&dead), "{left:?}");
            }
            Command::DeleteId => {
                // The message stays if it has got a new id meanwhile.
                if let Some(message) = self.stored().choose(&mut self.random) {
                    self.delete(&json!({"ids": [message.id]}), |own, _| own == number(message));
                }
            }
            Command::Purge => assert_eq!(self.delete(&json!({"all": true}), |_, _| true), BTreeSet::new()),
            Command::Retry => self.retry(),
            Command::Pause => self.pause(true),
            Command::Resume => self.pause(false),
            Command::MoveBack => self.move_to(self.former.clone().expect("the queue has moved")),
            Command::Restart => self.restart(),
            Command::Settle => self.settle(),
            Command::TryBackup => self.try_backup(),
        }

        let delayed = self.jobs.values().filter(|job| job.key == Some(DELAYED));
        let counted: MessageCount = self.post("jobs/messages/count", &json!({"key": DELAYED}));
        assert_eq!(counted.messages, delayed.count() as u64);
    }

    /// Deletes messages. Returns those that the selector may match, but that are still there.
    fn delete(&mut self, selector: &Value, may_match: impl Fn(u64, &Job) -> bool) -> BTreeSet<u64> {
        self.post::<MessageCount>("jobs/messages/delete", selector);
        let stored: BTreeSet<u64> = self.stored().iter().map(number).collect();

        let matching = self.jobs.iter().filter(|(number, job)| may_match(**number, job));
        let (left, gone): (BTreeSet<u64>, _) = matching
            .map(|(number, _)| *number)
            .partition(|number| stored.contains(number));
        self.jobs.retain(|number, _| !gone.contains(number));
        self.deleted.extend(gone);
        left
    }

    /// Repairs the dead messages and retries them. Those that a move takes away from the repair die again.
    fn retry(&mut self) {
        for dead in self.list("jobs", "dead") {
            let path = format!("jobs/messages/{}", dead.id);
            self.home.api.send(request(
                Method::PATCH,
                &path,
                &json!({"text": number(&dead).to_string()}),
            ));
        }

        self.retries += 1;
        for repaired in self.list("jobs", "dead").iter().filter_map(text_number) {
            let job = self
                .jobs
                .get_mut(&repaired)
                .expect("a deleted message stays deleted");
            assert!(job.dies, "{repaired} died without a reason");
            job.dies = false;
            job.retry = self.retries;
        }
        self.post::<Value>("jobs/messages/retry", &json!({"all": true}));
    }

    fn pause(&self, paused: bool) {
        let request = request(Method::PUT, "jobs/paused", &json!({"paused": paused}));
        self.home.api.send(request).expect::<Value>();
        self.home.wait_queue("jobs", |queue| queue.paused == paused);
    }

    fn move_to(&mut self, engine: String) {
        self.post::<QueueMove>("jobs/move", &json!({"to": engine}));
        self.former = Some(std::mem::replace(&mut self.engine, engine));
    }

    fn restart(&mut self) {
        if self.random.random() {
            self.home.interrupt();
            self.home.restart();
            self.home.wait_queue("jobs", |queue| !queue.uncounted);
            return;
        }

        // An attempt that a crash interrupts would use up the only try.
        self.pause(true);
        self.home
            .wait_queue("jobs", |queue| queue.leased == 0 && !queue.uncounted);
        self.home.kill();

        self.home.restart();
        self.home
            .wait_queue("jobs", |queue| queue.paused && !queue.uncounted);
        self.pause(false);
    }

    /// Waits until the move and the consumer are finished, and compares everything with the model.
    fn settle(&mut self) {
        self.pause(false);
        wait_for("the end of the move", || {
            let response = self.home.api.send(Req::get("/api/v1/queues/jobs/move"));
            let has_ended = response.status == 404 || response.expect::<QueueMove>().is_complete;
            has_ended.then_some(()).ok_or_else(|| response.text())
        });

        let (staying, running): (BTreeMap<_, _>, _) =
            self.jobs.clone().into_iter().partition(|(_, job)| job.stays());
        self.wait_for_jobs(&staying, || self.stored().iter().map(number).collect());
        self.wait_for_jobs(&running, || {
            let ran = self.list("archive", "ready");
            ran.iter()
                .map(number)
                .filter(|number| !self.deleted.contains(number))
                .collect()
        });
        let dead = staying.values().filter(|job| job.key != Some(DELAYED)).count();
        self.home.wait_queue("jobs", |queue| queue.dead == dead as u64);

        self.post::<MessageCount>("archive/messages/delete", &json!({"all": true}));
        self.jobs = staying;
    }

    /// Waits until `read` returns exactly these messages, those of each key in their order.
    #[track_caller]
    fn wait_for_jobs(&self, jobs: &BTreeMap<u64, Job>, read: impl Fn() -> Vec<u64>) {
        let by_key = |mut numbers: Vec<u64>| {
            numbers.sort_by_key(|number| {
                self.jobs
                    .get(number)
                    .map(|job| job.key.map(|key| (key, job.retry)).ok_or(*number))
            });
            numbers
        };
        let expected = by_key(jobs.keys().copied().collect());
        wait_for(&format!("the messages {expected:?}"), || {
            let found = by_key(read());
            (found == expected)
                .then_some(())
                .ok_or_else(|| format!("{found:?}"))
        });
    }

    /// Makes a backup, which must fail during a move, and only then. The move can end meanwhile.
    fn try_backup(&self) {
        let is_moving = || {
            let response = self.home.api.send(Req::get("/api/v1/queues/jobs/move"));
            response.status != 404 && !response.expect::<QueueMove>().is_complete
        };
        let folder = tempfile::tempdir().expect("a directory for the backup");
        let file = folder.path().join("backup.tar.gz");

        let was_moving = is_moving();
        let output = cleave(&["backup", &file.to_string_lossy(), "--server", &self.home.url()]);
        if output.stderr.contains("`jobs` moves") {
            assert!(was_moving, "{}", output.stderr);
            output.failed(1);
        } else {
            output.ok();
            assert!(!is_moving(), "a backup was made during a move");
        }
    }

    /// Makes a backup of a settled queue, with some waiting messages.
    fn back_up(&mut self) -> Backup {
        eprintln!("backup in {}", self.engine);
        self.pause(true);
        self.send();
        let folder = tempfile::tempdir().expect("a directory for the backup");
        let file = folder.path().join("backup.tar.gz");
        cleave(&["backup", &file.to_string_lossy(), "--server", &self.home.url()]).ok();
        self.pause(false);
        Backup {
            folder,
            engine: self.engine.clone(),
            jobs: self.jobs.clone(),
        }
    }

    /// Restores a backup. It has the messages of SQLite, and only the address of a server.
    fn restore(&mut self, backup: Backup) {
        eprintln!("restore of {}", backup.engine);
        self.move_to(backup.engine);
        self.settle();
        self.home.interrupt();
        let file = backup.folder.path().join("backup.tar.gz");
        let data = self.home.data();
        cleave(&[
            "restore",
            &file.to_string_lossy(),
            "--data",
            &data.to_string_lossy(),
            "--force",
        ])
        .ok();
        self.home.restart();
        self.home.wait_queue("jobs", |queue| !queue.uncounted);

        if self.engine == "sqlite" {
            self.jobs = backup.jobs;
            self.deleted.retain(|number| !self.jobs.contains_key(number));
        }
        self.settle();
    }

    /// Moves the queue, and executes commands during the move and after it.
    fn visit(&mut self, engine: String) {
        use Command::{
            DeleteDead, DeleteId, DeleteKey, MoveBack, Pause, Purge, Restart, Resume, Retry, Settle,
            TryBackup,
        };

        let mut commands = vec![
            DeleteKey, DeleteDead, DeleteId, Retry, Retry, Pause, Resume, Restart, Settle, TryBackup,
        ];
        commands.extend([MoveBack; 2]);
        commands.extend(self.random.random_bool(0.5).then_some(Purge));
        commands.shuffle(&mut self.random);

        self.send();
        self.move_to(engine);
        self.try_backup();
        for command in commands {
            self.send();
            self.execute(command);
        }
        self.settle();
    }
}

#[test]
#[ignore = "needs redis, postgres, nats, zookeeper"]
fn random_commands_lose_only_selected_messages_and_keep_their_order() {
    let seeds = std::env::var("CLEAVE_OPERATORS").map_or(1, |count| count.parse().unwrap());
    let servers = [
        servers::redis(&[]),
        servers::postgres(&[]),
        servers::nats(&[]),
        servers::zookeeper::single(&[]),
    ];
    for seed in 0..seeds {
        eprintln!("seed {seed}");
        let mut operator = Operator {
            home: Home::with(&["guests/message-relay"]).rules(RULES).start(),
            random: StdRng::seed_from_u64(seed),
            engine: "sqlite".to_owned(),
            former: None,
            jobs: BTreeMap::new(),
            deleted: BTreeSet::new(),
            sent: 0,
            retries: 0,
        };
        let mut engines: Vec<_> = servers.iter().map(servers::Server::url).collect();
        engines.shuffle(&mut operator.random);
        engines.push("sqlite".to_owned());

        // One backup is made with SQLite, and one with a server.
        let backups = [0, operator.random.random_range(2..4)];
        for (round, engine) in engines.into_iter().enumerate() {
            let backup = backups.contains(&round).then(|| operator.back_up());
            operator.visit(engine);
            if let Some(backup) = backup {
                operator.restore(backup);
            }
        }
    }
}
