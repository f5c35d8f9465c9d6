//! Prints what happens to a client's connections: `cargo run --example events`.
//!
//! Publishing continues by itself when a broker fails. The events say when that was necessary.

#![expect(clippy::print_stdout, reason = "an example shows what it does")]

use quorate::{Client, Event};

#[tokio::main(flavor = "current_thread")]
async fn main() -> quorate::Result<()> {
    let client = Client::from_env().await?;
    let mut events = client.events();
    println!("{:?}", client.state());
    while let Some(event) = events.next().await {
        match event {
            Event::Disconnected { address, error } => println!("lost {address}: {error}"),
            Event::Connected { address, .. } => println!("connected with {address}"),
            Event::Closed => break,
            other => println!("{other:?}"),
        }
    }
    Ok(())
}
