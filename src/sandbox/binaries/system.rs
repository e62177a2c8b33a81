//! Refuses the systems on which a sandbox cannot run.

use std::path::Path;

use anyhow::{Result, bail};

/// A sandbox finds its processes through `/proc`. Without that, it would leave its servers running.
pub(in crate::sandbox) fn check() -> Result<()> {
    check_for(std::env::consts::OS, Path::new("/proc/self/environ").exists())
}

fn check_for(system: &str, has_proc: bool) -> Result<()> {
    if system != "linux" {
        bail!(
            "the sandbox, the demo and the tests need Linux, but this is {system}; use a Linux VM or container"
        );
    }
    if !has_proc {
        bail!("the sandbox, the demo and the tests need /proc; mount it");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_linux_with_proc_is_supported() {
        assert!(check_for("linux", true).is_ok());
        assert!(check_for("linux", false).unwrap_err().to_string().contains("/proc"));
        assert!(check_for("macos", true).unwrap_err().to_string().contains("need Linux"));
    }
}
