//! `cluster.advertise`: an IP address, with or without a port.
//!
//! A template such as `$(POD_IP):3002` yields an IPv6 address and a port without brackets. Such text can also be a
//! valid address as a whole, as `fd00::5:3002` is. It is read as address and port if it ends in the mesh port. At
//! startup, the other reading is used if only that one is an address of the host.

use std::net::{IpAddr, SocketAddr};

use super::{
    Raw,
    value::{Setting, word},
};

/// The readings of the configured text; at least one exists.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Advertise {
    with_port: Option<SocketAddr>,
    bare: Option<IpAddr>,
    /// The port to use if the configured address has none. It is set after all keys have been read.
    mesh_port: u16,
}

impl Advertise {
    pub(super) fn with_mesh_port(self, mesh_port: u16) -> Advertise {
        Advertise { mesh_port, ..self }
    }

    /// The advertised address. If the configured text is ambiguous, as with IPv6 without brackets, this is the likelier
    /// meaning.
    pub(crate) fn address(self) -> Option<SocketAddr> {
        self.readings().next()
    }

    /// The addresses that the text can mean, the likelier one first.
    pub(crate) fn readings(self) -> impl Iterator<Item = SocketAddr> {
        let mut readings = [self.bare.map(|ip| SocketAddr::new(ip, self.mesh_port)), self.with_port];
        if self.with_port.is_some_and(|address| address.port() == self.mesh_port) {
            readings.reverse();
        }
        readings.into_iter().flatten()
    }
}

impl Setting for Advertise {
    fn read(raw: &Raw) -> Result<Self, String> {
        let text = word(raw).unwrap_or_default();
        let ip =
            |text: &str| text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text).parse().ok();
        let split =
            || text.rsplit_once(':').and_then(|(host, port)| Some(SocketAddr::new(ip(host)?, port.parse().ok()?)));
        match (SocketAddr::read(raw).ok().or_else(split), ip(&text)) {
            (None, None) => Err("needs an IP address, with or without a port, such as \"10.0.0.7\"".to_owned()),
            (with_port, bare) => Ok(Advertise { with_port, bare, mesh_port: 0 }),
        }
    }

    fn literal(&self) -> String {
        self.address().literal()
    }
}

#[cfg(test)]
mod tests {
    use crate::config::{NodeConfig, Sources};

    #[test]
    fn the_port_is_optional_and_so_are_the_brackets() {
        let advertised = |text: &str| {
            let environment = vec![("STARLING_CLUSTER__ADVERTISE".to_owned(), text.to_owned())];
            let loaded = NodeConfig::load(&Sources { environment, ..Sources::of_text(None) }, "").ok()?;
            loaded.cluster.advertise?.address().map(|address| address.to_string())
        };
        for (text, address) in [
            ("10.0.0.7", "10.0.0.7:3002"),
            ("10.0.0.7:9", "10.0.0.7:9"),
            ("[10.0.0.7]:9", "10.0.0.7:9"),
            ("fd00::5", "[fd00::5]:3002"),
            ("[fd00::5]", "[fd00::5]:3002"),
            ("[fd00::5]:9", "[fd00::5]:9"),
            ("fd00::5:9", "[fd00::5:9]:3002"),
            ("fd00::5:3002", "[fd00::5]:3002"),
            ("fd00::3002", "[fd00::3002]:3002"),
            ("fd00:1:2:3:4::5:3002", "[fd00:1:2:3:4::5]:3002"),
            ("fd00:1:2:3:4:5:6:7:9", "[fd00:1:2:3:4:5:6:7]:9"),
        ] {
            assert_eq!(advertised(text).as_deref(), Some(address), "{text}");
        }
        for text in ["::", "0.0.0.0", "10.0.0.7:0", "gw-0:3002", ":3002", "$(POD_IP):3002"] {
            assert_eq!(advertised(text), None, "{text}");
        }
    }
}
