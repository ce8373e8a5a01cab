//! Tests cron parsing, canonical forms and error messages.

use proptest::prelude::*;

use super::*;
use crate::cron::oracle;

fn canonical(text: &str) -> Result<String, String> {
    Expression::parse(text).map(|expression| expression.text()).map_err(|error| error.to_string())
}

fn refusal(text: &str) -> String {
    canonical(text).expect_err(text)
}

#[test]
fn an_expression_is_shown_in_canonical_form() {
    for (text, shown) in [
        ("0 9 * * 1-5", "0 9 * * MON-FRI"),
        ("0 9 * * MONDAY,Fri", "0 9 * * MON,FRI"),
        ("0 9 1 january-3 *", "0 9 1 JAN-MAR *"),
        ("  05\t09  *  * ? ", "5 9 * * *"),
        ("0 9 * * FRI-MON", "0 9 * * FRI-SUN,MON"),
        ("0 9 * * 5-1", "0 9 * * FRI-SUN,MON"),
        ("0 9 * * SAT-SUN", "0 9 * * SAT-SUN"),
        ("0 9 * * 6-0", "0 9 * * SAT-SUN"),
        ("0 9 * * 7,0", "0 9 * * SUN,SUN"),
        ("0 9 * * 7-2", "0 9 * * SUN-TUE"),
        ("0 9 * * 0-7", "0 9 * * SUN-SAT"),
        ("0 22-2 * * *", "0 22-23,0-2 * * *"),
        ("0 22-2/2 * * *", "0 0,2,22 * * *"),
        ("50-10 * * * *", "50-59,0-10 * * * *"),
        ("0 0 1 NOV-FEB *", "0 0 1 NOV-DEC,JAN-FEB *"),
        ("0 0 28-3 * *", "0 0 28-31,1-3 * *"),
        ("0 0 l,Lw,15w * *", "0 0 L,LW,15W * *"),
        ("0 0 * * mon#2,5L,FRIDAYL", "0 0 * * MON#2,FRIL,FRIL"),
        ("*/15 10-50/20 * * * *", "*/15 10-50/20 * * * *"),
        ("0 0 */100,1-7 * MON", "0 0 */100,1-7 * MON"),
        ("0 9 2-8 * +3,5-1", "0 9 2-8 * +WED,FRI-SUN,MON"),
        ("0 9 * * +MON", "0 9 * * MON"),
        ("@yearly", "0 0 1 JAN *"),
        ("@annually", "0 0 1 JAN *"),
        ("@monthly", "0 0 1 * *"),
        ("@weekly", "0 0 * * SUN"),
        ("@daily", "0 0 * * *"),
        ("@MIDNIGHT", "0 0 * * *"),
        ("@hourly", "0 * * * *"),
    ] {
        assert_eq!(canonical(text).as_deref(), Ok(shown), "{text}");
    }
}

#[test]
fn an_error_names_the_field_the_item_and_the_remedy() {
    for (text, message) in [
        ("60 9 * * *", "minute: `60` is out of range: use 0 to 59"),
        ("0 24 * * *", "hour: `24` is out of range: use 0 to 23 (24:00 is 0 on the next day)"),
        ("* * 0 * *", "day of month: `0` is out of range: use 1 to 31"),
        ("0 0 1 13 *", "month: `13` is out of range: use 1 to 12"),
        ("0 0 * * 8", "day of week: `8` is out of range: use 0 to 7"),
        ("99999999999999999999 0 * * *", "minute: `99999999999999999999` is out of range: use 0 to 59"),
        ("*/90 * * * MON-FRI", "minute: `*/90` has a step larger than 59, so it matches only 0: use `0`"),
        ("0 */36 * * *", "hour: `*/36` has a step larger than 23, so it matches only 0: use `0`"),
        ("0 0 * */12 *", "month: `*/12` has a step larger than 11, so it matches only 1: use `1`"),
        ("0 0 1-7 * */7", "day of week: `*/7` has a step larger than 6, so it matches only 0: set `dialect`"),
        ("0 0 */100 * MON", "day of month: `*/100` has a step larger than 30, so it matches only 1: set `dialect`"),
        ("0 9-17/9 * * *", "hour: `9-17/9` has a step larger than its range, so it matches only 9: use `9`"),
        ("5/15 * * * *", "minute: `5/15` has a step but no range"),
        ("0 0 * * MON/2", "day of week: `MON/2` has a step but no range: set `dialect`"),
        ("/10 * * * *", "minute: `/10` needs `*` or a range before the `/`: use `*/10`"),
        ("*/0 * * * *", "minute: `*/0` has a step of 0: use a step of at least 1"),
        ("*/5/5 * * * *", "minute: `*/5/5` needs a single number after the `/`, as in `*/5` or `10-50/20`"),
        ("0 9 1 JAN1 *", "month: `JAN1` is not a valid month: use 1 to 12, or a name such as `JAN`"),
        ("0 9 * MON *", "month: `MON` names a day of the week: move it to the last field"),
        ("0 9 MON-FRI * *", "day of month: `MON-FRI` names a day of the week: move it to the last field"),
        ("0 9 1 * JAN", "day of week: `JAN` names a month: move it to the next-to-last field"),
        ("0 9 * * 1DAY", "day of week: `1DAY` is not a valid day of the week: use 0 to 7, or a name such as `MON`"),
        ("x * * * *", "minute: `x` is not a number: use 0 to 59"),
        ("H * * * *", "minute: `H` is unsupported Jenkins syntax: use a number, and spread firings with `--jitter`"),
        ("0 9 L-31 * *", "day of month: `L-31` needs a number from 0 to 30 after the `L-`"),
        ("0 9 W * *", "day of month: `W` needs a single day before the `W`: use `15W`"),
        ("0 9 1-15W * *", "day of month: `1-15W` needs a single day before the `W`"),
        ("0 9 32W * *", "day of month: `32W` is out of range: use 1 to 31"),
        ("0 9 * * L", "day of week: `L` does not specify a day: use `SAT`"),
        ("0 9 * * MON#6", "day of week: `MON#6` needs a number from 1 to 5 after the `#`"),
        ("0 9 * * MON-FRI#2", "day of week: `MON-FRI#2` cannot combine a range with `#`: list each day"),
        ("0 9 * * MON-FRIL", "day of week: `MON-FRIL` cannot combine a range with `L`: list each day"),
        ("0 9 * * #2", "day of week: `#2` is missing a value"),
        ("0 9 1 * MON,+TUE", "day of week: `+TUE` has a misplaced `+`"),
        ("0 9 +1 * MON", "day of month: `+1` has a misplaced `+`"),
        ("0 9 1 * +", "day of week: `+` has a misplaced `+`"),
        ("0 , * * *", "hour: `,` contains an empty item: remove the extra comma"),
        ("0 1,,2 * * *", "hour: `1,,2` contains an empty item: remove the extra comma"),
        ("0 *,5 * * *", "hour: `*` already matches every value: remove the other items from the list"),
        ("0 ? * * *", "hour: `?` is not a number"),
        ("0 1-2-3 * * *", "hour: `1-2-3` is not a valid range: use one start and one end value, as in `1-5`"),
        ("0 -5 * * *", "hour: `-5` is not a valid range"),
        ("CRON_TZ=Europe/Vienna 0 9 * * *", "the time zone prefix `CRON_TZ=Europe/Vienna` needs the Kubernetes"),
        ("tz=UTC 0 9 * * *", "the time zone prefix `tz=UTC` needs the Kubernetes dialect"),
        ("@reboot", "`@reboot` is not supported: publish the message or trigger the schedule"),
        ("@every 5m", "`@every` is not supported: use an interval schedule"),
        ("@fortnightly", "`@fortnightly` is not recognized: use `@yearly`"),
        ("@daily 5", "`@daily` must be the entire expression"),
        ("0 0 * * * * 2030", "unexpected last field `2030`: Dwell's syntax has no year field"),
        ("0 9 1 1 * 2030", "unexpected last field `2030`: Dwell's syntax has no year field; keep the expression"),
        ("0 9 * * MON 2027-2030", "unexpected last field `2027-2030`"),
        ("0 9 * * MON 30", "month: `MON` names a day of the week: move it to the last field (with six fields, the"),
        (
            "* * * *",
            "expected 5 fields (minute, hour, day of month, month, day of week), or 6 with a leading seconds field, \
             but found 4",
        ),
        ("", "expected 5 fields"),
    ] {
        let refused = refusal(text);
        assert!(refused.starts_with(message), "{text}: {refused}");
    }
    let long = refusal(&format!("{} * * * *", "é".repeat(500)));
    assert!(long.len() < 200, "{long}");
}

#[test]
fn misleading_expressions_are_refused() {
    for text in
        ["*/90 * * * *", "0 */36 * * *", "0 9 1 JAN1 *", "0 9 * MON *", "0 9 MON-FRI * *", "0 9 1 * JAN", "0 , * * *"]
    {
        refusal(text);
    }
}

fn days(text: &str, length: u32, first_weekday: u32) -> Vec<u32> {
    let times = Expression::parse(text).unwrap().times();
    let matching = times.days[(length - 28) as usize][first_weekday as usize];
    (1..=31).filter(|day| matching & (1 << day) != 0).collect()
}

#[test]
fn a_list_matches_both_the_last_day_and_the_last_weekday() {
    // A 30-day month that starts on a Saturday ends on a Sunday.
    assert_eq!(days("0 0 L,LW * *", 30, 6), [28, 30]);
    assert_eq!(days("0 0 LW * *", 30, 6), [28]);
    assert_eq!(days("0 0 L * *", 30, 6), [30]);
    assert_eq!(days("0 0 1W,15W,30W * *", 30, 6), [3, 14, 28]);
}

#[test]
fn either_day_field_may_match_unless_one_starts_with_a_star() {
    // The month starts on a Wednesday.
    assert_eq!(days("0 0 13 * FRI", 30, 3), [3, 10, 13, 17, 24]);
    assert_eq!(days("0 0 */2 * FRI", 30, 3), [3, 17]);
    assert_eq!(days("0 0 */100,1-7 * FRI", 30, 3), [3]);
    assert_eq!(days("0 0 13 * *", 30, 3), [13]);
    assert_eq!(days("0 0 ? * FRI#2,FRIL", 30, 3), [10, 24]);
}

#[test]
fn a_plus_requires_both_day_fields() {
    // The month starts on a Wednesday.
    assert_eq!(days("0 0 2-8 * +WED", 30, 3), [8]);
    assert_eq!(days("0 0 13,L * +MON,FRI", 30, 3), [13]);
    assert_eq!(days("0 0 13,L * +MON,FRI", 31, 3), [13, 31]);
}

/// Generates a realistic cron field that is valid in both our parser and the reference implementation.
fn list(field: Field) -> BoxedStrategy<String> {
    let min = field.min();
    let max = field.max();
    let step = 2..field.size().max(3);
    let range = (min..=max, min..=max).prop_map(|(one, other)| (one.min(other), one.max(other)));
    let plain = prop_oneof![
        3 => (min..=max).prop_map(|value| value.to_string()),
        2 => range.clone().prop_map(|(first, last)| format!("{first}-{last}")),
        2 => (range, step.clone()).prop_filter_map("the step must fit the range", move |((first, last), step)| {
            (last - first >= step && (field, first, last) != (Field::DayOfWeek, 0, 7))
                .then(|| format!("{first}-{last}/{step}"))
        }),
        1 => step.prop_map(|step| format!("*/{step}")),
    ];
    let named = move |text: String| match field.short_name(text.parse().unwrap_or(99)) {
        Some(name) if text.len() == 1 => prop_oneof![Just(text), Just(name.to_lowercase())].boxed(),
        _ => Just(text).boxed(),
    };
    let item = match field {
        Field::DayOfMonth => prop_oneof![6 => plain, 1 => Just("L".to_owned()),
            2 => (1..=31).prop_map(|day| format!("{day}W"))]
        .boxed(),
        Field::DayOfWeek => prop_oneof![6 => plain.prop_flat_map(named),
            2 => (0..=7, 1..=5).prop_map(|(day, nth)| format!("{day}#{nth}")),
            1 => (0..=7).prop_map(|day| format!("{day}L"))]
        .boxed(),
        _ => plain.prop_flat_map(named).boxed(),
    };
    prop_oneof![
        2 => Just("*".to_owned()),
        5 => prop::collection::vec(item, 1..4).prop_map(|items| items.join(",")),
    ]
    .boxed()
}

fn fields() -> impl Strategy<Value = String> {
    let fields = FIELDS.map(list);
    (fields, any::<bool>()).prop_map(|(fields, seconds)| fields[usize::from(!seconds)..].join(" "))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn the_parser_agrees_with_the_oracle(text in fields()) {
        let own = Expression::parse(&text);
        prop_assert!(own.is_ok(), "{text}: {own:?}");
        prop_assert_eq!(own.unwrap().times(), oracle::times(&text).unwrap(), "{}", text);
    }

    #[test]
    fn the_canonical_form_matches_the_same_times(
        text in "[-0-9*/,?LW#]{1,6} ([0-9]{1,2}(-[0-9]{1,2})?(/[0-9])?|\\*) ([0-9]{1,2}W?(-[0-9]{1,2})?|L|LW|\\*/100,1-7) \
                 ([A-Z]{3}(-[A-Z]{3})?|[0-9]{1,2}-[0-9]{1,2}|NOV-FEB|\\*) [+]?([0-7](-[0-7])?(/2)?|FRI-MON|MON#3|SUNL|\\*)",
    ) {
        if let Ok(expression) = Expression::parse(&text) {
            let shown = expression.text();
            let again = Expression::parse(&shown);
            prop_assert!(again.is_ok(), "{text}: {shown}: {again:?}");
            let again = again.unwrap();
            prop_assert_eq!(again.times(), expression.times(), "{}: {}", text, shown);
            prop_assert_eq!(again.text(), shown);
        }
    }

    #[test]
    fn any_input_parses_or_gives_a_short_error(text in "([-0-9*/,?LW#@=+A-Za-z]|\\PC| ){0,60}") {
        if let Err(error) = Expression::parse(&text) {
            prop_assert!(error.to_string().len() < 600, "{error}");
        }
    }
}
