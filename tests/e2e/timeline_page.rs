//! Opens the page of `timeline -o html` in Chromium, with 400 Sites and hostile names.
//! `CHROMIUM` names another browser, and `REPRIEVE_TEST_SCREENSHOT` a file for a picture.

use std::process::Command;

use reprieve::kinds::Time;
use serde_json::{Value, json};

use crate::support::checks::text;
use crate::tools::prerequisites;

const HOSTILE: &str =
    r#"</style></li>"'><img src=x onerror=alert(1)><script>alert(1)</script>&amp;{{ 7 * 7 }}"#;

/// Clicks the last mark of the first row, and reports what a reader sees then.
const DRIVER: &str = r#"<body style="margin:0"><iframe src="page.html" style="border:0;width:100vw;height:100vh" onload="
  const page = this.contentDocument, all = (css) => [...page.querySelectorAll(css)];
  const mark = all('.row')[1].lastElementChild, box = mark.getBoundingClientRect(), before = page.body.innerText;
  page.elementFromPoint(box.x + 5, box.y + 5).click();
  setTimeout(() => document.title = encodeURIComponent(JSON.stringify({
    before, panel: all('aside')[0].innerText, rows: all('.site').map((it) => it.innerText),
    foreign: all('img, script, link, [src], [onerror], a:not([href^=\'#\'])').length,
    overflows: all('html, aside').some((it) => it.scrollWidth > it.clientWidth),
  })), 100);
"></iframe>"#;

fn time(hour: usize) -> Time {
    Time::from(chrono::DateTime::UNIX_EPOCH).plus_seconds(1_795_000_000 + 3600 * hour as i64)
}

fn entry(hour: usize, sites: &[String], action: &str, name: &str) -> Value {
    json!({
        "id": format!("{hour:08}"), "startTime": time(hour), "endTime": time(hour), "manager": name,
        "siteCount": sites.len(), "sites": sites, "downCount": 0, "servingCount": sites.len(), "undone": "None",
        "objects": [{"action": action, "kind": "Role", "count": sites.len(), "names": [name], "fields": [name]}],
        "command": format!("kubectl reprieve undo {hour:08}"),
    })
}

fn page() -> String {
    let sites = Vec::from_iter((0..400).map(|it| format!("tenant-{it:03}")));
    let mut entries =
        Vec::from_iter((0..70).map(|hour| entry(hour, &sites[hour % 3 * 20..], "Changed", "helm")));
    entries.push(entry(
        71,
        &sites[300..340],
        "Deleted",
        &format!("{HOSTILE}\u{202e}{}", "x".repeat(300)),
    ));
    let timeline = json!({
        "sinceTime": time(0), "entries": entries, "omitted": 0, "downCount": 1,
        "down": [{"site": sites[333], "message": HOSTILE, "advice": HOSTILE}],
        "gaps": [{"startTime": time(68), "endTime": time(69), "cause": HOSTILE, "siteCount": 1, "sites": [HOSTILE]}],
        "backups": [{"name": HOSTILE, "time": time(70), "hasFiles": true}],
    });
    reprieve::kubectl::timeline_page(
        &serde_json::from_value(timeline).unwrap(),
        &Default::default(),
        time(72),
    )
}

#[test]
#[ignore = "cargo test-all tools"]
fn a_click_shows_the_command_and_names_stay_text() {
    let browser = std::env::var("CHROMIUM").unwrap_or_else(|_| "chromium".to_owned());
    let Some(_) = prerequisites::command("Chromium", Command::new(&browser).arg("--version"))
    else {
        return;
    };
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("page.html"), page()).unwrap();
    std::fs::write(directory.path().join("driver.html"), DRIVER).unwrap();

    let flags = "--headless --disable-gpu --disable-quic --no-first-run --disable-background-networking --disable-component-update \
        --disable-sync --disable-breakpad --allow-file-access-from-files --window-size=1400,800 --virtual-time-budget=5000 --dump-dom";
    let mut command = Command::new(browser);
    command
        .args(flags.split(' '))
        .arg("--host-resolver-rules=MAP * ~NOTFOUND")
        .arg("--no-proxy-server");
    command.args(rustix::process::geteuid().is_root().then_some("--no-sandbox"));
    command
        .args(std::env::var("REPRIEVE_TEST_SCREENSHOT").map(|file| format!("--screenshot={file}")));
    command.arg(format!("--user-data-dir={}/profile", directory.path().display()));
    let output = command.arg(directory.path().join("driver.html")).output().unwrap();

    let dom = String::from_utf8_lossy(&output.stdout);
    let title = dom
        .split("<title>")
        .nth(1)
        .and_then(|it| it.split('<').next())
        .unwrap_or_else(|| panic!("{output:?}"));
    let seen: Value =
        serde_json::from_str(&percent_encoding::percent_decode_str(title).decode_utf8_lossy())
            .unwrap();
    let undo = "kubectl reprieve undo 00000071";
    assert!(
        text(&seen["before"]).contains(HOSTILE) && !text(&seen["before"]).contains(undo),
        "{seen}"
    );
    assert!(
        text(&seen["panel"]).contains(undo)
            && text(&seen["panel"]).contains(&format!(r"{HOSTILE}\u{{202e}}")),
        "{seen}"
    );
    assert_eq!((&seen["foreign"], &seen["overflows"]), (&json!(0), &json!(false)));
    assert_eq!(seen["rows"][1], "tenant-333\ndown");
    assert_eq!(seen["rows"].as_array().unwrap().len(), 6, "{}", seen["rows"]);
}
