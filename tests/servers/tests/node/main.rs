//! The Redis/Valkey node against real servers, faulty networks and servers that lie.

mod acl;
mod addresses;
mod batch;
mod client_kill;
mod command_order;
mod connection;
mod connection_errors;
mod helpers;
mod invalid_replies;
mod release_batch;
mod scripts;
mod tls;
mod tls_server_name;
