//! Tests translation against examples, and against firings recorded from the real libraries by `make -C tests cron-vectors`.

use super::CronDialect::{Dwell, EventBridge, Kubernetes, Quartz, Spring};
use super::*;
use crate::cron::expression::Expression;

/// Returns each recorded expression with its dialect and its fingerprint, which is `None` if the library rejects it.
fn vectors() -> impl Iterator<Item = (CronDialect, &'static str, Option<&'static str>)> {
    let lines = include_str!("../../../../../tests/cron-dialects/vectors.txt").lines();
    lines.filter(|line| !line.starts_with('#')).map(|line| {
        let columns: Vec<&str> = line.split('|').collect();
        let dialect = [Kubernetes, Spring, Quartz].into_iter().find(|dialect| dialect.to_string() == columns[0]);
        (dialect.unwrap(), columns[1], Some(columns[2]).filter(|result| *result != "rejected"))
    })
}

/// Summarizes the firings of an expression as `tests/cron-dialects/record` does.
fn fingerprint(expression: &str) -> String {
    let times = Expression::parse(expression).unwrap().times();
    let values = |bits: u64| (0..64_u64).filter(move |value| bits & (1 << value) != 0);
    let minutes = values(times.hours).flat_map(|hour| values(times.minutes).map(move |minute| hour * 60 + minute));
    let seconds: Vec<u64> = minutes.flat_map(|at| values(times.seconds).map(move |second| at * 60 + second)).collect();
    let mut firings = Vec::new();
    // Days since Thursday, 1 January 1970.
    let mut month_start = 20_819;
    for (year, month) in (2027..2033).flat_map(|year| (1..=12).map(move |month| (year, month))) {
        let length = [31, if year % 4 == 0 { 29 } else { 28 }, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31][month - 1];
        let days = if times.months & (1 << month) == 0 { 0 } else { times.days[length - 28][(month_start + 4) % 7] };
        for day in values(days) {
            let sampled = if firings.is_empty() { &seconds[..] } else { &seconds[..1] };
            firings.extend(sampled.iter().map(|second| (month_start as u64 + day - 1) * 86_400 + second));
        }
        month_start += length;
    }
    format!("{} {}", firings.len(), firings.iter().fold(0, |hash, at| (hash * 31 + at) % 1_000_000_007))
}

#[test]
fn translations_fire_when_the_libraries_do() {
    let mut differences = Vec::new();
    for (dialect, text, recorded) in vectors() {
        match translate_cron(text, dialect) {
            Ok(translation) if Some(fingerprint(&translation.expression).as_str()) == recorded => {}
            Ok(translation) => {
                assert!(translation.warnings.iter().any(|warning| warning.starts_with("`W`")), "{dialect} {text}");
                differences.push((dialect, text));
            }
            Err(error) => {
                let reasons = ["no equivalent", "ignores a step", "part of a list", "`*/0`"];
                let is_deliberate = reasons.iter().any(|reason| error.to_string().contains(reason));
                assert!(recorded.is_none() || is_deliberate, "{dialect} {text}: {error}");
            }
        }
    }
    // Spring 7.1.1 departs from its documented rule for `W` at the end of a month.
    assert_eq!(differences, [(Spring, "0 0 9 28W * ?"), (Spring, "0 0 9 31W * ?")]);
}

#[test]
fn event_bridge_reads_its_fields_like_quartz() {
    for (_, text, _) in vectors().filter(|(dialect, ..)| *dialect == Quartz) {
        let Some(fields) = text.strip_prefix("0 ") else { continue };
        if let Ok(translation) = translate_cron(&format!("cron({fields} *)"), EventBridge) {
            assert_eq!(translation.expression, translate_cron(text, Quartz).unwrap().expression);
        }
    }
}

#[test]
fn advice_in_an_error_keeps_the_firing_times() {
    let mut followed = 0;
    for (dialect, text, recorded) in vectors() {
        let Some(recorded) = recorded else { continue };
        let Err(CronError::Item { item, problem, .. }) = translate_cron(text, Dwell) else { continue };
        let Some((_, advice)) = problem.split_once("use `") else { continue };
        let advised = text.replacen(&item, advice.split('`').next().unwrap(), 1);
        let translation = translate_cron(&advised, Dwell).unwrap();
        assert_eq!(fingerprint(&translation.expression), recorded, "{dialect} {text}: {problem}");
        followed += 1;
    }
    assert!(followed >= 10, "{followed}");
}

#[test]
fn a_missing_dialect_never_changes_the_days_silently() {
    for (dialect, text, _) in vectors() {
        if let (Ok(native), Ok(meant)) = (translate_cron(text, Dwell), translate_cron(text, dialect)) {
            let is_same = fingerprint(&native.expression) == fingerprint(&meant.expression);
            assert!(is_same || !native.warnings.is_empty(), "{dialect} {text}");
        }
    }
}

#[test]
fn expressions_are_translated_to_readable_forms() {
    for (dialect, text, expected) in [
        (Dwell, " 0 9  * * 1-5", " 0 9  * * 1-5"),
        (Dwell, "0/15 * * * *", "*/15 * * * *"),
        (Dwell, "5/15 */24 1/1 * ?", "5-59/15 0 * * ?"),
        (Dwell, "0 30 0/1 * * ?", "0 30 * * * ?"),
        (Kubernetes, "30 0-23 * * *", "30 * * * *"),
        (Kubernetes, "0 0 */10 * 1", "0 0 1,11,21,31 * MON"),
        (Spring, "0 0 9 1/1 * MON-FRI", "0 9 * * MON-FRI"),
        (Spring, "0 0 9 8-14 * TUE", "0 9 8-14 * +TUE"),
        (Spring, "0 0 9 L * FRI", "0 9 L * +FRI"),
        (Spring, "0 0 0 1,15 * 5", "0 0 1,15 * +FRI"),
        (Spring, "0 0 0 15 * SAT,SUN", "0 0 15 * +SUN,SAT"),
        (Quartz, "30 0 9 ? * 2-6 *", "30 0 9 * * MON-FRI"),
        (Quartz, "0 0 12 L-1 * ?", "0 12 L-1 * *"),
        (Quartz, "0 0 12 l-2w * ?", "0 12 L-2W * *"),
        (Quartz, "0 0 12 L-0 * ?", "0 12 L * *"),
        (EventBridge, "0 10 * * ? *", "0 10 * * *"),
        (EventBridge, "cron(0/30 20-2 ? * 6L *)", "*/30 0-2,20-23 * * FRIL"),
    ] {
        assert_eq!(translate_cron(text, dialect).unwrap().expression, expected, "{dialect} {text}");
    }
}

#[test]
fn a_kubernetes_prefix_sets_the_time_zone() {
    let translation = translate_cron("CRON_TZ=Europe/Berlin @daily", Kubernetes).unwrap();
    assert_eq!(translation.expression, "0 0 * * *");
    assert_eq!(translation.time_zone.as_deref(), Some("Europe/Berlin"));
}

#[test]
fn a_refusal_gives_the_reason_or_the_remedy() {
    for (dialect, text, expected) in [
        (Dwell, "0 0 9 1/1 * MON-FRI", "set `dialect`"),
        (Dwell, "0 0 9 ? * 2 *", "set `dialect`"),
        (Dwell, "0 10 * * ? *", "--dialect eventbridge"),
        (Dwell, "0 10 * * MON *", "--dialect eventbridge"),
        (Dwell, "cron(0 10 ? * 2 *)", "--dialect eventbridge"),
        (Dwell, "0 9 * * * Europe/Berlin", "--time-zone Europe/Berlin"),
        (Dwell, "0 9 -1 * *", "use `L`"),
        (Dwell, "0 9 * * mon#-1", "use `monL`"),
        (Dwell, "0 9 * * tue%2", "no equivalent"),
        (Dwell, &"1,".repeat(600), "at most 1024 bytes"),
        (Kubernetes, "@every 1h30m", "--every 1h30m"),
        (Spring, "0 9 * * *", "Spring expects 6 fields"),
        (Spring, "0 0 9 L-1W * ?", "use `L-1` to `L-27`"),
        (Quartz, "0 0 9 * * 2", "`?` in exactly one"),
        (EventBridge, "rate(5 minutes)", "--every 5minutes"),
        (EventBridge, "0 9 * * ? 2030", "--start-at"),
    ] {
        let error = translate_cron(text, dialect).unwrap_err().to_string();
        assert!(error.contains(expected), "{dialect} {text}: {error}");
    }
}

#[test]
fn different_daylight_saving_rules_give_a_warning() {
    for (dialect, text, differs) in [
        (Kubernetes, "30 2 * * *", true),
        (Kubernetes, "*/15 0-5 * * *", true),
        (Kubernetes, "30 0-23 * * *", false),
        (Spring, "0 30 0/1 * * ?", false),
        (Quartz, "0 30 * * * ?", true),
        (Dwell, "30 2 * * *", false),
    ] {
        let warning = translate_cron(text, dialect).unwrap().transition_warning;
        assert_eq!(warning.is_some(), differs, "{dialect} {text}");
    }
}
