//! The worker port, at which the processes of other instances and the emitters of jobs reach this node.
//!
//! Both sides prove that they have the worker key. The node's certificate has a fresh key pair, and ends in two HMAC
//! tags in place of a signature, which a standard library can verify. The caller then sends the key as a bearer token.
//!
//! Invariant: the port serves nothing without TLS and the worker key, and accepts no key with more rights.

mod probe;

use std::sync::Arc;

use anyhow::{Context as _, anyhow};
use axum::{
    extract::{Request, State as Extract},
    middleware::{self, Next},
    response::{IntoResponse, Response},
};
use ring::hmac;
use rustls::ServerConfig;
use rustls_pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use sha2::{Digest, Sha256};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

pub(crate) use self::probe::PeerProbe;
use super::{
    Keys, State,
    access::bearer,
    refusal::ApiError,
    router,
    serve::{Encryption, accept_all},
};
use crate::{
    config::{HeldKey, NodeConfig, Role},
    files::tls_pair::provider,
    logging::log_limit::warn_limited,
    metrics::ApiResult,
    net::dual_stack,
    shard::handler::Node,
};

/// The length of an Ed25519 signature, and of two tags.
const SIGNATURE_BYTES: usize = 64;

/// A worker port that is bound but not served yet.
pub(crate) struct WorkerPort {
    listener: TcpListener,
    acceptor: TlsAcceptor,
    keys: Keys,
    probe: PeerProbe,
}

impl WorkerPort {
    /// Binds the port. `None` if the node has no secret.
    pub(crate) fn bind(config: &NodeConfig) -> anyhow::Result<Option<WorkerPort>> {
        let (Some(secret), Some(address)) = (config.secret(), config.cluster.worker_listen) else { return Ok(None) };
        let listener = dual_stack::listen(address).with_context(|| {
            format!(
                "cannot listen on {address} for other instances; for several processes on one machine use --workers, \
                 or give each instance its own cluster.mesh_listen and list all of those in STARLING_CLUSTER"
            )
        })?;
        let held = secret.keys(Role::Worker);
        let keys = Keys::read(&[], &held).map_err(|why| anyhow!(why))?;
        let (acceptor, certificate) = acceptor(&held)?;
        let port_offset = address.port().wrapping_sub(config.cluster.mesh_listen.port());
        Ok(Some(WorkerPort { listener, acceptor, keys, probe: PeerProbe::new(&held, certificate, port_offset)? }))
    }

    pub(crate) fn probe(&self) -> PeerProbe {
        self.probe.clone()
    }

    /// Serves the port until the future is dropped.
    pub(crate) async fn serve(self, state: State) {
        let guard = middleware::from_fn_with_state(state.node.clone(), require_key);
        let router = router(State { keys: Arc::new(self.keys), loopback: false, ..state }).layer(guard);
        accept_all(self.listener, router, None, Encryption::Required(self.acceptor)).await;
    }
}

/// Whether the caller has a worker key of the cluster's secret, and so can use the worker ports.
pub(super) fn has_key(node: &Node, request: &Request) -> bool {
    let settings = node.state().settings();
    let (Some(secret), Some(given)) = (settings.config.secret(), bearer(request.headers())) else { return false };
    // The time that a comparison of digests takes reveals nothing about the key.
    secret.keys(Role::Worker).iter().any(|key| Sha256::digest(&key.text) == Sha256::digest(given))
}

/// Also guards the probes and metrics, which the admin port serves to every caller.
async fn require_key(Extract(node): Extract<Node>, request: Request, next: Next) -> Response {
    if has_key(&node, &request) {
        return next.run(request).await;
    }
    node.state().metrics.api_requests.of(ApiResult::Refused).inc();
    warn_limited!("refused a request to the worker port without the worker key");
    ApiError::unauthorized("this port needs the worker key of STARLING_SECRET").into_response()
}

fn tag_key(key: &HeldKey) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, key.text.as_bytes())
}

fn acceptor(keys: &[HeldKey; 2]) -> anyhow::Result<(TlsAcceptor, CertificateDer<'static>)> {
    let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519)?;
    let template = rcgen::CertificateParams::new(["worker-port.starling".to_owned()])?.self_signed(&pair)?;
    let (signed, _) = template.der().split_last_chunk::<SIGNATURE_BYTES>().context("the certificate is too short")?;
    let tag = |key: &HeldKey| hmac::sign(&tag_key(key), signed);
    let certificate = CertificateDer::from([signed, tag(&keys[0]).as_ref(), tag(&keys[1]).as_ref()].concat());
    let mut config = ServerConfig::builder_with_provider(Arc::new(provider()))
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_no_client_auth()
        .with_single_cert(vec![certificate.clone()], PrivatePkcs8KeyDer::from(pair.serialize_der()).into())?;
    // A resumed session would have no certificate to verify.
    config.send_tls13_tickets = 0;
    Ok((Arc::new(config).into(), certificate))
}
