//! An application of ../applications.md as a process of its own.

use std::error::Error;
use std::io::Write;
use std::sync::OnceLock;
use std::{io, process, thread};

use quorate::{Client, Producer};
use tokio::runtime::Runtime;
use tokio::sync::mpsc;

use crate::application::{Application, Ending, Failure};

static RUNTIME: OnceLock<Runtime> = OnceLock::new();
static CLIENT: OnceLock<Client> = OnceLock::new();
static PRODUCER: OnceLock<Producer> = OnceLock::new();

pub(crate) fn run() -> Result<(), Box<dyn Error>> {
    let is_static = std::env::args().nth(2).as_deref() == Some("static");
    tracing_subscriber::fmt()
        .with_max_level(tracing::Level::WARN)
        .with_ansi(false)
        .with_writer(io::stderr)
        .init();

    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let playing = Box::pin(play(is_static));
    if is_static {
        RUNTIME.get_or_init(|| runtime).block_on(playing)
    } else {
        runtime.block_on(playing)
    }
}

async fn play(is_static: bool) -> Result<(), Box<dyn Error>> {
    let connected = Client::from_env().await;
    let client = connected.inspect_err(|error| print(Failure::from(error.clone()).to_string()))?;
    if is_static {
        CLIENT.get_or_init(|| client.clone());
    }

    let open_spool = |client: &Client, directory: &str, topic: &str| client.spool(directory, topic);
    let mut application = Application::new(client, Box::new(open_spool));
    let ending = application.obey(input_lines(), print).await;
    if is_static && let Some(producer) = application.producer.take() {
        PRODUCER.get_or_init(|| producer);
    }

    match ending {
        Ending::Close => {
            let is_closed = application.close().await;
            is_closed.ok_or_else(|| "could not close the application".into())
        }
        Ending::Return => Ok(()),
        Ending::Exit => process::exit(0),
    }
}

/// A thread reads them, so that the runtime runs the handlers meanwhile.
fn input_lines() -> mpsc::Receiver<String> {
    let (sender, lines) = mpsc::channel(1);
    thread::spawn(move || {
        let mut input = io::stdin().lines().map_while(Result::ok);
        input.try_for_each(|line| sender.blocking_send(line))
    });
    lines
}

fn print(line: String) {
    // If the runner has gone, the input ends too.
    drop(writeln!(io::stdout(), "{line}"));
}
