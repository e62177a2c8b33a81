//! Keeps the logs of a demo that has failed.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result};

use crate::sandbox::Sandbox;

/// Returns the log directory. If the sandbox will be removed, copies the logs elsewhere first.
pub(super) fn keep_logs(sandbox: &Sandbox, kept: bool) -> Result<String> {
    let logs = sandbox.layout.logs();
    if kept {
        return Ok(logs.display().to_string());
    }
    let to = std::env::temp_dir().join(format!("reprieve-demo-logs-{}", std::process::id()));
    copy_logs(&logs, &sandbox.audit_log(), &to)
        .with_context(|| format!("cannot copy the logs to {}", to.display()))?;
    Ok(to.display().to_string())
}

fn copy_logs(logs: &Path, audit: &Path, to: &Path) -> std::io::Result<()> {
    fs::create_dir_all(to)?;
    let files = fs::read_dir(logs)?.map(|entry| entry.map(|entry| entry.path()));
    for file in files.chain([Ok(audit.to_owned())]) {
        let file = file?;
        if let Some(name) = file.file_name().filter(|_| file.is_file()) {
            fs::copy(&file, to.join(name))?;
        }
    }
    Ok(())
}
