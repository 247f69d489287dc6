//! Tests the client against simulated managed services and proxies, which restrict or change what a server does.

pub(crate) mod lua54;
mod restrictions;
mod sharding_proxy;
