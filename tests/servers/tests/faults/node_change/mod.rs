//! Changing the node list of a running client with `change_nodes`.

mod add_and_remove;
mod second_address;
