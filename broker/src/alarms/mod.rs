//! The kinds of alarms. Every alarm is created here, so that it has a known code and names its
//! broker.
//!
//! A new kind needs a row in `docs/reference/alarms.md` and a scenario in `tests/cluster/alarms`,
//! which fails without them.

mod own_state;

use quorate_protocol::{Alarm, BrokerId, Text};

pub(crate) use crate::alarms::own_state::OwnState;

macro_rules! kinds {
    ($($kind:ident = $code:literal,)*) => {
        /// A kind of alarm. The manual has its cause.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum AlarmKind {
            $($kind,)*
        }

        /// The codes of all alarms.
        pub const CODES: &[&str] = &[$(AlarmKind::$kind.code(),)*];

        impl AlarmKind {
            const fn code(self) -> &'static str {
                match self {
                    $(Self::$kind => $code,)*
                }
            }
        }
    };
}

kinds! {
    AuditLog = "audit_log",
    CaExpiring = "ca_expiring",
    CertificateExpiring = "certificate_expiring",
    CertificateNotYetValid = "certificate_not_yet_valid",
    CertificateRevoked = "certificate_revoked",
    ClockSkew = "clock_skew",
    ClusterFull = "cluster_full",
    CopyPaused = "copy_paused",
    CrashLoop = "crash_loop",
    CrlReload = "crl_reload",
    CrlStale = "crl_stale",
    DedupWindowShort = "dedup_window_short",
    DiskFull = "disk_full",
    DiskLow = "disk_low",
    DiskSlow = "disk_slow",
    DiskStalled = "disk_stalled",
    FeatureLevel = "feature_level",
    Fenced = "fenced",
    FewReplicas = "few_replicas",
    GatewayCannotReach = "gateway_cannot_reach",
    IdentityDiffers = "identity_differs",
    JwtKeysReload = "jwt_keys_reload",
    MemoryFull = "memory_full",
    MetadataBehind = "metadata_behind",
    MoveStalled = "move_stalled",
    OldCaInUse = "old_ca_in_use",
    OpenFiles = "open_files",
    PeerRefused = "peer_refused",
    ReleaseBlocked = "release_blocked",
    ReplicaDamaged = "replica_damaged",
    ReplicaStalled = "replica_stalled",
    SlowLink = "slow_link",
    TableFilling = "table_filling",
    TaskFailed = "task_failed",
    ThreadBusy = "thread_busy",
    TlsReload = "tls_reload",
    TokensReload = "tokens_reload",
    ZoneMissing = "zone_missing",
    ZoneSimilar = "zone_similar",
    ZoneViolation = "zone_violation",
}

impl AlarmKind {
    /// An alarm about a broker. Its name is put before a text that lacks it.
    pub(crate) fn of_broker(self, broker: BrokerId, text: &str) -> Alarm {
        let mut alarm = self.of_cluster(text);
        alarm.broker = Some(broker);
        alarm.text = Text::clipped(&alarm.text_with_broker());
        alarm
    }

    /// An alarm about no single broker. The text must name the topic or zone, or say that it is
    /// about the cluster.
    pub(crate) fn of_cluster(self, text: &str) -> Alarm {
        Alarm {
            code: Text::clipped(self.code()),
            broker: None,
            text: Text::clipped(text),
        }
    }

    /// Whether an alarm is of this kind.
    pub(crate) fn matches(self, alarm: &Alarm) -> bool {
        alarm.code.as_str() == self.code()
    }
}

/// Whether an alarm makes the cluster degraded. With the others it must be possible to tell that a
/// restart has succeeded: one with more threads, one under load, or one before a failback. The end
/// of a CA is announced for months, in which other faults must still show.
pub(crate) fn degrades(alarm: &Alarm) -> bool {
    !AlarmKind::TableFilling.matches(alarm)
        && !AlarmKind::CaExpiring.matches(alarm)
        && !AlarmKind::OldCaInUse.matches(alarm)
        && !AlarmKind::DiskSlow.matches(alarm)
        && !AlarmKind::ThreadBusy.matches(alarm)
        && !AlarmKind::Fenced.matches(alarm)
}
