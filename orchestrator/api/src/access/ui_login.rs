//! The tokens of browsers that are logged in to the web UI.
//!
//! Such a token is no cookie: browsers send cookies to every port of a host, and so to each service
//! that publishes one. It is signed and not stored, so a screen on the wall stays logged in when
//! orchd restarts.

use std::sync::Mutex;
use std::{fs, io};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine as _};
use orch_core::base::time::Timestamp;
use orchd_trust::durable;
use ring::hmac;

use crate::context::Api;
use crate::context::logins::Login;
use crate::error::ApiError;

/// The file in the state folder with the key that signs tokens. Removing it ends all logins.
const KEY_FILE: &str = "page.key";

/// Signs logins.
pub struct Signer(hmac::Key);

impl Signer {
    /// Reads the key, which holds for the current swarm only. Without a file, a new key is used,
    /// and saved if `saves` is set.
    pub fn of(api: &Api, saves: bool) -> Result<Self, ApiError> {
        /// Two first logins at once must not both make a key.
        static FILE: Mutex<()> = Mutex::new(());
        let swarm = api.manager()?.credentials().identity().cluster.clone();
        let file = api.daemon.options().state_dir.join(KEY_FILE);
        let _alone = FILE.lock();
        let secret = match fs::read(&file) {
            Ok(secret) if secret.len() == 32 => Ok(secret),
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Ok(_) | Err(_) => {
                let secret = rand::random::<[u8; 32]>().to_vec();
                let saved = if saves {
                    durable::write(&file, &secret)
                } else {
                    Ok(())
                };
                saved.map(|()| secret)
            }
        };
        let secret = secret.map_err(|error| {
            ApiError::unavailable(format!(
                "cannot use the web UI's signing key {}: {error}",
                file.display()
            ))
        })?;
        Ok(Self::new(&[&secret, swarm.as_str().as_bytes()].concat()))
    }

    fn new(secret: &[u8]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, secret))
    }

    /// The token for a login: `END.LOGIN.SIGNATURE`.
    pub fn sign(&self, login: &Login, end: Timestamp) -> String {
        let login = BASE64.encode(serde_json::to_vec(login).unwrap_or_default());
        self.seal(&format!("{}.{login}", end.as_nanos()))
    }

    fn seal(&self, text: &str) -> String {
        format!(
            "{text}.{}",
            BASE64.encode(hmac::sign(&self.0, text.as_bytes()))
        )
    }

    /// The login and its end, if the token is genuine.
    pub fn open(&self, token: &str) -> Option<(Login, Timestamp)> {
        let (text, signature) = token.rsplit_once('.')?;
        hmac::verify(&self.0, text.as_bytes(), &BASE64.decode(signature).ok()?).ok()?;
        let (end, login) = match text.split_once('.') {
            Some((end, login)) => (
                end,
                serde_json::from_slice(&BASE64.decode(login).ok()?).ok()?,
            ),
            None => (text, Login::default()),
        };
        Some((login, Timestamp::from_nanos(end.parse().ok()?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_cannot_be_prolonged_or_used_with_another_key() {
        let (signer, end) = (Signer::new(b"one"), Timestamp::from_nanos(17));
        let login = Login {
            may_act: true,
            ..Login::default()
        };
        let token = signer.sign(&login, end);
        assert_eq!(signer.open(&token), Some((login, end)));
        assert_eq!(signer.open(&format!("9{token}")), None);
        assert_eq!(signer.open("17."), None);
        assert_eq!(Signer::new(b"other").open(&token), None);
    }

    #[test]
    fn login_of_an_earlier_release_stays_valid_and_cannot_act() {
        let signer = Signer::new(b"one");
        let (login, end) = signer.open(&signer.seal("17")).unwrap();
        assert_eq!((login.may_act, end), (false, Timestamp::from_nanos(17)));
    }
}
