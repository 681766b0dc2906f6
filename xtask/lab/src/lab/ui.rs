//! `lab ui`: serves the web UI of n1 on this machine's loopback, which has no route to the lab.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use xtask_base::interrupt;
use xtask_base::wait::{self, secs};

use super::host::{self, Daemon};
use super::place::Place;

/// How often the listener looks for a client and for Ctrl-C.
const POLL: Duration = Duration::from_millis(20);

/// Enables the web UI, prints a login link, and relays connections until Ctrl-C.
pub fn serve(port: u16) -> Result<()> {
    let manager = host::find("n1").context("start a lab first, with `cargo xtask lab up`")?;
    // Both ends have the same address, so that the manager's link is right on this machine.
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let listener = TcpListener::bind(address)
        .with_context(|| format!("cannot listen on {address}; choose another `--port`"))?;
    listener.set_nonblocking(true)?;
    let connect = || Place::Host(manager).within(|| Ok(TcpStream::connect(address)?));
    if connect().is_err() {
        println!("Restarting orchd on n1 with `--ui-addr {address}`. Its tasks keep running.");
        manager.end(Daemon::Orchd, "TERM")?;
        super::start_with(manager, &[format!("--ui-addr={address}")])?;
    }
    let link = wait::until("a login link", secs(30), || {
        super::orchctl(manager).words("ui --actions").ok()
    })?;
    println!("Open this link within a minute:\n\n    {}\n", link.trim());
    println!("From another machine, first run `ssh -L {port}:{address} THIS-MACHINE`.");
    println!("Ctrl-C closes the port, and the lab keeps running.");
    while !interrupt::raised() {
        match listener.accept() {
            Ok((browser, _)) => match connect() {
                Ok(server) => {
                    relay(browser.try_clone()?, server.try_clone()?);
                    relay(server, browser);
                }
                Err(error) => println!("cannot reach the web UI; run this again: {error:#}"),
            },
            Err(error) if error.kind() == ErrorKind::WouldBlock => thread::sleep(POLL),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Copies one direction of a connection in the background.
fn relay(mut from: TcpStream, mut to: TcpStream) {
    thread::spawn(move || io::copy(&mut from, &mut to).and(to.shutdown(Shutdown::Write)));
}
