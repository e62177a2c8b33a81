//! The `kubectl reprieve` plugin binary.

use std::process::ExitCode;

fn main() -> ExitCode {
    reprieve::cli::proxy::restart_with_valid_no_proxy();
    // Install the TLS provider before any connection is made. See the note in Cargo.toml.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    reprieve::kubectl::main()
}
