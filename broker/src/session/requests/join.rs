//! Executes requests about join tokens and certificates: joining with a token, and renewal.

use std::time::Duration;

use quorate_protocol::internal::micros;
use quorate_protocol::{
    AuthorityFile, Bounded, BrokerId, BrokerJoined, CertificateRenewed, ClusterChange,
    ClusterChangeKind, ClusterJoined, CreateJoinToken, ErrorCode, JoinAsBroker, JoinCluster,
    JoinTokenCreated, JoinTokenInfo, JoinTokenList, JoinTokenWithdrawn, JoinedMember,
    ListJoinTokens, PartitionId, RenewCertificate, Text, WithdrawJoinToken,
};

use crate::auth::{CertificateAuthority, Principal, Role, requested_key};
use crate::metadata::{BrokerRecord, JOIN_TOKEN_USES_MAX, JoinToken, Metadata};
use crate::session::connection::Session;
use crate::session::requests::running::{Running, invalid};
use crate::session::stream::Refusal;

/// Maximum lifetime of a token.
const VALID_MAX: Duration = Duration::from_secs(7 * 24 * 3_600);
/// The holder of a token for a new broker. The cluster chooses the broker's name.
const BROKER: &str = "broker";
/// Attempts to pick an id for a new broker; a concurrent join may take the same one.
const NUMBER_TRIES: usize = 8;

pub(super) async fn create(
    running: &Running<'_>,
    wanted: &CreateJoinToken,
) -> Result<JoinTokenCreated, Refusal> {
    let (session, request) = (running.session, running.number);
    let valid = Duration::from_secs(wanted.valid_s.into());
    if valid.is_zero() || valid > VALID_MAX {
        return Err(invalid("a join token is valid for 1 s to 7 days"));
    }
    if wanted.uses == 0 || wanted.uses > JOIN_TOKEN_USES_MAX {
        let detail = format!("a join token has 1 to {JOIN_TOKEN_USES_MAX} uses");
        return Err(invalid(detail));
    }
    let holder = wanted.principal.as_str();
    let (role, lifetime) = if holder == BROKER {
        (Role::Broker, None)
    } else {
        let lifetime = Duration::from_secs(wanted.lifetime_s.into());
        (
            parse(session, holder)?.role(),
            (!lifetime.is_zero()).then_some(lifetime),
        )
    };
    let metadata = &running.metadata;
    let now_us = session.now_micros();
    authority(session)?
        .check_token_lifetime(role, lifetime, Duration::from_micros(now_us) + valid)
        .map_err(invalid)?;
    let id = metadata.new_join_token_id();
    let issued = authority(session)?
        .certify(
            (Role::Join, &token_name(id)),
            wanted.signing_request.as_str(),
            Some(valid),
            Duration::from_micros(now_us),
        )
        .map_err(invalid)?;
    let expires_us = micros(issued.not_after);
    let token = JoinToken {
        id,
        principal: wanted.principal.as_str().to_owned(),
        expires_us,
        lifetime_s: wanted.lifetime_s,
        uses: wanted.uses,
        keys: Vec::new(),
        author: format!(
            "{}/{}",
            session.identity().role(),
            session.identity().name()
        ),
    };
    let author = session.connection().credential();
    metadata.create_join_token(token, author, now_us).await?;
    let principal = session.identity();
    let token = token_name(id);
    tracing::info!(session = %session.id(), request, %principal, token, holder, "join token created");
    Ok(JoinTokenCreated {
        id,
        expires_us,
        certificate: issued.certificate.try_into().map_err(too_long)?,
        peer_ca: issued.peer_ca.try_into().map_err(too_long)?,
    })
}

pub(super) fn list(session: &Session, wanted: ListJoinTokens) -> JoinTokenList {
    let tokens = session.service().metadata().join_tokens();
    let wanted = tokens
        .iter()
        .filter(|token| wanted.id == 0 || wanted.id == token.id);
    let infos = wanted.map(JoinTokenInfo::from);
    JoinTokenList {
        tokens: Bounded::clipped(infos),
    }
}

pub(super) async fn withdraw(
    running: &Running<'_>,
    wanted: WithdrawJoinToken,
) -> Result<JoinTokenWithdrawn, Refusal> {
    let (session, request) = (running.session, running.number);
    let metadata = &running.metadata;
    let used = metadata.withdraw_join_token(wanted.id).await?;
    let principal = session.identity();
    let token = token_name(wanted.id);
    tracing::info!(session = %session.id(), request, %principal, token, used, "join token withdrawn");
    Ok(JoinTokenWithdrawn { used: count(used) })
}

/// Issues the first certificate of a program. It has proved in the handshake that it has the token.
pub(super) async fn join(
    running: &Running<'_>,
    wanted: &JoinCluster,
) -> Result<ClusterJoined, Refusal> {
    let (session, request) = (running.session, running.number);
    let id = token_of(session)?;
    let authority = authority(session)?;
    let signing_request = wanted.signing_request.as_str();
    let key = requested_key(signing_request).map_err(invalid)?;
    let metadata = &running.metadata;
    let now_us = session.now_micros();
    let token = metadata.use_join_token(id, key, now_us).await?;
    if token.principal == BROKER {
        return Err(for_another_holder(&token));
    }
    let holder = parse(session, &token.principal)?;
    let lifetime = Duration::from_secs(token.lifetime_s.into());
    let now = metadata.time_of_joining(id, &holder).await?;
    let issued = authority
        .certify(
            (holder.role(), holder.name()),
            signing_request,
            (!lifetime.is_zero()).then_some(lifetime),
            now,
        )
        .map_err(invalid)?;
    authority.record(&holder, &issued);
    let token = token_name(id);
    tracing::info!(session = %session.id(), request, token, %holder, "a program joined the cluster");
    Ok(ClusterJoined {
        principal: Text::clipped(&format!("{}/{}", holder.role(), holder.name())),
        certificate: issued.certificate.try_into().map_err(too_long)?,
        peer_ca: issued.peer_ca.try_into().map_err(too_long)?,
    })
}

/// Issues a new certificate for the key that the client has just proved to have. Every client may
/// renew its own.
pub(super) async fn renew_certificate(
    running: &Running<'_>,
    wanted: RenewCertificate,
) -> Result<CertificateRenewed, Refusal> {
    let (session, request) = (running.session, running.number);
    let Some(authority) = session.service().authority() else {
        let detail = "this broker renews no certificates: authority.dir is not set";
        return Err(Refusal::new(ErrorCode::INVALID_ARGUMENT, detail));
    };
    // Without a leader, the confirmation of a majority would only fail later.
    if running.metadata.health().leader.is_none() {
        let detail = "this broker has no contact to the metadata's leader at the moment";
        return Err(Refusal::new(ErrorCode::LEADER_UNKNOWN, detail));
    }
    let longest = (wanted.lifetime_s > 0).then(|| Duration::from_secs(wanted.lifetime_s.into()));
    let shown = session.connection().credential();
    let now = running.metadata.time_of_renewal(shown).await?;
    let renewed = authority.renew(&session.certificate(), longest, now).map_err(|error| {
        tracing::warn!(session = %session.id(), request, %error, "cannot renew the certificate of a client");
        Refusal::new(ErrorCode::IDENTITY_REJECTED, error.to_string())
    })?;
    authority.record(shown.principal, &renewed);
    let reply = CertificateRenewed {
        certificate: renewed.certificate.try_into().map_err(too_long)?,
        peer_ca: renewed.peer_ca.try_into().map_err(too_long)?,
    };
    let principal = session.identity();
    let until_s = renewed.not_after.as_secs();
    tracing::info!(session = %session.id(), request, %principal, until_s, "renewed the certificate of a client");
    Ok(reply)
}

/// The identity that this client's join token grants.
pub(super) fn holder_of_token(session: &Session) -> Option<String> {
    let id = token_of(session).ok()?;
    let tokens = session.service().metadata().join_tokens();
    let token = tokens.into_iter().find(|token| token.id == id)?;
    Some(token.principal)
}

/// Adds a broker, and gives it what it needs to issue its own certificate.
pub(super) async fn join_as_broker(
    running: &Running<'_>,
    wanted: &JoinAsBroker,
) -> Result<BrokerJoined, Refusal> {
    let (session, request) = (running.session, running.number);
    let id = token_of(session)?;
    let files = authority(session)?.files().map_err(invalid)?;
    let metadata = &running.metadata;
    // An unusable address must not consume the token.
    if added_before(metadata, wanted)?.is_none() {
        let addition = addition(metadata, wanted, true);
        metadata.change_cluster(&addition).await?;
    }
    // The history has one entry for both changes.
    let token = session
        .service()
        .metadata()
        .use_join_token(id, wanted.key, session.now_micros())
        .await?;
    if token.principal != BROKER {
        return Err(for_another_holder(&token));
    }
    let new = add_broker(metadata, wanted).await?;
    let token = token_name(id);
    let broker = new.get();
    tracing::info!(session = %session.id(), request, token, broker, "a broker joined the cluster");
    let topology = metadata.topology();
    let member = |(id, broker): (&BrokerId, &BrokerRecord)| JoinedMember {
        id: *id,
        name: Text::clipped(&broker.name),
        peer_address: Text::clipped(&broker.peer_address),
    };
    let file = |(name, content): (String, String)| {
        Ok(AuthorityFile {
            name: Text::clipped(&name),
            content: content.try_into().map_err(too_long)?,
        })
    };
    let files: Vec<_> = files
        .into_iter()
        .map(file)
        .collect::<Result<_, Refusal>>()?;
    Ok(BrokerJoined {
        id: new,
        name: Text::clipped(&broker_name(new)),
        members: Bounded::clipped(topology.brokers().iter().map(member)),
        authority: Bounded::clipped(files),
    })
}

fn for_another_holder(token: &JoinToken) -> Refusal {
    let detail = format!("the join token is for `{}` only", token.principal);
    Refusal::new(ErrorCode::AUTHORIZATION_FAILED, detail)
}

/// The broker that was added at this address and has never started: the answer to an earlier
/// request may have been lost.
fn added_before(metadata: &Metadata, wanted: &JoinAsBroker) -> Result<Option<BrokerId>, Refusal> {
    let address = wanted.peer_address.as_str();
    let topology = metadata.topology();
    let mut members = topology.brokers().iter();
    match members.find(|(_, broker)| broker.peer_address == address) {
        Some((id, broker)) if broker.storage.is_none() => Ok(Some(*id)),
        Some((id, _)) => {
            let detail = format!(
                "broker {id} has the address {address} already; if this host was installed again, run `quorate cluster \
                 replace {id}` first, and it joins as that broker"
            );
            Err(Refusal::new(ErrorCode::ALREADY_EXISTS, detail))
        }
        None => Ok(None),
    }
}

/// Adds a broker under the lowest free number.
async fn add_broker(metadata: &Metadata, wanted: &JoinAsBroker) -> Result<BrokerId, Refusal> {
    let mut tries = 0;
    loop {
        if let Some(id) = added_before(metadata, wanted)? {
            return Ok(id);
        }
        let change = addition(metadata, wanted, false);
        tries += 1;
        match metadata.change_cluster(&change).await {
            Ok(_) => return Ok(change.broker),
            Err(error) if tries == NUMBER_TRIES => return Err(error.into()),
            Err(error) => tracing::debug!(%error, "could not add a broker; trying again"),
        }
    }
}

/// The change that adds a broker under the lowest free number.
fn addition(metadata: &Metadata, wanted: &JoinAsBroker, dry_run: bool) -> ClusterChange {
    let topology = metadata.topology();
    let mut numbers = (1..=u16::MAX).map(BrokerId::new);
    let free = numbers.find(|id| !topology.brokers().contains_key(id));
    let id = free.unwrap_or(BrokerId::new(0));
    ClusterChange {
        kind: ClusterChangeKind::ADD,
        broker: id,
        name: Text::clipped(&broker_name(id)),
        address: wanted.peer_address.clone(),
        dry_run,
        topic: Text::clipped(""),
        partition: PartitionId::new(0),
        replicas: Bounded::clipped([]),
    }
}

fn broker_name(id: BrokerId) -> String {
    format!("broker-{id}")
}

/// The number of the token that this client has connected with.
fn token_of(session: &Session) -> Result<u64, Refusal> {
    let identity = session.identity();
    identity.join_token().ok_or_else(|| {
        let detail = format!("{identity} has no join token: its certificate is for other requests");
        Refusal::new(ErrorCode::AUTHORIZATION_FAILED, detail)
    })
}

fn authority(session: &Session) -> Result<&CertificateAuthority, Refusal> {
    session.service().authority().ok_or_else(|| {
        invalid("this broker issues no certificates: set authority.dir, or use another broker")
    })
}

/// The holder of a token, such as `client/billing`.
fn parse(session: &Session, holder: &str) -> Result<Principal, Refusal> {
    let domain = session.identity().trust_domain();
    let principal = Principal::named(holder, domain).map_err(invalid)?;
    match principal.role() {
        Role::Client | Role::Admin | Role::Gateway => Ok(principal),
        Role::Broker | Role::Join => {
            let detail = "join tokens are for client/NAME, admin/NAME and gateway/NAME";
            Err(invalid(detail))
        }
    }
}

/// The name in the certificate of a token.
fn token_name(id: u64) -> String {
    format!("{id:016x}")
}

fn count(uses: usize) -> u16 {
    u16::try_from(uses).unwrap_or(u16::MAX)
}

fn too_long<E>(_: E) -> Refusal {
    Refusal::new(ErrorCode::INTERNAL, "the new certificate is too long")
}
