//! `ui`: serves the web console on loopback, with the user's own credentials.
//!
//! ```text
//! API server ─ one watch ─► groups in memory ─► view (JSON) ◄─ polled by each tab
//!            ◄─ the annotations that the commands write ◄─ actions
//! ```
//!
//! Tabs poll instead of holding a stream, because a browser opens only six connections to one address.

mod access;
mod actions;
mod lookups;
mod related;
mod routes;
mod runbook;
mod site_actions;
mod sites;
mod state;
mod view;

use std::net::Ipv4Addr;
use std::sync::Arc;

use anyhow::Context as _;
use axum::http::StatusCode;
use clap::Args;
use tokio::net::TcpListener;

use self::access::Token;
use self::state::Console;
use crate::cluster::api::ApiServer;
use crate::cluster::feed::{Change, Feed, Scope, has_status};
use crate::cluster::kubeconfig::Cluster;
use crate::cluster::liveness::Leases;
use crate::output::exit::{self, report_error};
use crate::values::parse_group;

/// `ui`.
#[derive(Debug, Args)]
pub(crate) struct Ui {
    /// Name of the only group to show. Default: all groups.
    #[arg(value_parser = parse_group)]
    pub(crate) group: Option<String>,
    /// Show all namespaces, and fail if that is forbidden.
    #[arg(long, short = 'A', conflicts_with = "group")]
    pub(crate) all_namespaces: bool,
    /// Port on 127.0.0.1. Default: any free port.
    #[arg(long)]
    pub(crate) port: Option<u16>,
    /// Disable all actions.
    #[arg(long)]
    pub(crate) read_only: bool,
}

/// Serves the console until Ctrl-C.
pub(crate) async fn run(server: &ApiServer, cluster: &Cluster, options: &Ui) -> anyhow::Result<u8> {
    let port = options.port.unwrap_or(0);
    let listener = match TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await {
        Ok(listener) => listener,
        Err(error) => {
            let problem = format!("cannot listen on port {port}: {error}; omit --port to use any free port");
            return Ok(report_error(exit::USAGE, &problem));
        }
    };
    let mut scope = Scope {
        all_namespaces: options.all_namespaces || cluster.namespace.is_none() && options.group.is_none(),
        group: options.group.clone(),
    };
    let may_narrow = scope.all_namespaces && !options.all_namespaces;
    let (feed, listed) = match Feed::open(server, &scope).await {
        Err(error) if may_narrow && has_status(&error, StatusCode::FORBIDDEN.as_u16()) => {
            scope.all_namespaces = false;
            Feed::open(server, &scope).await?
        }
        opened => opened?,
    };
    let namespace = server.namespace();
    let (shown, page) = match &scope.group {
        Some(name) if listed.is_empty() => {
            return Ok(report_error(
                exit::NOT_STARTED,
                &server.missing_group_message(name).await,
            ));
        }
        Some(name) => (
            format!("group {namespace}/{name}"),
            format!("groups/{namespace}/{name}"),
        ),
        None if scope.all_namespaces => ("all namespaces".to_owned(), String::new()),
        None => (format!("namespace {namespace}"), String::new()),
    };
    let token = Token::generate()?;
    println!("Console for {shown} on {}. Press Ctrl-C to stop.", server.address());
    println!("Open this link, and do not share it: it acts with your credentials.\n");
    println!("  http://{}/#/{page}?token={}", listener.local_addr()?, token.expose());

    let console = Arc::new(Console::new(server.clone(), shown, options.read_only));
    let leases = Leases::read(server).await;
    console.groups().apply(Change::Leases(leases));
    console.groups().apply(Change::Listed(listed));
    tokio::select! {
        never = feed.follow(|change| console.groups().apply(change)) => match never {},
        served = axum::serve(listener, routes::router(Arc::clone(&console), token)) => served.context("serving the console")?,
        Ok(()) = tokio::signal::ctrl_c() => {}
    }
    Ok(exit::SUCCESS)
}

#[cfg(test)]
mod tests;
