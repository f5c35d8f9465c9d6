//! The tables in `protocol/PROTOCOL.md` and `docs/reference/error-codes.md` are generated from the
//! source. The examples of the protocol are compared with the golden files and the code.
//!
//! `cargo xtask generate protocol` rewrites the text between the markers.

use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};

use quorate_protocol::{
    BatchBuilder, BatchIdentity, ErrorClass, ErrorCode, Kind, Limits, MessageId, Op, Outcome,
    RecordDraft, TopicId, crc32c, partition_of_key, rpc,
};

/// The source files of messages, in the order of the document.
const MESSAGES: [&str; 39] = [
    "hello",
    "control",
    "tagged_reply",
    "session",
    "certificate",
    "topology",
    "stream",
    "produce",
    "spool",
    "producer_names",
    "subscribe",
    "filter",
    "consumer_group",
    "group_admin",
    "group_control",
    "group_moves",
    "jobs",
    "leases",
    "deliveries",
    "admin",
    "copy",
    "boundaries",
    "group_owner",
    "cluster",
    "zones",
    "balance",
    "access",
    "revocation",
    "quota",
    "history",
    "join",
    "gateway",
    "debug",
    "client_list",
    "peer/hello",
    "peer/heartbeat",
    "peer/request",
    "peer/clients",
    "peer/snapshot",
];

fn crate_dir() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn document() -> PathBuf {
    crate_dir().join("PROTOCOL.md")
}

fn source(module: &str) -> String {
    let path = crate_dir().join(format!("src/{module}.rs"));
    let text = fs::read_to_string(path).unwrap();
    text.split("#[cfg(test)]").next().unwrap().to_owned()
}

fn kinds() -> String {
    let limits = Limits {
        batch_bytes_max: 0,
        established: true,
    };
    let mut table = String::from("| kind | name | largest body |\n|---|---|---|\n");
    for kind in (0..=u8::MAX).map(Kind::new) {
        let Some(name) = kind.name() else { continue };
        let max = match (kind, kind.body_len_max(&limits) / 1024) {
            (Kind::PUBLISH | Kind::COPY_BATCH, extra) => format!("`max_frame` + {extra} KiB"),
            (Kind::RECORDS, extra) => format!("8 MiB + {extra} KiB"),
            (Kind::ENVELOPE, kib) => format!("8 MiB + {} KiB", kib - 8 * 1024),
            (Kind::SNAPSHOT_CHUNK, _) => "1 MiB + 64 bytes".to_owned(),
            (_, kib) if kib % 1024 == 0 => format!("{} MiB", kib / 1024),
            (_, kib) => format!("{kib} KiB"),
        };
        writeln!(table, "| `0x{:02X}` | {name} | {max} |", kind.get()).unwrap();
    }
    table
}

/// Messages and their fields, from the source text.
fn messages() -> String {
    let mut table = String::from("| message or part | fields |\n|---|---|\n");
    for module in MESSAGES {
        let text = source(module).replace("#[non_exhaustive]\n", "");
        for item in text.split("Serialize, Deserialize)]\npub struct ").skip(1) {
            let (name, rest) = item.split_once(" {").unwrap();
            let body = rest.split_once("\n}").unwrap().0;
            let fields = body
                .lines()
                .filter_map(|line| line.trim().strip_prefix("pub "));
            let fields = fields.map(|field| format!("`{}`", field.trim_end_matches(',')));
            let fields: Vec<_> = fields.collect();
            writeln!(table, "| {name} | {} |", fields.join(", ")).unwrap();
        }
    }
    with_values_of_constants(table)
}

/// Replaces the constants in the bounds of types with their values.
fn with_values_of_constants(mut table: String) -> String {
    for text in MESSAGES.map(source) {
        for (head, value) in text
            .lines()
            .filter_map(|line| line.split_once(": usize = "))
        {
            let name = head.rsplit(' ').next().unwrap();
            let value = value.trim_end_matches(';');
            for before in ['<', ' '] {
                table = table.replace(&format!("{before}{name}>"), &format!("{before}{value}>"));
            }
        }
    }
    table
}

/// Codes and their values, from the source text.
fn codes() -> String {
    let mut table = String::from("| code | values |\n|---|---|\n");
    for module in MESSAGES {
        for item in source(module).split("wire_code! {").skip(1) {
            let item = item.split_once("\n}").unwrap().0;
            let head = item.lines().find(|line| line.ends_with(") {")).unwrap();
            let name = head.trim().trim_end_matches(" {");
            let values = item
                .lines()
                .filter_map(|line| line.trim().strip_suffix(','));
            let values = values.filter_map(|line| line.split_once(" = "));
            let values: Vec<_> = values
                .map(|(name, value)| format!("{value} {name}"))
                .collect();
            writeln!(table, "| `{name}` | {} |", values.join(", ")).unwrap();
        }
    }
    table
}

/// The types of the request and the reply of an operation, from the source text.
fn bodies(code: u16) -> [String; 2] {
    let text = source("operation/table");
    let rest = text.split_once(&format!(" = {code}: ")).unwrap().1;
    let row = rest.split_once(',').unwrap().0;
    let (request, reply) = row.split_once(") -> ").unwrap();
    [request, reply].map(|path| path.rsplit(':').next().unwrap().to_owned())
}

fn operations() -> String {
    let mut table = String::from(
        "| op | name | request | reply | effect | permission | in the audit log |\n|---:|---|---|---|---|---|---|\n",
    );
    for op in (0..=u16::from(u8::MAX)).map(Op::new) {
        let Some(name) = op.name() else { continue };
        let spec = rpc::ALL.iter().find(|spec| spec.code == op.get());
        let rest = spec.map_or_else(
            || " | | | | ".to_owned(),
            |spec| {
                let effect = format!("{:?}", spec.effect).to_lowercase();
                let [request, reply] = bodies(spec.code);
                format!(
                    "{request} | {reply} | {effect} | `{}` | `{}`",
                    spec.permission.name(),
                    spec.audit_name
                )
            },
        );
        writeln!(table, "| {} | {name} | {rest} |", op.get()).unwrap();
    }
    table
}

fn errors() -> String {
    let mut table =
        String::from("| code | name | meaning | retry | outcome |\n|---|---|---|---|---|\n");
    for info in ErrorCode::ALL {
        let retry = if info.code.is_retryable() {
            "yes"
        } else {
            "no"
        };
        let outcome = match info.code.outcome() {
            Outcome::Unknown => "unknown",
            _ if info.code.class() == ErrorClass::Local => "",
            _ => "not applied",
        };
        let (code, name, title) = (info.code, info.name, info.title);
        writeln!(table, "| {code} | {name} | {title} | {retry} | {outcome} |").unwrap();
    }
    table
}

/// Compares each table with the text between its markers, or writes it there if `QUORATE_GENERATE`
/// is set. `page` is a path from the root of the repository.
fn check_or_write_tables(page: &str, tables: &[(&str, String)]) {
    let path = crate_dir().join("..").join(page);
    let stored = fs::read_to_string(&path).unwrap();

    let mut expected = stored.clone();
    for (name, table) in tables {
        let (open, close) = (format!("<!-- {name} -->\n"), format!("<!-- /{name} -->"));
        let (before, rest) = expected.split_once(&open).unwrap();
        let (_, after) = rest.split_once(&close).unwrap();
        expected = format!("{before}{open}{table}{close}{after}");
    }

    if std::env::var_os("QUORATE_GENERATE").is_some() {
        fs::write(&path, &expected).unwrap();
        return;
    }
    assert!(
        stored == expected,
        "{page} is stale: run cargo xtask generate protocol"
    );
}

#[test]
fn protocol_page_is_fresh() {
    let tables = [
        ("kinds", kinds()),
        ("messages", messages()),
        ("codes", codes()),
        ("operations", operations()),
    ];
    check_or_write_tables("protocol/PROTOCOL.md", &tables);
    check_or_write_tables("docs/reference/error-codes.md", &[("errors", errors())]);
}

#[test]
fn protocol_page_defines_each_type_and_tag() {
    let page = fs::read_to_string(document()).unwrap();
    let section = page.split_once("## 3. Bodies").unwrap().1;
    let basic = section.split_once("Rules:").unwrap().0;
    let is_separator = |letter: char| !letter.is_alphanumeric() && letter != '_';
    let (messages, codes) = (messages(), codes());
    let of_operations: Vec<_> = rpc::ALL.iter().flat_map(|spec| bodies(spec.code)).collect();
    let used = format!("{messages} {}", of_operations.join(" "));
    let words = used.split(is_separator);
    for name in words.filter(|word| word.starts_with(char::is_uppercase)) {
        let is_defined = basic.split(is_separator).any(|word| word == name)
            || messages.contains(&format!("| {name} |"))
            || codes.contains(&format!("`{name}("));
        assert!(is_defined, "the page does not define {name}");
    }
    let tags = section.split_once("### Messages").unwrap().0;
    let tags = tags.split_once("| tag |").unwrap().1;
    for rest in source("tagged_reply").split("const TAG: u16 = ").skip(1) {
        let tag = rest.split_once(';').unwrap().0;
        assert!(tags.contains(&format!("\n| {tag} |")), "tag {tag}");
    }
}

fn spaced_hex(bytes: &[u8]) -> String {
    let pairs: Vec<_> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    pairs.join(" ")
}

#[test]
fn worked_bytes_are_those_of_the_golden_files() {
    let page = fs::read_to_string(document()).unwrap();
    let examples: Vec<_> = page.split("```text\nfile ").skip(1).collect();
    assert_eq!(examples.len(), 4);
    for example in examples {
        let mut lines = example.lines().take_while(|line| *line != "```");
        let name = lines.next().unwrap();
        let golden = fs::read(crate_dir().join("tests/wire").join(name)).unwrap();
        let shown: Vec<_> = lines.map(|line| line.split("  ").next().unwrap()).collect();
        assert_eq!(shown.join(" "), spaced_hex(&golden), "{name}");
    }
}

#[test]
fn worked_values_are_those_of_the_code() {
    let (key, id) = (b"order-1", MessageId::hash("order-1"));
    let topic = TopicId::new(0x0011_2233_4455_6677_8899_aabb_ccdd_eeff);
    let mut builder = BatchBuilder::new(0);
    let record = RecordDraft {
        key: Some(key),
        value: Some(b"hi"),
        headers: &[],
        timestamp_us: 0,
        id: Some(id),
    };
    builder.push(&record).unwrap();
    let identity = BatchIdentity {
        topic_hash: topic.hash32(),
        ..BatchIdentity::default()
    };
    let batch = builder.finish(identity).into_bytes();
    let page = fs::read_to_string(document()).unwrap();
    for row in [
        format!("`{topic}`, in a batch | `{}` |", spaced_hex(&batch[92..96])),
        format!("name `order-1` | `{id}` |"),
        format!("id in a batch | `{}` |", spaced_hex(&batch[96..112])),
        format!("value `hi` | `{}` |", spaced_hex(&batch[112..])),
        format!("key `order-1` | `{:#010x}` |", crc32c(key)),
        format!("of 1,000 | {} |", partition_of_key(key, 1_000)),
    ] {
        assert!(page.contains(&row), "the page lacks: {row}");
    }
}
