//! Times what a person types after an accident, with a bucket and an API server that are far away.

use std::io::{Read as _, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use reprieve::sandbox::process::Spec;
use reprieve::sandbox::proxy::{Fault, Proxy, Rule};
use reprieve::sandbox::{Process, Sandbox, free_address};
use serde_json::Value;

use super::common::fleet::{self, back_up, delete_fleet, until_ready};
use super::common::{STOP_TIMEOUT, in_parallel, post};
use super::s3::{self, S3};
use super::{SCRIPTS, counts, prepare, script, until_backups_end, until_volumes_are, volume};

const PLUGIN: &str = env!("CARGO_BIN_EXE_kubectl-reprieve");

/// The time that each answer takes.
#[derive(Clone, Copy)]
pub struct Delays {
    pub store: Duration,
    pub api: Duration,
}

struct Stage<'a> {
    binary: &'a Path,
    sandbox: Sandbox,
    bucket: Proxy,
    api: Proxy,
}

pub async fn measure(binary: &Path, sites: usize, delays: Delays) -> Result<()> {
    let s3 = S3::start().context("no S3 server")?;
    let sandbox = prepare(binary, sites, fleet::OBJECTS).await?;
    let client = &sandbox.admin();
    let stage =
        Stage { binary, bucket: Proxy::plain(s3.address())?, api: sandbox.start_proxy()?, sandbox };

    let mut operator = stage.start_operator()?;
    until_ready(client, sites).await?;
    let volumes = "/api/v1/persistentvolumes";
    in_parallel((0..sites).map(|site| post(client, volumes.to_owned(), volume(site)))).await?;
    until_volumes_are(client, "Bound").await?;
    back_up(client, sites).await?;

    stage.bucket.add(Rule::new(Fault::Delay(delays.store)));
    stage.api.add(Rule::new(Fault::Delay(delays.api)));
    println!(
        "{sites} Sites, {:?} for the store and {:?} for the API server",
        delays.store, delays.api
    );
    let ids = Vec::from_iter((0..sites).map(|site| format!("site-{site}"))).join(" ");
    stage.time("a request's plan", &format!("plan site {ids}"))?;

    let before = counts(client).await?;
    let mut seconds = vec![];
    for flag in ["", " --yes"] {
        let undo = stage.accident(sites).await?;
        seconds.push(stage.time(&format!("undo{flag}"), &format!("{undo}{flag}"))?);
        until_volumes_are(client, "Bound").await?;
        ensure!(counts(client).await? == before, "objects are missing");
        until_backups_end(client).await?;
    }
    println!(
        "a confirmed undo takes {:.2} times as long as one with --yes",
        seconds[0] / seconds[1]
    );

    operator.stop(STOP_TIMEOUT)?;
    delete_fleet(client).await?;
    stage.sandbox.install().await?;
    tokio::time::sleep(fleet::UNCACHED_AFTER_DELETION).await;
    let _operator = stage.start_operator()?;
    stage.sandbox.wait_for_journal().await?;
    stage.time("restore all", "restore all")?;
    ensure!(counts(client).await? == before, "objects are missing");
    Ok(())
}

impl Stage<'_> {
    fn start_operator(&self) -> Result<Process> {
        let kubeconfig = self.api.kubeconfig(&self.sandbox.operator_kubeconfig())?;
        let settings = s3::settings(self.bucket.address());
        let command = [
            self.binary.display().to_string(),
            "run".to_owned(),
            format!("--kubeconfig={}", kubeconfig.display()),
            format!("--listen={}", free_address()?),
            "--store-url=s3://backups/reprieve".to_owned(),
            "--allow-unencrypted".to_owned(),
        ];

        let args = settings.into_iter().map(|(key, value)| format!("{key}={value}")).chain(command);
        let spec = Spec {
            name: "operator".to_owned(),
            program: "env".into(),
            args: args.map(Into::into).collect(),
        };
        spec.start(self.sandbox.dir())
    }

    /// Empties every tenant, and returns the undo of the new entries.
    async fn accident(&self, sites: usize) -> Result<String> {
        let client = &self.sandbox.admin();
        let since = chrono::Utc::now().format("%FT%TZ");
        let scripts = stream::iter(0..sites).map(|site| script(client, site));
        scripts.buffered(SCRIPTS).try_collect::<Vec<_>>().await?;
        until_volumes_are(client, "Released").await?;

        self.time("timeline", "timeline")?;
        let mut plugin = self.sandbox.command(PLUGIN, &self.sandbox.admin_kubeconfig());
        let output = plugin.args(["timeline", "-ojson", &format!("--since={since}")]).output()?;
        let timeline: Value = serde_json::from_slice(&output.stdout)?;
        let entries = timeline["entries"].as_array().context("the timeline has no entries")?;
        let deletions = entries.iter().filter(|it| it["manager"].is_null());
        Ok(format!(
            "undo {}",
            Vec::from_iter(deletions.filter_map(|it| it["id"].as_str())).join(" ")
        ))
    }

    /// Runs the plugin at a terminal, confirms its question at once, and returns its seconds.
    fn time(&self, label: &str, args: &str) -> Result<f64> {
        let started = Instant::now();
        let requests = self.bucket.log().len();
        let mut terminal = Command::new("script")
            .args([
                "--quiet",
                "--return",
                "--flush",
                "--command",
                &format!("'{PLUGIN}' {args}"),
                "/dev/null",
            ])
            .env("KUBECONFIG", self.sandbox.admin_kubeconfig())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let mut keys = terminal.stdin.take().context("no input")?;
        let mut output = terminal.stdout.take().context("no output")?;

        let mut screen = String::new();
        let mut question = String::new();
        let mut chunk = [0; 4096];
        while let size @ 1.. = output.read(&mut chunk)? {
            screen += &String::from_utf8_lossy(&chunk[..size]);
            if question.is_empty() && screen.contains("[y/N]") {
                question = format!(", the question after {:.1} s", started.elapsed().as_secs_f64());
                keys.write_all(b"y\n")?;
            }
        }

        // A request for a whole fleet is beyond the limits, which its plan says.
        let status = terminal.wait()?;
        ensure!(
            status.success() || args.starts_with("plan") && status.code() == Some(3),
            "{screen}"
        );
        let seconds = started.elapsed().as_secs_f64();
        let requests = self.bucket.log().len() - requests;
        println!("  {label}: {seconds:.1} s{question}; {requests} requests to the store");
        Ok(seconds)
    }
}
