//! The systems and processors for which Starling is released, and their names in Rust, npm and wheels.

/// A processor architecture.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Architecture {
    /// Its name in Rust, and in `uname` on Linux.
    pub(super) name: &'static str,
    /// Its name in Node.js.
    pub(super) npm: &'static str,
    /// Its name on macOS.
    apple: &'static str,
    /// The base-2 logarithm of the largest page size that Linux uses on it. jemalloc aborts on a larger one.
    pub(super) page_bits: &'static str,
}

impl Architecture {
    pub(super) const X64: Architecture = Architecture { name: "x86_64", npm: "x64", apple: "x86_64", page_bits: "12" };
    pub(super) const ARM64: Architecture =
        Architecture { name: "aarch64", npm: "arm64", apple: "arm64", page_bits: "16" };
    pub(super) const ALL: [Architecture; 2] = [Architecture::X64, Architecture::ARM64];
}

/// The oldest system that loads a program. The numbers are a major and a minor version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum System {
    StaticLinux,
    Glibc(u32, u32),
    MacOs(u32, u32),
}

/// What a program needs to start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Platform {
    pub(super) system: System,
    pub(super) architecture: Architecture,
}

impl Platform {
    /// The system's name in Node.js.
    pub(super) fn npm_os(self) -> &'static str {
        match self.system {
            System::StaticLinux | System::Glibc(..) => "linux",
            System::MacOs(..) => "darwin",
        }
    }

    pub(super) fn rust_target(self) -> String {
        let system = match self.system {
            System::StaticLinux => "unknown-linux-musl",
            System::Glibc(..) => "unknown-linux-gnu",
            System::MacOs(..) => "apple-darwin",
        };
        format!("{}-{system}", self.architecture.name)
    }

    pub(super) fn wheel_tags(self) -> String {
        let Architecture { name, apple, .. } = self.architecture;
        match self.system {
            // A static program runs with any C library, so it has the oldest tags that both architectures have.
            System::StaticLinux => format!("manylinux_2_17_{name}.musllinux_1_1_{name}"),
            System::Glibc(major, minor) => format!("manylinux_{major}_{minor}_{name}"),
            // From macOS 11 on, pip accepts only the minor version 0.
            System::MacOs(major @ 11.., 1..) => format!("macosx_{}_0_{apple}", major + 1),
            System::MacOs(major, minor) => format!("macosx_{major}_{minor}_{apple}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wheel_is_offered_only_to_systems_that_can_load_its_program() {
        let tags = |system, architecture| Platform { system, architecture }.wheel_tags();
        assert_eq!(tags(System::StaticLinux, Architecture::ARM64), "manylinux_2_17_aarch64.musllinux_1_1_aarch64");
        assert_eq!(tags(System::Glibc(2, 34), Architecture::X64), "manylinux_2_34_x86_64");
        assert_eq!(tags(System::MacOs(10, 12), Architecture::X64), "macosx_10_12_x86_64");
        assert_eq!(tags(System::MacOs(11, 0), Architecture::ARM64), "macosx_11_0_arm64");
        assert_eq!(tags(System::MacOs(13, 3), Architecture::ARM64), "macosx_14_0_arm64");
    }
}
