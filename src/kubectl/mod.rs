//! The `kubectl reprieve` plugin: everyday Reprieve tasks without writing YAML.
//!
//! The plugin shows what the operator reports, and writes objects with the user's own permissions.
//! It must not make decisions, because only the operator's answer counts. To check a manifest, which must work
//! without any write, it calls the operator's own planner.

mod approve;
mod backup;
mod backup_files;
mod backup_list;
mod backup_release;
mod bin;
mod check;
mod completion;
mod doctor;
mod draft;
mod drill;
mod dry_run;
mod explain;
mod fleet;
mod health;
mod help;
mod history;
mod ids;
mod init;
mod inspect;
mod kinds;
mod legal_hold;
mod manifests;
mod outcome;
mod output;
mod request;
mod restore;
mod restore_object;
mod restore_volume;
mod rollback;
mod session;
mod status;
mod storage;
mod timeline;
mod undo;
mod unfreeze;
mod view;

use std::ffi::OsString;
use std::io::Write as _;
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue};
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use crate::cli::terminal::{EXIT_INTERRUPTED, listen_for_interrupts};
use crate::cli::{adopt, version};

/// Public for the test in a browser.
pub use self::view::timeline::page::render as timeline_page;

/// The plugin's field manager. GitOps tools remove fields whose manager starts with `kubectl`.
const MANAGER: &str = "reprieve-cli";

/// Request and approve deletions, back up and restore Sites, and check the status of Reprieve.
///
/// Exit codes: 0 on success, 1 on an error, 2 for invalid arguments, 3 for a negative result such
/// as a refused plan or an incomplete restore, and 130 after an interrupt.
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
    /// Preview a deletion without deleting anything.
    ///
    /// Creates a draft DeletionRequest, prints its plan and removes the draft. A draft cannot be
    /// approved and sends no notifications.
    ///
    /// Without KIND, `-f` checks the DeletionRequest manifests in a file or a directory. That writes
    /// nothing, and needs only the role reprieve-viewer.
    #[command(
        override_usage = target_usage("plan") + "\n       kubectl reprieve plan --file <MANIFEST>",
        mut_args = request::with_optional_kind
    )]
    Plan(request::PlanArgs),
    /// Request a deletion: review the plan, confirm it and submit it for approval.
    #[command(override_usage = target_usage("request --reason <TEXT>"))]
    Request(request::DeleteOrMoveArgs),
    /// Request that Sites, or some namespaces of one, are released from Reprieve.
    ///
    /// The namespaces and their objects stay. The request needs the same approvals as a deletion. In the
    /// guard's mode Warn, an administrator needs no other approver.
    #[command(override_usage = target_usage("release --reason <TEXT>"))]
    Release(request::ReleaseArgs),
    /// Request that the backups of purged Sites are erased before they expire.
    ///
    /// The request needs the override quorum, and waits for the retention window.
    #[command(override_usage = target_usage("erase --reason <TEXT>"))]
    Erase(request::DeleteArgs),
    /// Review and approve the plan of a DeletionRequest.
    Approve(approve::ApproveArgs),
    /// Reject a DeletionRequest, which ends it.
    Reject(approve::RejectArgs),
    /// Cancel a DeletionRequest and release what it holds, or stop a Restore.
    Cancel(approve::CancelArgs),
    /// Show which tenants are hurt, and the operations in progress.
    Status,
    /// Show the status and update it continuously.
    Watch(status::WatchArgs),
    /// Explain the state of an object and suggest fixes.
    Explain(explain::Args),
    /// List deletions, restores and legal holds, and who was involved.
    ///
    /// The list comes from the objects in the cluster. `reprieve history` reads the backup store, which
    /// also records deleted objects, lifted holds and lost clusters.
    History(crate::cli::history::Query),
    /// List, place or lift legal holds.
    ///
    /// A Site under a legal hold cannot be deleted or released, and its backups do not expire.
    LegalHold(legal_hold::Args),
    /// Show which objects are missing, changed or new since a backup.
    ///
    /// Names the fields that differ, and never prints their values.
    Diff(dry_run::DiffArgs),
    /// Start here: show what has happened, which tenants are hurt and what to run.
    ///
    /// With `-o wide`, each entry has its objects, its fields and the command that undoes it. No value of an object is printed. With `-o html`, the
    /// output is one page that you can share.
    Timeline(timeline::Args),
    /// Reverse entries of the timeline, or the deletions of a period.
    ///
    /// `kubectl reprieve timeline` lists the entries and their IDs.
    Undo(undo::Args),
    /// Lift a freeze and reset the circuit breaker, or pause it before a planned removal.
    Unfreeze(unfreeze::Args),
    /// A lost Site, namespace, App or cluster, or one object: restore it from a backup.
    Restore(restore::Args),
    /// Damaged data in PVCs: roll the volumes of Sites back to their backups.
    ///
    /// Stops the workloads that use the volumes, keeps the current volumes, binds the restored ones
    /// and starts the workloads again. Of several Sites, one goes first, and the others follow in waves.
    Rollback(rollback::Args),
    /// Lost files: restore them into a new PVC beside the current one.
    ///
    /// The Site keeps running, and its PVC is not changed.
    RestoreVolume(restore_volume::Args),
    /// A deleted PVC: give it its volume back, or list and free such volumes.
    #[command(subcommand)]
    Bin(bin::Command),
    /// Back up Sites now, list, inspect and release Backups, or find files in them.
    Backup(backup::BackupArgs),
    /// Run a restore drill to test that backups can be restored.
    Drill(drill::Args),
    /// Restore an earlier state of a Site beside it, with its volume data, for inspection.
    ///
    /// The copy is in scratch namespaces, and its workloads are scaled to zero. It has a NetworkPolicy,
    /// but Reprieve does not test whether your network plugin enforces that.
    Inspect(inspect::Args),
    /// Prepare an installation: create the keys and Secrets, and print the chart's values.
    ///
    /// Checks the cluster and the store first, and never replaces a key or a Secret. Save the output
    /// as values.yaml, and pass that file to `helm install`.
    Init(init::Args),
    /// Prove that undo and restores work on your storage.
    ///
    /// For each StorageClass that Sites use, the operator writes files in a scratch Site, deletes the
    /// PVC and a Secret, undoes that and compares the bytes. Where Sites take snapshots or copies, it
    /// restores from those too. No tenant is changed.
    Check(check::Args),
    /// Check the installation and suggest fixes.
    Doctor,
    /// Create Sites for existing namespaces, after a preview and confirmation.
    Adopt(adopt::Args),
    /// Print the shell completion script for kubectl.
    ///
    /// Save it on your PATH as kubectl_complete-reprieve, and make it executable.
    Completion,
    /// Print completions. Called by the completion script.
    #[command(hide = true)]
    Complete(completion::Args),
}

impl Command {
    /// A plugin of any version may diagnose, prepare an installation and stop a deletion.
    fn needs_same_version(&self) -> bool {
        let diagnoses = matches!(
            self,
            Self::Status | Self::Watch(_) | Self::Explain(_) | Self::History(_) | Self::Doctor
        );
        !diagnoses && !matches!(self, Self::Init(_) | Self::Cancel(_) | Self::Reject(_))
    }
}

/// Builds the usage line of `plan` or `request`. The generated one puts `<KIND>` after the IDs,
/// which the parser rejects.
fn target_usage(command: &str) -> String {
    format!(
        "kubectl reprieve {command} [OPTIONS] <KIND> <ID...|--file <FILE>|--selector <SELECTOR>>"
    )
}

/// The result of a command that ran without an error. `Unsuccessful` is exit code 3.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Exit {
    Success,
    Unsuccessful,
}

/// The error of a command that was interrupted and has cleaned up.
#[derive(Debug, thiserror::Error)]
#[error("interrupted")]
struct Interrupted;

/// Returns every command with its flags, for the reference.
pub fn commands() -> clap::Command {
    Cli::command().mut_subcommands(output::with_flag)
}

fn command() -> clap::Command {
    help::short(commands())
}

/// Parses the arguments. Where a command expects a kind, `site/acme` stands for `site site/acme`.
fn parse(mut args: Vec<OsString>) -> Result<clap::ArgMatches, clap::Error> {
    command().try_get_matches_from(&args).or_else(|error| {
        let Some(ContextValue::String(value)) = error.get(ContextKind::InvalidValue) else {
            return Err(error);
        };
        let position = args.iter().position(|arg| arg == value.as_str());
        let (Some((resource, _)), Some(at)) = (kinds::split(value), position) else {
            return Err(error);
        };
        args.insert(at, resource.kind.to_lowercase().into());
        command().try_get_matches_from(args)
    })
}

/// Runs the plugin.
pub fn main() -> ExitCode {
    if std::env::args_os().nth(1).is_some_and(|it| it == help::ALL) {
        // A pager may close the pipe early.
        _ = write!(std::io::stdout(), "{}", help::full(Cli::command()));
        return ExitCode::SUCCESS;
    }
    let matches = parse(std::env::args_os().collect()).unwrap_or_else(|error| error.exit());
    output::select(&matches);
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    if let Command::Adopt(args) = &cli.command {
        return adopt::main(args).unwrap_or_else(|error| fail(&error));
    }
    if let Err(error) = listen_for_interrupts() {
        return fail(&error);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let result = runtime.map_err(Into::into).and_then(|runtime| runtime.block_on(run(&cli)));
    match result {
        Ok(Exit::Success) => ExitCode::SUCCESS,
        Ok(Exit::Unsuccessful) => ExitCode::from(3),
        Err(error) => fail(&error),
    }
}

fn fail(error: &anyhow::Error) -> ExitCode {
    // `eprintln!` would panic after the terminal was closed.
    let _ = writeln!(std::io::stderr(), "error: {error:#}");
    if error.is::<Interrupted>() { ExitCode::from(EXIT_INTERRUPTED) } else { ExitCode::FAILURE }
}

async fn run(cli: &Cli) -> anyhow::Result<Exit> {
    let session = async || {
        let session = cli.session.open().await?;
        if cli.command.needs_same_version() {
            version::require_same(&session.client).await?;
        }
        anyhow::Ok(session)
    };
    match &cli.command {
        Command::Plan(args) => request::plan(&session().await?, args).await,
        Command::Request(args) => request::delete(&session().await?, args).await,
        Command::Erase(args) => request::erase(&session().await?, args).await,
        Command::Release(args) => request::release(&session().await?, args).await,
        Command::History(query) => history::history(&session().await?, query).await,
        Command::LegalHold(args) => legal_hold::legal_hold(&session().await?, args).await,
        Command::Diff(args) => dry_run::diff(&session().await?, args).await,
        Command::Approve(args) => approve::approve(&session().await?, args).await,
        Command::Reject(args) => approve::reject(&session().await?, args).await,
        Command::Cancel(args) => approve::cancel(&session().await?, args).await,
        Command::Status => status::status(&session().await?).await,
        Command::Watch(args) => status::watch(&session().await?, args).await,
        Command::Explain(args) => explain::explain(&session().await?, args).await,
        Command::Restore(args) => restore::restore(&session().await?, args).await,
        Command::Inspect(args) => inspect::inspect(&session().await?, args).await,
        Command::RestoreVolume(args) => {
            restore_volume::restore_volume(&session().await?, args).await
        }
        Command::Timeline(args) => timeline::timeline(&session().await?, args).await,
        Command::Undo(args) => undo::undo(&session().await?, args).await,
        Command::Unfreeze(args) => unfreeze::unfreeze(&session().await?, args).await,
        Command::Rollback(args) => rollback::rollback(&session().await?, args).await,
        Command::Bin(command) => bin::run(&session().await?, command).await,
        Command::Backup(args) => backup::backup(&session().await?, args).await,
        Command::Drill(args) => drill::drill(&session().await?, args).await,
        Command::Init(args) => init::init(&session().await?, args).await,
        Command::Check(args) => check::check(&session().await?, args).await,
        Command::Doctor => doctor::doctor(&session().await?).await,
        Command::Completion => completion::print_script(),
        Command::Complete(args) => completion::complete(args).await,
        Command::Adopt(_) => unreachable!("adopt is handled in main"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn argument_definitions_are_valid() {
        command().debug_assert();
    }

    #[test]
    fn accepts_the_habits_of_kubectl() {
        for line in [
            "plan site/acme sites.reprieve.dev/globex --retention 72h --request-timeout 5s",
            "request --reason site/acme Site/globex --not-before 2027-03-31 -o json",
            "restore dreq/one -o yaml",
            "restore site -l tier=gold --at 2026-12-25 --object secret/payment",
            "approve deletionrequest.reprieve.dev/one -o json",
            "backup get acme -o json",
            "backup site/acme -o name",
            "status -o json",
            "history --since 90d -o csv",
        ] {
            let args = std::iter::once("plugin").chain(line.split(' ')).map(OsString::from);
            Cli::from_arg_matches(&parse(args.collect()).expect(line)).expect(line);
        }
    }

    #[test]
    fn bad_arguments_have_their_exit_codes() {
        let is_usage_error = |line: &str| Cli::try_parse_from(line.split(' ')).is_err();
        assert!(is_usage_error("plugin watch --interval=0"));
        // A script that has lost its ID or its time must not succeed.
        assert!(is_usage_error("plugin undo --yes"));
        // The command itself refuses this, with exit code 1.
        assert!(!is_usage_error("plugin restore site a --object secret/"));
        assert!(restore_object::selectors(&["secret/".to_owned()]).is_err());
    }

    #[test]
    fn usage_puts_the_kind_before_the_ids() {
        for name in ["plan", "request"] {
            let usage =
                Cli::command().find_subcommand_mut(name).unwrap().render_usage().to_string();
            assert!(usage.find("<KIND>").unwrap() < usage.find("<ID").unwrap(), "{usage}");
        }
        Cli::try_parse_from(["plugin", "request", "--reason", "r", "site", "a", "b"]).unwrap();
    }
}

#[cfg(test)]
mod help_tests {
    use super::*;

    #[test]
    fn a_release_has_no_retention_window() {
        for (name, is_offered) in [("request", true), ("erase", true), ("release", false)] {
            let help = command().find_subcommand_mut(name).unwrap().render_long_help().to_string();
            assert_eq!(help.contains("--retention"), is_offered, "{help}");
            let line = ["plugin", name, "--reason=r", "--retention=72h", "site", "a", "b"];
            assert_eq!(parse(line.map(Into::into).into()).is_ok(), is_offered);
        }
    }

    #[test]
    fn the_help_fits_a_screen_and_the_full_one_has_everything_once() {
        let short = command().render_long_help().to_string();
        assert!(short.lines().count() <= 24 && short.lines().all(|it| it.len() <= 100), "{short}");

        let full = help::full(Cli::command());
        assert_eq!(full.matches("--kubeconfig").count(), 1, "{full}");
        let mut all = command();
        all.build();
        for one in
            all.get_subcommands_mut().filter(|it| !it.is_hide_set() && it.get_name() != "help")
        {
            let name = one.get_name().to_owned();
            assert_eq!(full.matches(&format!("\n  {name} ")).count(), 1, "{name}");
            assert!(!one.render_long_help().to_string().contains("--as-group"), "{name}");
        }
        parse(["plugin", "timeline", "--context=a"].map(Into::into).into()).unwrap();
    }
}
