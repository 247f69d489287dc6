//! Redis Cluster as a node.

mod detection;
mod locking;
mod shard_failures;
