//! Tests with fake handlers, any of which can be made to fail.

use std::cell::RefCell;

use sdk::fake::{Counting, Lines};
use sdk::{CallError, Level};
use shop::{Address, Card, CartFault, CatalogFault, CurrencyFault, EmailFault, Product, SHOP_CURRENCY};

use super::*;

#[derive(Default)]
struct Fake {
    cart: RefCell<Vec<Item>>,
    /// Handler with failing calls, or its only failing function.
    broken: &'static str,
    /// Error code of the failing calls; 0 stands for 8.
    code: u16,
    payment: Option<PaymentFault>,
    /// Error that a claim of the cart returns.
    claim: Option<CartFault>,
    calls: RefCell<Vec<String>>,
    emails: RefCell<Vec<(String, String)>>,
    log: Lines,
    random: Counting,
}

impl Fake {
    /// Records the call. Returns an error if the handler is broken.
    fn record_call(&self, handler: &str, function: &str) -> Result<(), CallError> {
        self.calls.borrow_mut().push(format!("{handler}.{function}"));
        if self.broken == handler || self.broken == format!("{handler}.{function}") {
            return Err(CallError {
                code: if self.code == 0 { 8 } else { self.code },
                message: "no node serves it".into(),
                retryable: true,
            });
        }
        Ok(())
    }
}

impl Cart for Fake {
    fn get_cart(&self, _user: String) -> Result<Vec<Item>, CartFault> {
        self.record_call("cart", "get")?;
        Ok(self.cart.borrow().clone())
    }

    fn claim_cart(&self, _user: String, _order: String, items: Vec<Item>) -> Result<(), CartFault> {
        self.record_call("cart", "claim")?;
        assert_eq!(items, *self.cart.borrow(), "what was priced is claimed");
        self.claim.clone().map_or(Ok(()), Err)
    }

    fn release_cart(&self, _user: String, _order: String) -> Result<(), CartFault> {
        Ok(self.record_call("cart", "release")?)
    }

    fn add_item(&self, _user: String, _item: Item) -> Result<Vec<Item>, CartFault> {
        self.get_cart(String::new())
    }

    fn set_quantity(&self, _user: String, _item: Item) -> Result<Vec<Item>, CartFault> {
        unreachable!("an order changes no quantities")
    }

    fn empty_cart(&self, _user: String) -> Result<(), CartFault> {
        self.record_call("cart", "empty")?;
        self.cart.borrow_mut().clear();
        Ok(())
    }
}

impl Catalog for Fake {
    fn list_products(&self) -> Result<Vec<Product>, CatalogFault> {
        Ok(vec![])
    }

    fn get_product(&self, id: String) -> Result<Product, CatalogFault> {
        self.record_call("catalog", "get")?;
        let price = Money::from_cents(SHOP_CURRENCY, 1_000);
        let summary = String::new();
        let description = vec![];
        let categories = vec![];
        Ok(Product {
            name: id.to_uppercase(),
            id,
            summary,
            description,
            price,
            categories,
        })
    }

    fn search_products(&self, _query: String) -> Result<Vec<Product>, CatalogFault> {
        Ok(vec![])
    }
}

impl Currency for Fake {
    fn supported_currencies(&self) -> Result<Vec<String>, CurrencyFault> {
        Ok(vec![])
    }

    /// Doubles every amount.
    fn convert(&self, amount: Money, to: String) -> Result<Money, CurrencyFault> {
        self.record_call("currency", "convert")?;
        let doubled = amount.times(2).expect("the amounts are small");
        Ok(Money {
            currency: to,
            ..doubled
        })
    }
}

impl Payment for Fake {
    fn charge(&self, amount: Money, _card: Card) -> Result<String, PaymentFault> {
        self.record_call("payment", &format!("charge {}", amount.units))?;
        self.payment.clone().map_or_else(|| Ok("tx-1".into()), Err)
    }
}

impl Shipping for Fake {
    fn quote(&self, _address: Address, _items: Vec<Item>) -> Result<Money, ShippingFault> {
        self.record_call("shipping", "quote")?;
        Ok(Money::from_cents(SHOP_CURRENCY, 500))
    }

    fn ship_order(&self, _address: Address, items: Vec<Item>) -> Result<String, ShippingFault> {
        self.record_call("shipment", &format!("ship {}", items.len()))?;
        Ok("TT-1".into())
    }
}

impl Email for Fake {
    fn send_confirmation(&self, recipient: String, order: Order) -> Result<(), EmailFault> {
        self.record_call("email", "send")?;
        self.emails.borrow_mut().push((recipient, order.order_id));
        Ok(())
    }
}

impl Log for Fake {
    fn log(&self, level: Level, message: &str) {
        self.log.log(level, message);
    }
}

impl Random for Fake {
    fn random_bytes(&self, count: usize) -> Vec<u8> {
        self.random.random_bytes(count)
    }
}

fn fake(broken: &'static str) -> Fake {
    let item = |id: &str, quantity| Item {
        product_id: id.into(),
        quantity,
    };
    Fake {
        cart: RefCell::new(vec![item("mug", 3), item("kite", 1)]),
        broken,
        ..Fake::default()
    }
}

fn request() -> OrderRequest {
    let text = |text: &str| text.to_owned();
    OrderRequest {
        user_id: text("ada"),
        currency: text("USD"),
        email: text("ada@fern.example"),
        address: Address {
            name: text("Ada Fern"),
            street: text("1 Quay"),
            postcode: text("1234"),
            city: text("Tarn"),
            country: text("Norway"),
        },
        card: Card {
            number: text("4539148803436467"),
            code: text("123"),
            expiry_month: 1,
            expiry_year: 2031,
        },
    }
}

#[test]
fn places_an_order_in_the_right_sequence() {
    let checkout = CheckoutHandler(fake(""));
    let order = checkout.place_order(request()).expect("nothing is broken");
    assert_eq!(order.order_id, "ORD-000102030405");
    assert_eq!(
        (order.tracking_id.as_str(), order.transaction_id.as_str()),
        ("TT-1", "tx-1")
    );
    assert_eq!(
        order.items.iter().map(|item| item.cost.units).collect::<Vec<_>>(),
        [60, 20]
    );
    assert_eq!(
        (
            order.shipping.units,
            order.total.units,
            order.total.currency.as_str()
        ),
        (10, 90, "USD")
    );
    let calls = checkout.0.calls.borrow();
    let tail = calls
        .iter()
        .skip_while(|call| *call != "shipping.quote")
        .map(String::as_str)
        .collect::<Vec<_>>();
    let expected = [
        "shipping.quote",
        "currency.convert",
        "cart.claim",
        "payment.charge 90",
        "shipment.ship 2",
        "cart.empty",
        "email.send",
    ];
    assert_eq!(tail, expected);
    assert_eq!(
        *checkout.0.emails.borrow(),
        [("ada@fern.example".to_owned(), order.order_id)]
    );
    assert!(checkout.0.cart.borrow().is_empty());
}

#[test]
fn failed_email_does_not_fail_the_order() {
    let checkout = CheckoutHandler(fake("email"));
    assert!(checkout.place_order(request()).is_ok());
    let lines = checkout.0.log.all();
    assert!(
        lines
            .iter()
            .any(|line| line.starts_with("warn continuing without email")),
        "{lines:?}"
    );
}

#[test]
fn fails_if_email_is_not_stored_or_cart_not_emptied() {
    for (broken, code) in [("email", 9), ("email", 7), ("cart.empty", 9), ("cart.empty", 8)] {
        let checkout = CheckoutHandler(Fake { code, ..fake(broken) });
        let Err(CheckoutFault::ShippingFailed(text)) = checkout.place_order(request()) else {
            panic!("{broken} fails")
        };
        assert!(
            text.contains("tx-1") && text.contains("do not order again"),
            "{text}"
        );
        let calls = checkout.0.calls.borrow();
        for call in ["cart.empty", "email.send"] {
            assert!(calls.iter().any(|made| made == call), "{broken}: {call} is tried");
        }
    }
}

#[test]
fn failure_before_payment_charges_nothing() {
    for broken in ["cart", "catalog", "currency", "shipping"] {
        let checkout = CheckoutHandler(fake(broken));
        let Err(CheckoutFault::CallFailed(error)) = checkout.place_order(request()) else {
            panic!("{broken} fails")
        };
        assert_eq!(
            (error.code, error.message),
            (8, format!("{broken}: no node serves it"))
        );
        assert!(
            !checkout
                .0
                .calls
                .borrow()
                .iter()
                .any(|call| call.starts_with("payment")),
            "{broken}"
        );
        assert_eq!(
            checkout.0.cart.borrow().len(),
            2,
            "{broken}: the cart is untouched"
        );
    }
}

#[test]
fn refused_card_keeps_the_cart() {
    let refused = |fault: PaymentFault| {
        let checkout = CheckoutHandler(Fake {
            payment: Some(fault),
            ..fake("")
        });
        let answer = checkout.place_order(request());
        assert_eq!(checkout.0.cart.borrow().len(), 2);
        assert_eq!(
            checkout.0.calls.borrow().last().map(String::as_str),
            Some("cart.release")
        );
        assert!(
            !checkout
                .0
                .calls
                .borrow()
                .iter()
                .any(|call| call.starts_with("shipment"))
        );
        answer
    };
    assert_eq!(
        refused(PaymentFault::Declined("old".into())),
        Err(CheckoutFault::Declined("old".into()))
    );
    assert_eq!(
        refused(PaymentFault::Invalid("odd".into())),
        Err(CheckoutFault::Invalid("odd".into()))
    );
}

#[test]
fn cart_stays_claimed_if_the_charge_has_an_unknown_outcome() {
    for (code, is_released) in [(3, true), (7, true), (5, false), (8, false)] {
        let checkout = CheckoutHandler(Fake {
            code,
            ..fake("payment")
        });
        assert!(checkout.place_order(request()).is_err());
        let calls = checkout.0.calls.borrow();
        assert_eq!(
            calls.iter().any(|call| call == "cart.release"),
            is_released,
            "{code}: {calls:?}"
        );
    }
}

#[test]
fn an_order_that_cannot_claim_the_cart_charges_nothing() {
    let refused = |claim: Option<CartFault>, broken: &'static str| {
        let checkout = CheckoutHandler(Fake {
            claim,
            code: 5,
            ..fake(broken)
        });
        let answer = checkout.place_order(request());
        let calls = checkout.0.calls.borrow();
        assert!(
            !calls.iter().any(|call| call.starts_with("payment")),
            "{answer:?}: {calls:?}"
        );
        answer.expect_err("the cart is not claimed")
    };
    let CheckoutFault::Invalid(reason) = refused(Some(CartFault::Busy), "") else {
        panic!("another order has the cart")
    };
    assert!(reason.contains("another order"), "{reason}");
    assert_eq!(
        refused(Some(CartFault::Invalid("changed".into())), ""),
        CheckoutFault::Invalid("changed".into())
    );
    for fault in [
        refused(Some(CartFault::Storage("the disk is full".into())), ""),
        refused(None, "cart.claim"),
    ] {
        assert!(matches!(fault, CheckoutFault::CallFailed(_)), "{fault:?}");
    }
}

#[test]
fn failure_after_the_charge_names_the_transaction() {
    let checkout = CheckoutHandler(fake("shipment"));
    let Err(CheckoutFault::ShippingFailed(text)) = checkout.place_order(request()) else {
        panic!("nothing ships")
    };
    assert!(
        text.contains("tx-1") && text.contains("no node serves it"),
        "{text}"
    );
    assert_eq!(checkout.0.cart.borrow().len(), 2, "the cart is kept");
    let calls = checkout.0.calls.borrow();
    assert!(
        !calls.iter().any(|call| call == "cart.release"),
        "it was charged, and is not sold again: {calls:?}"
    );
}

#[test]
fn rejects_invalid_requests_without_any_call() {
    let mut no_city = request();
    no_city.address.city = " ".into();
    let no_at = OrderRequest {
        email: "ada".into(),
        ..request()
    };
    for bad in [no_city, no_at] {
        let checkout = CheckoutHandler(fake(""));
        assert!(matches!(
            checkout.place_order(bad),
            Err(CheckoutFault::Invalid(_))
        ));
        assert!(checkout.0.calls.borrow().is_empty());
    }
}

#[test]
fn rejects_an_empty_cart() {
    let checkout = CheckoutHandler(Fake::default());
    assert_eq!(checkout.place_order(request()), Err(CheckoutFault::CartEmpty));
}
