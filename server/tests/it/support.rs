//! Test infrastructure: a real home node with its children, clients for its listeners, and waiting without sleeps.
//!
//! Every wait has a watchdog and names its condition. A home node and its children end with the test, also after a
//! panic. Its log is printed when a test fails.

mod client;
mod closed_port;
mod command;
mod components;
mod events;
mod failure_report;
mod home;
mod hosts;
mod logged_process;
mod machine;
mod message_history;
mod node_entry;
mod number_modules;
mod output_lines;
mod port_forwarder;
mod process;
mod slots;
mod user_modules;
mod visitor;

pub(crate) use cleave_common::polling::{WATCHDOG, wait_for};
pub(crate) use client::{Client, Req, Response};
pub(crate) use closed_port::ClosedPort;
pub(crate) use command::{CommandOutput, cleave, cleave_in, finish};
pub(crate) use components::{
    SHOP, blob_user, component, componentize, contracts, faulty_consumer, large_component, message_forwarder,
    read_component, rejecting_consumer, settings_reader, trapping_email,
};
pub(crate) use events::Events;
pub(crate) use failure_report::FailureReport;
pub(crate) use home::{Home, HomeBuilder, RULES};
pub(crate) use hosts::{Host, Hosts};
pub(crate) use logged_process::{full_disk_launcher, launcher_of};
pub(crate) use machine::{JoinedMachine, cluster_address, is_lost, is_ready};
pub(crate) use message_history::{MessageHistory, messages, send_request};
pub(crate) use number_modules::{adding, number_module, number_module_of, plug, remembering_pair};
pub(crate) use output_lines::OutputLines;
pub(crate) use process::{children_of, command_with_hangup, is_alive, limit_file_size, send_signal};
pub(crate) use slots::Slot;
pub(crate) use user_modules::UserModules;
pub(crate) use visitor::{Visitor, between, card_form};
