//! The gateways of the cluster, and HTTPS connections to them.

use std::error::Error;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use crate::failure::Failure;
use crate::local::Layout;
use crate::tools::torture::http::error::{AttemptError, parse_json};

/// A request that can be sent again.
#[derive(Debug)]
pub(crate) struct GatewayRequest {
    method: Method,
    pub(super) path: String,
    headers: Vec<(&'static str, String)>,
    body: String,
}

impl GatewayRequest {
    pub(crate) fn get(path: impl Into<String>) -> Self {
        Self {
            method: Method::GET,
            path: path.into(),
            headers: Vec::new(),
            body: String::new(),
        }
    }

    pub(super) fn post(path: String, content_type: &str, body: String) -> Self {
        Self {
            method: Method::POST,
            body,
            ..Self::get(path).header("content-type", content_type)
        }
    }

    pub(crate) fn json(path: String, body: &Value) -> Self {
        Self::post(path, "application/json", body.to_string())
    }

    pub(super) fn header(mut self, name: &'static str, value: &str) -> Self {
        self.headers.push((name, value.to_owned()));
        self
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Gateways {
    pub(crate) addresses: Vec<SocketAddr>,
    tls: Arc<ClientConfig>,
}

impl Gateways {
    /// The clients present the administrator's certificate.
    pub(crate) fn new(layout: &Layout) -> Result<Self, Failure> {
        let ports = layout.ports();
        let addresses = ports.ids().filter_map(|id| ports.gateway_address(id));
        let addresses: Result<_, _> = addresses.map(|address| address.parse()).collect();
        let addresses =
            addresses.map_err(|error| Failure::local(format!("a gateway has an {error}")))?;

        let identity = layout.admin();
        let tls = tls_config(&identity).map_err(|error| {
            Failure::identity(format!("cannot use {}: {error}", identity.display()))
        })?;

        Ok(Self {
            addresses,
            tls: Arc::new(tls),
        })
    }

    #[expect(clippy::indexing_slicing, reason = "the index is a remainder")]
    pub(super) async fn connect(&self, turn: usize) -> Result<GatewayConnection, AttemptError> {
        let address = self.addresses[turn % self.addresses.len()];
        let connecting = async {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            let tls = TlsConnector::from(Arc::clone(&self.tls));
            tls.connect(address.ip().into(), stream).await
        };
        // Boxed, because the state of TLS would be a part of every caller's future.
        let stream = Box::pin(connecting).await;
        let stream = Box::new(stream.map_err(AttemptError::disconnected)?);

        let handshake = http1::handshake(TokioIo::new(stream)).await;
        let (sender, connection) = handshake.map_err(AttemptError::disconnected)?;
        // The task ends when the sender and its response are dropped. They get its error too.
        tokio::spawn(connection.with_upgrades());

        Ok(GatewayConnection { address, sender })
    }
}

fn tls_config(identity: &Path) -> Result<ClientConfig, Box<dyn Error>> {
    let mut roots = RootCertStore::empty();
    for authority in CertificateDer::pem_file_iter(identity.join("ca.pem"))? {
        roots.add(authority?)?;
    }

    let chain = CertificateDer::pem_file_iter(identity.join("cert.pem"))?;
    let key = PrivateKeyDer::from_pem_file(identity.join("key.pem"))?;
    let config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_client_auth_cert(chain.collect::<Result<_, _>>()?, key)?;
    Ok(config)
}

#[derive(Debug)]
pub(super) struct GatewayConnection {
    address: SocketAddr,
    sender: http1::SendRequest<String>,
}

impl GatewayConnection {
    /// Returns the response if it has the expected status, and otherwise its error.
    pub(super) async fn send(
        &mut self,
        request: &GatewayRequest,
        expected: StatusCode,
    ) -> Result<Response<Incoming>, AttemptError> {
        let mut head = Request::builder()
            .method(&request.method)
            .uri(&request.path)
            .header("host", self.address.to_string());
        for (name, value) in &request.headers {
            head = head.header(*name, value);
        }
        // The id of an event is the only part that may be invalid.
        let request = head
            .body(request.body.clone())
            .map_err(AttemptError::unexpected)?;

        let sending = async {
            self.sender.ready().await?;
            self.sender.send_request(request).await
        };
        let response = sending.await.map_err(AttemptError::disconnected)?;
        if response.status() == expected {
            return Ok(response);
        }
        Err(AttemptError::reported(&read_json(response).await?))
    }

    pub(super) async fn json(&mut self, request: &GatewayRequest) -> Result<Value, AttemptError> {
        read_json(self.send(request, StatusCode::OK).await?).await
    }
}

async fn read_json(response: Response<Incoming>) -> Result<Value, AttemptError> {
    let body = response.into_body().collect().await;
    parse_json(&body.map_err(AttemptError::disconnected)?.to_bytes())
}
