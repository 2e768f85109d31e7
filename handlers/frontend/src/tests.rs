//! Tests of the whole frontend with fake handlers, any of which can be made to fail.

use std::cell::RefCell;

use sdk::fake::{Counting, Lines};
use sdk::{CallError, Level};
use shop::{
    AdFault, Address, CartFault, CatalogFault, CheckoutFault, CurrencyFault, Item, Money, Notice, Order,
    OrderItem, OrderRequest, Product, RecommendationFault, SHOP_CURRENCY, ShippingFault,
};

use super::*;

#[derive(Default)]
struct Fake {
    broken: &'static [&'static str],
    cart: RefCell<Vec<Item>>,
    refusal: Option<CheckoutFault>,
    orders: RefCell<Vec<OrderRequest>>,
    conversions: RefCell<u32>,
    log: Lines,
    random: Counting,
}

impl Fake {
    fn check_available(&self, handler: &str) -> Result<(), CallError> {
        if self.broken.contains(&handler) {
            return Err(CallError {
                code: 8,
                message: "no node serves it".into(),
                retryable: true,
            });
        }
        Ok(())
    }
}

fn products() -> Vec<Product> {
    let product = |id: &str, name: &str| Product {
        id: id.into(),
        name: name.into(),
        summary: "A <fine> thing.".into(),
        description: vec!["Long text.".into()],
        price: Money::from_cents(SHOP_CURRENCY, 1_000),
        categories: vec![if id == "kite" { "play".into() } else { "kitchen".into() }],
    };
    vec![
        product("mug", "Mug"),
        product("kettle", "Kettle"),
        product("kite", "Kite"),
    ]
}

impl Catalog for Fake {
    fn list_products(&self) -> Result<Vec<Product>, CatalogFault> {
        self.check_available("catalog")?;
        Ok(products())
    }

    fn get_product(&self, id: String) -> Result<Product, CatalogFault> {
        self.check_available("catalog")?;
        products()
            .into_iter()
            .find(|product| product.id == id)
            .ok_or(CatalogFault::NotFound(id))
    }

    fn search_products(&self, query: String) -> Result<Vec<Product>, CatalogFault> {
        Ok(self
            .list_products()?
            .into_iter()
            .filter(|product| product.id.contains(&query))
            .collect())
    }
}

impl Cart for Fake {
    fn get_cart(&self, _user: String) -> Result<Vec<Item>, CartFault> {
        self.check_available("cart")?;
        Ok(self.cart.borrow().clone())
    }

    fn claim_cart(&self, _user: String, _order: String, _items: Vec<Item>) -> Result<(), CartFault> {
        Ok(())
    }

    fn release_cart(&self, _user: String, _order: String) -> Result<(), CartFault> {
        Ok(())
    }

    fn add_item(&self, _user: String, item: Item) -> Result<Vec<Item>, CartFault> {
        self.check_available("cart")?;
        if item.quantity == 0 {
            return Err(CartFault::Invalid("the quantity is 0".into()));
        }
        self.cart.borrow_mut().push(item);
        Ok(self.cart.borrow().clone())
    }

    fn set_quantity(&self, _user: String, item: Item) -> Result<Vec<Item>, CartFault> {
        let mut cart = self.cart.borrow_mut();
        cart.retain(|existing| existing.product_id != item.product_id);
        if item.quantity > 0 {
            cart.push(item);
        }
        Ok(cart.clone())
    }

    fn empty_cart(&self, _user: String) -> Result<(), CartFault> {
        self.check_available("cart")?;
        self.cart.borrow_mut().clear();
        Ok(())
    }
}

impl Checkout for Fake {
    fn place_order(&self, request: OrderRequest) -> Result<Order, CheckoutFault> {
        self.check_available("checkout")?;
        if let Some(refusal) = &self.refusal {
            return Err(refusal.clone());
        }
        let cost = Money::from_cents(&request.currency, 2_000);
        let id = "mug".to_owned();
        let name = "Mug".to_owned();
        let order = Order {
            order_id: "ORD-77".into(),
            tracking_id: "TT-1".into(),
            transaction_id: "tx-1".into(),
            items: vec![OrderItem {
                product_id: id,
                name,
                quantity: 2,
                cost,
            }],
            shipping: Money::from_cents(&request.currency, 500),
            total: Money::from_cents(&request.currency, 2_500),
            address: request.address.clone(),
        };
        self.orders.borrow_mut().push(request);
        Ok(order)
    }
}

impl Currency for Fake {
    fn supported_currencies(&self) -> Result<Vec<String>, CurrencyFault> {
        self.check_available("currency")?;
        Ok(vec!["EUR".into(), "USD".into()])
    }

    fn convert(&self, amount: Money, to: String) -> Result<Money, CurrencyFault> {
        *self.conversions.borrow_mut() += 1;
        self.check_available("currency")?;
        Ok(Money {
            currency: to,
            ..amount
        })
    }
}

impl Shipping for Fake {
    fn quote(&self, _address: Address, _items: Vec<Item>) -> Result<Money, ShippingFault> {
        self.check_available("shipping")?;
        Ok(Money::from_cents(SHOP_CURRENCY, 500))
    }

    fn ship_order(&self, _address: Address, _items: Vec<Item>) -> Result<String, ShippingFault> {
        Err(ShippingFault::NothingToShip)
    }
}

impl Recommendation for Fake {
    fn list_recommendations(&self, product_ids: Vec<String>) -> Result<Vec<String>, RecommendationFault> {
        self.check_available("recommendation")?;
        Ok(products()
            .into_iter()
            .map(|product| product.id)
            .filter(|id| !product_ids.contains(id))
            .collect())
    }
}

impl Ad for Fake {
    fn get_ads(&self, _categories: Vec<String>) -> Result<Vec<Notice>, AdFault> {
        self.check_available("ad")?;
        Ok(vec![Notice {
            text: "Look!".into(),
            product_id: "kite".into(),
        }])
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

fn frontend_without(broken: &'static [&'static str]) -> FrontendHandler<Fake> {
    FrontendHandler(Fake {
        broken,
        ..Fake::default()
    })
}

fn frontend_with_cart(mut world: Fake, ids: &[&str]) -> FrontendHandler<Fake> {
    let item = |id: &&str| Item {
        product_id: (*id).to_owned(),
        quantity: 2,
    };
    world.cart = RefCell::new(ids.iter().map(item).collect());
    FrontendHandler(world)
}

fn request(method: &str, target: &str, body: &str) -> Request {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let headers = vec![("cookie".to_owned(), "session=s-1; currency=USD".to_owned())];
    let method = method.to_owned();
    let path = path.to_owned();
    let query = query.to_owned();
    Request {
        method,
        path,
        query,
        headers,
        body: body.as_bytes().to_vec(),
    }
}

fn get(frontend: &FrontendHandler<Fake>, target: &str) -> (u16, String) {
    let response = frontend.handle(request("GET", target, ""));
    (
        response.status,
        String::from_utf8(response.body).expect("pages are UTF-8"),
    )
}

fn post(frontend: &FrontendHandler<Fake>, target: &str, body: &str) -> Response {
    frontend.handle(request("POST", target, body))
}

const BUY: &str = "email=ada%40fern.example&name=Ada+Fern&street=1+Quay&postcode=1&city=Tarn&country=Norway\
                   &card_number=4539148803436467&card_month=1&card_year=2039&card_code=123";

#[test]
fn home_shows_every_product_priced_and_escaped() {
    let (status, page) = get(&frontend_without(&[]), "/");
    assert_eq!(status, 200);
    for id in ["mug", "kettle", "kite"] {
        assert!(page.contains(&format!("data-product=\"{id}\"")), "{id}");
    }
    assert!(page.contains("A &lt;fine&gt; thing.") && !page.contains("<fine>"));
    assert!(page.contains("$10.00") && page.contains("data-ad=\"kite\""));
    assert!(page.contains("<option value=\"USD\" selected>"));
}

#[test]
fn search_and_category_filter_products() {
    let (_, found) = get(&frontend_without(&[]), "/?q=kite");
    assert!(found.contains("data-product=\"kite\"") && !found.contains("data-product=\"mug\""));
    let (_, kitchen) = get(&frontend_without(&[]), "/?category=kitchen");
    assert!(kitchen.contains("data-product=\"mug\"") && !kitchen.contains("data-product=\"kite\""));
    let (status, nothing) = get(&frontend_without(&[]), "/?q=%3Cscript%3E");
    assert_eq!(status, 200);
    assert!(nothing.contains("id=\"nothing\"") && !nothing.contains("<script>"));
}

#[test]
fn new_visitor_gets_a_session_and_a_known_one_keeps_it() {
    let frontend = frontend_without(&[]);
    let fresh = frontend.handle(Request {
        method: "GET".into(),
        path: "/".into(),
        ..Request::default()
    });
    let cookie = fresh.header("set-cookie").expect("a new visitor gets a cookie");
    assert!(
        cookie.starts_with("session=000102030405060708090a0b0c0d0e0f; Path=/;"),
        "{cookie}"
    );
    assert!(cookie.contains("HttpOnly") && cookie.contains("SameSite=Lax"));
    assert_eq!(
        frontend.handle(request("GET", "/", "")).header("set-cookie"),
        None
    );
}

#[test]
fn product_page_offers_it_and_recommends_others() {
    let (status, page) = get(&frontend_with_cart(Fake::default(), &["kettle"]), "/product/mug");
    assert_eq!(status, 200);
    assert!(page.contains("class=\"offer\" data-product=\"mug\"") && page.contains("id=\"add-to-cart\""));
    let recommendations = page
        .split("id=\"recommendations\"")
        .nth(1)
        .expect("there are recommendations");
    assert!(recommendations.contains("data-product=\"kite\""));
    assert!(
        !recommendations.contains("data-product=\"kettle\"")
            && !recommendations.contains("data-product=\"mug\"")
    );
    assert_eq!(get(&frontend_without(&[]), "/product/carpet").0, 404);
}

#[test]
fn renders_pages_without_optional_handlers() {
    let world = Fake {
        broken: &["ad", "recommendation", "currency", "shipping"],
        ..Fake::default()
    };
    let frontend = frontend_with_cart(world, &["mug"]);
    for (target, price) in [
        ("/", "€10.00"),
        ("/product/mug", "€10.00"),
        ("/cart", "id=\"total\">€20.00<"),
    ] {
        let (status, page) = get(&frontend, target);
        assert_eq!(status, 200, "{target}");
        assert!(page.contains(price), "{target}: in the shop's own currency");
        assert!(
            !page.contains("id=\"recommendations\"") && !page.contains("id=\"notices\""),
            "{target}"
        );
    }
    assert_eq!(
        *frontend.0.conversions.borrow(),
        3,
        "a silent handler is asked once per page"
    );
    assert_eq!(get(&frontend_without(&["cart"]), "/product/mug").0, 200);
}

#[test]
fn missing_catalog_is_named_on_an_error_page() {
    for target in ["/", "/product/mug"] {
        let (status, page) = get(&frontend_without(&["catalog"]), target);
        assert_eq!(status, 502, "{target}");
        assert!(
            page.contains("data-handler=\"catalog\"") && page.contains("no node serves it"),
            "{page}"
        );
    }
    let (status, page) = get(&frontend_without(&["cart"]), "/cart");
    assert_eq!(status, 502);
    assert!(page.contains("data-handler=\"cart\""));
}

#[test]
fn adding_redirects_to_the_cart() {
    let frontend = frontend_without(&[]);
    let response = post(&frontend, "/cart", "product_id=mug&quantity=2");
    assert_eq!(
        (response.status, response.header("location")),
        (303, Some("/cart"))
    );
    let (_, page) = get(&frontend, "/cart");
    assert!(page.contains("data-quantity=\"2\"") && page.contains("id=\"cart-count\">2<"));
    assert!(
        page.contains("id=\"total\">$25.00"),
        "two mugs and the carriage: {page}"
    );
    assert_eq!(post(&frontend, "/cart", "product_id=mug&quantity=x").status, 422);
    assert_eq!(post(&frontend, "/cart", "product_id=mug&quantity=0").status, 422);
    assert_eq!(
        post(&frontend, "/cart", "product_id=carpet&quantity=1").status,
        404
    );
    assert_eq!(
        post(&frontend, "/cart/empty", "").header("location"),
        Some("/cart")
    );
    assert!(get(&frontend, "/cart").1.contains("id=\"cart-empty\""));
}

#[test]
fn checkout_places_the_order_and_shows_its_id() {
    let frontend = frontend_with_cart(Fake::default(), &["mug"]);
    let response = post(&frontend, "/cart/checkout", BUY);
    assert_eq!(response.status, 200);
    let page = String::from_utf8(response.body).expect("pages are UTF-8");
    assert!(page.contains("id=\"order-id\">ORD-77<") && page.contains("id=\"tracking-id\">TT-1<"));
    let ordered = frontend.0.orders.borrow();
    let [order] = ordered.as_slice() else {
        panic!("one order")
    };
    assert_eq!((order.user_id.as_str(), order.currency.as_str()), ("s-1", "USD"));
    assert_eq!(
        (order.email.as_str(), order.card.expiry_year),
        ("ada@fern.example", 2039)
    );
}

#[test]
fn quantities_are_changed_and_items_removed_in_the_cart() {
    let frontend = frontend_with_cart(Fake::default(), &["mug", "kite"]);
    let response = post(&frontend, "/cart/quantity", "product_id=mug&quantity=7");
    assert_eq!(
        (response.status, response.header("location")),
        (303, Some("/cart"))
    );
    assert!(get(&frontend, "/cart").1.contains("data-quantity=\"7\""));
    post(&frontend, "/cart/quantity", "product_id=mug&quantity=7&remove=1");
    let (_, page) = get(&frontend, "/cart");
    assert!(page.contains("data-product=\"kite\"") && !page.contains("data-quantity=\"7\""));
    assert_eq!(
        post(&frontend, "/cart/quantity", "product_id=kite&quantity=x").status,
        422
    );
}

#[test]
fn error_page_links_to_its_trace() {
    let frontend = FrontendHandler(Fake {
        refusal: Some(CheckoutFault::ShippingFailed("no carrier".to_owned())),
        ..Fake::default()
    });
    let mut order = request("POST", "/cart/checkout", BUY);
    let trace = "4bf92f3577b34da6a3ce929d0e0e4736";
    let parent = format!("00-{trace}-00f067aa0ba902b7-01");
    order.headers.push(("traceparent".to_owned(), parent));
    let response = frontend.handle(order);
    assert_eq!(response.status, 502);
    assert!(String::from_utf8_lossy(&response.body).contains(&format!("/~ingress/traces/{trace}")));
}

#[test]
fn reloading_the_confirmation_shows_the_order_again() {
    let frontend = frontend_with_cart(Fake::default(), &["mug"]);
    let mut order = request("POST", "/cart/checkout", BUY);
    let trace = "4bf92f3577b34da6a3ce929d0e0e4736";
    let parent = format!("00-{trace}-00f067aa0ba902b7-01");
    order.headers.push(("traceparent".to_owned(), parent));
    let response = frontend.handle(order);
    let link = format!("href=\"/~ingress/traces/{trace}\"");
    assert!(String::from_utf8_lossy(&response.body).contains(&link));
    let cookie = response.header("set-cookie").expect("the order is remembered");
    let cookie = cookie.split(';').next().expect("a cookie has a value").to_owned();

    let empty = FrontendHandler(Fake {
        refusal: Some(CheckoutFault::CartEmpty),
        ..Fake::default()
    });
    let mut again = request("POST", "/cart/checkout", BUY);
    again.headers.push(("cookie".to_owned(), cookie.clone()));
    assert_eq!(empty.handle(again).header("location"), Some("/order"));
    let mut reload = request("GET", "/order", "");
    reload.headers.push(("cookie".to_owned(), cookie));
    let page = String::from_utf8(empty.handle(reload).body).expect("pages are UTF-8");
    assert!(
        page.contains("id=\"order-id\">ORD-77<") && page.contains(&link),
        "{page}"
    );

    let mut forged = request("GET", "/order", "");
    let value = "order=<b>.TT-1.".to_owned();
    forged.headers.push(("cookie".to_owned(), value));
    assert_eq!(empty.handle(forged).status, 404);
}

#[test]
fn error_pages_have_the_header_of_the_shop() {
    let (status, page) = get(&frontend_without(&["catalog", "currency"]), "/product/mug");
    assert_eq!(status, 502);
    assert!(page.contains("class=\"bag\" href=\"/cart\"") && page.contains("role=\"search\""));
}

#[test]
fn refused_checkout_keeps_the_form_except_the_card() {
    let refusal = Some(CheckoutFault::Declined("the card has expired".into()));
    let frontend = frontend_with_cart(
        Fake {
            refusal,
            ..Fake::default()
        },
        &["mug"],
    );
    let response = post(
        &frontend,
        "/cart/checkout",
        &BUY.replace("4539148803436467", "4000000000000002"),
    );
    let page = String::from_utf8(response.body).expect("pages are UTF-8");
    assert_eq!(response.status, 422);
    assert!(page.contains("id=\"refusal\"") && page.contains("the card has expired"));
    assert!(page.contains("value=\"Ada Fern\"") && !page.contains("4000000000000002"));
    let odd = post(
        &frontend,
        "/cart/checkout",
        &BUY.replace("card_month=1", "card_month=soon"),
    );
    assert_eq!(odd.status, 422);
}

#[test]
fn handles_empty_cart_and_unavailable_checkout() {
    let empty = FrontendHandler(Fake {
        refusal: Some(CheckoutFault::CartEmpty),
        ..Fake::default()
    });
    assert_eq!(
        post(&empty, "/cart/checkout", BUY).header("location"),
        Some("/cart")
    );
    let response = post(
        &frontend_with_cart(
            Fake {
                broken: &["checkout"],
                ..Fake::default()
            },
            &["mug"],
        ),
        "/cart/checkout",
        BUY,
    );
    assert_eq!(response.status, 502);
    assert!(String::from_utf8_lossy(&response.body).contains("data-handler=\"checkout\""));
}

#[test]
fn switching_currency_redirects_within_the_shop() {
    let frontend = frontend_without(&[]);
    let response = post(&frontend, "/currency", "currency=EUR&back=%2Fproduct%2Fmug");
    assert_eq!(
        (response.status, response.header("location")),
        (303, Some("/product/mug"))
    );
    assert!(
        response
            .header("set-cookie")
            .is_some_and(|cookie| cookie.starts_with("currency=EUR; Path=/"))
    );
    for elsewhere in [
        "https%3A%2F%2Fevil.example",
        "%2F%2Fevil.example",
        "%2F%5Cevil.example",
        "",
    ] {
        let response = post(&frontend, "/currency", &format!("currency=EUR&back={elsewhere}"));
        assert_eq!(response.header("location"), Some("/"), "{elsewhere}");
    }
    assert_eq!(
        post(&frontend, "/currency", "currency=%0D%0A&back=%2F").header("set-cookie"),
        None
    );
}

#[test]
fn serves_known_files_only() {
    let frontend = frontend_without(&[]);
    assert_eq!(get(&frontend, "/health"), (200, "ok\n".into()));
    assert!(get(&frontend, "/style.css").1.contains("prefers-color-scheme"));
    let picture = frontend.handle(request("GET", "/pictures/storm-kettle.svg", ""));
    assert_eq!(picture.header("content-type"), Some("image/svg+xml"));
    assert_eq!(get(&frontend, "/pictures/storm-kettle.png").0, 404);
    assert_eq!(get(&frontend, "/nowhere").0, 404);
    assert_eq!(post(&frontend, "/", "").status, 405);
    let wrong = frontend.handle(request("GET", "/cart/checkout", ""));
    assert_eq!((wrong.status, wrong.header("allow")), (405, Some("POST")));
    let page = frontend.handle(request("GET", "/", ""));
    assert!(
        page.header("content-security-policy")
            .is_some_and(|policy| policy.starts_with("default-src 'none'"))
    );
}
