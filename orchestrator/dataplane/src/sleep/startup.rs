//! Recognizes a server that accepts connections, but refuses clients until it has started. Pure.

/// A protocol in which a server says that it is still starting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dialect {
    Postgres,
    /// Also that of Valkey.
    Redis,
}

/// What the beginning of a response shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Starting,
    /// Anything else, also an error or another protocol: waiting would not help the client.
    Ready,
    /// More bytes are needed.
    Incomplete,
}

/// The most bytes of a response that are read.
pub(super) const MAX_RESPONSE: usize = 1024;

/// A `StartupMessage` of protocol 3.0, as `pg_isready` sends it. The server checks its own state
/// before the user, whose name explains the line that it may log. Nobody is logged in.
const POSTGRES_STARTUP: &[u8] = b"\0\0\0\x1a\0\x03\0\0user\0orchd_probe\0\0";
/// The field of an `ErrorResponse` with the SQLSTATE `cannot_connect_now`.
const CANNOT_CONNECT_NOW: &[u8] = b"C57P03";
/// A standby that never takes clients has the same SQLSTATE, and differs only in this detail. In
/// another language, its clients get their error later.
const NO_HOT_STANDBY: &[u8] = b"DHot standby mode is disabled.";

const REDIS_PING: &[u8] = b"*1\r\n$4\r\nPING\r\n";
/// With a password, Redis responds `-NOAUTH` instead, and no command without one shows its state.
const REDIS_LOADING: &[u8] = b"-LOADING ";

impl Dialect {
    /// Only the standard ports have one, because other programs must not get unexpected bytes.
    pub(super) fn of_port(port: u16) -> Option<Self> {
        match port {
            5432 => Some(Self::Postgres),
            6379 => Some(Self::Redis),
            _ => None,
        }
    }

    pub(super) fn request(self) -> &'static [u8] {
        match self {
            Self::Postgres => POSTGRES_STARTUP,
            Self::Redis => REDIS_PING,
        }
    }

    pub(super) fn judge(self, response: &[u8]) -> Verdict {
        match self {
            Self::Postgres => judge_postgres(response),
            Self::Redis if response.starts_with(REDIS_LOADING) => Verdict::Starting,
            Self::Redis if REDIS_LOADING.starts_with(response) => Verdict::Incomplete,
            Self::Redis => Verdict::Ready,
        }
    }
}

/// An `ErrorResponse` is `E`, a length that counts itself, and fields that end with a zero.
fn judge_postgres(response: &[u8]) -> Verdict {
    if response.first().is_some_and(|kind| *kind != b'E') {
        return Verdict::Ready;
    }
    let Some((&[_, a, b, c, d], rest)) = response.split_first_chunk() else {
        return Verdict::Incomplete;
    };
    let length = u32::from_be_bytes([a, b, c, d]) as usize;
    if !(4..MAX_RESPONSE).contains(&length) {
        return Verdict::Ready;
    }
    let Some(fields) = rest.get(..length - 4) else {
        return Verdict::Incomplete;
    };
    let has = |wanted: &[u8]| fields.split(|byte| *byte == 0).any(|field| field == wanted);
    if has(CANNOT_CONNECT_NOW) && !has(NO_HOT_STANDBY) {
        Verdict::Starting
    } else {
        Verdict::Ready
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Incomplete, Ready, Starting};
    use super::*;

    fn error(fields: &[&str]) -> Vec<u8> {
        let fields = format!("SFATAL\0VFATAL\0{}\0\0", fields.join("\0"));
        let length = u32::try_from(fields.len() + 4).unwrap().to_be_bytes();
        [b"E", &length[..], fields.as_bytes()].concat()
    }

    #[test]
    fn only_the_standard_ports_have_a_dialect() {
        let ports = (0..=u16::MAX).filter(|port| Dialect::of_port(*port).is_some());
        assert_eq!(Vec::from_iter(ports), [5432, 6379]);
        assert_eq!(usize::from(POSTGRES_STARTUP[3]), POSTGRES_STARTUP.len());
    }

    #[test]
    fn postgres_is_starting_only_with_its_sqlstate() {
        let starting = error(&["C57P03", "Mdas Datenbanksystem startet"]);
        for length in 0..starting.len() {
            assert_eq!(Dialect::Postgres.judge(&starting[..length]), Incomplete);
        }
        assert_eq!(Dialect::Postgres.judge(&starting), Starting);
        for response in [
            &b"R\0\0\0\x08\0\0\0\0"[..],
            &error(&["C28000", "Mno pg_hba.conf entry for C57P03"]),
            &error(&["C53300", "Msorry, too many clients already"]),
            // PgBouncer.
            &error(&["C08P01", "Mno such database: orchd_probe"]),
            &error(&["C57P03", "DHot standby mode is disabled."]),
            b"ERROR\r\n",
            b"E\0\0\0\0",
            b"HTTP/1.1 400 Bad Request\r\n",
        ] {
            assert_eq!(Dialect::Postgres.judge(response), Ready, "{response:?}");
        }
    }

    #[test]
    fn redis_is_starting_only_while_it_loads() {
        for (response, verdict) in [
            (
                "-LOADING Redis is loading the dataset in memory\r\n",
                Starting,
            ),
            (
                "-LOADING Valkey is loading the dataset in memory\r\n",
                Starting,
            ),
            ("-LOAD", Incomplete),
            ("+PONG\r\n", Ready),
            ("-NOAUTH Authentication required.\r\n", Ready),
            ("-MASTERDOWN Link with MASTER is down\r\n", Ready),
            // A TLS alert.
            ("\x15\x03\x03\0\x02\x02\x46", Ready),
        ] {
            assert_eq!(Dialect::Redis.judge(response.as_bytes()), verdict);
        }
    }
}
