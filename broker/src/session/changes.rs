//! What a request changes, in the words of the cluster's history and the audit log.

use quorate_protocol::AlterTopic;
use quorate_protocol::Body;
use quorate_protocol::ChangeAccessRules;
use quorate_protocol::ChangeGroup;
use quorate_protocol::ChangeRevocation;
use quorate_protocol::ClusterChange;
use quorate_protocol::ClusterChangeKind;
use quorate_protocol::CreateJoinToken;
use quorate_protocol::CreateTopic;
use quorate_protocol::DeleteRecords;
use quorate_protocol::DeleteTopic;
use quorate_protocol::DropParked;
use quorate_protocol::EndAccessTrial;
use quorate_protocol::JoinAsBroker;
use quorate_protocol::Op;
use quorate_protocol::Request;
use quorate_protocol::SetGroup;
use quorate_protocol::TryAccessRules;
use quorate_protocol::WithdrawJoinToken;
use quorate_protocol::quantity::counted;

/// What a client wants to change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RequestedChange {
    /// Such as `topic.delete`.
    pub(super) action: String,
    /// The topic, broker or principal; empty: the cluster.
    pub(super) on: String,
    /// Details for people.
    pub(super) detail: String,
}

impl RequestedChange {
    fn new(action: impl Into<String>, on: impl Into<String>, detail: impl Into<String>) -> Self {
        Self {
            action: action.into(),
            on: on.into(),
            detail: detail.into(),
        }
    }
}

/// `None`: the request changes nothing, is a dry run, or cannot be read.
pub(super) fn requested_change(request: &Request) -> Option<RequestedChange> {
    match request.op {
        Op::CREATE_TOPIC | Op::ALTER_TOPIC | Op::DELETE_TOPIC => topic_change(request),
        Op::CREATE_JOIN_TOKEN | Op::WITHDRAW_JOIN_TOKEN | Op::CHANGE_REVOCATION => {
            credential_change(request)
        }
        Op::DELETE_RECORDS => {
            let wanted: DeleteRecords = parse(request)?;
            let name = wanted.name.as_str();
            (!wanted.dry_run).then(|| RequestedChange::new("topic.delete_records", name, ""))
        }
        Op::CHANGE_GROUP | Op::SET_GROUP => group_change(request),
        Op::DROP_PARKED => {
            let wanted: DropParked = parse(request)?;
            let (topic, partition) = (wanted.at.topic.as_str(), wanted.at.partition);
            let offsets: Vec<_> = wanted.offsets.iter().map(ToString::to_string).collect();
            let detail = format!("{topic}/{partition}@{}", offsets.join(","));
            let name = wanted.name.as_str();
            (!wanted.dry_run).then(|| RequestedChange::new("group.drop", name, detail))
        }
        Op::CLUSTER_CHANGE => cluster_change(&parse(request)?),
        Op::JOIN_CLUSTER => Some(RequestedChange::new("certificate.issue", "", "")),
        Op::RENEW_CERTIFICATE => Some(RequestedChange::new("certificate.renew", "", "")),
        Op::JOIN_AS_BROKER => {
            let wanted: JoinAsBroker = parse(request)?;
            let address = wanted.peer_address.as_str();
            Some(RequestedChange::new("cluster.add", "", address))
        }
        Op::CHANGE_ACCESS_RULES => access_change("access.change", &parse(request)?),
        Op::TRY_ACCESS_RULES => {
            let wanted: TryAccessRules = parse(request)?;
            access_change("access.try", &wanted.change)
        }
        Op::END_ACCESS_TRIAL => {
            let wanted: EndAccessTrial = parse(request)?;
            let action = match wanted.keep {
                true => "access.keep",
                false => "access.undo",
            };
            Some(RequestedChange::new(action, "", ""))
        }
        _ => None,
    }
}

fn topic_change(request: &Request) -> Option<RequestedChange> {
    let (dry_run, change) = match request.op {
        Op::CREATE_TOPIC => {
            let wanted: CreateTopic = parse(request)?;
            let partitions = usize::try_from(wanted.partitions).unwrap_or(usize::MAX);
            let detail = counted(partitions, "partition");
            let name = wanted.name.as_str();
            let change = RequestedChange::new("topic.create", name, detail);
            (wanted.dry_run, change)
        }
        Op::ALTER_TOPIC => {
            let wanted: AlterTopic = parse(request)?;
            let settings = wanted.changes.iter();
            let settings =
                settings.map(|(key, value)| format!("{}={}", key.as_str(), value.as_str()));
            let detail = settings.collect::<Vec<_>>().join(" ");
            let change = RequestedChange::new("topic.alter", wanted.name.as_str(), detail);
            (wanted.dry_run, change)
        }
        _ => {
            let wanted: DeleteTopic = parse(request)?;
            let change = RequestedChange::new("topic.delete", wanted.name.as_str(), "");
            (wanted.dry_run, change)
        }
    };
    (!dry_run).then_some(change)
}

fn group_change(request: &Request) -> Option<RequestedChange> {
    if request.op == Op::CHANGE_GROUP {
        let wanted: ChangeGroup = parse(request)?;
        let action = format!("group.{:?}", wanted.kind).to_ascii_lowercase();
        let (group, topic) = (wanted.name.as_str(), wanted.topic.as_str());
        return (!wanted.dry_run).then(|| RequestedChange::new(action, group, topic));
    }
    let wanted: SetGroup = parse(request)?;
    let action = match wanted.create {
        true => "group.create",
        false => "group.alter",
    };
    let settings = wanted.settings.iter();
    let settings = settings.map(|one| format!("{}={}", one.name.as_str(), one.value.as_str()));
    let detail = settings.collect::<Vec<_>>().join(" ");
    Some(RequestedChange::new(action, wanted.name.as_str(), detail))
}

fn credential_change(request: &Request) -> Option<RequestedChange> {
    match request.op {
        Op::CREATE_JOIN_TOKEN => {
            let wanted: CreateJoinToken = parse(request)?;
            let principal = wanted.principal.as_str();
            Some(RequestedChange::new("token.create", principal, ""))
        }
        Op::WITHDRAW_JOIN_TOKEN => {
            let wanted: WithdrawJoinToken = parse(request)?;
            let token = format!("join/{:016x}", wanted.id);
            Some(RequestedChange::new("token.withdraw", token, ""))
        }
        _ => {
            let wanted: ChangeRevocation = parse(request)?;
            let action = match (wanted.undo, wanted.ban) {
                (true, _) => "certificate.accept",
                (false, true) => "certificate.ban",
                (false, false) => "certificate.revoke",
            };
            let (principal, serial) = (wanted.principal.as_str(), wanted.serial.as_str());
            (!wanted.dry_run).then(|| RequestedChange::new(action, principal, serial))
        }
    }
}

fn parse<B: Body>(request: &Request) -> Option<B> {
    B::from_bytes(request.body.as_bytes()).ok()
}

fn cluster_change(wanted: &ClusterChange) -> Option<RequestedChange> {
    if wanted.dry_run {
        return None;
    }
    let action = format!("cluster.{:?}", wanted.kind).to_ascii_lowercase();
    let broker = format!("broker/{}", wanted.broker);
    Some(match wanted.kind {
        ClusterChangeKind::FINALIZE => RequestedChange::new(action, "", ""),
        ClusterChangeKind::TRANSFER | ClusterChangeKind::MOVE => {
            let detail = match wanted.kind {
                ClusterChangeKind::TRANSFER => {
                    format!("partition {} to {broker}", wanted.partition)
                }
                _ => {
                    let to = wanted.replicas.iter().map(ToString::to_string);
                    let to = to.collect::<Vec<_>>().join(",");
                    format!("partition {} to brokers {to}", wanted.partition)
                }
            };
            RequestedChange::new(action, wanted.topic.as_str(), detail)
        }
        _ => RequestedChange::new(action, broker, wanted.address.as_str()),
    })
}

fn access_change(action: &str, wanted: &ChangeAccessRules) -> Option<RequestedChange> {
    let removed = wanted.remove.iter().map(|id| format!("-{id}"));
    let added = wanted.add.iter().map(|rule| {
        let effect = if rule.denies { "deny" } else { "allow" };
        let (who, what, on) = (&rule.principals, &rule.actions, &rule.on);
        format!(
            "+{effect} {} {} {}",
            who.as_str(),
            what.as_str(),
            on.as_str()
        )
    });
    let detail = removed.chain(added).collect::<Vec<_>>().join("; ");
    (!wanted.dry_run).then(|| RequestedChange::new(action, "", detail))
}

#[cfg(test)]
mod tests {
    use quorate_protocol::AccessRuleText;
    use quorate_protocol::Blob;
    use quorate_protocol::Bounded;
    use quorate_protocol::Text;

    use super::*;

    fn request(op: Op, body: &impl Body) -> Request {
        Request {
            correlation: 0,
            deadline_ms: 0,
            op,
            body: Blob::new(body.to_bytes()).unwrap(),
        }
    }

    #[test]
    fn change_is_described_unless_it_is_a_dry_run() {
        let mut wanted = DeleteTopic {
            name: Text::clipped("orders"),
            dry_run: false,
        };
        let change = requested_change(&request(Op::DELETE_TOPIC, &wanted));
        assert_eq!(
            change,
            Some(RequestedChange::new("topic.delete", "orders", ""))
        );
        wanted.dry_run = true;
        assert_eq!(requested_change(&request(Op::DELETE_TOPIC, &wanted)), None);
        assert_eq!(requested_change(&request(Op::LIST_TOPICS, &wanted)), None);
    }

    #[test]
    fn access_change_names_its_rules() {
        let rule = AccessRuleText {
            id: 0,
            denies: true,
            principals: Text::clipped("client/*"),
            actions: Text::clipped("publish"),
            on: Text::clipped("orders"),
            note: Text::clipped(""),
        };
        let wanted = ChangeAccessRules {
            version: 0,
            remove: Bounded::clipped([1]),
            add: Bounded::clipped([rule]),
            dry_run: false,
        };
        let change = requested_change(&request(Op::CHANGE_ACCESS_RULES, &wanted));
        assert_eq!(change.unwrap().detail, "-1; +deny client/* publish orders");
    }
}
