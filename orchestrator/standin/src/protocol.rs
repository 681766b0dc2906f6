//! What every answer to the engine has in common, and the sockets' places.

use std::path::{Path, PathBuf};

/// The content type that the engine expects.
pub const CONTENT_TYPE: &str = "application/vnd.docker.plugins.v1.2+json";
/// Maximum size of a call, in bytes: a container's labels and options.
pub const CALL_SIZE: usize = 2 << 20;
/// The call that follows a join. Its answer is fixed, but orchd uses the moment to correct the
/// container's `/etc/hosts`.
pub const ENDPOINT_INFO: &str = "/NetworkDriver.EndpointOperInfo";

/// The socket that the engine calls. Its name is the driver's.
pub fn engine_socket(plugin_dir: &Path) -> PathBuf {
    plugin_dir.join("orchd.sock")
}

/// The socket at which the stand-in calls orchd. It has a folder of its own, because the engine
/// takes every socket in its plugin folder for a plugin.
pub fn orchd_socket(plugin_dir: &Path) -> PathBuf {
    plugin_dir.join("orchd/driver.sock")
}

/// The answer to a call whose answer never changes. The engine must get these ones even if orchd is
/// down: it asks for a driver's abilities once, and ignores a driver that did not report them.
pub fn fixed_answer(path: &str) -> Option<&'static str> {
    Some(match path {
        "/Plugin.Activate" => r#"{"Implements":["NetworkDriver","IpamDriver"]}"#,
        // Each engine has its own copy of a network, and they reach one another.
        "/NetworkDriver.GetCapabilities" => r#"{"Scope":"local","ConnectivityScope":"global"}"#,
        "/IpamDriver.GetCapabilities" => {
            r#"{"RequiresMACAddress":false,"RequiresRequestReplay":false}"#
        }
        "/IpamDriver.GetDefaultAddressSpaces" => {
            concat!(
                r#"{"LocalDefaultAddressSpace":"orchd-local","#,
                r#""GlobalDefaultAddressSpace":"orchd-global"}"#
            )
        }
        ENDPOINT_INFO => r#"{"Value":{}}"#,
        "/NetworkDriver.DiscoverNew"
        | "/NetworkDriver.DiscoverDelete"
        | "/IpamDriver.ReleasePool" => "{}",
        _ => return None,
    })
}

/// The body of an answer whose HTTP status says that the call failed. The engine logs these words,
/// and shows them to the user who starts a container.
pub fn failure(words: &str) -> String {
    serde_json::json!({ "Err": words }).to_string()
}
