//! The futures of released `async` functions are `Send`, so that applications can spawn them.
//!
//! The listings in `xtask/api` hold the rest of the API; rustdoc does not report this property.
//! The closures are compiled and never called.

use quorate::admin::{Admin, Revoke};
use quorate::copy::{Copies, CopyWriter, StoredPartition};
use quorate::{
    Client, Delivery, Events, Group, GroupRecord, PartitionNotices, Producer, ReadStream, Spool,
    SpoolMessages, Subscription, Table, TopicsSubscription,
};

fn is_send(_future: impl Future + Send) {}

fn any<T>() -> T {
    unreachable!("only the types of the calls are checked")
}

#[quorate_tests::test]
fn futures_of_admin_are_send() {
    let _calls = || {
        is_send(Admin::access_rules(any()));
        is_send(Admin::access_trial(any()));
        is_send(Admin::actual_dedup_window(any(), any()));
        is_send(Admin::balance(any()));
        is_send(Admin::balance_dry_run(any()));
        is_send(Admin::check_broker_start(any(), any()));
        is_send(Admin::cluster(any()));
        is_send(Admin::check_group_deletion(any(), any()));
        is_send(Admin::cluster_partitions(any()));
        is_send(Admin::cluster_status(any()));
        is_send(Admin::cluster_status_at(any(), any()));
        is_send(Admin::copy_of(any(), any()));
        is_send(Admin::create_gateway_token(
            any(),
            any(),
            any(),
            any(),
            any(),
        ));
        is_send(Admin::dead_letter_topic(any(), any()));
        is_send(Admin::debug_report(any(), any(), any()));
        is_send(Admin::delete_group(any(), any()));
        is_send(Admin::delete_producer_names(any(), any(), any()));
        is_send(Admin::effects_of_finish(any(), any(), any()));
        is_send(Admin::effects_of_record_deletion(any(), any(), any()));
        is_send(Admin::end_access_trial(any(), any()));
        is_send(Admin::finish_job(any(), any(), any()));
        is_send(Admin::gateway_tokens(any(), any()));
        is_send(Admin::group(any(), any()));
        is_send(Admin::groups(any()));
        is_send(Admin::clients(any(), any()));
        is_send(Admin::history(any(), any()));
        is_send(Admin::jobs(any(), any(), any()));
        is_send(Admin::join(any(), any()));
        is_send(Admin::join_as_broker(any(), any()));
        is_send(Admin::join_tokens(any()));
        is_send(Admin::partial_group(any(), any()));
        is_send(Admin::partial_groups(any()));
        is_send(Admin::pause_group(any(), any(), any()));
        is_send(Admin::producer_names(any(), any(), any()));
        is_send(Admin::quotas(any()));
        is_send(Admin::redrive_group(any(), any(), any()));
        is_send(Admin::remove_quota(any(), any()));
        is_send(Admin::request(any(), any(), any()));
        is_send(Admin::resume_group(any(), any()));
        is_send(Admin::retry_job(any(), any(), any()));
        is_send(Admin::revocations(any()));
        is_send(Admin::test_access(any(), any(), any(), any()));
        is_send(Admin::topic(any(), any()));
        is_send(Admin::topics(any()));
        is_send(Admin::used_access(any()));
        is_send(Admin::withdraw_gateway_token(any(), any()));
        is_send(Admin::withdraw_join_token(any(), any()));
    };
}

#[quorate_tests::test]
fn futures_of_clients_are_send() {
    let _calls = || {
        is_send(Client::close(any(), any()));
        is_send(Client::connect(any()));
        is_send(Client::from_env());
        is_send(Client::ping(any()));
        is_send(Delivery::or_message(any(), any()));
        is_send(Events::next(any()));
        is_send(Group::close(any()));
        is_send(Group::close_checked(any(), any()));
        is_send(Group::for_each(any(), 1, async {}, |_| async {}));
        is_send(Group::leave(any()));
        is_send(Group::next(any()));
        is_send(Group::next_independent(any()));
        is_send(Group::process(any(), 1, async {}, |_| async {
            std::io::Result::Ok(())
        }));
        is_send(Group::run(any(), 1, async {}, |_| async {
            Ok::<(), String>(())
        }));
        is_send(GroupRecord::ack_wait(any()));
        is_send(PartitionNotices::next(any()));
        is_send(Producer::close(any()));
        is_send(Producer::close_within(any(), any()));
        is_send(Producer::send_atomic(any(), Vec::new()));
        is_send(Producer::publish_atomic(any(), Vec::new()));
        is_send(Producer::flush(any()));
        is_send(Producer::reserve(any(), any()));
        is_send(Producer::send(any(), ""));
        is_send(Producer::send_all(any(), futures_util::stream::iter([""])));
        is_send(Producer::send_ref(any(), any(), any()));
        is_send(ReadStream::next(any()));
        is_send(Revoke::report(any()));
        is_send(Spool::close(any()));
        is_send(Spool::drain(any(), any()));
        is_send(Spool::send(any(), ""));
        is_send(Spool::send_all(any(), [""]));
        is_send(Spool::status(any()));
        is_send(SpoolMessages::send(any()));
        is_send(Subscription::next(any()));
        is_send(Subscription::next_batch(any(), any()));
        is_send(Subscription::seek(any(), any()));
        is_send(Subscription::visit_batch(any(), any(), |_| ()));
        is_send(Table::changed(any()));
        is_send(TopicsSubscription::next(any()));
        is_send(TopicsSubscription::next_batch(any(), any()));
        is_send(TopicsSubscription::visit_batch(any(), any(), |_| ()));
        is_send(quorate_test::Cluster::client(any()));
        is_send(quorate_test::Cluster::kill(any(), any()));
        is_send(quorate_test::Cluster::restart(any(), any()));
        is_send(quorate_test::Cluster::start(any()));
        is_send(quorate_test::Cluster::stop(any(), any()));
    };
}

#[quorate_tests::test]
fn futures_of_copies_are_send() {
    let _calls = || {
        is_send(Copies::create(any(), any(), any()));
        is_send(Copies::groups(any()));
        is_send(Copies::list(any()));
        is_send(Copies::promote(any(), any(), any()));
        is_send(Copies::restore_group(any(), any(), any()));
        is_send(Copies::restore_revocation(
            any(),
            any(),
            any(),
            any(),
            any(),
        ));
        is_send(Copies::topics(any()));
        is_send(CopyWriter::append(any(), any()));
        is_send(CopyWriter::append_page(any(), any(), any()));
        is_send(CopyWriter::delete_below(any(), any()));
        is_send(CopyWriter::flush(any()));
        is_send(CopyWriter::set_position(any(), any(), any()));
        is_send(CopyWriter::skip_to(any(), any()));
        is_send(StoredPartition::read(any(), any(), any(), any()));
        is_send(StoredPartition::state(any()));
        is_send(StoredPartition::state_with_positions(any()));
        is_send(StoredPartition::writer(any()));
    };
}
