//! Replaces the protobuf field names in the broker's errors with the names of the JSON fields.

/// The protobuf messages whose fields appear directly in the enclosing JSON object.
const FLATTENED: [&str; 15] = [
    "binding",
    "calendar_interval",
    "count_only",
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

/// Converts a validation error, which starts with a field path and can end with the rejected value.
pub fn in_validation_error(message: &str) -> String {
    if !message.starts_with('`') {
        return message.to_owned();
    }
    // Times in Unix milliseconds would not resemble anything in the request.
    let message = message.split_once(", in Unix milliseconds").map_or(message, |(rule, _)| rule);
    let message = message.find("_at_ms`, which is ").map_or(message, |at| &message[..at + "_at_ms`".len()]);
    let (rule, value) = message.split_at(message.find("(got ").unwrap_or(message.len()));
    convert_quoted(rule) + value
}

/// Converts the error for a conflicting declaration, which ends with the name of a setting.
pub fn in_conflict(message: &str) -> String {
    let (subject, setting) = message.split_at(message.rfind("with a different `").unwrap_or(message.len()));
    format!("{subject}{}", convert_quoted(setting))
}

fn convert_quoted(text: &str) -> String {
    let convert = |(index, part): (usize, &str)| if index % 2 == 1 { json_path(part) } else { part.to_owned() };
    text.split('`').enumerate().map(convert).collect::<Vec<_>>().join("`")
}

fn json_path(path: &str) -> String {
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
        "expires_at_ms" => "expires_at",
        "expression" => "cron",
        "horizons_ms" => "within",
        "message_id" => "id",
        "months" => "every_months",
        "next_max" => "upcoming",
        "REPLACE" => "replace",
        "REPLACE_DUE_TIME" => "replace_due_time",
        name => name.strip_suffix("_ms").unwrap_or(name),
    }
}
