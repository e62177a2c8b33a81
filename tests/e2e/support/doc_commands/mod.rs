//! Runs the `sh` blocks of README.md and docs/ as a reader would, with one shell for each page.
#![allow(dead_code, reason = "each test binary uses only some of the helpers")]

use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const NEWEST_ENTRY: &str =
    "kubectl reprieve timeline | grep -oE '^[0-9a-z]{8}[ !]+[0-9]' | tail -1 | cut -c1-8";

/// A fenced code block, without the indentation of an enclosing list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Block {
    pub page: String,
    pub language: String,
    pub text: String,
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Lists the documentation pages, relative to the repository root.
pub fn pages() -> Vec<String> {
    let (mut pages, mut dirs) = (vec!["README.md".to_owned()], vec!["docs".to_owned()]);
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(root().join(&dir)).expect("list the directory") {
            let name = entry
                .expect("read a directory entry")
                .file_name()
                .into_string()
                .expect("the file name is UTF-8");
            let path = format!("{dir}/{name}");
            if root().join(&path).is_dir() {
                dirs.push(path);
            } else if name.ends_with(".md") {
                pages.push(path);
            }
        }
    }
    pages.sort();
    pages
}

/// Returns the code blocks of a page, in order.
pub fn blocks(page: &str) -> Vec<Block> {
    let text = fs::read_to_string(root().join(page)).expect("read the page");
    let (mut blocks, mut open): (Vec<Block>, Option<(usize, Block)>) = (vec![], None);
    for line in text.lines() {
        let fence = line.trim_start().strip_prefix("```");
        open = match (open, fence) {
            (None, Some(language)) => {
                let language = language.to_owned();
                let block = Block { page: page.to_owned(), language, text: String::new() };
                Some((line.len() - line.trim_start().len(), block))
            }
            (Some((_, block)), Some(_)) => {
                blocks.push(block);
                None
            }
            (Some((indent, mut block)), None) => {
                let _ = writeln!(block.text, "{}", line.get(indent..).unwrap_or_default());
                Some((indent, block))
            }
            (None, None) => None,
        };
    }
    assert!(open.is_none(), "{page}: a code block is not closed");
    blocks
}

/// Returns the `sh` blocks of a page.
pub fn commands(page: &str) -> Vec<Block> {
    blocks(page).into_iter().filter(|block| block.language == "sh").collect()
}

/// A reader's terminal, in a directory that links to the repository's manifests and docs.
pub struct Shell {
    dir: PathBuf,
    environment: Vec<(String, String)>,
}

impl Shell {
    /// Puts `programs` on the `PATH`. Each is a name and the body of a Bash script.
    pub fn new(dir: &Path, programs: &[(&str, String)], environment: &[(&str, String)]) -> Self {
        let (work, bin) = (dir.join("work"), dir.join("bin"));
        fs::create_dir_all(&work).expect("create the working directory");
        fs::create_dir_all(&bin).expect("create the bin directory");
        for name in ["charts", "crds", "deploy", "docs"] {
            symlink(root().join(name), work.join(name)).expect("create a symlink");
        }
        symlink(root(), dir.join("reprieve")).expect("create a symlink");
        for (name, script) in programs {
            let path = bin.join(name);
            fs::write(&path, format!("#!/usr/bin/env bash\n{script}\n")).expect("write the script");
            fs::set_permissions(&path, fs::Permissions::from_mode(0o755))
                .expect("make the script executable");
        }
        let path = std::env::var("PATH").unwrap_or_default();
        let mut all = vec![("PATH".to_owned(), format!("{}:{path}", bin.display()))];
        all.extend(environment.iter().map(|(name, value)| ((*name).to_owned(), value.clone())));
        Self { dir: dir.to_owned(), environment: all }
    }

    /// The directory in which commands run.
    pub fn work_dir(&self) -> PathBuf {
        self.dir.join("work")
    }

    /// Writes each block of the page whose first line is a comment with a file name.
    pub fn write_files(&self, page: &str) {
        for block in blocks(page).iter().filter(|block| block.language != "sh") {
            let first = block.text.lines().next().and_then(|line| line.strip_prefix("# "));
            let name = first.filter(|name| name.contains('.') && !name.contains(' '));
            if let Some(name) = name {
                fs::write(self.work_dir().join(name), &block.text).expect("written");
            }
        }
    }

    /// Runs the blocks in one shell and stops at the first failing command. A line that contains `#
    /// refused` must fail, and `undo ENTRY` gets the newest entry of the timeline.
    pub fn run(&self, blocks: &[Block]) {
        // The shell ignores a failure on the left of a pipe, so the wrapper scripts record it in
        // this file.
        let failed = self.dir.join("failed");
        let mut script =
            "set -eu\nrefused() { if \"$@\"; then exit 9; fi; rm -f \"$FAILED\"; }\n".to_owned();
        for block in blocks {
            for line in block.text.lines() {
                let refused = line.contains("# refused");
                let line = line.replace("undo ENTRY", &format!("undo \"$({NEWEST_ENTRY})\""));
                let _ = writeln!(script, "{}{line}", if refused { "refused " } else { "" });
            }
            script.push_str("if [ -e \"$FAILED\" ]; then exit 8; fi\n");
        }
        let mut command = Command::new("bash");
        command
            .args(["-xc", &script])
            .current_dir(self.work_dir())
            .envs(self.environment.iter().map(|(name, value)| (name, value)))
            .env("FAILED", &failed)
            .stdin(Stdio::null());
        let output = command.output().expect("run bash");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let failures = fs::read_to_string(&failed).unwrap_or_default();
        let _ = fs::remove_file(&failed);
        let page = blocks.first().map_or("", |block| &block.page);
        // CI shows only the start of a failure, and the cause is at the end of the output.
        let stdout = text(&output.stdout);
        let lines: Vec<&str> = stdout.lines().collect();
        let end = lines[lines.len().saturating_sub(6)..].join("\n");
        assert!(
            output.status.success() && failures.is_empty(),
            "{page}: {}; failed: {failures}{end}\n\nThe whole output:\n{stdout}\n{}",
            output.status,
            text(&output.stderr)
        );
    }
}
