//! `MessageStatus`: the newest entry in the history of a message.

use cleave_protocol::api::queues::MessageState;

use super::{FAILING, Obstacle};
use crate::format;

/// What has become of a message, in words.
#[derive(Debug, PartialEq, Eq)]
pub struct MessageStatus {
    /// CSS classes of the label.
    pub class: &'static str,
    pub label: &'static str,
    pub text: String,
}

impl MessageStatus {
    /// Describes a message that exists. `due` is its formatted time, and `obstacle` that of its queue.
    pub fn new(state: MessageState, due: &str, obstacle: Option<&Obstacle>) -> Self {
        let next = format!("The next attempt is possible from {due} on.");
        let (class, text) = match (state, obstacle.filter(|obstacle| obstacle.holds_messages())) {
            // A failing queue goes on trying.
            (MessageState::Ready, Some(obstacle)) if obstacle.label == FAILING => {
                ("state warn", format!("{} {next}", obstacle.text))
            }
            (MessageState::Ready, Some(obstacle)) => ("state warn", obstacle.text.clone()),
            (MessageState::Ready, None) => ("state soft", next),
            (MessageState::Leased, _) => (
                "state ok",
                format!("The lease ends at {due}, unless it is extended."),
            ),
            (MessageState::Done, _) => ("state ok", String::new()),
            (MessageState::Dead, _) => (
                "state bad",
                "It is not tried again, unless you retry it.".to_owned(),
            ),
        };
        Self {
            class,
            label: label(state),
            text,
        }
    }

    /// Describes a message that is gone. It can have changed between its last known state and its deletion.
    pub fn deleted(last: MessageState) -> Self {
        Self {
            class: "state soft",
            label: "deleted",
            text: format!("Its last known state was “{}”.", label(last)),
        }
    }
}

/// Describes the attempts in which nothing ran. There can have been more than the node remembers.
pub fn refusals_text(attempts: u64) -> String {
    let attempts = format::plural(attempts, "attempt", "attempts");
    format!("Nothing ran in at least {attempts}. Such attempts use no try.")
}

fn label(state: MessageState) -> &'static str {
    match state {
        MessageState::Ready => "waiting",
        MessageState::Leased => "processing",
        MessageState::Done => "done",
        MessageState::Dead => "dead",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queues::{FULL, HANDLER_STOPPED};

    #[test]
    fn waiting_message_says_what_holds_it() {
        let text = |label| {
            let text = "Reason.".to_owned();
            MessageStatus::new(MessageState::Ready, "12:00", Some(&Obstacle { label, text })).text
        };
        assert_eq!(text(HANDLER_STOPPED), "Reason.");
        assert_eq!(
            text(FAILING),
            "Reason. The next attempt is possible from 12:00 on."
        );
        assert_eq!(text(FULL), "The next attempt is possible from 12:00 on.");
    }

    #[test]
    fn deleted_message_no_longer_waits() {
        assert_eq!(MessageStatus::deleted(MessageState::Ready).label, "deleted");
    }
}
