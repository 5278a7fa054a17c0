//! `cluster.advertise`: an IP address, with or without a port.
//!
//! A template such as `$(POD_IP):3002` yields an IPv6 address and a port without brackets. Such text can also be a
//! valid address as a whole, as `fd00::5:3002` is. It is read as address and port if it ends in the mesh port. At
//! startup, the other reading is used if only that one is an address of the host.

use std::net::{IpAddr, SocketAddr};

use super::{
    NodeConfig, Raw,
    value::{Setting, quote, word},
};

/// The readings of the configured text; at least one exists.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Advertise {
    with_port: Option<SocketAddr>,
    bare: Option<IpAddr>,
}

impl Advertise {
    /// The addresses that the text can mean, the likelier one first.
    pub(crate) fn readings(self, mesh_port: u16) -> impl Iterator<Item = SocketAddr> {
        let mut readings = [self.bare.map(|ip| SocketAddr::new(ip, mesh_port)), self.with_port];
        if self.with_port.is_some_and(|address| address.port() == mesh_port) {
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
            (with_port, bare) => Ok(Advertise { with_port, bare }),
        }
    }

    fn literal(&self) -> String {
        let bare = self.bare.map(|ip| quote(&ip.to_string()));
        bare.unwrap_or_else(|| self.with_port.literal())
    }
}

/// The value of the key. It is stored as it was written, and shown as the address that loading derives from it when the
/// mesh port is known.
pub(super) struct Advertised(Option<Advertise>);

impl Advertised {
    pub(super) fn of(config: &NodeConfig) -> Advertised {
        let derived = config.cluster.advertise.map(|address| Advertise { with_port: Some(address), bare: None });
        Advertised(derived.or(config.advertise))
    }

    pub(super) fn store(self, config: &mut NodeConfig) {
        config.advertise = self.0;
    }
}

impl Setting for Advertised {
    fn read(raw: &Raw) -> Result<Self, String> {
        Setting::read(raw).map(Advertised)
    }

    fn literal(&self) -> String {
        self.0.literal()
    }
}

#[cfg(test)]
mod tests {
    use crate::config::{Sources, load};

    #[test]
    fn the_port_is_optional_and_so_are_the_brackets() {
        let advertised = |text: &str| {
            let environment = vec![("STARLING_CLUSTER__ADVERTISE".to_owned(), text.to_owned())];
            let loaded = load(&Sources { environment, ..Sources::of_text(None) }).ok()?;
            loaded.config.cluster.advertise.map(|address| address.to_string())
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
