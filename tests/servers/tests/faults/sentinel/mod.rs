//! Tests that a client can use a Sentinel group as one node.

pub(crate) mod failures;
pub(crate) mod planned_failover;
