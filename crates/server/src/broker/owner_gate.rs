//! Holds back a namespace's timers until its leader has checked the owners of its schedules.

use std::sync::Arc;
use std::time::Duration;

use dwell_consensus::group::Group;
use dwell_consensus::leader::timer::TimerGate;
use dwell_consensus::raft::leadership::Leadership;
use futures::future::BoxFuture;
use tokio::sync::watch;
use tonic::Status;

use crate::status::unavailable;

/// How long a request waits for the gate.
const WAIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The users and the leadership, as of a check of all owners. If either reports a change, the check is out of date.
#[derive(Clone)]
pub struct Checked {
    pub users: watch::Receiver<()>,
    pub leadership: watch::Receiver<Leadership>,
}

impl Checked {
    fn is_current(&self) -> bool {
        matches!((self.users.has_changed(), self.leadership.has_changed()), (Ok(false), Ok(false)))
    }
}

/// A gate that is open while a replica's suspensions and write grants reflect this node's copy of the users. Cheap to
/// clone.
#[derive(Clone)]
pub struct OwnerGate {
    /// The latest check. Without authentication, there is no channel, and the gate is always open.
    checked: Option<watch::Sender<Option<Checked>>>,
}

impl OwnerGate {
    pub fn new(authentication: bool) -> OwnerGate {
        OwnerGate { checked: authentication.then(|| watch::Sender::new(None)) }
    }

    /// Returns the gate for the replica's timers, if they need one.
    pub fn for_timers(&self) -> Option<Arc<dyn TimerGate>> {
        self.checked.is_some().then(|| Arc::new(self.clone()) as _)
    }

    /// Opens the gate until `checked` is out of date. `None` closes it.
    pub fn set(&self, checked: Option<Checked>) {
        if let Some(sender) = &self.checked {
            sender.send_replace(checked);
        }
    }

    /// Waits until the gate is open, or until this node no longer leads `group`. The next leader has its own gate.
    pub async fn wait(&self, group: &Group) -> Result<(), Status> {
        let mut leadership = group.leadership.clone();
        let deposed = async { leadership.wait_for(|now| !now.is_local).await.map(drop) };
        tokio::select! {
            biased;
            () = self.opened() => Ok(()),
            _ = deposed => Ok(()),
            () = tokio::time::sleep(WAIT_TIMEOUT) => {
                Err(unavailable("the leader has not yet applied a change of the users to the namespace; retry"))
            }
        }
    }
}

impl TimerGate for OwnerGate {
    fn opened(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let Some(sender) = &self.checked else { return };
            // Cannot fail: `self` owns the sender.
            let _ = sender.subscribe().wait_for(|checked| checked.as_ref().is_some_and(Checked::is_current)).await;
        })
    }
}
