//! Reads the processor and the oldest macOS from the header of a Mach-O program, which Linux's binutils cannot.

use super::platform::{Architecture, Platform, System};
use object::read::macho::MachHeader;
use object::{LittleEndian as LE, macho};

/// Returns `None` unless the file is a macOS program for one released architecture.
pub(super) fn platform(file: &[u8]) -> Option<Platform> {
    let header = macho::MachHeader64::<LE>::parse(file, 0).ok()?;
    let architecture = match (header.filetype(LE), header.cputype(LE)) {
        (macho::MH_EXECUTE, macho::CPU_TYPE_X86_64) => Architecture::X64,
        (macho::MH_EXECUTE, macho::CPU_TYPE_ARM64) => Architecture::ARM64,
        _ => return None,
    };
    let mut commands = header.load_commands(LE, file, 0).ok()?;
    let oldest = loop {
        let command = commands.next().ok()??;
        if let Some((build, _)) = command.build_version(LE).ok()?
            && build.platform.get(LE) == macho::PLATFORM_MACOS
        {
            break build.minos.get(LE);
        } else if command.cmd() == macho::LC_VERSION_MIN_MACOSX {
            break command.data::<macho::VersionMinCommand<LE>>().ok()?.version.get(LE);
        }
    };
    Some(Platform { system: System::MacOs(oldest.major().into(), oldest.minor().into()), architecture })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn program(cpu: macho::CpuType, command: &[u32]) -> Vec<u8> {
        let uuid = [macho::LC_UUID.0, 24, 1, 2, 3, 4];
        let header = [macho::MH_MAGIC_64, cpu.0, 0, macho::MH_EXECUTE.0, 2, uuid[1] + command[1], 0, 0];
        header.iter().chain(&uuid).chain(command).flat_map(|word| word.to_le_bytes()).collect()
    }

    #[test]
    fn both_forms_of_the_oldest_version_are_read() {
        let new = program(macho::CPU_TYPE_ARM64, &[macho::LC_BUILD_VERSION.0, 24, 1, 0x000b_0000, 0x000f_0200, 0]);
        assert_eq!(platform(&new).unwrap().wheel_tags(), "macosx_11_0_arm64");
        let old = program(macho::CPU_TYPE_X86_64, &[macho::LC_VERSION_MIN_MACOSX.0, 16, 0x000a_0c00, 0x000f_0200]);
        assert_eq!(platform(&old).unwrap().wheel_tags(), "macosx_10_12_x86_64");
    }

    #[test]
    fn other_files_are_refused() {
        let ios = program(macho::CPU_TYPE_ARM64, &[macho::LC_BUILD_VERSION.0, 24, 2, 0x000b_0000, 0, 0]);
        for file in [&ios, &ios[..40], b"\x7fELF and twelve more bytes"] {
            assert_eq!(platform(file), None);
        }
    }
}
