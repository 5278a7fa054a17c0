//! Builds the chain of handlers. From the innermost: the embedding program, the backend hooks, the built-in events, and
//! the Admin UI, which alone handles its namespace.

use std::{collections::HashSet, sync::Arc};

use anyhow::Context as _;
use http::HeaderName;

use crate::{
    api::Keys,
    auth::Authenticator,
    extensions::{
        admin_ui::{AdminUi, AdminUiClients},
        backend::Backend,
        hooks::Hooks,
    },
    formats::names::Names,
    room_api::Builtin,
    shard::handler::Handler,
    state::settings::SharedSettings,
};

/// The handler chain and the state that its layers share with the node.
pub(super) struct Layers {
    /// The outermost handler.
    pub(super) handler: Arc<dyn Handler>,
    /// The handshake headers that a handler, the backend or authentication needs.
    pub(super) headers: Vec<HeaderName>,
    /// The keys for the HTTP API and the Admin UI.
    pub(super) api_keys: Arc<Keys>,
    /// The connected Admin UI clients.
    pub(super) visits: Arc<AdminUiClients>,
}

impl Layers {
    /// Wraps the program's handler in the other layers. `hooks` is the backend, if any hook is configured.
    pub(super) fn around(
        program: Arc<dyn Handler>,
        hooks: Option<Arc<Backend>>,
        authenticator: &Authenticator,
        (names, live): (&Names, &SharedSettings),
    ) -> anyhow::Result<Layers> {
        let settings = live.load();
        let config = &settings.config;
        let api_keys = Keys::read(&config.admin.keys, config.held_keys())
            .map_err(|error| anyhow::anyhow!("admin.keys: {error}"))?;
        let (api_keys, visits) = (Arc::new(api_keys), Arc::new(AdminUiClients::default()));
        let handler = match hooks {
            Some(backend) => Arc::new(Hooks::new(backend, live.clone(), program)),
            None => program,
        };
        let mut handler: Arc<dyn Handler> = Arc::new(Builtin::new(names.clone(), live.clone(), handler));
        if config.admin.ui {
            handler = Arc::new(AdminUi::new(api_keys.clone(), visits.clone(), handler));
        }
        let headers = handler.headers().iter().copied().chain(config.backend.headers.iter().map(String::as_str));
        let headers: Result<HashSet<HeaderName>, _> = headers.map(str::parse).collect();
        let mut headers = headers.context("invalid header name in `Handler::headers` or `backend.headers`")?;
        headers.extend(authenticator.headers());
        Ok(Layers { handler, headers: headers.into_iter().collect(), api_keys, visits })
    }
}
