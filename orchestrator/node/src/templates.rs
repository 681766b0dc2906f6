//! Templates in the specs of containers, such as `{{.Node.Hostname}}`. They are filled in for each
//! task on its node, with the same fields and in the same places as in Swarm.

use orch_core::base::ids::NodeId;
use orch_core::objects::mount::MountSource;
use orch_core::objects::node::NodeDescription;
use orch_core::objects::task::{ContainerSpec, TaskOwner};
use orch_core::objects::{FileKind, ServiceSpec, StoredFile, Task, template_values};
use orch_template::{Data, Template, TemplateError, render_whole, render_with};

/// The values for a task's templates.
pub struct Context(Data);

impl Context {
    /// The values for a task on a node.
    pub fn of(task: &Task, node: &NodeId, host: &NodeDescription) -> Self {
        match &task.owner {
            TaskOwner::Service {
                id,
                name,
                slot,
                labels,
            } => {
                let (node, task, slot) = (node.as_str(), task.id.as_str(), slot.to_string());
                Self(template_values(
                    (id.as_str(), name, labels),
                    (node, host),
                    (task, &slot),
                ))
            }
            TaskOwner::Attachment { .. } => Self(Data::Null),
        }
    }

    fn fill(&self, text: &str) -> Result<String, TemplateError> {
        render_whole(&Template::parse(text)?, &self.0)
    }

    /// Fills in everything of a container that may have templates.
    pub fn fill_container(&self, container: &mut ContainerSpec) -> Result<(), TemplateError> {
        for_each(container, |place, text| {
            // A user of another template language may not know that this is a template.
            let hint = "write {{\"{{\"}} for two literal braces";
            let in_place =
                |TemplateError(words)| TemplateError(format!("{place}: {words}; {hint}"));
            *text = self.fill(text).map_err(in_place)?;
            Ok(())
        })
    }

    /// Fills in a secret or config that is a template. It may also use the files and variables of
    /// the container: `{{secret "target"}}`, `{{config "target"}}`, `{{env "NAME"}}`.
    pub fn fill_file(
        &self,
        file: &StoredFile,
        container: &ContainerSpec,
        known: &[std::sync::Arc<StoredFile>],
    ) -> Result<Vec<u8>, TemplateError> {
        let filled = self.fill_text(&file.spec.data.0, container, known);
        let in_file = |TemplateError(words)| TemplateError(format!("{}: {words}", file.spec.name));
        filled.map(String::into_bytes).map_err(in_file)
    }

    fn fill_text(
        &self,
        template: &[u8],
        container: &ContainerSpec,
        known: &[std::sync::Arc<StoredFile>],
    ) -> Result<String, TemplateError> {
        let text = |data: &[u8]| {
            let text = String::from_utf8(data.to_vec());
            text.map_err(|_| TemplateError("its content is not text".to_owned()))
        };
        let mounted = |kind: FileKind, target: &str| {
            let mut mounts = container.files.iter();
            let mount = mounts.find(|mount| mount.kind == kind && mount.target == target);
            let stored = mount.and_then(|mount| known.iter().find(|f| f.id == mount.file));
            let stored = stored.ok_or_else(|| {
                TemplateError(format!("its container has no {} {target}", kind.as_str()))
            })?;
            text(&stored.spec.data.0)
        };
        let variable = |name: &str| {
            let mut pairs = container.env.iter().filter_map(|pair| pair.split_once('='));
            let value = pairs.find(|(known, _)| *known == name);
            Ok(value.map(|(_, value)| value.to_owned()).unwrap_or_default())
        };
        let template = Template::parse(&text(template)?)?;
        render_with(&template, &self.0, &|function, name| match function {
            "secret" => Some(mounted(FileKind::Secret, name)),
            "config" => Some(mounted(FileKind::Config, name)),
            "env" => Some(variable(name)),
            _ => None,
        })
    }
}

/// Refuses a service with templates that no node could fill in.
pub fn check(spec: &ServiceSpec) -> Result<(), TemplateError> {
    let service = ("", spec.name.as_str(), &*spec.labels);
    let anywhere = Context(template_values(
        service,
        ("", &NodeDescription::default()),
        ("", ""),
    ));
    anywhere.fill_container(&mut spec.task.container.clone())
}

/// Whether a container has templates.
pub fn are_in(container: &ContainerSpec) -> bool {
    let mut any = false;
    let looked = for_each(&mut container.clone(), |_, _| {
        any = true;
        Ok(())
    });
    any && looked.is_ok()
}

/// Calls `act` with each text that has a template, and with the name of its place.
fn for_each(
    container: &mut ContainerSpec,
    mut act: impl FnMut(&str, &mut String) -> Result<(), TemplateError>,
) -> Result<(), TemplateError> {
    let mut visit = |place: &str, text: &mut String| match text.contains("{{") {
        true => act(place, text),
        false => Ok(()),
    };
    for pair in &mut container.env {
        if let Some((name, value)) = pair.split_once('=') {
            let mut value = value.to_owned();
            visit(&format!("variable {name}"), &mut value)?;
            *pair = format!("{name}={value}");
        }
    }
    if let Some(name) = &mut container.hostname {
        visit("host name", name)?;
    }
    for mount in &mut container.mounts {
        let place = format!("mount {}", mount.target);
        let mut visit = |text: &mut String| visit(&place, text);
        visit(&mut mount.target)?;
        match &mut mount.source {
            MountSource::Bind { path, .. } => visit(path)?,
            MountSource::Volume {
                name,
                labels,
                options,
                ..
            } => {
                let values = labels.values_mut().chain(options.values_mut());
                let mut all = name.iter_mut().chain(values);
                all.try_for_each(&mut visit)?;
            }
            MountSource::Tmpfs { .. } => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use orch_core::objects::mount::Mount;
    use orchd_cluster::fixtures;

    use super::*;

    fn task() -> Task {
        let state = fixtures::state();
        let of_web = state.tasks().find(|task| task.service().is_some());
        Task::clone(of_web.unwrap())
    }

    fn context(task: &Task) -> Context {
        let host = NodeDescription {
            hostname: "n7".to_owned(),
            os: "linux".to_owned(),
            ..NodeDescription::default()
        };
        Context::of(task, &NodeId::from_random(7), &host)
    }

    #[test]
    fn templates_are_filled_in_with_the_values_of_task_and_node() {
        let task = task();
        let mut container = task.spec.container.clone();
        container.hostname = Some("{{.Service.Name}}-{{.Task.Slot}}".to_owned());
        container.env = vec![
            "HOST={{.Node.Hostname}}/{{.Node.Platform.OS}}".to_owned(),
            "{{.Not}}".to_owned(),
        ];
        container.mounts = vec![Mount {
            target: "/data".to_owned(),
            source: MountSource::bind("/srv/{{.Service.Name}}".to_owned()),
            read_only: false,
        }];
        assert!(are_in(&container));
        context(&task).fill_container(&mut container).unwrap();
        assert_eq!(container.hostname.as_deref(), Some("web-1"));
        assert_eq!(container.env, ["HOST=n7/linux", "{{.Not}}"]);
        let MountSource::Bind { path, .. } = &container.mounts[0].source else {
            panic!("a folder of the host");
        };
        assert_eq!(path, "/srv/web");
        assert!(!are_in(&container));
    }

    #[test]
    fn service_with_invalid_templates_is_refused() {
        let with = |hostname: &str| {
            let mut spec = fixtures::service(1, "web").spec;
            spec.task.container.hostname = Some(hostname.to_owned());
            spec
        };
        assert!(check(&with("{{.Node.Hostname}}")).is_ok());
        assert!(check(&with("{{index .Service.Labels \"nosuch\"}}")).is_ok());
        assert!(check(&with("{{.Node.Hostname")).is_err());
        let error = check(&with("{{.Node.Colour}}")).unwrap_err();
        assert!(error.to_string().contains("Colour"));
    }

    #[test]
    fn template_error_names_the_environment_variable_and_how_to_write_braces() {
        let mut spec = fixtures::service(1, "web").spec;
        let container = &mut spec.task.container;
        container.env = vec!["A=1".to_owned(), "LEGEND={{instance}}".to_owned()];
        let error = check(&spec).unwrap_err().to_string();
        let expected = "template parsing error: variable LEGEND: function \"instance\" not \
             defined; write {{\"{{\"}} for two literal braces";
        assert_eq!(error, expected);
        // The advice in the message works.
        spec.task.container.env = vec![r#"LEGEND={{"{{"}}instance}}"#.to_owned()];
        let mut container = spec.task.container;
        context(&task()).fill_container(&mut container).unwrap();
        assert_eq!(container.env, ["LEGEND={{instance}}"]);
    }
}
