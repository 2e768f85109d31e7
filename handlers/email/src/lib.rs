//! The e-mail handler: writes the confirmation of an order, and logs a line instead of sending it.
//!
//! There is no mail server. The log has the subject and the size, but not the recipient or the message, because they
//! contain customer data.

mod message;

use sdk::Log;
use shop::{Email, EmailFault, Order};

sdk::handler! { path: "../wit", world: "email", contract: shop, handler: EmailHandler(World) }

/// The e-mail handler.
pub struct EmailHandler<W>(pub W);

impl<W: Log> Email for EmailHandler<W> {
    fn send_confirmation(&self, recipient: String, order: Order) -> Result<(), EmailFault> {
        validate_recipient(&recipient)?;
        let message = message::confirmation(&order);
        let subject = message.subject;
        let size = message.text.len();
        self.0.info(&format!(
            "would send \"{subject}\" ({size} bytes) to the customer of {}",
            order.order_id
        ));
        Ok(())
    }
}

fn validate_recipient(recipient: &str) -> Result<(), EmailFault> {
    let (local, domain) = recipient.split_once('@').unwrap_or_default();
    let plausible = !local.is_empty()
        && domain.split('.').count() > 1
        && domain.split('.').all(|label| !label.is_empty())
        && !domain.contains('@')
        && !recipient.contains(|c: char| c.is_whitespace() || c.is_control());
    if plausible {
        Ok(())
    } else {
        Err(EmailFault::InvalidRecipient(
            "this is not an e-mail address".to_owned(),
        ))
    }
}

#[cfg(test)]
mod tests {
    use sdk::fake::Lines;

    use super::*;

    #[test]
    fn logs_the_message_without_its_recipient() {
        let email = EmailHandler(Lines::default());
        let order = message::tests::order();
        assert_eq!(email.send_confirmation("ada@fern.example".into(), order), Ok(()));
        let lines = email.0.all();
        let [line] = lines.as_slice() else {
            panic!("one line: {lines:?}")
        };
        assert!(
            line.starts_with("info would send \"Your order ORD-1 is on its way\""),
            "{line}"
        );
        assert!(!line.contains("ada"), "{line}");
    }

    #[test]
    fn rejects_invalid_addresses() {
        for bad in [
            "",
            "ada",
            "ada@",
            "@fern.example",
            "ada@fern",
            "a b@fern.example",
            "a@b@c.example",
            "a@b..c",
        ] {
            let answer =
                EmailHandler(Lines::default()).send_confirmation(bad.into(), message::tests::order());
            assert!(matches!(answer, Err(EmailFault::InvalidRecipient(_))), "{bad}");
        }
    }
}
