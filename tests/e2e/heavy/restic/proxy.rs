//! An HTTP proxy in front of an S3 server, which fails the requests that a rule selects.

use std::net::SocketAddr;

use anyhow::{Context as _, Result, ensure};
use tokio::io::{self, AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    List,
    Read,
    Write,
    Delete,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    Forbidden,
    Unavailable,
    Silence,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Request {
    pub kind: Kind,
    /// Within the repository; empty for the bucket itself.
    pub path: String,
}

impl Request {
    fn parse(head: &str) -> Option<Self> {
        let mut words = head.split(' ');
        let (method, target) = (words.next()?, words.next()?.replace("%2F", "/"));
        let (kind, key) = match (method, target.split_once("prefix=")) {
            (_, Some((_, prefix))) => (Kind::List, prefix),
            ("GET" | "HEAD", None) => (Kind::Read, target.strip_prefix("/bucket/")?),
            ("DELETE", None) => (Kind::Delete, target.strip_prefix("/bucket/")?),
            (_, None) => (Kind::Write, target.strip_prefix("/bucket/")?),
        };
        let path = key.split_once('/').unwrap_or_default().1.to_owned();
        Some(Self { kind, path })
    }

    /// The same with only the top level of its path, such as `config` or `data`.
    pub fn class(&self) -> Self {
        let path = self.path.split('/').next().unwrap_or_default().to_owned();
        Self { path, ..*self }
    }
}

type Rule = Box<dyn Fn(&Request) -> Option<Fault> + Send + Sync>;

pub struct Proxy {
    pub address: SocketAddr,
    /// All requests so far.
    pub requests: watch::Sender<Vec<Request>>,
    rule: watch::Sender<Rule>,
    task: JoinHandle<()>,
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Proxy {
    pub fn start(server: SocketAddr) -> Result<Self> {
        let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;
        let (rule, rules) = watch::channel::<Rule>(Box::new(|_| None));
        let requests = watch::Sender::default();
        Ok(Self {
            address: listener.local_addr()?,
            requests: requests.clone(),
            rule,
            task: tokio::spawn(async move {
                while let Ok((client, _)) = listener.accept().await {
                    tokio::spawn(serve(client, server, rules.clone(), requests.clone()));
                }
            }),
        })
    }

    /// Replaces the rule, and forwards the requests that were met with silence.
    pub fn set(&self, rule: impl Fn(&Request) -> Option<Fault> + Send + Sync + 'static) {
        drop(self.rule.send_replace(Box::new(rule)));
    }

    pub fn fail(&self, kind: Kind, prefix: &str, fault: Fault) {
        let prefix = prefix.to_owned();
        self.set(move |request| {
            (request.kind == kind && request.path.starts_with(&prefix)).then_some(fault)
        });
    }

    pub async fn sees(&self, kind: Kind, prefix: &str) -> Result<()> {
        let is_wanted =
            |request: &Request| request.kind == kind && request.path.starts_with(prefix);
        let mut requests = self.requests.subscribe();
        requests.wait_for(|all| all.iter().any(is_wanted)).await?;
        Ok(())
    }
}

/// Serves one request, and closes the connection.
async fn serve(
    client: TcpStream,
    server: SocketAddr,
    mut rule: watch::Receiver<Rule>,
    requests: watch::Sender<Vec<Request>>,
) -> Result<()> {
    let (mut client, mut head) = (BufReader::new(client), String::new());
    while !head.ends_with("\r\n\r\n") {
        ensure!(client.read_line(&mut head).await? > 0);
    }
    let request = Request::parse(&head).context("unknown request")?;
    let fault = rule.borrow_and_update()(&request);
    requests.send_modify(|all| all.push(request));
    let (status, code, message) = match fault {
        Some(Fault::Forbidden) => ("403 Forbidden", "AccessDenied", "Access Denied."),
        Some(Fault::Unavailable) => ("503 Service Unavailable", "Busy", "Service Unavailable"),
        Some(Fault::Silence) | None => {
            if fault.is_some() {
                rule.changed().await?;
            }
            let mut server = TcpStream::connect(server).await?;
            let head = head.replace("\r\n\r\n", "\r\nConnection: close\r\n\r\n");
            server.write_all(head.as_bytes()).await?;
            io::copy_bidirectional(&mut client, &mut server).await?;
            return Ok(());
        }
    };
    let mut response = format!("HTTP/1.1 {status}\r\nConnection: close\r\n\r\n");
    if !head.starts_with("HEAD") {
        response += &format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>");
    }
    client.write_all(response.as_bytes()).await?;
    client.shutdown().await?;
    io::copy(&mut client, &mut io::sink()).await?;
    Ok(())
}
