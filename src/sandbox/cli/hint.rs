//! Builds the commands that messages suggest to the user.

/// Returns `cargo` if Cargo ran this binary, and otherwise the name under which it was invoked.
pub(in crate::sandbox) fn program() -> String {
    let by_cargo = std::env::var_os("CARGO_PKG_NAME").is_some_and(|n| n == env!("CARGO_PKG_NAME"));
    let called = if by_cargo { Some("cargo".into()) } else { std::env::args_os().next() };
    called.unwrap_or_else(|| "reprieve".into()).display().to_string()
}

/// Returns the command line of a sandbox subcommand.
pub(in crate::sandbox) fn command(command: &str, name: &str) -> String {
    let name = if name == "default" { String::new() } else { format!(" --name {name}") };
    format!("{} sandbox {command}{name}", program())
}
