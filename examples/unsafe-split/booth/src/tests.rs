//! Shows both behaviours of each page: with a fast and with a slow office.

use std::cell::{Cell, RefCell};

use bindings::example::tickets::office::Fault;

use super::*;

/// An office whose calls take a fixed time.
#[derive(Default)]
struct TimedOffice {
    call_ms: u64,
    now_ms: Cell<u64>,
    printed: RefCell<Vec<String>>,
}

impl TimedOffice {
    fn call<T>(&self, result: T) -> Result<T, Fault> {
        self.now_ms.set(self.now_ms.get() + self.call_ms);
        Ok(result)
    }
}

impl Office for TimedOffice {
    fn price(&self, row: u32) -> Result<u32, Fault> {
        self.call(30 - row)
    }

    fn free_seats(&self, _: u32) -> Result<u32, Fault> {
        self.call(3)
    }

    fn print(&self, visitor: String) -> Result<(), Fault> {
        self.printed.borrow_mut().push(visitor);
        self.call(())
    }

    fn is_open(&self) -> bool {
        true
    }
}

impl Stopwatch for TimedOffice {
    fn now_ms(&self) -> u64 {
        self.now_ms.get()
    }
}

impl Random for TimedOffice {
    fn random_bytes(&self, count: usize) -> Vec<u8> {
        vec![7; count]
    }
}

fn booth(call_ms: u64) -> Booth<TimedOffice> {
    Booth(TimedOffice {
        call_ms,
        ..TimedOffice::default()
    })
}

/// Returns the status and the first line of a page.
fn get(booth: &Booth<TimedOffice>, path: &str) -> (u16, String) {
    let response = booth.handle(Request {
        method: "GET".to_owned(),
        path: path.to_owned(),
        ..Request::default()
    });
    let text = String::from_utf8_lossy(&response.body).into_owned();
    (
        response.status,
        text.lines().next().unwrap_or_default().to_owned(),
    )
}

#[test]
fn pages_depend_on_the_speed_of_the_office() {
    let fast = booth(0);
    let slow = booth(20);
    for (path, fast_page, slow_page) in [
        ("/price", (200, "costs 29 euros"), (200, "costs about 20 euros")),
        ("/shows", (200, "Ballet from 27"), (200, "Circus from 26")),
        ("/seats", (200, "12 seats"), (503, "too long")),
    ] {
        for (booth, (status, text)) in [(&fast, fast_page), (&slow, slow_page)] {
            let (actual, page) = get(booth, path);
            assert!(actual == status && page.contains(text), "{path}: {actual} {page}");
        }
    }
}

#[test]
fn slow_office_prints_a_ticket_twice() {
    for (call_ms, tickets) in [(0, 1), (20, 2)] {
        let booth = booth(call_ms);
        assert!(booth.sell("Ada").is_ok());
        assert_eq!(booth.0.printed.borrow().len(), tickets);
    }
}

#[test]
fn numbers_and_hours_do_not_need_the_office_to_be_fast() {
    let booth = booth(20);
    let first = get(&booth, "/number").1;
    let second = get(&booth, "/number").1;
    assert_ne!(first, second);
    assert_eq!(get(&booth, "/hours"), (200, "The office is open.".to_owned()));
    assert_eq!(get(&booth, "/nothing").0, 404);
}
