//! The operator, and everything that it brings along.

use std::path::Path;
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use reprieve::cli::{adopt, contacts, generate, image, install, krew, pages, probe, run, sign};
#[cfg(feature = "sandbox")]
use reprieve::sandbox;

/// A Kubernetes operator that gives every deletion of a tenant site a reprieve.
#[derive(Debug, Parser)]
#[command(name = "reprieve", version, about)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run the operator until SIGTERM or SIGINT.
    Run(Box<run::Args>),
    /// Print what an installation consists of, for `kubectl apply --server-side -f -`: CRDs, rights, the
    /// guard and the operator.
    Manifests(install::Args),
    /// Make Sites of namespaces that are there already: shows which, asks, and creates them.
    Adopt(adopt::Args),
    /// Print whom to reach about each site, as CSV, from the backups in the store alone: for the day on which
    /// the cluster is gone.
    Contacts(Box<contacts::Args>),
    /// Sign the archives and documents that were written before the operator had a signing key.
    ///
    /// Each file is verified first and is never changed: its signature is written next to it. Without
    /// --yes this is a dry run. The exit code is 1 if a file was refused.
    Sign(Box<sign::Args>),
    /// Write the operator's image, for `docker load` and registries, to standard output.
    ///
    /// It holds one static program, which `cargo image` builds in a checkout and runs with this command,
    /// and comes with the list of what that is made of.
    Image(image::Args),
    /// Write the plugin as `kubectl krew install` takes it: an archive for each platform, and their manifest.
    Krew(krew::Args),
    /// Serve the pages of tenants that the operator writes, where nothing else serves static files.
    Pages(pages::Args),
    /// Ask a running operator whether it is ready, and print what it says. The exit code is 0 if it is.
    Probe(probe::Args),
    /// Write the files that are generated from the code (crds/, deploy/), or check them.
    Generate(generate::Args),
    /// A throw-away cluster of real components on this machine, to try things in.
    #[cfg(feature = "sandbox")]
    Sandbox(sandbox::cli::Args),
    /// Play the road of a deletion on a throw-away cluster, and check every claim on the way.
    ///
    /// Starts a sandbox with a fleet of tenants, each with an application of several tiers. Then the
    /// script of April 2022 is refused; an honest request for five sites is planned, approved by
    /// two people, held, cancelled; asked for again, purged, and restored.
    ///
    /// Each line with a tick was checked against the cluster in that moment. The exit code is 0 when
    /// all were true, and 1 when one was not: then it says what was expected and what was seen, and
    /// where the logs are. Afterwards, and on Ctrl-C, everything is gone, unless --keep is given.
    ///
    /// The first run builds the control plane with Go, which takes minutes; see `reprieve sandbox
    /// up --help`. NO_COLOR is honoured.
    #[cfg(feature = "sandbox")]
    Demo(sandbox::demo::Args),
}

fn main() -> ExitCode {
    // First of all, before any connection: see Cargo.toml on TLS providers.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    // In the image the plugin is a link to this program.
    let name = std::env::args_os().next().unwrap_or_default();
    if Path::new(&name).file_name().is_some_and(|name| name == "kubectl-reprieve") {
        return reprieve::kubectl::main();
    }
    let result = match Cli::parse().command {
        Command::Run(args) => run::main(&args),
        Command::Manifests(args) => install::main(&args),
        Command::Adopt(args) => adopt::main(&args),
        Command::Contacts(args) => contacts::main(&args),
        Command::Sign(args) => sign::main(&args),
        Command::Image(args) => image::main(&args),
        Command::Krew(args) => krew::main(&args),
        Command::Pages(args) => pages::main(&args),
        Command::Probe(args) => probe::main(&args),
        Command::Generate(args) => generate::main(&args),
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
