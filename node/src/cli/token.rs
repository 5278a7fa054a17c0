//! `starling token`: mints tokens for tests and tools, inspects them and revokes them.
//!
//! Invariants: keys come from files, as for `serve`. A token that the configuration would refuse is not minted. A token
//! with an unknown signature is still printed, and reported as refused.

use std::{io::Read, path::PathBuf, time::Duration};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use clap::{ArgGroup, Args, Subcommand};
use serde_json::{Map, Value, json};

use super::{
    Exit, ServeArgs,
    admin_client::{self, AdminArgs},
    fail, print_error, print_line, report, sources,
};
use crate::{
    api::{RevokeReport, RevokeRequest},
    auth::{self, BadToken, issuer::Issuer},
    config::{Flag, Jwt, KeySet, NodeConfig, Raw, token_keys::Keys},
    logging::terminal::{printable, printable_json},
    runtime::{self, clock},
};

#[derive(Debug, Subcommand)]
pub(super) enum TokenCommand {
    /// Print a token for a user, signed with the secret of `auth.jwt.key_file`.
    Mint(Mint),
    /// Print a token's claims and whether this configuration accepts it; exits 1 if not.
    Inspect(Inspect),
    /// Revoke tokens on all nodes before they expire: by user, by token id, or all.
    Revoke(Revoke),
}

#[derive(Debug, Args)]
pub(super) struct Mint {
    /// The user name.
    user: String,
    /// How long the token is valid.
    #[arg(long = "for", value_name = "DURATION", default_value = "1h", value_parser = humantime::parse_duration)]
    lifetime: Duration,
    /// A room that the user joins on connect; repeatable.
    #[arg(long = "room", value_name = "ROOM")]
    rooms: Vec<String>,
    /// Actions allowed in matching rooms, such as `join,publish=chat:*`; repeatable.
    #[arg(long = "allow", value_name = "ACTIONS=PATTERN", value_parser = capability)]
    capabilities: Vec<Value>,
    /// JSON that other clients see with the user.
    #[arg(long, value_name = "JSON", value_parser = |text: &str| serde_json::from_str::<Value>(text))]
    info: Option<Value>,
    #[command(flatten)]
    keys: KeyArgs,
}

#[derive(Debug, Args)]
pub(super) struct Inspect {
    /// The token; read from standard input if omitted, which keeps it out of process lists.
    token: Option<String>,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    keys: KeyArgs,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("whose").required(true)))]
pub(super) struct Revoke {
    /// Revoke the tokens of this user.
    #[arg(long, value_name = "NAME", group = "whose")]
    user: Option<String>,
    /// Revoke the token with this id (`jti`).
    #[arg(long, value_name = "NAME", group = "whose")]
    id: Option<String>,
    /// Revoke all tokens.
    #[arg(long, group = "whose")]
    everybody: bool,
    /// Revoke only tokens issued before this time, in Unix seconds.
    #[arg(long, value_name = "SECONDS")]
    issued_before: Option<u64>,
    #[command(flatten)]
    ask: AdminArgs,
}

/// Where to find the signing keys.
#[derive(Debug, Args)]
struct KeyArgs {
    /// Configuration file (TOML).
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// File with the secret or the public keys [auth.jwt.key_file].
    #[arg(long, value_name = "FILE")]
    key_file: Option<String>,
    /// The signature algorithm [auth.jwt.algorithm].
    #[arg(long, value_name = "NAME")]
    algorithm: Option<String>,
}

pub(super) fn run(command: &TokenCommand, overrides: &str) -> Exit {
    let result = match command {
        TokenCommand::Mint(arguments) => mint(arguments, overrides),
        TokenCommand::Inspect(arguments) => inspect(arguments, overrides),
        TokenCommand::Revoke(arguments) => revoke(arguments),
    };
    result.err().unwrap_or(Exit::Ok)
}

fn revoke(arguments: &Revoke) -> Result<(), Exit> {
    let Revoke { user, id, everybody, issued_before, ask: node } = arguments;
    let request = RevokeRequest {
        user: user.clone(),
        token: id.clone(),
        everybody: *everybody,
        issued_before: *issued_before,
        expires_at: None,
    };
    let response = admin_client::post(node, "/api/revoke", &request);
    let report: RevokeReport = response.map_err(|error| admin_client::report_error(node, &error))?;
    if node.json {
        print_line(json!(report));
    } else {
        print_line("revoked: their connections are closed, and they do not connect again");
        report.silent.iter().for_each(|node| {
            print_line(format_args!("{node} did not answer; it will get the revocation from the other nodes"));
        });
    }
    Ok(())
}

fn mint(arguments: &Mint, overrides: &str) -> Result<(), Exit> {
    let (config, keys) = load(&arguments.keys, overrides)?;
    let now_ms = clock::wall_ms();
    let mut random = [0; 12];
    let claims = getrandom::fill(&mut random).map(|()| claims(arguments, &config, now_ms / 1_000, random));
    let made = claims.ok().and_then(|claims| auth::sign_token(&claims, &keys));
    let Some(token) = made else {
        return Err(fail("only who has a secret can make tokens: with public keys, their issuer makes them"));
    };
    check(&token, &keys, &config, now_ms).map_err(fail)?;
    print_line(token);
    Ok(())
}

/// Checks a token as a node with this configuration would, except for revocations.
fn check(token: &str, keys: &Keys, config: &NodeConfig, now_ms: u64) -> Result<(), BadToken> {
    let token = auth::within_limit(token, config.limits.connect_bytes.bytes())?;
    auth::verify_token(token, keys, &config.auth.jwt, now_ms).map(drop)
}

fn claims(arguments: &Mint, config: &NodeConfig, now: u64, random: [u8; 12]) -> Value {
    let name = URL_SAFE_NO_PAD.encode(random);
    let mut claims = Map::new();
    let mut put = |name: &str, value: Value| claims.insert(name.to_owned(), value);
    put(&config.auth.jwt.user_claim, json!(arguments.user));
    put("iat", json!(now));
    put("exp", json!(now.saturating_add(arguments.lifetime.as_secs())));
    put("jti", json!(name));
    let (jwt, rooms, caps) = (&config.auth.jwt, &arguments.rooms, &arguments.capabilities);
    let more = [
        ("aud", jwt.audiences().next().map(|audience| json!(audience))),
        ("iss", jwt.issuer.as_ref().map(|issuer| json!(issuer))),
        ("info", arguments.info.clone()),
        ("rooms", (!rooms.is_empty()).then(|| json!(rooms))),
        ("caps", (!caps.is_empty()).then(|| json!(caps))),
    ];
    for (name, value) in more {
        if let Some(value) = value {
            put(name, value);
        }
    }
    Value::Object(claims)
}

fn inspect(arguments: &Inspect, overrides: &str) -> Result<(), Exit> {
    let (config, keys) = load(&arguments.keys, overrides)?;
    let mut token = arguments.token.clone().unwrap_or_default();
    if arguments.token.is_none()
        && let Err(error) = std::io::stdin().take(16 << 20).read_to_string(&mut token)
    {
        return Err(fail(format_args!("standard input: {error}")));
    }
    let (token, now_ms) = (auth::trim_token(&token), clock::wall_ms());
    let refused = check(token, &keys, &config, now_ms).err().map(|why| why.to_string());
    let (header, claims) = auth::decode_unverified(token).unwrap_or_default();
    if arguments.json {
        print_line(printable_json(json!({"header": header, "claims": claims, "refused": refused})));
    } else {
        for (name, value) in header.as_object().into_iter().chain(claims.as_object()).flatten() {
            print_line(printable(format_args!("{name:<8} {}", format_claim(name, value, now_ms))));
        }
        print_line(refused.as_deref().map_or("taken: this configuration lets its client in".to_owned(), |why| {
            format!("refused: {}", printable(why))
        }));
    }
    if refused.is_none() { Ok(()) } else { Err(Exit::Failed) }
}

/// Formats a claim for people. Times are shown as a date and relative to now.
fn format_claim(name: &str, value: &Value, now_ms: u64) -> String {
    let time = value.as_u64().filter(|_| ["exp", "iat", "nbf"].contains(&name));
    // A larger value, such as a time in milliseconds, cannot be formatted as a date.
    let time = time.filter(|time| *time < auth::MILLISECONDS.start);
    let time = time.and_then(|time| std::time::UNIX_EPOCH.checked_add(Duration::from_secs(time)).zip(Some(time)));
    match (time, value) {
        (Some((at, seconds)), _) => {
            let (now, at) = (now_ms / 1_000, humantime::format_rfc3339_seconds(at));
            let distance = humantime::format_duration(Duration::from_secs(seconds.abs_diff(now)));
            if seconds > now { format!("{at}, in {distance}") } else { format!("{at}, {distance} ago") }
        }
        (None, Value::String(text)) => text.clone(),
        (None, value) => value.to_string(),
    }
}

/// Loads the configuration, with the key flags applied, and the token keys.
fn load(arguments: &KeyArgs, overrides: &str) -> Result<(NodeConfig, Keys), Exit> {
    let mut sources = sources::gather(&ServeArgs { config: arguments.config.clone(), ..ServeArgs::default() });
    let flags = [
        ("--key-file", "auth.jwt.key_file", &arguments.key_file),
        ("--algorithm", "auth.jwt.algorithm", &arguments.algorithm),
    ];
    sources.flags.extend(flags.into_iter().filter_map(|(name, path, value)| {
        let raw = Raw::Word(value.clone()?);
        Some(Flag { name, path, raw })
    }));
    let config = NodeConfig::load(&sources, overrides).map_err(|problems| report(&problems))?;
    config.warnings.iter().for_each(print_error);
    if !config.auth.jwt.is_on() {
        return Err(fail("no token key is configured: give --key-file, or a --config with auth.jwt"));
    }
    let keys = keys(&config.auth.jwt).map_err(fail)?;
    Ok((config, keys))
}

/// Reads the keys from a file, or fetches them from the issuer's JWKS URL.
fn keys(jwt: &Jwt) -> Result<Keys, String> {
    let Some(KeySet::Url(url)) = &jwt.jwks else { return Keys::read(jwt) };
    let runtime = runtime::single_threaded();
    let issuer = Issuer::new(url)?;
    runtime.map_err(|error| error.to_string())?.block_on(issuer.keys(jwt.algorithm))
}

fn capability(text: &str) -> Result<Value, String> {
    let (actions, rooms) = text.split_once('=').ok_or("needs ACTIONS=PATTERN, such as join,publish=chat:*")?;
    let actions: Vec<&str> = actions.split(',').collect();
    Ok(json!({"rooms": rooms, "allow": actions}))
}
