//! Passes options from JavaScript to the engine.
//!
//! `ts/options.ts` has already checked the JavaScript type of each value. `option_value.rs` converts the values.
//! The engine decides defaults and ranges. The structs with one field per option are generated.

use napi_derive::napi;
use quorlock::{AcquireOptions, ClientBuilder, PublishOptions, Result, span_from_ms};

pub(crate) use crate::option_structs::{NativeClientOptions, NativeTerms};

/// Returns a builder with the given client options.
pub(crate) fn client_builder(options: NativeClientOptions) -> Result<ClientBuilder> {
    let mut builder = ClientBuilder::default().language("node");
    for (name, value) in options.into_values() {
        if let Some(value) = value {
            builder.set(name, |option| value.convert(option))?;
        }
    }
    Ok(builder)
}

/// Converts the options of a call that acquires a lock.
pub(crate) fn acquire_options(given: Option<NativeTerms>) -> Result<AcquireOptions> {
    let mut options = AcquireOptions::new();
    for (name, value) in given.into_iter().flat_map(NativeTerms::into_values) {
        if let Some(value) = value {
            options.set(name, |option| value.convert(option))?;
        }
    }
    Ok(options)
}

/// The options of a ticket that is about to be sent.
#[napi(object, object_to_js = false)]
pub struct NativeTicketOptions {
    pub ttl_ms: Option<f64>,
    pub delay_ms: Option<f64>,
}

/// Converts the options of a call that publishes a job.
pub(crate) fn publish_options(
    ticket: NativeTicketOptions,
    terms: Option<NativeTerms>,
) -> Result<PublishOptions> {
    let mut options = PublishOptions::new().acquire(acquire_options(terms)?);
    if let Some(ms) = ticket.ttl_ms {
        options = options.ticket_ttl(span_from_ms("detach.ttl_ms", ms)?);
    }
    if let Some(ms) = ticket.delay_ms {
        options = options.delay(span_from_ms("publish.delay_ms", ms)?);
    }
    Ok(options)
}
