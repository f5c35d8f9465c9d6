//! Reserves a seat unless another program was faster: `cargo run --example conditional -- TOPIC`.
//!
//! The program decides by what it has read, and its message is stored only if nothing was appended
//! since. Otherwise it reads and decides again.

#![expect(clippy::print_stdout, reason = "an example shows what it does")]

use quorate::{Client, ErrorKind};

#[tokio::main(flavor = "current_thread")]
async fn main() -> quorate::Result<()> {
    let topic = std::env::args().nth(1);
    let topic = topic.unwrap_or_else(|| "seats".to_owned());

    let client = Client::from_env().await?;
    client.admin().create_topic(&topic).if_not_exists().await?;
    loop {
        let mut page = client.read(&topic).await?;
        let mut seat = page.records.len() + 1;
        let end = page.tail.get();
        while let Some(next) = page.next {
            page = client.read(&topic).after(next).await?;
            seat += page.records.len();
        }
        let reservation = client.publish(&topic, format!("seat {seat}"));
        match reservation.expect_end(end).await {
            Ok(_) => {
                println!("seat {seat} is reserved");
                return Ok(());
            }
            Err(error) if error.kind() == ErrorKind::PreconditionFailed => {}
            Err(error) => return Err(error),
        }
    }
}
