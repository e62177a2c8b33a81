//! `kubectl reprieve`: what people do with Reprieve every day, without writing YAML.
//!
//! This room shows what the operator says, and writes what a person could write by hand, with the rights of
//! whoever calls it. It must not decide anything, and must not know the rooms that do: so it can be older or
//! newer than the operator.

mod answer;
mod ask;
mod backup;
mod completion;
mod doctor;
mod draft;
mod explain;
mod ids;
mod output;
mod restore;
mod session;
mod status;
mod view;

use std::io::Write as _;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::cli::adopt;
use crate::cli::terminal::{EXIT_INTERRUPTED, listen_for_interrupts};

/// Its field manager. GitOps tools take away what was written by one whose name begins with `kubectl`.
const MANAGER: &str = "reprieve-cli";

/// Asks for deletions, approves them, shows what runs, and brings sites back.
///
/// The exit code is 0 when it worked, 1 after an error, 2 for arguments that cannot be used, and 3 when the answer
/// is no: a plan that is refused, a restore that is not complete. It is 130 after an interrupt.
#[derive(Debug, Parser)]
#[command(name = "kubectl reprieve", bin_name = "kubectl reprieve", version, max_term_width = 100)]
struct Cli {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    session: session::Args,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show what a deletion would take, and delete nothing.
    ///
    /// It creates a draft DeletionRequest and removes it again. A draft cannot be approved and sends no
    /// notifications.
    Plan(ask::PlanArgs),
    /// Ask for a deletion: shows the plan, asks you, and leaves it to those who approve.
    Request(ask::RequestArgs),
    /// Approve the plan of a DeletionRequest: shows it, and asks you for the number of entities.
    Approve(answer::ApproveArgs),
    /// Reject a DeletionRequest, which ends it.
    Reject(answer::RejectArgs),
    /// Cancel a DeletionRequest: what it holds is put back as it was.
    Cancel(answer::CancelArgs),
    /// Show what is open, what it waits for, and what runs until when.
    Status,
    /// Show the same, and go on showing it.
    Watch(status::WatchArgs),
    /// Say why something is in its state, and what to do.
    Explain(explain::Args),
    /// Bring sites or Apps back, and show how far that is.
    Restore(restore::Args),
    /// Back sites up now, or see which Backups there are.
    Backup(backup::BackupArgs),
    /// Run a drill now: the proof that backups can be restored.
    Drill(backup::DrillArgs),
    /// Say whether Reprieve could do its work today, and what to do where it could not.
    Doctor,
    /// Make Sites of namespaces that are there already: shows which, asks, and creates them.
    Adopt(adopt::Args),
    /// Print the program by which kubectl completes this plugin's arguments.
    ///
    /// Put it on your PATH under the name kubectl_complete-reprieve, and make it executable.
    Completion,
    /// What kubectl asks for, through that program.
    #[command(hide = true)]
    Complete(completion::Args),
}

/// How a command ended that could do its work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    Yes,
    No,
}

/// The error of a command that was interrupted and has cleaned up.
#[derive(Debug, thiserror::Error)]
#[error("interrupted")]
struct Interrupted;

/// Runs the plugin.
pub fn main() -> ExitCode {
    let cli = Cli::parse();
    if let Command::Adopt(args) = &cli.command {
        return adopt::main(args).unwrap_or_else(|error| fail(&error));
    }
    if let Err(error) = listen_for_interrupts() {
        return fail(&error);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let result = runtime.map_err(Into::into).and_then(|runtime| runtime.block_on(run(&cli)));
    match result {
        Ok(Answer::Yes) => ExitCode::SUCCESS,
        Ok(Answer::No) => ExitCode::from(3),
        Err(error) => fail(&error),
    }
}

fn fail(error: &anyhow::Error) -> ExitCode {
    // `eprintln!` would panic after the terminal was closed.
    let _ = writeln!(std::io::stderr(), "error: {error:#}");
    if error.is::<Interrupted>() { ExitCode::from(EXIT_INTERRUPTED) } else { ExitCode::FAILURE }
}

async fn run(cli: &Cli) -> anyhow::Result<Answer> {
    let session = async || cli.session.open().await;
    match &cli.command {
        Command::Plan(args) => ask::plan(&session().await?, args).await,
        Command::Request(args) => ask::request(&session().await?, args).await,
        Command::Approve(args) => answer::approve(&session().await?, args).await,
        Command::Reject(args) => answer::reject(&session().await?, args).await,
        Command::Cancel(args) => answer::cancel(&session().await?, args).await,
        Command::Status => status::status(&session().await?).await,
        Command::Watch(args) => status::watch(&session().await?, args).await,
        Command::Explain(args) => explain::explain(&session().await?, args).await,
        Command::Restore(args) => restore::restore(&session().await?, args).await,
        Command::Backup(args) => backup::backup(&session().await?, args).await,
        Command::Drill(args) => backup::drill(&session().await?, args).await,
        Command::Doctor => doctor::doctor(&session().await?).await,
        Command::Completion => completion::program(),
        Command::Complete(args) => completion::complete(args).await,
        Command::Adopt(_) => unreachable!("it has run"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_arguments_fit_together() {
        use clap::CommandFactory as _;
        Cli::command().debug_assert();
    }
}
