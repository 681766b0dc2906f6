//! `probe serve`: answers each request with one line.

use std::io::{BufRead, BufReader, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::thread;

use anyhow::{Context, Result};
use nix::sys::socket::{setsockopt, sockopt};

use crate::ask::WAITING;
use crate::target::plain;

/// Answers over TCP and UDP at `port` of each of `addresses`, until the process is killed.
pub fn serve(name: &str, port: u16, addresses: &[IpAddr]) -> Result<()> {
    let mut sockets = Vec::new();
    for &address in addresses {
        let at = SocketAddr::from((address, port));
        let context = || format!("cannot listen at {at}");
        let tcp = TcpListener::bind(at).with_context(context)?;
        let udp = UdpSocket::bind(at).with_context(context)?;
        setsockopt(&udp, sockopt::RcvBufForce, &WAITING)?;
        sockets.push((tcp, udp));
    }
    thread::scope(|scope| {
        for (tcp, udp) in sockets {
            scope.spawn(move || connections(name, &tcp));
            scope.spawn(move || datagrams(name, &udp));
        }
    });
    Ok(())
}

fn answer(name: &str, client: SocketAddr) -> String {
    format!("{name} {}\n", plain(client))
}

fn connections(name: &str, listener: &TcpListener) {
    thread::scope(|scope| {
        for stream in listener.incoming().flatten() {
            // Ignores errors of a connection, because many clients end theirs with a reset.
            scope.spawn(move || converse(name, stream).ok());
        }
    });
}

fn converse(name: &str, stream: TcpStream) -> Result<()> {
    stream.set_nodelay(true)?;
    let line = answer(name, stream.peer_addr()?);
    let mut sender = &stream;
    for asked in BufReader::new(&stream).lines() {
        asked?;
        sender.write_all(line.as_bytes())?;
    }
    Ok(())
}

fn datagrams(name: &str, socket: &UdpSocket) {
    let mut room = [0; 2048];
    loop {
        // Ignores errors of receiving and sending, so that the server keeps running. The client
        // notices a missing answer.
        if let Ok((_, client)) = socket.recv_from(&mut room) {
            socket.send_to(answer(name, client).as_bytes(), client).ok();
        }
    }
}
