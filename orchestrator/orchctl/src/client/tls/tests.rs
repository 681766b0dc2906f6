//! A daemon that requires a client's certificate over TLS, and clients with and without the right
//! files.

use std::{fs, sync::Arc};

use clap::Parser as _;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::{
    RootCertStore, ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer},
    server::WebPkiClientVerifier,
};
use serde_json::Value;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
};
use tokio_rustls::TlsAcceptor;

use super::super::{Client, Endpoint, Error};
use crate::args::Cli;

type Authority = CertifiedIssuer<'static, KeyPair>;

fn authority() -> Authority {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

fn signed(by: &Authority) -> (CertificateDer<'static>, KeyPair) {
    let params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    let key = KeyPair::generate().unwrap();
    (params.signed_by(&key, by).unwrap().der().clone(), key)
}

/// A daemon that answers every request alike, if the client has a certificate from `ca`. Returns
/// its address.
async fn daemon(ca: &Authority) -> String {
    let mut clients = RootCertStore::empty();
    clients.add(ca.der().clone()).unwrap();
    let provider = super::provider();
    let verifier = WebPkiClientVerifier::builder_with_provider(clients.into(), provider.clone());
    let (certificate, key) = signed(ca);
    let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier.build().unwrap())
        .with_single_cert(vec![certificate], key)
        .unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("tcp://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            // Some tests expect that the client is refused.
            let Ok(mut stream) = acceptor.accept(socket).await else {
                continue;
            };
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                assert_ne!(stream.read_buf(&mut request).await.unwrap(), 0);
            }
            let answer = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}";
            stream.write_all(answer).await.unwrap();
            stream.shutdown().await.unwrap();
        }
    });
    address
}

/// Sends a request with these flags, in which `@` stands for a folder with `ca.pem`, `other.pem`,
/// `cert.pem` and `key.pem`.
async fn ask(flags: &str) -> Result<Value, Error> {
    let (ca, other) = (authority(), authority());
    let (certificate, key) = signed(&ca);
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, text: String| fs::write(folder.path().join(name), text).unwrap();
    write("ca.pem", ca.pem());
    write("other.pem", other.pem());
    write("cert.pem", pem_of(&certificate));
    write("key.pem", key.serialize_pem());
    let address = daemon(&ca).await;
    let flags = flags.replace('@', &format!("{}/", folder.path().display()));
    let words = ["orchctl", "-H", &address]
        .into_iter()
        .chain(flags.split_whitespace());
    let cli = Cli::try_parse_from(words.chain(["version"])).unwrap();
    let client = Client::new(Endpoint::choose(&cli.connection, &|_| None)?)?;
    client.get("/version").json().await
}

fn pem_of(certificate: &CertificateDer<'_>) -> String {
    use base64::Engine as _;
    let text = base64::engine::general_purpose::STANDARD.encode(certificate);
    format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n")
}

#[tokio::test]
async fn client_and_server_authenticate_each_other() {
    let identity = "--tlscert @cert.pem --tlskey @key.pem";
    ask(&format!("--tlscacert @ca.pem {identity}"))
        .await
        .unwrap();
    ask(&format!("--tls {identity}")).await.unwrap();
}

#[tokio::test]
async fn tls_errors_name_the_missing_or_wrong_option() {
    let identity = "--tlscert @cert.pem --tlskey @key.pem";
    for (flags, words) in [
        (
            format!("--tlscacert @other.pem {identity}"),
            "Is --tlscacert the CA",
        ),
        ("--tlscacert @ca.pem".to_owned(), "see --tlscert"),
        (String::new(), "add --tlsverify"),
        (
            format!("--tlscacert @none.pem {identity}"),
            "none.pem: No such file",
        ),
        (format!("--tlscacert @key.pem {identity}"), "key.pem: "),
    ] {
        let error = ask(&flags).await.unwrap_err().to_string();
        assert!(error.contains(words), "{flags}: {error}");
    }
}
