//! A broker with real certificates and a real data directory, and clients for it.

use std::net::SocketAddr;
use std::ops::Deref;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::Thread;
use std::time::Duration;

use quorate::Client;
use quorate_broker::Broker;
use quorate_certs::{Initialised, Issued, Role};
use quorate_tests::InProcess;
use tokio::runtime::{Builder, Runtime};

/// Certificates, settings and a data directory, which several brokers can use one after the other.
#[derive(Clone)]
pub(crate) struct BrokerFiles(InProcess);

impl Deref for BrokerFiles {
    type Target = InProcess;

    fn deref(&self) -> &InProcess {
        &self.0
    }
}

impl BrokerFiles {
    pub(crate) fn new() -> Self {
        Self::named("test")
    }

    pub(crate) fn named(cluster: &str) -> Self {
        Self(InProcess::single(cluster)).with_setting("limits.auto_create_partitions", "1")
    }

    pub(crate) fn with_setting(&self, key: &str, value: &str) -> Self {
        Self(self.0.with_setting(key, value))
    }

    pub(crate) fn with_fixed_address(&self) -> Self {
        Self(self.0.with_fixed_address())
    }

    pub(crate) fn dir(&self) -> &Path {
        self.files.dir.path()
    }

    pub(crate) fn certificates(&self) -> &Initialised {
        &self.files.certificates
    }

    /// Issues a certificate for a client. The clock of the CA is ahead by this much.
    pub(crate) fn issue(&self, name: &str, ahead: Duration) -> Issued {
        let issued = self
            .files
            .issue(Role::Client, name, |request| request.now += ahead);
        issued.unwrap()
    }

    pub(crate) async fn client(&self, address: SocketAddr) -> Client {
        self.builder(address).await.unwrap()
    }
}

/// Starts a broker and connects a client.
pub(crate) async fn broker_and_client(files: BrokerFiles) -> (TestBroker, Client) {
    let broker = files.start().await;
    let client = files.client(broker.client_address()).await;
    (
        TestBroker {
            broker,
            _files: files,
        },
        client,
    )
}

/// A broker with the files that it needs.
pub(crate) struct TestBroker {
    pub(crate) broker: Broker,
    _files: BrokerFiles,
}

/// Publishes each number as a message.
pub(crate) async fn publish(client: &Client, topic: &str, numbers: std::ops::Range<u32>) {
    let producer = client.producer(topic).await.unwrap();
    for n in numbers {
        producer.send(n.to_string()).await.unwrap().detach();
    }
    producer.flush().await.unwrap();
}

pub(crate) fn new_runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

struct ParkedThread(Thread);

impl Wake for ParkedThread {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// An executor without timers and sockets.
pub(crate) fn block_on<F: IntoFuture>(call: F) -> F::Output {
    let waker = Waker::from(Arc::new(ParkedThread(std::thread::current())));
    let mut context = Context::from_waker(&waker);
    let mut call = pin!(call.into_future());
    loop {
        if let Poll::Ready(result) = call.as_mut().poll(&mut context) {
            return result;
        }
        std::thread::park();
    }
}
