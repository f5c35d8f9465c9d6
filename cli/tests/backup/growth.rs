//! A restore and a mirror keep the order of keys in a topic that has got more partitions.

use quorate::{End, Start};

use crate::estate::Estate;

const KEYS: u8 = 8;

#[quorate_tests::test]
async fn restore_and_mirror_keep_the_order_of_keys() {
    let estate = Estate::new();
    let (prod, standby) = (estate.cluster().await, estate.cluster().await);
    let mirror = format!("mirror --from {} --to {} --once", prod.name, standby.name);
    estate.must(&prod, &["topic create orders"]).await;

    // The older partitions have more batches, so reading in turn would overtake them.
    let mut published = Vec::new();
    for (partitions, turns) in [(1, 6), (2, 3), (3, 1)] {
        let change = format!("topic set orders --partitions {partitions}");
        estate.must(&prod, &[&change]).await;
        for _ in 0..turns {
            let value = published.len().to_string();
            for key in 0..KEYS {
                let message = prod.client.publish("orders", value.clone());
                message.key(vec![key]).await.unwrap();
            }
            published.push(value);
        }
        estate.must(&prod, &["backup create b"]).await;
        estate.run(&mirror).await.says(0, "");
    }
    let restored = estate.cluster().await;
    estate.must(&restored, &["backup restore b"]).await;

    for cluster in [&restored, &standby] {
        let subscribe = cluster.client.subscribe("orders").from(Start::Earliest);
        let mut subscription = subscribe.until(End::Tail).await.unwrap();
        let mut values = vec![Vec::new(); KEYS.into()];
        while let Some(record) = subscription.next().await {
            let record = record.unwrap();
            let key = usize::from(record.key.as_ref().unwrap()[0]);
            values[key].push(record.text().unwrap().to_owned());
        }
        assert_eq!(values, vec![published.clone(); KEYS.into()]);
    }
}
