//! Adds a link and a secret's permissions to a generated project.

use rand::RngExt as _;
use rand::rngs::StdRng;

use super::SERVICES;

const MODES: [&str; 4] = ["600", "640", "644", "400"];
/// The checkout's owner, and another user.
const OWNERS: [&str; 2] = ["0", "70"];

/// The story's first command.
const FIRST_UP: &str = "compose up -d; observe\n";

pub fn add(random: &mut StdRng, file: &mut String, story: &mut String) {
    assert!(story.contains(FIRST_UP));
    *file = file.replacen(
        "services:\n",
        &format!("services:\n{}\n", service(random)),
        1,
    );
    let first = format!("{}\n{FIRST_UP}{}\n", permissions(random), observation());
    *story = story.replacen(FIRST_UP, &first, 1);
}

/// A service for `run`, whose link hides the name of another service.
fn service(random: &mut StdRng) -> String {
    let target = random.random_range(..SERVICES.len());
    let hidden = (target + random.random_range(1..SERVICES.len())) % SERVICES.len();
    let (target, hidden) = (SERVICES[target], SERVICES[hidden]);
    format!("  linked: {{image: 'busybox:1.35', profiles: [linked], links: ['{target}:{hidden}']}}")
}

/// Comes before the first `up`.
fn permissions(random: &mut StdRng) -> String {
    let mode = MODES[random.random_range(..MODES.len())];
    let owner = OWNERS[random.random_range(..OWNERS.len())];
    format!("chmod {mode} password; chown {owner} password")
}

/// Prints which names have the same addresses, for the linked service and for another one.
fn observation() -> String {
    let (names, other) = (SERVICES.join(" "), SERVICES[0]);
    format!(
        r#"alike='addresses() {{ nslookup -type=a $1. | grep -A 1 ^Name | grep ^Address | sort; }}
for a in {names}; do for b in {names}; do
    [ "$(addresses $a)" != "$(addresses $b)" ] || echo "$a is $b: $(addresses $a | wc -l)"
done; done'
$COMPOSE run --rm -T linked sh -c "$alike" </dev/null
inside {other} sh -c "$alike""#
    )
}
