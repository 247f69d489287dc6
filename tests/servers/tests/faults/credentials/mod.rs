//! Tests how the client uses passwords, access tokens and ACL permissions.

mod acl;
mod acl_changes;
mod redaction;
mod rotation;
