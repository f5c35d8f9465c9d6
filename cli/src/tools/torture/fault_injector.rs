//! Injects faults into brokers and the network, and undoes them.

use std::path::Path;

use rustix::process::Signal;

use crate::failure::Failure;
use crate::local;
use crate::local::BrokerProcess;
use crate::tools::torture::fault_plan::InjectedFault;
use crate::tools::torture::network::{Network, PacketFaults};

/// The brokers and the network between them.
#[derive(Debug)]
pub(super) struct FaultInjector {
    pub(super) brokers: Vec<BrokerProcess>,
    pub(super) network: Network,
}

impl FaultInjector {
    pub(super) async fn inject(&mut self, fault: &InjectedFault) -> Result<(), Failure> {
        match fault {
            InjectedFault::Kill(some) => self.kill(some).await?,
            InjectedFault::Pause(some) => self.signal(some, Signal::STOP),
            InjectedFault::Stop(one) => {
                for broker in self.some(&[*one]) {
                    broker.stop().await?;
                }
            }
            InjectedFault::Isolate(one) => self.cut(*one, true, true),
            InjectedFault::BlockInbound(one) => self.cut(*one, true, false),
            InjectedFault::BlockOutbound(one) => self.cut(*one, false, true),
            InjectedFault::Network(packet_faults) => self.network.packet_faults(*packet_faults),
        }
        Ok(())
    }

    pub(super) async fn undo(&mut self, fault: &InjectedFault) -> Result<(), Failure> {
        match fault {
            InjectedFault::Kill(some) => self.start(some).await?,
            InjectedFault::Pause(some) => self.signal(some, Signal::CONT),
            InjectedFault::Stop(one) => self.start(&[*one]).await?,
            InjectedFault::Isolate(_)
            | InjectedFault::BlockInbound(_)
            | InjectedFault::BlockOutbound(_) => self.network.reconnect(),
            InjectedFault::Network(_) => self.network.packet_faults(PacketFaults::default()),
        }
        Ok(())
    }

    /// Restarts one broker that does not run `program` with it, and returns its name. `None` if all
    /// brokers run it.
    pub(super) async fn change_program(
        &mut self,
        program: Option<&Path>,
    ) -> Result<Option<String>, Failure> {
        let mut brokers = self.brokers.iter_mut();
        let Some(broker) = brokers.find(|broker| broker.program() != program) else {
            return Ok(None);
        };
        broker.stop().await?;
        broker.set_program(program);
        broker.start().await?;
        Ok(Some(broker.name()))
    }

    /// Fails if a broker has crashed: no injected fault may cause that.
    pub(super) fn check(&mut self) -> Result<(), Failure> {
        if let Some(failure) = self.network.broken() {
            return Err(failure);
        }
        for broker in &mut self.brokers {
            if !broker.is_running() {
                let what = format!("{} exited unexpectedly", broker.name());
                return Err(broker.failed(&what));
            }
        }
        Ok(())
    }

    fn some<'a>(&'a mut self, ids: &'a [u16]) -> impl Iterator<Item = &'a mut BrokerProcess> {
        let brokers = self.brokers.iter_mut();
        brokers.filter(|broker| ids.contains(&broker.id()))
    }

    /// Starts brokers at the same time, because none becomes ready without a majority.
    pub(super) async fn start(&mut self, ids: &[u16]) -> Result<(), Failure> {
        self.launch(ids)?;
        self.ready(ids).await
    }

    /// Starts the processes of those of these brokers that have none.
    pub(super) fn launch(&mut self, ids: &[u16]) -> Result<(), Failure> {
        let mut down = self.some(ids).filter(|broker| broker.pid().is_none());
        down.try_for_each(BrokerProcess::launch)
    }

    /// Waits until launched brokers are ready.
    pub(super) async fn ready(&mut self, ids: &[u16]) -> Result<(), Failure> {
        for broker in self.some(ids) {
            broker.ready().await?;
        }
        Ok(())
    }

    pub(super) async fn kill(&mut self, ids: &[u16]) -> Result<(), Failure> {
        for broker in self.some(ids) {
            broker.kill().await?;
        }
        Ok(())
    }

    /// Suspends brokers at the same time, and waits until none of their threads runs. Fails if one
    /// has crashed.
    pub(super) async fn freeze(&mut self, ids: &[u16]) -> Result<(), Failure> {
        self.signal(ids, Signal::STOP);
        for broker in self.some(ids) {
            broker.suspended().await?;
        }
        Ok(())
    }

    fn signal(&mut self, ids: &[u16], signal: Signal) {
        for pid in self.some(ids).filter_map(|broker| broker.pid()) {
            local::signal(pid, signal);
        }
    }

    /// Blocks packets from the others to this broker (`inbound`), or from it to the others
    /// (`outbound`).
    fn cut(&self, one: u16, inbound: bool, outbound: bool) {
        for other in self
            .brokers
            .iter()
            .map(BrokerProcess::id)
            .filter(|id| *id != one)
        {
            if inbound {
                self.network.cut(other, one);
            }
            if outbound {
                self.network.cut(one, other);
            }
        }
    }
}
