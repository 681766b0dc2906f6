//! Links: names that only the tasks of one service have for other services of its project.

use orch_common::labels::network::LINKS;

use super::task::NetworkAttachmentConfig;

/// A further name of a service, for the tasks that declare it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Link<'a> {
    /// The service's name in the cluster.
    pub service: &'a str,
    /// The name that leads to it, and to no other service.
    pub alias: &'a str,
}

impl NetworkAttachmentConfig {
    /// The links in this network. The error is an item that is not `SERVICE:ALIAS`.
    pub fn links(&self) -> impl Iterator<Item = Result<Link<'_>, &str>> {
        let list = self.driver_options.get(LINKS).into_iter();
        list.flat_map(|list| list.split(',')).map(|item| {
            let (service, alias) = item.split_once(':').ok_or(item)?;
            Ok(Link { service, alias })
        })
    }
}
