//! The table of all configuration keys: section, name, form, range, default and description.

use crate::config::value::{PrintedValue, Unit};

/// The accepted values of a key.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Form {
    /// A number between `min` and `max`, all in the unit of the key.
    Number { unit: Unit, min: u64, max: u64 },
    /// A number from 1 to this one, or `auto`.
    CountOrAuto(u64),
    /// 1 to 128 of `[a-z0-9._-]`, as in the names of certificates.
    Name,
    /// The name of a zone, or an empty text.
    Zone,
    /// Printable text without spaces at its ends.
    Text,
    /// A file or directory.
    Path,
    /// `IP:PORT`.
    Socket,
    /// `HOST:PORT` that other machines can connect to.
    HostPort,
    /// Origins of web pages, as browsers send them: `SCHEME://HOST[:PORT]`, separated by commas.
    Origins,
    /// Host names and addresses without ports, separated by commas.
    Hosts,
    /// `http://HOST:PORT/PATH`, or an empty text.
    Endpoint,
    /// One of a few words.
    Word(&'static [&'static str]),
}

/// The value of a key that is not set.
#[derive(Clone, Copy, Debug)]
pub(crate) enum KeyDefault {
    /// None: the key must be set. The text is an example.
    Required(&'static str),
    /// This value.
    Value(&'static str),
    /// A value that depends on other settings. The first text describes it, the second is an
    /// example.
    Derived(&'static str, &'static str),
}

/// One configuration key.
#[derive(Debug)]
pub(crate) struct Key {
    pub(crate) section: &'static str,
    pub(crate) name: &'static str,
    pub(crate) form: Form,
    pub(crate) default: KeyDefault,
    pub(crate) meaning: &'static str,
}

impl Key {
    /// `section.name`.
    pub(crate) fn path(&self) -> String {
        format!("{}.{}", self.section, self.name)
    }

    /// An example value as it is written in TOML.
    pub(crate) fn toml_example(&self, example: &str) -> String {
        match self.form {
            Form::Number { .. } => example.to_owned(),
            _ => PrintedValue::Text(example.to_owned()).to_string(),
        }
    }

    /// Finds a key by `section.name`.
    pub(crate) fn find(path: &str) -> Option<&'static Self> {
        let (section, name) = path.rsplit_once('.')?;
        let mut keys = KEYS.iter();
        keys.find(|key| key.section == section && key.name == name)
    }
}

/// The sections, in the order of [`KEYS`].
pub(crate) fn sections() -> Vec<&'static str> {
    let mut names: Vec<&str> = Vec::new();
    for key in &KEYS {
        if names.last() != Some(&key.section) {
            names.push(key.section);
        }
    }
    names
}

const COUNT_MAX: u64 = 1 << 31;
const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

const fn number(unit: Unit, min: u64, max: u64) -> Form {
    Form::Number { unit, min, max }
}

const fn key(
    (section, name): (&'static str, &'static str),
    form: Form,
    default: KeyDefault,
    meaning: &'static str,
) -> Key {
    Key {
        section,
        name,
        form,
        default,
        meaning,
    }
}

/// Every key, grouped by section.
pub(crate) static KEYS: [Key; 78] = [
    key(
        ("node", "id"),
        number(Unit::One, 1, 65_535),
        KeyDefault::Required("1"),
        "This broker's id, unique in the cluster. It never changes.",
    ),
    key(
        ("node", "name"),
        Form::Name,
        KeyDefault::Derived("broker-ID", "broker-1"),
        "This broker's name, the same as in its certificate.",
    ),
    key(
        ("node", "cluster"),
        Form::Name,
        KeyDefault::Required("example"),
        "The cluster's name, the same as in all of its certificates.",
    ),
    key(
        ("node", "zone"),
        Form::Zone,
        KeyDefault::Value(""),
        "The zone of this broker, such as \"eu-west-1a\": a name for the brokers that can fail together. The replicas of each partition \
         are spread over the zones. Set it on all brokers or on none.",
    ),
    key(
        ("node", "data_dir"),
        Form::Path,
        KeyDefault::Value("/var/lib/quorate"),
        "Directory for this broker's data. Each broker needs its own.",
    ),
    key(
        ("node", "state_dir"),
        Form::Path,
        KeyDefault::Derived("the directory of tls.cert_file", "/var/lib/quorate-tls"),
        "Directory in which this broker keeps the id and the members of its cluster, so that it finds them after the loss of its data. It should be on another disk than data_dir.",
    ),
    key(
        ("node", "bootstrap"),
        Form::Word(&["true", "false"]),
        KeyDefault::Value("true"),
        "Whether `serve --init` may bootstrap a cluster. With false it only joins one. `quorate cluster create` writes false for the service, whose first start needs no --init.",
    ),
    key(
        ("node", "threads"),
        Form::CountOrAuto(64),
        KeyDefault::Derived("chosen for the machine", "4"),
        "Threads for network work. One runs sessions and Raft; further ones take over QUIC and TLS from it. The default is 1 \
         below 4 cores or 1 GiB, and otherwise one per core and 256 MiB, at most 8. `auto`: one per core, at most 8, on any \
         machine. Disks have threads of their own.",
    ),
    key(
        ("node", "initial_access"),
        Form::Word(&["closed", "open"]),
        KeyDefault::Value("closed"),
        "Whether a cluster that this broker bootstraps begins without access rules, or is open: it then begins with a rule \
         that allows every client everything. It has no effect on an existing cluster.",
    ),
    key(
        ("listeners", "client"),
        Form::Socket,
        KeyDefault::Value("0.0.0.0:4747"),
        "UDP address to listen on for clients. [::] takes IPv6 and IPv4. Port 0 chooses a free port.",
    ),
    key(
        ("listeners", "peer"),
        Form::Socket,
        KeyDefault::Value("0.0.0.0:4748"),
        "UDP address to listen on for other brokers. Let only brokers reach it.",
    ),
    key(
        ("listeners", "advertise_client"),
        Form::HostPort,
        KeyDefault::Derived(
            "the address of listeners.client; required if that is a wildcard",
            "broker-1.example.org:4747",
        ),
        "Address that clients connect to.",
    ),
    key(
        ("listeners", "advertise_peer"),
        Form::HostPort,
        KeyDefault::Derived(
            "the address of listeners.peer; required if that is a wildcard",
            "broker-1.example.org:4748",
        ),
        "Address that other brokers connect to.",
    ),
    key(
        ("tls", "peer_ca_file"),
        Form::Path,
        KeyDefault::Required("/etc/quorate/ca.pem"),
        "PEM file with the certificate of the CA that issues broker certificates.",
    ),
    key(
        ("tls", "client_ca_file"),
        Form::Path,
        KeyDefault::Required("/etc/quorate/client-ca.pem"),
        "PEM file with the certificate of the CA that issues client certificates.",
    ),
    key(
        ("tls", "cert_file"),
        Form::Path,
        KeyDefault::Required("/etc/quorate/cert.pem"),
        "PEM file with this broker's certificate, followed by intermediate certificates if there are any.",
    ),
    key(
        ("tls", "key_file"),
        Form::Path,
        KeyDefault::Required("/etc/quorate/key.pem"),
        "PEM file with this broker's private key. Only its owner may have access; if that is root, its group may read it.",
    ),
    key(
        ("tls", "crl_file"),
        Form::Path,
        KeyDefault::Derived("none: no list is checked", "/etc/quorate/crl.pem"),
        "PEM file with certificate revocation lists, for both ports and the gateway. At most 8 MiB.",
    ),
    key(
        ("tls", "extra_hosts"),
        Form::Hosts,
        KeyDefault::Derived("none", "quorate.example.org"),
        "Further host names and addresses for this broker's certificate, such as that of a load balancer, separated by commas. At most 32. With authority.dir, the broker adds them when it starts.",
    ),
    key(
        ("authority", "dir"),
        Form::Path,
        KeyDefault::Derived(
            "none: certificates are renewed manually",
            "/etc/quorate/authority",
        ),
        "Directory of `quorate cert init` with both CAs and their keys. With it, this broker renews its own certificate and those of clients.",
    ),
    key(
        ("storage", "segment_bytes"),
        number(Unit::Byte, MIB, 4 * GIB),
        KeyDefault::Value("256MiB"),
        "Size at which a partition's log begins a new segment. Retention removes whole segments.",
    ),
    key(
        ("storage", "dedup_table_ids"),
        number(Unit::One, 4, 262_144),
        KeyDefault::Value("65536"),
        "Message ids that a partition collects in memory before it writes them to a file. A lower number saves memory and costs flushes.",
    ),
    key(
        ("storage", "scrub_bytes_per_second"),
        number(Unit::Byte, MIB, GIB),
        KeyDefault::Value("32MiB"),
        "Rate at which the broker reads its closed segments again to find damage. Each replica then rests ten times as long as reading all of them takes, from an hour to a week.",
    ),
    key(
        ("storage", "disk_warn_percent"),
        number(Unit::Percent, 2, 50),
        KeyDefault::Value("15"),
        "Free disk space below which the broker logs a warning.",
    ),
    key(
        ("storage", "disk_stop_percent"),
        number(Unit::Percent, 1, 30),
        KeyDefault::Value("5"),
        "Free disk space below which the broker refuses new records. At most disk_warn_percent.",
    ),
    key(
        ("raft", "tick_ms"),
        number(Unit::Millisecond, 5, 1_000),
        KeyDefault::Value("50"),
        "Unit in which Raft counts time.",
    ),
    key(
        ("raft", "heartbeat_ms"),
        number(Unit::Millisecond, 10, 5_000),
        KeyDefault::Value("100"),
        "Interval between a leader's heartbeats. A multiple of tick_ms.",
    ),
    key(
        ("raft", "election_ms_min"),
        number(Unit::Millisecond, 50, 60_000),
        KeyDefault::Value("500"),
        "Shortest time without a heartbeat after which a follower starts an election. At least 3 times heartbeat_ms.",
    ),
    key(
        ("raft", "election_ms_max"),
        number(Unit::Millisecond, 50, 60_000),
        KeyDefault::Value("1000"),
        "Longest such time; each is chosen at random between the two. At least election_ms_min plus 2 times tick_ms.",
    ),
    key(
        ("raft", "append_bytes_max"),
        number(Unit::Byte, 64 * KIB, 8 * MIB),
        KeyDefault::Value("1MiB"),
        "Maximum number of bytes of records in one replication message.",
    ),
    key(
        ("raft", "window_bytes"),
        number(Unit::Byte, MIB, 64 * MIB),
        KeyDefault::Value("8MiB"),
        "Bytes of records that another broker may send to this one in a round trip. Set it to the same value on all brokers.",
    ),
    key(
        ("raft", "preferred_leader"),
        Form::Word(&["true", "false"]),
        KeyDefault::Value("true"),
        "Whether leadership of a partition returns to its first replica once that replica has caught up.",
    ),
    key(
        ("limits", "connections_max"),
        number(Unit::One, 1, COUNT_MAX),
        KeyDefault::Value("20000"),
        "Maximum number of client connections to this broker.",
    ),
    key(
        ("limits", "connections_per_principal_max"),
        number(Unit::One, 1, COUNT_MAX),
        KeyDefault::Value("1000"),
        "Maximum number of client connections of one principal.",
    ),
    key(
        ("limits", "connections_per_address_max"),
        number(Unit::One, 1, COUNT_MAX),
        KeyDefault::Value("500"),
        "Maximum number of client connections from one IPv4 address or one IPv6 /64 network. All clients behind a NAT share it.",
    ),
    key(
        ("limits", "handshakes_per_second_max"),
        number(Unit::One, 1, 1_000_000),
        KeyDefault::Value("20"),
        "Maximum number of client handshakes per second from one IPv4 address or one IPv6 /64 network. A burst may have 2.5 times as many, or `connections_per_address_max` if that is more.",
    ),
    key(
        ("limits", "session_age_h_max"),
        number(Unit::Hour, 1, 720),
        KeyDefault::Value("24"),
        "Maximum age of a client connection. The client then connects again, which checks its certificate again.",
    ),
    key(
        ("limits", "streams_per_connection_max"),
        number(Unit::One, 9, 1_025),
        KeyDefault::Value("33"),
        "Maximum number of open streams of one client connection.",
    ),
    key(
        ("limits", "record_bytes_max"),
        number(Unit::Byte, KIB, 8 * MIB),
        KeyDefault::Value("1MiB"),
        "The largest record, in bytes. At most batch_bytes_max.",
    ),
    key(
        ("limits", "batch_bytes_max"),
        number(Unit::Byte, 4 * KIB, 8 * MIB),
        KeyDefault::Value("1MiB"),
        "The largest batch of records, in bytes.",
    ),
    key(
        ("limits", "producer_credit_bytes"),
        number(Unit::Byte, 64 * KIB, 64 * MIB),
        KeyDefault::Value("4MiB"),
        "Maximum number of unacknowledged bytes of one producer in one partition.",
    ),
    key(
        ("limits", "connection_credit_bytes"),
        number(Unit::Byte, MIB, 256 * MIB),
        KeyDefault::Value("16MiB"),
        "Maximum number of unacknowledged bytes of all producers on one connection.",
    ),
    key(
        ("limits", "datagram_bytes_max"),
        number(Unit::Byte, 1_200, 16 * KIB),
        KeyDefault::Value("16KiB"),
        "The largest UDP datagram that path MTU discovery tries. On a network it tries at most 8,952 bytes.",
    ),
    key(
        ("limits", "congestion"),
        Form::Word(&["cubic", "bbr"]),
        KeyDefault::Value("cubic"),
        "Congestion control of what this broker sends to clients and brokers. bbr is for long links that lose packets.",
    ),
    key(
        ("limits", "partitions_per_topic_max"),
        number(Unit::One, 1, 1_024),
        KeyDefault::Value("1024"),
        "Maximum number of partitions of one topic.",
    ),
    key(
        ("limits", "partitions_max"),
        number(Unit::One, 1, COUNT_MAX),
        KeyDefault::Value("20000"),
        "Maximum number of partitions with a replica on this broker.",
    ),
    key(
        ("limits", "topics_max"),
        number(Unit::One, 1, 10_000),
        KeyDefault::Value("10000"),
        "Maximum number of topics of the cluster.",
    ),
    key(
        ("limits", "memory_topic_records_max"),
        number(Unit::One, 0, COUNT_MAX),
        KeyDefault::Value("0"),
        "Records that a partition with storage = memory keeps for later readers. 0: only its size in bytes limits them.",
    ),
    key(
        ("limits", "memory_percent"),
        number(Unit::Percent, 5, 80),
        KeyDefault::Value("25"),
        "Share of the memory of the machine or container for records that producers have sent and the broker has not yet acknowledged.",
    ),
    key(
        ("limits", "auto_create_partitions"),
        number(Unit::One, 0, 1_024),
        KeyDefault::Value("0"),
        "Partitions of a topic that a producer creates by opening it. 0: producers create no topics. `quorate dev` sets 1.",
    ),
    key(
        ("limits", "metadata_silence_ms_max"),
        number(Unit::Millisecond, 0, 3_600_000),
        KeyDefault::Value("0"),
        "How long this broker serves clients while it cannot confirm that it has applied all metadata, and so may miss revocations. 0: without limit. Less than 1 s counts as 1 s.",
    ),
    key(
        ("limits", "shutdown_ms_max"),
        number(Unit::Millisecond, 1_000, 600_000),
        KeyDefault::Value("25000"),
        "Maximum time from the shutdown signal until the process exits. The supervisor's stop timeout must be longer.",
    ),
    key(
        ("gateway", "listen"),
        Form::Socket,
        KeyDefault::Derived("off", "0.0.0.0:4750"),
        "TCP address of the HTTPS gateway. Port 0 chooses a free port.",
    ),
    key(
        ("gateway", "cert_file"),
        Form::Path,
        KeyDefault::Derived("tls.cert_file", "/etc/quorate/gateway-cert.pem"),
        "PEM file with the gateway's certificate, followed by intermediate certificates if there are any.",
    ),
    key(
        ("gateway", "key_file"),
        Form::Path,
        KeyDefault::Derived("tls.key_file", "/etc/quorate/gateway-key.pem"),
        "PEM file with the gateway's private key. The same permissions as for tls.key_file.",
    ),
    key(
        ("gateway", "tokens_file"),
        Form::Path,
        KeyDefault::Derived("none: the cluster stores the tokens", "/etc/quorate/tokens"),
        "File with more bearer tokens, one line SHA256HEX ROLE/NAME for each. `quorate gateway token --tokens-file` writes it.",
    ),
    key(
        ("gateway", "login_dir"),
        Form::Path,
        KeyDefault::Derived(
            "none: the cluster stores the links",
            "/var/lib/quorate-tls/logins",
        ),
        "Directory with more login links, which the broker must be able to write. `quorate gateway login --login-dir` creates them.",
    ),
    key(
        ("gateway", "cors_origins"),
        Form::Origins,
        KeyDefault::Derived("none", "https://app.example.org"),
        "Other origins whose web pages may call the gateway, separated by commas.",
    ),
    key(
        ("gateway", "client_certificates"),
        Form::Word(&["true", "false"]),
        KeyDefault::Value("true"),
        "Whether the gateway asks HTTPS callers for a certificate. Set false for web pages: Chromium cancels a WebSocket that is asked. Callers then need a token or a login.",
    ),
    key(
        ("gateway", "connections_max"),
        number(Unit::One, 1, COUNT_MAX),
        KeyDefault::Value("10000"),
        "Maximum number of open HTTP and WebSocket connections.",
    ),
    key(
        ("gateway", "requests_per_second_max"),
        number(Unit::One, 0, COUNT_MAX),
        KeyDefault::Value("0"),
        "Maximum number of requests of one principal per second. 0: no limit.",
    ),
    key(
        ("gateway", "body_bytes_max"),
        number(Unit::Byte, KIB, 64 * MIB),
        KeyDefault::Value("4MiB"),
        "The largest request body, in bytes.",
    ),
    key(
        ("gateway", "topic_storage"),
        Form::Word(&["file", "memory"]),
        KeyDefault::Value("file"),
        "Storage of topics created by POST /topics. A topic in memory drops its oldest records when it is full.",
    ),
    key(
        ("gateway", "subscribers_per_topic_max"),
        number(Unit::One, 0, COUNT_MAX),
        KeyDefault::Value("0"),
        "Maximum number of live subscribers of one topic at this gateway. 0: no limit.",
    ),
    key(
        ("gateway", "subscriber_queue_messages_max"),
        number(Unit::One, 1, 100_000),
        KeyDefault::Value("100"),
        "Maximum number of messages in the queue of one subscriber.",
    ),
    key(
        ("gateway", "subscriber_queue_bytes_max"),
        number(Unit::Byte, 4 * KIB, 64 * MIB),
        KeyDefault::Value("1MiB"),
        "Maximum number of bytes in the queue of one subscriber.",
    ),
    key(
        ("gateway", "tunnel"),
        Form::Word(&["true", "false"]),
        KeyDefault::Value("false"),
        "Whether clients with client.tunnel may reach all brokers through the gateway's TCP port. They need their certificate.",
    ),
    key(
        ("gateway", "tunnels_per_principal_max"),
        number(Unit::One, 1, COUNT_MAX),
        KeyDefault::Value("200"),
        "Maximum number of open tunnels of one principal at this gateway. A client has one for each broker that it uses.",
    ),
    key(
        ("gateway", "tunnel_handshakes_per_second_max"),
        number(Unit::One, 1, COUNT_MAX),
        KeyDefault::Value("200"),
        "Maximum number of new tunnels from one address per second. Raise it behind a load balancer, whose clients share one address.",
    ),
    key(
        ("gateway.jwt", "issuer"),
        Form::Text,
        KeyDefault::Derived("none: JWTs are refused", "https://login.example.org"),
        "The value that the claim iss of a JWT must have. Set all three keys of this section or none.",
    ),
    key(
        ("gateway.jwt", "audience"),
        Form::Text,
        KeyDefault::Derived("none", "quorate-prod"),
        "A value that the claim aud of a JWT must have or contain.",
    ),
    key(
        ("gateway.jwt", "keys_file"),
        Form::Path,
        KeyDefault::Derived("none", "/etc/quorate/jwks.json"),
        "JSON Web Key Set with the public keys of the issuer. It is read again when it changes.",
    ),
    key(
        ("logging", "level"),
        Form::Word(&["error", "warn", "info", "debug", "trace"]),
        KeyDefault::Value("info"),
        "Least severe level that is logged.",
    ),
    key(
        ("logging", "format"),
        Form::Word(&["auto", "text", "json"]),
        KeyDefault::Value("auto"),
        "Format of the log. auto: text on a terminal, otherwise json.",
    ),
    key(
        ("logging", "audit_file"),
        Form::Path,
        KeyDefault::Derived("none: there is no audit log", "/var/log/quorate/audit.log"),
        "File for the audit log: a JSON line for each change and each refusal. It may be renamed at any time.",
    ),
    key(
        ("logging", "audit"),
        Form::Word(&["changes", "access"]),
        KeyDefault::Value("changes"),
        "What the audit log records. access: also each stream that a client opens on a topic.",
    ),
    key(
        ("metrics", "enabled"),
        Form::Word(&["true", "false"]),
        KeyDefault::Value("true"),
        "Whether this broker exports metrics.",
    ),
    key(
        ("metrics", "otlp_endpoint"),
        Form::Endpoint,
        KeyDefault::Value(""),
        "OTLP endpoint that receives sampled traces over HTTP, such as \"http://127.0.0.1:4318\". Empty: no traces are sent.",
    ),
];
