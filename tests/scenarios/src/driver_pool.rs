//! Reuses driver processes across runs, because starting an interpreter takes longer than most scenarios.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use crate::driver::{CALL_TIMEOUT, Driver};
use crate::transcript::Transcript;
use crate::variant::Variant;

/// The maximum number of idle drivers per variant.
const IDLE_MAX: usize = 6;

/// The idle drivers, by variant name.
#[derive(Default)]
pub(crate) struct DriverPool(Mutex<HashMap<String, Vec<Arc<Driver>>>>);

impl DriverPool {
    /// Returns an idle driver for `actor`, or starts a new one.
    pub(crate) fn checkout(
        &self,
        actor: &str,
        variant: &Variant,
        transcript: &Arc<Transcript>,
    ) -> Result<Arc<Driver>, String> {
        let idle = self
            .0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .get_mut(&variant.name)
            .and_then(Vec::pop);
        if let Some(driver) = idle {
            driver.reassign(actor, transcript);
            return Ok(driver);
        }
        Driver::start(actor, variant, transcript).map(Arc::new)
    }

    /// Adds a driver that has closed its clients to the pool. Shuts the driver down if the pool is full.
    pub(crate) fn put_back(&self, driver: Arc<Driver>) -> Result<(), String> {
        let mut idle = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let waiting = idle.entry(driver.variant.name.clone()).or_default();
        if waiting.len() < IDLE_MAX {
            waiting.push(driver);
            return Ok(());
        }
        drop(idle);
        driver.close_stdin();
        await_clean_exit(&driver)
    }

    /// Shuts all drivers down. Returns an error message for each driver that does not exit cleanly.
    pub(crate) fn shut_down(self) -> Vec<String> {
        let idle = self.0.into_inner().unwrap_or_else(PoisonError::into_inner);
        let drivers: Vec<Arc<Driver>> = idle.into_values().flatten().collect();
        drivers.iter().for_each(|driver| driver.close_stdin());
        drivers
            .iter()
            .filter_map(|driver| await_clean_exit(driver).err())
            .collect()
    }
}

/// Checks that a driver exits with 0 after its input was closed.
fn await_clean_exit(driver: &Driver) -> Result<(), String> {
    let status = driver.end(CALL_TIMEOUT)?;
    if status.success() {
        Ok(())
    } else {
        Err(format!(
            "the {} driver exited with {status}",
            driver.variant.name
        ))
    }
}
