//! The Redis channel and key names of the Socket.IO Redis adapter and of the bridge.
//!
//! Invariants:
//! - All names except those of plain channels begin with the prefix.
//! - Glob characters in the prefix are escaped, so a pattern matches the prefix literally.

/// Builds and parses channel names for one prefix.
#[derive(Clone, Debug)]
pub(crate) struct Channels {
    prefix: String,
    election: String,
}

impl Channels {
    /// Creates the names used by Socket.IO servers whose Redis adapter has the option `key` set to `prefix`.
    pub(crate) fn new(prefix: &str) -> Channels {
        Channels { prefix: prefix.to_owned(), election: format!("{prefix}-starling#") }
    }

    /// The channel of the bridge's leader election. Socket.IO servers do not subscribe to it.
    pub(crate) fn election(&self) -> &str {
        &self.election
    }

    /// The channel for broadcasts to a single room, or with `None` for all other broadcasts of a namespace.
    pub(crate) fn broadcast(&self, namespace: &str, room: Option<&str>) -> String {
        let room = room.map(|room| format!("{room}#")).unwrap_or_default();
        format!("{}#{namespace}#{room}", self.prefix)
    }

    /// Whether `channel` is a broadcast channel of `namespace`.
    pub(crate) fn is_of(&self, channel: &str, namespace: &str) -> bool {
        let rest = channel.strip_prefix(&self.prefix).and_then(|rest| rest.strip_prefix('#'));
        rest.and_then(|rest| rest.strip_prefix(namespace)).is_some_and(|rest| rest.starts_with('#'))
    }

    /// The pattern that matches all broadcast channels.
    pub(crate) fn broadcasts(&self) -> String {
        format!("{}#*", escaped(&self.prefix))
    }

    /// The channel for the requests between servers in a namespace.
    pub(crate) fn request(&self, namespace: &str) -> String {
        format!("{}-request#{namespace}#", self.prefix)
    }

    /// The pattern that matches all request channels.
    pub(crate) fn requests(&self) -> String {
        format!("{}-request#*", escaped(&self.prefix))
    }

    /// The channel for the responses to a namespace's requests.
    pub(crate) fn response(&self, namespace: &str) -> String {
        format!("{}-response#{namespace}#", self.prefix)
    }

    /// The name of a Redis key that is never set. A conditional write to it fails on a replica, which detects one.
    pub(crate) fn probe(&self) -> String {
        format!("{}probe", self.election)
    }

    /// The key that records the id of a message sent to Redis, for deduplication.
    pub(crate) fn id(&self, namespace: &str, room: &str, id: &str) -> String {
        format!("{}-starling#{namespace}#{room}#{id}", self.prefix)
    }

    /// The namespace of a request channel. `None` for any other channel.
    pub(crate) fn request_namespace<'a>(&self, channel: &'a str) -> Option<&'a str> {
        channel.strip_prefix(&self.prefix)?.strip_prefix("-request#")?.strip_suffix('#')
    }
}

/// Escapes the characters that are special in a Redis glob pattern (`stringmatchlen`).
pub(super) fn escaped(name: &str) -> String {
    let special = |c: char| "*?[]\\^".contains(c);
    name.chars().flat_map(|c| special(c).then_some('\\').into_iter().chain([c])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected names are those of `@socket.io/redis-adapter` 8.3.0.
    #[test]
    fn channel_names_match_the_adapter() {
        let channels = Channels::new("socket.io");
        assert_eq!(channels.broadcast("/", None), "socket.io#/#");
        assert_eq!(channels.broadcast("/chat", Some("red")), "socket.io#/chat#red#");
        for (channel, of_chat) in
            [("socket.io#/chat#red#", true), ("socket.io#/#/chat#", false), ("socket.io#/chats#", false)]
        {
            assert_eq!(channels.is_of(channel, "/chat"), of_chat, "{channel}");
        }
        assert_eq!(channels.request("/chat"), "socket.io-request#/chat#");
        assert_eq!(channels.response("/"), "socket.io-response#/#");
        assert_eq!(channels.request_namespace("socket.io-request#/chat#"), Some("/chat"));
        assert_eq!(channels.request_namespace("socket.io#/chat#"), None);
    }

    #[test]
    fn glob_characters_in_the_prefix_are_escaped() {
        assert_eq!(Channels::new("app[1]*").broadcasts(), r"app\[1\]\*#*");
    }
}
