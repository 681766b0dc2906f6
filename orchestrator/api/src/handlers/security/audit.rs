//! `/orch/audit`: the audit logs of the managers as one.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use futures_util::future::join_all;
use http::Method;
use orch_api_types::orch::{Audit, AuditRecord};
use orch_core::base::time::Timestamp;
use orch_core::control::find_node;
use orch_core::objects::Node;

use crate::audit::{self, Filter, Outcome};
use crate::context::Api;
use crate::error::ApiError;
use crate::peers::audit_copies::with_copies;
use crate::peers::call;
use crate::wire::extract::Params;

/// A node's route, which only managers can call.
pub const NODE_PATH: &str = "/orch/audit-log";
/// The same for its copies of other managers' records.
pub const COPIES_PATH: &str = "/orch/audit-copies";
const TIMEOUT: Duration = Duration::from_secs(10);

/// `GET /orch/audit`, with `since`, `until`, `caller`, `action`, `object`, `result` and `limit`.
/// With `node`, the log of that node, which need not be a manager. A worker has only its own.
pub async fn read(State(api): State<Api>, params: Params) -> Result<Json<Audit>, ApiError> {
    let filter = filter(&params)?;
    let Ok((member, manager)) = api.managing_member() else {
        let records = api.audit.read(filter).await?;
        let errors = vec!["this node is not a manager, and has only its own records".to_owned()];
        return Ok(Json(Audit { records, errors }));
    };
    let state = manager.state();
    let named = Some(params.text("node"))
        .filter(|name| !name.is_empty())
        .map(|name| find_node(&state, name));
    let (nodes, origin) = match &named {
        None => (
            Vec::from_iter(state.nodes().filter(|it| it.manager.is_some()).cloned()),
            "",
        ),
        Some(Ok(node)) => (vec![node.clone()], node.name()),
        // It may have been removed.
        Some(Err(_)) => (Vec::new(), params.text("node")),
    };
    let path = format!("{NODE_PATH}?{}", params.with("node", ""));
    let ask = async |node: &Node| match node.id == member.node_id {
        true => Ok(api.audit.read(filter.clone()).await?),
        false => call::json_within(&manager, &node.id, Method::GET, &path, TIMEOUT).await,
    };
    let mut all = Audit::default();
    let (responses, copies) = tokio::join!(
        join_all(nodes.iter().map(|it| ask(it))),
        read_copies(&api, &params, origin)
    );
    let copies = copies?;
    if let Some(Err(unknown)) = &named
        && copies.is_empty()
        && filter.until.is_empty()
    {
        return Err(unknown.clone().into());
    }
    for (node, response) in nodes.iter().zip(responses) {
        match response {
            // A node could name another one.
            Ok(records) => all
                .records
                .extend(records.into_iter().map(|record| AuditRecord {
                    node: node.name().to_owned(),
                    ..record
                })),
            Err(error) => all.errors.push(format!(
                "the records of {} are missing, except for copied changes: {error}",
                node.name()
            )),
        }
    }
    all.records.extend(copies);
    all.records = audit::newest(all.records, filter.limit);
    Ok(Json(all))
}

/// The copied records of the node `origin`, or of all. Each manager is asked, because this one may
/// still be catching up.
async fn read_copies(
    api: &Api,
    params: &Params,
    origin: &str,
) -> Result<Vec<AuditRecord>, ApiError> {
    let (member, manager) = api.managing_member()?;
    let (state, path) = (
        manager.state(),
        format!("{COPIES_PATH}?{}", params.with("node", origin)),
    );
    let others = state
        .nodes()
        .filter(|node| node.manager.is_some() && node.id != member.node_id);
    let requests = others.map(|node| {
        call::json_within::<Vec<AuditRecord>>(&manager, &node.id, Method::GET, &path, TIMEOUT)
    });
    let (own, others) = tokio::join!(own_copies(api, params, origin), join_all(requests));
    Ok(others.into_iter().flatten().flatten().chain(own?).collect())
}

async fn own_copies(
    api: &Api,
    params: &Params,
    origin: &str,
) -> Result<Vec<AuditRecord>, ApiError> {
    let filter = Filter {
        node: origin.to_owned(),
        ..filter(params)?
    };
    with_copies(api, move |copies| {
        Ok(audit::newest(copies.read(&filter)?, filter.limit))
    })
    .await
}

/// Responds at [`COPIES_PATH`].
pub async fn read_copies_here(
    State(api): State<Api>,
    params: Params,
) -> Result<Json<Vec<AuditRecord>>, ApiError> {
    Ok(Json(own_copies(&api, &params, params.text("node")).await?))
}

/// Responds at [`NODE_PATH`].
pub async fn read_here(
    State(api): State<Api>,
    params: Params,
) -> Result<Json<Vec<AuditRecord>>, ApiError> {
    Ok(Json(api.audit.read(filter(&params)?).await?))
}

fn filter(params: &Params) -> Result<Filter, ApiError> {
    let time = |name| {
        let at = params.moment(name)?.map(Timestamp::from_nanos);
        Ok::<_, ApiError>(at.map(audit::time).unwrap_or_default())
    };
    let limit = match params.text("limit") {
        "" => Some(Audit::PAGE),
        text => text.parse().ok().filter(|limit| *limit <= Audit::PAGE),
    };
    let result = params.text("result");
    if !result.is_empty() && !Outcome::NAMES.contains(&result) {
        let expected = Outcome::NAMES.join(", ");
        return Err(ApiError::bad_request(format!(
            "invalid result {result:?}: expected one of {expected}"
        )));
    }
    Ok(Filter {
        since: time("since")?,
        until: time("until")?,
        caller: params.text("caller").to_owned(),
        action: params.text("action").to_owned(),
        object: params.text("object").to_owned(),
        result: result.to_owned(),
        node: String::new(),
        limit: limit.ok_or_else(|| {
            ApiError::bad_request(format!("invalid limit: at most {}", Audit::PAGE))
        })?,
    })
}
