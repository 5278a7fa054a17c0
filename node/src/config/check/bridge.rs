//! Validation of `[bridge.redis]`: its namespaces must exist, and its files must be readable.
//!
//! Invariants: nothing is checked without a URL, because the bridge is then off. The password never appears in a
//! message.

use super::{Checker, Code, quote};
use crate::{
    config::{BridgeMode, Commands, NodeConfig, namespace_table::Namespaces, secret},
    net::http_client::tls,
};

/// Maximum length of the channel prefix in bytes.
const PREFIX_BYTES_MAX: usize = 64;

pub(super) fn check(checker: &mut Checker<'_>) {
    let config = checker.config;
    let redis = &config.bridge.redis;
    let Some(url) = &redis.url else { return };
    if let Some(file) = &redis.password_file {
        match secret::read_password_file(file) {
            Ok(_) => checker.warn_if_world_readable("bridge.redis.password_file", file),
            Err(reason) => {
                let message = format!("\"bridge.redis.password_file\": {reason}");
                checker.refuse(Code::Value, "bridge.redis.password_file", message, "");
            }
        }
    }
    if url.tls
        && let Err(reason) = tls(redis.ca_file.as_deref())
    {
        let message = format!("\"bridge.redis.ca_file\": {reason}");
        checker.refuse(Code::Tls, "bridge.redis.ca_file", message, "give the authority that signed Redis' certificate");
    }
    if redis.prefix.is_empty() || redis.prefix.len() > PREFIX_BYTES_MAX || redis.prefix.contains(char::is_control) {
        let message = format!("\"bridge.redis.prefix\" needs 1 to {PREFIX_BYTES_MAX} bytes of text");
        checker.refuse(Code::Value, "bridge.redis.prefix", message, "the default of Socket.IO is \"socket.io\"");
    }
    if redis.mode == BridgeMode::Out && redis.commands != Commands::default() {
        let message = "\"bridge.redis.commands\" has no effect: nothing is taken from Redis";
        checker.refuse(Code::Conflict, "bridge.redis.commands", message, "set bridge.redis.mode to \"both\"");
    }
    for name in &redis.namespaces {
        exists(checker, config, "bridge.redis.namespaces", name);
    }
    for (number, channel) in redis.channels.iter().enumerate() {
        let at = format!("bridge.redis.channels[{number}]");
        if channel.name.is_empty() || channel.name.starts_with(&redis.prefix) {
            let message = format!(
                "a channel needs a name that does not begin as those of Socket.IO, {}, found {}",
                quote(&redis.prefix),
                quote(&channel.name)
            );
            let path = checker.nearest(&at, "name");
            checker.refuse(Code::Value, &path, message, "for example \"news\"");
        }
        let path = checker.nearest(&at, "namespace");
        exists(checker, config, &path, &channel.namespace);
    }
}

fn exists(checker: &mut Checker<'_>, config: &NodeConfig, path: &str, name: &str) {
    if !config.development && !checker.config.workers.enabled && Namespaces::new(config, |_| ()).get(name).is_none() {
        let message = format!("the bridge names the namespace {}, which does not exist", quote(name));
        checker.refuse(Code::Conflict, path, message, "write a [[namespace]] with this name");
    }
}
