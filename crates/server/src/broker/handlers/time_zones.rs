//! Operations on the time zone database.

use std::collections::BTreeSet;
use std::sync::Arc;

use dwell_consensus::group::Consistency;
use dwell_consensus::runtime::blocking;
use dwell_machine::{Command, MovedSchedule, Reply, TimeZoneDatabase, TimeZoneSource, build_tzdb_version};
use dwell_proto::v1;

use crate::broker::context::CallContext;
use crate::broker::convert::signed;
use crate::broker::error::RequestError;
use crate::broker::executor::Executor;
use crate::broker::resources::Resources;
use crate::broker::validate;
use crate::namespaces::namespace::Namespace;

/// The maximum number of removed time zones listed in a response.
const REMOVED_LISTED_MAX: usize = 100;

/// Handles requests that manage the time zone database.
#[derive(Clone)]
pub struct TimeZonesHandler {
    executor: Executor,
    namespace: Namespace,
}

impl TimeZonesHandler {
    pub fn new(resources: &Resources) -> Self {
        Self { executor: Executor::new(resources), namespace: resources.namespace.clone() }
    }

    #[tracing::instrument(skip_all)]
    pub async fn get_time_zones(
        &self,
        call: &CallContext,
        _: v1::GetTimeZonesRequest,
    ) -> Result<v1::GetTimeZonesResponse, RequestError> {
        let view = self.executor.group().read(call.consistency(), |machine| machine.time_zones_view()).await;
        let view = view?;
        let source = match view.source {
            None => v1::TimeZoneSource::Original,
            Some(TimeZoneSource::Build) => v1::TimeZoneSource::Build,
            Some(TimeZoneSource::Loaded) => v1::TimeZoneSource::Loaded,
        };
        Ok(v1::GetTimeZonesResponse {
            tzdb_version: view.tzdb_version,
            source: source.into(),
            zone_count: view.zone_count as u64,
            renewed_at_ms: signed(view.renewed_at_ms),
            previous_tzdb_version: view.previous_tzdb_version,
            moved_count: view.moved_count,
            moved: view.moved.into_iter().map(moved_of).collect(),
            build_tzdb_version: build_tzdb_version().to_owned(),
        })
    }

    #[tracing::instrument(skip_all, fields(tzdb_version = %request.tzdb_version))]
    pub async fn load_time_zones(
        &self,
        _: &CallContext,
        request: v1::LoadTimeZonesRequest,
    ) -> Result<v1::LoadTimeZonesResponse, RequestError> {
        // Parsing hundreds of time zones is slow, so it runs on a blocking thread.
        let checked = blocking::offload(move || validate::load_time_zones(request)).await;
        let command = checked.map_err(|_| RequestError::UnexpectedReply)??;
        let new: BTreeSet<&str> = command.zones.iter().flat_map(|zone| &zone.names).map(String::as_str).collect();
        let before = self.time_zones().await?;
        let gone: Vec<String> = before.names().filter(|name| !new.contains(name)).map(str::to_owned).collect();
        match self.executor.propose(Command::RenewTimeZones(command)).await? {
            Reply::TimeZonesRenewed { previous_tzdb_version, moved_count, moved } => Ok(v1::LoadTimeZonesResponse {
                previous_tzdb_version,
                moved_count,
                moved: moved.into_iter().map(moved_of).collect(),
                gone_count: gone.len() as u64,
                gone: gone.into_iter().take(REMOVED_LISTED_MAX).collect(),
            }),
            _ => Err(RequestError::UnexpectedReply),
        }
    }

    /// Returns the time zone database that schedules use, as stored in the local state machine.
    pub(super) async fn time_zones(&self) -> Result<Arc<TimeZoneDatabase>, RequestError> {
        if !self.namespace.is_default() {
            self.executor.group().tzdb().update().await;
        }
        Ok(self.executor.group().read(Consistency::Stale, |machine| Arc::clone(machine.zones())).await?)
    }
}

fn moved_of(moved: MovedSchedule) -> v1::MovedSchedule {
    v1::MovedSchedule { schedule: moved.schedule, before_ms: signed(moved.before_ms), after_ms: signed(moved.after_ms) }
}
