//! What belongs to a deployer's stacks.
//!
//! An object is part of a stack if it has the stack's label, and its name begins with the stack's
//! name. The label alone would let a deployer take the names of other stacks before they exist.

use std::cell::OnceCell;
use std::collections::BTreeSet;

use super::pattern::{is_only_matched, is_used};
use super::verdict::{
    Verdict, all, forbidden, needs_edit, needs_grant, needs_operator, refuse, refuse_if,
    refuse_setting,
};
use crate::base::ids::FileId;
use crate::control::networking::network::encrypts_by_default;
use crate::control::{ControlError, MissingRight};
use crate::networking::network::policy::name_in_rules;
use crate::objects::mount::MountSource;
use crate::objects::net::is_any;
use crate::objects::options::volumes::REPOSITORY;
use crate::objects::token::{Grants, OWNER_LABELS, Rights, STACK, Scope, stack_of};
use crate::objects::{FileKind, ImageRef, Labels, NetworkSpec, Service, ServiceSpec};
use crate::store::State;
use crate::volumes::volume_binding::Group;

/// Labels that tools trust because orchd or the engine sets them.
const SYSTEM_LABELS: [&str; 2] = ["com.orchd.", "com.docker.swarm."];

/// A deployer in one state of the cluster.
pub(super) struct Deployer<'a> {
    pub(super) state: &'a State,
    pub(super) grants: &'a Grants,
    scope: Scope,
    others: OnceCell<BTreeSet<String>>,
}

/// One of its stacks.
pub(super) struct Stack<'a> {
    pub(super) deployer: &'a Deployer<'a>,
    pub(super) name: &'a str,
}

impl<'a> Deployer<'a> {
    pub(super) fn new(state: &'a State, rights: &'a Rights) -> Self {
        Self {
            state,
            grants: &rights.grants,
            scope: rights.scope(),
            others: OnceCell::new(),
        }
    }

    /// The stack of the object with these labels, if it is the deployer's.
    pub(super) fn of(&'a self, labels: &'a Labels) -> Result<Stack<'a>, ControlError> {
        self.stack(stack_of(labels))
    }

    pub(super) fn stack(&'a self, name: Option<&'a str>) -> Result<Stack<'a>, ControlError> {
        let field = format!("Labels.{STACK}");
        match name {
            Some(name) if self.scope.has_stack(Some(name)) => Ok(Stack {
                deployer: self,
                name,
            }),
            Some(name) => {
                let own = self.own_names();
                let note = if own.contains('*') {
                    ", with only a-z, 0-9 and - for the *"
                } else {
                    ""
                };
                let edit =
                    format!("use {own} as the name of the stack or project (compose -p){note}");
                // A token for branches must not be told to ask for their source.
                if self.grants.data_sources.contains(name) {
                    let reason = format!("{edit}. This token may only copy the data of {name}");
                    return Err(forbidden(field, reason));
                }
                let what = format!("{edit}. The name {name}");
                Err(needs_grant(field, &what, &format!("--stack {name}")))
            }
            None => {
                let edit = format!(
                    "deploy it in a stack, or set this label to {}",
                    self.own_names()
                );
                Err(needs_edit(field, "an object outside of stacks", edit))
            }
        }
    }

    fn own_names(&self) -> String {
        match &self.scope {
            Scope::Stacks(names) => Vec::from_iter(names.iter().map(String::as_str)).join(" or "),
            Scope::AllStacks | Scope::Cluster => "any name".to_owned(),
        }
    }

    pub(super) fn owns(&self, labels: &Labels) -> bool {
        self.scope.has(labels)
    }

    /// The stacks that are not the deployer's, in lowercase. Removed ones count while they have
    /// volumes, and future ones as soon as they have a token.
    fn others(&self) -> &BTreeSet<String> {
        self.others.get_or_init(|| {
            let state = self.state;
            let deployed = state.services().filter_map(|it| it.spec.labels.get(STACK));
            let planned = state.tokens().flat_map(|token| &token.rights.stacks);
            let hosts = state.nodes().filter_map(|node| node.description.as_ref());
            let all = deployed
                .chain(planned)
                .chain(hosts.flat_map(|host| &host.volume_owners));
            let others = all.filter(|name| !self.scope.has_stack(Some(name)));
            others.map(|name| name.to_lowercase()).collect()
        })
    }

    /// Succeeds if `check` does for the stack that a name may belong to.
    fn in_any_stack(&self, name: &str, check: impl Fn(&Stack<'_>) -> Verdict) -> bool {
        let prefixes = name
            .match_indices(['_', '-', '/'])
            .map(|(end, _)| &name[..end]);
        let mut stacks = prefixes.filter_map(|prefix| self.stack(Some(prefix)).ok());
        stacks.any(|stack| check(&stack).is_ok())
    }

    pub(super) fn check_any_volume(&self, name: &str) -> Verdict {
        let is_own = self.in_any_stack(name, |stack| stack.check_volume("", name));
        refuse_if(
            !is_own,
            "Name",
            format!("the volume {name} of another stack"),
        )
    }

    /// A backup also saves volumes of the same group, pauses their tasks and runs their hooks.
    pub(super) fn check_backup(&self, name: &String, repository: Option<&str>) -> Verdict {
        let group = Group::of(self.state, [name]);
        let mut volumes = group.volumes();
        if volumes.any(|volume| self.check_any_volume(&volume.name).is_err())
            || group
                .services(self.state)
                .iter()
                .any(|user| !self.owns(&user.spec.labels))
        {
            return Err(needs_operator(
                "Name",
                format!("the volume {name}, which another stack uses,"),
            ));
        }
        let users = group
            .services(self.state)
            .into_iter()
            .map(|user| self.check_existing(user));
        all(users.chain(repository.map(|secret| self.check_repository("repository", secret))))
    }

    /// Nodes run restic as root with the settings in the repository's secret, so the deployer must
    /// not be able to write it.
    pub(super) fn check_repository(&self, field: &str, secret: &str) -> Verdict {
        let file = self.state.file_by_name(FileKind::Secret, secret);
        let is_writable = file.is_none_or(|file| self.scope.has_stack(stack_of(&file.spec.labels)))
            && self.in_any_stack(secret, |stack| stack.check_name("", secret));
        if is_writable {
            return Err(own_repository(field));
        }
        self.check_shared_repository(field, secret)
    }

    /// Fails unless a pushed image with this name is the deployer's.
    pub(super) fn check_image_name(&self, name: &str) -> Verdict {
        let repository = ImageRef::parse(name).repository;
        // A first part with a dot or a colon is a registry, whose images others may use.
        let registry = repository
            .split_once('/')
            .filter(|(host, _)| host.contains(['.', ':']));
        let is_own = |stack: &Stack<'_>| stack.check_prefix("", repository, "-_/");
        if self.grants.images.contains(repository)
            || (registry.is_none() && self.in_any_stack(repository, is_own))
        {
            return Ok(());
        }
        let what =
            format!("begin the image's name with the stack's and \"-\". The name {repository}");
        Err(needs_grant(
            "Image",
            &what,
            &format!("--image {repository}"),
        ))
    }

    /// A pushed image hides the registry's image of that name from every service.
    pub(super) fn check_push(&self, name: &str) -> Verdict {
        self.check_image_name(name)?;
        let pushed = ImageRef::parse(name);
        let names_it = |it: &&Service| it.spec.task.container.image_ref().has_same_tag(&pushed);
        let mut users = self.state.services().map(AsRef::as_ref).filter(names_it);
        let is_shared = users.any(|user| self.check_existing(user).is_err());
        refuse_if(
            is_shared,
            "Image",
            format!("replacing {name}, which an operator's service uses,"),
        )
    }

    pub(super) fn check_service(&self, spec: &ServiceSpec) -> Verdict {
        all([self.check_alone(spec), self.check_owners(spec)])
    }

    /// Leaves out the services whose namespaces it joins.
    pub(super) fn check_alone(&self, spec: &ServiceSpec) -> Verdict {
        let stack = self.of(&spec.labels)?;

        let parent = name_in_rules(&spec.name, &spec.labels);
        let parent = self
            .state
            .service_by_name(parent)
            .filter(|it| it.spec.name != spec.name);
        let is_foreign = parent.is_some_and(|it| !self.owns(&it.spec.labels));
        all([
            stack.check_draft(spec),
            refuse_if(
                is_foreign,
                "Name",
                "a one-off job of another stack's service",
            ),
            stack.check_networks(spec),
        ])
    }

    /// Fails unless the deployer could have created a service. During an update, that includes the
    /// spec to which a failure would roll it back.
    pub(super) fn check_existing(&self, service: &Service) -> Verdict {
        let previous = service.previous_spec.as_deref();
        let specs = [&service.spec]
            .into_iter()
            .chain(previous.filter(|_| service.is_updating() || service.trial.is_some()));
        let Err(error) = all(specs.map(|spec| self.check_service(spec))) else {
            return Ok(());
        };
        refuse(error.into_missing_rights()?.into_iter().map(|right| {
            // No edit of the deployer's would be accepted.
            let needed = right
                .grant
                .as_ref()
                .map_or("the role operator".to_owned(), |flag| {
                    format!("a token with {flag}")
                });
            MissingRight {
                reason: format!("in the current spec of the service, this needs {needed}"),
                ..right
            }
        }))
    }

    pub(super) fn check_network(&self, spec: &NetworkSpec) -> Verdict {
        let NetworkSpec {
            name,
            labels,
            ingress,
            ipam,
            attachable: _,
            internal: _,
            ipv6: _,
            mtu: _,
            encrypted,
            declared: _,
        } = spec;
        let stack = self.of(labels)?;

        // Hosts route the subnets of all networks, so a chosen one could capture their traffic.
        let is_chosen = ipam.iter().any(|range| !is_any(range.subnet));
        // The proxy's requests would cross it in plain text. An existing one may stay, and go.
        let opts_out = encrypted.as_ref().is_some_and(|option| !option.is_on())
            && encrypts_by_default(self.state)
            && self.state.network_by_name(name).is_none();
        all([
            stack.check_name("Name", name),
            stack.check_labels("Labels", labels),
            refuse_if(*ingress, "Ingress", "the ingress network"),
            refuse_setting(is_chosen, "IPAM.Config", "a fixed subnet"),
            refuse_setting(opts_out, "Options.encrypted", "turning encryption off"),
        ])
    }

    pub(super) fn check_file(&self, name: &str, labels: &Labels) -> Verdict {
        let stack = self.stack(stack_of(labels))?;
        stack.check_name("Name", name)?;
        stack.check_labels("Labels", labels)?;
        // Nodes run restic as root with the settings in such a secret.
        let mut named = self
            .state
            .services()
            .filter_map(|it| it.spec.labels.get(REPOSITORY));
        let is_repository = named.any(|repository| repository.trim() == name);
        refuse_if(is_repository, "Name", "the secret of a backup repository")
    }

    /// New content updates the services that use the file.
    pub(super) fn check_file_change(&self, id: &FileId, labels: Option<&Labels>) -> Verdict {
        let Some(file) = self.state.file(id) else {
            return Ok(());
        };
        let mut versions = [&file.spec.labels].into_iter().chain(labels);
        versions.try_for_each(|labels| self.check_file(&file.spec.name, labels))?;
        let mut users = self.state.services_with(id);
        let is_shared = users.any(|user| self.check_existing(user).is_err());
        let what = format!(
            "changing {}, which an operator's service uses,",
            file.spec.name
        );
        refuse_if(is_shared, "Data", what)
    }
}

/// Refuses a backup repository whose secret the deployer could write.
pub(super) fn own_repository(field: &str) -> ControlError {
    needs_edit(
        field,
        "a backup repository in a secret of the stack",
        "name a secret that an admin has created outside of stacks",
    )
}

impl Stack<'_> {
    /// Fails unless a name has the form `STACK_NAME`.
    pub(super) fn check_name(&self, field: &str, name: &str) -> Verdict {
        self.check_prefix(field, name, "_")
    }

    /// Fails unless a name begins with the stack's and one of the `separators`. If another stack's
    /// name fits as well, the longer one wins. A template counts as everything that it may become.
    pub(super) fn check_prefix(&self, field: &str, name: &str, separators: &str) -> Verdict {
        let stack = self.name;
        let (known, is_open) = name
            .split_once("{{")
            .map_or((name, false), |(it, _)| (it, true));
        let is_in = |name: &str, stack: &str| {
            let rest = name.strip_prefix(stack);
            rest.is_some_and(|rest| rest.starts_with(|c| separators.contains(c)))
        };
        if !is_in(known, stack) {
            let edit = format!("use the default name, or one such as {stack}_{name}");
            return Err(needs_edit(field, format!("the name {name}"), edit));
        }
        let known = known.to_lowercase();
        let mut longer = self
            .deployer
            .others()
            .iter()
            .filter(|it| it.len() >= stack.len());
        let state = self.deployer.state;
        let stays_own = |other: &str| {
            other.len() > stack.len()
                && !is_open
                && is_only_matched(state, other)
                && is_used(state, |user| user == Some(stack), |used| used == known)
        };
        let is_taken = longer.any(|other| {
            (is_in(&known, other) || (is_open && other.starts_with(&known))) && !stays_own(other)
        }) || self.yields(&known, is_open);
        match is_taken {
            true => Err(needs_edit(
                field,
                format!("the name {name}, which fits another stack,"),
                "choose another one",
            )),
            false => Ok(()),
        }
    }

    /// Whether the deployer has this stack by a pattern, and a name is in use by a shorter stack
    /// or outside of stacks.
    fn yields(&self, known: &str, is_open: bool) -> bool {
        let Deployer { state, scope, .. } = self.deployer;
        let has_precedence = |user: Option<&str>| {
            !scope.has_stack(user)
                && user.is_none_or(|user| self.name.starts_with(&user.to_lowercase()))
        };
        matches!(scope, Scope::Stacks(names) if !names.contains(self.name))
            && is_used(state, has_precedence, |used| {
                used == known || (is_open && used.starts_with(known))
            })
    }

    pub(super) fn check_volume(&self, field: &str, name: &str) -> Verdict {
        self.check_name(field, name)?;
        // Another stack can give its volume any name.
        let services = self.deployer.state.services();
        let mut mounts = services.flat_map(|service| &service.spec.task.container.mounts);
        let pattern = name.split_once("{{").map(|(known, _)| known);
        let is_declared_elsewhere = mounts.any(|mount| {
            let MountSource::Volume {
                name: Some(other),
                labels,
                ..
            } = &mount.source
            else {
                return false;
            };
            let fits = pattern.map_or(other == name, |known| other.starts_with(known));
            fits && labels.contains_key(STACK) && !self.deployer.owns(labels)
        });
        refuse_if(
            is_declared_elsewhere,
            field,
            format!("the volume {name} of another stack"),
        )
    }

    /// Refuses labels with which an object would pass for another stack's, or for orchd's own.
    pub(super) fn check_labels(&self, field: &str, labels: &Labels) -> Verdict {
        all(labels.iter().map(|(key, value)| {
            let is_forged = SYSTEM_LABELS.iter().any(|prefix| key.starts_with(prefix))
                || (OWNER_LABELS.contains(&key.as_str()) && value != self.name);
            refuse_setting(is_forged, format!("{field}.{key}"), "this label")
        }))
    }
}
