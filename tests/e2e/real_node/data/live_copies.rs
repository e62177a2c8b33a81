//! A live copy is verified by a recovery only if nothing was written while it was read.

use serde_json::json;

use super::WITH_DATA;
use crate::real_node::stage::Stage;
use crate::real_node::tenant::{create_files, in_files};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn a_copy_that_was_written_to_returns_with_a_request_to_check_it() {
    let Some(stage) = Stage::start(None, &WITH_DATA).await else { return };
    stage.admin.kubectl("delete volumesnapshotclass standard").expect_ok();
    stage.create_site("acme", &json!({"data": {"store": true, "withoutSnapshot": "Live"}}));
    create_files(&stage, "acme", "standard", "quiet");
    stage.back_up("acme", "quiet");

    let writer = "echo busy > /files/text; (while :; do date > /files/log; sleep 0.05; done) >/dev/null 2>&1 &";
    in_files(&stage, "acme", writer);
    stage.back_up("acme", "busy");

    let check = ["was written to while it was copied", "--accept-data-loss"];
    for (flags, code, fragments, expected) in [
        ("--backup=busy", 3, &check[..], "busy"),
        ("--backup=quiet", 0, &[], "quiet"),
        ("--backup=busy --accept-data-loss", 0, &check[..1], "busy"),
    ] {
        stage.restorer.expect_line(&format!("rollback site-acme --yes {flags}"), code, fragments);
        assert_eq!(in_files(&stage, "acme", "cat /files/text"), expected);
    }

    stage.lose_namespaces(&["acme"]);
    let again = ["was restored already", check[1]];
    for (flags, code, fragments, unchecked) in [
        ("", 3, &check[..], 1),
        ("", 3, &again, 1),
        (" --accept-data-loss", 0, &[], 0),
        ("", 0, &[], 0),
    ] {
        let line = format!("restore backup/busy --from=store{flags}");
        stage.restorer.expect_line(&line, code, fragments);
        assert_eq!(in_files(&stage, "acme", "cat /files/text"), "busy");
        let site = stage.admin.wait_until("site acme", "a verdict", |it| {
            it["status"]["serving"]["state"] == "Serving"
        });
        assert_eq!(site["status"]["lastRestore"]["unchecked"].as_i64().unwrap_or(0), unchecked);
    }
}
