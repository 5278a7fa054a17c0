//! Validation of `[auth]`: some clients must be able to connect, and open access must be explicit.
//!
//! Invariant: a token setting that would have no effect is refused, so that operators do not rely on it.

use std::{net::IpAddr, time::Duration};

use super::{Checker, Code, Setting};
use crate::{
    config::{Algorithm, KeySet, Url, previous_of, token_keys::Keys},
    metrics::Hook,
    net::query::ENGINE_PARAMETERS,
};

const LIFETIME_MIN: Duration = Duration::from_secs(60);
const LIFETIME_MAX: Duration = Duration::from_secs(400 * 24 * 3600);
const SET_KEYS_HINT: &str = "set auth.jwt.key_file or auth.jwt.jwks";

pub(super) fn check(checker: &mut Checker<'_>) {
    let (auth, listen) = (&checker.config.auth, checker.config.server.listen);
    checker.within("auth.jwt.max_lifetime", &auth.jwt.max_lifetime, &LIFETIME_MIN, &LIFETIME_MAX);
    if auth.jwt.is_on() {
        cookie(checker);
        names(checker);
        return tokens(checker);
    }
    if checker.config.workers.enabled || checker.config.backend.hooks.has(Hook::Connect) {
        // The workers, or the backend's `connect` hook, decide which clients may connect.
    } else if !auth.anonymous {
        let message = "\"auth.anonymous\" = false would refuse every client: no token keys are configured";
        checker.refuse(Code::Conflict, "auth.anonymous", message, SET_KEYS_HINT);
    } else if !listen.ip().is_loopback() && !checker.origins.contains_key("auth.anonymous") {
        let message = format!("\"server.listen\" = \"{listen}\" is public and would let everybody in");
        let hint = "set auth.jwt to ask for tokens, auth.anonymous = true to allow that, or listen on 127.0.0.1";
        checker.refuse(Code::Unsafe, "server.listen", message, hint);
    }
    let useless = [
        ("auth.cookie", auth.cookie.is_some()),
        ("auth.query", auth.query.is_some()),
        ("auth.jwt.user_claim", auth.jwt.user_claim != "sub"),
        ("auth.jwt.algorithm", auth.jwt.algorithm != Algorithm::Hs256),
        ("auth.jwt.audience", auth.jwt.audiences().next().is_some()),
        ("auth.jwt.issuer", auth.jwt.issuer.is_some()),
    ];
    for (path, _) in useless.into_iter().filter(|(_, is_set)| *is_set) {
        let message = format!("\"{path}\" has no effect: no token keys are configured");
        checker.refuse(Code::Conflict, path, message, SET_KEYS_HINT);
    }
}

fn tokens(checker: &mut Checker<'_>) {
    let auth = &checker.config.auth;
    let (path, file) = match (&auth.jwt.key_file, &auth.jwt.jwks) {
        (Some(_), Some(_)) => {
            let message = "\"auth.jwt.key_file\" and \"auth.jwt.jwks\" are both set";
            return checker.refuse(Code::Conflict, "auth.jwt.jwks", message, "remove one");
        }
        (Some(file), None) => ("auth.jwt.key_file", file),
        (None, Some(KeySet::File(file))) => ("auth.jwt.jwks", file),
        (None, Some(KeySet::Url(url))) => return issuer(checker, url),
        (None, None) => return,
    };
    if let Err(reason) = Keys::read(&auth.jwt) {
        let hint =
            "HS256 needs a secret, made with head -c 32 /dev/urandom | base64; RS256, ES256 and EdDSA need public keys";
        checker.refuse(Code::Key, path, format!("\"{path}\": {reason}"), hint);
    } else if auth.jwt.algorithm.is_symmetric() {
        checker.warn_if_world_readable(path, file);
        if let Some(previous) = previous_of(file) {
            checker.warn_if_world_readable(path, &previous);
        }
    }
}

/// Checks that a JWKS URL is safe to use. An attacker who can alter its response can impersonate any user.
fn issuer(checker: &mut Checker<'_>, url: &Url) {
    let host = url.uri().host().unwrap_or_default().trim_matches(['[', ']']);
    let is_local = host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback());
    if !url.is_secure() && !is_local {
        let message = format!(
            "\"auth.jwt.jwks\" = {} is not encrypted: an attacker on the network could sign in as any user",
            url.literal()
        );
        checker.refuse(Code::Unsafe, "auth.jwt.jwks", message, "use https, or a file");
    }
    if checker.config.auth.jwt.algorithm.is_symmetric() {
        let message =
            "\"auth.jwt.jwks\" is a URL, and \"auth.jwt.algorithm\" needs a secret: a published key is not secret";
        checker.refuse(Code::Conflict, "auth.jwt.jwks", message, "set auth.jwt.algorithm to RS256, ES256 or EdDSA");
    }
}

/// Refuses an empty `auth.jwt.user_claim`, and an `auth.query` that is empty or names an Engine.IO parameter.
fn names(checker: &mut Checker<'_>) {
    let auth = &checker.config.auth;
    if auth.jwt.user_claim.is_empty() {
        checker.refuse(
            Code::Value,
            "auth.jwt.user_claim",
            "\"auth.jwt.user_claim\" is empty",
            "for example \"user_id\"",
        );
    }
    if auth.query.as_deref().is_some_and(|name| name.is_empty() || ENGINE_PARAMETERS.contains(&name)) {
        let message = "\"auth.query\" is empty or names a parameter of Engine.IO itself";
        checker.refuse(Code::Value, "auth.query", message, "for example \"token\"");
    }
}

/// Refuses cookie authentication with all origins allowed, because a browser sends cookies with requests from any page.
fn cookie(checker: &mut Checker<'_>) {
    if checker.config.auth.cookie.is_some() && checker.config.server.allowed_origins.any {
        let message = "\"auth.cookie\" and \"server.allowed_origins\" = [\"*\"]: any page could act as the user who opens \
             it";
        checker.refuse(Code::Unsafe, "auth.cookie", message, "name the origins whose pages may connect");
    }
}
