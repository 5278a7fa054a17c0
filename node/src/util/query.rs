//! The query parameters of an Engine.IO request that mean something here; all others are the application's.
//!
//! Invariant: the first occurrence of a name counts; our values are plain ASCII, so nothing is decoded.

use protocol::engine::Revision;

/// Query parameters that Engine.IO clients add by themselves.
pub(crate) const ENGINE_PARAMETERS: [&str; 6] = ["EIO", "transport", "sid", "t", "b64", "j"];

/// See the module.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Query<'a> {
    pub(crate) transport: Option<&'a str>,
    pub(crate) sid: Option<&'a str>,
    pub(crate) eio: Option<&'a str>,
    /// The number of its callback, if the client polls by script tags.
    pub(crate) callback: Option<&'a str>,
}

impl<'a> Query<'a> {
    /// The revision of Engine.IO that is asked for, if it is one.
    pub(crate) fn revision(&self) -> Option<Revision> {
        Revision::named(self.eio)
    }

    /// Picks the parameters out of a query string.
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
    fn ours_are_found_among_others() {
        let query = Query::parse("a=1&EIO=4&transport=polling&t=xyz&transport=websocket&sid&j=7");
        let (transport, sid, eio) = (Some("polling"), Some(""), Some("4"));
        assert_eq!(query, Query { transport, sid, eio, callback: Some("7") });
        assert_eq!(Query::parse(""), Query::default());
    }
}
