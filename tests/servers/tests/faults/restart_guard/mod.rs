//! Tests that the restart guard stops a server that may have lost data from voting until its locks have expired.

mod data_loss;
mod longer_grace;
mod renewal;
mod restored_backup;
mod server_identity;
mod short_pause;
mod wait_time;
