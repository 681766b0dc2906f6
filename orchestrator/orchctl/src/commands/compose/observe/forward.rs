//! `compose forward`: the project's ports on this machine, where Docker Compose would have them.

use anyhow::{Result, ensure};

use crate::args::{ComposeForward, PortPair, ProjectFlags};
use crate::commands::compose::cluster::Cluster;
use crate::commands::compose::tool::Tool;
use crate::commands::forward::serve;

pub async fn run(cluster: &Cluster, flags: &ProjectFlags, args: &ComposeForward) -> Result<()> {
    let project = Tool::find(flags)?.load_unchecked(&args.services)?;
    let mut ports = Vec::new();
    for (name, deployed) in cluster.named(&project.name, &args.services).await? {
        for (local, target) in project.tcp_ports(&name) {
            ports.push((deployed.spec.name.clone(), PortPair { local, target }));
        }
    }
    ensure!(
        !ports.is_empty(),
        "no selected service of project {} is deployed and has TCP ports in its file: use \
         \"orchctl forward SERVICE PORT\"",
        project.name
    );
    serve(&cluster.client, args.address, ports).await
}
