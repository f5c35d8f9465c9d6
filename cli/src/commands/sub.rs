//! `quorate sub`: prints messages of topics, from any position.

use std::pin::pin;
use std::time::Duration;

use quorate::{Client, Group, Record};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::client::settings;
use crate::client::settings::{ConnectionOptions, Settings};
use crate::failure::{Exit, Failure};
use crate::input::values;
use crate::invocation::Invocation;
use crate::logging;
use crate::output::copy_notes::noting_copies;
use crate::output::delay_notes::noting_delays;
use crate::output::record_line::Details;
use crate::output::{Output, encoding, record_line};
use crate::process::clock::Instant;
use crate::process::signals::Stop;
use crate::process::{clock, runtime};

/// The most records per call.
const BATCH_RECORDS_MAX: usize = 1024;
/// The most batches that wait to be printed.
const BATCHES_MAX: usize = 4;

/// Arguments of `sub`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Names of the topics; `*` matches any characters: 'orders.*' also follows topics that are
    /// created later
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    #[command(flatten)]
    connection: ConnectionOptions,
    /// Share the topics with the other members of this consumer group, and continue where the group
    /// stopped. A new group begins at --from [default: earliest]
    #[arg(long, value_name = "NAME")]
    #[arg(conflicts_with_all = ["until", "partitions", "only_key", "only_headers", "only_publisher", "ordered_within"])]
    group: Option<String>,
    /// First record: earliest, latest, offset:N, time:T, last:N, or a relative time such as -1h. T
    /// is a time such as 2026-01-31T12:00:00Z [default: latest]
    #[arg(long, value_name = "START", allow_hyphen_values = true, value_parser = values::position)]
    from: Option<String>,
    /// Stop at this position (exclusive): tail, offset:N, time:T, or a relative time such as -1h
    /// [default: never]
    #[arg(long, value_name = "END", allow_hyphen_values = true, value_parser = values::position)]
    until: Option<String>,
    /// Stop after this many records
    #[arg(long, value_name = "N", value_parser = values::number::<u64>)]
    count: Option<u64>,
    /// Stop after this time, such as 30s; exit status 124 if --count was not reached
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    timeout: Option<Duration>,
    /// Read only this partition; may be repeated
    #[arg(long = "partition", value_name = "P")]
    partitions: Vec<u32>,
    /// Print only records with this key
    #[arg(long, value_name = "KEY")]
    only_key: Option<String>,
    /// Print only records with this header; may be repeated, then a record must have all of them
    #[arg(long = "only-header", value_name = "NAME=VALUE", value_parser = values::pair)]
    only_headers: Vec<(String, String)>,
    /// Print only the records that this principal has published, such as client/press-7, in topics
    /// with the setting store_publisher
    #[arg(long, value_name = "PRINCIPAL", value_parser = publisher)]
    only_publisher: Option<String>,
    /// Print the records of all topics and partitions in the order of their timestamps, and wait up
    /// to this time, such as 50ms, for a partition whose broker does not answer
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    ordered_within: Option<Duration>,
    /// Print the broker that each record came from
    #[arg(long)]
    show_source: bool,
    /// Print how far the clock of each record's producer was ahead of the record's timestamp
    #[arg(long)]
    show_clock: bool,
}

impl Arguments {
    /// Whether one subscription reads all topics. Otherwise each topic has its own.
    fn is_merged(&self) -> bool {
        let ordered = self.ordered_within.is_some() && self.topics.len() > 1;
        self.topics.iter().any(|topic| topic.contains('*'))
            || (ordered && self.partitions.is_empty())
    }
}

/// Reads `ROLE/NAME`. A name alone would match no record.
fn publisher(text: &str) -> Result<String, String> {
    let is_named = |role| text.strip_prefix(role).is_some_and(|name| !name.is_empty());
    if ["client/", "admin/", "gateway/", "broker/"]
        .into_iter()
        .any(is_named)
    {
        Ok(text.to_owned())
    } else {
        Err(format!(
            "write the principal with its role, such as client/{text}"
        ))
    }
}

/// A batch of records, or the error of a subscription.
type Arrival = Result<Vec<Record>, quorate::Error>;

/// Prints records until the end position, the count, the timeout or a signal, or until standard
/// output is closed.
pub(crate) fn run(arguments: Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    // Only a warning says that a topic of a pattern is left out.
    if arguments.group.is_some() || arguments.is_merged() {
        logging::start_member(invocation.verbose, invocation.output.is_json());
    } else {
        logging::start_client(invocation.verbose);
    }

    let mut settings = invocation.settings(&arguments.connection)?;
    let from = match arguments.group {
        Some(_) => "group.from",
        None => "subscribe.from",
    };
    settings.flag_if(from, arguments.from.clone());
    settings.flag_if("subscribe.until", arguments.until.clone());
    settings.flag_if("subscribe.only_key", arguments.only_key.clone());
    if !arguments.only_headers.is_empty() {
        let list = arguments.only_headers.iter();
        // The option separates headers by single commas.
        let list: Vec<_> = list
            .map(|(name, value)| format!("{name}={value}").replace(',', ",,"))
            .collect();
        settings.flag("subscribe.only_header", list.join(","));
    }
    settings.flag_if(
        "subscribe.ordered_within_ms",
        arguments.ordered_within.map(values::setting),
    );
    if !arguments.partitions.is_empty() {
        let list: Vec<_> = arguments
            .partitions
            .iter()
            .map(ToString::to_string)
            .collect();
        settings.flag("subscribe.partitions", list.join(","));
    }
    runtime::run(subscribe(&arguments, &settings, &invocation.output))
}

async fn subscribe(
    arguments: &Arguments,
    settings: &Settings,
    output: &Output,
) -> Result<Exit, Failure> {
    let mut stop = Stop::listen()?;
    let deadline = arguments.timeout.map(|timeout| clock::now() + timeout);
    let mut printer = Printer::new(arguments, output);
    let mut ending = pin!(ending(&mut stop, deadline, output));
    let connected = tokio::select! {
        client = settings.connect() => Ok(client?),
        timed_out = &mut ending => Err(timed_out),
    };
    let timed_out = match connected {
        Ok(client) => {
            let result = match &arguments.group {
                Some(name) => {
                    let mut group = client.group(name).topics(&arguments.topics).await?;
                    output.note_inherited(&group);
                    let printing = Box::pin(printer.print_group(&mut group));
                    let printing = noting_copies(&client, output, &arguments.topics, printing);
                    let result = tokio::select! {
                        result = noting_delays(&client, output, printing) => result.map(|()| false),
                        timed_out = &mut ending => Ok(timed_out),
                    };
                    let stored = group.close_checked(false).await;
                    result.and_then(|timed_out| stored.map(|()| timed_out).map_err(Failure::from))
                }
                None => tokio::select! {
                    result = noting_delays(&client, output, printer.print_all(&client, arguments)) => {
                        result.map(|()| false)
                    }
                    timed_out = &mut ending => Ok(timed_out),
                },
            };
            settings::disconnect(&client).await;
            result?
        }
        Err(timed_out) => timed_out,
    };
    if printer.unnamed > 0 {
        let unnamed = encoding::counted(printer.unnamed, "record");
        let left_out = Failure::usage(format!("left out {unnamed} whose publisher is not stored"));
        output.warning(
            &left_out.with_help("for new records: quorate topic set TOPIC --store-publisher"),
        );
    }
    match (timed_out, printer.missing()) {
        (true, Some(missing)) => Err(Failure::timeout(format!(
            "timed out: {missing} of {} did not arrive",
            encoding::counted(arguments.count.unwrap_or_default(), "record")
        ))
        .with_help("start earlier (--from earliest) or wait longer (--timeout)")),
        _ => Ok(Exit::Done),
    }
}

/// Waits for a signal, a closed standard output or the deadline; returns whether it was the
/// deadline.
async fn ending(stop: &mut Stop, deadline: Option<Instant>, output: &Output) -> bool {
    let timeout = async {
        match deadline {
            Some(deadline) => tokio::time::sleep_until(deadline).await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        () = stop.requested() => false,
        () = output.closed() => false,
        () = timeout => true,
    }
}

struct Printer<'a> {
    output: &'a Output,
    details: Details,
    /// Remaining records; `None` = no limit.
    left: Option<u64>,
    only_publisher: Option<&'a str>,
    /// The records that `--only-publisher` has left out because they name no publisher.
    unnamed: u64,
}

impl<'a> Printer<'a> {
    fn new(arguments: &'a Arguments, output: &'a Output) -> Self {
        Self {
            output,
            details: Details {
                source: arguments.show_source,
                clock: arguments.show_clock,
            },
            left: arguments.count,
            only_publisher: arguments.only_publisher.as_deref(),
            unnamed: 0,
        }
    }

    /// The number of records that are missing for `--count`.
    fn missing(&self) -> Option<u64> {
        self.left.filter(|left| *left > 0)
    }

    async fn print_all(&mut self, client: &Client, arguments: &Arguments) -> Result<(), Failure> {
        if self.left == Some(0) {
            return Ok(());
        }
        let (queue, mut arrivals) = mpsc::channel(BATCHES_MAX);
        let mut subscriptions = JoinSet::new();
        if arguments.is_merged() {
            let merged = client.subscribe_topics(&arguments.topics).await?;
            subscriptions.spawn(forward(OpenSubscription::Topics(merged), queue.clone()));
        } else {
            for topic in &arguments.topics {
                let subscription = OpenSubscription::Topic(client.subscribe(topic).await?);
                subscriptions.spawn(forward(subscription, queue.clone()));
            }
        }
        drop(queue);
        while let Some(arrival) = arrivals.recv().await {
            let done = match arrival {
                Ok(records) => self.print(&records)?,
                Err(error) if error.gap().is_some() => {
                    self.output.warning(&Failure::from(error));
                    false
                }
                Err(error) => return Err(error.into()),
            };
            if arrivals.is_empty() || done {
                self.output.flush()?;
            }
            if done {
                break;
            }
        }
        Ok(())
    }

    /// Prints the records that a group assigns to this process. A record is done once it is
    /// written.
    async fn print_group(&mut self, group: &mut Group) -> Result<(), Failure> {
        while self.left != Some(0) {
            match group.next().await {
                Some(Ok(record)) => {
                    self.print(std::slice::from_ref(&*record))?;
                    self.output.flush()?;
                    record.ack();
                }
                Some(Err(error)) if error.gap().is_some() => {
                    self.output.warning(&Failure::from(error));
                }
                Some(Err(error)) => return Err(error.into()),
                None => return Ok(()),
            }
        }
        Ok(())
    }

    /// Prints records up to `--count`; returns whether it was reached.
    fn print(&mut self, records: &[Record]) -> Result<bool, Failure> {
        for record in records {
            if self.only_publisher.is_some() && record.publisher.as_deref() != self.only_publisher {
                self.unnamed += u64::from(record.publisher.is_none());
                continue;
            }

            record_line::print(self.output, record, self.details)?;
            if let Some(left) = &mut self.left {
                *left -= 1;
                if *left == 0 {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}

/// A subscription to one topic, or to several.
enum OpenSubscription {
    Topic(quorate::Subscription),
    Topics(quorate::TopicsSubscription),
}

/// Forwards batches until the subscription ends or the receiver is closed.
async fn forward(mut subscription: OpenSubscription, queue: mpsc::Sender<Arrival>) {
    loop {
        let arrival = match &mut subscription {
            OpenSubscription::Topic(one) => one.next_batch(BATCH_RECORDS_MAX).await,
            OpenSubscription::Topics(several) => several.next_batch(BATCH_RECORDS_MAX).await,
        };
        let last = match &arrival {
            Ok(records) => records.is_empty(),
            Err(error) => error.gap().is_none(),
        };
        if queue.send(arrival).await.is_err() || last {
            return;
        }
    }
}
