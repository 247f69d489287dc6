//! Sets the linker options of the shared library.
//!
//! Cargo gives a `cdylib` no SONAME, so this script sets one. On Linux it also prevents `dlclose` from
//! unloading the library, because the library's threads and thread-local values outlive that call.

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    let system = std::env::var("CARGO_CFG_TARGET_OS");
    if system.as_deref() == Ok("macos") {
        // Programs record this name when they link. The default would be the library's build path.
        println!("cargo:rustc-cdylib-link-arg=-Wl,-install_name,@rpath/libquorlock.2.dylib");
    }
    if system.as_deref() == Ok("linux") {
        // `rustc-cdylib-link-arg` would skip the tests' copy of the library, which Cargo builds as an example.
        // `rustc-link-arg` applies to all targets, and is harmless for executables.
        println!("cargo:rustc-link-arg=-Wl,-soname,libquorlock.so.2");
        println!("cargo:rustc-link-arg=-Wl,-z,nodelete");
    }
}
