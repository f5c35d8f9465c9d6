//! What a session takes from the account of memory: its bookkeeping, replies, and pages.

use std::time::Duration;

use bytes::Bytes;
use quorate_net::memory::{Holder, MemoryPermit, PendingPermit, Purpose};
use quorate_protocol::{ErrorCode, TaggedReply};

use crate::auth::{Principal, Role};
use crate::quotas::Direction;
use crate::session::connection::Session;
use crate::session::service::Service;
use crate::session::stream::{Refusal, Stream, StreamError};

/// The bookkeeping of a connection with its control stream, including that of QUIC and TLS.
const CONNECTION_BYTES: u64 = 56 * 1024;
/// The same of each further stream.
const STREAM_BYTES: u64 = 7 * 1024;
/// The task of a request.
const REQUEST_BYTES: u64 = 1024;
/// A new connection must leave the account divided by this to the streams of the others.
const STREAMS_PART: u64 = 16;
/// When a client may try again if there was no memory.
const RETRY_MS: u32 = 1_000;

/// While readers wait for memory, a connection is closed if it has more pages than this, and
/// receives less than [`RECEIVED_BYTES_MIN`] in [`RECEIVED_WITHIN`].
const UNREAD_BYTES_MAX: u64 = 128 * 1024;
const RECEIVED_BYTES_MIN: u64 = 16 * 1024;
const RECEIVED_WITHIN: Duration = Duration::from_secs(3);

impl Service {
    /// The memory of a new connection.
    pub(crate) fn connection_memory(&self, principal: &Principal) -> Result<MemoryPermit, Refusal> {
        let for_streams = self.memory().total() / STREAMS_PART;
        self.bookkeeping(principal, CONNECTION_BYTES, for_streams)
            .ok_or_else(|| self.refuse_memory(Purpose::Connections, "another connection"))
    }

    /// Takes `bytes` if `spare` more would fit too. Administrators and brokers can also use half of
    /// the memory for requests, so that they are served when clients have taken all the rest.
    fn bookkeeping(&self, principal: &Principal, bytes: u64, spare: u64) -> Option<MemoryPermit> {
        let account = self.memory();
        let holder = Holder {
            identity: principal.key().get(),
            connection: None,
        };
        if let Some(mut permit) = account.try_take(Purpose::Connections, holder, bytes + spare) {
            permit.resize(bytes);
            return Some(permit);
        }
        let has_reserve = matches!(principal.role(), Role::Admin | Role::Broker)
            && account.room(Purpose::Requests) > account.used(Purpose::Requests) + bytes;
        has_reserve.then(|| account.charge(Purpose::Requests, bytes))
    }

    /// Counts a refusal for lack of memory, and returns it.
    pub(crate) fn refuse_memory(&self, purpose: Purpose, what: &str) -> Refusal {
        self.memory().count_refusal(purpose);
        let detail = format!(
            "the broker has no memory left for {what}; if this lasts, give it more memory or add brokers"
        );
        Refusal::new(ErrorCode::OVERLOADED, detail).retry_after_ms(RETRY_MS)
    }
}

impl Session {
    /// For whom this session takes memory.
    pub(crate) fn holder(&self) -> Holder {
        Holder {
            identity: self.identity_key.get(),
            // The lower half counts the sessions of this broker.
            connection: u64::try_from(self.id().get() & u128::from(u64::MAX)).ok(),
        }
    }

    /// The memory of a new stream.
    pub(crate) fn stream_memory(&self) -> Result<MemoryPermit, Refusal> {
        let service = self.service();
        service
            .bookkeeping(self.connection().principal(), STREAM_BYTES, 0)
            .ok_or_else(|| service.refuse_memory(Purpose::Connections, "another stream"))
    }

    /// Runs a request and encodes its reply, which is counted until the client has received it. So
    /// the requests of a client that reads no replies wait.
    pub(crate) async fn counted_reply<F: Future<Output = TaggedReply>>(
        &self,
        answer: impl FnOnce() -> F,
    ) -> Bytes {
        let account = self.service().memory();
        let request = account.take(Purpose::Requests, self.holder(), REQUEST_BYTES);
        let mut memory = request.await;
        let reply = answer().await.encode();
        memory.resize(reply.len() as u64);
        memory.attach(reply)
    }

    /// Waits for the memory of a page. `None`: the session ends first.
    pub(crate) async fn await_memory(
        &self,
        request: PendingPermit,
        stream: &Stream,
    ) -> Result<Option<MemoryPermit>, StreamError> {
        tokio::select! {
            biased;
            memory = request => Ok(Some(memory)),
            () = self.ending() => Ok(None),
            _ = stream.sender.stopped() => Err(StreamError::Gone),
        }
    }

    /// Resolves when this client does not receive its pages while readers wait for memory. QUIC
    /// keeps sent pages until they are acknowledged, so only the end of the connection frees them.
    pub(crate) async fn holds_up_readers(&self) -> Refusal {
        loop {
            self.service().readers_wait().notified().await;
            if self.has_unread_pages() && Box::pin(self.receives_nothing()).await {
                let what = "records that this client does not receive";
                return self.service().refuse_memory(Purpose::Readers, what);
            }
        }
    }

    fn has_unread_pages(&self) -> bool {
        let account = self.service().memory();
        account.is_awaited(Purpose::Readers)
            && account.held_by_connection(Purpose::Readers, self.holder()) > UNREAD_BYTES_MAX
            // With a quota, it is the broker that delays the pages.
            && self.throttle(Direction::Deliver).page_bytes_max() == u64::MAX
    }

    async fn receives_nothing(&self) -> bool {
        let before = self.connection().stats().sent_bytes;
        tokio::time::sleep(RECEIVED_WITHIN).await;
        let sent = self.connection().stats().sent_bytes - before;
        sent < RECEIVED_BYTES_MIN && self.has_unread_pages()
    }
}
