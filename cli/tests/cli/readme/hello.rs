use quorate::{Client, End, Message, MessageId, Start};

#[tokio::main(flavor = "current_thread")]
async fn main() -> quorate::Result<()> {
    let client = Client::from_env().await?;
    client.admin().create_topic("orders").if_not_exists().await?;
    let producer = client.producer("orders").await?;

    // Two awaits: the first waits for buffer space and fixes the order, the second for the fsync.
    let message = Message::new("hello").key("customer-1").id(MessageId::hash("order-1"));
    let delivery = producer.send(message).await?;
    println!("{:?}", delivery.await?);

    // Without `until` it goes on with what is published later.
    let mut records = client.subscribe("orders").from(Start::Earliest).until(End::Tail).await?;
    while let Some(record) = records.next().await {
        println!("{:?}", record?.text());
    }
    Ok(())
}
