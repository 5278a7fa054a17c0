//! Implements the admin API's `explain` and `revoke` calls.

use std::sync::Arc;

use protocol::socket_id;

use crate::{
    api::{BoxFuture, RevokeReport, RevokeRequest, Rights, RightsReport, RightsRequest},
    auth::{LEEWAY, RevocationScope, Span},
    cluster::revocation::Revocations,
    policy::{Action, Denied, Rule, Subject},
    runtime::clock,
    shard::{
        context::Context,
        handler::{Code, Identity},
    },
    state::anti_entropy,
};

/// Explains access decisions and revokes tokens for the admin port.
pub(crate) struct AuthAdmin(pub(crate) Arc<Context>);

impl Rights for AuthAdmin {
    fn explain(&self, request: &RightsRequest) -> RightsReport {
        let RightsRequest { namespace, room, action, user, token, member } = request;
        let namespace = namespace.as_deref().unwrap_or("/");
        let identity = match token {
            Some(token) => {
                // If the token's signing key is unknown, start fetching it from the issuer without waiting, so that a
                // later `explain` finds it.
                drop(self.0.authenticator.fetch_key_for(token, 0));
                self.0.authenticator.verify(token, clock::wall_ms())
            }
            None => Ok(user.clone().map_or_else(Identity::default, Identity::user)),
        };
        let report = |code: Option<&Code>, user: Option<&str>, because: String| RightsReport {
            allowed: code.is_none(),
            code: code.map(|code| code.as_str().to_owned()),
            user: user.map(str::to_owned),
            because,
        };
        let identity = match identity {
            Ok(identity) => identity,
            Err(why) => return report(Some(&why.code), None, why.message.into_owned()),
        };
        let user = identity.name();
        if self.0.sid_keys.find(|key| socket_id::place(room, key)).is_some() {
            return report(Some(&Code::Forbidden), user, "the room is private to one socket".into());
        }
        let capabilities = identity.grant.as_ref().map_or(&[][..], |grant| &grant.capabilities);
        let subject = Subject { user, capabilities, member: *member };
        let settings = self.0.settings();
        let verdict = settings.policy.explain(namespace, room, *action, subject);
        let code = verdict.result.err().map(|denied| match denied {
            Denied::Unauthorized => Code::Unauthorized,
            Denied::NotMember => Code::NotMember,
            Denied::Forbidden => Code::Forbidden,
        });
        report(code.as_ref(), user, self.describe_rule(namespace, *action, verdict.rule))
    }

    fn revoke(&self, request: RevokeRequest) -> BoxFuture<'_, Result<RevokeReport, String>> {
        Box::pin(async move {
            let now = clock::wall_ms() / 1_000;
            let scope = match (request.user, request.token) {
                (Some(user), _) => RevocationScope::User(user),
                (None, Some(token)) => RevocationScope::Token(token),
                (None, None) => RevocationScope::Everybody,
            };
            if !self.0.authenticator.accepts_tokens() {
                return Err("this node does not accept tokens: auth.jwt is not configured".to_owned());
            }
            let longest = (now + LEEWAY).saturating_add(self.0.settings().config.auth.jwt.max_lifetime.as_secs());
            let until = request.expires_at.map_or(longest, |at| at.min(longest));
            // By default, also revoke tokens issued in the current second, because `iat` cannot show whether they
            // predate this request.
            let issued_before = request.issued_before.unwrap_or(now + 1);
            let entry = (scope, Span { issued_before, until });
            let Some(silent) = anti_entropy::broadcast(&self.0, &Revocations(&self.0), entry).await else {
                return Err("the revocation list is full; entries are removed as their tokens expire".to_owned());
            };
            Ok(RevokeReport { until, partial: !silent.is_empty(), silent })
        })
    }
}

impl AuthAdmin {
    /// Describes a rule so that an operator can find it in the configuration.
    fn describe_rule(&self, namespace: &str, action: Action, rule: Rule<'_>) -> String {
        let key = match action {
            Action::Join => "allow_join",
            Action::Publish => "allow_publish",
            Action::History => "allow_history",
            Action::Presence => "allow_presence",
            Action::Broadcast => "allow_broadcast",
        };
        match rule {
            Rule::Token(rooms) => format!("the token allows it for rooms {rooms:?}"),
            Rule::Owner => "the room is private to another user".to_owned(),
            Rule::Room(pattern) => {
                format!("{key} of the [[namespace.rooms]] with pattern = {pattern:?} in namespace {namespace:?}")
            }
            Rule::Namespace => format!("{key} of the [[namespace]] {namespace:?}"),
            Rule::Default if self.0.settings().policy.has(namespace) => {
                "development mode: anything not configured is allowed".to_owned()
            }
            Rule::Default => format!("no [[namespace]] {namespace:?} is configured"),
        }
    }
}
