//! Checks that the crates of the `starling` binary use Linux-only interfaces only in `node/src/platform/linux`.
//!
//! The rule knows a list of names. `cargo xtask check-macos` is the complete check for calls, but it is slow and cannot
//! see a path such as `/proc`, which compiles everywhere.

use super::{File, Finding, production::within};

/// The sources of the `starling` binary.
const PORTABLE: [&str; 4] = ["node/src/", "mesh/src/", "persistence/src/", "protocol/src/"];
const LINUX_MODULE: &str = "node/src/platform/linux";
/// The file that selects an implementation.
const SELECTOR: &str = "node/src/platform.rs";

/// Parts of names that macOS lacks, or that behave differently there.
const NAMES: [&str; 19] = [
    "target_os",
    "os::linux",
    "procfs",
    "epoll",
    "eventfd",
    "timerfd",
    "inotify",
    "memfd",
    "sched_getaffinity",
    "sched_setaffinity",
    "parent_process_death_signal",
    "fadvise",
    "NOSIGNAL",
    "SendFlags::MORE",
    "reuse_port",
    "tcp_cork",
    "tcp_notsent_lowat",
    "tcp_quickack",
    "tcp_user_timeout",
];
/// How string literals with a Linux-only path begin.
const PATHS: [&str; 4] = ["\"/proc/", "\"/proc\"", "\"/sys/", "\"/sys\""];

/// Checks one file. `code` is the production code of `original` (see `production`), which has no string literals.
pub(super) fn check(code: &File, original: &File) -> Vec<Finding> {
    if !PORTABLE.iter().any(|folder| code.path.starts_with(folder)) || within(&code.path, LINUX_MODULE) {
        return Vec::new();
    }
    let finding = |(number, (line, original)): (usize, (&str, &str))| {
        let is_allowed = |name: &str| name == "target_os" && code.path == SELECTOR;
        let name = NAMES.into_iter().find(|name| line.contains(name) && !is_allowed(name));
        let is_literal = |at: usize| line.chars().nth(original[..at].chars().count()) == Some('_');
        let name = name.or_else(|| PATHS.into_iter().find(|path| original.find(path).is_some_and(is_literal)))?;
        let what = format!("`{}` is specific to Linux: move it to {LINUX_MODULE}.rs", name.trim_matches('"'));
        Some(Finding::at(&code.path, number, what + ", with a fallback in portable.rs"))
    };
    (1..).zip(code.text.lines().zip(original.text.lines())).filter_map(finding).collect()
}

#[cfg(test)]
mod tests {
    use super::{super::production, *};

    fn places(path: &str, text: &str) -> Vec<String> {
        let files = [File { path: path.to_owned(), text: text.to_owned() }];
        let sources = production::of(&files);
        sources.iter().flat_map(|code| check(code, &files[0])).map(|finding| finding.place).collect()
    }

    #[test]
    fn a_linux_only_call_or_path_is_found_outside_the_linux_module() {
        for line in [
            "use procfs::process::Process;",
            "send(socket, bytes, SendFlags::NOSIGNAL);",
            "socket.set_reuse_port(true)?;",
            "#[cfg(target_os = \"linux\")]",
            "let é = read(\"/proc/self/status\");",
            "Path::new(\"/sys\").join(name)",
        ] {
            let text = format!("//! x\n{line}\n");
            for path in ["mesh/src/endpoint.rs", "node/src/platform/portable.rs"] {
                assert_eq!(places(path, &text), [format!("{path}:2")], "{line}");
            }
            for path in ["node/src/platform/linux.rs", "node/src/platform/linux/cgroup.rs", "loadtest/src/main.rs"] {
                assert_eq!(places(path, &text), [""; 0], "{line}");
            }
        }
    }

    #[test]
    fn comments_tests_and_the_selection_of_a_system_are_allowed() {
        let text = "// procfs reads \"/proc/self\".\nget(\"/process\");\n#[cfg(test)]\nfn f() { read(\"/proc/1\"); }\n";
        assert_eq!(places("node/src/app.rs", text), [""; 0]);
        assert_eq!(places(SELECTOR, "#[cfg(target_os = \"linux\")]\nmod linux;\n"), [""; 0]);
    }
}
