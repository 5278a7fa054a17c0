//! Parses the Engine.IO query parameters of a request. All other parameters belong to the application.
//!
//! The first occurrence of a name counts. Values are percent-decoded, because some clients encode the `-` and `_` of a
//! session id.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;
use protocol::engine::Revision;

/// Query parameters that Engine.IO clients add by themselves.
pub(crate) const ENGINE_PARAMETERS: [&str; 6] = ["EIO", "transport", "sid", "t", "b64", "j"];

/// The Engine.IO parameters of a query string.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Query<'a> {
    pub(crate) transport: Option<Cow<'a, str>>,
    sid: Option<Cow<'a, str>>,
    pub(crate) eio: Option<Cow<'a, str>>,
    /// The JSONP callback index (`j`), if the client uses JSONP polling.
    pub(crate) callback: Option<Cow<'a, str>>,
}

impl<'a> Query<'a> {
    /// The requested Engine.IO revision, or `None` if it is unknown.
    pub(crate) fn revision(&self) -> Option<Revision> {
        Revision::named(self.eio.as_deref())
    }

    /// The session id. A request with an empty one is a handshake, as on the reference server.
    pub(crate) fn session(&self) -> Option<&str> {
        self.sid.as_deref().filter(|sid| !sid.is_empty())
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
            field.get_or_insert_with(|| percent_decode_str(value).decode_utf8_lossy());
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
        let (transport, sid, eio) = (Some("polling".into()), Some("".into()), Some("4".into()));
        assert_eq!(query, Query { transport, sid, eio, callback: Some("7".into()) });
        assert_eq!(Query::parse(""), Query::default());
    }

    #[test]
    fn a_session_id_is_decoded_and_not_empty() {
        assert_eq!(Query::parse("sid=a%2Db%5fc").session(), Some("a-b_c"));
        assert_eq!(Query::parse("sid=&EIO=4").session(), None);
    }
}
