//! Enforces the architecture that `src/lib.rs` describes: the import order, the purity of
//! decisions, and which files may delete objects.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// The top-level modules. Each may import the earlier ones. Modules on one line may not import each
/// other.
const ORDER: [&[&str]; 15] = [
    &["kinds"],
    &["guard"],
    &["cluster"],
    &["hold", "hooks", "alerts"],
    &["store"],
    &["snapshots"],
    &["data"],
    &["fleet"],
    &["recycle_bin", "breaker", "adoption"],
    &["journal", "legal_hold"],
    &["site", "deletion", "backup", "restore", "drill", "check"],
    &["diagnosis", "notify"],
    &["cli"],
    &["kubectl"],
    &["sandbox"],
];

/// The order of submodules within a module. None may import a later one.
const WITHIN: [(&str, &[&str]); 8] = [
    ("cluster", &["client", "objects", "runtime"]),
    ("deletion", &["facts", "plan", "gates", "decide", "act"]),
    ("deletion", &["facts", "ledger", "observe"]),
    ("deletion", &["gates", "observe"]),
    ("restore", &["job", "archive", "objects", "site", "plan", "run", "scheduler"]),
    ("restore", &["job", "source", "decide"]),
    ("restore", &["estimate", "site"]),
    ("site", &["facts", "decision", "decide"]),
];

/// Files and directories with these names are pure: they take facts and the time, and return
/// effects.
const PURE_NAMES: [&str; 4] = ["facts", "job", "decision", "decide"];

/// Other pure modules.
const PURE: &[&str] = &[
    "adoption/candidate",
    "adoption/contacts",
    "adoption/plan",
    "adoption/shadow",
    "alerts/matchers",
    "backup/claim",
    "backup/data/plan",
    "backup/expiry/history_limit",
    "backup/loss/data",
    "backup/loss/entries",
    "backup/loss/routine",
    "backup/snapshots/plan",
    "breaker/hit",
    "cli/history/rows",
    "cluster/client/limit_algorithm",
    "cluster/objects/activity",
    "cluster/objects/defaults",
    "cluster/objects/disks/class",
    "cluster/objects/disks/data",
    "cluster/objects/disks/volume",
    "cluster/objects/ended_backup",
    "cluster/objects/gaps",
    "cluster/objects/holder",
    "cluster/objects/legal_holds",
    "cluster/objects/owners",
    "cluster/objects/third_party",
    "data/gateway/request",
    "data/queue/order",
    "backup/turn",
    "data/supply",
    "data/ticket",
    "deletion/gates",
    "deletion/plan",
    "drill/choose",
    "drill/evidence",
    "drill/outcome",
    "drill/run",
    "drill/timing",
    "fleet/rows",
    "fleet/table",
    "hold/gate",
    "hold/marks",
    "hold/operated/described",
    "hold/provenance",
    "hold/workload",
    "hooks/dump",
    "journal/details",
    "journal/leaves",
    "journal/reversals",
    "journal/series",
    "journal/timeline",
    "kubectl/ids/file",
    "notify/pages/html",
    "notify/pages/state",
    "notify/rate_limiter",
    "notify/status",
    "notify/text",
    "notify/topics",
    "recycle_bin/release/blockers",
    "restore/action",
    "restore/archive",
    "restore/consent",
    "restore/dry_run/report",
    "restore/dry_run/sites",
    "restore/dry_run/tally",
    "diagnosis/health/accidents",
    "diagnosis/health/damage",
    "diagnosis/health/history",
    "diagnosis/health/suspects",
    "restore/serving/links",
    "restore/serving/memory",
    "restore/serving/path",
    "restore/serving/start",
    "restore/serving/summary",
    "diagnosis/timeline/refusals",
    "restore/ending",
    "restore/estimate",
    "restore/gate/harm",
    "restore/plan/together",
    "restore/plan/value",
    "restore/plan/wording",
    "restore/rollback/proposal",
    "diagnosis/timeline/proposal",
    "restore/objects/diff",
    "restore/removal",
    "restore/rollback/outcome",
    "restore/rollback/plan",
    "restore/rollback/replace",
    "restore/rollback/rivals",
    "restore/rollback/stop",
    "restore/rollback/stranded",
    "restore/rollback/units",
    "restore/scheduler/order",
    "restore/site/create/policy",
    "restore/source/selection",
    "restore/undo/replayed",
    "restore/undo/request",
    "restore/undo/changes/reverse",
    "restore/undo/changes/cause",
    "restore/undo/changes/third_value",
    "diagnosis/timeline/describe",
    "restore/undo/databases",
    "restore/undo/failures",
    "restore/undo/notices",
    "restore/verdict",
    "restore/volume/claim",
    "restore/volume/wording",
    "site/app/status",
    "site/awaiting_restore",
    "site/lost_namespace",
    "site/retiring",
    "snapshots/objects",
    "store/catalogue/tiers",
    "store/documents/earlier_owners",
    "store/expiry/archives",
    "store/expiry/owner",
];

/// Tokens that give access to the cluster, a runtime or a clock.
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
    component: String,
    name: String,
    /// The path after `crate::`.
    module: Vec<String>,
    path: PathBuf,
    /// The lines of code, without comments and string literals.
    code: Vec<String>,
    text: String,
}

fn level(component: &str) -> usize {
    ORDER
        .iter()
        .position(|components| components.contains(&component))
        .unwrap_or_else(|| panic!("add src/{component} to ORDER in tests/structure.rs"))
}

fn src() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src")
}

fn files(directory: &Path, all: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files(&path, all);
        } else if path.extension().is_some_and(|e| e == "rs") {
            all.push(path);
        }
    }
}

/// Every source file of the library's modules.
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
            let component = parts.next().unwrap();
            let name = parts.next_back()?;
            (component != "bin").then(|| {
                let text = fs::read_to_string(&path).unwrap();
                Source { component, name, module, code: code_of(&text), path, text }
            })
        })
        .collect()
}

/// Returns a file's lines before its tests, without comments and string literals.
fn code_of(text: &str) -> Vec<String> {
    text.split("#[cfg(test)]\nmod tests {")
        .next()
        .unwrap()
        .lines()
        .map(|line| {
            let line = without_strings(line);
            line.split("//").next().unwrap().to_owned()
        })
        .collect()
}

fn without_strings(line: &str) -> String {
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

/// Whether `line` contains `word` as a whole token.
fn has_word(line: &str, word: &str) -> bool {
    let part = |c: char| c.is_alphanumeric() || c == '_';
    line.match_indices(word).any(|(at, _)| {
        let ends_in_word = word.ends_with(part);
        !(line[..at].ends_with(part) || ends_in_word && line[at + word.len()..].starts_with(part))
    })
}

fn is_test(source: &Source) -> bool {
    source.name.ends_with("_tests.rs")
        || source.module.iter().any(|part| part == "tests" || part == "fixtures")
}

/// Expands a `use` tree such as `{a, b::{c, d}}` into paths.
fn expand_use_tree(tree: &str) -> Vec<String> {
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
    let paths =
        items.iter().filter(|item| !item.trim().is_empty()).flat_map(|i| expand_use_tree(i));
    paths.map(|path| format!("{}{path}", before.trim())).collect()
}

/// Returns the paths that can refer to another file: those in `use` statements, and any that start
/// with `crate`, `super` or `self`.
fn paths(source: &Source) -> Vec<String> {
    let (mut all, mut rest) = (vec![], String::new());
    let code = source.code.join("\n");
    // Skip visibility modifiers such as `pub(in crate::cli)`.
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
                all.extend(expand_use_tree(statement[at + 4..].trim_end_matches(';')));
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

/// Returns the modules that a file imports.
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

/// Returns the direct and indirect imports of a module.
fn transitive_imports<'a>(graph: &'a Graph, from: &'a Vec<String>) -> BTreeSet<&'a Vec<String>> {
    let (mut seen, mut next) = (BTreeSet::new(), vec![from]);
    while let Some(module) = next.pop() {
        next.extend(graph[module].iter().filter(|imported| seen.insert(*imported)));
    }
    seen
}

/// Maps each non-test module to its imports.
fn graph() -> Graph {
    let sources: Vec<&Source> = sources().iter().filter(|s| !is_test(s)).collect();
    let modules = sources.iter().map(|source| source.module.clone()).collect();
    sources.iter().map(|source| (source.module.clone(), imports(source, &modules))).collect()
}

#[test]
fn imports_follow_the_module_order() {
    let (mut violations, mut seen) = (vec![], 0);
    for (module, imported) in graph() {
        for imported in imported {
            seen += 1;
            if imported[0] != module[0] && level(&imported[0]) >= level(&module[0]) {
                violations.push(format!("{} imports {}", module.join("/"), imported.join("/")));
            }
            for (_, order) in WITHIN.iter().filter(|(component, _)| *component == module[0]) {
                let position = |of: &[String]| {
                    order.iter().position(|name| of.get(1) == Some(&name.to_string()))
                };
                if imported[0] == module[0]
                    && let (Some(own), Some(other)) = (position(&module), position(&imported))
                    && other > own
                {
                    violations.push(format!("{} imports {}", module.join("/"), imported.join("/")));
                }
            }
        }
    }
    // A type has one name inside the crate.
    let mut users = graph();
    users.retain(|module, all| module[0] != "api" && all.iter().any(|it| it[0] == "api"));
    assert_eq!(users, Graph::new());
    assert!(seen > 600, "found only {seen} imports; the parser may be broken");
    assert_eq!(violations, [""; 0]);
}

/// Files in an import cycle cannot be read or moved separately.
#[test]
fn there_are_no_import_cycles() {
    let graph = graph();
    let all: BTreeMap<_, _> =
        graph.keys().map(|module| (module, transitive_imports(&graph, module))).collect();
    let cycles: Vec<String> = graph
        .iter()
        .flat_map(|(module, imports)| imports.iter().map(move |imported| (module, imported)))
        .filter(|(module, imported)| all[imported].contains(module))
        .map(|(module, imported)| format!("{} imports {}", module.join("/"), imported.join("/")))
        .collect();
    assert_eq!(cycles, [""; 0]);
}

#[test]
fn pure_modules_use_no_client_runtime_or_clock() {
    let mut violations = vec![];
    let mut seen = 0;
    for source in sources() {
        let module = source.module.join("/");
        let is_pure = |pure: &str| module == pure || module.starts_with(&format!("{pure}/"));
        let named = source.module.iter().any(|part| PURE_NAMES.contains(&part.as_str()));
        if is_test(source) || !named && !PURE.iter().copied().any(is_pure) {
            continue;
        }
        seen += 1;
        for (i, line) in source.code.iter().enumerate() {
            for word in IMPURE.iter().filter(|word| has_word(line, word)) {
                violations.push(format!("{}:{} uses {word}", source.path.display(), i + 1));
            }
        }
    }
    assert!(seen >= 60, "found only {seen} pure files; the lists may be out of date");
    assert_eq!(violations, [""; 0]);
}

#[test]
fn the_guard_and_the_api_do_no_io() {
    let mut violations = vec![];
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
    for source in sources().iter().filter(|s| ["guard", "kinds"].contains(&s.component.as_str())) {
        if is_test(source) {
            continue;
        }
        for (i, line) in source.code.iter().enumerate() {
            for word in io.iter().filter(|word| has_word(line, word)) {
                violations.push(format!("{}:{} uses {word}", source.path.display(), i + 1));
            }
        }
    }
    assert_eq!(violations, [""; 0]);
}

const DELETES: [&str; 9] = [
    ".delete(",
    "delete_in_site(",
    "delete_as_site(",
    "delete_collection(",
    "delete_if_unchanged(",
    "orphan_if_unchanged(",
    "Request::delete",
    "untyped::delete(",
    "Method::DELETE",
];

/// Only `deletion/act.rs` deletes tenants' objects, apart from the PVCs that a rollback replaces and
/// the additions that an undo removes, and the Pods that either replaces. The other files here delete Reprieve's own.
#[test]
fn only_known_files_delete_objects() {
    let mut deleters = vec![];
    for source in sources().iter().filter(|s| !is_test(s) && s.component != "sandbox") {
        let code = source.code.join("\n");
        if DELETES.iter().any(|word| code.contains(word)) {
            let path = source.path.strip_prefix(src()).unwrap();
            deleters.push(path.to_str().unwrap().to_owned());
        }
    }
    // The store deletes files, not Kubernetes objects.
    deleters.retain(|path| !path.starts_with("store/"));
    // `expiry` deletes Backups. `write` defines the function. The guard's probes are dry runs.
    // `drill` deletes its scratch namespaces and Restores. The plugin deletes its own draft,
    // dry run or unconfirmed rollback. `snapshots` and `data` delete what the operator has created for them,
    // and `hooks` the Secret of a dump. The gateway only answers a DELETE. `check` deletes its scratch Sites
    // and their content.
    let expected = [
        "backup/expiry/act.rs",
        "backup/snapshots/mod.rs",
        "backup/snapshots/retake.rs",
        "check/cleanup.rs",
        "check/run.rs",
        "cluster/client/impersonate.rs",
        "cluster/client/write.rs",
        "cluster/objects/untyped.rs",
        "cluster/runtime/guard.rs",
        "data/cleanup.rs",
        "data/disposal.rs",
        "data/gateway/mod.rs",
        "deletion/act.rs",
        "deletion/unmanage.rs",
        "drill/act.rs",
        "hold/fence/act.rs",
        "hooks/act.rs",
        "kubectl/draft.rs",
        "kubectl/dry_run.rs",
        "kubectl/rollback.rs",
        "restore/rollback/act.rs",
        "restore/run/remove.rs",
        "restore/site/added.rs",
        "restore/site/restart/stuck.rs",
        "snapshots/cleanup.rs",
    ];
    assert_eq!(deleters, expected);
}

/// Returns the product's files that have a statement which `matches`. Statements keep their string literals, and have
/// neither comments nor spaces.
fn files_with(matches: impl Fn(&str) -> bool) -> Vec<String> {
    let has_match = |source: &&Source| {
        let lines = source.text.lines().take(source.code.len()).map(str::trim);
        let code: String = lines.filter(|line| !line.starts_with("//")).collect();
        code.replace(' ', "").split(';').any(&matches)
    };
    let product = sources().iter().filter(|s| !is_test(s) && s.component != "sandbox");
    product.filter(has_match).map(|source| source.module.join("/")).collect()
}

/// The exceptions remove only what never became part of a backup.
#[test]
fn only_a_removal_deletes_a_backup_or_a_part_of_one() {
    let any = |words: &[&str]| {
        let mut all = files_with(|code| words.iter().any(|word| code.contains(word)));
        all.retain(|it| !it.starts_with("store/"));
        all
    };
    let act = "backup/expiry/act";
    assert_eq!(any(&["Removal(", "(Removal)"]), ["backup/expiry/decide"]);
    assert_eq!(
        any(&["pubstructRemoval(Target)"]),
        ["backup/expiry/decide"],
        "its field must be private"
    );
    assert_eq!(
        any(&[
            ".delete_marked_archive(",
            ".mark_expired(",
            ".delete_bin_file(",
            ".delete_generation(",
            "lifetime::expire("
        ]),
        [act]
    );
    assert_eq!(any(&[".delete_archive("]), ["backup/draft", act]);
    assert_eq!(any(&["delete_from_storage("]), [act, "snapshots/cleanup"]);
    assert_eq!(any(&["delete_without_event("]), ["backup/snapshots/base", "snapshots/cleanup"]);
    assert_eq!(any(&[".delete_if_exists(", ".delete_stream("]), [""; 0]);
}

/// Expiry and erasure only count and delete the files.
#[test]
fn the_journal_has_one_reader() {
    let mut listers = files_with(|code| code.contains(".bin_files("));
    listers.retain(|it| !it.starts_with("store/"));
    assert_eq!(listers, ["backup/erasure", "backup/expiry/observe", "journal/read"]);
}

/// A `VolumeToken` contains the change to a volume, so no other file may build such a change.
#[test]
fn only_the_gate_gives_up_a_volume() {
    let any = |words: &[&str]| files_with(|code| words.iter().any(|word| code.contains(word)));
    let sets_policy = |code: &str| {
        let writes =
            ["ReclaimPolicy\":", "ReclaimPolicy\"]=", "volume_reclaim_policy", "reclaim_field()]="];
        // `=` continues a comparison, and `spec[` copies the field into a summary.
        let harmless = ["RETAIN", "json!(RETAIN)", "=", "spec["];
        let mut values = writes.iter().flat_map(|write| code.split(write).skip(1));
        values.any(|value| !harmless.iter().any(|start| value.starts_with(start)))
    };
    assert_eq!(files_with(sets_policy), ["hold/gate"]);
    assert_eq!(any(&["VolumeToken{"]), ["hold/gate"]);

    // `hold/workload` reverts workloads, and `hold/marks` custom resources. `hold_record` writes nothing.
    let removals = [
        "holders.retain(",
        "holders.clear(",
        "holders.remove(",
        "holders.pop(",
        "record.holders=",
        "Edit::new(",
    ];
    let (mut removers, with_records) = (any(&removals), any(&["OriginalState", "original_state"]));
    removers.retain(|it| with_records.contains(it));
    assert_eq!(removers, ["hold/gate", "hold/marks", "hold/workload"]);
    assert_eq!(
        any(&[".without(record", "LABEL_KEPT):null", "LABEL_KEPT]=Value::Null"]),
        ["hold/gate", "hold/workload"]
    );
    assert_eq!(any(&["ANNOTATION_FORMER):null", "ANNOTATION_FORMER]="]), ["hold/workload"]);
    let reverts = files_with(|code| {
        code.contains(".revert(") && !code.contains(".await") && !code.contains("--revert")
    });
    assert_eq!(reverts, ["cluster/objects/hold_record", "hold/marks", "hold/workload"]);

    // `data/cleanup` passes its PVCs to `data/disposal`, and a drill asks it before it deletes a namespace.
    let mut deleters = any(&DELETES);
    let with_claims = any(&["PersistentVolumeClaim", "persistentvolumeclaims"]);
    deleters.retain(|it| with_claims.contains(it) && it != "deletion/act");
    // This file only reads PVCs, to see whether one still waits for a snapshot.
    deleters.retain(|it| it != "snapshots/cleanup");
    assert_eq!(deleters, ["data/cleanup", "data/disposal", "restore/rollback/act"]);
    assert_eq!(any(&["token.target()"]), ["data/disposal", "restore/rollback/act"]);
    assert_eq!(
        any(&["disposal::delete_claim(", "disposal::prepare_namespace("]),
        ["data/cleanup", "drill/act"]
    );
}

/// The harness hides what a passing test prints, so `.ci/run` would not see such a skip.
#[test]
fn tests_report_skips_through_one_function() {
    let tests = src().with_file_name("tests");
    let mut paths = vec![];
    files(&tests, &mut paths);
    paths.sort();
    paths.retain(|path| {
        let text = fs::read_to_string(path).unwrap().replace("_skipped(", "");
        ["skipped(", "\"SKIPPED", "println!(\"skipped"].iter().any(|word| text.contains(word))
    });

    // The others report optional steps and automatic checks, or pass the reports on.
    let names: Vec<_> = paths.iter().map(|it| it.strip_prefix(&tests).unwrap()).collect();
    let expected = [
        "e2e/support/checks/mod.rs",
        "e2e/support/user/mod.rs",
        "runner/execute.rs",
        "structure.rs",
        "tools/prerequisites.rs",
    ];
    assert_eq!(names, expected.map(Path::new));
}

/// A renamed file must not drop out of these checks unnoticed.
#[test]
fn the_listed_modules_exist() {
    let within =
        WITHIN.iter().flat_map(|(parent, all)| all.iter().map(move |m| format!("{parent}/{m}")));
    let listed = ORDER.into_iter().flatten().chain(PURE).map(|module| (*module).to_owned());
    for module in listed.chain(within) {
        assert!(sources().iter().any(|source| source.module.join("/") == module), "{module}");
    }
}

#[test]
fn every_file_has_a_module_comment() {
    for source in sources().iter().filter(|s| !is_test(s)) {
        assert!(source.text.starts_with("//!"), "{} has no module comment", source.path.display());
    }
}

/// The modules that set the conditions of each kind.
const WRITERS: [(&str, &[&str]); 8] = [
    ("Site", &["site", "backup", "restore", "legal_hold", "adoption", "deletion"]),
    ("App", &["site"]),
    ("DeletionRequest", &["deletion"]),
    ("DeletionPolicy", &["deletion", "site", "breaker", "adoption"]),
    ("Backup", &["backup", "drill", "kinds"]),
    ("Restore", &["restore"]),
    ("RestoreDrill", &["drill"]),
    ("Notifier", &["notify"]),
];

#[test]
fn every_documented_reason_is_used_by_its_controller() {
    let mut unused = vec![];
    for (kind, conditions) in reprieve::kinds::CONDITIONS {
        let (_, components) =
            WRITERS.iter().find(|(of, _)| of == kind).expect("every kind is listed");
        let reasons: BTreeSet<&str> =
            conditions.iter().flat_map(|(_, all)| *all).map(|reason| reason.as_str()).collect();
        // The driver of all controllers writes one condition.
        let is_writer = |source: &&Source| {
            (components.contains(&&*source.component)
                || source.path.ends_with("error_condition.rs"))
                && !is_test(source)
        };
        for reason in reasons {
            let word = format!("Reason::{reason}");
            let uses = |source: &Source| source.code.iter().any(|line| has_word(line, &word));
            if !sources().iter().filter(is_writer).any(uses) {
                unused.push(format!("{kind}: {reason}"));
            }
        }
    }
    assert_eq!(unused, Vec::<String>::new());
}
