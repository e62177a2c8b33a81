//! "What does this tenant cost?"

use serde_json::{Value, json};

use super::{expect_all, guide, shell};
use crate::real_node::data::WITH_DATA;
use crate::real_node::stage::Stage;
use crate::real_node::tenant::{create_files, in_files};
use crate::support::files::paths_below;

fn bytes_in_bucket(stage: &Stage, id: &str) -> u64 {
    let directories = ["sites", "data", "keys"].map(|it| stage.bucket().join(it).join(id));
    let files = directories.iter().filter(|it| it.exists()).flat_map(|it| paths_below(it));
    files.filter(|it| it.is_file()).map(|it| it.metadata().unwrap().len()).sum()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all data"]
async fn the_stored_bytes_of_each_site_are_those_in_the_bucket() {
    let Some(stage) = Stage::start(None, &WITH_DATA).await else { return };
    let run = |script: &str| shell(&stage, &stage.restorer.0, script, 0);
    stage.create_site("bolt", &json!({"data": {"snapshots": false}}));
    stage.back_up("bolt", "bolt-1");
    stage.create_site("acme", &json!({"data": {"snapshots": false, "store": true}}));
    create_files(&stage, "acme", "standard", "acme");
    for (number, file) in ["one", "two", "two"].into_iter().enumerate() {
        in_files(&stage, "acme", &format!("head -c 3145728 /dev/urandom > /files/{file}"));
        stage.back_up("acme", &format!("acme-{number}"));
    }

    expect_all(
        &run(&guide("kubectl reprieve backup ls --store")),
        &["STORED", "6.0 MiB", "9.0 MiB"],
    );
    expect_all(&run("kubectl reprieve backup ls acme"), &["takes 9.0 MiB"]);
    let listed: Value =
        serde_json::from_str(&run("kubectl reprieve backup ls --store -o json 2>/dev/null"))
            .unwrap();

    for (at, name) in ["acme", "bolt"].into_iter().enumerate() {
        let shown = listed["backups"][at]["siteBytes"].as_u64().unwrap();
        let actual = bytes_in_bucket(&stage, &format!("site-{name}"));
        assert!(shown.abs_diff(actual) * 100 <= actual, "{name}: {shown} of {actual}");
        let series =
            format!(r#"reprieve_site_stored_bytes{{name="{name}",id="site-{name}"}} {shown}"#);
        expect_all(&stage.metrics(), &[&series]);
    }
}
