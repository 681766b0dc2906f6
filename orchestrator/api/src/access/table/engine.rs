//! The routes of this node's engine. Plugins are not listed: they run as root on the host.

use orch_core::objects::token::Role::{Deployer, Operator};

use super::Target::{Container, Exec};
use super::{Action, Route, change, read, shell};

/// A deployer may read this about the containers of its tasks, on any node.
const fn watch(pattern: &'static str, action: &'static str, remote: Action) -> Route {
    read(pattern, Deployer, action)
        .of(Container)
        .carried(remote)
}

/// It may do this only in a task that it could have created.
const fn enter(pattern: &'static str, action: &'static str, remote: Action) -> Route {
    shell(pattern, Deployer, action)
        .of(Container)
        .carried(remote)
}

#[rustfmt::skip]
pub(super) const ROUTES: &[Route] = &[
    // Clients ask whether a container has a terminal before they read its log.
    Route {
        fields: Some(("Container", Deployer)),
        ..watch("GET /containers/{id}/json", "container.inspect", Action::Inspect).for_logs()
    },
    watch("GET /containers/{id}/logs", "container.logs", Action::Logs).for_logs(),
    watch("GET /containers/{id}/top", "container.top", Action::Top),
    watch("GET /containers/{id}/stats", "container.stats", Action::Stats),
    watch("POST /containers/{id}/resize", "container.resize", Action::Accompany),
    watch("POST /containers/{id}/wait", "container.wait", Action::Accompany),
    enter("HEAD /containers/{id}/archive", "container.stat", Action::StatFile),
    enter("GET /containers/{id}/archive", "container.copy-out", Action::CopyOut),
    enter("PUT /containers/{id}/archive", "container.copy-in", Action::CopyIn),
    enter("POST /containers/{id}/exec", "container.exec", Action::CreateExec),
    enter("POST /containers/{id}/attach", "container.attach", Action::Attach),
    enter("GET /containers/{id}/attach/ws", "container.attach", Action::AttachWebSocket),
    enter("POST /containers/{id}/kill", "container.kill", Action::Signal),
    enter("POST /exec/{id}/start", "exec.start", Action::StartExec).of(Exec),
    watch("POST /exec/{id}/resize", "exec.resize", Action::Accompany).of(Exec),
    watch("GET /exec/{id}/json", "exec.inspect", Action::InspectExec).of(Exec),
    read("GET /containers/{id}/image", Operator, "image.inspect").carried(Action::InspectImage),

    read("GET /containers/json", Operator, "container.list"),
    read("GET /containers/{id}/changes", Operator, "container.diff"),
    shell("GET /containers/{id}/export", Operator, "container.export"),
    change("POST /containers/create", Operator, "container.create"),
    change("POST /containers/prune", Operator, "container.prune"),
    change("POST /containers/{id}/start", Operator, "container.start"),
    change("POST /containers/{id}/stop", Operator, "container.stop"),
    change("POST /containers/{id}/restart", Operator, "container.restart"),
    change("POST /containers/{id}/pause", Operator, "container.pause"),
    change("POST /containers/{id}/unpause", Operator, "container.unpause"),
    change("POST /containers/{id}/rename", Operator, "container.rename"),
    change("POST /containers/{id}/update", Operator, "container.update"),
    change("DELETE /containers/{id}", Operator, "container.remove"),

    read("GET /images/json", Operator, "image.list"),
    read("GET /images/search", Operator, "image.search"),
    read("GET /images/get", Operator, "image.save"),
    read("GET /images/{*name}/json", Operator, "image.inspect"),
    read("GET /images/{*name}/history", Operator, "image.history"),
    read("GET /images/{*name}/get", Operator, "image.save"),
    change("POST /images/create", Operator, "image.pull"),
    change("POST /images/load", Operator, "image.load"),
    change("POST /images/prune", Operator, "image.prune"),
    change("POST /images/{*name}/push", Operator, "image.push"),
    change("POST /images/{*name}/tag", Operator, "image.tag"),
    change("DELETE /images/{*name}", Operator, "image.remove"),
    change("POST /commit", Operator, "image.commit"),
    change("POST /build", Operator, "image.build"),
    change("POST /build/cancel", Operator, "build.cancel"),
    change("POST /build/prune", Operator, "build.prune"),
    // BuildKit's two connections.
    change("POST /grpc", Operator, "image.build"),
    read("POST /session", Operator, "image.build"),
    read("POST /auth", Operator, "registry.login"),

    read("GET /volumes", Operator, "volume.list"),
    read("GET /volumes/{name}", Operator, "volume.inspect"),
    change("POST /volumes/create", Operator, "volume.create"),
    change("POST /volumes/prune", Operator, "volume.prune"),
    change("DELETE /volumes/{name}", Operator, "volume.remove"),
    read("GET /system/df", Operator, "system.df"),
];
