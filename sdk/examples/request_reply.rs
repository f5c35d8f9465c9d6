//! Asks for a price and waits for the answer: `cargo run --example request_reply -- FRUIT`.
//!
//! Both sides are in this program. In practice they are two programs, and several processes can
//! answer as members of a work queue.

#![expect(clippy::print_stdout, reason = "an example shows what it does")]

use std::time::Duration;

use quorate::Client;

async fn answer(client: Client) -> quorate::Result<()> {
    // In partition order, one member gets all requests, and a failing request delays the rest.
    let group = client.group("prices").topics(["prices"]);
    let mut requests = group.set("group.order", "none").await?;
    while let Some(request) = requests.next().await {
        let request = request?;
        let price = match request.text() {
            Some("apples") => "3.20",
            _ => "not sold here",
        };
        client.reply(&request, price)?.await?;
        request.ack();
    }
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> quorate::Result<()> {
    let fruit = std::env::args().nth(1);
    let fruit = fruit.unwrap_or_else(|| "apples".to_owned());

    let client = Client::from_env().await?;
    for topic in ["prices", "prices.replies"] {
        client
            .admin()
            .create_topic(topic)
            .retention_time(Duration::from_secs(3600))
            .if_not_exists()
            .await?;
    }
    let prices = client.requester("prices.replies").await?;
    let price = prices
        .request("prices", &fruit)
        .timeout(Duration::from_secs(10));
    let price = tokio::select! {
        price = price => price?,
        ended = answer(client.clone()) => return ended,
    };
    println!("{fruit}: {}", price.text().unwrap_or("(binary)"));
    Ok(())
}
