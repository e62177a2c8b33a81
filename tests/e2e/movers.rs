//! Runs movers, restic and the gateway as processes on a real S3 server. The oracles are the files on
//! both sides.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, lchown, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

use reprieve::data::report::{Cause, EXIT_PERMANENT, Report, hex};
use reprieve::data::ticket::Access;
use reprieve::store::{Mark, Repository, Store};
use rustix::fs::{CWD, FileType, Mode, XattrFlags, lgetxattr, mknodat, setxattr};
use sha2::{Digest as _, Sha256};

use crate::support::files::{flip_bit, paths_below};
use crate::support::gateway::{Gateway, Mover, ticket};

const MIB: usize = 1 << 20;

/// Starts a gateway with a repository for `acme`. Returns it and the root of an empty volume.
fn start() -> Option<(Gateway, PathBuf)> {
    crate::tools::prerequisites::root()?;
    let gateway = Gateway::start()?;
    let root = volume(&gateway);
    gateway.create_repository("acme");
    Some((gateway, root))
}

fn volume(gateway: &Gateway) -> PathBuf {
    let root = gateway.new_directory();
    fs::create_dir(root.join("data")).expect("create the volume");
    root
}

/// Returns bytes that can be neither compressed nor deduplicated.
fn noise(seed: u8, length: usize) -> Vec<u8> {
    let block = |n: usize| Sha256::new_with_prefix([seed]).chain_update(n.to_be_bytes()).finalize();
    (0..length / 32).flat_map(block).collect()
}

/// Describes everything about the files that a tenant can notice.
fn describe(directory: &Path) -> BTreeMap<PathBuf, String> {
    let describe = |path: PathBuf| {
        let it = path.symlink_metadata().expect("a file");
        let content = it.is_file().then(|| hex(&Sha256::digest(fs::read(&path).expect("a file"))));
        let note = ["user.note", "security.capability"].map(|name| {
            let mut value = [0; 32];
            lgetxattr(&path, name, &mut value[..]).map(|length| value[..length].to_vec()).ok()
        });
        let (numbers, link) =
            ((it.uid(), it.gid(), it.mode(), it.nlink()), fs::read_link(&path).ok());
        let text =
            format!("{numbers:?} {}.{} {link:?} {note:?} {content:?}", it.mtime(), it.mtime_nsec());
        (path.strip_prefix(directory).expect("a path below it").to_owned(), text)
    };
    paths_below(directory).into_iter().map(describe).collect()
}

#[track_caller]
fn expect_failure(mover: Mover, cause: Cause, fact: &str) {
    let (code, report, log) = mover.run();
    let Report::Failed(failure) = report else { panic!("the mover has succeeded: {log}") };
    let expected = if cause == Cause::Transient { 1 } else { EXIT_PERMANENT.into() };
    assert_eq!((code, failure.cause), (expected, cause), "{log}");
    assert!(failure.message.contains(fact) && !failure.message.contains("secret-name"), "{log}");
}

#[test]
#[ignore = "cargo test-all tools"]
fn owners_modes_links_xattrs_and_holes_survive() -> std::io::Result<()> {
    let Some((gateway, source)) = start() else { return Ok(()) };
    let at = |name: &str| source.join("data").join(name);
    fs::create_dir_all(at("private/empty"))?;
    fs::write(at("private/table"), noise(1, 8 * MIB))?;
    fs::write(at("program"), "#!/bin/sh\n")?;
    fs::write(at("").join(OsStr::from_bytes(b"line\nbreak \xff")), "")?;
    fs::hard_link(at("program"), at("private/hard"))?;
    symlink("../nowhere", at("dangling"))?;
    mknodat(CWD, at("pipe"), FileType::Fifo, Mode::RUSR, 0)?;
    File::create(at("sparse"))?.write_all_at(b"end", 64 * MIB as u64)?;
    setxattr(at("private/table"), "user.note", b"kept", XattrFlags::empty())?;
    lchown(at("dangling"), Some(7), Some(8))?;
    for (name, owner, mode) in [("", 999, 0o2775), ("private", 26, 0o700), ("program", 5, 0o4755)] {
        lchown(at(name), Some(owner), Some(owner + 1))?;
        fs::set_permissions(at(name), fs::Permissions::from_mode(mode))?;
    }
    // The second revision of the format, with CAP_NET_BIND_SERVICE.
    let capability = [0x0200_0001_u32, 1 << 10, 0, 0, 0].map(u32::to_le_bytes).concat();
    setxattr(at("program"), "security.capability", &capability, XattrFlags::empty())?;
    let first = gateway.mover("acme", &source, &[], &["backup"]).copied();

    let target = volume(&gateway);
    let inventory = format!("--inventory={}", first.inventory.expect("a digest"));
    gateway.mover("acme", &target, &[], &["restore", &first.id, &inventory]).restored();
    assert_eq!(describe(&target.join("data")), describe(&source.join("data")));
    assert!(fs::metadata(target.join("data/sparse"))?.blocks() * 512 < MIB as u64);

    // The restored volume has other inodes, like the clone of a snapshot.
    let stored = || -> u64 {
        let files = paths_below(&gateway.files("acme")).into_iter().filter(|it| it.is_file());
        files.map(|it| it.metadata().expect("a file").len()).sum()
    };
    let (before, parent) = (stored(), format!("--parent={}", first.id));
    gateway.mover("acme", &target, &[], &["backup", &parent, "--part=1"]).copied();
    assert!(stored() - before < before / 100, "{before} bytes became {}", stored());

    fs::write(target.join("data/left-over"), "")?;
    let again = gateway.mover("acme", &target, &[], &["restore", &first.id, &inventory]);
    expect_failure(again, Cause::Occupied, "not empty");
    assert!(target.join("data/left-over").exists());

    let other = tempfile::tempdir()?;
    let wrong =
        gateway.mover("acme", other.path(), &[], &["restore", &first.id, "--inventory=sha256:00"]);
    expect_failure(wrong, Cause::Permanent, "differ from the backup");
    assert_eq!(
        fs::read_dir(other.path().join("data"))?.count(),
        0,
        "a failed fill leaves no files"
    );
    Ok(())
}

#[test]
#[ignore = "cargo test-all tools"]
fn each_fault_ends_in_a_failure_that_names_its_cause() -> std::io::Result<()> {
    let Some((gateway, source)) = start() else { return Ok(()) };
    let file = source.join("data/secret-name");
    fs::write(&file, noise(2, 4 * MIB))?;
    let good = gateway.mover("acme", &source, &[], &["backup"]).copied();
    let (backup, restore) = (["backup"], ["restore", &good.id]);

    let mut expired = gateway.mover("acme", &source, &[], &backup);
    expired.command.env("RESTIC_REST_PASSWORD", ticket("acme", Access::Append, -1));
    expect_failure(expired, Cause::Transient, "ticket");

    let target = volume(&gateway);
    let small = format!("mount -t tmpfs -o size=1m small {}/data && exec \"$@\"", target.display());
    let wrapper = ["unshare", "--mount", "sh", "-c", &small, "sh"];
    expect_failure(gateway.mover("acme", &target, &wrapper, &restore), Cause::Full, "full");

    std::thread::scope(|threads| {
        let mover = gateway.mover("acme", &source, &[], &backup);
        let copy = threads.spawn(|| expect_failure(mover, Cause::Transient, "was written to"));
        while !copy.is_finished() {
            fs::write(source.join("data/log"), "line").expect("write to the volume");
            std::thread::sleep(Duration::from_millis(20));
        }
    });

    // A restore that cannot set the owner must not count.
    lchown(&file, Some(999), None)?;
    let owned = gateway.mover("acme", &source, &[], &backup).copied();
    let (without_chown, target) = (["setpriv", "--bounding-set=-chown"], volume(&gateway));
    let mover = gateway.mover("acme", &target, &without_chown, &["restore", &owned.id]);
    expect_failure(mover, Cause::Permanent, "owners");

    fs::set_permissions(&file, fs::Permissions::from_mode(0o600))?;
    let powerless = ["setpriv", "--bounding-set=-dac_override,-dac_read_search"];
    let unreadable = gateway.mover("acme", &source, &powerless, &backup);
    expect_failure(unreadable, Cause::Permanent, "cannot be read");

    flip_bit(&gateway.files("acme").join("data"));
    let target = volume(&gateway);
    expect_failure(gateway.mover("acme", &target, &[], &restore), Cause::Damage, "damaged");
    expect_failure(gateway.mover("acme", &source, &[], &backup), Cause::Damage, "damaged");
    Ok(())
}

#[test]
#[ignore = "cargo test-all operations"]
fn a_copy_outlasts_an_outage_of_the_store_or_the_gateway() -> std::io::Result<()> {
    let Some((mut gateway, source)) = start() else { return Ok(()) };
    let packs = gateway.files("acme").join("data");
    let count = || if packs.exists() { paths_below(&packs).len() } else { 0 };
    for is_store in [true, false] {
        fs::write(source.join("data/table"), noise(is_store.into(), 80 * MIB))?;
        let (mover, before) = (gateway.mover("acme", &source, &[], &["backup"]), count());
        let copy = std::thread::spawn(|| mover.copied());
        while count() == before && !copy.is_finished() {
            std::thread::sleep(Duration::from_millis(5));
        }
        if is_store {
            gateway.s3.kill()
        } else {
            gateway.kill()
        }
        std::thread::sleep(Duration::from_secs(3));
        assert!(!copy.is_finished(), "the mover has ended during the outage");
        if is_store {
            gateway.s3.restart()
        } else {
            gateway.restart()
        }
        let (content, target) = (copy.join().expect("the copy succeeds"), volume(&gateway));
        gateway.mover("acme", &target, &[], &["restore", &content.id]).restored();
        assert_eq!(describe(&target.join("data")), describe(&source.join("data")));
    }
    Ok(())
}

#[tokio::test]
#[ignore = "cargo test-all tools"]
async fn an_upload_completes_after_a_crash_of_the_store_has_left_only_its_etag() {
    const CONTENT: &[u8] = b"an index";
    let Some(gateway) = Gateway::start() else { return };
    let name = format!("index/{}", hex(&Sha256::digest(CONTENT)));
    let file = gateway.files("acme").join(&name);
    gateway.s3.leave_etag_of(&file);

    assert_eq!(gateway.upload("acme", &name, CONTENT).await, 200);
    assert_eq!(fs::read(file).expect("the file"), CONTENT);
}

#[test]
#[ignore = "cargo test-all tools"]
fn a_tenant_with_restic_and_its_ticket_deletes_nothing_and_reads_no_other_site() {
    let Some((gateway, source)) = start() else { return };
    gateway.create_repository("bolt");
    fs::write(source.join("data/file"), "text").expect("write a file");
    let [own, _] =
        ["acme", "bolt"].map(|site| gateway.mover(site, &source, &[], &["backup"]).copied());
    let files = || {
        let mut all = describe(&gateway.s3.bucket());
        all.retain(|path, _| gateway.s3.bucket().join(path).is_file());
        all
    };
    let (before, append) = (files(), ticket("acme", Access::Append, 600));
    let run = |site, ticket: &str, args: &[&str]| {
        let output = gateway.restic(site, ticket).args(args).current_dir(&source).output();
        let output = output.expect("run restic");
        (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    assert!(run("acme", &append, &["snapshots"]).0);
    let read = ticket("acme", Access::Read, 600);
    for (site, ticket, args, status) in [
        ("acme", &append, &["forget", &own.id][..], "403"),
        ("acme", &append, &["key", "add", "--new-insecure-no-password"], "403"),
        ("acme", &read, &["backup", "data"], "403"),
        ("bolt", &append, &["snapshots"], "401"),
    ] {
        let (_, errors) = run(site, ticket, args);
        assert!(errors.contains(status), "{args:?}: {errors}");
        assert_eq!(files(), before, "{args:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cargo test-all tools"]
async fn backups_and_expiry_work_under_an_object_lock() {
    let Some((gateway, source)) = start() else { return };
    let store =
        Store::open_with(gateway.s3.options("s3://backups/reprieve")).await.expect("a store");
    gateway.s3.set_lock(true);
    for text in ["first", "second"] {
        fs::write(source.join("data/file"), text).expect("write a file");
        let (content, target) =
            (gateway.mover("acme", &source, &[], &["backup"]).copied(), volume(&gateway));
        gateway.mover("acme", &target, &[], &["restore", &content.id]).restored();
        assert_eq!(fs::read_to_string(target.join("data/file")).expect("the file"), text);
    }
    let repository = Repository::new("acme", "g1");
    let files = || paths_below(&gateway.s3.bucket()).into_iter().filter(|path| path.is_file());
    let count = || files().filter(|path| path.to_string_lossy().contains("/acme/")).count();
    // Each sweep marks it again.
    for _ in 0..2 {
        store.mark_generation(&repository, Mark::Retired).await.expect("mark the generation");
    }
    let before = count();
    store.delete_generation(&repository).await.expect_err("the lock refuses it");
    assert_eq!(count(), before);
    gateway.s3.set_lock(false);
    store.delete_generation(&repository).await.expect("delete the generation");
    assert_eq!(count(), 0);
}

#[test]
#[ignore = "cargo test-all tools"]
fn a_resumed_copy_reuses_only_packs_that_it_has_read_back() -> std::io::Result<()> {
    for is_changed in [false, true] {
        let Some((gateway, source)) = start() else { return Ok(()) };
        fs::write(source.join("data/table"), noise(3, MIB))?;
        gateway.mover("acme", &source, &[], &["backup"]).copied();
        // An interrupted copy leaves only its packs.
        for directory in ["index", "snapshots"] {
            fs::remove_dir_all(gateway.files("acme").join(directory))?;
        }
        if is_changed {
            flip_bit(&gateway.files("acme").join("data"));
        }
        let copy =
            gateway.mover("acme", &source, &[], &["backup", "--resume", "--part=1"]).copied();
        assert_eq!(copy.uploaded_bytes > MIB as i64, is_changed);
        let target = volume(&gateway);
        gateway.mover("acme", &target, &[], &["restore", &copy.id]).restored();
        assert_eq!(describe(&target.join("data")), describe(&source.join("data")));
    }
    Ok(())
}

#[test]
#[ignore = "cargo test-all tools"]
fn a_salvage_counts_every_lost_file_and_a_damaged_index_costs_none() -> std::io::Result<()> {
    let Some((gateway, source)) = start() else { return Ok(()) };
    fs::create_dir(source.join("data/old"))?;
    for number in 0..5 {
        fs::write(source.join(format!("data/old/{number}")), noise(number, 64 << 10))?;
    }
    let first = gateway.mover("acme", &source, &[], &["backup"]).copied();
    let files =
        |kind| paths_below(&gateway.files("acme").join(kind)).into_iter().filter(|it| it.is_file());
    let (index, packs) = (files("index").next().expect("an index"), files("data"));
    fs::write(source.join("data/new"), "text")?;
    let copy = gateway
        .mover("acme", &source, &[], &["backup", &format!("--parent={}", first.id)])
        .copied();
    let salvage = |target: &Path| {
        gateway.mover("acme", target, &[], &["restore", &copy.id, "--salvage", "--files=6"])
    };

    flip_bit(&index);
    expect_failure(salvage(&volume(&gateway)), Cause::IndexDamage, "restic repair index");
    fs::remove_file(index)?;
    expect_failure(salvage(&volume(&gateway)), Cause::IndexDamage, "restic repair index");
    crate::tools::run_checked(gateway.direct("acme").args(["repair", "index"]));
    let target = volume(&gateway);
    assert_eq!(salvage(&target).run().1, Report::Salvaged(Default::default()));
    assert_eq!(describe(&target.join("data")), describe(&source.join("data")));

    packs.into_iter().try_for_each(fs::remove_file)?;
    let target = volume(&gateway);
    let (_, report, log) = salvage(&target).run();
    assert!(matches!(&report, Report::Salvaged(lost) if lost.count == 5), "{log}");
    assert_eq!(fs::read_to_string(target.join("data/new"))?, "text");
    Ok(())
}

#[test]
#[ignore = "cargo test-all tools"]
fn the_entries_of_a_storage_system_are_ignored_only_for_its_driver() -> std::io::Result<()> {
    let Some((gateway, source)) = start() else { return Ok(()) };
    let (target, driver) = (volume(&gateway), "--driver=csi.juicefs.com");
    fs::create_dir(source.join("data/home"))?;
    for (root, name, text) in [
        (&source, ".config", "old"),
        (&source, "home/.config", "tenant"),
        (&target, ".config", "new"),
    ] {
        fs::write(root.join("data").join(name), text)?;
    }
    let copy = gateway.mover("acme", &source, &[], &["backup", driver]).copied();
    let inventory = format!("--inventory={}", copy.inventory.expect("a digest"));
    expect_failure(
        gateway.mover("acme", &target, &[], &["restore", &copy.id]),
        Cause::Occupied,
        ".config",
    );
    gateway.mover("acme", &target, &[], &["restore", &copy.id, &inventory, driver]).restored();
    assert_eq!(fs::read_to_string(target.join("data/.config"))?, "new");
    assert_eq!(fs::read_to_string(target.join("data/home/.config"))?, "tenant");
    Ok(())
}

#[test]
#[ignore = "cargo test-all tools"]
fn a_live_copy_outlasts_vanishing_files_but_not_an_unreadable_one() -> std::io::Result<()> {
    let Some((gateway, source)) = start() else { return Ok(()) };
    let file = source.join("data/secret-name: no such file or directory");
    fs::write(&file, "kept")?;
    let (live, temporary) =
        (["backup", "--live"], |n: u32| source.join(format!("data/t{}", n % 100)));
    assert!(gateway.mover("acme", &source, &[], &live).copied().inventory.is_some());
    let mover = gateway.mover("acme", &source, &[], &live);
    let copy = std::thread::spawn(|| mover.copied());
    for n in (0..).take_while(|_| !copy.is_finished()) {
        fs::write(temporary(n), "x")?;
        _ = fs::remove_file(temporary(n + 50));
    }
    let (content, target) = (copy.join().expect("the copy succeeds"), volume(&gateway));
    assert_eq!(content.inventory, None);
    gateway.mover("acme", &target, &[], &["restore", &content.id]).restored();
    assert_eq!(
        fs::read(target.join(file.strip_prefix(&source).expect("a path below it")))?,
        b"kept"
    );

    fs::set_permissions(&file, fs::Permissions::from_mode(0o0))?;
    let powerless = ["setpriv", "--bounding-set=-dac_override,-dac_read_search"];
    expect_failure(
        gateway.mover("acme", &source, &powerless, &live),
        Cause::Permanent,
        "cannot be read",
    );
    Ok(())
}

#[test]
#[ignore = "cargo test-all data"]
fn a_slow_copy_outlasts_its_timeout_and_a_stalled_one_does_not() -> std::io::Result<()> {
    let Some((mut gateway, source)) = start() else { return Ok(()) };
    fs::write(source.join("data/table"), noise(3, MIB))?;
    // The volume is read at 1 MiB a second for twice the timeout, before restic takes over the process.
    let (slow, restic) = (source.join("slow"), gateway.restic.clone());
    let reads =
        r#"[ "$3" = backup ] && for _ in $(seq 20); do cat data/table >/dev/null; sleep 1; done"#;
    fs::write(&slow, format!("#!/bin/sh\n{reads}\nexec {} \"$@\"\n", restic.display()))?;
    fs::set_permissions(&slow, fs::Permissions::from_mode(0o755))?;
    gateway.restic = slow;
    let args = ["backup", "--stall-seconds=10"];
    let started = std::time::Instant::now();
    assert_eq!(gateway.mover("acme", &source, &[], &args).copied().bytes, MIB as i64);
    assert!(started.elapsed() > Duration::from_secs(20), "the copy was not slowed down");
    gateway.kill();
    gateway.restic = restic;
    let container = ["unshare", "--pid", "--fork", "--mount-proc"];
    expect_failure(
        gateway.mover("acme", &source, &container, &args),
        Cause::Timeout,
        "no progress",
    );
    Ok(())
}

#[test]
#[ignore = "cargo test-all tools"]
fn a_share_that_shows_only_the_servers_snapshots_is_filled() -> std::io::Result<()> {
    let Some((gateway, source)) = start() else { return Ok(()) };
    let add_snapshot = |root: &Path, text: &str| {
        fs::create_dir_all(root.join("data/.snapshot/hourly"))?;
        fs::write(root.join("data/.snapshot/hourly/file"), text)
    };
    fs::write(source.join("data/file"), "tenant")?;
    let plain = gateway.mover("acme", &source, &[], &["backup"]).copied();
    add_snapshot(&source, "copied")?;
    let with_snapshots = gateway.mover("acme", &source, &[], &["backup"]).copied();

    for (copy, expected) in
        [(&plain, "the server's"), (&with_snapshots, "the server's"), (&with_snapshots, "copied")]
    {
        let target = volume(&gateway);
        if expected != "copied" {
            add_snapshot(&target, expected)?;
        }
        let inventory = format!("--inventory={}", copy.inventory.as_ref().expect("a digest"));
        gateway.mover("acme", &target, &[], &["restore", &copy.id, &inventory]).restored();

        assert_eq!(fs::read_to_string(target.join("data/file"))?, "tenant");
        assert_eq!(fs::read_to_string(target.join("data/.snapshot/hourly/file"))?, expected);
    }

    let target = volume(&gateway);
    add_snapshot(&target, "the server's")?;
    let wrong = gateway.mover("acme", &target, &[], &["restore", &plain.id, "--inventory=00"]);
    expect_failure(wrong, Cause::Permanent, "differ from the backup");
    assert!(
        target.join("data/.snapshot/hourly/file").exists() && !target.join("data/file").exists()
    );
    Ok(())
}

#[test]
#[ignore = "cargo test-all tools"]
fn restic_uses_a_repository_that_the_operator_has_created() {
    let restic = reprieve::sandbox::binaries::restic().expect("restic");
    let directory = tempfile::tempdir().unwrap();
    let new = reprieve::data::NewRepository::generate(chrono::Utc::now().into()).unwrap();
    fs::create_dir_all(directory.path().join("repository/keys")).unwrap();
    for (name, bytes) in &new.files {
        fs::write(directory.path().join("repository").join(name), bytes).unwrap();
    }
    let command = |password: &str, args: &str| {
        let mut command = std::process::Command::new(&restic);
        command.args(["--no-cache", "--repo=repository"]).args(args.split(' '));
        command.env("RESTIC_PASSWORD", password).current_dir(directory.path());
        command
    };

    // This is large enough for several chunks.
    let mut content = vec![0; 9 << 20];
    fastrand::Rng::with_seed(1).fill(&mut content);
    fs::write(directory.path().join("file"), &content).unwrap();
    for args in ["backup file", "key list", "check --read-data", "restore latest --target=restored"]
    {
        crate::tools::run_checked(&mut command(&new.password, args));
    }
    assert!(fs::read(directory.path().join("restored/file")).unwrap() == content);
    assert_eq!(command("wrong", "snapshots").output().unwrap().status.code(), Some(12));
}
