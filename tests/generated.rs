//! Checks that the committed generated files are up to date, and that their directories contain no
//! other files.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use reprieve::cli::files::Generated;

fn generated_files() -> Vec<Generated> {
    reprieve::cli::generate::generated_files(&reprieve::kubectl::commands())
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

#[test]
fn generated_files_are_up_to_date() {
    let files = generated_files();
    assert!(files.len() > 10, "{}", files.len());
    for file in files {
        let found = fs::read_to_string(root().join(&file.path)).unwrap_or_default();
        assert!(
            found == file.content,
            "{} is out of date; run `cargo generate`",
            file.path.display()
        );
    }
}

#[test]
fn generated_directories_have_no_other_files() {
    let generated: BTreeSet<PathBuf> = generated_files().into_iter().map(|f| f.path).collect();
    let dirs = ["crds", "deploy/admission", "deploy/flow", "deploy/rbac", "deploy/monitoring"];
    // The reference also has pages that people write.
    let is_written = |path: &PathBuf| {
        let text = fs::read_to_string(root().join(path)).unwrap();
        path.starts_with("docs") && !text.starts_with("<!-- Generated")
    };
    for dir in dirs.into_iter().chain(["docs/reference"]) {
        let mut seen = files_below(Path::new(dir));
        seen.retain(|path| !is_written(path));
        assert!(!seen.is_empty(), "{dir} is empty");
        for path in seen {
            assert!(generated.contains(&path), "{} is not a generated file", path.display());
        }
    }
}

fn files_below(dir: &Path) -> Vec<PathBuf> {
    let mut files = vec![];
    for entry in fs::read_dir(root().join(dir)).unwrap() {
        let entry = entry.unwrap();
        let path = dir.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            files.extend(files_below(&path));
        } else {
            files.push(path);
        }
    }
    files
}
