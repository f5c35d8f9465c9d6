//! Tests of a complete broker over loopback connections, frame by frame.
#![expect(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a failing test should stop where it fails"
)]

mod access;
mod ack_levels;
mod admin;
mod bootstrap;
mod certificates;
mod client;
mod client_clocks;
mod clocks;
mod cluster;
mod copies;
mod credit;
mod data_dir;
mod dead_letter;
mod deleted_files;
mod dialling;
mod failing_jobs;
mod faults;
mod filter;
mod greeting;
mod group_admin;
mod group_answers;
mod group_defaults;
mod group_limits;
mod group_moves;
mod group_owners;
mod group_settings;
mod groups;
mod growth;
mod job_rules;
mod job_topic;
mod jobs;
mod joining;
mod journal;
mod key_order;
mod key_partitions;
mod kill;
mod leaders;
mod levels;
mod lifecycle;
mod membership;
mod memory;
mod monitor;
mod narrow_link;
mod notices;
mod produce;
mod publishers;
mod quotas;
mod read;
mod release;
mod renewal;
mod restart;
mod retries;
mod revocation;
mod ring;
mod sdk;
mod spool;
mod start_reads;
mod starting;
mod stopped_tasks;
mod subscribe;
mod tagged_fields;
mod teams;
mod threads;
mod topic_changes;
mod topic_copies;
mod topic_quotas;
mod topics;
mod trace;
mod wake_ups;
mod work_queue;
mod world;
