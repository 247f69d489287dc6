# shellcheck shell=bash disable=SC2034
# To be sourced: the platforms that have packages.

# The platform as npm knows it, Rust's target, the oldest system that it is for, and how a wheel says so.
table='
linux-x64-gnu    x86_64-unknown-linux-gnu   2.17  manylinux_2_17_x86_64
linux-x64-musl   x86_64-unknown-linux-musl  1.2   musllinux_1_2_x86_64
linux-arm64-gnu  aarch64-unknown-linux-gnu  2.17  manylinux_2_17_aarch64
linux-arm64-musl aarch64-unknown-linux-musl 1.2   musllinux_1_2_aarch64
darwin-arm64     aarch64-apple-darwin       11.0  macosx_11_0_arm64
darwin-x64       x86_64-apple-darwin        10.12 macosx_10_12_x86_64
win32-x64        x86_64-pc-windows-gnu      10    win_amd64
'

# Free-threaded CPython cannot load the abi3 wheel. Each of these versions gets a separate wheel on Linux.
free_threaded=(3.14t)
