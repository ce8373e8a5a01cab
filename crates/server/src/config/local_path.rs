//! Detects paths that were not meant as local ones. The file system accepts `s3://bucket/monday` as a relative path.

use std::path::Path;

/// The reason why a value is not accepted as a local path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NotLocal {
    /// The value is a URL, or has the `HOST:PATH` form of scp and rclone.
    #[error(
        "URLs and remote locations are not supported; use a local path or a mounted volume (start a relative path \
         with `./` if its first name contains a colon)"
    )]
    Remote,
    /// The value starts with a `~` that no shell has expanded.
    #[error("`~` is not expanded here; use an absolute path")]
    Tilde,
    /// The value is `-`, which other programs take for a standard stream.
    #[error("standard input and output are not supported; use a local path")]
    Stream,
}

/// Checks that `path` is meant as a path in the local file system.
pub fn check_local_path(path: &Path) -> Result<(), NotLocal> {
    let text = path.to_string_lossy();
    let first = text.split('/').next().unwrap_or_default();
    let has_host = first.split_once(':').is_some_and(|(before, after)| !is_time_of_day(before, after));
    if has_host || text.contains("://") {
        Err(NotLocal::Remote)
    } else if first.starts_with('~') {
        Err(NotLocal::Tilde)
    } else if text == "-" {
        Err(NotLocal::Stream)
    } else {
        Ok(())
    }
}

/// Returns whether the first colon is that of an ISO 8601 timestamp, after which backups are often named. Digits around it
/// are not enough, because `minio01:9000` has them too.
fn is_time_of_day(before: &str, after: &str) -> bool {
    let shape = |text: &str| text.replace(|it: char| it.is_ascii_digit(), "0");
    shape(before).ends_with("0000-00-00T00") && shape(after).starts_with("00")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_local_paths_are_accepted() {
        let check = |path: &str| check_local_path(Path::new(path));
        let with_digits = ["minio01:9000/b", "me@10.0.0.12:2027-01-01"];
        for remote in ["s3://b/monday", "S3:/b", "s3:b", "file:///b", "/backups/gs://b", "me@host:b", "10.0.0.12:/b"]
            .into_iter()
            .chain(with_digits)
        {
            assert_eq!(check(remote), Err(NotLocal::Remote), "{remote}");
        }
        assert_eq!((check("~/b"), check("-")), (Err(NotLocal::Tilde), Err(NotLocal::Stream)));
        for local in ["monday", "/backups/a:b", "./s3:b", "./~", "2027-01-04T02:17:00Z/all"] {
            assert_eq!(check(local), Ok(()), "{local}");
        }
    }
}
