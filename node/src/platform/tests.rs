//! The checks that every implementation of the platform functions must pass.

use std::{
    fs::File,
    io::{ErrorKind, Read},
    net::{Shutdown, TcpListener, TcpStream},
    time::Duration,
};

use rustix::io::Errno;
use tokio::time::timeout;

use super::OpenFile;

/// Both ends of a TCP connection.
fn connection() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    (TcpStream::connect(listener.local_addr().unwrap()).unwrap(), listener.accept().unwrap().0)
}

macro_rules! checks {
    ($system:ident, is_complete: $is_complete:literal) => {
        mod $system {
            use super::*;
            use crate::platform::$system as system;

            #[tokio::test]
            async fn an_alarm_expires_once_after_each_latest_setting() {
                let alarm = system::Alarm::new().unwrap();
                for delay in [0, 10, 10].map(Duration::from_millis) {
                    alarm.set(Duration::from_secs(3_600));
                    alarm.set(delay);
                    timeout(Duration::from_secs(30), alarm.expired()).await.unwrap();
                }
                assert!(timeout(Duration::from_millis(30), alarm.expired()).await.is_err());
            }

            #[test]
            fn two_listeners_share_a_port_on_linux() {
                let listen = |address| {
                    let socket = crate::platform::bound_socket(address, system::share_port)?;
                    socket.listen(1).map(|()| TcpListener::from(socket))
                };
                let first = listen(([127, 0, 0, 1], 0).into()).unwrap();
                assert_eq!(listen(first.local_addr().unwrap()).is_ok(), $is_complete);
            }

            #[test]
            fn every_listener_receives_connections() {
                let listeners = system::listen("127.0.0.1:0".parse().unwrap(), 3).unwrap();
                assert_eq!(listeners.len(), 3);
                let address = listeners[0].local_addr().unwrap();
                for listener in &listeners {
                    listener.set_nonblocking(true).unwrap();
                    let accepted = (0..200).any(|_| {
                        let _client = TcpStream::connect(address).unwrap();
                        listener.accept().is_ok()
                    });
                    assert!(accepted, "{listener:?} received none of 200 connections");
                }
            }

            #[test]
            fn the_available_memory_is_known_on_linux() {
                let mut gauge = system::MemoryGauge::default();
                gauge.locate();
                let is_plausible = gauge.read().map(|memory| (1..memory.limit).contains(&memory.available));
                assert_eq!(is_plausible, $is_complete.then_some(true));
            }

            #[test]
            fn a_port_that_is_in_use_is_refused() {
                let first = system::listen("127.0.0.1:0".parse().unwrap(), 2).unwrap();
                let second = system::listen(first[0].local_addr().unwrap(), 2);
                assert_eq!(second.unwrap_err().kind(), ErrorKind::AddrInUse);
                assert!(system::port_owner_command(3_000).contains(":3000"));
            }

            #[test]
            fn sending_on_a_closed_connection_is_an_error_and_no_signal() {
                let (near, mut far) = connection();
                assert_eq!(system::send(&near, b"abc"), Ok(3));
                near.shutdown(Shutdown::Write).unwrap();
                assert_eq!(system::send(&near, b"def"), Err(Errno::PIPE));
                let mut received = String::new();
                far.read_to_string(&mut received).unwrap();
                assert_eq!(received, "abc");
            }

            #[test]
            fn cpu_time_and_open_files_are_measured() {
                let _files: Vec<File> = (0..50).map(|_| File::open("/dev/null").unwrap()).collect();
                let before = system::process_stats();
                assert!(before.open_files.unwrap() >= 50, "{before:?}");
                // Sampling uses CPU time itself.
                assert!((0..1_000_000).any(|_| system::process_stats().cpu_ms.unwrap() > before.cpu_ms.unwrap()));
            }

            #[test]
            fn the_number_of_cores_respects_the_quota() {
                let quota = system::resource_limits().millicores.unwrap_or(u64::MAX);
                assert!((1..=quota.div_ceil(1_000)).contains(&(system::cores() as u64)));
            }

            #[tokio::test]
            async fn a_local_socket_is_listed_and_can_be_reached() {
                let id = getrandom::u64().unwrap();
                let _listener = system::bind_local_socket(id).unwrap();
                let mut listed = system::local_sockets();
                listed.retain(|path| path.to_string_lossy().contains(&format!("{id:x}")));
                tokio::net::UnixStream::connect(&listed[0]).await.unwrap();
                assert_eq!(std::fs::remove_file(&listed[0]).is_err(), $is_complete);
            }

            #[test]
            fn an_abstract_socket_and_a_read_with_a_descriptor_exist_if_the_system_has_them() {
                let name = format!("starling-test-{:x}", getrandom::u64().unwrap());
                assert_eq!(system::bind_abstract_socket(&name).is_ok(), $is_complete);
                let (mut sender, receiver) = std::os::unix::net::UnixStream::pair().unwrap();
                std::io::Write::write_all(&mut sender, b"token").unwrap();
                let read = system::receive_descriptor(&receiver, &mut [0; 8]).ok();
                assert_eq!(read.map(|(bytes, file)| (bytes, file.is_some())), $is_complete.then_some((5, false)));
            }

            #[test]
            fn processes_are_inspected_if_the_system_allows_it() {
                let [exclusive, shared] = [(); 2].map(|()| tempfile::NamedTempFile::new().unwrap());
                exclusive.as_file().lock().and(shared.as_file().lock_shared()).unwrap();
                let (pid, listener) = (std::process::id(), TcpListener::bind("127.0.0.1:0").unwrap());
                let (files, address) = (system::open_files(&[pid]), listener.local_addr().unwrap());
                let found = [
                    files.contains(&OpenFile::Locked(exclusive.path().canonicalize().unwrap())),
                    files.contains(&OpenFile::Socket(address, socket2::Type::STREAM)),
                    system::ephemeral_ports().is_some_and(|ports| ports.contains(&address.port())),
                    system::group_members(rustix::process::getpgrp().as_raw_pid()).contains(&pid),
                    system::program_and_variable(pid, "PATH").map(|found| found.1) == std::env::var_os("PATH"),
                    system::ignores_hangup().is_some(),
                    system::user_of(pid) == Some(rustix::process::geteuid().as_raw()),
                    system::program_of(pid).is_some(),
                    system::anonymous_bytes(pid).is_some_and(|bytes| bytes > 0),
                    system::parent_of(pid) == Some(std::os::unix::process::parent_id()),
                    system::arguments_of(pid) == std::env::args().collect::<Vec<_>>(),
                ];
                assert_eq!(found, [$is_complete; 11]);
                assert!(!files.contains(&OpenFile::Locked(shared.path().canonicalize().unwrap())));
                assert!(!system::ended_children().contains(&pid));
            }

            #[test]
            fn what_the_system_lacks_is_reported_as_missing() {
                let ((socket, _peer), stats) = (connection(), system::process_stats());
                let available = [
                    system::set_unsent_limit(&socket, 1_024).is_ok(),
                    system::set_user_timeout(&socket, Duration::from_secs(1)).is_ok(),
                    stats.start_time_ms.is_some(),
                    stats.resident_bytes.is_some(),
                    stats.virtual_bytes.is_some(),
                    stats.threads.is_some(),
                    system::resident_bytes().is_some(),
                    system::total_memory().is_some(),
                    system::free_swap().is_some(),
                    system::is_in_memory("/dev/shm".as_ref()),
                    system::kernel_setting("kernel.pid_max").is_some(),
                    system::boot_id().is_some(),
                    system::udp_drops(1).is_some(),
                    system::COUNTS_UDP_DROPS,
                ];
                assert_eq!(available, [$is_complete; 14]);
                assert_eq!(system::container_arguments(), None, "process 1 is not this test");
            }
        }
    };
}

#[cfg(target_os = "linux")]
checks!(linux, is_complete: true);
checks!(portable, is_complete: false);
