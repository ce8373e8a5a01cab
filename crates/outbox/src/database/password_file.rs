//! libpq's password file, in which each line is `host:port:database:user:password`.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use crate::connect_error::ConnectError;

/// Returns the password of the first line that matches a connection's host, port, database and user.
pub(super) fn look_up(path: &Path, connection: [&str; 4]) -> Result<Option<String>, ConnectError> {
    let unusable = |reason: String| ConnectError::File { purpose: "the password file", path: path.into(), reason };
    let content = fs::read(path).map_err(|error| unusable(error.to_string()))?;
    let password = String::from_utf8_lossy(&content).lines().find_map(|line| password_in(line, connection));
    let mode = fs::metadata(path).map_err(|error| unusable(error.to_string()))?.permissions().mode();
    if password.is_some() && mode & 0o077 != 0 {
        return Err(unusable("other users have access to it; run `chmod 600` on it".into()));
    }
    Ok(password)
}

fn password_in(mut line: &str, connection: [&str; 4]) -> Option<String> {
    for wanted in connection {
        let (field, rest) = take_field(line);
        if field != wanted && !line.starts_with("*:") {
            return None;
        }
        line = rest?;
    }
    Some(take_field(line).0)
}

/// Returns the first field without its escapes, and the text after its colon, if it has one.
fn take_field(text: &str) -> (String, Option<&str>) {
    let mut field = String::new();
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match character {
            ':' => return (field, Some(characters.as_str())),
            '\\' => field.push(characters.next().unwrap_or('\\')),
            _ => field.push(character),
        }
    }
    (field, None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_matches_by_field_or_wildcard() {
        for (line, password) in [
            (r"\:\:1:5432:shop:relay:a", Some("a")),
            (r"*:*:*:*:a\:b\\c:ignored", Some(r"a:b\c")),
            (r"*:5433:*:*:a", None),
            (r"\*:*:*:*:a", None),
            (r"#*:*:*:*:a", None),
            (r"*:*:shop:relay", None),
        ] {
            assert_eq!(password_in(line, ["::1", "5432", "shop", "relay"]).as_deref(), password, "{line}");
        }
    }
}
