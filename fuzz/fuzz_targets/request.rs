//! Fuzzes the query string of a request: for each known parameter the first value must win, whatever surrounds it.

#![no_main]

use harness::fuzz_target;
use percent_encoding::percent_decode_str;
use protocol::engine::Revision;

#[expect(dead_code, reason = "only the parser is fuzzed")]
#[path = "../../node/src/net/query.rs"]
mod query;

fuzz_target!(|text: &str| {
    let parsed = query::Query::parse(text);
    let first = |wanted: &str| {
        let mut pairs = text.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        pairs.find_map(|(name, value)| (name == wanted).then(|| percent_decode_str(value).decode_utf8_lossy()))
    };
    assert_eq!(parsed.session(), first("sid").as_deref().filter(|sid| !sid.is_empty()));
    assert_eq!(parsed.revision(), Revision::named(first("EIO").as_deref()));
    assert_eq!((parsed.transport, parsed.eio, parsed.callback), (first("transport"), first("EIO"), first("j")));
});
