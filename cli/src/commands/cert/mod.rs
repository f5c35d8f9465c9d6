//! `quorate cert`: creates and shows certificates.

mod init;
mod issue;
mod issued;
mod renew;
mod revoke;
mod show;
mod token;

use crate::failure::{Exit, Failure};
use crate::invocation::Invocation;

/// The subcommands of `cert`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Create the CAs of a new cluster and certificates for its brokers and an administrator
    Init(init::Arguments),
    /// Issue a certificate for a broker, client, administrator or gateway
    Issue(issue::Arguments),
    /// Renew a client's certificate through a broker
    Renew(renew::Arguments),
    /// Create, list or withdraw join tokens, with which clients and brokers join the cluster
    Token(token::Arguments),
    /// Revoke the certificates of a client or administrator
    Revoke(revoke::Arguments),
    /// Show identity, validity and host names of a certificate
    Show(show::Arguments),
}

/// Runs a subcommand of `cert`.
pub(crate) fn run(command: Command, invocation: &Invocation) -> Result<Exit, Failure> {
    match command {
        Command::Init(arguments) => init::run(arguments, invocation)?,
        Command::Issue(arguments) => issue::run(arguments, invocation)?,
        Command::Renew(arguments) => return renew::run(arguments, invocation),
        Command::Token(arguments) => return token::run(arguments, invocation),
        Command::Revoke(arguments) => return revoke::run(arguments, invocation),
        Command::Show(arguments) => show::run(&arguments, invocation)?,
    }
    Ok(Exit::Done)
}
