//! Runs the program `probe` at places of the lab. `probe` sends requests and answers them, so that
//! tests can check the traffic.

use std::net::IpAddr;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use xtask_base::cmd::Background;
use xtask_base::wait::secs;
use xtask_base::workspace;

use super::place::Place;

/// Starts a server in the background and waits until it listens. The server answers over TCP and
/// UDP. Each answer contains the server's name, and the client's address as the server sees it. The
/// server ends together with the lab.
pub fn serve(place: &Place, name: &str, port: u16, addresses: &[String]) -> Result<()> {
    let probe = workspace::binary("probe");
    // The script sends the server's output to /dev/null. Otherwise the server would keep this
    // command's output pipes open, and `Cmd::ok`, which reads them to their end, would hang.
    let script = r#""$@" </dev/null >/dev/null 2>&1 &"#;
    place
        .cmd("setsid")?
        .args(["sh", "-c", script, "sh"])
        .arg(probe)
        .args(["serve", name, &port.to_string()])
        .args(addresses)
        .ok()?;
    let own = addresses.first().map_or("127.0.0.1", String::as_str);
    xtask_base::wait::until(&format!("{name} to listen"), secs(10), || {
        match &ask(place, &[format!("tcp,{own},{port}")])?[..] {
            [Ok(_)] => Ok(()),
            answers => bail!("{answers:?}"),
        }
    })
}

/// The answer of a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// An ICMP echo reply, which contains no text.
    Echo,
    /// The line of text with which `probe serve` answers.
    Line {
        /// The server's name.
        server: String,
        /// The client's address, as the server sees it.
        client: IpAddr,
    },
}

/// Sends one request from `place` to each target, all at the same time. Returns the answer or the
/// error for each target, in the order of `targets`. A target is written as
/// `PROTOCOL,HOST[,PORT[,v4|v6]]`.
pub fn ask(place: &Place, targets: &[String]) -> Result<Vec<Result<Answer, String>>> {
    let probe = place.cmd(workspace::binary("probe"))?;
    let shown = probe.arg("ask").args(targets).ok()?;
    let answers: Vec<_> = shown.lines().map(parse).collect();
    ensure!(answers.len() == targets.len(), "probe printed {shown:?}");
    Ok(answers)
}

fn parse(line: &str) -> Result<Answer, String> {
    let Some(answer) = line.strip_prefix("ok ") else {
        return Err(line.trim_start_matches("error ").to_owned());
    };
    if answer == "echo" {
        return Ok(Answer::Echo);
    }
    answer
        .split_once(' ')
        .and_then(|(server, client)| {
            Some(Answer::Line {
                server: server.to_owned(),
                client: client.parse().ok()?,
            })
        })
        .ok_or_else(|| format!("a strange answer: {answer:?}"))
}

/// Conversations that continue in the background. Each sends requests to one server again and
/// again, to detect an interruption.
#[derive(Debug)]
pub struct Held {
    probe: Background,
}

/// Begins a conversation with each target: repeated requests on one TCP connection, over UDP, or as
/// pings. Returns when every target has answered, and fails if one does not. The conversations
/// continue in the background until [`Held::end`].
pub fn hold(place: &Place, targets: &[String]) -> Result<Held> {
    let probe = place.cmd(workspace::binary("probe"))?;
    let mut probe = probe.arg("hold").args(targets).background()?;
    let begun = probe.line()?;
    ensure!(
        begun.as_deref() == Some("held"),
        "not all of {} answer; the output of probe is above",
        targets.join(" ")
    );
    Ok(Held { probe })
}

impl Held {
    /// Ends the conversations. If some were interrupted before, returns an error that names these.
    pub fn end(self) -> Result<()> {
        let lines = self.probe.finish().context("probe has died")?;
        ensure!(!lines.is_empty(), "probe has died");
        let broken: Vec<&String> = lines.iter().filter(|l| !l.starts_with("ok ")).collect();
        ensure!(broken.is_empty(), "conversations ended: {broken:?}");
        Ok(())
    }
}

/// New connections that the program `probe` opens at a steady rate in the background.
#[derive(Debug)]
pub struct Load {
    probe: Background,
    targets: Vec<String>,
}

/// Begins to open new connections: `per_second` connections a second to each target.
pub fn load(place: &Place, per_second: u32, targets: &[String]) -> Result<Load> {
    /// Time limit for connecting, and for the answer. In the lab, every answer arrives earlier.
    const LIMIT: Duration = secs(3);
    load_within(place, per_second, targets, LIMIT)
}

/// Begins to open `per_second` new connections a second to each target, in the background.
/// Connecting may take up to `limit`, and so may the answer. This is for slow machines, on which
/// the fixed time limit of [`load`] is too short.
pub fn load_within(
    place: &Place,
    per_second: u32,
    targets: &[String],
    limit: Duration,
) -> Result<Load> {
    let probe = place.cmd(workspace::binary("probe"))?;
    let numbers = [u64::from(per_second), limit.as_secs()].map(|number| number.to_string());
    let probe = probe.arg("load").args(numbers).args(targets);
    let mut probe = probe.background()?;
    ensure!(probe.line()?.as_deref() == Some("begun"), "probe has died");
    Ok(Load {
        probe,
        targets: targets.to_vec(),
    })
}

impl Load {
    /// Stops opening connections and returns their number. Fails if one of them got no answer.
    pub fn end(self) -> Result<u64> {
        let lines = self.probe.finish().context("probe has died")?;
        ensure!(lines.len() == self.targets.len(), "probe printed {lines:?}");
        let mut all = 0;
        for (target, line) in self.targets.iter().zip(&lines) {
            let mut words = line.splitn(3, ' ');
            let mut number = || words.next().and_then(|word| word.parse::<u64>().ok());
            let (made, failed) = number().zip(number()).context("two numbers")?;
            let first = words.next().unwrap_or_default();
            ensure!(
                failed == 0,
                "{target}: {failed} of {made} failed, the first {first}"
            );
            all += made;
        }
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_are_read_from_the_output_of_probe() {
        let line = Answer::Line {
            server: "near".to_owned(),
            client: "fd00::1".parse().unwrap(),
        };
        assert_eq!(parse("ok near fd00::1"), Ok(line));
        assert_eq!(parse("ok echo"), Ok(Answer::Echo));
        assert_eq!(parse("error no answer"), Err("no answer".to_owned()));
        assert!(parse("ok near").is_err());
    }
}
