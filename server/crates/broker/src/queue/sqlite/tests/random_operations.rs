//! Random operations on queues with order keys: the stored numbers always fit the messages, and no message gets stuck.

use cleave_common::test_seed;
use cleave_queue_engines::{Backoff, RatePerSecond};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

const STEPS: usize = 300;

fn settings(seed: u64) -> QueueOptions {
    QueueOptions {
        key_concurrency: 1 + (seed % 3) as u32,
        key_rate: (seed.is_multiple_of(2)).then_some(RatePerSecond(2.0)),
        rate: (seed.is_multiple_of(4)).then_some(RatePerSecond(50.0)),
        ..QueueOptions::default()
    }
}

fn random_message(random: &mut StdRng) -> NewMessage {
    let key = random.random_range(0..6);
    let is_delayed = random.random_bool(0.1);
    NewMessage {
        order_key: (key < 4).then(|| key.to_string()),
        priority: random.random_range(0..10) / 8,
        delay: Duration::from_secs(u64::from(is_delayed)),
        backoff: Backoff::exponential(Duration::from_millis(random.random_range(0..2_000))),
        tries: random.random_range(1..4),
        ..message()
    }
}

/// Ends an attempt in one of several ways, or leaves it to the end of its lease.
async fn end_randomly(harness: &Harness, random: &mut StdRng, lease: &Lease) {
    let settlement = match random.random_range(0..10) {
        0..5 => Settlement::Done,
        5..7 => Settlement::Failed(error("no")),
        7 => Settlement::FailedWith {
            error: error("decided"),
            retry_after: None,
        },
        8 => Settlement::Released(Duration::ZERO),
        _ => return,
    };
    harness.engine.settle(lease.fence(), settlement).await.unwrap();
}

async fn change_randomly(harness: &Harness, random: &mut StdRng) {
    let id = random.random_range(1..200);
    let selection = Selection::all(queue()).with_ids(vec![id, id + 1]).unwrap();
    match random.random_range(0..4) {
        0 => _ = harness.engine.delete(&selection).await.unwrap(),
        1 => _ = harness.engine.retry(&selection).await.unwrap(),
        2 => {
            let edit = Edit {
                delay: Some(Duration::from_millis(random.random_range(0..3_000))),
                priority: Some(random.random_range(-1..=1)),
                ..Edit::default()
            };
            harness.engine.edit(&queue(), id, edit).await.unwrap();
        }
        _ => {
            let time = Duration::from_millis(random.random_range(0..40_000));
            harness.advance_and_sweep(time).await;
        }
    }
}

/// Checks that messages that were leased together take no more places of a key than there are.
fn check_keys(leases: &[Lease], places: u32) {
    let mut keys: HashMap<&str, u32> = HashMap::new();
    for key in leases.iter().filter_map(|lease| lease.order_key.as_deref()) {
        *keys.entry(key).or_default() += 1;
    }
    assert!(keys.values().all(|leased| *leased <= places), "{keys:?}");
}

#[tokio::test]
async fn numbers_fit_and_nothing_gets_stuck() {
    for seed in test_seed::seeds(6) {
        let mut random = StdRng::seed_from_u64(seed);
        let settings = settings(seed);
        let places = settings.key_concurrency;
        let mut harness = Harness::with_queue(settings).await;
        let mut leases: Vec<Lease> = Vec::new();
        for step in 0..STEPS {
            match random.random_range(0..10) {
                0..5 => _ = harness.enqueue(random_message(&mut random)).await,
                5..7 => {
                    let new = harness.lease(random.random_range(1..6)).await;
                    check_keys(&new, places);
                    leases.extend(new);
                }
                7..9 if !leases.is_empty() => {
                    let lease = leases.swap_remove(random.random_range(0..leases.len()));
                    end_randomly(&harness, &mut random, &lease).await;
                }
                _ => change_randomly(&harness, &mut random).await,
            }
            if step % 100 == 99 {
                harness = harness.reopened().await;
            }
        }
        harness.check_counts().await;
        // All leases end, and every message is processed.
        let mut rounds = 0;
        loop {
            harness.advance_and_sweep(2 * MINUTE).await;
            for lease in harness.lease(LEASES_MAX).await {
                harness.finish(&lease).await;
            }
            let status = harness.engine.status().await.unwrap()[&queue()];
            if status.ready + status.waiting + status.leased == 0 {
                break;
            }
            rounds += 1;
            assert!(rounds < 1_000, "seed {seed}: {status:?}");
        }
        harness.check_counts().await;
    }
}
