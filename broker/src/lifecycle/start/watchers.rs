//! Starts the tasks that watch a running broker: its certificates, clocks, tables and resources.

use std::sync::Arc;

use crate::certificates::files::CertificateFiles;
use crate::certificates::issuers::trusted_issuers;
use crate::certificates::rule_files::watch_rules;
use crate::certificates::validity::CertificateWatch;
use crate::lifecycle::start::Startup;
use crate::metadata::Metadata;
use crate::metrics::Task;
use crate::monitor::clock_skew::ClockWatch;
use crate::monitor::disk::DiskWatch;
use crate::monitor::disk_faults::DiskFaults;
use crate::monitor::failures::{watch_audit_log, watch_failed_tasks};
use crate::monitor::memory::watch_memory;
use crate::monitor::open_files::watch_open_files;
use crate::monitor::thread_load::watch_thread_load;
use crate::peers::Peers;
use crate::session::Service;

impl Startup {
    /// Starts the tasks that validate, renew and reload the certificate.
    pub(super) fn watch_certificates(&self, files: CertificateFiles) {
        let clock = Arc::clone(&self.clock);
        let status = Arc::clone(&self.local_status);
        let tls = Arc::clone(&self.tls);
        let metrics = Arc::clone(&self.metrics);
        let certificate =
            CertificateWatch::new(tls, clock, status, Arc::clone(&self.own_state), metrics);
        self.start_task(
            Task::background("certificate"),
            certificate.run(self.stop.clone()),
        );
        self.start_until_stopped(
            Task::essential("trusted CAs"),
            Arc::clone(&self.tls).follow_trust(self.clock()),
        );

        let reload = Arc::clone(&self.reload);
        let renewal = files.renewal(self.clock(), &reload, self.environment.random_u64());
        self.start_until_stopped(
            Task::background("certificate renewal"),
            renewal.run(Arc::clone(&self.device)),
        );
        self.start_until_stopped(
            Task::background("identity rules"),
            watch_rules(
                Arc::clone(&self.tls),
                Arc::clone(&self.own_state),
                Arc::clone(&self.device),
            ),
        );

        let status = Arc::clone(&self.local_status);
        let own_state = Arc::clone(&self.own_state);
        let threads = Arc::clone(&self.device);
        self.start_until_stopped(
            Task::background("certificate files"),
            files.watch(status, own_state, self.clock(), reload, threads),
        );
    }

    pub(super) fn watch_clocks(&self, peers: &Peers) {
        let clocks = ClockWatch::new(self.config.node.id, Arc::clone(&self.clock), peers.clone());
        self.start_task(Task::essential("clocks"), clocks.run(self.stop.clone()));
    }

    /// Starts the tasks that keep the tables of the metadata from filling up unnoticed.
    pub(super) fn watch_tables(&self, metadata: &Metadata) {
        let tls = Arc::clone(&self.tls);
        let gateway = self.config.gateway.as_ref();
        let has_tokens_file = gateway.is_some_and(|gateway| gateway.tokens_file.is_some());
        let trusted = move || trusted_issuers(&tls, has_tokens_file);
        self.start_until_stopped(
            Task::background("expiry of revocations"),
            metadata.clone().expire_revocations(trusted),
        );
        self.start_until_stopped(
            Task::background("tables of the metadata"),
            metadata.clone().watch_tables(Arc::clone(&self.metrics)),
        );
    }

    pub(super) fn watch_tasks(&self) {
        let alarm = watch_failed_tasks(Arc::clone(&self.metrics), Arc::clone(&self.own_state));
        self.start_until_stopped(Task::essential("alarm for failed tasks"), alarm);
    }

    pub(super) fn watch_descriptors(&self) {
        if let Some(account) = self.device.open_files() {
            self.start_until_stopped(
                Task::background("open files"),
                watch_open_files(account, Arc::clone(&self.own_state)),
            );
        }
    }

    /// Starts the tasks that adapt the sessions to the cluster and to the machine.
    pub(super) fn watch_service(&self, service: &Arc<Service>) {
        self.start_until_stopped(
            Task::essential("contact with the cluster"),
            Arc::clone(service).watch_contact(),
        );
        self.start_until_stopped(
            Task::background("quotas"),
            Arc::clone(service).follow_quotas(),
        );
        self.start_until_stopped(
            Task::background("delays"),
            Arc::clone(service).follow_delays(),
        );
        if let Some(log) = self.environment.audit.clone() {
            let status = Arc::clone(&self.local_status);
            let stop = self.stop.clone();
            self.start_task(
                Task::background("audit log"),
                watch_audit_log(log, status, stop),
            );
        }
        self.start_until_stopped(
            Task::essential("leaders"),
            Arc::clone(service).follow_leaders(),
        );

        self.watch_own_thread();
        self.start_until_stopped(
            Task::background("memory"),
            watch_memory(service.clone(), self.own_state.clone()),
        );

        let dir = self.data.root().to_owned();
        let local_status = Arc::clone(&self.local_status);
        let metrics = Arc::clone(&self.metrics);
        let config = &self.config.storage;
        let disk = DiskWatch::new(config, self.disk.clone(), dir, local_status, metrics);
        self.start_task(
            Task::background("disk space"),
            disk.run(Arc::clone(service), self.stop.clone()),
        );
    }

    fn watch_own_thread(&self) {
        self.start_until_stopped(
            Task::background("thread load"),
            watch_thread_load(
                Arc::clone(&self.environment.clock),
                Arc::clone(&self.local_status),
                Arc::clone(&self.metrics),
            ),
        );
    }

    pub(super) fn disk_faults(&self, metadata: &Metadata) -> DiskFaults {
        DiskFaults {
            deleted_files: self.disk.deleted_files(),
            failed_probes: [0; 2],
            device: Arc::clone(&self.device),
            health: Arc::clone(&self.disk.health),
            data_dir: self.data.root().to_owned(),
            registry: metadata.registry().clone(),
            own_state: Arc::clone(&self.own_state),
            metrics: Arc::clone(&self.metrics),
        }
    }
}
