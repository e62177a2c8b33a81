//! `reprieve generate`: writes the CRDs, manifests and reference pages. They are committed, and a
//! test compares them with the code.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, Result};

use crate::cli::files::{Generated, generated};
use crate::cli::install::{self, ADMISSION, monthly_drill};
use crate::cli::{reference, rules};
use crate::{guard, kinds};

/// Arguments of `reprieve generate`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Write nothing. List the files that are out of date, and exit with 1 if there are any.
    #[arg(long)]
    check: bool,
    /// The root directory of the repository.
    #[arg(long, default_value = ".")]
    root: PathBuf,
}

/// The caller passes the commands of the plugin, because this module cannot import it.
pub fn generated_files(plugin: &clap::Command) -> Vec<Generated> {
    let crds = kinds::CRD_FILES
        .into_iter()
        .zip(kinds::crds())
        .map(|(file, crd)| generated(Path::new("crds").join(file), &[crd]));
    let policy_file = |directory: &'static str| {
        move |guard::GuardPolicy { policy, binding, .. }| {
            generated(format!("{directory}/{}.yaml", policy.name), &[policy.object, binding.object])
        }
    };
    let admission = guard::policies().into_iter().map(policy_file(ADMISSION));
    let optional =
        guard::optional_policies().into_iter().map(policy_file("deploy/admission/optional"));
    let warn = guard::warn_policies().into_iter().map(policy_file("deploy/admission/warn"));
    let on_disk = guard::static_objects().into_iter().map(|(directory, name, objects)| {
        generated(format!("deploy/admission/static/{directory}/{name}.yaml"), &objects)
    });
    let configuration = generated(
        "deploy/admission/static/admission-configuration.yaml",
        &[guard::admission_configuration()],
    );
    let guide = Generated { path: "docs/reference/guard.md".into(), content: guard::docs_page() };
    let operator = generated("deploy/rbac/operator.yaml", &guard::operator_rbac());
    let flow = generated("deploy/flow/operator.yaml", &guard::operator_flow());
    let people = generated("deploy/rbac/people.yaml", &guard::user_roles());
    let drill = generated("deploy/drills/monthly.yaml", &[monthly_drill()]);
    let plain = generated("deploy/monitoring/rules.yaml", &[rules::rules_file(rules::RUNBOOKS)]);
    let prometheus_rule = generated(
        "deploy/monitoring/prometheusrule.yaml",
        &[rules::prometheus_rule(rules::RUNBOOKS)],
    );
    let runbooks = Generated { path: "docs/runbooks/README.md".into(), content: rules::index() };
    crds.chain(admission)
        .chain(optional)
        .chain(warn)
        .chain(on_disk)
        .chain([configuration, guide, operator, people, flow, drill])
        .chain([plain, prometheus_rule, runbooks])
        .chain(install::files())
        .chain(reference::pages(plugin))
        .collect()
}

pub fn main(args: &Args, plugin: &clap::Command) -> Result<ExitCode> {
    let mut stale = false;
    for Generated { path, content } in generated_files(plugin) {
        let full = args.root.join(&path);
        if fs::read_to_string(&full).is_ok_and(|old| old == content) {
            continue;
        }
        if args.check {
            eprintln!("{} is out of date; run `cargo generate`", path.display());
            stale = true;
            continue;
        }
        if let Some(directory) = full.parent() {
            fs::create_dir_all(directory)
                .with_context(|| format!("cannot create {}", directory.display()))?;
        }
        fs::write(&full, content).with_context(|| format!("cannot write {}", full.display()))?;
        println!("{}", path.display());
    }
    Ok(if stale { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}
