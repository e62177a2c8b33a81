//! Opens the page of `timeline -o html` in Chromium, with 50 Sites and 140 entries, and with 400 Sites and hostile names.
//! `CHROMIUM` names another browser, and `REPRIEVE_TEST_SCREENSHOT` a file for a picture.

use std::process::Command;

use reprieve::kinds::Time;
use serde_json::{Value, json};

use crate::support::checks::{elements, text};
use crate::tools::prerequisites;

const HOSTILE: &str =
    r#"</style></li>"'><img src=x onerror=alert(1)><script>alert(1)</script>&amp;{{ 7 * 7 }}"#;

/// Clicks the suspected mark of the first row, and reports what a reader sees then.
const DRIVER: &str = r#"<body style="margin:0"><iframe src="page.html" style="border:0;width:100vw;height:100vh" onload="
  const page = this.contentDocument, all = (css) => [...page.querySelectorAll(css)];
  const mark = all('.row')[0].querySelector('.suspected'), box = mark.getBoundingClientRect(), before = page.body.innerText;
  page.elementFromPoint(box.x + 5, box.y + 5).click();
  setTimeout(() => document.title = encodeURIComponent(JSON.stringify({
    before, panel: all('aside')[0].innerText, rows: all('.site').map((it) => it.innerText),
    suspects: all('.row .suspected').filter((it) => { const at = it.getBoundingClientRect(); return it.contains(page.elementFromPoint(at.x + 5, at.y + 5)); }).length,
    bars: all('.row .outage').map((it) => it.getBoundingClientRect().width),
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

fn verdict(site: &str, cause: &str, entry: usize) -> Value {
    json!({"site": site, "state": "Down", "cause": cause, "entries": [format!("{entry:08}")]})
}

fn render(mut timeline: Value, tenants: &[Value], serving: usize) -> String {
    let counts =
        json!([{"state": "Down", "count": tenants.len()}, {"state": "Serving", "count": serving}]);
    let mut all = json!({
        "sinceTime": time(0), "omitted": 0, "downCount": tenants.len(), "gaps": [], "backups": [],
        "health": {"counts": counts, "tenants": tenants},
    });
    all.as_object_mut().unwrap().append(timeline.as_object_mut().unwrap());
    reprieve::kubectl::timeline_page(
        &serde_json::from_value(all).unwrap(),
        &Default::default(),
        time(141),
    )
}

/// Every tenant deploys by itself, so forty entries follow the accident.
fn busy_page() -> String {
    let sites = Vec::from_iter((0..50).map(|it| format!("tenant-{it:02}")));
    let hurt = &sites[40..46];
    let entries = (0..140).map(|hour| match hour {
        100 => entry(hour, hurt, "Deleted", "shop"),
        _ => entry(
            hour,
            &sites[hour * hour % 47..][..1 + hour % 2],
            ["Changed", "Changed", "Added"][hour % 3],
            "helm",
        ),
    });
    let accident = json!({"entries": ["00000100"], "siteCount": 6, "sites": hurt, "command": "kubectl reprieve undo 00000100"});
    let tenants =
        Vec::from_iter(hurt.iter().map(|it| verdict(it, "Service shop was deleted", 100)));
    let outage = |site: &String, start, end: Option<usize>| json!({"site": site, "startTime": time(start), "endTime": end.map(time), "cause": "no Pod"});
    let mut outages = Vec::from_iter(hurt.iter().map(|it| outage(it, 100, None)));
    outages.push(outage(&sites[2], 120, Some(125)));
    let entries = Vec::from_iter(entries);
    render(json!({"entries": entries, "accidents": [accident], "outages": outages}), &tenants, 44)
}

fn hostile_page() -> String {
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
        "entries": entries,
        "accidents": [{"entries": ["00000071"], "siteCount": 1, "sites": [HOSTILE], "command": HOSTILE}],
        "gaps": [{"startTime": time(68), "endTime": time(69), "cause": HOSTILE, "siteCount": 1, "sites": [HOSTILE]}],
        "backups": [{"name": HOSTILE, "time": time(70), "hasFiles": true}],
    });
    render(timeline, &[verdict(&sites[333], HOSTILE, 71)], 399)
}

/// Returns what [`DRIVER`] reports.
fn open(page: &str) -> Option<Value> {
    let browser = std::env::var("CHROMIUM").unwrap_or_else(|_| "chromium".to_owned());
    prerequisites::command("Chromium", Command::new(&browser).arg("--version"))?;
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("page.html"), page).unwrap();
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
    Some(
        serde_json::from_str(&percent_encoding::percent_decode_str(title).decode_utf8_lossy())
            .unwrap(),
    )
}

#[test]
#[ignore = "cargo test-all tools"]
fn the_first_screen_of_a_busy_fleet_shows_the_accident() {
    let Some(seen) = open(&busy_page()) else { return };
    assert_eq!(seen["suspects"], 3, "four of the six victims share a row: {seen}");
    let bars = Vec::from_iter(elements(&seen["bars"]).iter().filter_map(Value::as_f64));
    assert_eq!(bars.len(), 4, "{seen}");
    assert!(
        (bars[0] / bars[3] - 41.0 / 5.0).abs() < 0.3,
        "bars are as long as their outages: {seen}"
    );
    for fact in ["Service shop was deleted", "kubectl reprieve undo 00000100"] {
        assert!(text(&seen["before"]).contains(fact), "{seen}");
    }
}

#[test]
#[ignore = "cargo test-all tools"]
fn a_click_shows_the_command_and_names_stay_text() {
    let Some(seen) = open(&hostile_page()) else { return };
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
    assert_eq!(seen["rows"][0], "tenant-333\ndown");
    assert_eq!(seen["rows"].as_array().unwrap().len(), 7, "{}", seen["rows"]);
}
