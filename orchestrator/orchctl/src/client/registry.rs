//! Credentials that `docker login` has stored for a registry.

use std::io::Write as _;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use serde_json::{Value, json};

use super::{context::DockerConfig, environment};

/// The name under which docker stores credentials for its own registry.
const DOCKER_HUB: &str = "https://index.docker.io/v1/";

/// The variable with logins that take precedence over all others, as in docker. It has the form of
/// `config.json`, with `auths` only.
const VARIABLE: &str = "DOCKER_AUTH_CONFIG";

/// The value of `X-Registry-Auth` for an image; `None` without a login to its registry.
pub fn credentials(image: &str) -> Result<Option<String>> {
    let registry = registry(image);
    let found = match given(environment(VARIABLE).as_deref(), registry)? {
        Some(found) => Some(found),
        None => stored(&DockerConfig::locate(&environment).read()?, registry)?,
    };
    Ok(found.map(|found| URL_SAFE.encode(found.to_string())))
}

/// The login in `DOCKER_AUTH_CONFIG`.
fn given(variable: Option<&str>, registry: &str) -> Result<Option<Value>> {
    let Some(text) = variable else {
        return Ok(None);
    };
    let config: Value = serde_json::from_str(text).context(VARIABLE)?;
    kept(&config, registry).context(VARIABLE)
}

/// The login that docker has stored, in a helper or in its configuration.
fn stored(config: &Value, registry: &str) -> Result<Option<Value>> {
    let named = |helper: &Value| {
        helper
            .as_str()
            .filter(|name| !name.is_empty())
            .map(str::to_owned)
    };
    let helper = named(&config["credHelpers"][registry]);
    match helper.or_else(|| named(&config["credsStore"])) {
        Some(helper) => ask(&helper, registry),
        None => kept(config, registry),
    }
}

/// The registry in an image's name, which has a dot or a port; otherwise Docker Hub.
fn registry(image: &str) -> &str {
    match image.split_once('/') {
        Some((host, _)) if host.contains(['.', ':']) || host == "localhost" => match host {
            "docker.io" | "index.docker.io" => DOCKER_HUB,
            host => host,
        },
        _ => DOCKER_HUB,
    }
}

/// The login among `auths`. Older versions of docker have written addresses as keys, such as
/// `https://registry.example/v1/`.
fn kept(config: &Value, registry: &str) -> Result<Option<Value>> {
    let auths = config["auths"].as_object();
    let mut others = auths.into_iter().flatten();
    let exact = auths.and_then(|auths| auths.get(registry));
    let same_host = || {
        others
            .find(|(key, _)| host(key) == registry)
            .map(|(_, entry)| entry)
    };
    match exact.or_else(same_host) {
        Some(entry) => of_entry(entry, registry),
        None => Ok(None),
    }
}

/// The host and port in an address.
fn host(address: &str) -> &str {
    let schemes = ["https://", "http://"];
    let rest = schemes
        .iter()
        .find_map(|scheme| address.strip_prefix(scheme));
    rest.unwrap_or(address)
        .split('/')
        .next()
        .unwrap_or_default()
}

fn of_entry(entry: &Value, registry: &str) -> Result<Option<Value>> {
    let token = entry["identitytoken"].as_str();
    if let Some(token) = token.filter(|token| !token.is_empty()) {
        return Ok(Some(
            json!({ "identitytoken": token, "serveraddress": registry }),
        ));
    }
    let Some(auth) = entry["auth"].as_str().filter(|auth| !auth.is_empty()) else {
        return Ok(None);
    };
    let wrong = || format!("cannot read docker's stored credentials for {registry}: log in again");
    let pair = STANDARD.decode(auth).with_context(wrong)?;
    let pair = String::from_utf8(pair).with_context(wrong)?;
    let (username, password) = pair.split_once(':').with_context(wrong)?;
    Ok(Some(login(username, password, registry)))
}

fn login(username: &str, password: &str, registry: &str) -> Value {
    // With this name, docker marks a token instead of a password.
    match username {
        "<token>" => json!({ "identitytoken": password, "serveraddress": registry }),
        _ => json!({ "username": username, "password": password, "serveraddress": registry }),
    }
}

/// Asks a credential helper, which reads the registry's name and answers in JSON.
fn ask(helper: &str, registry: &str) -> Result<Option<Value>> {
    let program = format!("docker-credential-{helper}");
    let mut child = Command::new(&program)
        .arg("get")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::inherit())
        .spawn()
        .with_context(|| format!("cannot run the credential helper {program}"))?;
    let mut input = child.stdin.take().context("its input is piped")?;
    input.write_all(registry.as_bytes())?;
    drop(input);
    let output = child.wait_with_output()?;
    let said = String::from_utf8_lossy(&output.stdout);
    if said.contains("credentials not found") {
        return Ok(None);
    }
    ensure!(output.status.success(), "{program}: {}", said.trim());
    let found: Value = serde_json::from_str(&said).with_context(|| program.clone())?;
    let text = |name: &str| found[name].as_str().unwrap_or_default();
    Ok(Some(login(text("Username"), text("Secret"), registry)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn registry_of_an_image_is_read_from_its_name() {
        for (image, expected) in [
            ("redis", DOCKER_HUB),
            ("library/redis:7", DOCKER_HUB),
            ("docker.io/library/redis", DOCKER_HUB),
            ("192.0.2.1:5000/app:1", "192.0.2.1:5000"),
            ("localhost/app", "localhost"),
            ("ghcr.io/a/b@sha256:00", "ghcr.io"),
        ] {
            assert_eq!(registry(image), expected, "{image}");
        }
    }

    #[test]
    fn stored_login_is_converted_for_the_engine() {
        let entry = json!({ "auth": STANDARD.encode("me:se:cret"), "identitytoken": "" });
        let found = of_entry(&entry, "r.example").unwrap().unwrap();
        assert_eq!(found["username"], "me");
        assert_eq!(found["password"], "se:cret");
        assert!(of_entry(&json!({}), "r.example").unwrap().is_none());
        assert!(of_entry(&json!({ "auth": "?" }), "r.example").is_err());
    }

    #[test]
    fn login_is_found_by_the_registrys_name_and_by_its_address() {
        let login = |user: &str| json!({ "auth": STANDARD.encode(format!("{user}:x")) });
        let config = json!({ "credsStore": "", "auths": {
            "https://a.example/v1/": login("address"),
            "b.example": login("name"),
            "https://b.example": login("other"),
            DOCKER_HUB: login("hub"),
        } });
        for (registry, user) in [
            ("a.example", "address"),
            ("b.example", "name"),
            (DOCKER_HUB, "hub"),
        ] {
            let found = stored(&config, registry).unwrap().unwrap();
            assert_eq!(
                (&found["username"], &found["serveraddress"]),
                (&json!(user), &json!(registry))
            );
        }
        assert!(stored(&config, "example").unwrap().is_none());
    }

    #[test]
    fn logins_in_the_variable_docker_auth_config_are_used() {
        let auth = STANDARD.encode("me:x");
        let text = json!({ "auths": { "r.example": { "auth": auth } } }).to_string();
        let found = given(Some(&text), "r.example").unwrap().unwrap();
        assert_eq!(found["username"], "me");
        assert!(given(Some(&text), "other.example").unwrap().is_none());
        assert!(given(None, "r.example").unwrap().is_none());
        let error = given(Some("{"), "r.example").unwrap_err().to_string();
        assert!(error.contains("DOCKER_AUTH_CONFIG"), "{error}");
    }
}
