//! The workloads that are calls of the SDK. They keep the defaults, and repeat no call.

use std::collections::BTreeSet;

use quorate::{Client, Event, OpenSpool, Record, Result, Spool, Start};
use tokio::time::Instant;

use super::backlog::{PARTITIONS, message, number_of, publish};
use super::table::{Cell, CellResult, Workload};
use crate::waiting::PATIENCE;

/// The messages that are written to a spool with one flush.
const SPOOLED_TOGETHER: usize = 1_000;

/// Connects, and moves the backlog of a cell. `open_spool` gets the client and the topic.
#[expect(
    clippy::disallowed_methods,
    reason = "the simulator replaces this clock"
)]
pub async fn measure(
    cell: Cell,
    connecting: impl Future<Output = Result<Client>>,
    open_spool: impl FnOnce(&Client, &str) -> OpenSpool,
) -> CellResult {
    let began = Instant::now();
    let (records, problems) = match connecting.await {
        Ok(client) => {
            let spool = open_spool(&client, &cell.name);
            Box::pin(observe(&cell, &client, spool)).await
        }
        Err(error) => (0, vec![error.to_string()]),
    };
    CellResult {
        cell,
        records,
        took: began.elapsed(),
        problems,
    }
}

/// Returns the number of records that have arrived, and the problems.
async fn observe(cell: &Cell, client: &Client, spool: OpenSpool) -> (u64, Vec<String>) {
    let mut transfer = Transfer {
        cell,
        client,
        received: BTreeSet::new(),
        repeated: 0,
        spool: None,
    };
    let mut events = client.events();
    let mut lost = Vec::new();
    let watching = async {
        while let Some(event) = events.next().await {
            if let Event::Disconnected { error, .. } = event {
                lost.push(error);
            }
        }
    };
    let failure = tokio::select! {
        biased;
        () = watching => Some("the client was closed".to_owned()),
        ended = transfer.run(spool) => ended.err().map(|error| error.to_string()),
        () = tokio::time::sleep(cell.rate.time_limit()) => Some("out of time".to_owned()),
    };
    let mut problems = Vec::from_iter(failure);
    if let Some(first) = lost.first() {
        problems.push(format!("{} connections lost: {first}", lost.len()));
    }
    if transfer.repeated > 0 {
        problems.push(format!("{} records came again", transfer.repeated));
    }
    (transfer.arrived().await, problems)
}

struct Transfer<'a> {
    cell: &'a Cell,
    client: &'a Client,
    /// The numbers of the records that the application has got.
    received: BTreeSet<u32>,
    repeated: u64,
    spool: Option<Spool>,
}

impl Transfer<'_> {
    async fn run(&mut self, spool: OpenSpool) -> Result<()> {
        let backlog = self.cell.backlog();
        match self.cell.workload {
            Workload::Producer => publish(self.client, &self.cell.name, self.cell.rate).await,
            Workload::Spool => self.drain(spool).await,
            Workload::Subscription => self.subscribe(&backlog).await,
            Workload::Table => self.open_table(&backlog).await,
            Workload::Pages => self.read_pages(&backlog).await,
            Workload::Group(order) => self.consume(&backlog, order).await,
            command => unreachable!("{command:?} is no call of the SDK"),
        }
    }

    async fn arrived(&self) -> u64 {
        if let Some(spool) = &self.spool {
            let status = spool.status().await.unwrap();
            status.accepted - status.waiting - status.dropped - status.rejected - status.damaged
        } else if self.cell.workload == Workload::Producer {
            self.client.stats().messages_acked
        } else {
            self.received.len() as u64
        }
    }

    fn note(&mut self, record: &Record) {
        if !self.received.insert(number_of(record)) {
            self.repeated += 1;
        }
    }

    fn is_complete(&self) -> bool {
        self.received.len() == self.cell.rate.records() as usize
    }

    async fn drain(&mut self, spool: OpenSpool) -> Result<()> {
        let spool = self.spool.insert(spool.await?);
        let messages: Vec<_> = (0..self.cell.rate.records()).map(message).collect();
        for together in messages.chunks(SPOOLED_TOGETHER) {
            spool.send_all(Vec::from(together)).await?;
        }
        spool.drain(PATIENCE).await
    }

    async fn subscribe(&mut self, topic: &str) -> Result<()> {
        let mut records = self.client.subscribe(topic).from(Start::Earliest).await?;
        while !self.is_complete()
            && let Some(record) = records.next().await
        {
            self.note(&record?);
        }
        Ok(())
    }

    async fn open_table(&mut self, topic: &str) -> Result<()> {
        let table = self.client.table(topic).await?;
        table.records().iter().for_each(|record| self.note(record));
        table.check()
    }

    async fn read_pages(&mut self, topic: &str) -> Result<()> {
        for partition in 0..PARTITIONS {
            let mut next = Some(self.client.read(topic).partition(partition));
            while let Some(read) = next {
                let page = read.await?;
                page.records.iter().for_each(|record| self.note(record));
                next = page
                    .next
                    .map(|cursor| self.client.read(topic).after(cursor));
            }
        }
        Ok(())
    }

    async fn consume(&mut self, topic: &str, order: &str) -> Result<()> {
        let group = self.client.group(&self.cell.name).topics([topic]);
        let mut member = group.set("group.order", order).await?;
        while !self.is_complete()
            && let Some(record) = member.next().await
        {
            let record = record?;
            self.note(&record);
            record.ack();
        }
        member.commit().await
    }
}
