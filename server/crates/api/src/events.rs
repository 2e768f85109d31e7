//! `events`: the stream of server-sent events.
//!
//! One `Hub` takes the snapshots for all subscribers, only while there are any. Each kind is sent at most once per
//! second and only if it changed; changes of handlers and the placement are sent sooner. Snapshots are complete, so a
//! slow subscriber skips to the newest one. Traces are sent as increments, up to ten times per second; a subscriber
//! that misses some gets `lagged`. Streams end at once when the node shuts down.

mod hub;
mod stream;

pub(super) use hub::Hub;
pub(super) use stream::stream;
