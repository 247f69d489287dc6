//! Tests how a client reaches a majority while nodes are broken, slow or waiting for their replicas.

mod broken_nodes;
pub(crate) mod min_replicas;
mod slow_nodes;
