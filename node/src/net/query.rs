//! Parses the Engine.IO query parameters of a request. All other parameters belong to the application.
//!
//! The first occurrence of a name counts. Engine.IO values are plain ASCII, so nothing is percent-decoded.

use protocol::engine::Revision;

/// Query parameters that Engine.IO clients add by themselves.
pub(crate) const ENGINE_PARAMETERS: [&str; 6] = ["EIO", "transport", "sid", "t", "b64", "j"];

/// The Engine.IO parameters of a query string.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Query<'a> {
    pub(crate) transport: Option<&'a str>,
    pub(crate) sid: Option<&'a str>,
    pub(crate) eio: Option<&'a str>,
    /// The JSONP callback index (`j`), if the client uses JSONP polling.
    pub(crate) callback: Option<&'a str>,
}

impl<'a> Query<'a> {
    /// The requested Engine.IO revision, or `None` if it is unknown.
    pub(crate) fn revision(&self) -> Option<Revision> {
        Revision::named(self.eio)
    }

    pub(crate) fn parse(text: &'a str) -> Query<'a> {
        let mut query = Query::default();
        for pair in text.split('&') {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let field = match name {
                "transport" => &mut query.transport,
                "sid" => &mut query.sid,
                "EIO" => &mut query.eio,
                "j" => &mut query.callback,
                _ => continue,
            };
            field.get_or_insert(value);
        }
        query
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn engine_io_parameters_are_found_among_others() {
        let query = Query::parse("a=1&EIO=4&transport=polling&t=xyz&transport=websocket&sid&j=7");
        let (transport, sid, eio) = (Some("polling"), Some(""), Some("4"));
        assert_eq!(query, Query { transport, sid, eio, callback: Some("7") });
        assert_eq!(Query::parse(""), Query::default());
    }
}
