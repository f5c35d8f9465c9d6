//! Writes each event of an order into the ledger, and one invoice for each order.

mod pool;
mod traces;

use std::sync::Arc;
use std::time::Duration;

use quorate::{Client, HandlerRecord, Reject};
use serde::Deserialize;
use tokio::signal::unix::{SignalKind, signal};

use crate::pool::Pool;

type Error = Box<dyn std::error::Error + Send + Sync>;

/// Handlers at a time, and so also the most connections to the database.
const PARALLEL: usize = 4;

#[derive(Deserialize)]
struct Event {
    order: String,
    status: String,
    cents: i32,
}

async fn bill(pool: Arc<Pool>, record: HandlerRecord) -> Result<(), Error> {
    let event: Event = record.json().map_err(Reject::new)?;
    // The topic can have an event twice, and then both copies have this id.
    let id = record.id.ok_or_else(|| Reject::new("no id"))?.to_string();

    let mut database = pool.take().await?;
    let transaction = database.transaction().await?;
    let entry = "INSERT INTO ledger (id, order_id, status) VALUES ($1, $2, $3)
                 ON CONFLICT (id) DO NOTHING";
    let inserted = transaction
        .execute(entry, &[&id, &event.order, &event.status])
        .await?;
    if inserted == 1 && event.status == "placed" {
        let invoice = "INSERT INTO invoices (order_id, cents) VALUES ($1, $2)";
        transaction
            .execute(invoice, &[&event.order, &event.cents])
            .await?;
    }
    transaction.commit().await?;

    pool.put_back(database);
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    tracing_subscriber::fmt().with_ansi(false).init();
    traces::write_to("spans.jsonl")?;
    quorate::enable_opentelemetry();

    let pool = Arc::new(Pool::new(std::env::var("SHOP_DATABASE")?.parse()?));
    let mut terminate = signal(SignalKind::terminate())?;
    let stop = async {
        terminate.recv().await;
    };

    let client = Client::from_env().await?;
    let mut group = client.group("billing").topics(["orders"]).await?;
    group
        .process(PARALLEL, stop, |record| bill(Arc::clone(&pool), record))
        .await?;

    group.close().await;
    client.close(Duration::from_secs(5)).await?;
    Ok(())
}
