//! Rules of `store.sync_namespaces`.
//!
//! Invariant: an entry that can have no effect is refused, because only a power cut would reveal the mistake.

use super::Checker;
use crate::config::{Class, Code, Namespace, StoreKind};

const KEY: &str = "store.sync_namespaces";

pub(super) fn check(checker: &mut Checker<'_>) {
    let config = checker.config;
    if config.store.kind == StoreKind::Memory && !config.store.sync_namespaces.is_empty() {
        checker.refuse(Code::Conflict, KEY, format!("\"{KEY}\" needs a store on disk"), "set store.kind = \"sled\"");
    }
    let has_any_name = config.workers.enabled || config.namespaces.is_empty();
    for name in &config.store.sync_namespaces {
        let entry = Namespace { name: name.clone(), ..Namespace::default() };
        let matches = |it: &Namespace| it.class == Class::Ordered && (it.name == *name || it.may_overlap(&entry));
        if !name.starts_with('/') || !(has_any_name || config.namespaces.iter().any(matches)) {
            let message = format!("{name:?} in \"{KEY}\" matches no namespace with a history");
            checker.refuse(Code::Value, KEY, message, "write the name of an ordered namespace, with its slash");
        }
    }
}
