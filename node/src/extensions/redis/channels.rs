//! What channels of Redis are called (protocol.md 10), and what a message is for, by the name of its channel.
//!
//! Invariants: all names but those of plain channels begin with the prefix; a pattern matches what the prefix says and nothing
//! that its characters could mean to Redis.

/// See the module.
#[derive(Clone, Debug)]
pub(crate) struct Channels {
    prefix: String,
    words: String,
}

impl Channels {
    /// Those of servers whose option `key` is `prefix`.
    pub(crate) fn new(prefix: &str) -> Channels {
        Channels { prefix: prefix.to_owned(), words: format!("{prefix}-starling#") }
    }

    /// Where nodes of a cluster tell each other which of them leads. No server of another kind listens there.
    pub(crate) fn words(&self) -> &str {
        &self.words
    }

    /// Where broadcasts to one room, or to others, are said.
    pub(crate) fn broadcast(&self, namespace: &str, room: Option<&str>) -> String {
        let room = room.map(|room| format!("{room}#")).unwrap_or_default();
        format!("{}#{namespace}#{room}", self.prefix)
    }

    /// Whether it is where broadcasts of a namespace are said.
    pub(crate) fn is_of(&self, channel: &str, namespace: &str) -> bool {
        let rest = channel.strip_prefix(&self.prefix).and_then(|rest| rest.strip_prefix('#'));
        rest.and_then(|rest| rest.strip_prefix(namespace)).is_some_and(|rest| rest.starts_with('#'))
    }

    /// All of these, as a pattern.
    pub(crate) fn broadcasts(&self) -> String {
        format!("{}#*", escaped(&self.prefix))
    }

    /// Where servers ask each other.
    pub(crate) fn request(&self, namespace: &str) -> String {
        format!("{}-request#{namespace}#", self.prefix)
    }

    /// All of these, as a pattern.
    pub(crate) fn requests(&self) -> String {
        format!("{}-request#*", escaped(&self.prefix))
    }

    /// Where they answer.
    pub(crate) fn response(&self, namespace: &str) -> String {
        format!("{}-response#{namespace}#", self.prefix)
    }

    /// A key that is never set. Writing to it shows whether Redis is a replica.
    pub(crate) fn probe(&self) -> String {
        format!("{}probe", self.words)
    }

    /// The key that remembers the id of a message which went out.
    pub(crate) fn id(&self, namespace: &str, room: &str, id: &str) -> String {
        format!("{}-starling#{namespace}#{room}#{id}", self.prefix)
    }

    /// The namespace whose servers ask on this channel; `None` if it is none of those.
    pub(crate) fn asked<'a>(&self, channel: &'a str) -> Option<&'a str> {
        channel.strip_prefix(&self.prefix)?.strip_prefix("-request#")?.strip_suffix('#')
    }
}

/// A name without what means something in a pattern (Redis' `stringmatchlen`).
fn escaped(name: &str) -> String {
    let special = |c: char| "*?[]\\^".contains(c);
    name.chars().flat_map(|c| special(c).then_some('\\').into_iter().chain([c])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As `@socket.io/redis-adapter` 8.3.0 has them.
    #[test]
    fn channels_are_called_as_the_adapter_calls_them() {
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
        assert_eq!(channels.asked("socket.io-request#/chat#"), Some("/chat"));
        assert_eq!(channels.asked("socket.io#/chat#"), None);
    }

    #[test]
    fn a_prefix_is_no_pattern() {
        assert_eq!(Channels::new("app[1]*").broadcasts(), r"app\[1\]\*#*");
    }
}
