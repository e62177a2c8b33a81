//! Check 4: no operator log contains a panic, including the logs of operators that have ended.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use super::Findings;

/// The name prefixes of the control plane's logs. Tests give their operators arbitrary names.
const CONTROL_PLANE: [&str; 3] = ["etcd", "kube", "kwok"];
const PANIC_MARKERS: [&str; 2] = ["panicked", "has overflowed its stack"];
const EXCERPT_LINES: usize = 5;

/// The number of bytes at the start of each log that are known to contain no panic.
static SCANNED: Mutex<BTreeMap<PathBuf, u64>> = Mutex::new(BTreeMap::new());

pub fn check(sandbox: &Path) -> Findings {
    let mut found = Findings::new();
    for log in operator_logs(sandbox) {
        let name = log.file_name().unwrap_or_default().display();
        let panic = first_panic(&log);
        let problem = panic.unwrap_or_else(|error| Some(format!("cannot be read: {error}")));
        found.extend(problem.map(|problem| (format!("log {name}"), problem)));
    }
    found
}

/// Returns the last lines of the newest operator log. A failed test deletes its sandbox and logs.
pub fn newest_lines(sandbox: &Path) -> String {
    let newest =
        operator_logs(sandbox).max_by_key(|log| log.metadata().and_then(|it| it.modified()).ok());
    let text = newest.and_then(|log| fs::read_to_string(log).ok()).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(EXCERPT_LINES)..].join("\n")
}

fn operator_logs(sandbox: &Path) -> impl Iterator<Item = PathBuf> {
    let dirs = [sandbox.to_owned(), sandbox.join("logs")].into_iter();
    dirs.flat_map(fs::read_dir).flatten().flatten().filter_map(|entry| {
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_control_plane = CONTROL_PLANE.iter().any(|of| name.starts_with(of));
        (name.ends_with(".log") && !is_control_plane).then(|| entry.path())
    })
}

fn first_panic(log: &Path) -> io::Result<Option<String>> {
    let offset = SCANNED.lock().get(log).copied().unwrap_or(0);
    let (mut file, mut bytes) = (File::open(log)?, vec![]);
    file.seek(SeekFrom::Start(offset))?;
    file.read_to_end(&mut bytes)?;
    let new = String::from_utf8_lossy(&bytes);
    if let Some(at) = PANIC_MARKERS.iter().filter_map(|marker| new.find(marker)).min() {
        let line_start = new[..at].rfind('\n').map_or(0, |end| end + 1);
        let excerpt: Vec<&str> = new[line_start..].lines().take(EXCERPT_LINES).collect();
        return Ok(Some(excerpt.join("\n")));
    }
    // An incomplete last line is read again, because it may end in the middle of a marker.
    let complete = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
    SCANNED.lock().insert(log.to_owned(), offset + complete as u64);
    Ok(None)
}
