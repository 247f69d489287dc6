//! Data that earlier releases stored.

mod first_release;
