//! Tests the C binding with C programs. They are compiled against the header and the shared library, and run on the
//! embedded node and on real servers.

mod abi;
mod behaviour;
mod examples;
mod header;
mod installed;
mod matrix;
mod memory;
mod neighbour;
mod program;
mod readme;
mod worker;
