//! Tests of records and of the changes between them.

use bytes::Bytes;
use cleave_protocol::{HandlerName, QueueName};

use super::*;
use crate::{Backoff, Growth, QueueOptions};

const HOUR: Duration = Duration::from_secs(3600);

fn message() -> NewMessage {
    NewMessage {
        tries: 2,
        backoff: Backoff {
            first: Duration::from_secs(10),
            growth: Growth::Fixed,
        },
        dedupe_key: Some("order 7".into()),
        ..NewMessage::plain(
            QueueName::parse("mail").unwrap(),
            HandlerName::parse("shop").unwrap(),
            Bytes::from_static(b"\0body"),
            &QueueOptions::default(),
        )
    }
}

fn error(message: &str) -> LastError {
    LastError {
        code: "err".into(),
        message: message.into(),
    }
}

#[test]
fn content_round_trips_and_damage_is_detected() {
    let mut content = Content::new(&message());
    content.add_attempt(1, 5, &error("full"), None);
    let payload = content.encode();
    assert_eq!(Content::decode(&payload), Some(content));
    for length in [0, 3, 4, 20] {
        assert_eq!(Content::decode(&payload.slice(..length)), None, "{length} bytes");
    }
    assert_eq!(Content::decode(&Bytes::from_static(b"\xff\xff\xff\xff{}")), None);
}

#[test]
fn failures_lead_to_retries_and_then_to_death() {
    let mut head = Head::new(&message(), 1_000);
    let mut content = Content::new(&message());
    head.lease(2_000, HOUR);
    let released = Settlement::Released(Duration::ZERO);
    head.settle(&mut content, &released, None, 2_500, 0.0);
    assert_eq!(
        (head.attempt, head.lease_number, head.phase),
        (0, 1, Phase::Ready)
    );
    head.lease(3_000, HOUR);
    let failed = Settlement::Failed(error("Disk is FULL"));
    let settled = head.settle(&mut content, &failed, None, 4_000, 0.0);
    assert_eq!(settled, Settled::Retry { due_ms: 14_000 });
    assert_eq!(head.error.as_deref(), Some("err\ndisk is full"));
    head.lease(14_000, HOUR);
    let settled = head.settle(&mut content, &failed, None, 15_000, 0.0);
    assert_eq!((settled, head.phase), (Settled::Dead, Phase::Dead));
    let numbers: Vec<u32> = content
        .attempts()
        .iter()
        .map(|attempt| attempt.lease_number)
        .collect();
    assert_eq!(numbers, [2, 3]);
    head.revive(16_000);
    assert_eq!((head.attempt, head.lease_number, head.at_ms), (0, 3, 16_000));
}

#[test]
fn consumer_can_decide_about_a_failure() {
    let mut content = Content::new(&message());
    for (retry_after, expected) in [
        (Some(Duration::from_secs(1)), Settled::Retry { due_ms: 1_000 }),
        (None, Settled::Dead),
    ] {
        let mut head = Head::new(&message(), 0);
        head.lease(0, HOUR);
        let settlement = Settlement::FailedWith {
            error: error("x"),
            retry_after,
        };
        assert_eq!(head.settle(&mut content, &settlement, None, 0, 0.0), expected);
    }
}

#[test]
fn lease_ends_at_its_time_and_with_its_number() {
    let mut head = Head::new(&message(), 0);
    head.lease(0, Duration::from_secs(1));
    let fence = |lease_number| Fence {
        id: 1,
        lease_number,
        queue_number: 0,
        trace: None,
    };
    assert!(head.is_leased(&fence(1), 999));
    assert!(!head.is_leased(&fence(1), 1_000));
    assert!(!head.is_leased(&fence(2), 0));
}

#[test]
fn dedupe_key_is_remembered_until_window_and_message_end() {
    let window = Duration::from_secs(300);
    assert!(is_remembered(Phase::Leased, 0, 400_000, window));
    assert!(is_remembered(Phase::Finished, 0, 299_999, window));
    assert!(!is_remembered(Phase::Finished, 0, 300_000, window));
    let mut head = Head::new(&message(), 0);
    head.finish(1_000, window);
    assert_eq!(head.at_ms, 300_000);
    head.finish(290_000, window);
    assert_eq!(head.at_ms, 350_000, "other machines need the record for a while");
}

#[test]
fn oldest_attempts_are_dropped_when_there_are_too_many() {
    let mut content = Content::new(&message());
    let long = "ä".repeat(ERROR_BYTES_MAX);
    for lease_number in 1..=100 {
        content.add_attempt(lease_number, 0, &error(&long), None);
    }
    let attempts = content.attempts();
    assert!(attempts.len() > 10, "{}", attempts.len());
    assert_eq!(attempts.last().map(|attempt| attempt.lease_number), Some(100));
    assert!(content.encode().len() < GROWTH_BYTES_MAX);
}
