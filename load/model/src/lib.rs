//! What a run sends: a `scenario` defines the requests, and a `schedule` their times.

pub mod cookies;
pub mod mix;
pub mod pace;
pub mod scenario;
pub mod schedule;
pub mod secrets;
