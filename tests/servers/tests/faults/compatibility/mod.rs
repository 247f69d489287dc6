//! Tests that the client respects the data that earlier releases stored.

mod first_release;
