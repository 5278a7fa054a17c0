//! The kinds of problems that `api::status` lists. Their names must stay stable, because programs and alerts depend on
//! them.

use super::Label;

label! {
    /// What is wrong with a cluster.
    ProblemKind as "kind" {
        NotReady = "not_ready", "A node fails a check of its readiness that has no kind of its own.";
        StoreClosed = "store_closed", "A node's store accepts no writes.";
        NodesMissing = "nodes_missing", "The queried node misses expected nodes, or a node waits for its peers.";
        WorkersUnlinked = "workers_unlinked", "Running workers have no link to some node.";
        NodeDistant = "node_distant", "A node is much farther from the others than those are from each other.";
        ApplicationDown = "application_down", "A process of the application keeps crashing, hangs or does not serve.";
        BridgeDown = "bridge_down", "A node's bridge has no connection to Redis.";
        EventsWithheld = "events_withheld", "A node withholds old events, because its disk may have missed an erasure.";
        NodeDraining = "node_draining", "A node is shutting down.";
        NodeDown = "node_down", "A node is suspect, or has disappeared without a drain.";
        LinkDown = "link_down", "The queried node has no link to a peer.";
        NodeSilent = "node_silent", "A node did not reply in time.";
        SplitKeys = "split_keys", "Keys of `workers.route_by` are open in more than one worker.";
        KeyCollision = "key_collision", "A worker has recently made a key of `workers.route_by` that another had open.";
        MixedAdapters = "mixed_adapters", "One instance keeps its adapter while another ignores it.";
        WorkerRefusing = "worker_refusing", "A worker refuses every new client.";
        WorkerOverloaded = "worker_overloaded", "Packets wait more than 10 s for a worker.";
        SingleCopy = "single_copy", "Slots have one copy, although three or more nodes run.";
        Unsafe = "unsafe", "A cluster of three or more nodes cannot lose one for another reason.";
        NoWorker = "no_worker", "A node has no worker for its clients.";
        NodeLingering = "node_lingering", "An instance finishes its clients after SIGTERM, and takes no new ones.";
        WorkerBehind = "worker_behind", "Packets wait a second or more for a worker.";
        WorkerSlow = "worker_slow", "A worker misses its pings, or accepts no more packets.";
        Unbalanced = "unbalanced", "An automatic rebalance has given up.";
        FurtherServer = "further_server", "The application has a further Socket.IO server, which stays a stock server.";
        MovesRefused = "moves_refused", "A worker has recently refused a socket that moved to it for a key.";
        SocketsAlternate = "sockets_alternate", "A socket has recently moved back and forth between workers.";
        WorkerCrash = "worker_crash", "A worker has recently crashed, hung or become unreachable.";
        InstanceLost = "instance_lost", "An instance has recently crashed or become unreachable.";
        Exception = "exception", "A handler has recently raised an exception.";
    }
}
