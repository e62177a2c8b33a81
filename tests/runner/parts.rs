//! The parts, and the tests that the runner must know by name.
//!
//! A long test names its part in `#[ignore = "cargo test-all PART"]`. Tests that are not ignored form the
//! part `standard`. A test that is ignored for another reason never runs here.

pub const STANDARD: &str = "standard";
pub const RECOVERY: &str = "recovery";

#[derive(Clone, Copy, Debug)]
pub struct Part {
    pub name: &'static str,
    /// An estimate for a test that has not passed on this machine yet, including what it builds first.
    pub seconds: u64,
}

impl Part {
    pub fn is_standard(self) -> bool {
        self.name == STANDARD
    }

    /// The time after which a test counts as hung.
    pub fn limit(self) -> u64 {
        (4 * self.seconds).max(1800)
    }
}

pub const PARTS: [Part; 20] = [
    Part { name: STANDARD, seconds: 90 },
    Part { name: "tools", seconds: 60 },
    Part { name: "operations", seconds: 150 },
    Part { name: "node", seconds: 240 },
    Part { name: "workflows", seconds: 150 },
    Part { name: "integrations", seconds: 400 },
    Part { name: "deletion", seconds: 400 },
    Part { name: "restore", seconds: 500 },
    Part { name: "crashes", seconds: 500 },
    Part { name: "faults", seconds: 500 },
    Part { name: "model", seconds: 300 },
    Part { name: "snapshots", seconds: 300 },
    Part { name: "data", seconds: 300 },
    Part { name: "volumes", seconds: 400 },
    Part { name: "controllers", seconds: 600 },
    Part { name: "node-crashes", seconds: 600 },
    Part { name: "upgrades", seconds: 1000 },
    Part { name: "packaging", seconds: 3600 },
    Part { name: "kubernetes-1.33", seconds: 300 },
    Part { name: "kubernetes-1.35", seconds: 1500 },
];

pub fn find(name: &str) -> Option<Part> {
    PARTS.into_iter().find(|part| part.name == name)
}

/// The tests of `cargo test-all recovery`. Together, they reach every path of recovery.
pub const RECOVERY_PATHS: [&str; 8] = [
    // The whole store, and a replacement after GitOps.
    "real_node::first_pages::the_readme_protects_files_disks_and_a_cluster_that_is_deployed_again",
    // A lost Site, a rollback, a restore from the recycle bin, and an undo of deletions.
    "real_node::seeded::fleet::fixed_sequences_return_the_right_bytes",
    // A new PVC.
    "real_node::data::sources::a_running_site_gets_its_data_back_from_the_store",
    // Missing objects, and a revert.
    "everyday::repair::previews_and_reverts_without_surprises",
    // An undo of a period's changes.
    "everyday::undo::changes::overwritten_objects_come_back_and_the_undo_can_be_reversed",
    // An undo by ID.
    "everyday::undo::entries::an_entry_is_undone_without_later_work_and_the_undo_can_be_undone",
    // An App.
    "deletion::apps::deleting_an_app_leaves_the_rest_of_the_site",
    // A drill.
    "restore::drill::drills_verify_backups_without_side_effects",
];

/// The exceptions to the rule that exactly the tests in `real_node` run one real node at a time.
const REAL_NODES: [(&str, usize); 4] = [
    ("real_node::tickets::moves::a_tenant_moves_with_its_files_and_runs_only_once", 2),
    ("demo::demo_passes_its_checks_and_cleans_up", 1),
    ("demo::demo_with_data_recovers_every_row_from_the_store", 1),
    ("real_node::clusters::a_rehearsal_gets_clones_and_a_new_cluster_gets_the_retained_volume", 2),
];

pub fn real_nodes(test: &str) -> usize {
    let exception = REAL_NODES.into_iter().find(|(name, _)| *name == test);
    exception.map_or(usize::from(test.starts_with("real_node::")), |(_, count)| count)
}

/// Whether a test needs root's permissions for files. The demos do not, so they run as their users run them.
pub fn needs_root(test: &str) -> bool {
    ["real_node::", "movers::", "image::"].iter().any(|prefix| test.starts_with(prefix))
}

/// These must exist, so that a renamed test does not leave a list unnoticed.
pub fn named_tests() -> Vec<&'static str> {
    RECOVERY_PATHS.into_iter().chain(REAL_NODES.map(|(name, _)| name)).collect()
}
