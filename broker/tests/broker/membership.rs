//! The certificate of a broker has rights on the client port only while its holder is a member.

use std::time::Duration;

use quorate_broker::InitMode;
use quorate_certs::{Issued, Role};
use quorate_protocol::{BrokerId, ErrorCode};
use quorate_tests::{RunningBroker, client_builder, eventually};

use crate::client::Client;
use crate::world::{Site, tls_of};

const DAY: Duration = Duration::from_secs(24 * 3_600);

#[quorate_tests::test]
async fn replaced_broker_loses_its_rights_for_good() {
    let mut brokers = Site::of(3);
    let mut runs = brokers.start_cluster(3).await;
    let first = runs[0].client.to_string();
    // The text of the refusal, or an empty one.
    let answer_is = async |files: &Issued, wanted: &str| {
        eventually(&format!("the answer `{wanted}`"), async || {
            let client = client_builder(files, &first).connect_timeout(Duration::from_secs(1));
            match client.await {
                Ok(_) => wanted.is_empty().then_some(()),
                Err(error) => {
                    (!wanted.is_empty() && error.to_string().contains(wanted)).then_some(())
                }
            }
        })
        .await;
    };
    let old = brokers.certificate_of(3);
    answer_is(&old, "").await;
    let stranger = brokers.files.issue(Role::Broker, "stranger", |_| ());
    answer_is(&stranger.unwrap(), "is not a member").await;
    let mut as_broker = brokers.files.certificates.clone();
    as_broker.admin = old.clone();
    let open = Client::connect(tls_of(&as_broker), runs[0].client).await;

    runs.pop().unwrap().kill();
    let admin = brokers.application(&runs).await.admin();
    eventually("the replacement", async || {
        admin.replace_broker(BrokerId::new(3)).await.ok()
    })
    .await;
    let (code, text) = open.raw.closed().await;
    assert_eq!(code, ErrorCode::IDENTITY_REJECTED, "{text}");
    answer_is(&old, "is not a member").await;

    std::fs::remove_dir_all(brokers.files.data_dir(3)).unwrap();
    brokers.replace_certificate(3, DAY);
    runs.push(brokers.begin(3, InitMode::Replace, &[1, 2, 3]));
    runs[2].ready().await.unwrap();
    answer_is(&brokers.certificate_of(3), "").await;
    answer_is(&old, "with the key of this certificate").await;
    runs.into_iter().for_each(RunningBroker::kill);
}
