//! The labels and names of a project's objects. Stored specs and volumes have them, so they never
//! change.

use std::collections::BTreeMap;

/// Label of everything that belongs to a stack.
pub const NAMESPACE: &str = "com.docker.stack.namespace";
/// The label that Docker Compose gives a project's objects.
pub const PROJECT: &str = "com.docker.compose.project";
/// Label of a container: its service's key. The service has it too, if its name has another one.
pub const SERVICE: &str = "com.docker.compose.service";
/// Label of the services of `compose run`.
pub const ONE_OFF: &str = "com.docker.compose.oneoff";
/// Label of such a service: the name from `run --name`.
pub const RUN_NAME: &str = "orchctl.compose.run-name";
/// Label of such a service: the leader removes it once its command has exited.
pub const AUTO_REMOVE: &str = "orchctl.compose.auto-remove";
/// Label of a service: its image as the file names it.
pub const IMAGE: &str = "com.docker.stack.image";
/// Label of a service: the ID of its image's content in the engine that it was pushed from.
pub const IMAGE_ID: &str = "com.docker.compose.image";
/// Label of a service: when its pushed image was built.
pub const IMAGE_CREATED: &str = "orchctl.compose.image-created";
/// Label of a service: the short IDs of the pushed images that it ran before, the newest first.
pub const EARLIER_IMAGES: &str = "orchctl.compose.earlier-images";
/// The labels of a service that change with its image.
pub const OF_IMAGE: [&str; 4] = [IMAGE, IMAGE_ID, IMAGE_CREATED, EARLIER_IMAGES];
/// Label of a service with `x-orch: {backup: false}`, whose volumes `compose backup` leaves out.
pub const NO_BACKUP: &str = "orchctl.compose.no-backup";
/// Label of a volume that stands for a directory of the project: its relative path.
pub const DIRECTORY: &str = "orch.compose.directory";
/// Label of such a volume: the fingerprint of the files that it was deployed with.
pub const CONTENT: &str = "orchctl.compose.content";
/// Label of a volume that stands for an anonymous one: `image` or `file`, whichever declares it.
pub const ANONYMOUS: &str = "orch.compose.anonymous";
/// Label of such a volume: what sets it apart from the earlier ones of its service.
pub const GENERATION: &str = "orchctl.compose.generation";

/// The volumes by slot that a mount has taken over from Docker Compose. Its source has the form
/// `{{if eq .Task.Slot "1"}}NAME{{else}}...{{end}}`, which a deployer's source cannot have.
pub fn adopted_volumes(source: &str) -> BTreeMap<u64, String> {
    if !source.starts_with("{{if ") {
        return BTreeMap::new();
    }
    let parse = |branch: &str| {
        let (slot, rest) = branch.split_once("\"}}")?;
        Some((slot.parse().ok()?, rest.get(..64)?.to_owned()))
    };
    source
        .split("{{if eq .Task.Slot \"")
        .filter_map(parse)
        .collect()
}

/// Whether a template gives some replica the volume with this name.
pub fn is_of_replica(volume: &str, template: &str) -> bool {
    let template = template.replace(' ', "");
    let usual = template.rsplit("{{else}}").next().unwrap_or_default();
    let parts = usual
        .trim_end_matches("{{end}}")
        .split_once("{{.Task.Slot}}");
    let slot = parts.and_then(|(prefix, suffix)| volume.strip_prefix(prefix)?.strip_suffix(suffix));
    slot.is_some_and(|slot| slot.parse::<u64>().is_ok())
}

/// Whether two names are those of one replica's anonymous volume, perhaps in different generations.
/// `down` and `up` give a service a new generation.
pub fn is_same_anonymous(first: &str, second: &str, project: &str) -> bool {
    let without_generation = |volume: &str| {
        let key = owner_of_anonymous(volume, project)?;
        let mut parts = volume[project.len() + key.len() + 2..].split('_');
        let (path, slot) = (parts.next()?, parts.next_back()?);
        Some(format!("{key}_{path}_{slot}"))
    };
    without_generation(first).is_some_and(|name| Some(name) == without_generation(second))
}

/// The generation in the name of an anonymous volume. The first one has none.
pub fn generation_of<'a>(volume: &'a str, project: &str) -> Option<&'a str> {
    let key = owner_of_anonymous(volume, project)?;
    let parts = Vec::from_iter(volume[project.len() + key.len() + 2..].split('_'));
    match parts[..] {
        [_path, generation, _slot] => Some(generation),
        _ => None,
    }
}

/// The service's key in the name of an anonymous volume, which is
/// `PROJECT_KEY_PATH-DIGEST[_GENERATION]_SLOT`. Only the project and the key can have underscores.
pub fn owner_of_anonymous<'a>(volume: &'a str, project: &str) -> Option<&'a str> {
    let is_hexadecimal = |text: &str| text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let (rest, slot) = volume
        .strip_prefix(project)?
        .strip_prefix('_')?
        .rsplit_once('_')?;
    slot.parse::<u64>().ok()?;
    let (mut key, mut path) = rest.rsplit_once('_')?;
    if path.len() > 8 && is_hexadecimal(path) {
        (key, path) = key.rsplit_once('_')?;
    }
    let digest = path.rsplit('-').next()?;
    (digest.len() == 8 && is_hexadecimal(digest)).then_some(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn anonymous_volume_is_the_same_in_each_generation_but_not_in_another_slot() {
        let is_same = |other| is_same_anonymous("an_my_app_d-4823e769_1", other, "an");
        assert!(is_same("an_my_app_d-4823e769_1a2de983aee_1"));
        assert!(!is_same("an_my_app_d-4823e769_1a2de983aee_2"));
        assert!(!is_same("an_my_app_e-4823e769_1") && !is_same("an_app_d-4823e769_1"));
        assert!(!is_same_anonymous("an_data", "an_data", "an"));
    }
}
