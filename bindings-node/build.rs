//! Configures the linker to leave the Node-API symbols unresolved. Node.js provides them when it loads the addon.

fn main() {
    if std::env::var("CARGO_CFG_TARGET_FAMILY").as_deref() == Ok("wasm") {
        return;
    }
    napi_build::setup();
    if std::env::var("CARGO_CFG_TARGET_OS").as_deref() == Ok("macos") {
        // By default the install name is the build path, which would make the binary differ between checkouts.
        println!("cargo:rustc-cdylib-link-arg=-Wl,-install_name,@rpath/quorlock.node");
    }
}
