//! The congestion window of a connection on one machine. All times are virtual.

use super::*;

/// The time for which a QUIC peer may delay the acknowledgement of a single packet.
const ACK_DELAY: Duration = Duration::from_millis(25);

#[tokio::test(start_paused = true)]
async fn first_large_call_waits_for_no_delayed_acknowledgement() {
    let identities = identities();
    for bytes in [10_000, 20_000, 50_000, 200_000] {
        let cluster = Cluster::new(&identities, 0, true);
        let call = async |bytes| {
            let sim_call = SimCall {
                number: 0,
                work_ms: 0,
                bytes,
            };
            let ended = cluster
                .call(("ann", "ben"), sim_call, Duration::from_secs(1))
                .await;
            ended.unwrap().outcome.unwrap();
        };
        call(0).await;
        // Meanwhile, the connection finds its largest datagram.
        sleep(Duration::from_secs(2)).await;

        let began = tokio::time::Instant::now();
        call(bytes).await;

        assert!(began.elapsed() < ACK_DELAY, "{bytes}: {:?}", began.elapsed());
    }
}
