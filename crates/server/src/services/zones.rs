//! `dwell.v1.Zones`.

use std::collections::BTreeSet;
use std::sync::Arc;

use dwell_consensus::blocking;
use dwell_consensus::group::Consistency;
use dwell_machine::{Command, MovedSchedule, Reply, ZoneDatabase, ZoneSource, build_edition};
use dwell_proto::v1;
use tonic::{Request, Response, Status};

use super::{Services, consistency, signed};
use crate::status::RequestError;
use crate::validate;

/// Names of zones that an answer tells of.
const GONE_TOLD_MAX: usize = 100;

#[tonic::async_trait]
impl v1::zones_server::Zones for Services {
    #[tracing::instrument(skip_all)]
    async fn get_zones(&self, request: Request<v1::GetZonesRequest>) -> Result<Response<v1::GetZonesResponse>, Status> {
        let view = self.group.read(consistency(request.metadata()), |machine| machine.zones_view()).await;
        let view = view.map_err(RequestError::from)?;
        let source = match view.source {
            None => v1::ZoneSource::Original,
            Some(ZoneSource::Build) => v1::ZoneSource::Build,
            Some(ZoneSource::Loaded) => v1::ZoneSource::Loaded,
        };
        Ok(Response::new(v1::GetZonesResponse {
            edition: view.edition,
            source: source.into(),
            zone_count: view.zone_count as u64,
            renewed_at_ms: signed(view.renewed_at_ms),
            previous_edition: view.previous_edition,
            moved_count: view.moved_count,
            moved: view.moved.into_iter().map(moved_of).collect(),
            build_edition: build_edition().to_owned(),
        }))
    }

    #[tracing::instrument(skip_all, fields(edition = %request.get_ref().edition))]
    async fn load_zones(
        &self,
        request: Request<v1::LoadZonesRequest>,
    ) -> Result<Response<v1::LoadZonesResponse>, Status> {
        let request = request.into_inner();
        // Reading hundreds of zones takes a while: not on a thread that serves others.
        let checked = blocking::apart(move || validate::load_zones(request)).await;
        let command = checked.map_err(|_| RequestError::UnexpectedReply)?.map_err(RequestError::from)?;
        let new: BTreeSet<&str> = command.zones.iter().flat_map(|zone| &zone.names).map(String::as_str).collect();
        let before = self.zones().await?;
        let gone: Vec<String> = before.names().filter(|name| !new.contains(name)).map(str::to_owned).collect();
        match self.propose(Command::RenewZones(command)).await? {
            Reply::ZonesRenewed { previous_edition, moved_count, moved } => Ok(Response::new(v1::LoadZonesResponse {
                previous_edition,
                moved_count,
                moved: moved.into_iter().map(moved_of).collect(),
                gone_count: gone.len() as u64,
                gone: gone.into_iter().take(GONE_TOLD_MAX).collect(),
            })),
            _ => Err(RequestError::UnexpectedReply.into()),
        }
    }
}

impl Services {
    /// The time zones by which schedules are due, as far as this node has applied the log.
    pub(super) async fn zones(&self) -> Result<Arc<ZoneDatabase>, RequestError> {
        if !self.namespace.is_default() {
            self.group.renew_zones().await;
        }
        Ok(self.group.read(Consistency::Stale, |machine| Arc::clone(machine.zones())).await?)
    }
}

fn moved_of(moved: MovedSchedule) -> v1::MovedSchedule {
    v1::MovedSchedule { schedule: moved.schedule, before_ms: signed(moved.before_ms), after_ms: signed(moved.after_ms) }
}
