//! What declarations warn of, and lists and descriptions show: why messages are lost as things are.

use dwell_consensus::group::Consistency;
use dwell_machine::{Inspector, Machine, Problem};

use super::Services;
use crate::status::RequestError;

impl Services {
    /// What is to be said of something that was declared, or is described, as things are here.
    pub(super) async fn warnings(
        &self,
        look: impl FnOnce(&Machine, &mut Inspector<'_>) -> Option<Vec<Problem>> + Send + 'static,
    ) -> Result<Vec<String>, RequestError> {
        let problems = self.look(Consistency::Stale).await.at(|machine, _| look(machine, &mut Inspector::new(machine)));
        Ok(texts(problems.await?.unwrap_or_default()))
    }
}

/// Each with its problems.
pub(super) fn inspected<V>(views: Vec<V>, mut look: impl FnMut(&V) -> Vec<Problem>) -> Vec<(V, Vec<String>)> {
    let inspect = |view| {
        let problems = texts(look(&view));
        (view, problems)
    };
    views.into_iter().map(inspect).collect()
}

fn texts(problems: Vec<Problem>) -> Vec<String> {
    problems.iter().map(ToString::to_string).collect()
}
