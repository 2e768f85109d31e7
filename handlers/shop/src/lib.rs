//! Contracts of the shop in Rust: one trait per interface, with shared types for all handlers.
//!
//! Everything is generated from `handlers/wit/shop.wit`, except the arithmetic of `money`. A handler implements the
//! traits of its exports and uses the traits of its imports. Because all handlers share the types, they can also be
//! linked natively, without WASM.

mod money;

pub use bindings::shop::ad::types::{Ad as Notice, Fault as AdFault};
pub use bindings::shop::cart::types::{Fault as CartFault, Item};
pub use bindings::shop::catalog::types::{Fault as CatalogFault, Product};
pub use bindings::shop::checkout::types::{Fault as CheckoutFault, Order, OrderItem, OrderRequest};
pub use bindings::shop::currency::types::{Fault as CurrencyFault, Money};
pub use bindings::shop::email::types::Fault as EmailFault;
pub use bindings::shop::payment::types::{Card, Fault as PaymentFault};
pub use bindings::shop::recommendation::types::Fault as RecommendationFault;
pub use bindings::shop::shipping::types::{Address, Fault as ShippingFault};

/// Currency of the shop's prices.
pub const SHOP_CURRENCY: &str = "EUR";

/// Every handler of the shop links this crate, so all of them use it.
#[cfg(target_arch = "wasm32")]
#[global_allocator]
static ALLOCATOR: sdk::Allocator = sdk::Allocator::new();

sdk::contract! { path: "../wit", world: "shop" }
