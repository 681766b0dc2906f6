//! `X-Registry-Auth`: credentials with which the swarm's nodes pull a service's image.

use base64::Engine as _;
use base64::alphabet::URL_SAFE;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use http::{HeaderMap, HeaderName};
use orch_core::objects::RegistryCredentials;
use serde_json::{Map, Value};

use crate::convert::ConvertError;

/// The header's name.
pub const HEADER: HeaderName = HeaderName::from_static("x-registry-auth");
/// Some clients send padding, some do not.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &URL_SAFE,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// The credentials in a request. A client that has none sends an empty object.
pub fn credentials(headers: &HeaderMap) -> Result<Option<RegistryCredentials>, ConvertError> {
    let Some(header) = headers.get(&HEADER).filter(|header| !header.is_empty()) else {
        return Ok(None);
    };
    decode(header.to_str().map_err(|_| bad("not valid text"))?)
}

fn bad(reason: &str) -> ConvertError {
    ConvertError::invalid("X-Registry-Auth header", reason)
}

/// The credentials in a value of the header.
pub fn decode(value: &str) -> Result<Option<RegistryCredentials>, ConvertError> {
    // Portainer uses the other alphabet of base 64, which the nodes' engines would not read.
    let value = value.replace('+', "-").replace('/', "_");
    let json = BASE64.decode(&value);
    let json = json.map_err(|_| bad("expected base64"))?;
    let fields: Map<String, Value> =
        serde_json::from_slice(&json).map_err(|_| bad("expected an encoded JSON object"))?;
    let says_something = fields.values().any(|value| value != "");
    Ok(says_something.then_some(RegistryCredentials(value)))
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    fn read(value: &'static str) -> Result<Option<RegistryCredentials>, ConvertError> {
        credentials(&HeaderMap::from_iter([(
            HEADER,
            HeaderValue::from_static(value),
        )]))
    }

    #[test]
    fn registry_credentials_are_kept_with_or_without_padding_and_hidden_from_logs() {
        // {"username":"a","password":"b"}, with padding and without
        for header in [
            "eyJ1c2VybmFtZSI6ImEiLCJwYXNzd29yZCI6ImIifQ==",
            "eyJ1c2VybmFtZSI6ImEiLCJwYXNzd29yZCI6ImIifQ",
        ] {
            let credentials = read(header).unwrap().unwrap();
            assert_eq!(credentials.0, header);
            assert_eq!(format!("{credentials:?}"), "RegistryCredentials");
        }
    }

    #[test]
    fn registry_credentials_in_standard_base_64_are_converted_to_the_alphabet_for_urls() {
        let given = "eyJ1c2VybmFtZSI6ImFiYyIsInBhc3N3b3JkIjoieD4+Pj8/P35+fiJ9";
        let for_urls = "eyJ1c2VybmFtZSI6ImFiYyIsInBhc3N3b3JkIjoieD4-Pj8_P35-fiJ9";
        assert_eq!(read(given).unwrap().unwrap().0, for_urls);
    }

    #[test]
    fn empty_registry_credentials_count_as_none_and_malformed_ones_are_refused() {
        assert_eq!(read("e30="), Ok(None));
        assert_eq!(credentials(&HeaderMap::new()), Ok(None));
        assert!(read("?").is_err() && read("eyJ1").is_err());
    }
}
