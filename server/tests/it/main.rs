//! Integration tests of the product: real home nodes with real child processes on free ports. The tests use HTTP,
//! signals, files and the command line, and check responses, API and traces.
//!
//! Tests check order and results under a watchdog, but never absolute times. The shop and the labs are the embedded
//! ones. A test that needs other components, or anything else, says so in `#[ignore = "needs …"]`.

#![expect(
    clippy::print_stderr,
    reason = "a failed test prints the log of its home node"
)]

mod access;
mod addresses;
mod apart;
mod api;
mod async_functions;
mod attention;
mod backup;
mod bodies;
mod browser;
mod call_graphs;
mod call_measurements;
mod calls;
mod canaries;
mod cli;
mod cluster;
mod copies;
mod databases;
mod demo;
mod deploy;
mod dev;
mod documents;
mod durable_state;
mod edge_costs;
mod edge_spellings;
mod empty_selectors;
mod equivalence;
mod examples;
mod experiments;
mod external_services;
mod failover;
mod faults;
mod files;
mod grpc_services;
mod handler_control;
mod home_services;
mod hostile;
mod http_bodies;
mod http_edges;
mod image;
mod inputs;
mod kind_of_build;
mod kubernetes;
mod labs;
mod limits;
mod load_client;
mod load_defaults;
mod logs;
mod lost_stores;
mod machines;
mod manifests;
mod mcp;
mod message_consumers;
mod migrations;
mod names;
mod node_choice;
mod openapi;
mod otlp;
mod outcomes;
mod packages;
mod parts;
mod permissions;
mod placement_under_load;
mod placement_words;
mod policies;
mod portable;
mod preconditions;
mod predict;
mod predict_url;
mod programs;
mod proposed_requests;
mod public_functions;
mod query_reports;
mod queue;
mod queue_commands;
mod queue_faults;
mod queue_health;
mod queue_moves;
mod queue_operator;
mod queue_questions;
mod ranking;
mod record;
mod reuse;
mod same_numbers;
mod scale;
mod scenarios;
mod secret_paths;
mod silent_engines;
mod sockets;
mod spin;
mod split;
mod split_safety;
mod start;
mod static_files;
mod storage_faults;
mod stored_runs;
mod support;
mod trace_arrival;
mod trace_causes;
mod trace_context;
mod traces;
mod transports;
mod trials;
mod watching;
mod websocket;
mod wiring;
mod wrong_files;
