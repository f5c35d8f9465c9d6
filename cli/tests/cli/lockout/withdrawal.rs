//! Withdraws credentials in each way.

use std::fs;

use quorate_tests::eventually;
use rcgen::SerialNumber;

use crate::company_ca::{CompanyCa, DAY};
use crate::lockout::cells::{Credential, Source, Way};
use crate::lockout::holder::Holder;
use crate::lockout::http;
use crate::lockout::site::{LISTS_DUE, Site, TOPIC, insist};
use crate::process::read;

/// Withdraws the credentials of these holders, and returns when the guard has the change or can
/// read it. `foreign` has issued their foreign certificates.
pub(super) async fn withdraw(site: &Site, way: Way, holders: &[Holder], foreign: &CompanyCa) {
    let files = &site.files;
    match way {
        Way::IdentityRule => {
            files.configure(&["mapped"]);
            site.reload().await;
        }
        Way::RemoveKey => files.trust_keys(&[&files.keys.kept, &files.keys.unmapped]),
        Way::RemoveCa => files.trust_cas(&["kept"]),
        Way::List => add_lists(site, &lists(site, holders, foreign)),
        Way::ListCa => add_lists(site, &files.roots.kept.list(&[&foreign.serial], LISTS_DUE)),
        _ => {
            for holder in holders {
                withdraw_one(site, way, holder).await;
            }
        }
    }
    http::wait_until_current(site).await;
}

async fn withdraw_one(site: &Site, way: Way, holder: &Holder) {
    let (admin, principal) = (site.admin(), holder.principal());
    match way {
        // The lease has ended when another worker gets the job.
        Way::Expiry if holder.row.0 == Credential::Receipt => {
            drop(holder.take_job(site, DAY).await)
        }
        Way::Expiry | Way::IntermediateExpiry | Way::AnchorExpiry => {}
        Way::Revoke => drop(admin.revoke(&principal).await.unwrap()),
        Way::Ban => drop(admin.revoke(&principal).ban().await.unwrap()),
        Way::RevokeSerial => drop(
            admin
                .revoke(&principal)
                .serial(&holder.serial())
                .await
                .unwrap(),
        ),
        Way::RevokeAuthor => {
            let author = format!("admin/{}", holder.author());
            admin.revoke(&author).await.unwrap();
        }
        Way::Withdraw => match holder.join_token {
            Some(id) => drop(admin.withdraw_join_token(id).await.unwrap()),
            None => {
                for token in admin.gateway_tokens(&principal).await.unwrap() {
                    admin.withdraw_gateway_token(&token.id).await.unwrap();
                }
            }
        },
        Way::Logout => holder.log_out(site).await,
        Way::Settle => {
            let settle = site.client.settle(&holder.name());
            let settled = settle.ack(holder.receipt.parse().unwrap()).await.unwrap();
            assert_eq!(settled.settled, 1);
        }
        Way::AccessRule => {
            let denied = admin.change_access().deny(&principal, "all", TOPIC);
            denied.await.unwrap();
        }
        Way::RemoveBroker => {
            insist("the removal", async || {
                admin.remove_broker(holder.broker()).await
            })
            .await;
            eventually("the removal", async || {
                let members = admin.cluster_status().await.ok()?.brokers;
                let is_gone = members.iter().all(|member| member.id != holder.broker());
                is_gone.then_some(())
            })
            .await;
        }
        Way::ReplaceBroker => {
            insist("the replacement", async || {
                admin.replace_broker(holder.broker()).await
            })
            .await;
            holder.start_successor(site).await;
        }
        Way::RemoveFromFile => remove_from_files(site, &principal),
        Way::IdentityRule | Way::RemoveKey | Way::RemoveCa | Way::List | Way::ListCa => {
            unreachable!("one change withdraws all holders")
        }
    }
}

fn remove_from_files(site: &Site, principal: &str) {
    let home = &site.files.home;
    let tokens = read(&home.path("tokens"));
    let lines = tokens.split_inclusive('\n');
    let kept: String = lines.filter(|line| !line.contains(principal)).collect();
    site.files.write("tokens", &kept);
    for link in fs::read_dir(home.path("links")).unwrap() {
        let link = link.unwrap().path();
        if read(&link).contains(principal) {
            fs::remove_file(link).unwrap();
        }
    }
}

/// The lists of both own CAs and of the foreign one, with the certificates of these holders.
fn lists(site: &Site, holders: &[Holder], foreign: &CompanyCa) -> String {
    let list = |ca: &CompanyCa, has_issued: &dyn Fn(&Holder) -> bool| {
        let listed = holders.iter().filter(|holder| has_issued(holder));
        let serials: Vec<_> = listed.map(serial_number).collect();
        ca.list(&serials.iter().collect::<Vec<_>>(), LISTS_DUE)
    };
    let own = |name: &str| CompanyCa::load(&site.files.own.kept.dir.join(name));
    let is_peer = |holder: &Holder| holder.row == (Credential::Broker, Source::Cluster);
    let is_foreign = |holder: &Holder| holder.row.1 == Source::Outside;
    let is_client = |holder: &Holder| !is_peer(holder) && !is_foreign(holder);
    list(&own("peer-ca"), &is_peer)
        + &list(&own("client-ca"), &is_client)
        + &list(foreign, &is_foreign)
}

fn serial_number(holder: &Holder) -> SerialNumber {
    let digits = holder.serial();
    let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
    SerialNumber::from((0..digits.len()).step_by(2).map(byte).collect::<Vec<_>>())
}

fn add_lists(site: &Site, lists: &str) {
    let earlier = read(&site.files.home.path("crl.pem"));
    site.files.write("crl.pem", &(earlier + lists));
}
