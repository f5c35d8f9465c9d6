//! Golden tests: commands and checkpoints of group 0 keep the bytes that earlier versions wrote.
//!
//! `cargo xtask generate golden` adds missing files; an existing file is never changed.

use std::fs;
use std::path::PathBuf;

use quorate_protocol::{
    BrokerId, ByteSize, ChangeBalancing, ConsumerGroupId, GroupOwner, GroupSetting, GroupSettings,
    MoveReason, ProducerId, StorageId, Text, TopicId, TopicName, TopicSettings,
};

use crate::auth::{AccessRule, Actions, PrincipalKey, Revocation};
use crate::config::PeerSeed;
use crate::metadata::Registration;
use crate::metadata::access::state::AccessCommand;
use crate::metadata::access::trial::TrialCommand;
use crate::metadata::balancer::command::BalanceCommand;
use crate::metadata::brokers::command::PlanCommand;
use crate::metadata::consumer_groups::pause::GroupPause;
use crate::metadata::consumer_groups::state::GroupCommand;
use crate::metadata::gateway_tokens::state::{GatewayCommand, GatewayToken};
use crate::metadata::history::state::HistoryEntry;
use crate::metadata::join_tokens::state::{JoinToken, JoinTokenCommand};
use crate::metadata::placement::conditions::BrokerConditions;
use crate::metadata::producers::names::{NameCommand, NameSelection};
use crate::metadata::quotas::state::QuotaCommand;
use crate::metadata::revocations::credentials::CredentialCommand;
use crate::metadata::revocations::issuers::IssuerValidity;
use crate::metadata::revocations::state::RevocationCommand;
use crate::metadata::state::apply::{State, initial_replica};
use crate::metadata::state::checkpoint;
use crate::metadata::state::command::{Command, CommandId, LoggedCommand};
use crate::metadata::tests::balancing::Balanced;
use crate::metadata::tests::topic_quotas::quota;
use crate::metadata::topics::change::TopicChange;

fn stored(name: &str, bytes: &[u8]) -> Vec<u8> {
    let dir = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("src/metadata/tests/golden");
    let path = dir.join(format!("{name}.bin"));
    if std::env::var_os("QUORATE_GENERATE").is_some() && !path.exists() {
        fs::write(&path, bytes).unwrap();
    }
    let advice = "for a new case, run cargo xtask generate golden";
    fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}; {advice}", path.display()))
}

fn create(id: u128, name: &str) -> Command {
    Command::CreateTopic {
        id: TopicId::new(id),
        name: TopicName::try_from(name).unwrap(),
        partitions: 2,
        replicas: 2,
        settings: capped(),
        segment_bytes: ByteSize::new(1 << 30),
    }
}

/// Commands of feature level 1 that fill every field of the state.
fn commands() -> Vec<Command> {
    let seed = |id| PeerSeed {
        id: BrokerId::new(id),
        name: format!("broker-{id}"),
        address: format!("10.0.0.{id}:4748"),
    };
    let register = |id| Command::RegisterBroker {
        id: BrokerId::new(id),
        registration: Registration {
            name: format!("broker-{id}"),
            client_address: format!("10.0.0.{id}:4747"),
            peer_address: format!("10.0.0.{id}:4748"),
            storage: StorageId::new(u128::from(id) << 100),
        },
    };
    let principal = PrincipalKey::new(77);
    vec![
        Command::InitCluster {
            voters: vec![initial_replica(BrokerId::new(1))],
            seeds: (1..=3).map(seed).collect(),
        },
        register(1),
        register(2),
        create(11 << 90, "orders"),
        create(12 << 90, "payments"),
        Command::DeleteTopic {
            name: TopicName::try_from("orders").unwrap(),
        },
        Command::AllocateProducerIds { principal },
        Command::ClaimProducerName {
            principal,
            name: "till-7".into(),
            candidate: ProducerId::new(1_024),
        },
        Command::Plan(PlanCommand::RemoveBroker {
            id: BrokerId::new(2),
        }),
        create(13 << 90, "payments"),
    ]
}

fn logged(sequence: u64, command: Command) -> LoggedCommand {
    let command_id = CommandId {
        broker: BrokerId::new(1),
        incarnation: 3,
        sequence,
    };
    LoggedCommand {
        command_id,
        command,
    }
}

/// Compares a command with its golden file, and returns it.
fn check_command(name: &str, sequence: u64, command: Command) -> Command {
    let logged = logged(sequence, command);
    let bytes = LoggedCommand::encode(logged.command_id, &logged.command);
    assert_eq!(stored(name, &bytes), bytes, "{name} differs");
    assert_eq!(LoggedCommand::decode(&bytes).as_ref(), Ok(&logged));
    logged.command
}

fn check_checkpoint(name: &str, state: &State) {
    let bytes = checkpoint::encode(state);
    assert!(stored(name, &bytes) == bytes, "{name} differs");
    assert_eq!(checkpoint::decode(&bytes).as_ref(), Ok(state));
}

fn state_of_level_1() -> State {
    let mut state = State::default();
    for (sequence, command) in (1..).zip(commands()) {
        // The last command is refused: the state holds the reason.
        drop(state.apply_once(logged(sequence, command)));
    }
    state
}

#[test]
fn checkpoint_has_the_format_of_its_feature_level() {
    let mut state = state_of_level_1();
    let mut check = |name| {
        check_checkpoint(name, &state);
        state.apply(Command::RaiseLevel { level: 2 }).unwrap();
    };
    check("checkpoint.v1");
    check("checkpoint.v2");
}

#[test]
fn command_that_raises_the_level_has_stable_bytes() {
    check_command("command.raise_level", 40, Command::RaiseLevel { level: 2 });
}

#[test]
fn command_that_changes_a_group_has_stable_bytes() {
    let name = Text::clipped("priority");
    let value = Text::clipped("true");
    let alter = GroupCommand::Alter {
        author: None,
        name: "billing".into(),
        changes: vec![GroupSetting { name, value }],
    };
    check_command("command.alter_group", 42, Command::Group(alter));
}

#[test]
fn command_that_changes_a_topic_has_stable_bytes() {
    let named = [
        ("partitions", "12"),
        ("retention_time_ms", "30d"),
        ("ack", "leader"),
    ];
    check_command(
        "command.alter_topic",
        41,
        Command::AlterTopic {
            id: TopicId::new(13 << 90),
            change: TopicChange::parse(named.into_iter()).unwrap(),
            down: vec![BrokerId::new(3)],
        },
    );
}

/// Rules as an administrator may have set them.
fn access_change() -> Command {
    let rule = |denies, actions, on: &str| AccessRule {
        id: 0,
        denies,
        principals: "client/team-a/*".to_owned(),
        actions: Actions::parse(actions).unwrap(),
        on: on.to_owned(),
        note: "OPS-12".to_owned(),
    };
    Command::Access(AccessCommand {
        version: 0,
        remove: vec![1],
        add: vec![
            rule(false, "publish,consume", "orders.*"),
            rule(true, "all,monitor", "*"),
        ],
    })
}

#[test]
fn access_rules_have_stable_bytes() {
    check_command("command.access", 42, access_change());
    let mut state = state_of_level_1();
    state.apply(Command::RaiseLevel { level: 2 }).unwrap();
    state.apply(access_change()).unwrap();
    check_checkpoint("checkpoint.v2.access", &state);
}

#[test]
fn join_tokens_have_stable_bytes() {
    let create = || {
        Command::JoinToken(JoinTokenCommand::Create {
            token: JoinToken {
                id: 7 << 50,
                principal: "client/billing".to_owned(),
                expires_us: 1_700_000_600_000_000,
                lifetime_s: 3_600,
                uses: 3,
                keys: vec![5 << 100],
                author: String::new(),
            },
            now_us: 1_700_000_000_000_000,
        })
    };
    check_command("command.join_token", 43, create());
    let mut state = state_of_level_1();
    state.apply(Command::RaiseLevel { level: 2 }).unwrap();
    state.apply(create()).unwrap();
    check_checkpoint("checkpoint.v2.join_token", &state);
}

/// What administrators did about a stolen laptop.
fn security_changes() -> Vec<(&'static str, Command)> {
    let entry = HistoryEntry {
        time_us: 1_700_000_000_000_000,
        principal: "admin/alice".to_owned(),
        action: "certificate.revoke".to_owned(),
        on: "client/laptop".to_owned(),
        detail: String::new(),
    };
    let revocation = |serial: &str, banned| {
        Command::Revocation(RevocationCommand {
            revocation: Revocation {
                principal: "client/laptop".to_owned(),
                serial: serial.to_owned(),
                issued_until_us: 1_700_000_000_000_000,
                banned,
            },
            undo: false,
        })
    };
    let trial = TrialCommand::Begin {
        change: AccessCommand {
            version: 0,
            remove: vec![1],
            add: Vec::new(),
        },
        until_us: 1_700_000_600_000_000,
    };
    vec![
        ("command.revocation", revocation("0b", true)),
        ("command.noted", revocation("", false).noted(Some(&entry))),
        ("command.access_trial", Command::AccessTrial(trial)),
    ]
}

#[test]
fn revocations_trials_and_history_have_stable_bytes() {
    let mut state = state_of_level_1();
    state.apply(Command::RaiseLevel { level: 2 }).unwrap();
    for (sequence, (name, command)) in (50..).zip(security_changes()) {
        let command = check_command(name, sequence, command);
        state.apply(command).unwrap();
    }
    check_checkpoint("checkpoint.v2.security", &state);
}

#[test]
fn names_uses_and_issuers_have_stable_bytes() {
    let (now_us, owner) = (1_700_000_000_000_000, PrincipalKey::new(77));
    let open = NameCommand::Open {
        owner,
        principal: "client/till".to_owned(),
        name: "till-8".to_owned(),
        candidate: ProducerId::new(1_025),
        now_us,
    };
    let delete = NameCommand::Delete(NameSelection {
        owner: Some(owner),
        pattern: "pod-*".to_owned(),
    });
    // The second group does not exist.
    let uses = [1, 2].map(|group| (ConsumerGroupId::new(group), now_us));
    let trust = CredentialCommand::Trust(IssuerValidity::UNKNOWN);
    let changes = [
        ("command.open_name", Command::ProducerName(open)),
        ("command.delete_names", Command::ProducerName(delete)),
        (
            "command.use_groups",
            Command::Group(GroupCommand::Use(uses.into())),
        ),
        ("command.trust", Command::Credential(trust)),
        (
            "command.expire",
            Command::Credential(CredentialCommand::Expire { now_us }),
        ),
    ];
    let mut state = state_of_level_1();
    state.apply(Command::RaiseLevel { level: 5 }).unwrap();
    let create = GroupCommand::Create {
        name: "billing".into(),
        created_us: now_us,
        settings: GroupSettings {
            retry_attempts_max: 16,
            ..GroupSettings::default()
        },
        author: None,
        owner: GroupOwner::Shared,
    };
    state.apply(Command::Group(create)).unwrap();
    for (sequence, (name, command)) in (90..).zip(changes) {
        let command = check_command(name, sequence, command);
        state.apply(command).unwrap();
    }
    assert_eq!(state.group_uses.len(), 1);
    check_checkpoint("checkpoint.v2.uses", &state);
}

#[test]
fn pauses_have_stable_bytes_and_end_with_their_group() {
    let name = || "billing".to_owned();
    let times = |since_us, until_us| GroupPause { since_us, until_us };
    let pause = |pause| {
        Command::Group(GroupCommand::Pause {
            name: name(),
            pause,
        })
    };
    let apply = |state: &mut State, command| {
        state.apply(command).unwrap();
        state.topology.pause_of(ConsumerGroupId::new(1))
    };
    let mut state = state_of_level_1();
    let mut settings = GroupSettings::default();
    settings.set("retry_attempts_max", "3").unwrap();
    let create = GroupCommand::Create {
        name: name(),
        created_us: 1,
        settings,
        author: None,
        owner: GroupOwner::Shared,
    };
    apply(&mut state, Command::RaiseLevel { level: 7 });
    apply(&mut state, Command::Group(create));

    let first = check_command("command.pause_group", 100, pause(times(10, Some(20))));
    apply(&mut state, first);
    check_checkpoint("checkpoint.v2.pauses", &state);

    let prolonged = apply(&mut state, pause(times(19, Some(30))));
    assert_eq!(prolonged, Some(times(10, Some(30))));
    let after_its_end = apply(&mut state, pause(times(30, None)));
    assert_eq!(after_its_end, Some(times(30, None)));

    let resume = Command::Group(GroupCommand::Resume { name: name() });
    let resume = check_command("command.resume_group", 101, resume);
    assert_eq!(apply(&mut state.clone(), resume), None);
    let delete = Command::Group(GroupCommand::Delete { name: name() });
    assert_eq!(apply(&mut state, delete), None);
}

#[test]
fn topic_that_stores_publishers_has_stable_bytes() {
    let mut command = create(14 << 90, "readings");
    if let Command::CreateTopic {
        settings, replicas, ..
    } = &mut command
    {
        settings.store_publisher = true;
        *replicas = 1;
    }
    let mut state = state_of_level_1();
    state.feature_level = 10;

    let command = check_command("command.create_publisher_topic", 20, command);
    drop(state.apply_once(logged(20, command)));

    let topic = state.topology.topic(TopicId::new(14 << 90)).unwrap();
    assert!(topic.settings.store_publisher);
    check_checkpoint("checkpoint.v2.publishers", &state);
}

#[test]
fn owners_have_stable_bytes_and_the_first_claim_wins() {
    let application = |name| GroupOwner::Application(Text::clipped(name));
    let claim = |name| {
        Command::Group(GroupCommand::SetOwner {
            name: "billing".to_owned(),
            from: GroupOwner::Unclaimed,
            to: application(name),
        })
    };
    let create = Command::Group(GroupCommand::Create {
        name: "billing".to_owned(),
        created_us: 1,
        settings: GroupSettings::default(),
        author: Some("admin/root".to_owned()),
        owner: GroupOwner::Unclaimed,
    });
    let mut state = state_of_level_1();
    state.apply(Command::RaiseLevel { level: 10 }).unwrap();

    let create = check_command("command.create_owned_group", 102, create);
    state.apply(create).unwrap();
    let first = check_command("command.set_group_owner", 103, claim("client/billing"));
    state.apply(first).unwrap();
    state.apply(claim("client/web")).unwrap();

    let group = state.topology.consumer_group("billing").unwrap();
    assert_eq!(group.owner, application("client/billing"));
    check_checkpoint("checkpoint.v2.owners", &state);
}

#[test]
fn changes_of_credentials_have_stable_bytes() {
    let now_us = 1_700_000_000_000_000;
    let token = JoinToken {
        id: 7 << 50,
        principal: "client/billing".to_owned(),
        expires_us: 1_700_000_600_000_000,
        lifetime_s: 3_600,
        uses: 3,
        keys: Vec::new(),
        author: "admin/alice".to_owned(),
    };
    let revocation = Revocation {
        principal: "client/laptop".to_owned(),
        serial: String::new(),
        issued_until_us: now_us,
        banned: true,
    };
    let changes = [
        (
            "command.issue",
            CredentialCommand::Issue { issued_us: now_us },
        ),
        (
            "command.create_token",
            CredentialCommand::CreateToken { token, now_us },
        ),
        ("command.revoke", CredentialCommand::Revoke(revocation)),
    ];
    let mut state = state_of_level_1();
    state.apply(Command::RaiseLevel { level: 3 }).unwrap();
    for (sequence, (name, change)) in (60..).zip(changes) {
        let command = check_command(name, sequence, Command::Credential(change));
        state.apply(command).unwrap();
    }
    check_checkpoint("checkpoint.v2.credentials", &state);
}

#[test]
fn gateway_tokens_have_stable_bytes() {
    let create = |hash: &str, login| GatewayCommand::Create {
        hash: hash.repeat(32),
        token: GatewayToken {
            principal: "client/web".to_owned(),
            author: "admin/alice".to_owned(),
            login,
            created_us: 1_700_000_000_000_000,
            expires_us: login.then_some(1_700_000_600_000_000),
        },
    };
    let logout = GatewayCommand::Logout {
        login: "1700043200-0c".to_owned(),
        expires_us: 1_700_043_200_000_000,
        now_us: 1_700_000_001_000_000,
    };
    let hash = "0b".repeat(32);
    let mut state = state_of_level_1();
    state.apply(Command::RaiseLevel { level: 3 }).unwrap();
    for (name, change) in [
        ("command.gateway_token", create("0a", false)),
        ("command.gateway_link", create("0b", true)),
        ("command.gateway_remove", GatewayCommand::Remove { hash }),
        ("command.gateway_logout", logout),
    ] {
        let command = check_command(name, 70, Command::Gateway(change));
        state.apply(command).unwrap();
    }
    check_checkpoint("checkpoint.v2.gateway_tokens", &state);
}

#[test]
fn quotas_have_stable_bytes() {
    let command = Command::Quota(QuotaCommand {
        principals: "client/team-a/*".to_owned(),
        publish: Some(20 << 20),
        deliver: None,
        connections: Some(200),
        remove: false,
    });
    check_command("command.quota", 60, command.clone());
    let mut state = state_of_level_1();
    state.apply(Command::RaiseLevel { level: 3 }).unwrap();
    state.apply(command).unwrap();
    check_checkpoint("checkpoint.v2.quotas", &state);
}

#[test]
fn topic_quotas_have_stable_bytes_and_need_level_4() {
    let command = Command::TopicQuota(quota("o*", |quota| {
        quota.bytes = Some(100 << 30);
        quota.partitions = Some(200);
        quota.min_replicas = Some(3);
    }));
    check_command("command.topic_quota", 60, command.clone());
    let mut state = state_of_level_1();
    state.apply(Command::RaiseLevel { level: 3 }).unwrap();
    state.apply(command.clone()).unwrap_err();
    state.apply(Command::RaiseLevel { level: 4 }).unwrap();
    state.apply(command).unwrap();
    check_checkpoint("checkpoint.v2.topic_quotas", &state);
}

#[test]
fn commands_of_the_balancer_have_stable_bytes() {
    let cluster = Balanced::new(false);
    let (partition, step) = (
        cluster.partition(),
        cluster.step(MoveReason::REPLICAS, 1, 4),
    );
    let change = ChangeBalancing {
        rate: Some(5 << 20),
        ..ChangeBalancing::default()
    };
    let id = BrokerId::new(5);
    let commands = [
        ("set", BalanceCommand::Set(change)),
        ("cordon", BalanceCommand::Cordon { id, cordoned: true }),
        ("unpin", BalanceCommand::Unpin(partition)),
        ("steps", BalanceCommand::Steps(vec![step])),
        ("cancel", BalanceCommand::Cancel(partition)),
    ];
    let mut state = cluster.0;
    for (name, command) in commands {
        let command = check_command(
            &format!("command.balance_{name}"),
            70,
            Command::Balance(command),
        );
        state.apply(command).unwrap();
    }
    check_checkpoint("checkpoint.v2.balancing", &state);
}

#[test]
fn placed_topics_have_stable_bytes_and_replicas() {
    let command = Command::Placed {
        conditions: BrokerConditions {
            down: vec![BrokerId::new(3)],
            low_disk: vec![BrokerId::new(1)],
            unfit_to_lead: vec![BrokerId::new(2)],
        },
        command: Box::new(Command::CreateTopic {
            id: TopicId::new(14 << 90),
            name: TopicName::try_from("placed").unwrap(),
            partitions: 8,
            replicas: 0,
            settings: capped(),
            segment_bytes: ByteSize::new(1 << 30),
        }),
    };
    check_command("command.placed", 61, command.clone());
    let mut state = state_of_level_1();
    state.apply(command.clone()).unwrap_err();
    state.apply(Command::RaiseLevel { level: 3 }).unwrap();
    state.apply(command).unwrap();
    check_checkpoint("checkpoint.v2.placed", &state);
}

#[test]
fn zones_have_stable_bytes() {
    let (id, zone) = (BrokerId::new(2), "eu-west-1a".to_owned());
    let command = check_command(
        "command.set_zone",
        62,
        Command::Plan(PlanCommand::SetZone { id, zone }),
    );
    let mut state = state_of_level_1();
    state.apply(Command::RaiseLevel { level: 3 }).unwrap();
    state.apply(command).unwrap();
    check_checkpoint("checkpoint.v2.zones", &state);
}

#[test]
fn cancelled_removal_has_stable_bytes() {
    let id = BrokerId::new(2);
    check_command(
        "command.cancel_removal",
        62,
        Command::Plan(PlanCommand::CancelRemoval { id }),
    );
}

#[test]
fn copies_have_stable_bytes() {
    let (id, name) = (TopicId::new(15 << 90), TopicName::try_from("copy").unwrap());
    let create = Command::CreateCopy {
        source: TopicId::new(16 << 90),
        topic: Box::new(Command::CreateTopic {
            id,
            name: name.clone(),
            partitions: 1,
            replicas: 1,
            settings: capped(),
            segment_bytes: ByteSize::new(1 << 30),
        }),
    };
    let mut state = state_of_level_1();
    state.apply(create.clone()).unwrap_err();
    state.apply(Command::RaiseLevel { level: 3 }).unwrap();
    for (file, command) in [
        ("create_copy", create),
        ("promote_copy", Command::PromoteCopy(id)),
    ] {
        let command = check_command(&format!("command.{file}"), 62, command);
        state.apply(command).unwrap();
    }
    check_checkpoint("checkpoint.v2.copies", &state);
    state.apply(Command::DeleteTopic { name }).unwrap();
    assert!(state.topology.copies.is_empty());
}

#[test]
fn marks_and_fence_have_stable_bytes_and_need_level_4() {
    use quorate_protocol::{ClusterId, CopyMark};

    use crate::metadata::copies::marks::MarkCommand;

    let (id, name) = (TopicId::new(15 << 90), TopicName::try_from("copy").unwrap());
    let mut state = state_of_level_1();
    state.apply(Command::RaiseLevel { level: 3 }).unwrap();
    let topic = Box::new(Command::CreateTopic {
        id,
        name: name.clone(),
        partitions: 1,
        replicas: 1,
        settings: capped(),
        segment_bytes: ByteSize::new(1 << 30),
    });
    let source = TopicId::new(16 << 90);
    state.apply(Command::CreateCopy { source, topic }).unwrap();
    let mark = |until_us| CopyMark::new(until_us, Some(ClusterId::new(17 << 90)));
    let marking = |until_us| {
        Command::MarkCopies(MarkCommand {
            copies: vec![id, source],
            mark: mark(until_us),
        })
    };
    let commands = [
        ("mark_copies", marking(7 << 40)),
        ("set_fence", Command::SetFence(true)),
    ];
    for (_, command) in &commands {
        state.apply(command.clone()).unwrap_err();
    }
    state.apply(Command::RaiseLevel { level: 4 }).unwrap();
    for (file, command) in commands {
        let command = check_command(&format!("command.{file}"), 62, command);
        state.apply(command).unwrap();
    }
    check_checkpoint("checkpoint.v2.standby", &state);

    state.apply(Command::PromoteCopy(id)).unwrap();
    state.apply(marking(8 << 40)).unwrap();
    assert_eq!(state.copy_marks, [(id, mark(7 << 40))].into());
    state.apply(Command::DeleteTopic { name }).unwrap();
    assert!(state.copy_marks.is_empty());

    let copies = vec![id; quorate_protocol::MarkCopies::COPIES_MAX + 1];
    let long = logged(
        62,
        Command::MarkCopies(MarkCommand {
            copies,
            mark: mark(0),
        }),
    );
    LoggedCommand::decode(&LoggedCommand::encode(long.command_id, &long.command)).unwrap_err();
}

#[test]
fn unsupported_level_is_refused_with_advice() {
    let logged = logged(40, Command::RaiseLevel { level: 11 });
    let bytes = LoggedCommand::encode(logged.command_id, &logged.command);
    let error = LoggedCommand::decode(&bytes).unwrap_err().to_string();
    assert!(
        error.contains("install the version of the other brokers"),
        "{error}"
    );
}

/// The settings in the golden files.
fn capped() -> TopicSettings {
    TopicSettings {
        dedup_ids_max: 131_072,
        ..TopicSettings::default()
    }
}
