//! Reads the processor and the oldest macOS from the header of a Mach-O program, which Linux's binutils cannot.
//!
//! The constants are those of Apple's `mach-o/loader.h`. All fields that are read are little-endian words of 32 bits.

use super::platform::{Architecture, Platform, System};

const MH_MAGIC_64: u32 = 0xfeed_facf;
const MH_EXECUTE: u32 = 2;
const CPU_TYPE_X86_64: u32 = 0x0100_0007;
const CPU_TYPE_ARM64: u32 = 0x0100_000c;
const LC_VERSION_MIN_MACOSX: u32 = 0x24;
const LC_BUILD_VERSION: u32 = 0x32;
const PLATFORM_MACOS: u32 = 1;
const HEADER_BYTES: usize = 32;

/// Returns `None` unless the file is a macOS program for one released architecture.
pub(super) fn platform(file: &[u8]) -> Option<Platform> {
    let architecture = match words(file)? {
        [MH_MAGIC_64, CPU_TYPE_X86_64, _, MH_EXECUTE] => Architecture::X64,
        [MH_MAGIC_64, CPU_TYPE_ARM64, _, MH_EXECUTE] => Architecture::ARM64,
        _ => return None,
    };
    let ([_, _, _, _, count], mut commands) = (words(file)?, file.get(HEADER_BYTES..)?);
    for _ in 0..count {
        match words(commands)? {
            [LC_BUILD_VERSION, _, PLATFORM_MACOS, version] | [LC_VERSION_MIN_MACOSX, _, version, _] => {
                return Some(Platform { system: System::MacOs(version >> 16, (version >> 8) & 0xff), architecture });
            }
            [_, size, ..] => commands = commands.get(size as usize..)?,
        }
    }
    None
}

fn words<const N: usize>(bytes: &[u8]) -> Option<[u32; N]> {
    Some(bytes.as_chunks().0.first_chunk()?.map(u32::from_le_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn program(cpu: u32, command: &[u32]) -> Vec<u8> {
        let (header, uuid) = ([MH_MAGIC_64, cpu, 0, MH_EXECUTE, 2, 0, 0, 0], [0x1b, 24, 1, 2, 3, 4]);
        header.iter().chain(&uuid).chain(command).flat_map(|word| word.to_le_bytes()).collect()
    }

    #[test]
    fn both_forms_of_the_oldest_version_are_read() {
        let new = program(CPU_TYPE_ARM64, &[LC_BUILD_VERSION, 24, PLATFORM_MACOS, 0x000b_0000, 0x000f_0200, 0]);
        assert_eq!(platform(&new).unwrap().wheel_tags(), "macosx_11_0_arm64");
        let old = program(CPU_TYPE_X86_64, &[LC_VERSION_MIN_MACOSX, 16, 0x000a_0c00, 0x000f_0200]);
        assert_eq!(platform(&old).unwrap().wheel_tags(), "macosx_10_12_x86_64");
    }

    #[test]
    fn other_files_are_refused() {
        let ios = program(CPU_TYPE_ARM64, &[LC_BUILD_VERSION, 24, 2, 0x000b_0000, 0, 0]);
        for file in [&ios, &ios[..40], b"\x7fELF and twelve more bytes"] {
            assert_eq!(platform(file), None);
        }
    }
}
