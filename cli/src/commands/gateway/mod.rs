//! `quorate gateway`: creates credentials for the HTTP gateway.

mod credential;
mod login;
mod settings;
mod stored;
mod token;

use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;

pub(crate) use crate::commands::gateway::login::login_link;

/// The subcommands of `gateway`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Create, list or withdraw access tokens for programs that use HTTP
    Token(token::Arguments),
    /// Create a link that logs a browser in to the dashboard once
    Login(login::Arguments),
}

/// Runs a subcommand of `gateway`.
pub(crate) fn run(command: Command, invocation: &Invocation) -> Result<Exit, Failure> {
    match command {
        Command::Token(arguments) => token::run(&arguments, invocation)?,
        Command::Login(arguments) => login::run(&arguments, invocation)?,
    }
    Ok(Exit::Done)
}
