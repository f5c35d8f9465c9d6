//! `--zone` of `quorate cluster drain` and `undrain`: one request for each broker of the zone.

use quorate::ErrorCode;
use quorate::admin::{Admin, BrokerState, BrokerStatus};

use crate::commands::cluster::drain_wait::until_nothing_is_led;
use crate::failure::{Exit, Failure};

/// Drains or undrains the brokers of a zone. Returns whether that changes anything, and a
/// description.
pub(super) async fn change(
    admin: &Admin,
    zone: &str,
    drains: bool,
    dry_run: bool,
) -> Result<(bool, String), Failure> {
    let status = admin.cluster_status().await?;
    let is_inside = |broker: &&BrokerStatus| broker.zone.as_deref() == Some(zone);
    let (inside, outside): (Vec<_>, Vec<_>) = status.brokers.iter().partition(is_inside);
    if inside.is_empty() {
        let known: Vec<_> = status
            .zones
            .iter()
            .filter_map(|zone| zone.name.as_deref())
            .collect();
        let help = if known.is_empty() {
            "no broker has a zone: set node.zone".to_owned()
        } else {
            format!("the cluster has the zones {}", known.join(", "))
        };
        return Err(Failure::usage(format!("no broker is in zone {zone}")).with_help(help));
    }
    if drains && !outside.iter().any(|broker| broker.state == BrokerState::Up) {
        let message = format!("zone {zone} cannot be drained: no broker outside it may lead");
        return Err(
            Failure::new(ErrorCode::PRECONDITION_FAILED, Exit::Failed, message)
                .with_help("start or undrain the brokers of another zone first"),
        );
    }
    let mut changed: Vec<&str> = Vec::new();
    for broker in &inside {
        let request = if drains {
            admin.drain_broker(broker.id)
        } else {
            admin.undrain_broker(broker.id)
        };
        match if dry_run { request.dry_run() } else { request }.await {
            Ok(done) => changed.extend(done.changed.then_some(broker.name.as_str())),
            Err(error) if changed.is_empty() || dry_run => return Err(error.into()),
            Err(error) => {
                let help = format!(
                    "it is done for {} only: repeat the command for the others",
                    changed.join(", ")
                );
                return Err(Failure::from(error).with_help(help));
            }
        }
    }
    if drains && !dry_run {
        let drained: Vec<_> = inside.iter().map(|broker| broker.id).collect();
        until_nothing_is_led(admin, &drained, &format!("zone {zone}")).await?;
    }
    let names = changed.join(", ");
    Ok(match (changed.is_empty(), drains) {
        (true, _) => (false, String::new()),
        (false, true) if dry_run => (
            true,
            format!(
                "zone {zone} ({names}) transfers the leaderships that another zone can take, and gets no new ones"
            ),
        ),
        (false, true) => (
            true,
            format!("zone {zone} ({names}) leads nothing and gets no new leaderships"),
        ),
        (false, false) => (true, format!("zone {zone} ({names}) may lead again")),
    })
}
