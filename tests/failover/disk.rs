//! A broker whose flush fails exits, and the others go on without a loss.

use quorate_tests::{ClusterPlan, SyncFault, Traffic, could_not_run};

/// `EX_IOERR`: the storage has failed.
const STORAGE_FAILED: Option<i32> = Some(74);
const RECEIPTS: usize = 200;

#[quorate_tests::test]
async fn acked_records_survive_a_failed_flush_on_one_of_three_brokers() {
    let plan = ClusterPlan::of(3);
    let fault = match SyncFault::prepare(plan.dir()) {
        Ok(fault) => fault,
        Err(why) => return could_not_run("a failed flush on one of three brokers", &why),
    };
    let mut brokers = fault.install_on(plan, 1).start().await;
    let traffic = Traffic::start(&brokers).await;
    traffic.progress(RECEIPTS).await;

    fault.activate();
    assert_eq!(brokers.wait_for_exit(1).await, STORAGE_FAILED);
    traffic.progress(RECEIPTS).await;
    fault.deactivate();
    brokers.restart(1).await;

    let verdict = traffic.check(&mut brokers, "a failed flush").await;
    assert_eq!(verdict.not_applied + verdict.unknown, 0, "{verdict}");
}
