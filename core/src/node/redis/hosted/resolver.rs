//! The host knows what a name stands for.

use crate::config::Endpoint;

#[derive(Default)]
pub(super) struct Resolver;

impl Resolver {
    /// Returns false: the host runtime looks up names while it connects.
    pub(super) fn is_busy(&self) -> bool {
        false
    }

    /// The name itself.
    pub(super) async fn addresses(&self, of: &Endpoint) -> Result<Vec<Endpoint>, &'static str> {
        Ok(vec![of.clone()])
    }
}
