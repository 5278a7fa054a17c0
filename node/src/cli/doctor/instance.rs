//! Checks an application's instances: those that run in this folder, or the one that `STARLING_CLUSTER` describes.

use std::{collections::BTreeSet, fmt::Display};

use super::{Finding, machine, network, storage};
use crate::{
    cli::{ServeArgs, admin_client::AdminArgs, start, status, target::Endpoint, workers::Summary},
    config::{Problem, outline::Outline},
    platform,
    state::reloads::Description,
};

const INSTANCE: &str = "instance";
const REMEDY: &str = "see docs/reference/problems.md, and docs/how-to/troubleshooting.md";

/// The instances have resolved and dialled their own seeds, so their health covers the network.
pub(super) fn examine_running(instances: Vec<Description>) -> Vec<Finding> {
    let mut findings: Vec<Finding> = instances.iter().flat_map(health).collect();
    for Description { outline, port, .. } in instances {
        findings.extend(outline.as_ref().map_or_else(|| vec![unknown_settings(port)], settings));
    }
    let mut seen = BTreeSet::new();
    findings.retain(|finding| seen.insert((finding.about, finding.found.clone())));
    findings
}

/// Checks what `starling start` would find with this process's variables.
pub(super) fn examine_planned(arguments: &ServeArgs, overrides: &str) -> Result<Vec<Finding>, Vec<Problem>> {
    let config = start::plan(arguments, overrides)?;
    let outline = Outline { open_files: platform::raise_open_file_limit(), ..config.outline() };
    let own = [Some(config.cluster.mesh_listen), config.cluster.advertise.and_then(|advertise| advertise.address())];
    let mut findings = vec![Finding::ok(INSTANCE, "a new one of `starling start`, because STARLING_CLUSTER is set")];
    findings.extend(network::cluster_ports(&config));
    findings.extend(outline.seeds.iter().map(|name| network::seed(name, &own)));
    findings.extend(settings(&outline));
    Ok(findings)
}

fn health(Description { port, admin, key, outline, .. }: &Description) -> Vec<Finding> {
    let node = AdminArgs::of(Endpoint { address: format!("http://{admin}"), key: key.clone() });
    let on_port = |what: &dyn Display| format!("on port {port}: {what}");
    let report = match status::fetch(&node) {
        Ok(report) => report,
        Err(error) => {
            return vec![Finding::fail(
                INSTANCE,
                on_port(&error),
                "run this command as the application's user, and read its log",
            )];
        }
    };
    let mut findings = Vec::new();
    if let Some(reason) = Summary::of(&report).as_ref().and_then(Summary::stock_because) {
        let found = format!("the application serves as a stock server, because {reason}");
        findings.push(Finding::warn(INSTANCE, found, "see docs/reference/applications.md"));
    } else if report.healthy {
        let size = report.cluster.members.iter().filter(|member| !member.left).count();
        let seeds = outline.as_ref().map(|it| it.seeds.join(", ")).filter(|seeds| !seeds.is_empty());
        let cluster = seeds.map(|seeds| format!(", in a cluster of {size} at {seeds}")).unwrap_or_default();
        findings.push(Finding::ok(INSTANCE, format!("on port {port}: healthy{cluster}")));
    }
    findings.extend(report.problems.iter().map(|problem| {
        let found = on_port(&status::describe(problem));
        if problem.is_failure() {
            Finding::fail(INSTANCE, found, REMEDY)
        } else {
            Finding::warn(INSTANCE, found, REMEDY)
        }
    }));
    findings
}

fn unknown_settings(port: u16) -> Finding {
    let found = format!("the settings of the instance on port {port} were not checked");
    Finding::warn("configuration", found, "run this command as the application's user, with the same release")
}

fn settings(outline: &Outline) -> Vec<Finding> {
    let Outline { warnings, seeds, certificates, store, connections, open_files } = outline;
    let warn = |warning| Finding::warn("configuration", warning, "correct it; starling config env lists every key");
    let mut findings: Vec<Finding> = warnings.iter().map(warn).collect();
    findings.extend(certificates.iter().filter_map(|(cert, key)| network::certificate(cert, key)));
    match store {
        Some((directory, max_bytes)) => findings.extend(storage::file_system(directory, *max_bytes)),
        None => findings.push(storage::in_memory()),
    }
    findings.extend(open_files.map(|limit| machine::instance_descriptors(limit, *connections)));
    findings.extend(machine::kernel(!seeds.is_empty()));
    findings.push(machine::clock(store.as_ref().map(|(directory, _)| directory.as_path())));
    findings
}
