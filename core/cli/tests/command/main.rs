//! The real `quorlock` binary against real servers.

mod admitting;
mod breaking;
mod docs;
mod docs_installation;
mod empty_servers;
mod env_file;
mod holding;
mod limits;
mod listing;
mod listing_terminal;
mod lock_kinds;
mod looking;
mod losing;
mod publishing;
mod repairing;
mod rig;
mod rolling_restart;
mod running;
mod schedule_history;
mod schedules;
mod sentinel_bypassed;
mod signals;
mod terminal;
mod tickets;
mod troubleshooting;
mod usage;
