//! The handlers that a node asks, one around the other, from the inside: the embedding program, the backend, the built-in events,
//! and the Admin UI, which shares its namespace with nobody.

use std::{collections::HashSet, sync::Arc};

use anyhow::Context as _;
use http::HeaderName;

use crate::{
    api::Keys,
    extensions::{
        admin_ui::{AdminUi, Visits},
        backend::Backend,
        builtin::Builtin,
        hooks::Hooks,
    },
    shard::handler::Handler,
    state::{auth::Gate, settings::Live},
    util::names::Names,
};

/// See the module.
pub(super) struct Layers {
    /// The outermost.
    pub(super) handler: Arc<dyn Handler>,
    /// The headers of a connection's first request that somebody wants to know.
    pub(super) headers: Vec<HeaderName>,
    /// Who may use the HTTP API and the Admin UI.
    pub(super) api_keys: Arc<Keys>,
    /// Who looks by the latter.
    pub(super) visits: Arc<Visits>,
}

impl Layers {
    /// Puts them around the program; `asked` is the backend, if it is asked something.
    pub(super) fn around(
        program: Arc<dyn Handler>,
        asked: Option<Arc<Backend>>,
        gate: &Gate,
        (names, live): (&Names, &Live),
    ) -> anyhow::Result<Layers> {
        let config = &live.load().config;
        let api_keys = Keys::read(&config.admin.keys).map_err(|error| anyhow::anyhow!("admin.keys: {error}"))?;
        let (api_keys, visits) = (Arc::new(api_keys), Arc::new(Visits::default()));
        let handler = match asked {
            Some(backend) => Arc::new(Hooks::new(backend, live.clone(), program)),
            None => program,
        };
        let mut handler: Arc<dyn Handler> = Arc::new(Builtin::new(names.clone(), live.clone(), handler));
        if config.admin.ui {
            handler = Arc::new(AdminUi::new(api_keys.clone(), visits.clone(), handler));
        }
        let headers = handler.headers().iter().copied().chain(config.backend.headers.iter().map(String::as_str));
        let headers: Result<HashSet<HeaderName>, _> = headers.map(str::parse).collect();
        let mut headers = headers.context("the program asks for a header whose name is none")?;
        headers.extend(gate.headers());
        Ok(Layers { handler, headers: headers.into_iter().collect(), api_keys, visits })
    }
}
