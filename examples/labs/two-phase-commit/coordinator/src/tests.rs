//! A coordinator and two services as handlers that call each other directly, and get the messages of their inboxes.

use lab::fake::FakeHost;
use lab_manager::ManagerHandler;
use sdk::fake::Named;

use super::*;

const CHECKOUT: &str = "checkout-1";
const PAYMENT: &str = "payment-1";
const SHIPPING: &str = "shipping-1";

/// Three handlers in one process.
struct Network {
    hosts: [FakeHost; 3],
    names: Named,
}

impl Network {
    fn launch() -> Self {
        let network = Self {
            hosts: [CHECKOUT, PAYMENT, SHIPPING].map(FakeHost::new),
            names: Named::default(),
        };
        let coordinators = vec![CHECKOUT.to_owned()];
        let managers = vec![PAYMENT.to_owned(), SHIPPING.to_owned()];
        let started = network.to(CHECKOUT).coordinator();
        assert_eq!(started.start(coordinators.clone(), managers.clone()), Ok(()));
        for service in [PAYMENT, SHIPPING] {
            let started = network.to(service).manager();
            assert_eq!(started.start(coordinators.clone(), managers.clone()), Ok(()));
        }
        network
    }

    fn order(&self, method: lab::Method) -> Result<OrderStatus, Fault> {
        self.to(CHECKOUT).place_order(method, false)
    }

    /// Delivers the messages of all inboxes, until there are none.
    fn deliver_mail(&self) {
        loop {
            let mail: Vec<_> = self.hosts.iter().flat_map(FakeHost::take_mail).collect();
            if mail.is_empty() {
                return;
            }
            for message in mail {
                let receiver = message.queue.strip_suffix("-inbox").unwrap().to_owned();
                let network = self.to(&receiver);
                let handled = if receiver == CHECKOUT {
                    network.coordinator().on_message(message)
                } else {
                    network.manager().on_message(message)
                };
                assert_eq!(handled, Ok(()), "{receiver}");
            }
        }
    }

    fn host(&self) -> &FakeHost {
        let name = self.names.take_callee().unwrap();
        self.hosts.iter().find(|host| host.own_name() == name).unwrap()
    }

    fn coordinator(&self) -> CoordinatorHandler<'_, FakeHost, Self> {
        CoordinatorHandler(self.host(), self)
    }

    fn manager(&self) -> ManagerHandler<'_, FakeHost, Self> {
        ManagerHandler(self.host(), self)
    }

    /// Returns a property of a service.
    fn fact(&self, service: &str, name: &str) -> String {
        let status = self.to(service).manager().status().unwrap();
        let mut facts = status.facts.into_iter();
        facts.find(|fact| fact.name == name).unwrap().value
    }
}

impl Names for Network {
    fn own_name(&self) -> String {
        self.names.own_name()
    }

    fn to(&self, handler: &str) -> &Self {
        self.names.to(handler);
        self
    }
}

impl Coordinator for Network {
    fn start(&self, coordinators: Vec<String>, managers: Vec<String>) -> Result<(), Fault> {
        self.coordinator().start(coordinators, managers)
    }

    fn stop(&self) -> Result<(), Fault> {
        self.coordinator().stop()
    }

    fn status(&self) -> Result<ParticipantStatus, Fault> {
        self.coordinator().status()
    }

    fn place_order(&self, method: lab::Method, slowly: bool) -> Result<OrderStatus, Fault> {
        self.coordinator().place_order(method, slowly)
    }

    fn cost(&self) -> Result<Option<OrderCost>, Fault> {
        self.coordinator().cost()
    }

    fn decision(&self, manager: String, number: u32) -> Result<Option<bool>, Fault> {
        self.coordinator().decision(manager, number)
    }

    fn violate(&self, rule: String) -> Result<Vec<String>, Fault> {
        self.coordinator().violate(rule)
    }
}

impl ResourceManager for Network {
    fn start(&self, coordinators: Vec<String>, managers: Vec<String>) -> Result<(), Fault> {
        self.manager().start(coordinators, managers)
    }

    fn stop(&self) -> Result<(), Fault> {
        self.manager().stop()
    }

    fn status(&self) -> Result<ParticipantStatus, Fault> {
        self.manager().status()
    }

    fn set_stock(&self, stock: u32) -> Result<(), Fault> {
        self.manager().set_stock(stock)
    }

    fn prepare(&self, coordinator: String, number: u32) -> Result<bool, Fault> {
        self.manager().prepare(coordinator, number)
    }

    fn finish(&self, coordinator: String, number: u32, commit: bool) -> Result<(), Fault> {
        self.manager().finish(coordinator, number, commit)
    }

    fn execute(&self, coordinator: String, number: u32) -> Result<bool, Fault> {
        self.manager().execute(coordinator, number)
    }

    fn cancel(&self, coordinator: String, number: u32) -> Result<(), Fault> {
        self.manager().cancel(coordinator, number)
    }

    fn writes(&self, coordinator: String, number: u32) -> Result<u32, Fault> {
        self.manager().writes(coordinator, number)
    }
}

#[test]
fn handlers_do_orders_in_three_ways() {
    let network = Network::launch();
    assert_eq!(network.order(lab::Method::TwoPhaseCommit), Ok(OrderStatus::Done));
    assert_eq!(network.fact(PAYMENT, "free items"), "4");

    assert_eq!(network.to(SHIPPING).set_stock(0), Ok(()));
    assert_eq!(network.order(lab::Method::Saga), Ok(OrderStatus::Cancelled));
    assert_eq!(
        network.fact(PAYMENT, "free items"),
        "4",
        "the payment was given back"
    );

    for (stock, done) in [(0, "1"), (1, "2")] {
        assert_eq!(network.to(SHIPPING).set_stock(stock), Ok(()));
        assert_eq!(network.order(lab::Method::Outbox), Ok(OrderStatus::Open));
        network.deliver_mail();
        for service in [PAYMENT, SHIPPING] {
            assert_eq!(
                network.fact(service, "done orders"),
                done,
                "{service}, {stock} items"
            );
        }
    }
}

#[test]
fn participants_count_what_an_order_costs() {
    let network = Network::launch();
    assert_eq!(network.to(CHECKOUT).cost(), Ok(None));
    for (method, calls, messages, writes) in [
        (lab::Method::TwoPhaseCommit, 4, 0, 9),
        (lab::Method::Saga, 2, 0, 5),
        (lab::Method::Outbox, 0, 5, 6),
    ] {
        network.order(method).unwrap();
        network.deliver_mail();
        let cost = network.to(CHECKOUT).cost().unwrap().unwrap();
        let counted = (cost.calls, cost.messages, cost.writes);
        assert_eq!(counted, (calls, messages, writes), "{method:?}");
        assert!(cost.duration_ms.is_some(), "{method:?} has not ended");
    }
}

#[test]
fn stopped_coordinator_accepts_no_order() {
    let network = Network::launch();
    assert_eq!(network.order(lab::Method::Outbox), Ok(OrderStatus::Open));
    assert_eq!(network.to(CHECKOUT).coordinator().stop(), Ok(()));
    assert_eq!(network.order(lab::Method::Outbox), Err(Fault::Stopped));
    // The order that was accepted before is dropped with everything else.
    network.deliver_mail();
    assert_eq!(network.fact(PAYMENT, "done orders"), "0");
}
