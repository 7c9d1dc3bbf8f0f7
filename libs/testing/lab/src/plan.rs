//! Builds a lab's state from its options: each server's ports, files and command line. Starts nothing.

use std::net::Ipv4Addr;
use std::path::Path;

use crate::error::LabError;
use crate::options::LabOptions;
use crate::ports::PortPlan;
use crate::process::ProcessId;
use crate::servers::{knot, kube, mysql, nats, s3, valkey};
use crate::state::{Credentials, LabState, ValkeyNode};

/// Plans all servers and writes their configuration to the lab's directory.
pub(crate) fn plan(dir: &Path, options: &LabOptions, credentials: Credentials) -> Result<LabState, LabError> {
    let mut ports = PortPlan::reserve(dir)?;
    let mut state = LabState {
        name: options.name.clone(),
        owner: ProcessId::current(),
        mysql: Vec::new(),
        nats: Vec::new(),
        valkey: Vec::new(),
        knot: None,
        s3: None,
        spare_port: 0,
        kube: None,
        credentials,
        processes: Vec::new(),
    };
    if options.mysql {
        mysql::write_script(dir, options)?;
        for (index, site) in options.sites.iter().enumerate() {
            let (node, spec) = mysql::plan(dir, options, index, site, &state.credentials.fence, &mut ports)?;
            state.mysql.push(node);
            state.processes.push(spec);
        }
    }
    if options.nats {
        let authorization = options.nats_authorization.as_deref();
        if let Some(users) = authorization {
            state.make_nats_users(users)?;
        }
        for (node, spec) in nats::plan(dir, options, &state.credentials, authorization, &mut ports)? {
            state.nats.push(node);
            state.processes.push(spec);
        }
    }
    if options.valkey {
        for site in &options.sites {
            let primary: Option<ValkeyNode> = state.valkey.first().cloned();
            let (node, spec) = valkey::plan(
                dir,
                site,
                primary.as_ref(),
                options,
                &state.credentials.valkey,
                &mut ports,
            )?;
            state.valkey.push(node);
            state.processes.push(spec);
        }
    }
    if options.knot {
        let (node, spec) = knot::plan(dir, &state.credentials.knot, &mut ports)?;
        state.knot = Some(node);
        state.processes.push(spec);
    }
    if options.kube {
        let (node, specs) = kube::plan(dir, &options.apis, &mut ports)?;
        state.kube = Some(node);
        state.processes.extend(specs);
    }
    if let Some(server) = options.s3 {
        let (node, spec) = s3::plan(server, dir, &mut ports)?;
        state.s3 = Some(node);
        state.processes.push(spec);
    }
    state.spare_port = ports.take("spare", Ipv4Addr::LOCALHOST.into())?;
    Ok(state)
}
