//! `Backlog`: items of the event stream that arrive while their list is fetched.
//!
//! The response can be older than such an event, so it would remove the items again. They wait here, and are added
//! after the response.

use std::collections::VecDeque;

/// Maximum number of waiting items. Beyond it, the oldest are dropped.
const ITEMS_MAX: usize = 1_000;

/// One request for the list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Request(u32);

/// Items that wait for the response to the latest request.
#[derive(Debug)]
pub struct Backlog<T> {
    latest: Request,
    /// `None` while no request is open.
    waiting: Option<VecDeque<T>>,
}

impl<T> Default for Backlog<T> {
    fn default() -> Self {
        Self {
            latest: Request(0),
            waiting: None,
        }
    }
}

impl<T> Backlog<T> {
    /// Begins a request, which replaces an open one. Waiting items stay, because it may fail.
    pub fn begin(&mut self) -> Request {
        self.latest = Request(self.latest.0.wrapping_add(1));
        self.waiting.get_or_insert_default();
        self.latest
    }

    /// Returns true until the latest request has ended.
    pub fn is_open(&self) -> bool {
        self.waiting.is_some()
    }

    /// Keeps the items while a request is open. Otherwise returns them.
    pub fn offer(&mut self, items: Vec<T>) -> Option<Vec<T>> {
        let Some(waiting) = &mut self.waiting else {
            return Some(items);
        };
        waiting.extend(items);
        waiting.drain(..waiting.len().saturating_sub(ITEMS_MAX));
        None
    }

    /// Ends a request and returns the waiting items, oldest first. Returns `None` if another request has replaced it;
    /// its response must be ignored then.
    pub fn end(&mut self, request: Request) -> Option<Vec<T>> {
        self.waiting.take_if(|_| request == self.latest).map(Vec::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_wait_only_during_a_request() {
        let mut backlog = Backlog::default();
        assert_eq!(backlog.offer(vec![1]), Some(vec![1]));
        let request = backlog.begin();
        assert_eq!(backlog.offer(vec![2, 3]), None);
        assert_eq!(backlog.offer(vec![4]), None);
        assert_eq!(backlog.end(request), Some(vec![2, 3, 4]));
        assert_eq!(backlog.offer(vec![5]), Some(vec![5]));
    }

    #[test]
    fn only_the_latest_request_gets_the_items() {
        let mut backlog = Backlog::default();
        let replaced = backlog.begin();
        backlog.offer(vec![1]);
        let latest = backlog.begin();
        assert_eq!(backlog.end(replaced), None);
        assert!(backlog.is_open());
        backlog.offer(vec![2]);
        assert_eq!(backlog.end(latest), Some(vec![1, 2]));
        assert!(!backlog.is_open());
    }

    #[test]
    fn oldest_items_are_dropped_beyond_the_limit() {
        let mut backlog = Backlog::default();
        let request = backlog.begin();
        backlog.offer((0..ITEMS_MAX + 2).collect());
        assert_eq!(backlog.end(request), Some((2..ITEMS_MAX + 2).collect()));
    }
}
