//! The native addon of the npm package `quorlock`. It converts arguments, calls the engine and delivers the results.
//!
//! Asynchronous calls go through one [`Bridge`](bridge::Bridge) per JavaScript environment (the main thread or a
//! worker). Errors are returned as plain objects. The TypeScript code in `ts/` turns both into promises and error
//! classes.
//!
//! The same source also builds as WebAssembly. There, `napi` and `napi_derive` are replaced by the crates in `wasm/`,
//! which pass values as JSON.

#[cfg(target_family = "wasm")]
extern crate quorlock_wasm_derive as napi_derive;
#[cfg(target_family = "wasm")]
extern crate quorlock_wasm_napi as napi;

mod answer;
mod answer_conversion;
#[cfg_attr(target_family = "wasm", path = "wasm/bridge.rs")]
mod bridge;
mod bulk;
mod client;
#[cfg(not(target_family = "wasm"))]
mod command;
mod credentials;
#[cfg(not(target_family = "wasm"))]
mod dispatcher;
mod election;
#[cfg_attr(target_family = "wasm", path = "wasm/event_loop.rs")]
mod event_loop;
mod failure;
mod fence;
mod guard;
mod link;
mod lock;
#[rustfmt::skip]
mod option_structs;
mod option_value;
mod options;
mod report;
mod schedule;
mod ticket;
mod unknown;
#[cfg(target_family = "wasm")]
mod wasm;
