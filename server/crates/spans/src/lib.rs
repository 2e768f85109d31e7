//! What Cleave does with spans without a store. [`otlp`] reads and writes the formats of other tracing systems, and
//! [`service_calls`] finds the calls between their services.
//!
//! Invariants:
//! - An exported Cleave span is imported unchanged.
//! - An external span is exported as it arrived, within the counted [`span_limits`].
//!
//! Not here: the recording of spans (`cleave-call`), and their storage (`cleave-traces`).

pub mod otlp;
pub mod service_calls;
pub mod span_limits;
pub mod stages;
#[cfg(test)]
mod test_spans;
