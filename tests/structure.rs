//! The shape of the house, as `src/lib.rs` has it: who may import whom, what the pure files must
//! not name, and what every room says of itself.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// The rooms in order. Who stands later may import who stands earlier; those on one line do not
/// import each other.
const ORDER: [&[&str]; 10] = [
    &["api"],
    &["guard"],
    &["cluster"],
    &["hooks"],
    &["store"],
    &["site", "deletion", "backup", "restore", "drill"],
    &["notify"],
    &["cli"],
    &["kubectl"],
    &["sandbox"],
];

/// The folders, and single files, of a room in order: none imports one that stands later.
const WITHIN: [(&str, &[&str]); 8] = [
    ("cluster", &["client", "objects", "runtime"]),
    ("deletion", &["facts", "plan", "gates", "decide", "act"]),
    ("deletion", &["facts", "ledger", "observe"]),
    ("deletion", &["gates", "observe"]),
    ("restore", &["job", "archive", "objects", "site", "scheduler"]),
    ("restore", &["job", "source", "decide"]),
    ("restore", &["estimate", "site"]),
    ("site", &["facts", "decision", "decide"]),
];

/// What is pure wherever it stands, file or folder: it gets facts and the time, and gives effects.
const PURE_NAMES: [&str; 4] = ["facts", "job", "decision", "decide"];

/// What else is.
const PURE: [&str; 27] = [
    "backup/expiry/history_limit",
    "backup/kept_disks/blockers",
    "cluster/client/limit_algorithm",
    "deletion/gates",
    "deletion/plan",
    "drill/choose",
    "drill/evidence",
    "drill/outcome",
    "drill/run",
    "drill/timing",
    "kubectl/ids/file",
    "notify/matters",
    "notify/pace",
    "notify/pages/html",
    "notify/pages/state",
    "notify/status",
    "notify/text",
    "restore/archive",
    "restore/estimate",
    "restore/objects/diff",
    "restore/scheduler/order",
    "restore/source/selection",
    "site/awaiting_restore",
    "site/lost_namespace",
    "site/app/status",
    "site/watch/rows",
    "site/watch/table",
];

/// More files than one sees at a glance belong into folders.
const FILES_MOST: usize = 15;

/// What gives a file a way to the cluster, a runtime or a clock.
const IMPURE: [&str; 15] = [
    "kube::Client",
    "kube::client",
    "Client",
    "Api",
    "Context",
    "tokio",
    "async",
    "await",
    "futures",
    "SystemTime",
    "Utc",
    "now()",
    "ctx",
    "std::fs",
    "std::net",
];

struct Source {
    room: String,
    name: String,
    /// As in `use crate::…`.
    module: Vec<String>,
    path: PathBuf,
    /// Without comments and texts: line by line.
    code: Vec<String>,
    text: String,
}

fn level(room: &str) -> usize {
    ORDER
        .iter()
        .position(|rooms| rooms.contains(&room))
        .unwrap_or_else(|| panic!("src/{room} has no place in tests/structure.rs"))
}

fn src() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src")
}

fn files(folder: &Path, all: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files(&path, all);
        } else if path.extension().is_some_and(|e| e == "rs") {
            all.push(path);
        }
    }
}

/// Every file of every room.
fn sources() -> &'static [Source] {
    static SOURCES: LazyLock<Vec<Source>> = LazyLock::new(read);
    &SOURCES
}

fn read() -> Vec<Source> {
    let mut paths = vec![];
    files(&src(), &mut paths);
    paths.sort();
    paths
        .into_iter()
        .filter_map(|path| {
            let below = path.strip_prefix(src()).unwrap().to_owned();
            let module = below.with_extension("");
            let mut module: Vec<String> =
                module.iter().map(|p| p.to_str().unwrap().to_owned()).collect();
            module.pop_if(|last| last == "mod");
            let mut parts = below.iter().map(|p| p.to_str().unwrap().to_owned());
            let room = parts.next().unwrap();
            let name = parts.next_back()?;
            (room != "bin").then(|| {
                let text = fs::read_to_string(&path).unwrap();
                Source { room, name, module, code: code_of(&text), path, text }
            })
        })
        .collect()
}

/// The code of a file up to its tests, each line without comment and without what is in quotes.
fn code_of(text: &str) -> Vec<String> {
    text.split("#[cfg(test)]\nmod tests {")
        .next()
        .unwrap()
        .lines()
        .map(|line| {
            let line = without_texts(line);
            line.split("//").next().unwrap().to_owned()
        })
        .collect()
}

fn without_texts(line: &str) -> String {
    let mut quoted = false;
    let mut before = ' ';
    let mut left = String::new();
    for c in line.chars() {
        if c == '"' && before != '\\' && before != '\'' {
            quoted = !quoted;
        } else if !quoted {
            left.push(c);
        }
        before = c;
    }
    left
}

/// Whether `word` stands in `line` by itself.
fn has_word(line: &str, word: &str) -> bool {
    let part = |c: char| c.is_alphanumeric() || c == '_';
    line.match_indices(word).any(|(at, _)| {
        let ends_in_word = word.ends_with(part);
        !(line[..at].ends_with(part) || ends_in_word && line[at + word.len()..].starts_with(part))
    })
}

fn is_test(source: &Source) -> bool {
    let of_tests = ["fixtures.rs", "world.rs", "tests.rs"];
    source.name.ends_with("_tests.rs") || of_tests.contains(&source.name.as_str())
}

/// The paths in a `use`, `{a, b::{c, d}}` written out.
fn written_out(tree: &str) -> Vec<String> {
    let Some((before, list)) = tree.split_once('{') else { return vec![tree.trim().to_owned()] };
    let list = list.trim_end().strip_suffix('}').unwrap_or(list);
    let (mut depth, mut items) = (0, vec![String::new()]);
    for c in list.chars() {
        depth += i32::from(c == '{') - i32::from(c == '}');
        match c {
            ',' if depth == 0 => items.push(String::new()),
            c => items.last_mut().unwrap().push(c),
        }
    }
    let paths = items.iter().filter(|item| !item.trim().is_empty()).flat_map(|i| written_out(i));
    paths.map(|path| format!("{}{path}", before.trim())).collect()
}

/// Every path that a file names which can lead to another file: those of its `use`s, and those that
/// begin with `crate`, `super` or `self` elsewhere.
fn paths(source: &Source) -> Vec<String> {
    let (mut all, mut rest) = (vec![], String::new());
    let code = source.code.join("\n");
    // A visibility is no import.
    let mut parts = code.split("(in ");
    let first = parts.next().unwrap_or_default().to_owned();
    let code =
        parts.fold(first, |code, part| code + "(" + part.split_once(')').map_or("", |p| p.1));
    for statement in code.split_inclusive(';') {
        let line_start = |at: usize| statement[..at].ends_with('\n') || statement[..at].is_empty();
        let is_use = |(at, _): &(usize, &str)| {
            let line = statement[..*at].rfind('\n').map_or(0, |end| end + 1);
            line_start(line) && ["", "pub "].contains(&statement[line..*at].trim_start())
                || statement[line..*at].starts_with("pub(")
        };
        match statement.match_indices("use ").find(is_use) {
            Some((at, _)) => {
                all.extend(written_out(statement[at + 4..].trim_end_matches(';')));
                rest.push_str(&statement[..at]);
            }
            None => rest.push_str(statement),
        }
    }
    let part = |c: char| c.is_alphanumeric() || c == '_' || c == ':';
    let words = rest.split(|c| !part(c)).filter(|word| {
        ["crate::", "super::", "self::"].iter().any(|start| word.starts_with(start))
    });
    all.extend(words.map(str::to_owned));
    all
}

/// The files that a file imports, by their modules.
fn imports(source: &Source, modules: &BTreeSet<Vec<String>>) -> BTreeSet<Vec<String>> {
    let mut found = BTreeSet::new();
    for path in paths(source) {
        let mut at = source.module.clone();
        let mut is_ours = false;
        for (index, part) in path.split("::").map(str::trim).enumerate() {
            let part = part.split(" as ").next().unwrap();
            match part {
                "crate" if index == 0 => at.clear(),
                "self" => {}
                "super" => drop(at.pop()),
                part => {
                    at.push(part.to_owned());
                    if !modules.contains(&at) {
                        at.pop();
                        break;
                    }
                }
            }
            is_ours = true;
        }
        if is_ours && at != source.module && !at.is_empty() {
            found.insert(at);
        }
    }
    found
}

type Graph = BTreeMap<Vec<String>, BTreeSet<Vec<String>>>;

/// What a file imports, directly or by way of others.
fn reached<'a>(graph: &'a Graph, from: &'a Vec<String>) -> BTreeSet<&'a Vec<String>> {
    let (mut seen, mut next) = (BTreeSet::new(), vec![from]);
    while let Some(module) = next.pop() {
        next.extend(graph[module].iter().filter(|imported| seen.insert(*imported)));
    }
    seen
}

/// Every file that is no test, with those that it imports.
fn graph() -> Graph {
    let sources: Vec<&Source> = sources().iter().filter(|s| !is_test(s)).collect();
    let modules = sources.iter().map(|source| source.module.clone()).collect();
    sources.iter().map(|source| (source.module.clone(), imports(source, &modules))).collect()
}

#[test]
fn imports_point_upwards_only_and_rooms_do_not_know_each_other() {
    let (mut bad, mut seen) = (vec![], 0);
    for (module, imported) in graph() {
        for imported in imported {
            seen += 1;
            if imported[0] != module[0] && level(&imported[0]) >= level(&module[0]) {
                bad.push(format!("{} imports {}", module.join("/"), imported.join("/")));
            }
            for (_, order) in WITHIN.iter().filter(|(room, _)| *room == module[0]) {
                let place = |of: &[String]| {
                    order.iter().position(|name| of.get(1) == Some(&name.to_string()))
                };
                if imported[0] == module[0]
                    && let (Some(own), Some(other)) = (place(&module), place(&imported))
                    && other > own
                {
                    bad.push(format!("{} imports {}", module.join("/"), imported.join("/")));
                }
            }
        }
    }
    assert!(seen > 600, "the imports were not found: {seen}");
    assert_eq!(bad, [""; 0]);
}

/// Files that import each other, directly or by way of others, cannot be read or moved alone.
#[test]
fn no_files_import_each_other_in_a_circle() {
    let graph = graph();
    let all: BTreeMap<_, _> =
        graph.keys().map(|module| (module, reached(&graph, module))).collect();
    let circles: Vec<String> = graph
        .iter()
        .flat_map(|(module, imports)| imports.iter().map(move |imported| (module, imported)))
        .filter(|(module, imported)| all[imported].contains(module))
        .map(|(module, imported)| format!("{} imports {}", module.join("/"), imported.join("/")))
        .collect();
    assert_eq!(circles, [""; 0]);
}

#[test]
fn no_folder_has_more_files_than_one_sees_at_a_glance() {
    let mut folders: BTreeMap<PathBuf, usize> = BTreeMap::new();
    for source in sources() {
        *folders.entry(source.path.parent().unwrap().to_owned()).or_default() += 1;
    }
    folders.retain(|_, files| *files > FILES_MOST);
    assert_eq!(folders, BTreeMap::new());
}

#[test]
fn what_decides_knows_no_client_no_runtime_and_no_clock() {
    let mut bad = vec![];
    let mut seen = 0;
    for source in sources() {
        let module = source.module.join("/");
        let is_pure = |pure: &str| module == pure || module.starts_with(&format!("{pure}/"));
        let named = source.module.iter().any(|part| PURE_NAMES.contains(&part.as_str()));
        if is_test(source) || !named && !PURE.into_iter().any(is_pure) {
            continue;
        }
        seen += 1;
        for (i, line) in source.code.iter().enumerate() {
            for word in IMPURE.iter().filter(|word| has_word(line, word)) {
                bad.push(format!("{}:{} names {word}", source.path.display(), i + 1));
            }
        }
    }
    assert!(seen >= 60, "the pure files were not found: {seen}");
    assert_eq!(bad, [""; 0]);
}

#[test]
fn the_guard_and_the_kinds_do_no_io() {
    let mut bad = vec![];
    let io = [
        "Client",
        "Api",
        "tokio",
        "async",
        "await",
        "SystemTime",
        "Instant",
        "Utc::now",
        "std::fs",
        "std::net",
    ];
    for source in sources().iter().filter(|s| ["guard", "api"].contains(&s.room.as_str())) {
        if is_test(source) {
            continue;
        }
        for (i, line) in source.code.iter().enumerate() {
            for word in io.iter().filter(|word| has_word(line, word)) {
                bad.push(format!("{}:{} names {word}", source.path.display(), i + 1));
            }
        }
    }
    assert_eq!(bad, [""; 0]);
}

/// DELETE of tenants' objects is sent from one file alone; and dry runs, which the guard is probed with.
#[test]
fn only_one_file_deletes() {
    let mut who = vec![];
    for source in sources().iter().filter(|s| !is_test(s) && s.room != "sandbox") {
        let code = source.code.join("\n");
        let deletes = [".delete(", "delete_collection(", "delete_if_unchanged(", "Request::delete"];
        if deletes.iter().any(|word| code.contains(word)) {
            let path = source.path.strip_prefix(src()).unwrap();
            who.push(path.to_str().unwrap().to_owned());
        }
    }
    // Probes are dry runs; `write` has the function; the store deletes what it could not finish.
    who.retain(|path| !path.starts_with("store/"));
    // `kubectl` deletes the draft that it has just created.
    // Of the cluster's objects `expiry` deletes Backups alone, and `drill` scratch namespaces and the
    // Restores of drills.
    let expected = [
        "backup/expiry/act.rs",
        "cluster/client/write.rs",
        "cluster/runtime/guard.rs",
        "deletion/act.rs",
        "drill/act.rs",
        "kubectl/draft.rs",
    ];
    assert_eq!(who, expected);
}

#[test]
fn every_room_says_what_it_is_for_and_what_it_must_not_do() {
    let mut seen = 0;
    for entry in fs::read_dir(src()).unwrap() {
        let folder = entry.unwrap().path();
        let name = folder.file_name().unwrap().to_str().unwrap().to_owned();
        if !folder.is_dir() || name == "bin" {
            continue;
        }
        seen += 1;
        level(&name);
        let text = fs::read_to_string(folder.join("mod.rs")).expect("a room has a mod.rs");
        let comment: Vec<&str> = text.lines().map_while(|line| line.strip_prefix("//!")).collect();
        let comment = comment.join(" ");
        let words = comment.split_whitespace().count();
        assert!(words >= 12, "src/{name}/mod.rs does not say its role: {comment:?}");
        let one_line = comment.split_whitespace().collect::<Vec<_>>().join(" ");
        let limits =
            ["must not", "must never", "must have no"].iter().any(|m| one_line.contains(m));
        assert!(limits, "src/{name}/mod.rs does not say what it must not do: {comment:?}");
    }
    let rooms: usize = ORDER.iter().map(|rooms| rooms.len()).sum();
    assert_eq!(seen, rooms);
}

#[test]
fn every_file_says_what_it_has() {
    for source in sources().iter().filter(|s| !is_test(s)) {
        assert!(source.text.starts_with("//!"), "{} has no comment", source.path.display());
    }
}

/// The rooms that write the conditions of each kind, and where else their reasons are named.
const SAY: [(&str, &[&str]); 8] = [
    ("Site", &["site", "backup", "restore"]),
    ("App", &["site"]),
    ("DeletionRequest", &["deletion"]),
    ("DeletionPolicy", &["deletion"]),
    ("Backup", &["backup", "drill", "api"]),
    ("Restore", &["restore"]),
    ("RestoreDrill", &["drill"]),
    ("Notifier", &["notify"]),
];

#[test]
fn every_reason_in_the_reference_is_given_by_a_room_that_writes_the_condition() {
    let mut unsaid = vec![];
    for (kind, conditions) in reprieve::api::CONDITIONS {
        let (_, rooms) = SAY.iter().find(|(of, _)| of == kind).expect("who writes it");
        let reasons: BTreeSet<&str> =
            conditions.iter().flat_map(|(_, all)| *all).map(|reason| reason.as_str()).collect();
        let of_rooms = |source: &&Source| rooms.contains(&&*source.room) && !is_test(source);
        for reason in reasons {
            let word = format!("Reason::{reason}");
            let says = |source: &Source| source.code.iter().any(|line| has_word(line, &word));
            if !sources().iter().filter(of_rooms).any(says) {
                unsaid.push(format!("{kind}: {reason}"));
            }
        }
    }
    assert_eq!(unsaid, Vec::<String>::new());
}
