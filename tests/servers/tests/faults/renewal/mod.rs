//! Lease renewal, and the detection of lost locks.

mod background;
mod late_requests;
mod loss_at_release;
mod outages;
