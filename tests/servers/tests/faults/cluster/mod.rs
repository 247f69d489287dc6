//! Tests that a client can use a Redis Cluster as one node.

mod detection;
mod locking;
mod shard_failures;
