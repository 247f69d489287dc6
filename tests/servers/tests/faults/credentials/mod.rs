//! Tests how the client uses passwords, access tokens and ACL permissions.

mod acl;
mod redaction;
mod rotation;
