//! Tests of a visitor's actions in the native shop. They also cover the WASM shop, which has the same code. Only the
//! capabilities are fakes.

use std::cell::RefCell;
use std::rc::Rc;

use catalog::CatalogHandler;
use native::{Platform, Shop};
use sdk::fake::{Counting, Lines, Memory, Stopped};
use sdk::http::{Request, Response};
use sdk::{Clock, Level, Log, Random};
use shop::{Address, Card, Cart, Catalog, Checkout, CheckoutFault, Item, Order, OrderRequest};

/// Number of random bytes for an order id, which is created before the cart is claimed.
const ORDER_ID_BYTES: usize = 6;
/// Number of random bytes for a transaction id, which is created while the card is charged.
const TRANSACTION_ID_BYTES: usize = 12;

#[derive(Default)]
struct FakePlatform {
    carts: Rc<Memory>,
    log: Lines,
    random: Counting,
    /// Another shop with the same carts. It places an order as soon as this one requests the given number of random
    /// bytes.
    rival: RefCell<Option<(usize, Box<Shop<FakePlatform>>)>>,
    /// Result of the other shop's order.
    rival_order: RefCell<Option<Result<Order, CheckoutFault>>>,
}

impl Platform for FakePlatform {
    type Store = Memory;

    fn carts(&self) -> &Memory {
        &self.carts
    }
}

impl Log for FakePlatform {
    fn log(&self, level: Level, message: &str) {
        self.log.log(level, message);
    }
}

impl Random for FakePlatform {
    fn random_bytes(&self, count: usize) -> Vec<u8> {
        let is_due = matches!(&*self.rival.borrow(), Some((at, _)) if *at == count);
        if is_due && let Some((_, rival)) = self.rival.take() {
            let rival: &Shop<FakePlatform> = &rival;
            let answer = rival.place_order(order_request());
            self.rival_order.replace(Some(answer));
        }
        self.random.random_bytes(count)
    }
}

impl Clock for FakePlatform {
    fn now_seconds(&self) -> u64 {
        Stopped(1_897_000_000).now_seconds()
    }
}

fn native() -> Shop<FakePlatform> {
    Shop(FakePlatform::default())
}

fn send(native: &Shop<FakePlatform>, method: &str, path: &str, body: &str) -> (Response, String) {
    let headers = vec![("cookie".to_owned(), "session=ada; currency=USD".to_owned())];
    let method = method.to_owned();
    let path = path.to_owned();
    let body = body.as_bytes().to_vec();
    let response = native.handle(Request {
        method,
        path,
        headers,
        body,
        ..Request::default()
    });
    let page = String::from_utf8_lossy(&response.body).into_owned();
    (response, page)
}

#[test]
fn visitor_browses_fills_a_cart_and_buys() {
    let native = native();
    let (home, html) = send(&native, "GET", "/", "");
    assert_eq!(home.status, 200);
    assert_eq!(
        html.matches("class=\"card\"").count(),
        CatalogHandler.list_products().expect("it never fails").len()
    );

    let (_, page) = send(&native, "GET", "/product/storm-kettle", "");
    assert!(
        page.contains("id=\"price\">$66.94<"),
        "59.50 euros at 1.125: {page}"
    );
    assert!(page.contains("id=\"recommendations\""));

    for item in [
        "product_id=storm-kettle&quantity=2",
        "product_id=harbour-mug&quantity=1",
    ] {
        assert_eq!(send(&native, "POST", "/cart", item).0.status, 303);
    }
    let (_, page) = send(&native, "GET", "/cart", "");
    assert!(
        page.contains("id=\"cart-count\">3<") && page.contains("id=\"total\">$154.35<"),
        "{page}"
    );

    let form = "email=ada%40fern.example&name=Ada&street=1+Quay&postcode=1&city=Tarn&country=Norway\
                &card_number=4539+1488+0343+6467&card_month=1&card_year=2039&card_code=123";
    let (bought, page) = send(&native, "POST", "/cart/checkout", form);
    assert_eq!(bought.status, 200, "{page}");
    assert!(page.contains("id=\"order-id\">ORD-") && page.contains("id=\"tracking-id\">TT-NO-3-"));
    assert!(
        page.contains("id=\"total\">$154.35<"),
        "the cart's total is what is charged"
    );
    assert!(send(&native, "GET", "/cart", "").1.contains("id=\"cart-empty\""));
    let lines = native.0.log.all();
    assert!(
        lines.iter().any(|line| line.starts_with("info would send")),
        "{lines:?}"
    );
    assert!(
        !lines
            .iter()
            .any(|line| line.starts_with("warn") || line.starts_with("error")),
        "{lines:?}"
    );
}

fn order_request() -> OrderRequest {
    let text = |text: &str| text.to_owned();
    OrderRequest {
        user_id: text("ada"),
        currency: text("EUR"),
        email: text("ada@fern.example"),
        address: Address {
            name: text("Ada"),
            street: text("1 Quay"),
            postcode: text("1"),
            city: text("Tarn"),
            country: text("Norway"),
        },
        card: Card {
            number: text("4539148803436467"),
            code: text("123"),
            expiry_month: 1,
            expiry_year: 2039,
        },
    }
}

#[test]
fn of_two_orders_of_one_cart_at_the_same_time_one_is_charged() {
    for (moment, is_first_charged) in [(ORDER_ID_BYTES, false), (TRANSACTION_ID_BYTES, true)] {
        let native = &native();
        let mug = Item {
            product_id: "harbour-mug".into(),
            quantity: 1,
        };
        let added = native.add_item("ada".into(), mug);
        assert!(added.is_ok(), "{added:?}");
        let rival = Shop(FakePlatform {
            carts: Rc::clone(&native.0.carts),
            ..FakePlatform::default()
        });
        // Both shops count their random bytes from zero. Other bytes give the rival another order id.
        rival.0.random.random_bytes(1);
        native.0.rival.replace(Some((moment, Box::new(rival))));

        let first = native.place_order(order_request());
        let second = native.0.rival_order.take().expect("it was placed meanwhile");
        let (charged, refused) = if is_first_charged { (first, second) } else { (second, first) };
        assert!(charged.is_ok(), "{charged:?}");
        assert!(matches!(refused, Err(CheckoutFault::Invalid(_))), "{refused:?}");
        assert_eq!(native.place_order(order_request()), Err(CheckoutFault::CartEmpty));
    }
}

#[test]
fn declined_card_leaves_the_cart_full() {
    let native = native();
    send(&native, "POST", "/cart", "product_id=harbour-mug&quantity=1");
    let form = "email=ada%40fern.example&name=Ada&street=1+Quay&postcode=1&city=Tarn&country=Norway\
                &card_number=4539+1488+0343+6467&card_month=1&card_year=2029&card_code=123";
    let (refused, page) = send(&native, "POST", "/cart/checkout", form);
    assert_eq!(refused.status, 422);
    assert!(page.contains("the card has expired") && page.contains("data-product=\"harbour-mug\""));
}
