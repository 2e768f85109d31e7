//! The checkout handler: turns a cart into an order with calls to seven other handlers.
//!
//! Steps that can be undone come first. A failure before the charge has no effect. A failure after the charge is
//! reported in the error.
//!
//! The order claims the cart just before the charge, so only one of several concurrent orders is charged. The claim
//! ends when the cart is emptied, or when the card was certainly not charged.
//!
//! A failed e-mail does not cancel an order and is only logged. If the e-mail could not be queued, or the cart is still
//! full, the order returns an error. Success therefore means that both are done.

use sdk::{CallError, Log, Outcome, Random};
use shop::{
    Cart, CartFault, Catalog, Checkout, CheckoutFault, Currency, Email, Item, Money, Order, OrderItem,
    OrderRequest, Payment, PaymentFault, Shipping, ShippingFault,
};

sdk::handler! { path: "../wit", world: "checkout", contract: shop, handler: CheckoutHandler(World) }

/// Error codes of calls that never ran.
const NEVER_RAN: [u16; 4] = [
    CallError::NOT_FOUND,
    CallError::INVALID,
    CallError::REJECTED,
    CallError::OVERLOADED,
];
/// Error codes of a queue that stored nothing: it is full, or it cannot be written.
const NOT_STORED: [u16; 2] = [CallError::OVERLOADED, CallError::INTERNAL];

/// The checkout handler.
pub struct CheckoutHandler<W>(pub W);

impl<W> Checkout for CheckoutHandler<W>
where
    W: Cart + Catalog + Currency + Email + Payment + Shipping + Log + Random,
{
    fn place_order(&self, request: OrderRequest) -> Result<Order, CheckoutFault> {
        validate(&request)?;
        let cart = self.0.get_cart(request.user_id.clone()).required("cart")?;
        if cart.is_empty() {
            return Err(CheckoutFault::CartEmpty);
        }
        let items = self.price_items(&cart, &request.currency)?;
        let shipping = self.shipping_cost(&request, &cart)?;
        let total = items
            .iter()
            .try_fold(shipping.clone(), |sum, item| sum.plus(&item.cost))
            .ok_or_else(total_too_large)?;
        let order_id = format!("ORD-{}", self.0.random_hex(6).to_uppercase());
        self.claim(&request, &order_id, &cart)
            .inspect_err(|_| self.release(&request, &order_id))?;
        let transaction_id = self.charge(&total, &request, &order_id)?;
        let tracking_id = self.ship(&request, cart, &transaction_id)?;
        let order = Order {
            order_id,
            tracking_id,
            transaction_id,
            items,
            shipping,
            total,
            address: request.address,
        };
        let emptied = self.0.empty_cart(request.user_id).required("cart");
        let sent = self
            .0
            .send_confirmation(request.email, order.clone())
            .required("email");
        if let Err(error) = emptied {
            return Err(self.failure_after_payment(&order, &error.message));
        }
        match sent {
            Err(error) if NOT_STORED.contains(&error.code) => {
                return Err(self.failure_after_payment(&order, &error.message));
            }
            Err(error) => self.0.warn(&format!("continuing without {}", error.message)),
            Ok(()) => {}
        }
        self.0.info(&format!(
            "placed {}; order lines: {}",
            order.order_id,
            order.items.len()
        ));
        Ok(order)
    }
}

impl<W> CheckoutHandler<W>
where
    W: Catalog + Currency + Shipping + Log,
{
    fn price_items(&self, cart: &[Item], currency: &str) -> Result<Vec<OrderItem>, CheckoutFault> {
        let lines = cart.iter().map(|item| {
            let product = self.0.get_product(item.product_id.clone()).required("catalog")?;
            let price = self
                .0
                .convert(product.price, currency.to_owned())
                .required("currency")?;
            Ok(OrderItem {
                product_id: product.id,
                name: product.name,
                quantity: item.quantity,
                cost: price.times(item.quantity).ok_or_else(total_too_large)?,
            })
        });
        lines.collect()
    }

    fn shipping_cost(&self, request: &OrderRequest, cart: &[Item]) -> Result<Money, CheckoutFault> {
        let quote = self
            .0
            .quote(request.address.clone(), cart.to_vec())
            .required("shipping")?;
        Ok(self
            .0
            .convert(quote, request.currency.clone())
            .required("currency")?)
    }

    /// Ships the order. The card is already charged, so every error names the transaction and staff can refund it.
    fn ship(
        &self,
        request: &OrderRequest,
        cart: Vec<Item>,
        transaction: &str,
    ) -> Result<String, CheckoutFault> {
        let reason = match self.0.ship_order(request.address.clone(), cart) {
            Ok(tracking_id) => return Ok(tracking_id),
            Err(ShippingFault::InvalidAddress(reason)) => reason,
            Err(ShippingFault::NothingToShip) => "there was nothing to ship".to_owned(),
            Err(ShippingFault::CallFailed(error)) => error.message,
        };
        self.0
            .error(&format!("charged {transaction}, but shipping failed: {reason}"));
        Err(CheckoutFault::ShippingFailed(format!(
            "{reason}; the card was charged as {transaction}"
        )))
    }
}

impl<W: Cart + Log> CheckoutHandler<W> {
    /// Claims the cart with the items that were priced.
    fn claim(&self, request: &OrderRequest, order_id: &str, cart: &[Item]) -> Result<(), CheckoutFault> {
        let claimed = self
            .0
            .claim_cart(request.user_id.clone(), order_id.to_owned(), cart.to_vec());
        match claimed {
            Err(CartFault::Busy) => Err(CheckoutFault::Invalid(
                "another order of this cart is in progress; wait until it completes".to_owned(),
            )),
            Err(CartFault::Invalid(reason)) => Err(CheckoutFault::Invalid(reason)),
            result => Ok(result.required("cart")?),
        }
    }

    /// Charges the card. Releases the cart only if the card was certainly not charged. After a call with an unknown
    /// outcome, such as a missed deadline, a second order could charge the card again.
    fn charge(&self, total: &Money, request: &OrderRequest, order_id: &str) -> Result<String, CheckoutFault>
    where
        W: Payment,
    {
        let result = self.0.charge(total.clone(), request.card.clone());
        let is_uncharged = match &result {
            Ok(_) => false,
            Err(PaymentFault::CallFailed(error)) => NEVER_RAN.contains(&error.code),
            Err(PaymentFault::Invalid(_) | PaymentFault::Declined(_)) => true,
        };
        if is_uncharged {
            self.release(request, order_id);
        }
        match result {
            Err(PaymentFault::Invalid(reason)) => Err(CheckoutFault::Invalid(reason)),
            Err(PaymentFault::Declined(reason)) => Err(CheckoutFault::Declined(reason)),
            result => Ok(result.required("payment")?),
        }
    }

    /// Releases the cart of an order that was not charged.
    fn release(&self, request: &OrderRequest, order_id: &str) {
        let released = self
            .0
            .release_cart(request.user_id.clone(), order_id.to_owned())
            .required("cart");
        if let Err(error) = released {
            self.0.warn(&format!(
                "{order_id} was not charged, but may still claim its cart: {}",
                error.message
            ));
        }
    }
}

impl<W: Log> CheckoutHandler<W> {
    /// Returns the error for a failure after payment and shipping. The order must not be placed again.
    fn failure_after_payment(&self, order: &Order, reason: &str) -> CheckoutFault {
        let text = format!(
            "{reason}; the order {} was placed and the card was charged as {}, do not order again",
            order.order_id, order.transaction_id
        );
        self.0.error(&text);
        CheckoutFault::ShippingFailed(text)
    }
}

/// Checks the request as far as possible without calling another handler.
fn validate(request: &OrderRequest) -> Result<(), CheckoutFault> {
    let address = &request.address;
    let fields = [
        ("e-mail address", &request.email),
        ("name", &address.name),
        ("street", &address.street),
        ("postcode", &address.postcode),
        ("city", &address.city),
        ("country", &address.country),
        ("card number", &request.card.number),
    ];
    match fields.iter().find(|(_, value)| value.trim().is_empty()) {
        Some((field, _)) => Err(CheckoutFault::Invalid(format!("the {field} is missing"))),
        None if !request.email.contains('@') => {
            Err(CheckoutFault::Invalid("the e-mail address has no @".to_owned()))
        }
        None => Ok(()),
    }
}

fn total_too_large() -> CheckoutFault {
    CheckoutFault::Invalid("the order total is too large".to_owned())
}

#[cfg(test)]
mod tests;
