//! The label values of the metrics about `server.upstream`.

use super::Label;

label! {
    /// The result of a request for the upstream.
    UpstreamResult as "result" {
        Answered = "answered", "The application responded, with any status.";
        Failed = "failed", "The application was unreachable or sent no valid response: 502.";
        Refused = "refused", "The request was invalid or incomplete, or the node had no capacity for it.";
    }
}
