//! `MessageSearch`: the search for messages of a queue, as in the address and in requests.

use cleave_protocol::api::queues::{MessageQuery, MessageSelector, MessageState, Queue};

use crate::period::Period;

/// Search for messages.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MessageSearch {
    /// State of the messages. Without one, the page chooses.
    pub state: Option<MessageState>,
    /// Order key.
    pub key: Option<String>,
    /// Text in the last error.
    pub error: Option<String>,
    /// Period in which the messages were sent. `Newest` means all.
    pub period: Period,
}

/// All states with their labels, in the order of the tabs.
pub const STATES: [(MessageState, &str); 4] = [
    (MessageState::Ready, "Waiting"),
    (MessageState::Leased, "Processing"),
    (MessageState::Done, "Done"),
    (MessageState::Dead, "Dead"),
];

/// Returns the number of messages that the list of a state has.
pub fn count_in_state(queue: &Queue, state: MessageState) -> u64 {
    match state {
        MessageState::Ready => queue.ready + queue.delayed,
        MessageState::Leased => queue.leased,
        MessageState::Done => queue.kept_done,
        MessageState::Dead => queue.dead,
    }
}

impl MessageSearch {
    /// Reads the address parameters. Unknown states are ignored.
    pub fn parse(parameter: impl Fn(&str) -> Option<String>) -> Self {
        let text = |name: &str| parameter(name).filter(|text| !text.is_empty());
        let state = text("state");
        let mut states = STATES.into_iter().map(|(state, _)| state);
        Self {
            state: states.find(|known| state.as_deref() == Some(known.as_str())),
            key: text("key"),
            error: text("error"),
            period: Period::parse(&parameter),
        }
    }

    /// Returns the address parameters in a fixed order.
    pub fn parameters(&self) -> Vec<(&'static str, String)> {
        let state = self.state.map(|state| ("state", state.as_str().to_owned()));
        let key = self.key.clone().map(|key| ("key", key));
        let error = self.error.clone().map(|error| ("error", error));
        let texts = state.into_iter().chain(key).chain(error);
        texts.chain(self.period.parameters()).collect()
    }

    /// Returns true if the search has more conditions than the state.
    pub fn is_filtered(&self) -> bool {
        self.key.is_some() || self.error.is_some() || self.period != Period::Newest
    }

    /// Returns the selection of all messages that match.
    pub fn selection(&self, now_ms: u64) -> MessageSelector {
        let (since, until) = self.period.range(now_ms);
        let time = |ms: Option<u64>| ms.and_then(|ms| i64::try_from(ms).ok());
        MessageSelector {
            all: false,
            counted: None,
            ids: None,
            state: self.state,
            delayed: None,
            key: self.key.clone(),
            error: self.error.clone(),
            since_unix_ms: time(since),
            until_unix_ms: time(until),
        }
    }
}

/// Returns the query for the newest of the selected messages.
pub fn query(selection: MessageSelector) -> MessageQuery {
    MessageQuery {
        state: selection.state,
        delayed: selection.delayed,
        key: selection.key,
        error: selection.error,
        since_unix_ms: selection.since_unix_ms,
        until_unix_ms: selection.until_unix_ms,
        limit: None,
        before: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_round_trip() {
        let search = MessageSearch {
            state: Some(MessageState::Dead),
            key: Some("customer 7".to_owned()),
            error: Some("timeout".to_owned()),
            period: Period::Last(15),
        };
        for search in [search, MessageSearch::default()] {
            let parameters = search.parameters();
            let parameter = |name: &str| {
                let found = parameters.iter().find(|(known, _)| *known == name);
                found.map(|(_, value)| value.clone())
            };
            assert_eq!(MessageSearch::parse(parameter), search);
        }
    }

    #[test]
    fn selection_has_the_conditions_of_the_search() {
        let search = MessageSearch {
            state: Some(MessageState::Dead),
            error: Some("timeout".to_owned()),
            period: Period::Last(5),
            ..MessageSearch::default()
        };
        let selection = search.selection(1_000_000);
        let path = cleave_protocol::api::endpoints::MESSAGES
            .at("news")
            .query(&query(selection));
        let mut parameters = Vec::from_iter(path.url().split(['?', '&']).skip(1));
        parameters.sort_unstable();
        assert_eq!(
            parameters,
            ["error=timeout", "since_unix_ms=700000", "state=dead"]
        );
    }
}
