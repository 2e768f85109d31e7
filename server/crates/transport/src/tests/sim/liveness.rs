//! Pings on demand: idle nodes are quiet, and nobody waits long for a silent peer. All times are virtual.

use super::*;

const PAIR: (&str, &str) = ("ann", "ben");
/// Longer than the first ping and the timeout together, and far shorter than the idle timeout of QUIC.
const DETECTION: Duration = Duration::from_millis(1_600);

impl<'a> Cluster<'a> {
    /// Returns nodes of which [`PAIR`] has an idle connection.
    async fn connected(identities: &'a HashMap<&'static str, Identity>) -> Self {
        let cluster = Self::new(identities, 0, true);
        cluster.work(0, DETECTION).await.unwrap();
        sleep(Duration::from_secs(2)).await;
        cluster
    }

    async fn work(&self, work_ms: u64, within: Duration) -> Result<Reply, CallError> {
        let sim_call = SimCall {
            number: 0,
            work_ms,
            bytes: 0,
        };
        self.call(PAIR, sim_call, within).await.unwrap().outcome
    }

    fn caller(&self) -> Arc<PeerTransport> {
        self.quic(PAIR.0).0
    }

    fn silence_callee(&self) {
        self.network
            .partition(self.caller().local_addr(), self.quic(PAIR.1).0.local_addr());
    }
}

#[tokio::test(start_paused = true)]
async fn slow_peer_stays_connected_and_pings_end_with_its_call() {
    let identities = identities();
    let cluster = Cluster::connected(&identities).await;
    let connection = cluster.caller().connections().remove(0);
    cluster.work(5_000, Duration::from_secs(6)).await.unwrap();
    sleep(DETECTION).await;
    let before = cluster.caller().transferred_bytes();
    sleep(Duration::from_secs(10)).await;
    assert_eq!(cluster.caller().transferred_bytes(), before);
    sleep(Duration::from_secs(600)).await;
    assert!(connection.is_open());
}

#[tokio::test(start_paused = true)]
async fn quick_calls_cause_no_pings() {
    let identities = identities();
    let cluster = Cluster::connected(&identities).await;
    let pings = || {
        cluster.caller().connections()[0]
            .connection
            .stats()
            .frame_tx
            .max_data
    };
    let before = pings();
    for _ in 0..10 {
        cluster.work(200, DETECTION).await.unwrap();
    }
    assert_eq!(pings(), before);
    cluster.work(300, DETECTION).await.unwrap();
    assert_eq!(pings(), before + 1);
}

#[tokio::test(start_paused = true)]
async fn call_fails_whenever_its_peer_falls_silent_and_the_next_one_connects_again() {
    let identities = identities();
    for after in [0, 100, 260, 3_000].map(Duration::from_millis) {
        let cluster = Cluster::connected(&identities).await;
        let silencing = async {
            sleep(after).await;
            cluster.silence_callee();
        };
        let ((), outcome) = join(silencing, cluster.work(10_000, after + DETECTION)).await;
        assert_eq!(error_code(outcome), ErrorCode::Unreachable, "{after:?}");
        cluster.network.heal_partitions();
        cluster.work(0, DETECTION).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn call_with_a_short_deadline_also_reveals_a_silent_peer() {
    let identities = identities();
    let cluster = Cluster::connected(&identities).await;
    cluster.silence_callee();
    let outcome = cluster.work(0, Duration::from_millis(50)).await;
    assert_eq!(error_code(outcome), ErrorCode::Deadline);
    sleep(DETECTION).await;
    assert!(cluster.caller().connections().is_empty());
}

#[tokio::test(start_paused = true)]
async fn drain_does_not_wait_for_a_silent_peer() {
    let identities = identities();
    let cluster = Cluster::connected(&identities).await;
    cluster.silence_callee();
    cluster.caller().finish_calls(DETECTION).await.unwrap();
}
