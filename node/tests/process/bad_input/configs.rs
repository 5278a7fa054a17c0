//! Invalid or unsafe configurations. Each must exit with code 78, print one line per error to standard error, and start
//! nothing.

use std::fs;

use super::node::program;

/// A bad configuration (file, flags or environment variable), and the fragments expected in each error line.
pub(crate) struct BadConfig {
    file: &'static str,
    flags: &'static [&'static str],
    variable: Option<(&'static str, &'static str)>,
    lines: &'static [&'static [&'static str]],
}

impl BadConfig {
    const fn file(file: &'static str, lines: &'static [&'static [&'static str]]) -> BadConfig {
        BadConfig { file, flags: &[], variable: None, lines }
    }

    const fn flags(flags: &'static [&'static str], lines: &'static [&'static [&'static str]]) -> BadConfig {
        BadConfig { file: "", flags, variable: None, lines }
    }

    const fn variable(name: &'static str, value: &'static str, lines: &'static [&'static [&'static str]]) -> BadConfig {
        BadConfig { file: "", flags: &[], variable: Some((name, value)), lines }
    }

    /// Runs `starling` with this configuration and checks the result. A file gets the minimal namespace section
    /// appended.
    pub(crate) fn check(&self) -> Result<(), String> {
        let dir = tempfile::tempdir().unwrap();
        let mut command = program();
        command.current_dir(dir.path()).args(self.flags).envs(self.variable);
        if !self.file.is_empty() {
            fs::write(dir.path().join("s.toml"), format!("{}\n[[namespace]]\nname = \"/\"\n", self.file)).unwrap();
            command.args(["--config", "s.toml"]);
        }
        let output = command.output().unwrap();
        let text = String::from_utf8(output.stderr).unwrap();
        let lines: Vec<&str> = text.lines().collect();
        let lines_match = lines.len() == self.lines.len()
            && self
                .lines
                .iter()
                .zip(&lines)
                .all(|(fragments, line)| fragments.iter().all(|fragment| line.contains(fragment)));
        let started_nothing = fs::read_dir(dir.path()).unwrap().all(|entry| entry.unwrap().file_name() == "s.toml");
        if lines_match && output.status.code() == Some(78) && output.stdout.is_empty() && started_nothing {
            return Ok(());
        }
        let input = format!("{:?} {:?} {:?}", self.file, self.flags, self.variable);
        Err(format!("{input}: wanted {:?}, saw {:?} and\n{text}", self.lines, output.status.code()))
    }
}

pub(crate) fn bad_configs() -> Vec<BadConfig> {
    vec![
        BadConfig::file("[socketio]\nping_intervall = \"25s\"", &[&["ping_intervall", "s.toml:2", "ping_interval\""]]),
        BadConfig::file("[sever]\nlisten = \"127.0.0.1:1\"", &[&["sever", "s.toml:1", "server"]]),
        BadConfig::file(
            "[socketio]\nping_interval = \"25 parsecs\"",
            &[&["socketio.ping_interval", "s.toml:2", "25 parsecs"]],
        ),
        BadConfig::file("[socketio]\nping_interval = 25", &[&["socketio.ping_interval", "s.toml:2"]]),
        BadConfig::file("[socketio]\nping_timeout = \"-1s\"", &[&["socketio.ping_timeout", "s.toml:2"]]),
        BadConfig::file("[socketio]\nmax_payload = \"12 bananas\"", &[&["socketio.max_payload", "s.toml:2"]]),
        BadConfig::file("[socketio]\ntransports = [\"pigeon\"]", &[&["socketio.transports", "pigeon"]]),
        BadConfig::file("[socketio\nping_interval = 1", &[&["s.toml:1"]]),
        BadConfig::file("[socketio]\nping_interval = \"25s\"\nping_interval = \"26s\"", &[&["s.toml:3"]]),
        BadConfig::file("[store]\nkind = \"mysql\"", &[&["store.kind", "s.toml:2", "mysql"]]),
        BadConfig::file("[store]\nhistory = { size = -5 }", &[&["store.history.size", "s.toml:2"]]),
        BadConfig::file("[server]\nlisten = \"nowhere\"", &[&["server.listen", "s.toml:2", "nowhere"]]),
        BadConfig::file("[server]\nlisten = \"127.0.0.1:70000\"", &[&["server.listen", "s.toml:2"]]),
        BadConfig::file("[server]\nlisten = \"0.0.0.0:3000\"", &[&["0.0.0.0:3000", "auth.anonymous"]]),
        BadConfig::file(
            "[store]\nkind = \"mysql\"\n[socketio]\nping_intervall = \"1s\"\n[server]\nlisten = \"nowhere\"",
            &[&["store.kind"], &["ping_intervall"], &["server.listen"]],
        ),
        BadConfig::flags(&["--listen", "0.0.0.0:3000"], &[&["0.0.0.0:3000", "auth.anonymous"], &["[[namespace]]"]]),
        BadConfig::flags(&["--config", "gone.toml"], &[&["gone.toml"]]),
        BadConfig::flags(&["--node", "a-0", "--seed", "127.0.0.1:3002"], &[&["cluster.key_file"]]),
        BadConfig::flags(&["--cluster-key-file", "gone.key"], &[&["gone.key"]]),
        BadConfig::variable("STARLING_SERVER__LISTN", "127.0.0.1:1", &[&["STARLING_SERVER__LISTN", "listen"]]),
        BadConfig::variable("STARLING_SOCKETIO__PING_TIMEOUT", "soon", &[&["STARLING_SOCKETIO__PING_TIMEOUT", "soon"]]),
    ]
}
