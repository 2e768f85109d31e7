//! The whole shop as one native program. Each import is linked directly to the crate of the handler that serves it.
//!
//! It uses the same business code as the ten components, but no WASM, copies, traces or limits. `cargo xtask bench
//! shop` measures the overhead of Cleave against it. State is in memory and is lost at exit. Without a queue, a
//! confirmation is written immediately. `shop-native` serves it over HTTP.

pub mod platform;
pub mod server;

use ad::AdHandler;
use cart::CartHandler;
use catalog::CatalogHandler;
use checkout::CheckoutHandler;
use currency::CurrencyHandler;
use email::EmailHandler;
use frontend::FrontendHandler;
use payment::PaymentHandler;
use recommendation::RecommendationHandler;
use sdk::http::{Handler, Request, Response};
use sdk::{Clock, KeyValue, Level, Log, Random};
use shipping::ShippingHandler;
use shop::*;

/// Platform capabilities of the handlers, provided by references instead of a runtime.
pub trait Platform: Log + Random + Clock {
    /// Type of the store for carts.
    type Store: KeyValue;

    /// Returns the store for carts.
    fn carts(&self) -> &Self::Store;
}

/// All handlers, based on one platform.
pub struct Shop<W>(pub W);

impl<W: Platform> Shop<W> {
    /// Handles one request of a visitor.
    pub fn handle(&self, request: Request) -> Response {
        FrontendHandler(self).handle(request)
    }
}

/// Implements a handler's trait by delegating each call to that handler.
macro_rules! delegate {
    ($contract:ident by |$world:ident| $handler:expr; $($function:ident($($name:ident: $type:ty),*) -> $result:ty;)*) => {
        impl<W: Platform> $contract for &Shop<W> {
            $(fn $function(&self, $($name: $type),*) -> $result {
                let $world: &Shop<W> = self;
                $contract::$function(&$handler, $($name),*)
            })*
        }
    };
}

delegate! { Ad by |_world| AdHandler; get_ads(categories: Vec<String>) -> Result<Vec<Notice>, AdFault>; }
delegate! { Catalog by |_world| CatalogHandler;
    list_products() -> Result<Vec<Product>, CatalogFault>;
    get_product(id: String) -> Result<Product, CatalogFault>;
    search_products(query: String) -> Result<Vec<Product>, CatalogFault>;
}
delegate! { Checkout by |world| CheckoutHandler(world); place_order(request: OrderRequest) -> Result<Order, CheckoutFault>; }
delegate! { Currency by |_world| CurrencyHandler;
    supported_currencies() -> Result<Vec<String>, CurrencyFault>;
    convert(amount: Money, to: String) -> Result<Money, CurrencyFault>;
}
delegate! { Email by |world| EmailHandler(world); send_confirmation(recipient: String, order: Order) -> Result<(), EmailFault>; }
delegate! { Payment by |world| PaymentHandler(world); charge(amount: Money, card: Card) -> Result<String, PaymentFault>; }
delegate! { Recommendation by |world| RecommendationHandler(world);
    list_recommendations(product_ids: Vec<String>) -> Result<Vec<String>, RecommendationFault>;
}
delegate! { Shipping by |world| ShippingHandler(world);
    quote(address: Address, items: Vec<Item>) -> Result<Money, ShippingFault>;
    ship_order(address: Address, items: Vec<Item>) -> Result<String, ShippingFault>;
}
delegate! { Cart by |world| CartHandler(world.0.carts(), world);
    get_cart(user_id: String) -> Result<Vec<Item>, CartFault>;
    claim_cart(user_id: String, order_id: String, items: Vec<Item>) -> Result<(), CartFault>;
    release_cart(user_id: String, order_id: String) -> Result<(), CartFault>;
    add_item(user_id: String, item: Item) -> Result<Vec<Item>, CartFault>;
    set_quantity(user_id: String, item: Item) -> Result<Vec<Item>, CartFault>;
    empty_cart(user_id: String) -> Result<(), CartFault>;
}

impl<W: Platform> Log for &Shop<W> {
    fn log(&self, level: Level, message: &str) {
        self.0.log(level, message);
    }
}

impl<W: Platform> Random for &Shop<W> {
    fn random_bytes(&self, count: usize) -> Vec<u8> {
        self.0.random_bytes(count)
    }
}

impl<W: Platform> Clock for &Shop<W> {
    fn now_seconds(&self) -> u64 {
        self.0.now_seconds()
    }
}
