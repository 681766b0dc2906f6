//! The client for servers outside the cluster: certificate authorities and receivers of
//! notifications. It follows no redirects and has no timeout.

use std::io;
use std::sync::Arc;

use hyper::body::Body;
use hyper_rustls::{ConfigBuilderExt as _, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::{self, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use rustls::crypto::CryptoProvider;
use rustls::{ClientConfig, ConfigBuilder, RootCertStore, WantsVerifier};

/// Sends requests with bodies of type `B` to their URLs.
pub type Client<B> = legacy::Client<HttpsConnector<HttpConnector>, B>;

/// The cryptography for TLS.
#[expect(
    deprecated,
    reason = "everything else uses ring, and aws-lc would be a second library"
)]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// A client that refuses `http` URLs. Without `tls`, it is one for those.
pub fn client<B: Body<Data: Send> + Send>(tls: Option<ClientConfig>) -> Client<B> {
    let builder = HttpsConnectorBuilder::new();
    let builder = match tls {
        Some(tls) => builder.with_tls_config(tls).https_only(),
        None => (builder.with_tls_config(trusting(RootCertStore::empty()))).https_or_http(),
    };
    legacy::Client::builder(TokioExecutor::new()).build(builder.enable_http1().build())
}

/// Trusts only these roots.
pub fn trusting(roots: RootCertStore) -> ClientConfig {
    let tls = config_builder().with_root_certificates(roots);
    tls.with_no_client_auth()
}

/// Trusts the roots of this host, which it reads from their files.
pub fn trusting_system() -> io::Result<ClientConfig> {
    let tls = config_builder().with_native_roots().map_err(|error| {
        io::Error::other(format!("{error}: install ca-certificates on every manager"))
    })?;
    Ok(tls.with_no_client_auth())
}

fn config_builder() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("ring has cipher suites for the default versions")
}
