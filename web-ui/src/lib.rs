//! Web UI: pages for the public `/api/v1` and its event stream, compiled to one WebAssembly module.
//!
//! Everything that works without a browser (addresses, formatting, geometry, texts) is plain Rust with native tests.
//! These modules come first. `app` contains the pages, uses Leptos and exists only on `wasm32`.
//!
//! Reading order: `route`, then `app.rs` (shell), `app/live.rs` (data), `app/pages/`.
//! The UI uses only public APIs, so scripts can read and do the same.
//!
//! To see how:
//! - a lab becomes a picture: `examples/labs/lab/src/journal.rs` logs each step, and `labs/film.rs` and `labs/scene.rs`
//!   read these lines.
//! - tabs share one event stream: `web-ui/events.js`.
//! - pages survive translation: `web-ui/text.js`.

#![forbid(unsafe_code)]

pub mod activity;
pub mod app_address;
pub mod backlog;
pub mod before_after;
pub mod comparison;
pub mod completion;
pub mod deployment;
pub mod edge_costs;
pub mod edge_id;
pub mod external;
pub mod fault_form;
pub mod filters;
pub mod first_steps;
pub mod form;
pub mod format;
pub mod global_search;
pub mod headlines;
pub mod heatmap;
pub mod interval_axis;
pub mod json_text;
pub mod kill;
pub mod labs;
pub mod learn;
pub mod load_form;
pub mod load_test;
pub mod log_blocks;
pub mod log_search;
pub mod map;
pub mod menu_position;
pub mod message_content;
pub mod message_form;
pub mod message_search;
pub mod palette;
pub mod period;
pub mod policy_form;
pub mod queues;
pub mod request_rows;
pub mod route;
pub mod saved_searches;
pub mod series;
pub mod steps;
pub mod typed_search;
pub mod viewport;
pub mod waterfall;
pub mod wit_type;

#[cfg(target_arch = "wasm32")]
mod app;
