//! Turns files into one that means the same in any folder.

use orch_stack_file::{Diagnostic, Document, Fields, Map, Node, Value};

use super::{Project, container};

/// Keeps only the services of the project's profiles, and writes variables from files and from the
/// user's environment into `environment`.
///
/// # Errors
///
/// A file that cannot be read, and where it is named.
pub fn complete(document: &mut Document, project: &Project<'_>) -> Result<(), Diagnostic> {
    let services = document.root.get_mut("services");
    let Some(services) = services.and_then(Node::as_map_mut) else {
        return Ok(());
    };
    for (name, mut service) in std::mem::take(services) {
        if !project.has_profile(&name, &service)? {
            continue;
        }
        let variables = environment(&name, &service, project, document.interpolated)?;
        let mut environment = Node::null(service.place.clone());
        if let Some(service) = service.as_map_mut() {
            service.remove("profiles");
            service.remove("env_file");
            if !variables.is_empty() {
                environment.value = Value::Map(variables);
                service.insert("environment".to_owned(), environment);
            }
        }
        services.insert(name, service);
    }
    Ok(())
}

/// All variables of a service. Values in the file itself stay as they are.
fn environment(
    name: &str,
    service: &Node,
    project: &Project<'_>,
    interpolated: bool,
) -> Result<Map, Diagnostic> {
    let mut fields = Fields::of(service, format!("services.{name}"))?;
    let all = container::environment(&mut fields, project)?;
    let said = service.get("environment").and_then(Node::as_map);
    let variables = all.into_iter().map(|(name, value)| {
        let said = said.and_then(|said| said.get(&name));
        if let Some(node) = said.filter(|node| node.value != Value::Null) {
            return (name, node.clone());
        }
        let mut node = Node::null(service.place.clone());
        if let Some(value) = value {
            // Otherwise the next reader would take them for variables.
            let text = match interpolated {
                true => value,
                false => value.replace('$', "$$"),
            };
            node.value = Value::Text { text, plain: false };
        }
        (name, node)
    });
    Ok(variables.collect())
}
