//! The time zones and the test clock, which each partition has for itself.

use dwell_proto::v1;
use tonic::Status;

use super::Coordinator;

/// The maximum length of a list of [`v1::MovedSchedule`]s.
const MOVED_MAX: usize = 100;

impl Coordinator {
    /// Reports the oldest time zone database of any partition, and the schedules that its update has moved.
    pub async fn get_time_zones(&self, request: v1::GetTimeZonesRequest) -> Result<v1::GetTimeZonesResponse, Status> {
        let mut answers = self.call_all(request).await?;
        answers.sort_by(|one, other| one.tzdb_version.cmp(&other.tzdb_version));

        let mut answers = answers.into_iter();
        let mut oldest = answers.next().unwrap_or_default();
        for other in answers.take_while(|other| other.tzdb_version == oldest.tzdb_version) {
            oldest.moved_count += other.moved_count;
            oldest.moved.extend(other.moved);
        }

        oldest.moved.sort_unstable_by(|one, other| one.schedule.cmp(&other.schedule));
        oldest.moved.truncate(MOVED_MAX);
        Ok(oldest)
    }

    /// Advances the manual clocks of all partitions to one time. They differ at first, because each starts when its
    /// partition is created.
    pub async fn advance_clock(&self, request: v1::AdvanceClockRequest) -> Result<v1::AdvanceClockResponse, Status> {
        let clocks = self.call_all(v1::AdvanceClockRequest::default()).await?;
        let latest = (0..self.count()).max_by_key(|partition| clocks[*partition].cluster_time_ms).unwrap_or(0);

        // This also validates the duration before any other clock moves.
        let mut target = self.call(latest, request).await?;
        let rest = clocks.iter().enumerate().filter(|(partition, _)| *partition != latest).map(|(partition, clock)| {
            (partition, v1::AdvanceClockRequest { duration_ms: target.cluster_time_ms - clock.cluster_time_ms })
        });
        for answer in self.call_each(rest).await {
            let answer = answer?;
            target.next_due_at_ms = target.next_due_at_ms.into_iter().chain(answer.next_due_at_ms).min();
            target.busy_queues.extend(answer.busy_queues);
            target.deliveries += answer.deliveries;
        }
        Ok(target)
    }
}
