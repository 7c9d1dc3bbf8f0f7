//! The console's HTTP interface. It is private to the embedded page and may change in any release.

use std::sync::Arc;

use axum::extract::{Path, Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use bloodraven_types::GroupKey;
use serde_json::{Value, json};

use super::access::{self, Token};
use super::actions::{self, ActionRequest};
use super::state::Console;
use super::{runbook, view};
use crate::clock;
use crate::cluster::feed::Groups;
use crate::output::terminal::for_selected_cluster;

const SCRIPT: &str = "text/javascript; charset=utf-8";
/// Path, content type and content.
const ASSETS: [(&str, &str, &str); 9] = [
    ("/", "text/html; charset=utf-8", include_str!("assets/index.html")),
    (
        "/style.css",
        "text/css; charset=utf-8",
        include_str!("assets/style.css"),
    ),
    ("/icon.svg", "image/svg+xml", include_str!("assets/icon.svg")),
    ("/main.js", SCRIPT, include_str!("assets/main.js")),
    ("/dom.js", SCRIPT, include_str!("assets/dom.js")),
    ("/list.js", SCRIPT, include_str!("assets/list.js")),
    ("/group.js", SCRIPT, include_str!("assets/group.js")),
    ("/runs.js", SCRIPT, include_str!("assets/runs.js")),
    ("/dialogs.js", SCRIPT, include_str!("assets/dialogs.js")),
];

/// The page loads nothing from elsewhere, cannot be framed, and cannot turn a string into markup.
const CONTENT_SECURITY_POLICY: &str = "default-src 'self'; base-uri 'none'; form-action 'none'; object-src 'none'; \
                                       frame-ancestors 'none'; require-trusted-types-for 'script'";

pub(super) fn router(console: Arc<Console>, token: Token) -> Router {
    let mut router = Router::new()
        .route("/api/search", post(search))
        .route("/api/groups/{namespace}/{name}", get(show_group).post(act))
        .route("/api/runbook", get(async || Json(runbook::sections())));
    for (path, content_type, content) in ASSETS {
        router = router.route(path, get(([(header::CONTENT_TYPE, content_type)], content)));
    }
    router
        .layer(middleware::from_fn_with_state(token, guard))
        .with_state(console)
}

async fn guard(State(token): State<Token>, request: Request, next: Next) -> Response {
    let mut response = match access::check(&request, &token) {
        Ok(()) => next.run(request).await,
        Err(refusal) => refusal.into_response(),
    };
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, "no-store"),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

async fn search(State(console): State<Arc<Console>>, Json(query): Json<view::Query>) -> Json<Value> {
    let groups = console.groups();
    page(&console, &groups, view::list(&groups, &query, clock::now()))
}

async fn show_group(
    State(console): State<Arc<Console>>,
    Path((namespace, name)): Path<(String, String)>,
) -> Json<Value> {
    let groups = console.groups();
    let content = match groups.by_key.get(&GroupKey::new(namespace, name)) {
        Some(Ok(seen)) => {
            let mut related = console.related.of(&console.server, &seen.group);
            if console.is_read_only {
                related.denial = Some(actions::READ_ONLY);
            }
            view::group(seen, &related, clock::now())
        }
        Some(Err(problem)) => json!({ "unreadable": problem }),
        None => json!({ "missing": true }),
    };
    page(&console, &groups, content)
}

fn page(console: &Console, groups: &Groups, content: Value) -> Json<Value> {
    Json(json!({
        "cluster": console.server.address(),
        "scope": console.scope,
        "problem": groups.problem,
        "content": complete_commands(content),
    }))
}

fn complete_commands(value: Value) -> Value {
    match value {
        Value::String(text) => for_selected_cluster(&text).into(),
        Value::Array(items) => items.into_iter().map(complete_commands).collect(),
        Value::Object(fields) => (fields.into_iter())
            .map(|(key, field)| (key, complete_commands(field)))
            .collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) => value,
    }
}

async fn act(
    State(console): State<Arc<Console>>,
    Path((namespace, name)): Path<(String, String)>,
    Json(request): Json<ActionRequest>,
) -> Response {
    // A task of its own, so that a dry run removes its annotation even if the tab is closed.
    let task = tokio::spawn(async move { actions::perform(&console, &GroupKey::new(namespace, name), request).await });
    match task.await.map_err(anyhow::Error::from).flatten() {
        Ok(result) => Json(complete_commands(result)).into_response(),
        Err(error) => (StatusCode::CONFLICT, for_selected_cluster(&format!("{error:#}"))).into_response(),
    }
}
