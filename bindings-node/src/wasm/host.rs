//! Wraps the functions that the WebAssembly module imports from JavaScript.
//!
//! The JavaScript side is `ts/wasm/engine.ts` for `reply`, and `ts/wasm/sockets.ts` for the sockets.

use quorlock::host::{Place, TlsObjection, TlsTerms};

#[link(wasm_import_module = "host")]
unsafe extern "C" {
    fn reply(at: *const u8, length: usize);
    fn connect(socket: u32, at: *const u8, length: usize, port: u32);
    fn secure(socket: u32, at: *const u8, length: usize);
    fn write(socket: u32, at: *const u8, length: usize) -> u32;
    safe fn close(socket: u32);
    fn objection(at: *const u8, length: usize) -> u32;
}

/// Passes `text` to JavaScript as the result of the current export.
pub(super) fn send_reply(text: &str) {
    // SAFETY: the host copies the text before it returns.
    unsafe { reply(text.as_ptr(), text.len()) }
}

/// Starts to connect the socket `id`. Port 0 marks the name as the path of a Unix socket.
pub(super) fn begin_connecting(id: u32, to: &Place) {
    let (name, port) = match to {
        Place::Port(name, port) => (name, *port),
        Place::Path(path) => (path, 0),
    };
    // SAFETY: the host copies the text before it returns.
    unsafe { connect(id, name.as_ptr(), name.len(), port.into()) }
}

/// Starts the TLS handshake on the socket `id`.
pub(super) fn begin_securing(id: u32, terms: &TlsTerms) {
    let terms = json(terms);
    // SAFETY: the host copies the text before it returns.
    unsafe { secure(id, terms.as_ptr(), terms.len()) }
}

/// Queues `bytes` on the socket. Returns false if the caller must wait for `socket_drained` before it sends more.
pub(super) fn send(id: u32, bytes: &[u8]) -> bool {
    // SAFETY: the host copies the bytes before it returns.
    unsafe { write(id, bytes.as_ptr(), bytes.len()) != 0 }
}

/// Closes the socket `id`.
pub(super) fn end(id: u32) {
    close(id);
}

/// Returns why the host cannot use the certificates or the key in `terms`, or `None` if it can.
pub(super) fn check_tls(terms: &TlsTerms) -> Option<TlsObjection> {
    let terms = json(terms);
    // SAFETY: the host reads the text before it returns.
    match unsafe { objection(terms.as_ptr(), terms.len()) } {
        1 => Some(TlsObjection::Authority),
        2 => Some(TlsObjection::Certificate),
        3 => Some(TlsObjection::Key),
        4 => Some(TlsObjection::AnotherKey),
        _ => None,
    }
}

fn json(terms: &TlsTerms) -> String {
    let serialize = || {
        let mut object = napi::Object::new(napi::Env);
        object.put("server", &*terms.server)?;
        object.put("names", terms.names.clone())?;
        object.put("ca", terms.ca_pem.clone())?;
        object.put("cert", terms.cert_pem.clone())?;
        object.put("key", terms.key_pem.clone())?;
        object.put("verify", terms.verify)?;
        Ok::<_, napi::Error>(object.end())
    };
    serialize().unwrap_or_default()
}
