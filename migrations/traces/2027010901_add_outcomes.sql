-- Lists show how a request or a message has ended without reading spans. The numbers are those of
-- `server/crates/traces/src/store/outcome.rs`. They are empty for older traces, whose failures are all read as `failed`.
ALTER TABLE traces ADD COLUMN root_outcome INTEGER;
ALTER TABLE traces ADD COLUMN call_outcome INTEGER;

-- The node of the handler that the root span has called. A queued call runs there, and not on the node of its queue.
ALTER TABLE traces ADD COLUMN callee_node INTEGER REFERENCES words (id);
