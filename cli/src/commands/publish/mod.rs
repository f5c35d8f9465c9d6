//! `quorate pub`: publishes one message, or the lines or records of a file or of standard input.

mod atomic;
mod draft;
mod lines;
mod pipeline;
mod record_json;
mod records;
mod source;
mod spooling;
mod template;

use std::path::PathBuf;
use std::time::Duration;

use quorate::{Event, Events, MessageId};

use crate::client::settings;
use crate::client::settings::{ConnectionOptions, Settings};
use crate::commands::publish::pipeline::{Outcomes, Pipeline};
use crate::commands::publish::source::ValueSource;
use crate::commands::publish::spooling::SpoolTarget;
use crate::commands::publish::template::Template;
use crate::failure::{Exit, Failure};
use crate::input::STDIN;
use crate::input::values;
use crate::input::values::Rate;
use crate::invocation::Invocation;
use crate::logging;
use crate::output::Output;
use crate::output::delay_notes::noting_delays;
use crate::output::encoding::counted;
use crate::process::signals::Stop;
use crate::process::{clock, runtime};

const REPEAT_WHOLE_INPUT: &str = "--id numbers the messages from the start of the input, so use \
    the same --id only for the whole input: a part of it, or other input, needs a new --id";

/// Arguments of `pub`.
#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("input").multiple(false).args(["file", "stdin_lines", "records"])))]
pub(crate) struct Arguments {
    /// Name of the topic
    topic: String,
    /// Value of the message
    #[arg(conflicts_with = "input")]
    message: Option<String>,
    #[command(flatten)]
    connection: ConnectionOptions,
    /// Publish each line of this file as a message, without its LF, CRLF or CR
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Publish each line of standard input as a message
    #[arg(long)]
    stdin_lines: bool,
    /// Publish the JSON records of this file, as `sub --json` writes them, with their keys, headers
    /// and ids; they get new partitions, offsets and times. `-` is standard input
    #[arg(long, value_name = "FILE", conflicts_with_all = ["key", "delete"])]
    records: Option<PathBuf>,
    /// Publish this whole file as one message, byte for byte. `-` is standard input
    #[arg(long, value_name = "FILE")]
    #[arg(conflicts_with_all = ["message", "input", "sequence", "delete"])]
    value_file: Option<PathBuf>,
    /// Number of messages; 0 = no limit [default: 1, or all lines]
    #[arg(long, value_name = "N", value_parser = values::number::<u64>)]
    count: Option<u64>,
    /// Messages per second [default: no limit]
    #[arg(long, value_name = "N")]
    rate: Option<Rate>,
    /// Publish the numbers 1, 2, 3 and so on, with MESSAGE before them if given
    #[arg(long, conflicts_with = "input")]
    sequence: bool,
    /// Publish a tombstone, which deletes --key in a compacted topic
    #[arg(long, requires = "key", conflicts_with_all = ["message", "file", "stdin_lines", "sequence"])]
    delete: bool,
    /// Key of the messages; the private key of this client is --key-file
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    /// Header of the messages; may be repeated
    #[arg(long = "header", value_name = "NAME=VALUE", value_parser = values::pair)]
    headers: Vec<(String, String)>,
    /// Message id: a UUID or any name. The topic stores a message with a known id only once. With
    /// several messages, each gets an id derived from this one and its number, unless its record
    /// has an id
    #[arg(long, value_name = "ID", value_parser = values::message_id)]
    id: Option<MessageId>,
    /// Publish to this partition [default: chosen by the key]
    #[arg(long, value_name = "P")]
    partition: Option<u32>,
    /// Read all messages first, then store them next to each other in one partition, or store none.
    /// They must fit one batch. With ids, a topic of several partitions needs --key or --partition.
    /// --expect-end is the condition of the whole batch
    #[arg(long, conflicts_with_all = ["spool", "rate", "expect_newest"])]
    atomic: bool,
    /// Store the message only if it gets this offset, that is, if no other producer has appended
    /// meanwhile. Further messages must get the next offsets, and each is sent after the receipt of
    /// the previous one
    #[arg(long, value_name = "OFFSET")]
    expect_end: Option<u64>,
    /// Store the message only if the newest one of --key has this offset; `none`: if the key has no
    /// message. For compacted topics
    #[arg(long, value_name = "OFFSET", value_parser = newest, requires = "key", conflicts_with_all = ["expect_end", "input"])]
    expect_newest: Option<NewestOffset>,
    /// Delay delivery to work queues by this long after publishing, such as 10m; plain
    /// subscriptions ignore it
    #[arg(long, value_name = "TIME", value_parser = values::duration)]
    delay: Option<Duration>,
    /// Expire each message this long after publishing, such as 10m; subscriptions, groups and `get`
    /// then skip it
    #[arg(long, value_name = "TIME", value_parser = values::lifetime)]
    ttl: Option<Duration>,
    /// When a message counts as acknowledged: quorum, leader or none [default: the topic's setting]
    #[arg(long, value_name = "LEVEL")]
    ack: Option<String>,
    /// Write the messages to this directory, which needs no broker, and forward them exactly once.
    /// Exit status 0 means that all are on the disk; a warning says how many still wait
    #[arg(long, value_name = "DIR", conflicts_with_all = ["expect_end", "expect_newest", "ack"])]
    spool: Option<PathBuf>,
    /// After the last message, forward the spool for at most this long [default: while a broker
    /// answers]
    #[arg(long, value_name = "TIME", value_parser = values::duration, requires = "spool")]
    drain_timeout: Option<Duration>,
}

impl Arguments {
    fn source(&self) -> Result<ValueSource, Failure> {
        let prefix = || self.message.clone();
        let count = self.count.unwrap_or(1);
        if let Some(path) = &self.records {
            return ValueSource::records(path, self.count);
        }
        if let Some(path) = &self.value_file {
            return ValueSource::whole_file(path, count);
        }
        match (&self.file, &self.message) {
            (Some(path), _) => ValueSource::file(path, self.count),
            _ if self.stdin_lines => Ok(ValueSource::stdin(self.count)),
            _ if self.delete => Ok(ValueSource::repeat("", count)),
            _ if self.sequence => Ok(ValueSource::sequence(prefix(), count)),
            (None, Some(message)) if message == STDIN => {
                Err(Failure::usage("a dash as MESSAGE does not read standard input").with_help(
                    "use --stdin-lines, --records - or --value-file -; to publish a dash: printf - | quorate pub TOPIC --value-file -",
                ))
            }
            (None, Some(message)) => Ok(ValueSource::repeat(message, count)),
            (None, None) => Err(Failure::usage("there is nothing to publish")
                .with_help("give a MESSAGE, --file FILE, --stdin-lines, --records FILE, --value-file FILE or --sequence")),
        }
    }

    /// The client would refuse a message only after it has connected, and once for each.
    fn check_times(&self) -> Result<(), Failure> {
        if self.ttl == Some(Duration::ZERO) {
            return Err(
                Failure::usage("with a --ttl of 0, no consumer would get the messages")
                    .with_help("leave out --ttl for messages that never expire"),
            );
        }
        if let (Some(delay), Some(ttl)) = (self.delay, self.ttl)
            && ttl <= delay
        {
            return Err(
                Failure::usage("the messages would expire before their --delay is over")
                    .with_help("--ttl counts from publishing too, so make it longer than --delay"),
            );
        }
        Ok(())
    }

    /// Whether only one message can be published: then `--id` is used unchanged.
    fn is_single(&self) -> bool {
        let lines = self.file.is_some() || self.stdin_lines || self.records.is_some();
        !lines && self.count.unwrap_or(1) == 1
    }
}

/// The offset of a key's newest message; `None`: there is none.
#[derive(Debug, Clone, Copy)]
struct NewestOffset(Option<u64>);

fn newest(text: &str) -> Result<NewestOffset, String> {
    if text == "none" {
        return Ok(NewestOffset(None));
    }
    values::number(text).map(|offset| NewestOffset(Some(offset)))
}

/// Rejects a duration that overflows when added to the current time.
fn check_overflow(duration: Option<Duration>, option: &str) -> Result<Option<Duration>, Failure> {
    if duration.is_some_and(|duration| clock::wall().checked_add(duration).is_none()) {
        Err(Failure::usage(format!("{option} is too long")))
    } else {
        Ok(duration)
    }
}

/// Publishes all messages and prints their receipts in order.
pub(crate) fn run(arguments: Arguments, invocation: &Invocation) -> Result<Exit, Failure> {
    // A spool and an atomic batch have warnings that no result shows.
    if arguments.spool.is_some() || arguments.atomic {
        logging::start_member(invocation.verbose, invocation.output.is_json());
    } else {
        logging::start_client(invocation.verbose);
    }
    arguments.check_times()?;
    let source = arguments.source()?;
    let template = Template {
        single: arguments.is_single(),
        atomic: arguments.atomic,
        key: arguments.key,
        deletes: arguments.delete,
        headers: arguments.headers,
        id: arguments.id,
        partition: arguments.partition,
        expect_end: arguments.expect_end,
        expect_newest: arguments.expect_newest.map(|NewestOffset(offset)| offset),
        delay: check_overflow(arguments.delay, "--delay")?,
        ttl: check_overflow(arguments.ttl, "--ttl")?,
    };
    let mut settings = invocation.settings(&arguments.connection)?;
    settings.flag_if("producer.ack", arguments.ack);
    if template.is_chained() && settings.get("producer.ack") == Some("none") {
        // Only an ack shows that a message has met its condition.
        settings.flag("producer.ack", "leader");
    }
    let pipeline = Pipeline {
        source,
        template,
        rate: arguments.rate,
    };
    if let Some(directory) = arguments.spool {
        let target = SpoolTarget {
            directory,
            topic: arguments.topic,
            drain_timeout: arguments.drain_timeout,
        };
        return runtime::run(target.publish(pipeline, &settings, &invocation.output));
    }
    runtime::run(publish(arguments.topic, pipeline, settings, invocation))
}

async fn publish(
    topic: String,
    pipeline: Pipeline,
    settings: Settings,
    invocation: &Invocation,
) -> Result<Exit, Failure> {
    let mut stop = Stop::listen()?;
    let client = tokio::select! {
        client = settings.connect() => client?,
        () = stop.requested() => return Ok(Exit::Interrupted),
    };
    let mut events = client.events();
    let producer = tokio::select! {
        producer = client.producer(&topic) => producer?,
        () = stop.requested() => return Ok(Exit::Interrupted),
    };
    note_created_topic(&mut events, &invocation.output).await;
    let has_records = pipeline.source.has_records();
    let derives_ids = pipeline.template.id.is_some() && !pipeline.template.single;
    let publishing = async {
        if pipeline.template.atomic {
            atomic::publish(pipeline, &producer, &invocation.output, &mut stop).await
        } else {
            pipeline.run(&producer, &invocation.output, &mut stop).await
        }
    };
    let outcomes = noting_delays(&client, &invocation.output, Box::pin(publishing)).await;
    settings::disconnect(&client).await;
    Ok(report(
        outcomes?,
        has_records,
        derives_ids,
        &invocation.output,
    ))
}

/// Prints a note if the cluster created the topic, because its name may be misspelled.
async fn note_created_topic(events: &mut Events, output: &Output) {
    loop {
        let event = tokio::select! {
            biased;
            event = events.next() => event,
            () = std::future::ready(()) => None,
        };
        match event {
            Some(Event::TopicCreated { topic, similar, .. }) => {
                output.note(format_args!(
                    "topic `{topic}` did not exist and was created"
                ));
                if !similar.is_empty() {
                    let similar = similar.join(", ");
                    output.note(format_args!(
                        "  if you meant {similar}: quorate topic delete {topic}"
                    ));
                }
            }
            Some(_) => {}
            None => return,
        }
    }
}

fn report(outcomes: Outcomes, has_records: bool, derives_ids: bool, output: &Output) -> Exit {
    let duplicates = counted(outcomes.duplicates, "duplicate");
    if has_records || outcomes.acked + outcomes.failed > 1 {
        let including = match outcomes.duplicates {
            0 => String::new(),
            _ => format!(", including {duplicates}"),
        };
        let failed = match outcomes.failed {
            0 => String::new(),
            failed => format!(", {failed} failed"),
        };
        output.note(format_args!(
            "{} published{including}{failed}",
            outcomes.acked
        ));
    }
    // A record that was edited still has its id, and its new value is then not stored.
    if (has_records || derives_ids) && outcomes.duplicates > 0 {
        let help = if derives_ids {
            REPEAT_WHOLE_INPUT
        } else {
            "to store such records again, remove their ids with jq 'del(.id)'"
        };
        output.remark(
            &format!("the topic did not store {duplicates}: it stores each id once"),
            help,
        );
    }
    if let Some(failure) = outcomes.bad_input {
        // Scripts rely on the status 1 for plain lines that cannot be read.
        let exit = if has_records && outcomes.acked > 0 {
            Exit::Partly
        } else {
            failure.exit()
        };
        let published = counted(outcomes.acked, "message");
        let mut cause =
            format!("published before: {published}; the rest of the input was not sent");
        if derives_ids && outcomes.acked > 0 {
            cause = format!("{cause}; {REPEAT_WHOLE_INPUT}");
        }
        output.failure(&failure.with_cause(cause));
        return exit;
    }
    match (outcomes.interrupted, outcomes.failed, outcomes.acked) {
        (true, _, _) => Exit::Interrupted,
        (false, 0, _) => Exit::Done,
        (false, _, 0) => outcomes.last_exit,
        (false, _, _) => Exit::Partly,
    }
}
