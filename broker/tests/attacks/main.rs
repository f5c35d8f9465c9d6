//! Invalid input from hostile or broken programs at the ports of a broker.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a failing test should stop where it fails"
)]

mod admission;
mod authority;
mod certificates;
mod frames;
mod handshakes;
mod memory;
mod paths;
mod peers;
mod streams;
mod world;
