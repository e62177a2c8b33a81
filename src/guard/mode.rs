//! The two modes of the guard.

/// How the guard treats the deletion of a Site's namespace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum, serde::Serialize)]
#[value(rename_all = "PascalCase")]
pub enum Mode {
    /// It needs an approved DeletionRequest.
    #[default]
    Enforce,
    /// It is allowed with a warning.
    Warn,
}
