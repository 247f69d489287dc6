//! Tests that `change_nodes` changes the node list of a running client.

mod add_and_remove;
mod second_address;
