//! Fuzzes the query string of a request: for each known parameter the first value must win, whatever surrounds it.

#![no_main]

use harness::fuzz_target;
use protocol::engine::Revision;

#[expect(dead_code, reason = "only the parser is fuzzed")]
#[path = "../../node/src/net/query.rs"]
mod query;

fuzz_target!(|text: &str| {
    let parsed = query::Query::parse(text);
    let first = |wanted: &str| {
        let mut pairs = text.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        pairs.find_map(|(name, value)| (name == wanted).then_some(value))
    };
    assert_eq!((parsed.transport, parsed.sid), (first("transport"), first("sid")));
    assert_eq!(parsed.revision(), Revision::named(first("EIO")));
    assert_eq!((parsed.eio, parsed.callback), (first("EIO"), first("j")));
});
