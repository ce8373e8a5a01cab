//! Computes a timeline in steps, between which the state machine applies log entries.

use std::sync::Arc;

use dwell_consensus::group::Consistency;
use dwell_machine::{CalendarUnit, Refusal, TimeZoneDatabase, Timeline, build_tzdb_version};
use dwell_proto::v1;

use crate::auth::Requirement;
use crate::broker::context::CallContext;
use crate::broker::convert::{MachineEnum as _, signed};
use crate::broker::error::RequestError;
use crate::broker::executor::Executor;
use crate::broker::handlers::queues::counts_to_proto;
use crate::broker::validate::{self, TimelineQuery};

pub(super) async fn read(
    executor: &Executor,
    call: &CallContext,
    request: v1::GetTimelineRequest,
    now_ms: u64,
) -> Result<v1::GetTimelineResponse, RequestError> {
    let queue = request.queue.clone();
    let lookup = executor.group().read(Consistency::Stale, move |machine| {
        let zones = (!machine.needs_bundled_tzdb(build_tzdb_version())).then(|| Arc::clone(machine.zones()));
        (queue.is_empty() || machine.queue(&queue).is_some(), zones)
    });
    let (exists, zones) = lookup.await?;
    // A namespace installs the current rules only when a schedule needs them, and this call must not write.
    let zones = zones.unwrap_or_else(TimeZoneDatabase::bundled);
    let TimelineQuery { mut scan, unit, time_zone } = validate::timeline(&request, &zones, now_ms)?;
    if !exists {
        return Err(Refusal::QueueNotFound { queue: request.queue }.into());
    }
    loop {
        let caller = call.caller.clone();
        let step = executor.read_permit(Consistency::Stale).await?.read(move |machine, store| {
            let step = caller.with_permissions(|meets| scan.step(machine, store, |it| meets(&Requirement::List(it))));
            step.map(|timeline| (timeline, scan))
        });
        scan = match step.await?? {
            (Some(timeline), _) => return Ok(to_proto(timeline, unit, &zones, &time_zone, now_ms)),
            (None, scan) => scan,
        };
    }
}

fn to_proto(
    timeline: Timeline,
    unit: CalendarUnit,
    zones: &TimeZoneDatabase,
    time_zone: &str,
    now_ms: u64,
) -> v1::GetTimelineResponse {
    let buckets = timeline.buckets.iter().map(|it| v1::TimelineBucket {
        start_ms: signed(it.start_ms),
        end_ms: signed(it.end_ms),
        utc_offset_seconds: zones.offset_s(time_zone, it.start_ms).unwrap_or(0) as i32,
        messages: it.messages,
        firings: it.firings,
    });
    v1::GetTimelineResponse {
        now_ms: signed(now_ms),
        unit: unit.to_api().into(),
        time_zone: time_zone.to_owned(),
        buckets: buckets.collect(),
        queues: timeline.queues.into_iter().map(|(name, messages)| v1::TimelineQueue { name, messages }).collect(),
        counts: Some(counts_to_proto(timeline.counts)),
        messages_estimated: timeline.messages_estimated,
        firings_estimated: timeline.firings_estimated,
        truncated: timeline.truncated,
    }
}
