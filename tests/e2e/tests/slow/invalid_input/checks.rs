//! Collects failed checks so that a single run reports all of them.

use std::fmt::Debug;

use dwell_proto::v1::Failure;
use tonic::{Code, Status};

/// The accumulated results of a test's checks.
#[derive(Default)]
pub struct Checks {
    /// The role of the node under test, for failure messages.
    pub target: &'static str,
    made: usize,
    failed: Vec<String>,
}

impl Checks {
    /// Checks that a request failed with `code` and an error message that contains the substring `names`.
    pub fn refused<T: Debug>(&mut self, what: &str, result: Result<T, Status>, code: Code, names: &str) {
        match result {
            Err(status) => self.is(
                status.code() == code && status.message().contains(names),
                what,
                format!("expected {code:?} naming `{names}`, got {:?}: {}", status.code(), status.message()),
            ),
            Ok(response) => {
                let mut shown = format!("{response:?}");
                shown.truncate(300);
                self.is(false, what, format!("expected {code:?} naming `{names}`, but the call succeeded: {shown}"));
            }
        }
    }

    /// Checks that a request on a stream failed with `code` and an error message that contains the substring `names`.
    /// Such a failure does not close the stream.
    pub fn refused_within(&mut self, what: &str, failure: Option<Failure>, code: Code, names: &str) {
        let result = match failure {
            Some(failure) => Err(Status::from(failure)),
            None => Ok("no refusal"),
        };
        self.refused(what, result, code, names);
    }

    /// Checks that `found` equals `expected`.
    pub fn equal<T: Debug + PartialEq>(&mut self, what: &str, found: T, expected: T) {
        let problem = format!("expected {expected:?}, found {found:?}");
        self.is(found == expected, what, problem);
    }

    fn is(&mut self, right: bool, what: &str, problem: String) {
        self.made += 1;
        if !right {
            self.failed.push(format!("{}: {what}: {problem}", self.target));
        }
    }

    /// Prints a summary and panics if any check failed.
    pub fn report(&self) {
        println!("{} of {} checks passed", self.made - self.failed.len(), self.made);
        assert!(self.failed.is_empty(), "failed checks:\n{}", self.failed.join("\n"));
        assert!(self.made > 200, "only {} checks were made", self.made);
    }
}

/// Returns invalid names, each paired with a description of its defect.
pub fn wrong_names() -> [(&'static str, String); 3] {
    [("empty", String::new()), ("300 characters", "q".repeat(300)), ("control character", "a\nb".to_owned())]
}
