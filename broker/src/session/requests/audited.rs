//! Describes requests for the cluster's history and the audit log.

use std::time::Duration;

use quorate_protocol::quantity::counted;
use quorate_protocol::{
    Access, ChangeAccessRules, ChangeBalancing, ClientRequest, ClusterChange, ClusterChangeKind,
    OpEffect, PartitionId, Start, StartPosition, Text, rpc,
};

use crate::audit::AuditedAction;
use crate::metadata::GATEWAY_TOKEN_ID_DIGITS;
use crate::session::requests::{groups, quotas};

/// Whether the audit log records a request even if it is allowed.
pub(super) fn is_audited(request: &ClientRequest) -> bool {
    is_change(request) || matches!(request, ClientRequest::DebugReport(..))
}

fn is_change(request: &ClientRequest) -> bool {
    let is_dry_run = match request {
        ClientRequest::CreateTopic(wanted, _) | ClientRequest::CreatePublisherTopic(wanted, _) => {
            wanted.dry_run
        }
        ClientRequest::CreateCopy(wanted, _) => wanted.topic.dry_run,
        ClientRequest::AlterTopic(wanted, _) => wanted.dry_run,
        ClientRequest::DeleteTopic(wanted, _) => wanted.dry_run,
        ClientRequest::DeleteRecords(wanted, _) => wanted.dry_run,
        ClientRequest::ChangeGroup(wanted, _) => wanted.dry_run,
        ClientRequest::DropParked(wanted, _) => wanted.dry_run,
        ClientRequest::ResetGroup(wanted, _) | ClientRequest::ReplayGroup(wanted, _) => {
            wanted.dry_run
        }
        ClientRequest::ClusterChange(wanted, _) => wanted.dry_run,
        ClientRequest::ChangeAccessRules(wanted, _) => wanted.dry_run,
        ClientRequest::TryAccessRules(wanted, _) => wanted.change.dry_run,
        ClientRequest::Revoke(wanted, _) => wanted.dry_run,
        _ => false,
    };
    request.spec().effect == OpEffect::Change && !is_dry_run
}

/// The action name from the table of operations, with details from the request's body.
pub(super) fn action(request: &ClientRequest, access: Access<'_>) -> AuditedAction {
    let mut action = AuditedAction::new(request.spec().audit_name, access);
    let AuditedAction { name, on, detail } = &mut action;
    match request {
        ClientRequest::CreateTopic(wanted, _) | ClientRequest::CreatePublisherTopic(wanted, _) => {
            let partitions = usize::try_from(wanted.partitions).unwrap_or(usize::MAX);
            *detail = counted(partitions, "partition");
        }
        ClientRequest::AlterTopic(wanted, _) => {
            let settings = wanted
                .changes
                .iter()
                .map(|(name, value)| format!("{name}={value}"));
            *detail = settings.collect::<Vec<_>>().join(" ");
        }
        ClientRequest::ClusterChange(wanted, _) => {
            *name = format!("cluster.{:?}", wanted.kind).to_ascii_lowercase();
            (*on, *detail) = cluster_change(wanted);
        }
        ClientRequest::DebugReport(wanted, _) => {
            *detail = format!("{:?}", wanted.part).to_ascii_lowercase()
        }
        ClientRequest::JoinAsBroker(wanted, _) => *detail = wanted.peer_address.to_string(),
        ClientRequest::ChangeAccessRules(wanted, _) => *detail = rules(wanted),
        ClientRequest::TryAccessRules(wanted, _) => *detail = rules(&wanted.change),
        ClientRequest::EndAccessTrial(wanted, _) if wanted.keep => "access.keep".clone_into(name),
        ClientRequest::Revoke(wanted, _) => {
            match (wanted.undo, wanted.ban) {
                (true, _) => "certificate.accept".clone_into(name),
                (false, true) => "certificate.ban".clone_into(name),
                (false, false) => {}
            }
            *on = wanted.principal.to_string();
            *detail = wanted.serial.to_string();
        }
        ClientRequest::ChangeQuota(wanted, _) => {
            if wanted.remove {
                "quota.remove".clone_into(name);
            }
            *on = wanted.principals.to_string();
            *detail = quotas::limits(wanted);
        }
        ClientRequest::ChangeBalancing(wanted, _) => describe_balancing(wanted, &mut action),
        ClientRequest::ChangeTopicQuota(wanted, _) => {
            quotas::describe_topic_quota(wanted, &mut action)
        }
        ClientRequest::DeleteProducerNames(wanted, _) => {
            *on = wanted.principal.to_string();
            *detail = wanted.pattern.to_string();
        }
        _ => {
            describe_group(request, &mut action);
            describe_token(request, &mut action);
        }
    }
    action
}

fn describe_group(request: &ClientRequest, action: &mut AuditedAction) {
    let AuditedAction { name, detail, .. } = action;
    match request {
        ClientRequest::ChangeGroup(wanted, _) => {
            *name = format!("group.{:?}", wanted.kind).to_ascii_lowercase();
        }
        ClientRequest::SurveyGroup(wanted, _) if wanted.for_change => {
            rpc::CHANGE_GROUP.spec.audit_name.clone_into(name);
        }
        ClientRequest::SetGroup(wanted, _) => {
            if wanted.create {
                "group.create".clone_into(name);
            }
            let settings = wanted
                .settings
                .iter()
                .map(|setting| format!("{}={}", setting.name, setting.value));
            *detail = settings.collect::<Vec<_>>().join(" ");
        }
        ClientRequest::DropParked(wanted, _) => {
            let offsets: Vec<_> = wanted.offsets.iter().map(ToString::to_string).collect();
            *detail = format!(
                "{}/{}@{}",
                wanted.at.topic,
                wanted.at.partition,
                offsets.join(",")
            );
        }
        ClientRequest::RetryJob(wanted, _)
        | ClientRequest::FinishJob(wanted, _)
        | ClientRequest::ParkJob(wanted, _) => *detail = groups::record_of(wanted),
        ClientRequest::ResetGroup(wanted, _) | ClientRequest::ReplayGroup(wanted, _) => {
            *detail = position(wanted.topic.as_str(), wanted.partition, wanted.start);
        }
        ClientRequest::PauseGroup(wanted, _) => {
            if let Some(time_ms) = wanted.time_ms {
                *detail = format!("for {:?}", Duration::from_millis(time_ms));
            }
        }
        ClientRequest::AddGroupTopic(wanted, _) => *detail = wanted.topic.to_string(),
        _ => {}
    }
}

/// Where a reset or a replay starts, such as `jobs/0 at offset:17`.
fn position(topic: &str, partition: Option<PartitionId>, start: StartPosition) -> String {
    let start = match Start::try_from(start) {
        Ok(Start::Earliest) => "earliest".to_owned(),
        Ok(Start::Latest) => "latest".to_owned(),
        Ok(Start::Offset(offset)) => format!("offset:{offset}"),
        Ok(Start::Time(micros)) => format!("time_us:{micros}"),
        Ok(Start::Last(records)) => format!("last:{records}"),
        _ => format!("{start:?}"),
    };
    let topic = if topic.is_empty() { "*" } else { topic };
    match partition {
        Some(partition) => format!("{topic}/{partition} at {start}"),
        None => format!("{topic} at {start}"),
    }
}

fn describe_balancing(wanted: &ChangeBalancing, action: &mut AuditedAction) {
    match wanted.paused {
        Some(true) => "balance.pause".clone_into(&mut action.name),
        Some(false) => "balance.resume".clone_into(&mut action.name),
        None => {}
    }
    let switch = |on| if on { "on" } else { "off" };
    let zones = |zones: &[Text<64>]| zones.iter().map(Text::as_str).collect::<Vec<_>>().join(",");
    let settings = [
        wanted.replicas.map(|on| format!("replicas={}", switch(on))),
        wanted.leaders.map(|on| format!("leaders={}", switch(on))),
        wanted
            .replace_after_ms
            .map(|ms| format!("replace_after={ms}ms")),
        wanted.settle_ms.map(|ms| format!("settle={ms}ms")),
        wanted.rate.map(|rate| format!("rate={rate}")),
        wanted
            .leader_zones
            .as_ref()
            .map(|all| format!("leader_zones={}", zones(all))),
    ];
    action.detail = settings.into_iter().flatten().collect::<Vec<_>>().join(" ");
}

fn describe_token(request: &ClientRequest, action: &mut AuditedAction) {
    let AuditedAction { name, on, detail } = action;
    match request {
        ClientRequest::CreateJoinToken(wanted, _) => *on = wanted.principal.to_string(),
        ClientRequest::WithdrawJoinToken(wanted, _) => *on = format!("join/{:016x}", wanted.id),
        ClientRequest::CreateGatewayToken(wanted, _) => {
            if wanted.login {
                "gateway.link".clone_into(name);
            }
            *on = wanted.principal.to_string();
            *detail = wanted
                .hash
                .as_str()
                .chars()
                .take(GATEWAY_TOKEN_ID_DIGITS)
                .collect();
        }
        ClientRequest::WithdrawGatewayToken(wanted, _) => *detail = wanted.id.to_string(),
        ClientRequest::RestoreRevocation(wanted, _) => {
            *on = wanted.principal.to_string();
            *detail = wanted.serial.to_string();
        }
        _ => {}
    }
}

/// The target of a change, and its details.
fn cluster_change(wanted: &ClusterChange) -> (String, String) {
    let broker = format!("broker/{}", wanted.broker);
    let to = match wanted.kind {
        ClusterChangeKind::FINALIZE | ClusterChangeKind::FENCE | ClusterChangeKind::LIFT_FENCE => {
            return (String::new(), String::new());
        }
        ClusterChangeKind::CANCEL_MOVE | ClusterChangeKind::UNPIN => {
            return (
                wanted.topic.to_string(),
                format!("partition {}", wanted.partition),
            );
        }
        ClusterChangeKind::TRANSFER => broker,
        ClusterChangeKind::MOVE | ClusterChangeKind::FORCED_MOVE => {
            let brokers: Vec<_> = wanted.replicas.iter().map(ToString::to_string).collect();
            format!("brokers {}", brokers.join(","))
        }
        _ => return (broker, wanted.address.to_string()),
    };
    (
        wanted.topic.to_string(),
        format!("partition {} to {to}", wanted.partition),
    )
}

fn rules(wanted: &ChangeAccessRules) -> String {
    let removed = wanted.remove.iter().map(|id| format!("-{id}"));
    let added = wanted.add.iter().map(|rule| {
        let effect = if rule.denies { "deny" } else { "allow" };
        format!("+{effect} {} {} {}", rule.principals, rule.actions, rule.on)
    });
    removed.chain(added).collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use quorate_protocol::{AccessRuleText, Bounded, DeleteTopic, ListTopics, Permission, Text};

    use super::*;

    #[test]
    fn change_is_audited_unless_it_is_a_dry_run() {
        let delete = |dry_run| {
            let name = Text::clipped("orders");
            ClientRequest::DeleteTopic(DeleteTopic { name, dry_run }, rpc::DELETE_TOPIC)
        };
        assert!(is_change(&delete(false)) && !is_change(&delete(true)));
        let list = ClientRequest::ListTopics(ListTopics { internal: false }, rpc::LIST_TOPICS);
        assert!(!is_change(&list));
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
        let request = ClientRequest::ChangeAccessRules(wanted, rpc::CHANGE_ACCESS_RULES);
        let action = action(&request, Access::to(Permission::ManageCluster));
        assert_eq!(action.name, "access.change");
        assert_eq!(action.detail, "-1; +deny client/* publish orders");
    }
}
