//! The booth of the ticket shop: it serves the pages. Each page works while the office is in the same process. Each has
//! one mistake that shows when the office is in another one, or when a process restarts.
//!
//! `cleave load --verify` finds all of them. The comments at the mistakes say what correct code does.

use std::sync::atomic::{AtomicU32, Ordering};

use sdk::http::{Handler, Request, Response};
use sdk::{CallError, Outcome, Random};

sdk::handler! { path: "../wit", world: "booth", handler: Booth(World) }

/// Time in ms after which the booth does not trust an answer of the office.
const PATIENCE_MS: u64 = 10;
/// Time in ms in which a page must be complete.
const PAGE_MS_MAX: u64 = 50;

/// Mistake: the number is in the memory of an instance. A new instance starts at 0 again, so two visitors get the same
/// number. Correct code stores it with `KeyValue::increment`.
static LAST_NUMBER: AtomicU32 = AtomicU32::new(0);

/// Measures time.
pub trait Stopwatch {
    /// Returns the current time in ms.
    fn now_ms(&self) -> u64;
}

#[cfg(target_arch = "wasm32")]
impl Stopwatch for World {
    fn now_ms(&self) -> u64 {
        let now = sdk::bindings::wasi::clocks::wall_clock::now();
        now.seconds * 1_000 + u64::from(now.nanoseconds) / 1_000_000
    }
}

/// Reason why there is no page.
enum Failure {
    NotFound,
    TooSlow,
    Call(CallError),
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        Self::Call(error)
    }
}

/// The handler.
pub struct Booth<W>(pub W);

impl<W: Office + Random + Stopwatch> Handler for Booth<W> {
    fn handle(&self, request: Request) -> Response {
        let page = match (request.method.as_str(), request.path.as_str()) {
            ("GET", "/price") => self.price(),
            ("GET", "/shows") => self.shows(),
            ("GET", "/seats") => self.seats(),
            ("POST", "/tickets") => self.sell(request.form().get("visitor")),
            ("GET", "/number") => Ok(Self::number()),
            ("GET", "/hours") => Ok(self.hours()),
            _ => Err(Failure::NotFound),
        };
        let (status, text) = match page {
            Ok(text) => (200, text),
            Err(Failure::NotFound) => (404, "There is no such page.".to_owned()),
            Err(Failure::TooSlow) => (503, "The office took too long.".to_owned()),
            Err(Failure::Call(error)) => (503, error.message),
        };
        // Every answer has its own number, as in most applications. This is no mistake, and `--verify` ignores it.
        let id: String = self
            .0
            .random_bytes(8)
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        Response::text(status, format!("{text}\n\nanswer {id}\n"))
    }
}

impl<W: Office + Random + Stopwatch> Booth<W> {
    /// Returns the result of a call, and its duration in ms.
    fn timed<T>(&self, call: impl FnOnce(&W) -> T) -> (T, u64) {
        let began = self.0.now_ms();
        let result = call(&self.0);
        (result, self.0.now_ms().saturating_sub(began))
    }

    /// Mistake: the content depends on the speed of the call. Correct code shows the price that it got.
    fn price(&self) -> Result<String, Failure> {
        let (price, ms) = self.timed(|office| office.price(1));
        let price = price.required("office")?;
        Ok(match ms {
            ..PATIENCE_MS => format!("A seat in the first row costs {price} euros."),
            _ => "A seat in the first row costs about 20 euros.".to_owned(),
        })
    }

    /// Mistake: the fastest answer is the first one on the page. Correct code sorts by name or price.
    fn shows(&self) -> Result<String, Failure> {
        let mut shows = Vec::new();
        for (name, rows) in [("Ballet", [1, 2, 3].as_slice()), ("Circus", &[4])] {
            let (prices, ms) = self.timed(|office| {
                let prices = rows.iter().map(|row| office.price(*row).required("office"));
                prices.collect::<Result<Vec<_>, _>>()
            });
            let lowest = prices?.into_iter().min().unwrap_or_default();
            shows.push((ms / PATIENCE_MS, format!("{name} from {lowest} euros")));
        }
        shows.sort_by_key(|(slowness, _)| *slowness);
        let shows: Vec<String> = shows.into_iter().map(|(_, show)| show).collect();
        Ok(shows.join("\n"))
    }

    /// Mistake: one call per row takes too long between processes. Correct code gets all rows in one call.
    fn seats(&self) -> Result<String, Failure> {
        let (free, ms) = self.timed(|office| {
            let free = (1..=4).map(|row| office.free_seats(row).required("office"));
            free.sum::<Result<u32, _>>()
        });
        match ms {
            ..PAGE_MS_MAX => Ok(format!("{} seats are free.", free?)),
            _ => Err(Failure::TooSlow),
        }
    }

    /// Mistake: a slow answer counts as a lost one, and the ticket is printed again. Correct code repeats a call only
    /// with a key by which the callee recognises it.
    fn sell(&self, visitor: &str) -> Result<String, Failure> {
        let (printed, ms) = self.timed(|office| office.print(visitor.to_owned()));
        printed.required("office")?;
        if ms >= PATIENCE_MS {
            self.0.print(visitor.to_owned()).required("office")?;
        }
        Ok(format!("Here is the ticket for {visitor}."))
    }

    fn number() -> String {
        let number = LAST_NUMBER.fetch_add(1, Ordering::Relaxed) + 1;
        format!("You are number {number} in the line.")
    }

    /// The mistake is in the contract: `is-open` has no error type.
    fn hours(&self) -> String {
        if self.0.is_open() {
            "The office is open.".to_owned()
        } else {
            "The office is closed.".to_owned()
        }
    }
}

#[cfg(test)]
mod tests;
