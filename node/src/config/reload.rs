//! Configuration reload: which keys a running node applies, and which need a restart.
//!
//! To make a key reloadable, take it from `found` in [`merge_reloadable`], and read it from `Settings` wherever it is
//! used. All other keys keep their startup values, and [`changes`] lists those that wait for a restart.
//!
//! Invariants: the merged configuration is validated as a whole. A namespace keeps its class and recovery mode, and is
//! not removed before a restart, because its sockets rely on them.

use std::collections::BTreeMap;

use super::{
    Auth, Cluster, Code, Jwt, KEYS, Log, Namespace, NodeConfig, Problem, Server, SocketIo, Store, check,
    key::{Line, Rendered, lines},
};

/// Returns the `running` configuration with its reloadable keys taken from the newly loaded one, `found`.
///
/// # Errors
/// The merged configuration is invalid, even if `found` as a whole is valid and a restart would apply it.
pub(crate) fn merge_reloadable(running: &NodeConfig, found: &NodeConfig) -> Result<NodeConfig, Vec<Problem>> {
    let new = found.clone();
    let (socketio, jwt) = (running.socketio.clone(), running.auth.jwt.clone());
    let config = NodeConfig {
        server: Server {
            allowed_origins: new.server.allowed_origins,
            trusted_proxies: new.server.trusted_proxies,
            upstream_wait: new.server.upstream_wait,
            ..running.server.clone()
        },
        socketio: SocketIo {
            path: socketio.path,
            builtin_prefix: socketio.builtin_prefix,
            serve_client: socketio.serve_client,
            ..new.socketio
        },
        admin: super::Admin { keys: new.admin.keys, ..running.admin.clone() },
        cluster: Cluster {
            expected_nodes: new.cluster.expected_nodes,
            move_sessions: new.cluster.move_sessions,
            move_ignored_properties: new.cluster.move_ignored_properties,
            balance: new.cluster.balance,
            ..running.cluster.clone()
        },
        store: Store {
            history: new.store.history,
            sync_namespaces: new.store.sync_namespaces,
            ..running.store.clone()
        },
        auth: Auth {
            jwt: Jwt { algorithm: jwt.algorithm, key_file: jwt.key_file, jwks: jwt.jwks, ..new.auth.jwt },
            ..running.auth.clone()
        },
        limits: super::Limits { name_bytes: running.limits.name_bytes, ..new.limits },
        drain: new.drain,
        log: Log { format: running.log.format, ..new.log },
        namespaces: namespaces(&running.namespaces, new.namespaces),
        compression: new.compression,
        workers: running.workers.merge_reloadable(&new.workers),
        origins: new.origins,
        ..running.clone()
    };
    let mut problems = takeovers(&running.namespaces, &config.namespaces);
    check::check(&config, &mut problems);
    if problems.iter().all(|problem| problem.code.is_warning()) { Ok(config) } else { Err(problems) }
}

fn namespaces(running: &[Namespace], found: Vec<Namespace>) -> Vec<Namespace> {
    let was = |name: &str| running.iter().find(|namespace| namespace.name == name);
    let kept = running.iter().filter(|old| !found.iter().any(|new| new.name == old.name)).cloned().collect::<Vec<_>>();
    let renewed = found.into_iter().map(|new| match was(&new.name) {
        Some(old) => Namespace { class: old.class, recovery: old.recovery, ..new },
        None => new,
    });
    renewed.chain(kept).collect()
}

/// Reports each new `[[namespace]]` entry that overlaps a running pattern but has another `class` or `recovery`. Such
/// an entry would change those settings for sockets that are already connected.
fn takeovers(running: &[Namespace], renewed: &[Namespace]) -> Vec<Problem> {
    let added = renewed.iter().filter(|new| running.iter().all(|old| old.name != new.name));
    let conflict = |new: &Namespace| {
        let differs = |old: &Namespace| (old.class, old.recovery) != (new.class, new.recovery);
        let old = running.iter().find(|old| old.is_pattern() && old.may_overlap(new) && differs(old))?;
        let (new, old) = (&new.name, &old.name);
        let message = format!("the new namespace {new:?} overlaps {old:?} and has another \"class\" or \"recovery\"");
        Some(Problem::new(Code::Conflict, message).hint("restart the node to add it"))
    };
    added.filter_map(conflict).collect()
}

/// Lists the differences for the log, such as `limits.per_ip = 5` or `namespace["/chat"] is new`. No value is a secret.
pub(crate) fn changes(before: &NodeConfig, after: &NodeConfig) -> Vec<String> {
    let flat = |config| {
        let mut values = BTreeMap::new();
        lines(KEYS, config).iter().for_each(|line| flatten(&mut values, "", line));
        values
    };
    let (before, after) = (flat(before), flat(after));
    let removed = before.iter().filter(|(path, value)| value.is_none() && !after.contains_key(*path));
    let removed = removed.map(|(path, _)| format!("{path} is gone"));
    let changed = after.iter().filter_map(|(path, value)| match (before.get(path), value) {
        (Some(old), Some(new)) if old.as_ref() != Some(new) => Some(format!("{path} = {new}")),
        (None, None) => Some(format!("{path} is new")),
        // The key is unchanged, or belongs to a new table row, which is listed as a whole.
        (Some(_) | None, _) => None,
    });
    changed.chain(removed).collect()
}

/// Flattens a key into `values`. Each row of a repeated table adds a `None` entry for itself, plus its keys.
fn flatten(values: &mut BTreeMap<String, Option<String>>, above: &str, line: &Line) {
    let path = format!("{above}{}", line.path);
    match &line.shown {
        Rendered::Value(literal) => {
            values.insert(path, Some(literal.clone()));
        }
        Rendered::Rows(rows) => {
            for row in rows {
                let name = row.iter().find_map(|line| match &line.shown {
                    Rendered::Value(literal) if matches!(line.path, "name" | "pattern" | "key_file" | "cert") => {
                        Some(literal)
                    }
                    Rendered::Value(_) | Rendered::Rows(_) => None,
                });
                let row_path = format!("{path}[{}]", name.map_or("", String::as_str));
                row.iter().for_each(|line| flatten(values, &format!("{row_path}."), line));
                values.insert(row_path, None);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Sources;

    fn loaded(text: &str) -> NodeConfig {
        let text = format!("{text}\n[[namespace]]\nname = \"/there\"");
        let loaded = NodeConfig::load(&Sources::of_text(Some(&text)), "");
        loaded.unwrap_or_else(|problems| panic!("{problems:?}"))
    }

    /// Returns the changes that a reload applies, and those that need a restart.
    fn renewed(before: &str, after: &str) -> (Vec<String>, Vec<String>) {
        let (before, after) = (loaded(before), loaded(after));
        let now = merge_reloadable(&before, &after).unwrap_or_else(|problems| panic!("{problems:?}"));
        (changes(&before, &now), changes(&now, &after))
    }

    #[test]
    fn reloadable_keys_are_applied_and_the_others_are_listed() {
        let before = "[server]\nshards = 1\n[limits]\nper_ip = 1\nname_bytes = 100";
        let after = "[server]\nshards = 2\n[limits]\nper_ip = 2\nname_bytes = 200\n[log]\nfilter = \"debug\"";
        let (applied, pending) = renewed(before, after);
        assert_eq!(applied, ["limits.per_ip = 2", "log.filter = \"debug\""]);
        assert_eq!(pending, ["limits.name_bytes = 200", "server.shards = 2"]);
        assert_eq!(renewed(before, before), (vec![], vec![]));
    }

    #[test]
    fn a_reload_adds_namespaces_and_rules_but_keeps_classes_and_removed_namespaces() {
        let before = "[[namespace]]\nname = \"/\"\nallow_join = \"nobody\"\n[[namespace]]\nname = \"/old\"";
        let after = "[[namespace]]\nname = \"/new\"\n[[namespace]]\nname = \"/\"\nallow_join = \"anonymous\"\nclass = \"ephemeral\"\n[[namespace.rooms]]\npattern = \"a\"\nallow_join = \"nobody\"";
        let (applied, pending) = renewed(before, after);
        let expected = [
            "namespace[\"/\"].allow_join = \"anonymous\"",
            "namespace[\"/\"].rooms[\"a\"] is new",
            "namespace[\"/new\"] is new",
        ];
        assert_eq!(applied, expected);
        assert_eq!(pending, ["namespace[\"/\"].class = \"ephemeral\"", "namespace[\"/old\"] is gone"]);
    }

    #[test]
    fn a_new_entry_cannot_change_the_class_of_namespaces_that_a_pattern_serves() {
        let before = "[[namespace]]\nname = \"/tenant-*\"";
        let add = |name: &str, class: &str| {
            let after = format!("{before}\n[[namespace]]\nname = \"{name}\"\nclass = \"{class}\"");
            merge_reloadable(&loaded(before), &loaded(&after))
        };
        for name in ["/tenant-1", "/tenant-eu-*", "/*-cursors"] {
            assert!(add(name, "ordered").is_ok(), "{name}");
            assert!(add(name, "ephemeral").unwrap_err()[0].message.contains("overlaps"), "{name}");
        }
        for name in ["/cursors", "/tenant", "/team-*"] {
            assert!(add(name, "ephemeral").is_ok(), "{name}");
        }
    }

    #[test]
    fn a_reload_is_refused_if_the_merged_configuration_is_invalid() {
        let before = "[server]\nproxy_protocol = true\ntrusted_proxies = [\"10.0.0.0/8\"]";
        let problems = merge_reloadable(&loaded(before), &loaded("")).unwrap_err();
        assert!(problems[0].message.contains("server.proxy_protocol"), "{problems:?}");
    }
}
