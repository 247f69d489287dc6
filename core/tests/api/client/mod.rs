//! Tests calls that affect a whole client: closing it and changing its node list.

mod change_nodes;
mod close;
mod close_with_jobs;
