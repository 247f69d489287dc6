//! Passwords, access tokens and ACL permissions.

mod acl;
mod redaction;
mod rotation;
