//! The alarm for partitions that leave too little memory to clients. Their memory is only counted,
//! so no refusal would announce it.

use quorate_net::memory::{MemoryAccount, Purpose};

/// The text of the alarm, if the partitions take more than half of the account. Topics in memory do
/// not count: they have a limit, and it is normal that they reach it.
pub(super) fn stored_alarm(account: &MemoryAccount) -> Option<String> {
    let total = account.total();
    (account.used(Purpose::Partitions) > total / 2).then(|| {
        format!(
            "partitions, with their indexes, producers and spools, take more than half of an account of {} MiB: give the broker more memory, add brokers, or delete topics",
            total >> 20,
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alarm_begins_above_half_of_the_account() {
        let account = MemoryAccount::new(1_000);
        let _topics = account.charge(Purpose::MemoryTopics, 750);
        let mut partitions = account.charge(Purpose::Partitions, 500);
        assert_eq!(stored_alarm(&account), None);

        partitions.resize(501);
        assert!(stored_alarm(&account).is_some());
    }
}
