//! The Redis/Valkey node against real servers, faulty networks and servers that lie.

mod batch;
mod causes;
mod faults;
mod harness;
mod hostile;
mod joint;
mod kill;
mod order;
mod reach;
mod rights;
mod scripts;
mod server_name;
mod tls;
