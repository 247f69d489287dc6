//! Implements the engine's `Host` with the functions and sockets of the JavaScript runtime.

use std::io;

use quorlock::host::{Connecting, Host, Place, TlsObjection, TlsTerms};
use tokio::runtime::Handle;

use super::{host, socket};

/// The JavaScript runtime that instantiated this module.
pub(super) struct JsHost {
    machine: String,
    process: u32,
    runtime: Handle,
}

impl JsHost {
    pub(super) fn new(machine: String, process: u32, runtime: Handle) -> Self {
        JsHost {
            machine,
            process,
            runtime,
        }
    }
}

impl Host for JsHost {
    fn runtime(&self) -> Handle {
        self.runtime.clone()
    }

    fn machine_name(&self) -> Option<String> {
        (!self.machine.is_empty()).then(|| self.machine.clone())
    }

    fn process_number(&self) -> u32 {
        self.process
    }

    fn connect(&self, to: Place) -> Connecting {
        Box::pin(async move {
            let socket = socket::connect(&to).await?;
            Ok::<quorlock::host::Socket, io::Error>(Box::new(socket))
        })
    }

    fn objection(&self, terms: &TlsTerms) -> Option<TlsObjection> {
        host::check_tls(terms)
    }
}
