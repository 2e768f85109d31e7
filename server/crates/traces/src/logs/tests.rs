//! Tests of the log store: search, retention and restarts.

use std::sync::Arc;

use cleave_common::shutdown::Tasks;
use cleave_protocol::api::logs::{LogQuery, Severity};
use cleave_protocol::log_record::LogRecord;
use cleave_protocol::{HandlerName, NodeName, SpanId, TraceId};
use cleave_sqlite::{Db, Synchronous};
use tokio::sync::mpsc;

use super::{BYTES_DEFAULT, Error, Logs, store};

struct Harness {
    dir: tempfile::TempDir,
    logs: Logs,
    lines: mpsc::Sender<LogRecord>,
    tasks: Tasks,
}

impl Harness {
    async fn new(bytes_max: u64) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (logs, lines, tasks) = open(&dir, bytes_max).await;
        Self {
            dir,
            logs,
            lines,
            tasks,
        }
    }

    /// Writes the lines and waits until the file is closed. Opens it again.
    async fn write(&mut self, lines: impl IntoIterator<Item = LogRecord>, bytes_max: u64) {
        for line in lines {
            self.lines.send(line).await.unwrap();
        }
        self.logs.close().await;
        self.tasks
            .drain(std::time::Duration::from_secs(10))
            .await
            .unwrap();
        (self.logs, self.lines, self.tasks) = open(&self.dir, bytes_max).await;
    }

    async fn messages(&self, query: LogQuery) -> Vec<String> {
        let page = self.logs.search(&query).await.unwrap();
        page.items.into_iter().map(|line| line.record.message).collect()
    }
}

async fn open(dir: &tempfile::TempDir, bytes_max: u64) -> (Logs, mpsc::Sender<LogRecord>, Tasks) {
    let tasks = Tasks::new();
    let (lines, receiver) = mpsc::channel(16);
    let path = dir.path().join("logs.db");
    (
        Logs::open(&path, bytes_max, receiver, &tasks).await.unwrap(),
        lines,
        tasks,
    )
}

fn line(handler: &str, level: &str, message: &str) -> LogRecord {
    LogRecord {
        unix_ns: 5_000_000,
        level: level.into(),
        message: message.to_owned(),
        handler: HandlerName::parse(handler).unwrap(),
        node: NodeName::home(),
        function: Arc::from("GET /"),
        trace_id: TraceId(u128::MAX - 1),
        span_id: SpanId(u64::MAX - 1),
        sampled: false,
    }
}

#[tokio::test]
async fn a_stored_line_is_returned_unchanged() {
    let mut harness = Harness::new(BYTES_DEFAULT).await;
    let written = line("cart", "warn", "a\tb \u{1f6d2}\n' \" % _ \\");
    harness.write([written.clone()], BYTES_DEFAULT).await;
    let page = harness.logs.search(&LogQuery::default()).await.unwrap();
    assert_eq!(page.items[0].record, written);
    assert_eq!(page.next, None);
}

#[tokio::test]
async fn letters_are_found_in_both_forms() {
    let mut harness = Harness::new(BYTES_DEFAULT).await;
    let lines = ["GET /a/%e8%8c%b6", "GET /a/茶", "GET /a/壶"].map(|text| line("cart", "info", text));
    harness.write(lines, BYTES_DEFAULT).await;
    for text in ["/a/茶", "/a/%E8%8C%B6"] {
        let query = LogQuery {
            q: Some(text.to_owned()),
            ..LogQuery::default()
        };
        assert_eq!(
            harness.logs.search(&query).await.unwrap().items.len(),
            2,
            "{text}"
        );
    }
}

#[tokio::test]
async fn filters_are_combined() {
    let mut harness = Harness::new(BYTES_DEFAULT).await;
    let sampled = LogRecord {
        sampled: true,
        trace_id: TraceId(7),
        unix_ns: 9_000_000,
        ..line("email", "info", "100% Sent")
    };
    let lines = [
        line("cart", "stdout", "1000 items"),
        line("cart", "stderr", "full"),
        line("cart", "critical", "gone"),
        sampled,
    ];
    harness.write(lines, BYTES_DEFAULT).await;
    let handler = |name| HandlerName::parse(name).ok();
    // Wildcards of SQL are ordinary text.
    let text = |text: &str| LogQuery {
        q: Some(text.to_owned()),
        ..LogQuery::default()
    };
    let trace = |id| LogQuery {
        trace: Some(TraceId(id)),
        ..LogQuery::default()
    };
    let period = |from, to, name| LogQuery {
        from: Some(from),
        to,
        handler: handler(name),
        ..LogQuery::default()
    };
    let severe = LogQuery {
        handler: handler("cart"),
        level: Some(Severity::Warn),
        ..LogQuery::default()
    };
    let cases = [
        (
            LogQuery::default(),
            vec!["100% Sent", "gone", "full", "1000 items"],
        ),
        (severe, vec!["gone", "full"]),
        (text("sent"), vec!["100% Sent"]),
        (text("100%"), vec!["100% Sent"]),
        (text("f_ll"), vec![]),
        (trace(7), vec!["100% Sent"]),
        (trace(u128::MAX - 1), vec!["gone", "full", "1000 items"]),
        (period(6, None, ""), vec!["100% Sent"]),
        (period(5, Some(9), "email"), vec![]),
    ];
    for (query, expected) in cases {
        assert_eq!(harness.messages(query.clone()).await, expected, "{query:?}");
    }
}

#[tokio::test]
async fn pages_have_every_line_once() {
    let mut harness = Harness::new(BYTES_DEFAULT).await;
    let lines: Vec<_> = (0..1_300)
        .map(|number| line("cart", "info", &number.to_string()))
        .collect();
    harness.write(lines, BYTES_DEFAULT).await;
    let mut query = LogQuery {
        limit: Some(500),
        ..LogQuery::default()
    };
    let mut seen = Vec::new();
    loop {
        let page = harness.logs.search(&query).await.unwrap();
        seen.extend(
            page.items
                .iter()
                .map(|line| line.record.message.parse::<u32>().unwrap()),
        );
        let Some(next) = page.next else { break };
        query.before = Some(next.parse().unwrap());
    }
    assert_eq!(seen, (0..1_300).rev().collect::<Vec<_>>());
    // A reader that follows the log gets newer lines in their order.
    let last = harness
        .logs
        .search(&LogQuery {
            limit: Some(3),
            ..LogQuery::default()
        })
        .await
        .unwrap();
    let after = LogQuery {
        after: Some(last.items[2].id),
        ..LogQuery::default()
    };
    assert_eq!(harness.messages(after).await, ["1298", "1299"]);
    // It does not search the earlier lines again, even if none of them matches.
    let rare = LogQuery {
        q: Some("paid".to_owned()),
        ..LogQuery::default()
    };
    let none = harness.logs.search(&rare).await.unwrap();
    assert_eq!((none.items.len(), none.newest), (0, last.newest));
    harness.write([line("cart", "info", "paid")], BYTES_DEFAULT).await;
    let after = LogQuery {
        after: Some(none.newest),
        ..rare
    };
    assert_eq!(harness.messages(after).await, ["paid"]);
}

#[tokio::test]
async fn the_oldest_lines_are_deleted_beyond_the_size() {
    const BYTES_MAX: u64 = 1 << 20;
    let mut harness = Harness::new(BYTES_MAX).await;
    // The text and the name of the call count.
    let text = "x".repeat(500);
    let lines: Vec<_> = (0..5_000)
        .map(|number| LogRecord {
            function: text.as_str().into(),
            ..line("cart", "info", &format!("{number} {text}"))
        })
        .collect();
    harness.write(lines, BYTES_MAX).await;
    let newest = harness
        .logs
        .search(&LogQuery {
            limit: Some(1),
            ..LogQuery::default()
        })
        .await
        .unwrap();
    assert!(newest.items[0].record.message.starts_with("4999 "));
    let oldest = LogQuery {
        after: Some(0),
        limit: Some(1),
        ..LogQuery::default()
    };
    let oldest = harness.logs.search(&oldest).await.unwrap();
    let kept = newest.items[0].id - oldest.items[0].id + 1;
    assert!(kept * 1_000 < BYTES_MAX, "{kept} lines");
    // With a smaller limit, one long line remains, and its number is not used again.
    harness.write([line("cart", "info", "last")], 100).await;
    harness.write([line("cart", "info", "newer")], 100).await;
    let page = harness.logs.search(&LogQuery::default()).await.unwrap();
    assert_eq!(page.items[0].id, newest.items[0].id + 2);
}

#[tokio::test]
async fn lines_of_an_older_file_are_found_by_their_trace() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("logs.db");
    let (db, writer) = Db::open(&path, &store::MIGRATIONS[..1], Synchronous::Normal)
        .await
        .unwrap();
    let unsampled = line("cart", "info", "paid");
    let without_call = LogRecord {
        trace_id: TraceId(0),
        span_id: SpanId(0),
        ..line("cart", "info", "started")
    };
    store::insert(writer.connection(), &[unsampled.clone(), without_call]).unwrap();
    db.close().await;
    writer.close().unwrap();
    let (logs, _lines, _tasks) = open(&dir, BYTES_DEFAULT).await;
    let of_trace = LogQuery {
        trace: Some(unsampled.trace_id),
        ..LogQuery::default()
    };
    let found = logs.search(&of_trace).await.unwrap();
    assert_eq!(found.items.len(), 1);
    assert_eq!(found.items[0].record, unsampled);
    let all = logs.search(&LogQuery::default()).await.unwrap();
    assert_ne!(all.items[0].record.trace_id, TraceId(0));
}

#[tokio::test]
async fn invalid_queries_name_the_field() {
    let harness = Harness::new(BYTES_DEFAULT).await;
    let cases = [
        (
            LogQuery {
                limit: Some(501),
                ..LogQuery::default()
            },
            "`limit`",
        ),
        (
            LogQuery {
                limit: Some(0),
                ..LogQuery::default()
            },
            "`limit`",
        ),
        (
            LogQuery {
                q: Some("x".repeat(1_025)),
                ..LogQuery::default()
            },
            "`q`",
        ),
        (
            LogQuery {
                before: Some(1),
                after: Some(1),
                ..LogQuery::default()
            },
            "`before`",
        ),
    ];
    for (query, field) in cases {
        match harness.logs.search(&query).await {
            Err(Error::Invalid(message)) => assert!(message.contains(field), "{message}"),
            other => panic!("{other:?}"),
        }
    }
}
