//! A whole service: bills each order once, gives up what is no order, and stops at SIGTERM.

use quorate::{Client, HandlerRecord, Message, Reject};
use serde::{Deserialize, Serialize};
use tokio::signal::unix::{SignalKind, signal};

type Error = Box<dyn std::error::Error + Send + Sync>;

#[derive(Deserialize)]
struct Order {
    apples: u32,
}

#[derive(Serialize)]
struct Invoice {
    cents: u64,
}

async fn bill(client: Client, record: HandlerRecord) -> Result<(), Error> {
    // Another attempt would not make it an order, so the group parks it and goes on.
    let order: Order = record.json().map_err(Reject::new)?;
    let cents = u64::from(order.apples) * 40;

    // The id is the same in each attempt, so the invoice is stored once.
    let invoice = Message::json(&Invoice { cents })?.id(record.result_id(0));
    client.publish("invoices", invoice).await?;
    Ok(())
}

async fn serve(client: &Client, stop: impl Future<Output = ()>) -> quorate::Result<()> {
    let mut billing = client.group("billing").topics(["orders"]).await?;
    let handler = |record| bill(client.clone(), record);
    billing.process(8, stop, handler).await?;
    billing.try_close().await
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let mut sigterm = signal(SignalKind::terminate())?;
    let client = Client::from_env().await?;
    Ok(serve(&client, async { _ = sigterm.recv().await }).await?)
}

#[tokio::test]
async fn order_behind_a_bad_one_is_billed() -> Result<(), Error> {
    let cluster = quorate_test::Cluster::start(1).await?;
    let client = cluster.client().await?;
    client.admin().create_topic("invoices").await?;
    let mut invoices = client.subscribe("invoices").await?;
    client.publish("orders", "no JSON").await?;
    client.publish("orders", r#"{"apples":3}"#).await?;

    let mut first = None;
    serve(&client, async { first = invoices.next().await }).await?;

    assert_eq!(first.ok_or("no invoice")??.text(), Some(r#"{"cents":120}"#));
    assert_eq!(client.admin().count_parked("billing", None).await?, 1);
    Ok(())
}
