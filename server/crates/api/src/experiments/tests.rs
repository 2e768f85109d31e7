//! Leases on a paused clock, with a node that only records what it is told.

use cleave_placement::PlacementController;
use cleave_protocol::SideId;
use cleave_protocol::api::placement::Placement;

use super::*;

#[derive(Default)]
pub(crate) struct RecordingHost {
    sides: Mutex<Vec<Side>>,
    events: Mutex<Vec<String>>,
}

impl ExperimentHost for RecordingHost {
    fn record_begin(&self, experiment: &Experiment) -> u64 {
        let mut events = self.events.lock();
        events.push(experiment.title.clone());
        events.len() as u64 - 1
    }

    fn set_overlay(&self, overlay: Overlay) -> BoxFuture<'_, Result<Side, ApiError>> {
        let (placement, _) =
            PlacementController::channel(Placement::default(), Placement::default(), Inventory::default());
        let side = Side {
            name: overlay.side,
            id: SideId(1),
            token: String::new(),
            placement: placement.status(),
            nodes: Vec::new(),
        };
        self.sides.lock().push(side.clone());
        Box::pin(std::future::ready(Ok(side)))
    }

    fn sides(&self) -> Vec<Side> {
        self.sides.lock().clone()
    }

    fn side_figures(&self, _: SideFiguresQuery) -> BoxFuture<'_, Result<SideFigures, ApiError>> {
        Box::pin(std::future::ready(Ok(SideFigures::default())))
    }

    fn end_sides(&self) -> BoxFuture<'_, ()> {
        self.sides.lock().clear();
        Box::pin(tokio::time::sleep(Duration::from_millis(10)))
    }

    fn record_end(&self, event: u64, text: String) {
        self.events.lock()[event as usize] = text;
    }
}

fn node() -> (Experiments, Arc<RecordingHost>) {
    let host = Arc::new(RecordingHost::default());
    let routed = watch::Sender::default().subscribe();
    (
        Experiments::new(Arc::clone(&host) as _, routed, &Tasks::new()),
        host,
    )
}

async fn begin(experiments: &Experiments, kind: ExperimentKind) -> Result<String, ApiError> {
    let title = "trial".to_owned();
    Ok(experiments.begin(&NewExperiment { kind, title }).await?.id)
}

fn without_policies() -> Overlay {
    Overlay {
        policies: Some(false),
        ..Overlay::default()
    }
}

#[tokio::test(start_paused = true)]
async fn side_lasts_as_long_as_its_lease_is_renewed() {
    let (experiments, host) = node();
    let id = begin(&experiments, ExperimentKind::Comparison).await.unwrap();
    experiments.set_overlay(&id, without_policies()).await.unwrap();
    for _ in 0..3 {
        tokio::time::sleep(Duration::from_millis(LEASE_MS - 1)).await;
        assert!(!experiments.renew(&id, "round 1").await.unwrap().has_ended);
    }
    assert_eq!(experiments.sides(&id).unwrap().len(), 1);
    assert_eq!(experiments.running().unwrap().to_string(), "trial: round 1");

    tokio::time::sleep(Duration::from_millis(LEASE_MS + 100)).await;
    assert!(experiments.renew(&id, "").await.unwrap().has_ended);
    assert!(experiments.set_overlay(&id, without_policies()).await.is_err());
    assert_eq!(host.sides(), []);
    assert_eq!((experiments.running(), *experiments.count().borrow()), (None, 0));
    let events = host.events.lock();
    assert!(
        matches!(&events[..], [only] if only.ends_with("silent for 10 s")),
        "{events:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn only_load_tests_run_together() {
    use ExperimentKind::{Comparison, LoadTest};

    for (first, second, is_granted) in [
        (LoadTest, LoadTest, true),
        (LoadTest, Comparison, false),
        (Comparison, LoadTest, false),
        (Comparison, Comparison, false),
    ] {
        let (experiments, _) = node();
        let id = begin(&experiments, first).await.unwrap();
        assert_eq!(begin(&experiments, second).await.is_ok(), is_granted);
        assert!(!experiments.renew(&id, "").await.unwrap().has_ended);

        experiments.end(&id).await.unwrap();
        begin(&experiments, second).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn change_ends_a_comparison_and_is_listed_by_a_load_test() {
    for (kind, has_ended, listed) in [
        (ExperimentKind::Comparison, true, 1),
        (ExperimentKind::LoadTest, false, 2),
    ] {
        let (experiments, host) = node();
        let id = begin(&experiments, kind).await.unwrap();
        assert_eq!(
            experiments.set_overlay(&id, without_policies()).await.is_ok(),
            has_ended
        );

        tokio::time::sleep(Duration::from_secs(3)).await;
        experiments.note_change("first");
        experiments.note_change("second");
        tokio::time::sleep(Duration::from_secs(1)).await;

        let experiment = experiments.renew(&id, "").await.unwrap();
        assert_eq!(
            (experiment.has_ended, experiment.changes.len()),
            (has_ended, listed)
        );
        assert_eq!(experiment.changes[0].after_ms, 3_000);
        assert_eq!(host.sides(), []);
    }
}

#[tokio::test(start_paused = true)]
async fn number_of_leases_is_limited() {
    let (experiments, _) = node();
    for _ in 0..LEASES_MAX {
        begin(&experiments, ExperimentKind::LoadTest).await.unwrap();
    }
    assert!(begin(&experiments, ExperimentKind::LoadTest).await.is_err());

    tokio::time::sleep(Duration::from_millis(2 * LEASE_MS)).await;
    begin(&experiments, ExperimentKind::LoadTest).await.unwrap();
    assert_eq!(experiments.all().len(), 1);
}
