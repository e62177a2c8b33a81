//! Tests S3-compatible stores that ignore conditions or keep every version.

use std::time::Duration;

use reprieve::store::{Ownership, Role, Store};

use crate::support::s3::S3;
use crate::support::s3_variants::{Habit, with_habit};

#[tokio::test]
#[ignore = "cargo test-all tools"]
async fn a_restart_keeps_write_once_files_in_a_store_without_conditions() {
    let Some(server) = S3::start() else { return };
    assert!(!Store::open_with(server.options("s3://backups")).await.unwrap().ignores_conditions());

    for (habit, setting) in
        [(Habit::IgnoresConditions, "etag"), (Habit::RefusesConditions, "disabled")]
    {
        let address = with_habit(&server, habit).await;
        let start = async || {
            let mut options = server.options_via(&format!("s3://backups/{setting}"), address);
            options.settings.push(("AWS_CONDITIONAL_PUT".into(), setting.into()));
            let store = Store::open_with(options).await.unwrap();
            assert!(store.ignores_conditions());

            store.page_key().await.unwrap();
            std::fs::read(server.bucket().join(setting).join("pages.json")).unwrap()
        };
        assert_eq!(start().await, start().await);
    }
}

#[tokio::test]
#[ignore = "cargo test-all tools"]
async fn a_versioned_bucket_gets_no_heartbeat_before_one_is_due() {
    let Some(server) = S3::start() else { return };
    server.enable_versioning();
    let store = Store::open_with(server.options("s3://backups")).await.unwrap();
    let mut ownership = Ownership::new(&store, "a", Duration::from_secs(3600), None);
    let mut check = async || {
        assert_eq!(ownership.reconcile(None, async { Ok(()) }).await.unwrap(), Role::Owner);
        store.check_writable().unwrap();
        std::fs::read(server.bucket().join("owner/heartbeat")).unwrap()
    };
    assert_eq!(check().await, check().await);
}
