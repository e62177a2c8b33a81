//! The `reprieve` binary: the operator and its supporting commands.

use std::path::Path;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use reprieve::check::files;
use reprieve::cli::{
    adopt, alerts, contacts, gateway, generate, history, image, install, krew, pages, probe, run,
    sign, verify_erasure,
};
use reprieve::data::mover;
#[cfg(feature = "sandbox")]
use reprieve::sandbox;

/// A Kubernetes operator that protects tenant Sites from accidental deletion, backs them up and
/// restores them.
#[derive(Debug, Parser)]
#[command(name = "reprieve", version, about)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run the operator until it receives SIGTERM or SIGINT.
    Run(Box<run::Args>),
    /// Print the installation manifests: CRDs, RBAC, the guard and the operator.
    ///
    /// Pipe the output to `kubectl apply --server-side -f -`.
    Manifests(install::Args),
    /// Create Sites for existing namespaces, after a preview and confirmation.
    Adopt(adopt::Args),
    /// Print the contacts of every Site as CSV.
    ///
    /// Reads only the backup store, so it works when the cluster is unavailable.
    Contacts(Box<contacts::Args>),
    /// List deletions, restores, legal holds and erasures.
    ///
    /// Reads only the backup store, so it needs no cluster and no write permission.
    History(Box<history::Args>),
    /// Verify the signed record that the data of a purged Site is erased.
    ///
    /// Reads only the backup store. The exit code is 0 if the signature is valid and the store has no
    /// data of the Site.
    VerifyErasure(Box<verify_erasure::Args>),
    /// Sign the archives and documents that were written before the operator had a signing key.
    ///
    /// Each file is verified first and is never changed. Its signature is written next to it.
    /// Without --yes this is a dry run. The exit code is 1 if a file was refused.
    Sign(Box<sign::Args>),
    /// Write the operator's container image to standard output, for `docker load` or a registry.
    ///
    /// The image contains only static binaries and comes with a software bill of materials. In a
    /// checkout, `cargo image` builds the binary and runs this command.
    Image(image::Args),
    /// Package the plugin for `kubectl krew install`: one archive per platform and a manifest.
    Krew(krew::Args),
    /// Print the Prometheus alert rules, with links to your copy of the runbooks.
    Alerts(alerts::Args),
    /// Serve the tenant status pages, if you have no other static file server.
    Pages(pages::Args),
    /// Serve the volume data in the backup store to movers. The Helm chart runs this.
    Gateway(gateway::Args),
    /// Copy one volume to or from the backup store. The operator runs this in Jobs.
    Move(mover::Args),
    /// Write or compare the files of `kubectl reprieve check`. The operator runs this in Pods.
    CheckFiles(files::Args),
    /// Check whether a running operator is ready, and print its response. Exits with 0 if it is
    /// ready.
    Probe(probe::Args),
    /// Write or check the files that are generated from the code, such as crds/ and deploy/.
    Generate(generate::Args),
    /// Manage a disposable local cluster with a real control plane, for testing.
    #[cfg(feature = "sandbox")]
    Sandbox(sandbox::cli::Args),
    /// Demonstrate a deletion and a restore on a disposable cluster.
    ///
    /// Starts a sandbox with a fleet of tenants, each running a multi-tier application. First, the
    /// faulty deletion script of the April 2022 outage is refused. Then a valid request for five
    /// Sites is planned, approved by two users, held and cancelled. Finally, the Sites are
    /// requested again, purged and restored.
    ///
    /// Each line with a check mark was verified against the cluster. The exit code is 0 if all
    /// checks pass. If one fails, the exit code is 1, and the output shows the expected and actual
    /// state and the location of the logs. The sandbox is removed at the end and on Ctrl-C, unless
    /// you pass --keep.
    ///
    /// The first run downloads or builds the control plane, which takes several minutes. See `reprieve
    /// sandbox up --help`. Set NO_COLOR to disable colours.
    #[cfg(feature = "sandbox")]
    Demo(sandbox::demo::Args),
}

fn main() -> ExitCode {
    reprieve::cli::proxy::restart_with_valid_no_proxy();
    // Install the TLS provider before any connection is made. See the note in Cargo.toml.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    // In the container image, `kubectl-reprieve` is a link to this binary.
    let name = std::env::args_os().next().unwrap_or_default();
    if Path::new(&name).file_name().is_some_and(|name| name == "kubectl-reprieve") {
        return reprieve::kubectl::main();
    }
    let result = match Cli::parse().command {
        Command::Run(args) => run::main(&args),
        Command::Manifests(args) => install::main(&args),
        Command::Adopt(args) => adopt::main(&args),
        Command::Contacts(args) => contacts::main(&args),
        Command::History(args) => history::main(&args),
        Command::VerifyErasure(args) => verify_erasure::main(&args),
        Command::Sign(args) => sign::main(&args),
        Command::Image(args) => image::main(&args),
        Command::Alerts(args) => alerts::main(&args),
        Command::Krew(args) => krew::main(&args),
        Command::Pages(args) => pages::main(&args),
        Command::Gateway(args) => gateway::main(&args),
        Command::Move(args) => Ok(mover::main(&args)),
        Command::CheckFiles(args) => files::main(&args),
        Command::Probe(args) => probe::main(&args),
        Command::Generate(args) => generate::main(&args, &reprieve::kubectl::commands()),
        #[cfg(feature = "sandbox")]
        Command::Sandbox(args) => sandbox::cli::main(&args),
        #[cfg(feature = "sandbox")]
        Command::Demo(args) => sandbox::demo::main(&args),
    };
    match result {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
