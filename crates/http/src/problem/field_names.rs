//! Translates the paths of protobuf fields to those of JSON fields.

/// The protobuf messages whose fields appear directly in the enclosing JSON object.
const FLATTENED: [&str; 14] = [
    "binding",
    "calendar_interval",
    "cron",
    "dates",
    "definition",
    "interval",
    "message",
    "on_conflict",
    "selection",
    "sequences",
    "settings",
    "target",
    "time",
    "timing",
];

/// Returns the JSON path for a protobuf path such as `messages[0].timing.delay_ms`.
pub fn json_path(path: &str) -> String {
    // Unlike a schedule's `days`, those of a calendar keep their name.
    if let Some(rest) = path.strip_prefix("definition.weekly") {
        return format!("weekly{rest}");
    }

    let (root, path) = path.strip_prefix("definition.message.").map_or(("", path), |rest| ("message.", rest));
    let (parents, last) = path.split_at(path.rfind('.').map_or(0, |dot| dot + 1));
    let parents: String = parents.split_inclusive('.').filter(|it| !FLATTENED.contains(&&it[..it.len() - 1])).collect();
    let (name, index) = last.split_at(last.find('[').unwrap_or(last.len()));
    format!("{root}{parents}{}{index}", json_name(name))
}

fn json_name(name: &str) -> &str {
    match name {
        "at_ms" => "dates",
        "days" => "every_days",
        "expression" => "cron",
        "horizons_ms" => "within",
        "message_id" => "id",
        "message_id_prefix" => "id_prefix",
        "months" => "every_months",
        "outcomes" => "outcome",
        name => name.strip_suffix("_ms").unwrap_or(name),
    }
}
