//! Schedules, each of which lives in the partition of its name.

use dwell_proto::api::Operation;
use dwell_proto::v1;
use tonic::Status;

use super::Coordinator;
use crate::key::{keyed_by, partition_of_key};

/// A request about one schedule.
pub trait NamesSchedule: Operation {
    /// Returns the schedule's name.
    fn schedule(&self) -> &str;
}

macro_rules! names_schedule {
    ($($request:ident),*) => {$(
        impl NamesSchedule for v1::$request {
            fn schedule(&self) -> &str {
                &self.schedule
            }
        }
    )*};
}

names_schedule!(
    DeclareScheduleRequest,
    DeleteScheduleRequest,
    PauseScheduleRequest,
    ResumeScheduleRequest,
    TriggerScheduleRequest,
    DescribeScheduleRequest
);

impl Coordinator {
    /// Executes the operation in the schedule's partition.
    pub async fn by_schedule<O: NamesSchedule>(&self, request: O) -> Result<O::Response, Status> {
        self.call(partition_of_key(request.schedule(), self.count()), request).await
    }

    /// Like [`Self::by_schedule`], provided that the schedule's messages belong in that partition.
    pub async fn declare_schedule(
        &self,
        request: v1::DeclareScheduleRequest,
    ) -> Result<v1::DeclareScheduleResponse, Status> {
        if let Some(message) = request.definition.as_ref().and_then(|definition| definition.message.as_ref()) {
            keyed_by(message, &request.schedule)?;
        }
        self.by_schedule(request).await
    }

    /// Merges a page from each partition. The page token is a name, so it means the same in all of them.
    pub async fn list_schedules(&self, request: v1::ListSchedulesRequest) -> Result<v1::ListSchedulesResponse, Status> {
        let page_size = request.page_size as usize;
        let pages = self.call_all(request).await?;
        let longest = pages.iter().map(|page| page.schedules.len()).max().unwrap_or(0);
        // Beyond this name, a partition has schedules that it has not returned.
        let mut end = pages.iter().map(|page| page.next_page_token.clone()).filter(|token| !token.is_empty()).min();

        let mut schedules: Vec<_> = pages.into_iter().flat_map(|page| page.schedules).collect();
        schedules.retain(|schedule| end.as_ref().is_none_or(|end| schedule.name <= *end));
        schedules.sort_unstable_by(|one, other| one.name.cmp(&other.name));

        // One partition's page respects the limits on a response, whatever they are.
        let length_max = if page_size == 0 { longest } else { page_size };
        if schedules.len() > length_max {
            schedules.truncate(length_max);
            end = schedules.last().map(|last| last.name.clone());
        }
        Ok(v1::ListSchedulesResponse { schedules, next_page_token: end.unwrap_or_default() })
    }
}
