//! `reprieve image`: packages the operator binary as a container image. It needs neither Docker nor
//! a base image, and its output is reproducible.

mod layout;
mod program;
pub(crate) mod restic;
pub(crate) mod root;
mod sbom;

use std::io::{self, IsTerminal as _};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result, bail};
use serde_json::{Value, json};

use self::layout::{Layout, MANIFEST};
use self::program::Program;
use self::restic::Restic;
use crate::cli::install::workload::{IMAGE, PORT, USER};
use crate::cluster::objects::digest::digest_of;

const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const LAYER: &str = "application/vnd.oci.image.layer.v1.tar+gzip";

/// Arguments of `reprieve image`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Binaries built by `cargo image`, one per architecture. Default: this binary.
    #[arg(value_name = "PROGRAM")]
    programs: Vec<PathBuf>,
    /// Add restic, which copies volume data. It is built with Go, from pinned sources.
    #[arg(long)]
    with_restic: bool,
}

/// Writes the image to standard output.
pub fn main(args: &Args) -> Result<ExitCode> {
    let mut out = io::stdout().lock();
    if out.is_terminal() {
        bail!("the image is a tar archive; redirect it to a file: `reprieve image > reprieve.tar`");
    }
    let programs = programs(&args.programs)?;
    let with_restic = args.with_restic && restic::has_go();
    if args.with_restic && !with_restic {
        eprintln!(
            "warning: Go is not installed, so the image has no restic and cannot copy volume data"
        );
    }
    let mut layout = Layout::default();
    let mut manifests = vec![];
    let mut images = vec![];
    for program in &programs {
        let restic = with_restic.then(|| restic::build(program.architecture)).transpose()?;
        let image = add_image(&mut layout, program, restic.as_ref())?;
        let sbom = add_sbom(&mut layout, program, with_restic, &image);
        manifests.extend([image.clone(), sbom]);
        images.push(image);
    }
    layout.finish(manifests, &images, IMAGE, &mut out).context("cannot write the image")?;
    let architectures: Vec<_> = programs.iter().map(|program| program.architecture).collect();
    eprintln!("wrote {IMAGE} for {}", architectures.join(" and "));
    Ok(ExitCode::SUCCESS)
}

/// Reads one binary per architecture, or this binary if no path is given.
fn programs(paths: &[PathBuf]) -> Result<Vec<Program>> {
    if paths.is_empty() {
        let this = std::env::current_exe().context("cannot find the path of this binary")?;
        return Ok(vec![program::read(&this)?]);
    }
    let mut programs: Vec<Program> = vec![];
    for path in paths {
        let program = program::read(path)?;
        if let Some(other) = programs.iter().find(|p| p.architecture == program.architecture) {
            let (one, another) = (other.path.display(), path.display());
            bail!(
                "{one} and {another} are both built for {}; pass one binary per architecture",
                program.architecture
            );
        }
        programs.push(program);
    }
    Ok(programs)
}

/// Adds the image for one architecture and returns its descriptor.
fn add_image(layout: &mut Layout, program: &Program, restic: Option<&Restic>) -> Result<Value> {
    let files = root::archive(&program.bytes, restic)?;
    let config = json!({
        "architecture": program.architecture,
        "os": "linux",
        "config": {
            "User": format!("{USER}:{USER}"),
            "ExposedPorts": { format!("{PORT}/tcp"): {} },
            "Entrypoint": [format!("/{}", root::PROGRAM)],
            "Cmd": ["run"],
            "WorkingDir": "/",
        },
        "rootfs": { "type": "layers", "diff_ids": [digest_of(&files)] },
    });
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": MANIFEST,
        "config": layout.add_json(CONFIG, &config),
        "layers": [layout.add(LAYER, root::compress(&files)?)],
    });
    let mut image = layout.add_json(MANIFEST, &manifest);
    image["platform"] = json!({ "architecture": program.architecture, "os": "linux" });
    Ok(image)
}

/// Adds the SBOM as a manifest whose subject is the image, where registries and scanners expect it.
/// The index lists it too, so that it is copied with the image.
fn add_sbom(layout: &mut Layout, program: &Program, with_restic: bool, image: &Value) -> Value {
    let bill = layout.add_json(sbom::MEDIA_TYPE, &sbom::cyclonedx(&program.packages, with_restic));
    let subject = json!({
        "mediaType": image["mediaType"], "digest": image["digest"], "size": image["size"],
    });
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": MANIFEST,
        "artifactType": sbom::MEDIA_TYPE,
        "config": layout.add_json("application/vnd.oci.empty.v1+json", &json!({})),
        "layers": [bill],
        "subject": subject,
    });
    let mut sbom = layout.add_json(MANIFEST, &manifest);
    sbom["artifactType"] = json!(sbom::MEDIA_TYPE);
    // An unknown platform keeps runtimes from selecting the SBOM as an image.
    sbom["platform"] = json!({ "architecture": "unknown", "os": "unknown" });
    sbom
}
