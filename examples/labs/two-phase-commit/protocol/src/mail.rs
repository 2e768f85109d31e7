//! Texts of the messages in inboxes. People see them on the page Queues.

use crate::{Message, Method, PlaceOrder};

/// Start of a customer's order. The time follows at which it was placed.
const ORDER: &str = "order placed at ";

/// Returns the text of an order with an outbox. `placed_ms` is the time since the Unix epoch.
pub fn format_order(placed_ms: u64) -> String {
    format!("{ORDER}{placed_ms}")
}

/// Returns the order with this text, if it is one.
pub fn parse_order(text: &str) -> Option<PlaceOrder> {
    let placed_ms = text.strip_prefix(ORDER)?.parse().ok()?;
    Some(PlaceOrder {
        method: Method::Outbox,
        slowly: false,
        placed_ms,
    })
}

/// Returns the text of a message between participants: `execute 3`.
pub fn format_message(message: &Message) -> String {
    let word = match message {
        Message::Prepare { .. } => "prepare",
        Message::Execute { .. } => "execute",
        Message::Answer { accepted: true, .. } => "accept",
        Message::Answer { .. } => "refuse",
        Message::Finish { commit: true, .. } => "commit",
        Message::Finish { .. } => "abort",
        Message::Cancel { .. } => "cancel",
        Message::Confirm { .. } => "confirm",
        Message::Ask { .. } => "ask",
    };
    format!("{word} {}", message.number())
}

/// Returns the message with this text, or an error for the queue.
pub fn parse_message(text: &str) -> Result<Message, String> {
    let parts = text
        .split_once(' ')
        .and_then(|(word, number)| Some((word, number.parse::<u32>().ok()?)));
    Ok(match parts {
        Some(("prepare", number)) => Message::Prepare { number },
        Some(("execute", number)) => Message::Execute { number },
        Some((answer @ ("accept" | "refuse"), number)) => Message::Answer {
            number,
            accepted: answer == "accept",
        },
        Some((decision @ ("commit" | "abort"), number)) => Message::Finish {
            number,
            commit: decision == "commit",
        },
        Some(("cancel", number)) => Message::Cancel { number },
        Some(("confirm", number)) => Message::Confirm { number },
        Some(("ask", number)) => Message::Ask { number },
        _ => return Err(format!("`{text}` is no message about an order")),
    })
}
