//! Crosses every credential with every way to withdraw it, at every door of a broker process, with
//! a new and with an open connection. `cells` has the table.
//!
//! For each way, new holders get through all their doors, lose their credentials, and are refused,
//! while bystanders with the same kinds of credentials still get through.

#![expect(clippy::print_stderr, reason = "a failed test shows what went wrong")]

mod cells;
mod holder;
mod http;
mod page;
mod quic;
mod site;
mod tunnel;
mod verdict;
mod withdrawal;

use std::io::Write;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::iter;
use quorate_tests::{PATIENCE, eventually, now};

use crate::company_ca::{CompanyCa, DAY};
use crate::lockout::cells::{Connection, Door, Way, cell, rows, withdraws};
use crate::lockout::holder::Holder;
use crate::lockout::http::{HttpVisit, SocketVisit};
use crate::lockout::quic::QuicVisit;
use crate::lockout::site::Site;
use crate::lockout::tunnel::TunnelVisit;
use crate::lockout::verdict::{Obstacle, Verdict};

/// The pause before each attempt after a withdrawal. The test counts these pauses instead of
/// reading a clock, so time in which the machine does not run the broker counts for little.
const PAUSE: Duration = Duration::from_secs(1);
/// How many attempts beyond its bound a door may admit on a busy machine. They take less time than
/// the interval of the certificate files, so a check that has become part of that poll is noticed.
const LATE_ATTEMPTS_MAX: u64 = 5;
/// How often a door may leave an attempt undecided, or refuse a valid credential.
const ROUNDS_MAX: u64 = 30;
/// The first lifetime of what is to expire.
const LIFETIME: Duration = Duration::from_secs(6);
/// Attempts at the same time. More would only make handshakes time out on a busy machine.
const CONCURRENT: usize = 8;

/// A connection to a door.
enum Visit {
    Quic(QuicVisit),
    Tunnel(Box<TunnelVisit>),
    Http(Box<HttpVisit>),
    Socket(Box<SocketVisit>),
}

/// A cell of the table while it is tried.
struct Trial<'a> {
    holder: &'a Holder,
    door: Door,
    connection: Connection,
    /// The connection, if it stays open.
    visit: Option<Visit>,
    /// The latest verdict, and how many attempts in a row got through.
    verdict: Verdict,
    admitted: u64,
}

impl<'a> Trial<'a> {
    /// The applicable cells of a way for these holders.
    fn all(holders: &'a [Holder], way: Way, connections: &[Connection]) -> Vec<Self> {
        let mut trials = Vec::new();
        for holder in holders {
            holder.forget_login();
            for &door in Door::ALL {
                let applies = |one: &&Connection| cell(holder.row, way, door, **one).is_ok();
                trials.extend(connections.iter().filter(applies).map(|&connection| Self {
                    holder,
                    door,
                    connection,
                    visit: None,
                    verdict: Ok(()),
                    admitted: 0,
                }));
            }
        }
        trials
    }

    async fn connect(&self, site: &Site) -> Verdict<Visit> {
        let (holder, stays) = (self.holder, self.connection == Connection::Open);
        Ok(match self.door {
            Door::ClientPort | Door::Renewal => {
                Visit::Quic(QuicVisit::as_client(site, holder).await?)
            }
            Door::PeerPort => Visit::Quic(QuicVisit::as_peer(site, holder, stays).await?),
            Door::Tunnel => Visit::Tunnel(TunnelVisit::connect(site, holder).await?.into()),
            Door::Request | Door::Ingest | Door::Events | Door::Dashboard => {
                Visit::Http(HttpVisit::connect(site, holder).await?.into())
            }
            Door::WebSocket => Visit::Socket(SocketVisit::connect(site, holder).await?.into()),
        })
    }

    async fn attempt(&mut self, site: &Site, tick: &str) -> Verdict {
        let (holder, door) = (self.holder, self.door);
        let mut visit = match self.visit.take() {
            Some(open) => open,
            None => self.connect(site).await?,
        };
        let verdict = match &mut visit {
            // The greeting is all that a new connection to the peer port needs.
            Visit::Quic(_) if (door, self.connection) == (Door::PeerPort, Connection::New) => {
                Ok(())
            }
            Visit::Quic(visit) => visit.attempt(site, holder, door, tick).await,
            Visit::Tunnel(visit) => visit.attempt().await,
            Visit::Http(visit) => visit.attempt(holder, door, tick).await,
            Visit::Socket(visit) => visit.attempt(tick).await,
        };
        self.visit = (self.connection == Connection::Open).then_some(visit);
        verdict
    }

    /// An open connection gets through twice: it opens its stream, and then receives a record.
    fn works(&self) -> bool {
        self.admitted > u64::from(self.connection == Connection::Open)
    }

    fn is_locked_out(&self, way: Way) -> bool {
        match self.verdict {
            Err(Obstacle::Refused(_)) => true,
            Err(Obstacle::Denied(_)) => way == Way::AccessRule,
            Err(Obstacle::Closed(_)) => self.connection == Connection::Open,
            Ok(()) | Err(Obstacle::Undecided(_)) => false,
        }
    }

    fn failure(&self, way: Way, what: &str) -> String {
        let (name, door) = (page::name(self.holder.row), self.door.text());
        let verdict = match &self.verdict {
            Ok(()) => "admitted".to_owned(),
            Err(obstacle) => obstacle.to_string(),
        };
        let connection = self.connection.text();
        format!("{name} | {way:?} | {door} | {connection} | {what}: {verdict}")
    }
}

/// Makes one attempt in each of these trials.
async fn round(site: &Site, trials: Vec<&mut Trial<'_>>) {
    let tick = site.tick().await;
    let attempt = async |trial: &mut Trial<'_>| {
        trial.verdict = trial.attempt(site, &tick).await;
        trial.admitted = if trial.verdict.is_ok() {
            trial.admitted + 1
        } else {
            0
        };
    };
    let attempts = trials.into_iter().map(|trial| Box::pin(attempt(trial)));
    iter(attempts).buffer_unordered(CONCURRENT).count().await;
}

/// Tries until all get through, or `is_late`. Removes and returns those that do not.
async fn admit<'a>(
    site: &Site,
    trials: &mut Vec<Trial<'a>>,
    is_late: impl Fn() -> bool,
) -> Vec<Trial<'a>> {
    for _ in 0..ROUNDS_MAX {
        let waiting: Vec<_> = trials.iter_mut().filter(|trial| !trial.works()).collect();
        if waiting.is_empty() || is_late() {
            break;
        }
        round(site, waiting).await;
        let mut failed = trials
            .iter_mut()
            .filter(|trial| trial.verdict.is_err())
            .peekable();
        if failed.peek().is_some() {
            failed.for_each(|trial| trial.visit = None);
            tokio::time::sleep(PAUSE).await;
        }
    }
    trials.extract_if(.., |trial| !trial.works()).collect()
}

/// Tries until all are locked out, and returns those that are not within the bound.
async fn lock_out<'a>(site: &Site, way: Way, mut trials: Vec<Trial<'a>>) -> Vec<Trial<'a>> {
    let admitted_max = |door| way.bound_at(door).as_secs() / PAUSE.as_secs() + LATE_ATTEMPTS_MAX;
    let mut failed = Vec::new();
    for trial in &mut trials {
        trial.holder.forget_login();
        trial.admitted = 0;
    }
    for _ in 0..way.bound().as_secs() + ROUNDS_MAX {
        if trials.is_empty() {
            break;
        }
        tokio::time::sleep(PAUSE).await;
        round(site, trials.iter_mut().collect()).await;
        trials.retain(|trial| !trial.is_locked_out(way));
        failed.extend(trials.extract_if(.., |trial| trial.admitted > admitted_max(trial.door)));
    }
    failed.extend(trials);
    failed
}

/// One holder of each credential that the way withdraws. Without a way, one of every credential.
async fn issue(site: &Site, way: Option<Way>, lifetime: Duration) -> (Vec<Holder>, CompanyCa) {
    let foreign = site.foreign_ca(way, lifetime).await;
    let mut holders = Vec::new();
    for row in rows().filter(|row| way.is_none_or(|way| withdraws(way, *row).is_ok())) {
        holders.push(Holder::issue(site, row, way, &foreign, lifetime).await);
    }
    http::wait_until_current(site).await;
    for holder in &holders {
        holder.log_in(site).await;
    }
    (holders, foreign)
}

/// Returns the failed cells of a way; `None` if the credentials have expired before all their doors
/// had admitted them.
async fn try_way(site: &Site, way: Way, lifetime: Duration) -> Option<Vec<String>> {
    let expires = way.is_expiry();
    // Times of expiry are rounded down to whole seconds.
    let valid_until = now() + lifetime - Duration::from_secs(1);
    let is_late = || expires && now() > valid_until;
    // A broker whose certificate has expired would never register.
    let patience = if expires { lifetime } else { PATIENCE };
    let issuing = tokio::time::timeout(patience, issue(site, Some(way), lifetime));
    let (holders, foreign) = issuing.await.ok()?;
    let expired_at = now() + lifetime;
    let mut trials = Trial::all(&holders, way, Connection::ALL);
    let unadmitted = admit(site, &mut trials, is_late).await;
    if is_late() {
        return None;
    }
    if expires {
        eventually("the expiry", async || (now() > expired_at).then_some(())).await;
    }
    withdrawal::withdraw(site, way, &holders, &foreign).await;
    let unrefused = lock_out(site, way, trials).await;
    let before = unadmitted
        .iter()
        .map(|trial| trial.failure(way, "while it is valid"));
    let after = unrefused
        .iter()
        .map(|trial| trial.failure(way, "afterwards"));
    Some(before.chain(after).collect())
}

/// Returns the failed cells of a way. On a busy machine, the lifetime grows until it is enough.
async fn check_way(site: &Site, way: Way) -> Vec<String> {
    let mut lifetime = LIFETIME;
    loop {
        match Box::pin(try_way(site, way, lifetime)).await {
            Some(failed) => return failed,
            None => lifetime *= 2,
        }
    }
}

/// Whether two ways are tried at the same time. Both wait long, and neither can cause a check that
/// the other one lacks.
const fn run_together(first: Way, second: Way) -> bool {
    matches!(
        (first, second),
        (Way::Expiry, Way::IntermediateExpiry) | (Way::List, Way::ListCa)
    )
}

#[quorate_tests::test]
async fn withdrawn_credential_is_refused_at_every_door() {
    let site = Site::start().await;
    let (bystanders, _) = issue(&site, None, DAY).await;
    let mut failures = 0;
    for ways in Way::ALL.chunk_by(|first, second| run_together(*first, *second)) {
        let checks = ways.iter().map(|way| check_way(&site, *way));
        let mut failed = join_all(checks).await.concat();
        for &way in ways {
            let mut trials = Trial::all(&bystanders, way, &[Connection::New]);
            let refused = admit(&site, &mut trials, || false).await;
            failed.extend(
                refused
                    .iter()
                    .map(|trial| trial.failure(way, "a bystander")),
            );
        }
        // Printed at once, so that they are not lost if a later way panics.
        failed
            .iter()
            .for_each(|failure| eprintln!("FAILED {failure}"));
        failures += failed.len();
    }
    let applicable = |way: &Way| Trial::all(&bystanders, *way, Connection::ALL).len();
    let cells: usize = Way::ALL.iter().map(applicable).sum();
    let all = rows().count() * Way::ALL.len() * Door::ALL.len() * Connection::ALL.len();
    let summary = format!("{cells} of {all} cells are applicable, and {failures} have failed");
    assert_eq!(failures, 0, "{summary}");
    writeln!(std::io::stderr(), "{summary}").unwrap();
}
