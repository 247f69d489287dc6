//! Tests a single Redis or Valkey node (`core/src/node/redis`) against real servers, faulty networks and fake servers.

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
