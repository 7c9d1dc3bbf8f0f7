//! `bloodraven-dragonfly-promoter`: moves the cache master with the MySQL primary, and manages the caches between
//! failovers.

mod caches;
mod config;
mod passwords;
mod work;

use std::process::ExitCode;

use bloodraven_cache::{CacheOptions, CachePasswords, RedisCache};
use bloodraven_controllers::dragonfly_promoter::CacheContext;
use bloodraven_kubernetes::KubernetesCaches;
use bloodraven_runtime::{Clients, run_as_leader, serve};
use bloodraven_service::config::Config as _;
use bloodraven_service::{BoxError, Context, Service};

use crate::config::PromoterConfig;
use crate::passwords::Passwords;
use crate::work::Promoter;

fn main() -> ExitCode {
    Service::new(
        "dragonfly-promoter",
        env!("CARGO_PKG_VERSION"),
        "Moves the cache master with the MySQL primary, and manages the caches between failovers.",
    )
    .describe(caches::describe_metrics)
    .run(|context| run_as_leader(context, start))
}

/// Starts serving commands and reconciling caches once this pod is the leader.
async fn start(context: Context<PromoterConfig>, clients: Clients) -> Result<(), BoxError> {
    let known = CachePasswords::default();
    let labels = KubernetesCaches::new(clients.client.clone(), clients.policy.clone());
    let passwords = Passwords::new(labels.clone(), known.clone());
    let options = CacheOptions {
        allowed_hosts: clients.allowed_hosts.clone(),
        leadership: clients.leadership.clone(),
        ..context.config.cache_options()
    };
    let ctx = CacheContext {
        cache: RedisCache::new(options, known),
        labels,
        ctx: clients.step_context(context.binary, &context.config.common().mysql),
        gate: Default::default(),
        takeovers: Default::default(),
    };
    caches::spawn(&context, &clients, ctx.clone(), passwords.clone());
    serve(&context, &clients, Promoter::new(ctx, passwords)).await
}
