//! Publishes and reads values as JSON: `cargo run --example json_values --features json -- TOPIC`.

#![expect(clippy::print_stdout, reason = "an example shows what it does")]

use quorate::{Client, Message};
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
struct Order {
    fruit: String,
    count: u32,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> quorate::Result<()> {
    let topic = std::env::args().nth(1);
    let topic = topic.unwrap_or_else(|| "orders".to_owned());

    let client = Client::from_env().await?;
    let order = Order {
        fruit: "apples".to_owned(),
        count: 3,
    };
    client.publish(&topic, Message::json(&order)?).await?;
    for record in client.read(&topic).last(1).await?.records {
        println!("{:?}", record.json::<Order>()?);
    }
    Ok(())
}
