//! `bloodraven-proxy`: routes MySQL clients to one group's primary, and moves their sessions during a failover.

mod config;
mod open_files;
mod route;

use std::process::ExitCode;

use bloodraven_kubernetes::{ConnectOptions, watch_group};
use bloodraven_mysql_proxy::{Proxy, Route};
use bloodraven_service::config::Config as _;
use bloodraven_service::{BoxError, Context, listen};
use bloodraven_types::GroupKey;
use tokio::sync::watch;

use crate::config::ProxyConfig;

fn main() -> ExitCode {
    bloodraven_service::Service::new(
        "proxy",
        env!("CARGO_PKG_VERSION"),
        "Routes MySQL clients to a group's primary and moves their sessions during a failover.",
    )
    .describe(bloodraven_mysql_proxy::describe_metrics)
    .run(serve)
}

async fn serve(context: Context<ProxyConfig>) -> Result<(), BoxError> {
    let ready = context.health.register_check("primary");
    let (kubernetes, own) = (&context.config.common().kubernetes, &context.config.proxy);
    let key = GroupKey::new(kubernetes.namespace.clone().unwrap_or_default(), own.group.clone());
    let mut options = context.config.options()?;
    options.max_connections = open_files::limit_connections(options.max_connections)?;
    let proxy = Proxy::new(options)?;
    let client = bloodraven_kubernetes::connect(&ConnectOptions {
        kubeconfig: kubernetes.kubeconfig.clone(),
        component: "proxy",
    })
    .await?;
    let listener = listen(own.listen)
        .await
        .map_err(|error| format!("proxy.listen = {}: {error}", own.listen))?;
    tracing::info!(address = %listener.local_addr()?, "accepting MySQL clients");
    ready.set_unready(format!(
        "not registered on the primary of {key} yet; the log has the cause"
    ));
    let (sender, routes) = watch::channel(Route::Lost);
    // The proxy stays ready during a failover, when it must hold new clients. It follows the group while it drains.
    let follow = futures::future::join(route::follow(watch_group(client, &key), sender, &proxy), async {
        proxy.ready().await;
        ready.set_ready();
    });
    tokio::select! {
        () = proxy.clone().serve(listener, routes, Box::pin(context.cancel.clone().cancelled_owned())) => Ok(()),
        _ = follow => Err("the watch of the group ended".into()),
    }
}
