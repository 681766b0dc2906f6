//! Asks a Redis to save before its volume is copied. By default it writes its keys only after
//! minutes, or when it shuts down.

use orch_common::stores::{REDIS, option_values, short_name};

use crate::objects::task::ContainerSpec;

/// Succeeds if no server runs, or if it is a cache or has an append-only file. `SAVE` would block
/// the clients, and the first `BGSAVE` may only find one that began before the last writes.
pub const SAVE: &str = r#"
for file in /proc/[0-9]*/comm; do
    read -r name <"$file" && case $name in redis-server | valkey-server) server=$file ;; esac
done 2>/dev/null
[ -n "$server" ] || exit 0
cli=$(command -v redis-cli || command -v valkey-cli) || { echo 'it has no redis-cli'; exit 1; }
ask() { "$cli" -p "$ORCH_PORT" "$@" 2>&1; }
has() { case $(ask INFO persistence) in *"$1"*) ;; *) false ;; esac; }
settle() { while has rdb_bgsave_in_progress:1; do sleep 0.1; done; }
for password in "$ORCH_PASSWORD" "$REDIS_PASSWORD" "$VALKEY_PASSWORD" \
    "$(cat "${REDIS_PASSWORD_FILE:-/dev/null}")"
do [ "$(ask PING)" = PONG ] || export REDISCLI_AUTH="$password"; done
answer=$(ask PING)
if [ "$answer" != PONG ]; then
    for file in appendonly* /data/appendonly*; do [ ! -e "$file" ] || exit 0; done
    echo $answer; exit 1
fi
if has aof_enabled:1 || has 'rdb_changes_since_last_save:0'; then exit 0; fi
[ "$(ask CONFIG GET save)" != save ] || exit 0
settle
case $(ask BGSAVE) in *'Background sav'*) ;; *) echo 'it has refused BGSAVE'; exit 1 ;; esac
settle
has rdb_last_bgsave_status:ok || { echo 'its BGSAVE has failed'; exit 1; }
"#;

/// The environment for [`SAVE`], if a container has the image of a Redis.
pub fn environment(container: &ContainerSpec) -> Option<Vec<String>> {
    let name = short_name(&container.image);
    let parts = || {
        container
            .command
            .iter()
            .chain(&container.args)
            .chain(&container.env)
    };
    if !REDIS.split(' ').any(|it| it == name) || parts().any(|it| it.contains("--sentinel")) {
        return None;
    }
    let ports = option_values(parts(), "--port REDIS_PORT_NUMBER VALKEY_PORT_NUMBER");
    let port = ports.iter().find_map(|it| it.parse::<u16>().ok());
    // As an argument of its own, a password can have any character.
    let words = Vec::from_iter(container.command.iter().chain(&container.args));
    let whole = words.windows(2).find(|pair| pair[0] == "--requirepass");
    let password = whole.map(|pair| pair[1].as_str());
    let password = password.or_else(|| option_values(parts(), "--requirepass").pop());
    Some(vec![
        format!("ORCH_PORT={}", port.unwrap_or(6379)),
        format!("ORCH_PASSWORD={}", password.unwrap_or_default()),
    ])
}
