//! Builds a [`NodeConfig`] from its sources.

use super::{
    Launch, NodeConfig, Problem, Sources, check, defaults, instances, key::Diagnostics, mistaken_variable, source,
    spelling,
};

impl NodeConfig {
    /// Reads and validates a configuration. The only inputs are the arguments and the key files that they name.
    ///
    /// `overrides` is TOML in the format of the configuration file, and may be empty. Its keys take precedence over all
    /// `sources`, also after a reload. A repeated table in it replaces that of the file.
    ///
    /// # Errors
    /// Every problem found, in this order: file, environment, flags, overrides, cross-key rules. Warnings alone are not
    /// an error.
    pub fn load(sources: &Sources, overrides: &str) -> Result<NodeConfig, Vec<Problem>> {
        NodeConfig::build(None, sources, overrides)
    }

    pub(super) fn build(
        launch: Option<Launch>,
        sources: &Sources,
        overrides: &str,
    ) -> Result<NodeConfig, Vec<Problem>> {
        let mut config = NodeConfig { launch, overrides: overrides.to_owned(), ..defaults::defaults(sources) };
        let mut diagnostics = Diagnostics::new(config.launch.as_ref());
        let is_readable = source::apply(sources, overrides, &mut config, &mut diagnostics);
        let Diagnostics { origins, mut problems, .. } = diagnostics;
        config.origins = origins;
        spelling::normalize(&mut config);
        let mesh_port = config.cluster.mesh_listen.port();
        config.cluster.advertise = config.cluster.advertise.map(|advertise| advertise.with_mesh_port(mesh_port));
        defaults::apply_dependent_defaults(&mut config, sources.file.is_some());
        config.apply_number();
        problems.extend(instances::warn_if_ignored(&config, sources));
        problems.extend(config.launch.iter().flat_map(|launch| mistaken_variable::instead_of_flags(launch, sources)));
        // If a text is not valid TOML, all its values are missing, and cross-key rules would report false problems.
        if is_readable {
            check::check(&config, &mut problems);
        }
        if problems.iter().all(|problem| problem.code.is_warning()) {
            Ok(NodeConfig { warnings: problems, ..config })
        } else {
            Err(problems)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Compression, KEYS, Size, changes, merge_reloadable};

    const FILE: &str =
        "limits.per_ip = 1\ncompression.threshold = '2KiB'\n[[namespace]]\nname = '/file'\npresence = true";

    fn with_overrides(file: Option<&str>, overrides: &str) -> NodeConfig {
        NodeConfig::load(&Sources::of_text(file), overrides).unwrap()
    }

    #[test]
    fn overrides_can_set_every_key() {
        let config = with_overrides(Some(FILE), "");
        let again = with_overrides(Some(""), &config.show(false));
        assert_eq!(changes(&config, &again), [""; 0]);
        for key in KEYS.iter().filter(|key| !key.repeats) {
            assert!(again.origins[key.path].to_string().starts_with("overrides:"), "{}", key.path);
        }
    }

    #[test]
    fn overrides_take_precedence_and_replace_repeated_tables() {
        let environment = vec![("STARLING_LIMITS__PER_IP".to_owned(), "2".to_owned())];
        let sources = Sources { environment, ..Sources::of_text(Some(FILE)) };
        let overrides = "limits.per_ip = 3\ncompression.enabled = true\n[[namespace]]\nname = '/program'";
        let config = NodeConfig::load(&sources, overrides).unwrap();
        assert_eq!(config.limits.per_ip, 3);
        assert_eq!(config.compression, Compression { enabled: true, threshold: Size(2 << 10) });
        assert_eq!(config.namespaces.iter().map(|namespace| &namespace.name).collect::<Vec<_>>(), ["/program"]);
        assert!(!config.origins.contains_key("namespace[0].presence"));
    }

    #[test]
    fn overrides_are_validated_together_with_the_sources() {
        assert!(with_overrides(Some(""), "workers.enabled = true").workers.enabled, "workers need no namespace");
        for (overrides, expected) in [
            ("\nworkers.enabeld = true", ["overrides:2:", "unknown key"]),
            ("workers.history = ['a']", ["overrides:1:", "has no effect"]),
            ("workers.enabled =", ["overrides:1:", "not TOML"]),
        ] {
            let problem = NodeConfig::load(&Sources::of_text(Some(FILE)), overrides).unwrap_err()[0].to_string();
            assert!(expected.iter().all(|part| problem.contains(part)), "{problem}");
        }
    }

    #[test]
    fn a_namespace_in_the_overrides_ends_development_mode() {
        assert!(with_overrides(None, "compression.enabled = true").development);
        assert!(!with_overrides(None, "[[namespace]]\nname = '/'").development);
    }

    #[test]
    fn a_reload_applies_only_the_reloadable_overrides() {
        let running = with_overrides(Some(FILE), "");
        let found = with_overrides(Some(FILE), "compression.enabled = true\ncluster.zone = 'a'");
        let merged = merge_reloadable(&running, &found).unwrap();
        assert_eq!(changes(&running, &merged), ["compression.enabled = true"]);
        assert_eq!(changes(&merged, &found), ["cluster.zone = \"a\""]);
    }
}
