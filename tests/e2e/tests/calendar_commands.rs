//! `dwell calendar`: declaring, previewing and importing.

use std::time::SystemTime;

use dwell_test_support::environment::TestCluster;
use serde_json::json;
use tempfile::NamedTempFile;

use crate::command_line::Shell;

const OFFICE: &str = "calendar declare office --time-zone Europe/Berlin --weekly mon-fri=09:00-17:00";

async fn start() -> (TestCluster, Shell) {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let shell = Shell { servers: cluster.client_addresses() };
    (cluster, shell)
}

/// Returns a year in the near future, because a preview must start within ten years of now.
fn coming_year() -> u64 {
    const YEAR_S: u64 = 31_556_952;
    1972 + SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() / YEAR_S
}

/// Writes a holiday file. Each event is given as its lines, separated by `|`.
fn holiday_file(events: &[&str]) -> NamedTempFile {
    let events: Vec<String> = events.iter().map(|event| format!("BEGIN:VEVENT|{event}|END:VEVENT|")).collect();
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, format!("BEGIN:VCALENDAR|{}END:VCALENDAR|", events.concat()).replace('|', "\r\n")).unwrap();
    file
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_calendar_changes_with_its_version_and_is_deleted_once_unused() {
    let (_cluster, shell) = start().await;
    let with_dates = format!("{OFFICE} --closed 2020-12-24..2020-12-25 --last-year-covered 2020");

    assert_eq!(shell.query(&with_dates).await[0]["created"], true);
    assert!(shell.run_ok(&with_dates).await.contains("already exists"));
    shell.run_failing(OFFICE, "--version").await;

    let changed =
        format!("{OFFICE} --date 2020-12-24=9:00-12:00 --closed 2020-12-25 --last-year-covered 2020 --version 1");
    assert_eq!(shell.query(&changed).await[0]["updated"], true);
    assert_eq!(shell.query(&with_dates).await[0]["superseded"], true);

    shell.run_ok("queue declare calls --calendar office").await;
    let described = shell.run_ok("calendar describe office").await;
    for part in ["mon-fri=09:00-17:00", "09:00-12:00", "2020-12-25", "calls", "warning: "] {
        assert!(described.contains(part), "{part}: {described}");
    }
    assert_eq!(shell.query("calendar list").await[0]["name"], "office");
    shell.run_failing("calendar describe ofice", "did you mean `office`?").await;

    shell.run_failing("calendar delete office", "dwell calendar describe").await;
    shell.run_ok("queue delete calls").await;
    shell.run_ok("calendar delete office").await;
    assert!(shell.query("calendar list").await.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_preview_shows_openings_and_the_result_of_a_delay() {
    let (_cluster, shell) = start().await;
    let year = coming_year();
    let definition = format!("--weekly mon-sun=09:00-17:00 --closed {year}-01-11 --time-zone Europe/Berlin");
    let start = format!("--start-at {year}-01-10T13:00+01:00");
    shell.run_ok(&format!("calendar declare shop {definition}")).await;

    for (line, due) in [
        (format!("shop {start} --working-time 4h"), "01-12 09:00:00 +01:00"),
        (format!("{definition} {start} --working-days 1"), "01-12 13:00:00 +01:00"),
        (format!("shop {start} --time-zone Asia/Tokyo"), "01-12 09:00:00 +09:00"),
    ] {
        let printed = shell.run_ok(&format!("calendar preview {line}")).await;
        assert!(printed.lines().any(|row| row.starts_with("message due") && row.ends_with(due)), "{line}: {printed}");
    }

    let preview = shell.query(&format!("calendar preview shop {start} --next-max 2")).await.remove(0);
    assert_eq!(preview["open"], true);
    assert_eq!(preview["openings"].as_array().unwrap().len(), 2);
}

#[tokio::test]
async fn a_holiday_file_is_previewed_without_a_server() {
    let shell = Shell { servers: vec!["127.0.0.1:1".to_owned()] };
    let file = holiday_file(&[
        "SUMMARY:Founding Day|DTSTART:20200301|RRULE:FREQ=YEARLY|DESCRIPTION:Public",
        "SUMMARY:Kite Day|DTSTART:20270303",
    ]);
    let import = format!("calendar import {} --dry-run --first-year 2027", file.path().display());

    let printed = shell.run_ok(&format!("{import} --include DESCRIPTION=Public")).await;
    for part in ["2037-03-01", "Founding Day", "Kite Day", "not included", "11 dates; last year covered: 2037"] {
        assert!(printed.contains(part), "{part}: {printed}");
    }
    shell.run_failing(&format!("{import} --exclude Day"), "no event is selected").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_import_adds_holidays_and_working_days_that_outlive_declarations() {
    let (_cluster, shell) = start().await;
    let declaration = format!("{OFFICE} --closed 2027-06-01");
    shell.run_ok(&declaration).await;
    let file = holiday_file(&[
        "SUMMARY:Spring|DTSTART:20270208|DTEND:20270210|X-APPLE-SPECIAL-DAY:WORK-HOLIDAY",
        "SUMMARY:Spring|DTSTART:20270220|X-APPLE-SPECIAL-DAY:ALTERNATE-WORKDAY",
    ]);
    let without_hours = format!("calendar import {} --calendar office --first-year 2027", file.path().display());
    shell.run_failing(&without_hours, "--working-hours").await;

    // Each row has the options, and then `updated` and `added`.
    for (options, expected) in [(" --dry-run", json!([false, 3])), ("", json!([true, 3])), ("", json!([false, 0]))] {
        let result = shell.query(&format!("{without_hours} --working-hours 09:00-13:00{options}")).await.remove(0);
        assert_eq!(json!([result["updated"], result["added"]]), expected);
    }

    assert!(shell.run_ok(&declaration).await.contains("already exists"));
    assert_eq!(shell.query(&format!("{OFFICE} --version 1")).await[0]["updated"], true);
    let described = shell.run_ok("calendar describe office").await;
    assert!(described.lines().any(|row| row.contains("2027-02-20") && row.contains("09:00-13:00")), "{described}");
    assert!(described.contains("mon-fri=09:00-17:00") && !described.contains("2027-06-01  "), "{described}");

    assert_eq!(shell.query("calendar import --calendar office --replace").await[0]["removed"], 3);
    assert!(!shell.run_ok("calendar describe office").await.contains("2027-02-20"));
}
