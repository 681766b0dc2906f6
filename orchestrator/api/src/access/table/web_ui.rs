//! The routes of the web UI, except for its files and the login.

use orch_core::objects::token::Role::{Deployer, Operator, Viewer};

use super::Target::Service;
use super::{Route, change, read};

pub(super) const ROUTES: &[Route] = &[
    read("GET /view", Viewer, "ui.view"),
    read("GET /details/node/{id}", Viewer, "node.inspect"),
    read("GET /details/service/{id}", Viewer, "service.inspect").of(Service),
    read("GET /logs/{id}", Deployer, "service.logs")
        .of(Service)
        .for_logs(),
    change("POST /services/{id}/restart", Deployer, "service.restart").of(Service),
    change("POST /services/{id}/scale", Deployer, "service.scale").of(Service),
    change("POST /services/{id}/rollback", Deployer, "service.rollback").of(Service),
    change("POST /services/{id}/promote", Deployer, "service.promote").of(Service),
    change("POST /services/{id}/run", Deployer, "service.run").of(Service),
    change("POST /nodes/{id}/drain", Operator, "node.drain"),
    change("POST /nodes/{id}/activate", Operator, "node.activate"),
    read("GET /details/volume/{name}", Viewer, "volume.inspect"),
    read("GET /volume-sizes", Viewer, "volume.list"),
    read(
        "GET /volumes/{name}/snapshots",
        Operator,
        "volume.snapshots",
    ),
    change("POST /volumes/{name}/backup", Deployer, "volume.backup"),
    read("GET /volumes/{name}/restore", Operator, "volume.restore"),
    change("POST /volumes/{name}/restore", Operator, "volume.restore"),
];
