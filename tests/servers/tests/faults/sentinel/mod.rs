//! A Sentinel group as a node.

pub(crate) mod failures;
pub(crate) mod planned_failover;
