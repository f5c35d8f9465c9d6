//! Tracks the usage of each quota on this broker.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_protocol::quantity::{counted, rounded_size};
use quorate_protocol::{Bounded, ErrorCode, QuotaInfo, QuotaList};

use crate::auth::{Principal, Role};
use crate::clock::Clock;
use crate::metrics::{ClientTransport, Counter, MeteredConnection, Metrics, PrincipalMeter};
use crate::quotas::pacer::Pacer;
use crate::quotas::rate_meter::RateMeter;
use crate::quotas::table::{Direction, QuotaTable};

/// Burst size, as time at the full rate.
const BURST: Duration = Duration::from_millis(250);
/// How far requests that do not wait may be ahead of the rate. It is the unit of HTTP's
/// `Retry-After`: a caller that waits for whole seconds then loses nothing of its rate.
const BACKLOG_MAX: Duration = Duration::from_secs(1);

/// A quota does not allow a request or a connection now.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{detail}")]
pub struct QuotaRefusal {
    /// `QUOTA_EXCEEDED` for a rate, or `TOO_MANY_CONNECTIONS`.
    pub code: ErrorCode,
    /// Names the quota and says what to do.
    pub detail: String,
    /// When to try again, in whole seconds.
    pub retry_after: Duration,
}

/// The bytes of one quota in one direction.
#[derive(Debug)]
pub(super) struct QuotaTraffic {
    pub(super) quota: Arc<str>,
    pub(super) pacer: Mutex<Pacer>,
    meter: Mutex<RateMeter>,
    bytes: Counter,
    pub(super) throttled: Counter,
}

impl QuotaTraffic {
    fn new(quota: &str, direction: Direction, metrics: &Metrics) -> Arc<Self> {
        let labels = [("quota", quota), ("limit", direction.name())];
        Arc::new(Self {
            quota: quota.into(),
            pacer: Mutex::new(Pacer::new(BURST)),
            meter: Mutex::default(),
            bytes: metrics.quota_bytes.with(&labels),
            throttled: metrics.quota_throttled.with(&labels),
        })
    }

    /// Counts bytes that have passed.
    pub(super) fn count(&self, now: Duration, bytes: u64) {
        self.meter.lock().add(now, bytes);
        self.bytes.add(bytes);
    }
}

#[derive(Debug)]
struct Account {
    publish: Arc<QuotaTraffic>,
    deliver: Arc<QuotaTraffic>,
    connections: u32,
}

#[derive(Debug, Default)]
struct Accounts {
    table: Arc<QuotaTable>,
    by_quota: BTreeMap<String, Account>,
    /// The open connections of each principal, from which those of new quotas are counted.
    connections: BTreeMap<String, u32>,
}

impl Accounts {
    fn of(&mut self, principal: &str) -> Option<&mut Account> {
        self.by_quota.get_mut(&self.table.of(principal)?.principals)
    }
}

/// The quotas on one broker.
#[derive(Debug)]
pub struct Quotas {
    pub(super) clock: Arc<dyn Clock>,
    metrics: Arc<Metrics>,
    /// The version of the table, which streams read without the lock.
    version: AtomicU64,
    accounts: Mutex<Accounts>,
}

impl Quotas {
    /// A broker without quotas.
    pub(crate) fn new(clock: Arc<dyn Clock>, metrics: Arc<Metrics>) -> Arc<Self> {
        Arc::new(Self {
            clock,
            metrics,
            version: AtomicU64::new(0),
            accounts: Mutex::default(),
        })
    }

    /// Applies a table, unless it or a newer one is applied already. A quota that stays keeps its
    /// queue.
    pub(crate) fn update(&self, table: &Arc<QuotaTable>) {
        let mut accounts = self.accounts.lock();
        if table.version <= accounts.table.version {
            return;
        }
        let now = self.clock.monotonic();
        let mut earlier = std::mem::take(&mut accounts.by_quota);
        for quota in &table.list {
            let name = &quota.principals;
            let mut account = earlier.remove(name).unwrap_or_else(|| Account {
                publish: QuotaTraffic::new(name, Direction::Publish, &self.metrics),
                deliver: QuotaTraffic::new(name, Direction::Deliver, &self.metrics),
                connections: 0,
            });
            account.publish.pacer.lock().set_rate(now, quota.publish);
            account.deliver.pacer.lock().set_rate(now, quota.deliver);
            account.connections = 0;
            accounts.by_quota.insert(name.clone(), account);
        }
        for removed in earlier.keys() {
            self.metrics.quota_bytes.remove("quota", removed);
            self.metrics.quota_throttled.remove("quota", removed);
        }
        accounts.table = Arc::clone(table);
        for (principal, open) in accounts.connections.clone() {
            if let Some(account) = accounts.of(&principal) {
                account.connections += open;
            }
        }
        self.version.store(table.version, Ordering::Release);
    }

    /// Whether the cluster has ever had a quota.
    #[must_use]
    pub fn is_in_use(&self) -> bool {
        self.version() > 0
    }

    #[inline]
    pub(super) fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// What the bytes of a principal count against.
    pub(super) fn traffic(
        &self,
        principal: &str,
        direction: Direction,
    ) -> Option<Arc<QuotaTraffic>> {
        let mut accounts = self.accounts.lock();
        let account = accounts.of(principal)?;
        Some(Arc::clone(match direction {
            Direction::Publish => &account.publish,
            Direction::Deliver => &account.deliver,
        }))
    }

    /// Counts a connection until the result is dropped. Those of administrators are never refused.
    ///
    /// # Errors
    /// The principals of the quota have as many connections as it allows.
    pub fn connect(
        self: &Arc<Self>,
        principal: &Principal,
    ) -> Result<CountedConnection, QuotaRefusal> {
        self.connect_over(ClientTransport::Quic, principal)
    }

    /// Like [`Self::connect`], for an event stream or a WebSocket.
    ///
    /// # Errors
    /// The principals of the quota have as many connections as it allows.
    pub fn connect_over_http(
        self: &Arc<Self>,
        principal: &Principal,
    ) -> Result<CountedConnection, QuotaRefusal> {
        self.connect_over(ClientTransport::Http, principal)
    }

    /// Counts an HTTP request of a principal such as `client/billing`.
    pub fn count_request(&self, principal: &str) {
        self.meter(principal)
            .requests
            .fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn meter(&self, principal: &str) -> Arc<PrincipalMeter> {
        self.metrics
            .principals
            .of(principal, self.clock.monotonic())
    }

    fn connect_over(
        self: &Arc<Self>,
        transport: ClientTransport,
        principal: &Principal,
    ) -> Result<CountedConnection, QuotaRefusal> {
        let Some(name) = limited_name(principal) else {
            return Ok(CountedConnection(None));
        };
        let mut accounts = self.accounts.lock();
        let table = Arc::clone(&accounts.table);
        if let Some((quota, account)) = table.of(&name).zip(accounts.of(&name)) {
            let is_full = quota.connections != 0 && account.connections >= quota.connections;
            if is_full && principal.role() != Role::Admin {
                return Err(self.refuse_connection(&quota.principals, quota.connections));
            }
            account.connections += 1;
        }
        *accounts.connections.entry(name.clone()).or_default() += 1;
        let metered = MeteredConnection::new(self.meter(&name), transport);
        Ok(CountedConnection(Some((Arc::clone(self), name, metered))))
    }

    fn refuse_connection(&self, quota: &str, limit: u32) -> QuotaRefusal {
        let labels = [("quota", quota), ("limit", "connections")];
        self.metrics.quota_throttled.with(&labels).increment();
        QuotaRefusal {
            code: ErrorCode::TOO_MANY_CONNECTIONS,
            detail: format!(
                "quota `{quota}` allows {} per broker: close one, or raise it with `quorate quota set`",
                counted(limit, "connection")
            ),
            retry_after: Duration::from_secs(1),
        }
    }

    /// Checks a request that cannot be queued. [`Self::charge`] counts its bytes afterwards.
    ///
    /// # Errors
    /// The principal's quota is used up.
    pub fn check(&self, principal: &Principal, direction: Direction) -> Result<(), QuotaRefusal> {
        let traffic = limited_name(principal).and_then(|name| self.traffic(&name, direction));
        let Some(traffic) = traffic else {
            return Ok(());
        };
        let mut pacer = traffic.pacer.lock();
        let backlog = pacer.backlog(self.clock.monotonic());
        if backlog <= BACKLOG_MAX {
            return Ok(());
        }
        traffic.throttled.increment();
        let quota = &traffic.quota;
        let limit = direction.name();
        let rate = rounded_size(pacer.rate());
        Err(QuotaRefusal {
            code: ErrorCode::QUOTA_EXCEEDED,
            detail: format!(
                "quota `{quota}` ({limit} {rate}/s per broker) is used up: try again later, or raise it with `quorate quota set`"
            ),
            retry_after: Duration::from_secs(backlog.as_secs()),
        })
    }

    /// Counts bytes that have passed without being queued.
    pub fn charge(&self, principal: &Principal, direction: Direction, bytes: u64) {
        let Some(name) = limited_name(principal) else {
            return;
        };
        count_bytes(&self.meter(&name), direction, bytes);
        if let Some(traffic) = self.traffic(&name, direction) {
            let now = self.clock.monotonic();
            traffic.pacer.lock().charge(now, bytes);
            traffic.count(now, bytes);
        }
    }

    /// The quota of this name with its use; all for an empty name.
    pub(crate) fn list(&self, name: &str) -> QuotaList {
        let (accounts, now) = (self.accounts.lock(), self.clock.monotonic());
        let all = accounts.table.list.iter().zip(accounts.by_quota.values());
        let wanted = all.filter(|(quota, _)| name.is_empty() || quota.principals == name);
        let quotas = wanted.map(|(quota, account)| {
            let waiting = |traffic: &QuotaTraffic| traffic.pacer.lock().waiting(now);
            let waiting = waiting(&account.publish) + waiting(&account.deliver);
            QuotaInfo {
                quota: quota.to_text(),
                publish: account.publish.meter.lock().rate(now),
                deliver: account.deliver.meter.lock().rate(now),
                connections: account.connections,
                waiting: u32::try_from(waiting).unwrap_or(u32::MAX),
            }
        });
        QuotaList {
            quotas: Bounded::clipped(quotas),
        }
    }
}

/// Adds bytes that have passed to the totals of their principal.
#[inline]
pub(super) fn count_bytes(meter: &PrincipalMeter, direction: Direction, bytes: u64) {
    let total = match direction {
        Direction::Publish => &meter.published,
        Direction::Deliver => &meter.delivered,
    };
    total.fetch_add(bytes, Ordering::Relaxed);
}

/// The name that patterns are compared with; `None` for a role that has no quotas.
pub(super) fn limited_name(principal: &Principal) -> Option<String> {
    let is_limited = matches!(principal.role(), Role::Client | Role::Admin);
    is_limited.then(|| principal.short_name())
}

/// A connection that counts against the quota of its principal until it is dropped.
#[derive(Debug)]
pub struct CountedConnection(Option<(Arc<Quotas>, String, MeteredConnection)>);

impl Drop for CountedConnection {
    fn drop(&mut self) {
        let Some((quotas, principal, _metered)) = &self.0 else {
            return;
        };
        let mut accounts = quotas.accounts.lock();
        if let Some(account) = accounts.of(principal) {
            account.connections = account.connections.saturating_sub(1);
        }
        match accounts.connections.get_mut(principal) {
            Some(open) if *open > 1 => *open -= 1,
            _ => drop(accounts.connections.remove(principal)),
        }
    }
}
