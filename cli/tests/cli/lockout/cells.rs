//! The table of lock-outs: credentials, ways to withdraw them, and doors.
//!
//! No `match` here has a wildcard for a credential, a way or a door, so a new one does not compile
//! without its cells.

use std::time::Duration;

use quorate_broker::auth::Role;
use quorate_broker::config::FileChange;
use quorate_broker::transport::{EXPIRY_DELAY_MAX, Plane};

use Credential::*;
use Exemption::*;
use Source::*;
use Way::*;

/// An enum with the list of its variants, and the words of the manual for each.
macro_rules! listed {
    ($(#[$doc:meta])* $name:ident { $($variant:ident = $text:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(super) enum $name {
            $($variant,)*
        }

        impl $name {
            pub(super) const ALL: &[Self] = &[$(Self::$variant,)*];

            pub(super) const fn text(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)*
                }
            }
        }
    };
}

listed! {
    /// What a holder presents.
    Credential {
        Client = "client certificate",
        Admin = "administrator certificate",
        Gateway = "gateway certificate",
        Broker = "broker certificate",
        JoinToken = "join token of a program",
        BrokerToken = "join token of a broker",
        Token = "bearer token",
        Jwt = "JWT",
        Link = "login link",
        Login = "login",
        Receipt = "receipt of a job",
    }
}

listed! {
    /// A way to withdraw a credential. The test takes them in this order: a changed file causes
    /// checks for some time, which could hide a missing check of a later way.
    Way {
        Expiry = "its expiry, which for a JWT is 60 s after `exp`",
        IntermediateExpiry = "expiry of an intermediate CA",
        Revoke = "`cert revoke`",
        Ban = "`cert revoke --ban`",
        RevokeSerial = "`cert revoke --serial`",
        RevokeAuthor = "`cert revoke` of its author",
        Withdraw = "`--withdraw`",
        Logout = "logout",
        Settle = "an answer for the job",
        AccessRule = "an access rule that denies its topic",
        RemoveBroker = "`cluster remove`",
        ReplaceBroker = "`cluster replace`, and the start of a successor with a new key",
        RemoveFromFile = "removal from `gateway.tokens_file` or `gateway.login_dir`",
        RemoveKey = "removal of its key from `gateway.jwt.keys_file`",
        IdentityRule = "removal of its identity rule, and `cluster reload`",
        List = "an entry in `tls.crl_file`",
        ListCa = "an entry for its CA in `tls.crl_file`",
        RemoveCa = "removal of its CA from the files in `[tls]`",
        AnchorExpiry = "expiry of its CA in the files in `[tls]`",
    }
}

listed! {
    /// Where a credential is presented.
    Door {
        ClientPort = "client port",
        PeerPort = "peer port",
        Tunnel = "tunnel",
        Renewal = "request for a certificate",
        Request = "HTTP request",
        Ingest = "`ingest`, with a token or JWT as the Basic password",
        Events = "event stream",
        WebSocket = "WebSocket",
        Dashboard = "dashboard",
    }
}

listed! {
    /// Whether a connection is made after the withdrawal, or before it.
    Connection {
        New = "new",
        Open = "open",
    }
}

/// The issuer of a credential.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    /// The cluster's own CAs, or its metadata.
    Cluster,
    /// A foreign CA or identity provider, or a file of the gateway.
    Outside,
}

/// A credential of one source.
pub(super) type Row = (Credential, Source);

/// Why a cell is not applicable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Exemption {
    /// There is nothing to withdraw, or nothing to refuse.
    Unrelated(&'static str),
    /// The credential keeps working, although an operator may expect otherwise. The manual says so.
    Stays(&'static str),
    /// It is refused, but this test cannot wait for that.
    TooLate(&'static str),
}

// A new role or port of the broker does not compile until it has its credential or its door.
const _: fn(Role) -> Credential = |role| match role {
    Role::Client => Client,
    Role::Admin => Admin,
    Role::Gateway => Gateway,
    Role::Broker => Broker,
    Role::Join => JoinToken,
};
const _: fn(Plane) -> Door = |plane| match plane {
    Plane::Client => Door::ClientPort,
    Plane::Peer => Door::PeerPort,
};

impl Credential {
    pub(super) const fn sources(self) -> &'static [Source] {
        match self {
            Client | Admin | Gateway | Broker | Token | Link | Login => &[Cluster, Outside],
            JoinToken | BrokerToken | Receipt => &[Cluster],
            Jwt => &[Outside],
        }
    }
}

impl Way {
    pub(super) const fn is_expiry(self) -> bool {
        matches!(self, Expiry | IntermediateExpiry | AnchorExpiry)
    }

    /// The time within which a door refuses the credential.
    pub(super) const fn bound_at(self, door: Door) -> Duration {
        if self.is_expiry() && matches!(door, Door::PeerPort | Door::Tunnel) {
            EXPIRY_DELAY_MAX
        } else {
            self.bound()
        }
    }

    /// The time within which most doors refuse the credential, from when the broker has the change.
    pub(super) const fn bound(self) -> Duration {
        // These wake the connections at once. Times of expiry are whole seconds.
        const AT_ONCE: Duration = Duration::from_secs(1);
        match self {
            Expiry | IntermediateExpiry | AnchorExpiry | Revoke | Ban | RevokeSerial
            | RevokeAuthor | Withdraw | Logout | Settle | AccessRule | RemoveBroker
            | ReplaceBroker | IdentityRule => AT_ONCE,
            RemoveFromFile | RemoveKey => quorate_gateway::FILE_CHECK_INTERVAL,
            List | ListCa | RemoveCa => FileChange::None.next_look(),
        }
    }
}

pub(super) fn rows() -> impl Iterator<Item = Row> {
    let of = |&credential: &Credential| {
        let sources = credential.sources().iter();
        sources.map(move |source| (credential, *source))
    };
    Credential::ALL.iter().flat_map(of)
}

/// The time within which the credential is refused, or why the cell is not applicable.
pub(super) fn cell(
    row: Row,
    way: Way,
    door: Door,
    connection: Connection,
) -> Result<Duration, Exemption> {
    accepts(door, row)?;
    withdraws(way, row)?;
    reaches(way, door)?;
    match (connection, row.0) {
        (Connection::Open, Link) => Err(Unrelated("a used link has become a login")),
        (Connection::Open | Connection::New, _) => Ok(way.bound_at(door)),
    }
}

const fn only_if(applies: bool, otherwise: Exemption) -> Result<(), Exemption> {
    if applies { Ok(()) } else { Err(otherwise) }
}

/// Whether a door accepts a valid credential.
pub(super) fn accepts(door: Door, (credential, source): Row) -> Result<(), Exemption> {
    let reason = match door {
        Door::ClientPort => match credential {
            Client | Admin | Gateway | Broker | JoinToken | BrokerToken | Receipt => return Ok(()),
            Token | Jwt | Link | Login => "QUIC needs a certificate",
        },
        Door::PeerPort => match credential {
            Broker => return Ok(()),
            Client | Admin | Gateway | JoinToken | BrokerToken | Token | Jwt | Link | Login
            | Receipt => "only brokers connect there",
        },
        Door::Tunnel => match credential {
            Client | Admin | Gateway | JoinToken | BrokerToken => return Ok(()),
            Broker => "brokers reach each other over UDP",
            Token | Jwt | Link | Login | Receipt => "the relay sees only a certificate",
        },
        Door::Renewal => match credential {
            Client | Admin | Gateway | Broker | JoinToken | BrokerToken => match source {
                Cluster => return Ok(()),
                Outside => "brokers renew only the certificates of their own CAs",
            },
            Token | Jwt | Link | Login | Receipt => "it is no certificate",
        },
        Door::Request | Door::Ingest | Door::Events | Door::WebSocket | Door::Dashboard => {
            match credential {
                Client | Admin | Token | Jwt | Login => return Ok(()),
                Link if door == Door::Dashboard => return Ok(()),
                Link => "a link only logs in",
                Receipt if door == Door::Request => return Ok(()),
                Receipt => "only `settle` takes the receipts of another connection",
                Broker => "a broker is never a caller",
                Gateway | JoinToken | BrokerToken => "its role has no right on topics",
            }
        }
    };
    Err(Unrelated(reason))
}

/// Whether a way ends what a credential gets at a door.
pub(super) const fn reaches(way: Way, door: Door) -> Result<(), Exemption> {
    match door {
        Door::Tunnel | Door::Renewal if matches!(way, AccessRule) => Err(Stays(
            "a client needs no rule to open a tunnel or to renew its certificate",
        )),
        Door::ClientPort
        | Door::PeerPort
        | Door::Tunnel
        | Door::Renewal
        | Door::Request
        | Door::Ingest
        | Door::Events
        | Door::WebSocket
        | Door::Dashboard => Ok(()),
    }
}

/// Whether a way withdraws a credential.
pub(super) fn withdraws(way: Way, row: Row) -> Result<(), Exemption> {
    let (credential, source) = row;
    let one_of = |kinds: &[Credential], reason| only_if(kinds.contains(&credential), reason);
    match way {
        Expiry => expires(credential),
        Revoke | Ban => is_revoked(credential),
        RevokeSerial => has_certificate(credential).and_then(|()| match credential {
            JoinToken | BrokerToken => Err(Unrelated("a join token is withdrawn by its id")),
            other => is_revoked(other),
        }),
        RevokeAuthor => ends_with_author(row),
        Withdraw => has_id(row),
        AccessRule => has_rights(credential),
        IdentityRule if credential == Jwt => Ok(()),
        IdentityRule | List | RemoveCa => has_certificate(credential),
        ListCa | IntermediateExpiry | AnchorExpiry => {
            has_certificate(credential)?;
            let reason = "the own CAs are roots, and issue nothing that outlasts them";
            only_if(source == Outside, Unrelated(reason))
        }
        // Each of these is an operation on particular credentials.
        Logout => one_of(&[Login], Unrelated("it is no login")),
        Settle => one_of(&[Receipt], Unrelated("it is no receipt")),
        RemoveKey => one_of(&[Jwt], Unrelated("no key of the set has signed it")),
        RemoveBroker if credential == BrokerToken => Err(Stays(
            "a host that has joined with a token still has the keys of the CAs",
        )),
        RemoveBroker | ReplaceBroker => one_of(&[Broker], Unrelated("it is not a broker's")),
        RemoveFromFile => {
            let reason = Unrelated("no file lists it");
            one_of(&[Token, Link], reason).and_then(|()| only_if(source == Outside, reason))
        }
    }
}

const fn expires(credential: Credential) -> Result<(), Exemption> {
    match credential {
        Client | Admin | Gateway | Broker | JoinToken | BrokerToken | Token | Jwt | Link
        | Receipt => Ok(()),
        Login => Err(TooLate("a login expires too, after 12 hours")),
    }
}

const fn is_revoked(credential: Credential) -> Result<(), Exemption> {
    match credential {
        Client | Admin | Gateway | JoinToken | Token | Jwt | Link | Login | Receipt => Ok(()),
        Broker => Err(Stays("a broker is locked out by its removal")),
        BrokerToken => Err(Unrelated("it names no principal")),
    }
}

const fn has_certificate(credential: Credential) -> Result<(), Exemption> {
    match credential {
        Client | Admin | Gateway | Broker | JoinToken | BrokerToken => Ok(()),
        Token | Jwt | Link | Login => Err(Unrelated("it has no certificate")),
        Receipt => Err(Unrelated("it ends with the credential of its holder")),
    }
}

const fn ends_with_author((credential, source): Row) -> Result<(), Exemption> {
    match (credential, source) {
        (JoinToken | BrokerToken | Link | Login, Cluster) => Ok(()),
        (Client | Admin | Gateway | Broker | Token, Cluster) => Err(Stays(
            "certificates and bearer tokens belong to their holders, and stay valid",
        )),
        (Jwt | Receipt, Cluster) | (_, Outside) => {
            Err(Unrelated("the cluster records no author for it"))
        }
    }
}

const fn has_id((credential, source): Row) -> Result<(), Exemption> {
    match (credential, source) {
        (JoinToken | BrokerToken | Token | Link | Login, Cluster) => Ok(()),
        (Client | Admin | Gateway | Broker | Jwt | Receipt, Cluster) | (_, Outside) => {
            Err(Unrelated("the cluster has no id for it"))
        }
    }
}

const fn has_rights(credential: Credential) -> Result<(), Exemption> {
    match credential {
        Client | Admin | Token | Jwt | Link | Login | Receipt => Ok(()),
        Broker => Err(Stays("rules do not apply to brokers")),
        Gateway | JoinToken | BrokerToken => Err(Unrelated("its role has no right on topics")),
    }
}
