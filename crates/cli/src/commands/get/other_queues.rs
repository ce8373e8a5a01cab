//! A job's stays in the queues that it came from or went to, as a dead letter or by a move or a retry.

use dwell_client::{Handle, HistoryGap, JobHistory, JobStage};
use dwell_http::resources;
use dwell_proto::enums::ApiEnum as _;
use serde_json::{Value, json};

use super::event::event_lines;
use crate::output::body_text;
use crate::output::render::handle_text;

/// The stays before and after the one that is being shown, oldest first.
#[derive(Default)]
pub struct OtherQueues {
    earlier: Vec<JobStage>,
    later: Vec<JobStage>,
    truncated: bool,
}

impl OtherQueues {
    /// Splits a job's history around the stay of the message `own`.
    pub fn new(history: JobHistory, own: &Handle) -> OtherQueues {
        let is_own = |handle: &Handle| handle.queue == own.queue && handle.sequence == own.sequence;
        let mut stages = history.stages.into_iter();
        let earlier = stages.by_ref().take_while(|stage| !stage.handle.as_ref().is_some_and(is_own)).collect();
        OtherQueues { earlier, later: stages.collect(), truncated: history.truncated }
    }

    pub fn earlier_lines(&self) -> Vec<String> {
        self.earlier.iter().flat_map(stage_lines).collect()
    }

    pub fn later_lines(&self) -> Vec<String> {
        self.later.iter().flat_map(stage_lines).collect()
    }

    /// Returns a note if stays or attempts were left out.
    pub fn truncation(&self) -> Option<String> {
        self.truncated.then(|| "the job's history is too long to show in full; pass another handle to see more".into())
    }

    pub fn to_json(&self) -> Value {
        let stages = |stages: &[JobStage]| {
            let history = JobHistory { stages: stages.to_vec(), truncated: false };
            json!(resources::JobHistory::from(history))["stages"].clone()
        };
        json!({ "earlier": stages(&self.earlier), "later": stages(&self.later), "truncated": self.truncated })
    }
}

fn stage_lines(stage: &JobStage) -> Vec<String> {
    let mut details: Vec<String> = gap_text(stage).map(str::to_owned).into_iter().collect();
    details.extend(stage.events.iter().flat_map(event_lines));
    if let Some(failure) = stage.last_failure.as_ref().filter(|failure| !failure.error.is_empty()) {
        details.push(format!("last error, in {}: {}", failure.queue, body_text(failure.error.as_bytes())));
    }

    let place = stage.handle.as_ref().map_or("another queue".to_owned(), handle_text);
    let title = stage.state().public_name().map_or(place.clone(), |state| format!("{place} ({state})"));
    std::iter::once(title).chain(details.iter().map(|line| format!("  {line}"))).collect()
}

fn gap_text(stage: &JobStage) -> Option<&'static str> {
    match stage.gap() {
        HistoryGap::Unspecified => stage.events.is_empty().then_some("no recorded events"),
        HistoryGap::Disabled => Some("this queue records no history"),
        HistoryGap::Trimmed => Some("earlier attempts may have been deleted from this queue's history"),
        HistoryGap::QueueDeleted => Some("the queue was deleted with its history"),
        HistoryGap::Denied => Some("you may not browse this queue"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn handle(queue: &str, sequence: u64) -> Handle {
        Handle { namespace: "default".into(), queue: queue.into(), sequence }
    }

    #[test]
    fn the_stays_are_split_around_the_shown_message() {
        let handles = [None, Some(handle("dead", 2)), Some(handle("jobs", 3))];
        let stages = handles.map(|handle| JobStage { handle, ..Default::default() }).to_vec();
        let others = OtherQueues::new(JobHistory { stages, truncated: false }, &handle("dead", 2));

        assert_eq!(others.earlier_lines(), ["another queue", "  no recorded events"]);
        assert_eq!(others.later_lines(), ["default/jobs/3", "  no recorded events"]);
        assert_eq!(others.to_json()["later"][0]["sequence"], 3);
    }
}
