//! Downloads with the real curl from HTTPS servers on the loopback interface.

use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::{ServerConfig, pki_types::PrivateKeyDer};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use super::*;

const PACKAGE: &str = "!<arch> and the rest of a package";
const HTML: &str = "<!DOCTYPE html>\n<title>Sign in</title>\n";

#[derive(Clone)]
enum Response {
    /// Sends this, and closes the connection.
    Sent(String),
    Stalled,
    Endless,
}

fn ok(body: &str) -> Response {
    let length = body.len();
    Response::Sent(format!(
        "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
    ))
}

fn empty(status: &str) -> Response {
    Response::Sent(format!(
        "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"
    ))
}

fn redirect(url: &str) -> Response {
    empty(&format!("302 Found\r\nLocation: {url}"))
}

fn entry(content: &str) -> String {
    let checksum = sha256(content.as_bytes());
    format!("{checksum}  {}\n", package_name("amd64"))
}

/// A CA, and a directory for its certificate and the cache.
struct Fixture {
    directory: TempDir,
    acceptor: TlsAcceptor,
}

impl Fixture {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        // OpenSSL takes a certificate with its issuer's name for a self-signed one.
        params.distinguished_name.push(DnType::CommonName, "CA");
        let ca = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        let certificate = params.signed_by(&key, &ca).unwrap().der().clone();
        let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
        let config = ServerConfig::builder_with_provider(crate::client::tls::provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certificate], key)
            .unwrap();
        let directory = TempDir::new().unwrap();
        fs::write(directory.path().join("ca.pem"), ca.pem()).unwrap();
        Self {
            directory,
            acceptor: Arc::new(config).into(),
        }
    }

    /// Starts a server, and returns its URL.
    async fn serve(&self, checksums: Response, package: Response) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://{}/release/", listener.local_addr().unwrap());
        let acceptor = self.acceptor.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                // curl hangs up on responses that it refuses.
                drop(respond(&acceptor, stream, &checksums, &package).await);
            }
        });
        url
    }

    fn cache(&self) -> PathBuf {
        self.directory.path().join("cache")
    }

    /// The content of the downloaded package, or the error.
    async fn download(&self, url: &str) -> Result<String, String> {
        let mut release = Release::new(url, self.cache());
        let ca = self.directory.path().join("ca.pem");
        let ca = ca.to_str().unwrap();
        let options = ["--cacert", ca, "--noproxy", "*", "--speed-time", "2"];
        release.curl_options.extend(options.map(str::to_owned));
        let packages = [release.package("amd64").unwrap()];
        match release.download(&packages).await {
            Ok(()) => Ok(fs::read_to_string(&packages[0].path).unwrap()),
            Err(error) => Err(format!("{error:#}")),
        }
    }
}

async fn respond(
    acceptor: &TlsAcceptor,
    stream: TcpStream,
    checksums: &Response,
    package: &Response,
) -> io::Result<()> {
    let mut stream = BufReader::new(acceptor.accept(stream).await?);
    let mut request = String::new();
    while stream.read_line(&mut request).await? > "\r\n".len() {}
    let is_for_checksums = request.starts_with("GET /release/SHA256SUMS ");
    match if is_for_checksums { checksums } else { package } {
        Response::Sent(text) => stream.write_all(text.as_bytes()).await?,
        Response::Stalled => drop(stream.read_to_end(&mut Vec::new()).await),
        Response::Endless => {
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
            tokio::io::copy(&mut tokio::io::repeat(b'x'), &mut stream).await?;
        }
    }
    stream.shutdown().await
}

#[tokio::test]
async fn package_is_downloaded_through_a_redirect_to_another_server() {
    let fixture = Fixture::new();
    let storage = fixture.serve(ok(""), ok(PACKAGE)).await;
    let url = fixture.serve(ok(&entry(PACKAGE)), redirect(&storage)).await;
    assert_eq!(fixture.download(&url).await.unwrap(), PACKAGE);
}

#[tokio::test]
async fn cached_package_is_used_only_with_the_listed_checksum() {
    let fixture = Fixture::new();
    for (listed, served) in [
        ("first", ok("first")),
        ("first", empty("404 Not Found")),
        ("second", ok("second")),
    ] {
        let url = fixture.serve(ok(&entry(listed)), served).await;
        assert_eq!(fixture.download(&url).await.unwrap(), listed);
    }
}

#[tokio::test]
async fn failed_downloads_say_why_and_leave_no_file() {
    let fixture = Fixture::new();
    let listed = || ok(&entry(PACKAGE));
    let plain = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let plain = format!("http://{}/", plain.local_addr().unwrap());
    let cut = Response::Sent("HTTP/1.1 200 OK\r\nContent-Length: 99\r\n\r\n!<arch>".to_owned());
    let other = entry(PACKAGE).replace("amd64", "arm64");
    for (checksums, package, reason) in [
        (empty("404 Not Found"), ok(PACKAGE), "error: 404"),
        (ok(HTML), ok(PACKAGE), "not a list of checksums"),
        (ok(&other), ok(PACKAGE), "does not list orchd_"),
        (Response::Endless, ok(PACKAGE), "larger than 1 MiB"),
        (listed(), empty("404 Not Found"), "error: 404"),
        (listed(), ok(HTML), "is not the package"),
        (listed(), cut, "curl: (18)"),
        (listed(), Response::Stalled, "curl: (28)"),
        (listed(), redirect(&plain), "curl: (1)"),
        (listed(), redirect("/again"), "curl: (47)"),
    ] {
        let url = fixture.serve(checksums, package).await;
        let error = fixture.download(&url).await.unwrap_err();
        assert!(error.contains(reason) && error.contains(&url), "{error}");
        assert!(!fixture.cache().exists(), "{reason}");
    }
}

#[tokio::test]
async fn untrusted_servers_and_unsafe_urls_are_refused() {
    let fixture = Fixture::new();
    let url = fixture.serve(ok(&entry(PACKAGE)), ok(PACKAGE)).await;
    let error = Fixture::new().download(&url).await.unwrap_err();
    assert!(
        error.contains("certificate") || error.contains("(35)"),
        "{error}"
    );
    for start in ["http://", "", "https://user:secret@"] {
        let url = url.replace("https://", start);
        let error = fixture.download(&url).await.unwrap_err();
        assert!(error.contains("must have the form"), "{error}");
        assert!(!error.contains("secret"), "{error}");
    }
}

#[tokio::test]
async fn unwritable_cache_is_named() {
    let fixture = Fixture::new();
    fs::write(fixture.cache(), "").unwrap();
    let url = fixture.serve(ok(&entry(PACKAGE)), ok(PACKAGE)).await;
    let error = fixture.download(&url).await.unwrap_err();
    assert!(error.starts_with("cannot write"), "{error}");
}

#[test]
fn checksums_are_read_as_other_tools_write_them() {
    let (sum, other) = (sha256(b"a"), sha256(b"b"));
    for text in [
        format!("{other}  a.deb.sig\r\n{sum}  a.deb\r\n"),
        format!("\u{feff}{sum}  a.deb"),
        format!("{} *a.deb\n", sum.to_uppercase()),
        format!("# a comment\n\n{sum}  ./a.deb\n{sum}\ta.deb\n"),
    ] {
        assert_eq!(checksum_of("a.deb", &text).unwrap(), sum, "{text}");
    }
    for text in [
        format!("{sum}  a.deb\n{other}  a.deb\n"),
        format!("{}  a.deb\n", &sum[1..]),
        format!("{sum}  old/a.deb\n"),
    ] {
        assert!(checksum_of("a.deb", &text).is_err(), "{text}");
    }
}

#[test]
fn architecture_from_a_host_cannot_leave_the_cache() {
    let release = Release::new("https://127.0.0.1", "cache".into());
    assert_eq!(release.package("x/../../orchd_0.1.0_amd64"), None);
}
