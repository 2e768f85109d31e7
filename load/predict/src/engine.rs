//! Replays traced requests with other costs for some calls. Pure.
//!
//! `steps` makes a tree of each request. `order` learns from all of them which step happens before which, and `replay`
//! runs one again. `outcome` turns the replays into ranges.

pub(crate) mod order;
pub(crate) mod outcome;
pub(crate) mod replay;
pub(crate) mod steps;
