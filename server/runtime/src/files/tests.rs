//! Tests of read-only folders.
