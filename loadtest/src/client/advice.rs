//! What the user can do about a failure: the limit, rule or option that is its usual cause.
//!
//! Failures are matched by their text, which is how workers and reports store them.

/// The prefix of the failure text for a refused publish; the error code follows.
pub(crate) const PUBLISH_REFUSED: &str = "publish refused: ";

/// Whether another attempt can succeed without a change to the server or the command line.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Retry {
    Useful,
    Useless,
}

const RULES: &str = "the namespace's `allow_publish` must be \"member\" or \"anonymous\", or \"authenticated\" with a \
                     token in --auth";
const CHECK_STEPS: &str = "check the sign-in, the namespace and its `auth` with `loadtest try`";
const OTHER_EVENTS: &str = "the server has no handler for the event. Use --dialect room for Starling's built-in \
                            events, and emit:JOIN,PUBLISH or send:EVENT for an application's";

/// Text that identifies a failure, and the advice for it. The first match applies.
const KNOWN: &[(&str, Retry, &str)] = &[
    (
        "your address has as many connections",
        Retry::Useful,
        "the node's `limits.per_ip` is reached. Raise it, or set it to 0, for the test, or connect from more \
         addresses with --source-ips or --workers",
    ),
    (
        "your address come too fast",
        Retry::Useful,
        "the node's `limits.per_ip_rate` is reached. Lower --arrivals below it, or raise it, or set it to 0, for the \
         test",
    ),
    (
        "refused too often",
        Retry::Useless,
        "the node's `limits.failed_auth_per_minute` is reached. Correct the token in --auth and wait a minute",
    ),
    (
        "node has as many connections",
        Retry::Useful,
        "the node's `limits.connections` is reached. Raise it or add nodes",
    ),
    ("short of memory", Retry::Useful, "the node is near `limits.memory_bytes`. Give it more memory or add nodes"),
    ("short of descriptors", Retry::Useful, "the node's open-file limit is reached. Raise its `ulimit -n`"),
    ("no worker is linked", Retry::Useful, "the node is in worker mode. Start the application first"),
    (" 429 ", Retry::Useful, "the server or a proxy limits this address. Lower --arrivals, or raise that limit"),
    ("speaks TLS", Retry::Useless, "use https:// in --target"),
    (" 404 ", Retry::Useless, "no Socket.IO server is at this path. Set the server's path with --path"),
    (" 401 ", Retry::Useless, "the server or a proxy requires credentials in the HTTP request"),
    (
        "not signed by a trusted authority",
        Retry::Useless,
        "pass the certificate of the authority, or a self-signed server's own, with --ca FILE",
    ),
    ("not valid for name", Retry::Useless, "use one of the certificate's names in --target"),
    ("invalid peer certificate", Retry::Useless, "replace the server's certificate"),
    ("the response is not TLS", Retry::Useless, "use http:// in --target"),
    ("the response is not HTTP", Retry::Useless, "check the port in --target, and use https:// if it expects TLS"),
    (
        "during the TLS handshake",
        Retry::Useful,
        "check that the port uses TLS. On a TLS port, Starling closes connections beyond `limits.per_ip` or \
         `limits.per_ip_rate` in this way: raise them for the test, or lower --arrivals",
    ),
    ("before its HTTP response", Retry::Useful, "check --path, and use https:// in --target if the port expects TLS"),
    ("Connection refused", Retry::Useful, "no server listens at the address of --target"),
    ("Transport unknown", Retry::Useless, "the server has disabled this transport. Choose another with --transport"),
    ("Invalid namespace", Retry::Useless, "choose one of the server's namespaces with --namespace"),
    ("unhandled_event", Retry::Useless, OTHER_EVENTS),
    ("publish refused: not_member", Retry::Useless, RULES),
    ("publish refused: forbidden", Retry::Useless, RULES),
    ("publish refused: unauthorized", Retry::Useless, RULES),
    (
        "refused: forbidden",
        Retry::Useless,
        "the namespace's `allow_join`, `allow_history` or `allow_presence` denies the request. Use a token in --auth \
         that permits it, or another --room",
    ),
    ("unauthorized", Retry::Useless, "pass a valid token with --auth '{\"token\":\"…\"}'"),
    (
        "rate_limited",
        Retry::Useful,
        "a connection exceeds the node's `limits.messages_per_second` or `limits.bytes_per_second`. Use more \
         --publishers, or raise the limits for the test",
    ),
    ("too_large", Retry::Useless, "the message exceeds the server's `socketio.max_payload`. Lower --payload"),
    (
        "code 1009",
        Retry::Useless,
        "the message exceeds the server's `socketio.max_payload` or `maxHttpBufferSize`. Lower --payload",
    ),
    ("limit_reached", Retry::Useful, "a presence list holds at most 10,000 members. Use more --rooms"),
    ("overloaded", Retry::Useful, "a queue of the server is full. Lower --rate or --outstanding"),
    (
        "slow_consumer",
        Retry::Useful,
        "a member fell behind by more than the node's `limits.queue_bytes`. Lower --rate, or add --procs if the \
         generator is saturated",
    ),
    ("refused: {", Retry::Useful, "the server refused the connection to the namespace. Check --auth and --namespace"),
];

/// The failure followed by its advice; `None` if there is no advice for it.
pub(crate) fn explain(failure: &str) -> Option<String> {
    let (_, _, advice) = find(failure)?;
    // The failure of a journey's step begins with its line. A journey has steps in the place of these options.
    let is_for_steps = failure.starts_with("line ") && ["--auth", "--namespace"].iter().any(|it| advice.contains(it));
    Some(format!("{failure}; {}", if is_for_steps { CHECK_STEPS } else { advice }))
}

/// Whether every further attempt would fail in the same way.
pub(crate) fn is_permanent(failure: &str) -> bool {
    find(failure).is_some_and(|(_, retry, _)| *retry == Retry::Useless)
}

fn find(failure: &str) -> Option<&'static (&'static str, Retry, &'static str)> {
    KNOWN.iter().find(|(text, ..)| failure.contains(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_entry_is_hidden_by_an_earlier_one() {
        for (text, _, advice) in KNOWN {
            assert_eq!(explain(text), Some(format!("{text}; {advice}")));
        }
        assert_eq!(explain("closed by the server"), None);
    }
}
