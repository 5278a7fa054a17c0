//! The classes of causes. The trace takes the actor from them, the console its legend, and the metrics a label.

use super::Label;

label! {
    /// What has really ended a connection. A `CloseReason` is only how the node has closed it.
    CauseClass as "cause" {
        Client = "client", "Client left";
        Deploy = "deploy", "Deploy or stop";
        Move = "move", "Drain or move";
        Crash = "crash", "Worker crashed or lost";
        Exception = "exception", "Connect handler failed";
        Application = "application", "Closed by the application";
        Continuity = "continuity", "Missed events or failed move";
        PingTimeout = "ping_timeout", "Ping timeout";
        Network = "network", "Transport error";
        SlowReader = "slow_reader", "Slow reader";
        Limit = "limit", "Limit, token or invalid packet";
    }
}
