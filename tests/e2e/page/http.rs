//! HTTP requests to a port on a host's loopback address, also ones that no browser sends.

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::thread;

use anyhow::{Context, Result, anyhow};
use nix::sched::{CloneFlags, setns};
use orch_lab::lab::Host;
use orch_lab::lab::place::Place;
use orch_lab::story::stage::SOON;
use serde_json::Value;
use xtask_base::wait;

/// A server on a host's loopback address.
#[derive(Debug, Clone, Copy)]
pub struct Server {
    pub host: Host,
    pub port: u16,
}

/// An answer whose body is not read yet. Its connection stays open until the value is dropped.
pub struct Answer {
    pub status: u16,
    headers: Vec<String>,
    body: BufReader<TcpStream>,
}

impl Server {
    /// The server's address and port.
    pub fn address(self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Sends a request such as `GET /view` with further headers, and reads the answer's head.
    pub fn send(self, request: &str, headers: &[&str], body: &str) -> Result<Answer> {
        self.send_as(&self.address(), request, headers, body)
    }

    /// Like [`Self::send`], with `name` in the header `Host`.
    pub fn send_as(
        self,
        name: &str,
        request: &str,
        headers: &[&str],
        body: &str,
    ) -> Result<Answer> {
        let mut stream = self.connect()?;
        stream.set_read_timeout(Some(wait::patient(SOON)))?;
        let first = format!(
            "{request} HTTP/1.1\r\nHost: {name}\r\nContent-Type: application/json\r\n\
             Content-Length: {}",
            body.len()
        );
        let lines = [&[first.as_str()][..], headers, &["", body][..]].concat();
        stream.write_all(lines.join("\r\n").as_bytes())?;
        Answer::read(stream).with_context(|| format!("no answer to {request}"))
    }

    fn connect(self) -> Result<TcpStream> {
        let network = File::open(Place::Host(self.host).network()?)?;
        // Connects in a new thread, because `setns` leaves the thread in the host's namespace.
        let connecting = thread::spawn(move || -> Result<TcpStream> {
            setns(network, CloneFlags::CLONE_NEWNET)?;
            Ok(TcpStream::connect((Ipv4Addr::LOCALHOST, self.port))?)
        });
        let connected = connecting.join();
        let stream = connected.map_err(|_| anyhow!("connecting has panicked"))?;
        stream.with_context(|| format!("cannot connect to {}", self.address()))
    }
}

impl Answer {
    fn read(stream: TcpStream) -> Result<Self> {
        let mut body = BufReader::new(stream);
        let lines = body.by_ref().lines();
        let head = lines.take_while(|line| !line.as_ref().is_ok_and(String::is_empty));
        let headers = head.collect::<Result<Vec<String>, _>>()?;
        let status = headers.first().and_then(|line| line.split(' ').nth(1));
        let status = status.context("the answer has no status")?.parse()?;
        Ok(Self {
            status,
            headers,
            body,
        })
    }

    /// The value of a header. Fails if the answer does not have it.
    pub fn header(&self, name: &str) -> Result<&str> {
        let mut pairs = self.headers.iter().filter_map(|line| line.split_once(':'));
        let found = pairs.find(|(key, _)| key.eq_ignore_ascii_case(name));
        let (_, value) = found.with_context(|| format!("no {name} in {:?}", self.headers))?;
        Ok(value.trim())
    }

    /// Reads a body of JSON whose length is in the head.
    pub fn json(self) -> Result<Value> {
        let length: u64 = self.header("Content-Length")?.parse()?;
        Ok(serde_json::from_reader(self.body.take(length))?)
    }
}
