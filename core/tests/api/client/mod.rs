//! Tests calls that affect a whole client: closing it and changing its node list.

mod change_nodes;
mod close;
