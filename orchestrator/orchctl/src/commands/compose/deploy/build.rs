//! `compose build`, `pull` and `push`.

use std::collections::BTreeMap;

use anyhow::Result;
use orch_project::images::{NextImages, PulledImage};

use crate::advice;
use crate::args::{ComposeBuild, ComposePull, ComposePush, ProjectFlags};
use crate::commands::compose::cluster::Cluster;
use crate::commands::compose::images::{self, Build, Images, Wishes};
use crate::commands::compose::tool::Tool;
use crate::commands::{fail_with, image, warn};
use crate::output;
use crate::project::{PullPolicy, Service};

pub async fn build(cluster: &Cluster, flags: &ProjectFlags, args: &ComposeBuild) -> Result<()> {
    let variables = args.build_arg.iter();
    let mut passed = Vec::from_iter(variables.map(|variable| format!("--build-arg={variable}")));
    passed.extend(args.no_cache.then(|| "--no-cache".to_owned()));
    passed.extend(args.pull.then(|| "--pull".to_owned()));
    passed.extend(args.push.then(|| "--push".to_owned()));
    passed.extend(args.quiet.then(|| "--quiet".to_owned()));
    let mut tool = Tool::find(flags)?;
    let project = tool.load_unchecked(&args.services)?;
    let mut selected = project.select(&args.services, false)?;
    selected.retain(|name| project.services[name].is_built);
    let wishes = Wishes {
        build: Build::All(&passed),
        ..Wishes::default()
    };
    let mut images = Images::new(cluster, &project.name, wishes).await?;
    images
        .provide((&tool, &project), &selected, &BTreeMap::new())
        .await?;
    let running = cluster.services(&project.name).await?;
    images
        .note_successors(&project, &running, NextImages::default())
        .await?;
    image::await_copies(&cluster.client, &images.pushed).await
}

pub async fn push(cluster: &Cluster, flags: &ProjectFlags, args: &ComposePush) -> Result<()> {
    let mut passed = Vec::from_iter(args.quiet.then(|| "--quiet".to_owned()));
    passed.extend(
        args.ignore_push_failures
            .then(|| "--ignore-push-failures".to_owned()),
    );
    let mut tool = Tool::find(flags)?;
    let project = tool.load_unchecked(&args.services)?;
    let selected = project.select(&args.services, args.include_deps)?;
    let images = Images::new(cluster, &project.name, Wishes::default()).await?;
    images.publish(&tool, &passed, &Vec::from_iter(&selected))
}

pub async fn pull(cluster: &Cluster, flags: &ProjectFlags, args: &ComposePull) -> Result<()> {
    let project = Tool::find(flags)?.load_unchecked(&args.services)?;
    let running = cluster.services(&project.name).await?;
    let deployed =
        |name: &String| images::deployed(&running.get(name)?.spec, &project.services[name].image);
    let mut images = Images::new(cluster, &project.name, Wishes::default()).await?;
    let (mut found, mut failures) = (NextImages::default(), Vec::new());
    for name in project.select(&args.services, args.include_deps)? {
        let service = &project.services[&name];
        if let Some(reason) = reason_to_skip(service, &images, args) {
            output::line(&format!("Skipping {name}: {reason}"))?;
            continue;
        }
        let result = if service.is_built && service.pull_policy == PullPolicy::Missing {
            images.pull_instead_of_build(service).await
        } else {
            images.pull(service).await.map(|image| {
                if let Some(current) = deployed(&name) {
                    let pulled = PulledImage {
                        reference: image.reference,
                        volumes: image.volumes,
                    };
                    found.pulled.insert(current.reference, pulled);
                }
            })
        };
        if let Err(error) = result {
            let image = &service.image;
            let remedy = match service.is_built {
                true => format!(
                    ". To build it instead, run \"{} {name}\"",
                    advice::compose("build")
                ),
                false => String::new(),
            };
            failures.push(format!("service {name}: image {image}: {error:#}{remedy}"));
        }
    }
    images.note_successors(&project, &running, found).await?;
    if args.ignore_pull_failures {
        warn(&std::mem::take(&mut failures));
    }
    fail_with(failures)
}

fn reason_to_skip(
    service: &Service,
    images: &Images<'_>,
    args: &ComposePull,
) -> Option<&'static str> {
    let is_only_local = matches!(service.pull_policy, PullPolicy::Never | PullPolicy::Build)
        || !service.has_image_key
        || (!service.is_built && images.is_pushed(&service.image));
    if is_only_local {
        Some("its image does not come from a registry")
    } else if service.is_built && args.ignore_buildable {
        Some("its image can be built")
    } else {
        None
    }
}
