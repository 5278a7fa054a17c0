//! Stops a build for a system other than Linux with one message, instead of many compiler errors.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if std::env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system != "linux") {
        println!("cargo::error=loadtest runs only on Linux, because it uses epoll and /proc");
    }
}
