//! Tests that the client renews its leases and detects lost locks.

mod background;
mod late_requests;
mod loss_at_release;
mod outages;
