//! Tests of the whole controller, with lists of their own and pods that only report.

use cleave_placement::KeepFields;
use cleave_protocol::api::placement::{Mode, Placement};

use super::fixtures::name;
use super::test_harness::Application;
use super::*;

/// No pod counts as silent on a busy machine.
const LOST_AFTER: Duration = Duration::from_secs(8);

impl Application {
    async fn wait_until_settled_on(&self, pod: &str) {
        let is_there = || {
            let status = self.placement.status();
            let nodes = status
                .handlers
                .get(&name("cart"))
                .map(|place| place.nodes.clone());
            status.settled && nodes == Some(vec![NodeName::parse(pod).unwrap()])
        };
        self.wait_for(pod, is_there).await;
    }

    fn has_always_routed_cart(&self) -> bool {
        self.home
            .0
            .lock()
            .iter()
            .all(|routes| !routes.handlers.is_empty())
    }
}

#[tokio::test]
async fn new_home_adopts_a_pod_and_releases_it_only_after_its_successor() {
    let application = Application::start(&["cart"], LOST_AFTER);
    application.start_pod("old", INGRESS_GROUP, 500);
    application.set_workloads(Placement::default(), &[]);
    application.wait_until_settled_on("old").await;
    assert!(application.home.0.lock()[0].generation > 500);

    application
        .pods
        .send_modify(|pods| pods.as_mut().unwrap().get_mut("old").unwrap().is_terminating = true);
    let is_unsettled = || !application.placement.status().settled;
    application.wait_for("the notice", is_unsettled).await;
    assert!(application.released.lock().is_empty());

    application.start_pod("new", INGRESS_GROUP, 0);
    application.wait_until_settled_on("new").await;
    let is_released = || application.released.lock().contains("old");
    application.wait_for("the release", is_released).await;
    assert!(application.has_always_routed_cart());
}

#[tokio::test]
async fn placement_is_stored_before_its_deployment_is_created() {
    let application = Application::start(&["cart"], LOST_AFTER);
    application.start_pod("front", INGRESS_GROUP, 1);
    application.set_workloads(Placement::default(), &[]);
    application.wait_until_settled_on("front").await;

    let apart = Placement {
        mode: Mode::Apart,
        ..Placement::default()
    };
    let accepted = application
        .placement
        .put(apart.clone(), KeepFields::default())
        .unwrap();
    let stores = || matches!(application.changes.borrow()[..], [Change::Place { .. }]);
    application.wait_for("the annotation", stores).await;
    application.set_workloads(apart.clone(), &[]);
    let creates = || matches!(application.changes.borrow()[..], [Change::Create { .. }]);
    application.wait_for("the Deployment", creates).await;
    assert!(application.placement.status().actual_generation < accepted.generation);

    application.set_workloads(apart, &[("cart", 1)]);
    application.start_pod("cart-1", "cart", 0);
    application.wait_until_settled_on("cart-1").await;
    assert_eq!(
        application.placement.status().actual_generation,
        accepted.generation
    );
    assert!(application.has_always_routed_cart());
}
